/* SPDX-License-Identifier: Apache-2.0
 * Option parsing, temporary topics and statistics for the benchmarks.
 */
#include "busctl/bench/bench.h"

#include "base/array.h"
#include "base/check.h"
#include "base/clock.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/progress.h"
#include "text/dead_letter_topic.h"

#include <bus/cluster.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { REPLICAS_MAX = 7, TIME_LIMIT_S = 120, RETRY_NS = 50000000 };

/* The state of bench_repeat(), which is the same for every copy of a struct bench. */
static struct {
    struct progress progress;
    int64_t done, runs;
    int64_t deadline_ms; /* monotonic */
} repetition;

/** Parses the value of --pin: "0,1" or "none". */
static int
parse_pin(struct bench *bench, struct opts *opts)
{
    char *at = (char *)opts->value;
    bench->cpu_count = 0;
    bench->pin = true;
    if (strcmp(at, "none") == 0)
        return CTL_OK;

    do {
        char *end;
        long cpu = strtol(at, &end, 10);
        bool is_number = end != at && (*end == ',' || *end == '\0');
        if (!is_number || cpu < 0 || cpu >= BENCH_CPUS_MAX || bench->cpu_count == BENCH_CPUS_MAX)
            return ctl_usage(opts->ctl,
                "invalid --pin '%s': expected a list of CPUs such as 0,1, or none", opts->value);

        bench->cpus[bench->cpu_count++] = (int)cpu;
        at = end + (*end == ',');
    } while (*at);
    return CTL_OK;
}

static int
parse_option(struct bench *bench, struct opts *opts, int key)
{
    switch (key) {
    case 's':
        return opts_quantity(opts, "--size", "bytes", 8, 1 << 26, &bench->size);
    case 'b':
        return opts_number(opts, "--batch", 1, 100000, &bench->batch);
    case 'n':
        return opts_number(opts, "--count", 1, INT64_MAX / 2, &bench->count);
    case 't':
        return opts_quantity(opts, "--seconds", "s", 1, 86400, &bench->seconds);
    case BENCH_TIME_LIMIT:
        return opts_quantity(opts, "--time-limit", "s", 1, 86400, &bench->time_limit_s);
    case 'p':
        return opts_number(opts, "--partitions", 1, BENCH_PARTITIONS_MAX, &bench->partitions);
    case 'm':
        return opts_quantity(opts, "--memory", "bytes", MEMORY_TOPIC_BYTES_MIN, INT64_C(1) << 40,
            &bench->memory_bytes);
    case BENCH_EXCLUSIVE:
        bench->is_exclusive = true;
        return CTL_OK;
    case BENCH_LOAN:
        bench->uses_loans = true;
        return CTL_OK;
    case 'P':
        return opts_number(opts, "--producers", 1, WORKERS_MAX / 2, &bench->producers);
    case 'R':
        return opts_number(opts, "--readers", 0, WORKERS_MAX / 2, &bench->readers);
    case BENCH_CALLERS:
        return opts_number(opts, "--callers", 1, WORKERS_MAX - 1, &bench->callers);
    case 'r':
        return opts_number(opts, "-r", 1, REPLICAS_MAX, &bench->replication_factor);
    case BENCH_ACKS:
        bench->acks = opts->value;
        if (strcmp(bench->acks, "1") != 0 && strcmp(bench->acks, "all") != 0)
            return ctl_usage(opts->ctl, "invalid --acks '%s': expected 1 or all", bench->acks);
        return CTL_OK;
    case BENCH_RUNS:
        return opts_number(opts, "--runs", 1, BENCH_RUNS_MAX, &bench->runs);
    case 'T':
        bench->topic = opts->value;
        return CTL_OK;
    case 'c':
        return opts_setting(opts, (char *)opts->value, false, &bench->settings);
    case BENCH_PIN:
        return parse_pin(bench, opts);
    case BENCH_DIRECTORY:
        bench->directory = opts->value;
        return CTL_OK;
    default:
        bench->baseline_only = true;
        return CTL_OK;
    }
}

static void
find_cpus(struct bench *bench)
{
    cpu_set_t set;
    if (sched_getaffinity(0, sizeof set, &set) < 0)
        return;

    static_assert(BENCH_CPUS_MAX <= CPU_SETSIZE);
    for (int cpu = 0; cpu < BENCH_CPUS_MAX; cpu++)
        if (CPU_ISSET((size_t)cpu, &set))
            bench->cpus[bench->cpu_count++] = cpu;
    bench->cpus_allowed = bench->cpu_count;
}

static int
reject_conflicting_options(const struct bench *bench)
{
    /* These options describe the temporary topic, which --topic replaces with an existing one. */
    if (bench->topic && bench->replication_factor > 0)
        return ctl_usage(bench->ctl, "-r and --topic are mutually exclusive");
    if (bench->topic && bench->memory_bytes > 0)
        return ctl_usage(bench->ctl, "--memory and --topic are mutually exclusive");
    if (bench->topic && bench->partitions > 1)
        return ctl_usage(bench->ctl, "--partitions and --topic are mutually exclusive");

    if (bench->uses_loans && bench->batch > 1)
        return ctl_usage(bench->ctl, "--loan and --batch are mutually exclusive");
    return CTL_OK;
}

int
bench_parse(struct bench *bench, struct opts *opts)
{
    int code = CTL_OK;
    bool has_seconds = false, has_length = false;

    find_cpus(bench);
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        has_seconds |= key == 't';
        has_length |= key == 't' || key == 'n' || key == BENCH_RUNS;
        code = parse_option(bench, opts, key);
    }

    /* The default limits must not shorten what the user has requested. --count alone lifts the
     * default duration, --seconds alone lifts the default count, and any explicit length lifts the
     * default time limit. */
    if (bench->count > 0 && !has_seconds)
        bench->seconds = 0;
    if (bench->count == 0 && has_seconds)
        bench->count = BENCH_ANY_COUNT;
    if (bench->time_limit_s == 0 && !has_length)
        bench->time_limit_s = TIME_LIMIT_S;

    if (code == CTL_OK)
        code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = reject_conflicting_options(bench);

    /* Catch signals so that temporary topics are deleted after the workers have been stopped. */
    if (code == CTL_OK)
        interrupt_catch(NULL);
    return code;
}

void
bench_fini(struct bench *bench)
{
    interrupt_release();
    opts_settings_fini(&bench->settings);
}

int
bench_repeat(struct bench *bench, bench_run_fn *run_once, int64_t *runs)
{
    int code = CTL_OK;
    progress_init(&repetition.progress, "run", 0);
    repetition.runs = *runs;
    repetition.deadline_ms =
        bench->time_limit_s > 0 ? clock_mono_ms() + bench->time_limit_s * 1000 : INT64_MAX;

    for (repetition.done = 0; repetition.done < *runs; repetition.done++)
        if ((code = run_once(bench, repetition.done)) != CTL_OK)
            break;
    *runs = repetition.done;

    if (code != BENCH_TIME_IS_UP)
        return code;
    if (*runs == 0)
        return ctl_fail(bench->ctl,
            "no run has finished within the time limit of %lld s: raise --time-limit, or shorten "
            "the runs with --seconds",
            (long long)bench->time_limit_s);
    ctl_note(bench->ctl, "the time limit of %lld s was reached after %lld of %lld runs",
        (long long)bench->time_limit_s, (long long)*runs, (long long)repetition.runs);
    return CTL_OK;
}

void
bench_name_run(const char *text)
{
    snprintf(repetition.progress.note, sizeof repetition.progress.note, ": %s", text);
}

int64_t
bench_end_ns(const struct bench *bench, int64_t start_ns)
{
    return bench->seconds > 0 ? start_ns + bench->seconds * 1000000000 : INT64_MAX;
}

static bool
may_continue(void)
{
    progress_show_step(&repetition.progress, repetition.done, repetition.runs);
    return !interrupted() && clock_mono_ms() < repetition.deadline_ms;
}

static int
create_topic(const struct bench *bench, const char *name, const struct opt_settings *settings)
{
    struct bus *bus;
    int code = ctl_connect_new(bench->ctl, &bus);
    if (code != CTL_OK)
        return code;

    const struct bus_topic_options options = {.partitions = (int32_t)bench->partitions,
        .replication_factor =
            bench->replication_factor > 0 ? (int32_t)bench->replication_factor : 1,
        .settings = settings->items,
        .setting_count = settings->count};

    /* busd rejects the name while it deletes the files of the previous run. Waiting for that keeps
     * the deletion out of the measurement, and the space in use to that of one run. */
    int rc;
    while ((rc = bus_topic_create(bus, name, &options)) == -BUS_ERR_REQUEST_TIMED_OUT &&
           repetition.done > 0 && may_continue())
        nanosleep(&(struct timespec){.tv_nsec = RETRY_NS}, NULL);
    progress_clear(&repetition.progress);

    if (rc < 0 && (code = bench_check_interrupt(bench)) == CTL_OK)
        code = ctl_fail_bus(bench->ctl, rc, name);
    bus_close(&bus);
    return code;
}

int
bench_topic_open(struct bench *bench, const char *purpose, struct bench_topic *topic)
{
    *topic = (struct bench_topic){0};
    if (bench->topic) {
        if (strlen(bench->topic) >= sizeof topic->name)
            return ctl_fail(
                bench->ctl, "--topic %s: name is too long for a benchmark", bench->topic);
        memcpy(topic->name, bench->topic, strlen(bench->topic) + 1);
        return CTL_OK;
    }

    snprintf(topic->name, sizeof topic->name, "busctl-bench-%s-%ld", purpose, (long)getpid());

    struct opt_settings settings = {0};
    if (!ARRAY_RESERVE(settings.items, settings.capacity, bench->settings.count + 1))
        return ctl_no_memory(bench->ctl);
    for (; settings.count < bench->settings.count; settings.count++)
        settings.items[settings.count] = bench->settings.items[settings.count];

    char memory[24];
    snprintf(memory, sizeof memory, "%lld", (long long)bench->memory_bytes);
    if (bench->memory_bytes > 0)
        settings.items[settings.count++] = (struct bus_setting){BUS_SETTING_MEMORY, memory};

    int code = create_topic(bench, topic->name, &settings);
    topic->is_temporary = code == CTL_OK;
    opts_settings_fini(&settings);
    return code;
}

static int
fetch_placement(struct bus *bus, const char *topic, struct bench_placement *placement)
{
    struct bus_cluster *cluster;
    struct bus_cluster_state state;
    int rc = bus_cluster_fetch(bus, &cluster);
    if (rc < 0)
        return rc;
    bus_cluster_summary(cluster, &state);
    placement->brokers = state.brokers;
    placement->local_broker = state.node_id;
    bus_cluster_free(&cluster);

    struct bus_topics *topics;
    struct bus_partition_replicas replicas;
    rc = bus_topics_fetch(bus, topic, &topics);
    if (rc == 0)
        rc = bus_topics_replicas(topics, 0, 0, &replicas);
    if (rc == 0) {
        placement->replicas = replicas.replica_count;
        placement->leaders[placement->runs] = replicas.leader;
    }
    bus_topics_free(&topics);
    return rc;
}

int
bench_locate(struct bench *bench, const struct bench_topic *topic)
{
    struct bus *bus;
    MUST(bench->placement.runs < BENCH_RUNS_MAX);
    int code = ctl_connect_new(bench->ctl, &bus);
    if (code != CTL_OK)
        return code;

    int rc = fetch_placement(bus, topic->name, &bench->placement);
    /* The benchmark does not need the right to describe the cluster. */
    if (rc < 0 && rc != -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED)
        code = ctl_fail_bus(bench->ctl, rc, topic->name);
    bus_close(&bus);
    return code;
}

void
bench_count_run(struct bench *bench, const struct workers *workers)
{
    bench->placement.runs++;
    bench->placement.direct_runs += workers->shared->reports[0].is_direct;
}

void
bench_print_placement(const struct bench *bench)
{
    const struct bench_placement *placement = &bench->placement;
    struct out *out = bench->ctl->out;
    if (placement->brokers <= 1)
        return;

    out_integer(out, "replicas", placement->replicas);
    out_integer(out, "local_broker", placement->local_broker);
    out_integers(out, "leaders", placement->leaders, placement->runs);

    const char *appends = "mixed";
    if (placement->direct_runs == placement->runs)
        appends = "in place";
    else if (placement->direct_runs == 0)
        appends = "through the broker";
    out_text(out, "appends", appends);
}

void
bench_topic_close(struct bench *bench, struct bench_topic *topic)
{
    struct bus *bus;
    if (!topic->is_temporary || ctl_connect_new(bench->ctl, &bus) != CTL_OK)
        return;

    int rc = bus_topic_delete(bus, topic->name);
    if (rc < 0)
        ctl_fail_bus(bench->ctl, rc, topic->name);
    bus_close(&bus);
}

/** Deletes the settings and the topic that a share group has got with its first worker. */
static int
delete_queue_defaults(struct bus *bus, const char *group)
{
    char dead[DEAD_LETTER_TOPIC_BYTES];
    struct bus_settings *settings = NULL;
    struct bus_setting_state setting;
    int rc = bus_group_settings_fetch(bus, group, &settings);
    for (size_t i = 0; rc == 0 && bus_settings_get(settings, i, &setting) == 0; i++)
        if (setting.source == BUS_SETTING_GROUP)
            rc = bus_group_settings_alter(bus, group, &(struct bus_setting){setting.name, NULL}, 1);
    bus_settings_free(&settings);

    dead_letter_topic_name(group, dead);
    if (rc == 0)
        rc = bus_topic_delete(bus, dead);
    return rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION ? 0 : rc;
}

void
bench_delete_group(const struct bench *bench, const struct bench_topic *topic)
{
    struct bus *bus;
    if (!topic->is_temporary || ctl_connect_new(bench->ctl, &bus) != CTL_OK)
        return;

    int rc = bus_group_delete(bus, topic->name);
    if (rc == 0)
        rc = delete_queue_defaults(bus, topic->name);
    if (rc < 0 && rc != -BUS_ERR_GROUP_ID_NOT_FOUND)
        ctl_fail_bus(bench->ctl, rc, topic->name);
    bus_close(&bus);
}

int
bench_find_directory(const struct bench *bench, char *directory, size_t size)
{
    struct bus *bus;
    struct bus_status status;
    if (bench->directory) {
        snprintf(directory, size, "%s", bench->directory);
        return CTL_OK;
    }

    int code = ctl_connect_new(bench->ctl, &bus);
    if (code != CTL_OK)
        return code;

    int rc = bus_status_fetch(bus, &status);
    if (rc < 0)
        code = ctl_fail_bus(bench->ctl, rc, NULL);
    else
        snprintf(directory, size, "%s", status.data_dir);
    bus_close(&bus);
    return code;
}

const int *
bench_cpus(const struct bench *bench, int count)
{
    static int cpus[WORKERS_MAX];
    /* Unless the user has chosen CPUs, pin only if each worker gets its own, and no broker needs
     * CPU time to replicate the records. */
    if (bench->cpu_count == 0 ||
        ((count > bench->cpu_count || bench->placement.replicas > 1) && !bench->pin))
        return NULL;

    for (int i = 0; i < count; i++)
        cpus[i] = bench->cpus[i % bench->cpu_count];
    return cpus;
}

bool
bench_may_spin(const struct bench *bench, int count)
{
    return count <= bench->cpus_allowed && bench->placement.replicas <= 1;
}

int
bench_check_interrupt(const struct bench *bench)
{
    if (interrupted())
        return ctl_fail(bench->ctl, "interrupted");
    return clock_mono_ms() < repetition.deadline_ms ? CTL_OK : BENCH_TIME_IS_UP;
}

int
bench_run(struct bench *bench, struct workers *workers, const struct workers_options *options)
{
    *workers = (struct workers){0};
    int code = bench_check_interrupt(bench);
    if (code != CTL_OK)
        return code;

    fflush(stdout); /* or every child would inherit the buffered output */
    int rc = workers_run(workers, options, may_continue);
    progress_clear(&repetition.progress);
    if (rc == 0)
        return CTL_OK;

    /* A signal from the terminal also reaches the workers; their exit status is then irrelevant. */
    code = bench_check_interrupt(bench);
    return code == CTL_OK ? ctl_fail(bench->ctl, "%s", bus_error()) : code;
}

double
bench_percentile(const uint32_t *sorted, size_t count, double fraction)
{
    if (count == 0)
        return 0;
    size_t index = (size_t)((double)count * fraction);
    return sorted[index < count ? index : count - 1];
}

static int
by_value(const void *a, const void *b)
{
    double left = *(const double *)a, right = *(const double *)b;
    return left < right ? -1 : left > right;
}

double
bench_median(double *values, size_t count)
{
    MUST(count > 0);
    qsort(values, count, sizeof *values, by_value);
    return count % 2 ? values[count / 2] : (values[count / 2 - 1] + values[count / 2]) / 2;
}
