/* SPDX-License-Identifier: Apache-2.0
 * The cluster demo. The brokers have default settings, and get the ids 1 to 3 as they join.
 *
 * A local client depends on the broker of its host. So for each failure, a new producer and a new
 * consumer continue the stream on the two brokers that survive it.
 */
#include "demo/cluster.h"

#include "base/clock.h"
#include "demo/process.h"
#include "demo/stream.h"

#include <bus/cluster.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { PHASE_RECORDS = 10000, PHASE_BYTES = 10000000 };

struct run {
    struct demo_daemon *daemons;
    const struct stanzas *stanzas;
    struct demo_stream *stream;
    int64_t phase; /* records to stream before, and again after, each failure */
    pid_t producer, consumer;
};

/** The cluster as one broker sees it. */
struct view {
    bool is_healthy; /* three live voters, a controller, and all replicas in sync */
    int32_t controller;
    int32_t leaders[DEMO_PARTITIONS];
};

enum role { LEADER, CONTROLLER };

static struct demo_daemon *
daemon_of(const struct run *run, int32_t broker)
{
    return &run->daemons[broker - 1];
}

static int32_t
next_broker(int32_t broker)
{
    return broker % DEMO_BROKERS + 1;
}

static bool
report_failure(int32_t broker)
{
    fprintf(stderr, "demo: broker %d: %s\n", broker, bus_error());
    return false;
}

/* ---- the state of the cluster ---------------------------------------------------------------- */

static int
fetch_view(struct bus *bus, struct view *view)
{
    struct bus_cluster *cluster;
    struct bus_cluster_state state;
    struct bus_broker_state broker;
    int rc = bus_cluster_fetch(bus, &cluster);
    if (rc < 0)
        return rc;

    bus_cluster_summary(cluster, &state);
    int voters = 0;
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++)
        voters += broker.is_voter && broker.is_reachable && !broker.is_fenced;
    bus_cluster_free(&cluster);

    *view = (struct view){.controller = state.controller,
        .is_healthy = voters == DEMO_BROKERS && state.controller > 0 &&
                      state.under_replicated_partitions == 0 && state.offline_partitions == 0};
    /* The topic has not been created yet. */
    if (state.partitions == 0)
        return 0;

    struct bus_topics *topics;
    struct bus_partition_replicas replicas;
    rc = bus_topics_fetch(bus, DEMO_TOPIC, &topics);
    for (int32_t i = 0; rc == 0 && i < DEMO_PARTITIONS; i++)
        if ((rc = bus_topics_replicas(topics, 0, i, &replicas)) == 0)
            view->leaders[i] = replicas.leader;
    bus_topics_free(&topics);
    return rc;
}

static bool
view_from(const struct run *run, int32_t broker, struct view *view)
{
    struct bus *bus = NULL;
    bool good =
        (demo_connect(daemon_of(run, broker)->socket, &bus) == 0 && fetch_view(bus, view) == 0) ||
        report_failure(broker);
    bus_close(&bus);
    return good;
}

/* Waits until every broker reports a healthy cluster, with leaders for the topic if `has_topic`. */
static bool
wait_until_healthy(const struct run *run, bool has_topic, struct view *view)
{
    struct timespec pause = {.tv_nsec = 10000000};
    int64_t deadline_ms = clock_mono_ms() + DEMO_TIMEOUT_MS;
    for (int32_t broker = 1; broker <= DEMO_BROKERS;) {
        if (demo_signal() || atomic_load(&run->stream->failed) || !view_from(run, broker, view))
            return false;

        if (view->is_healthy && (!has_topic || view->leaders[0] > 0)) {
            broker++;
        } else if (clock_mono_ms() > deadline_ms) {
            fprintf(stderr, "demo: broker %d still reports an unhealthy cluster\n", broker);
            return false;
        } else {
            nanosleep(&pause, NULL);
        }
    }
    return true;
}

/* Returns the first partition that the broker leads, or -1. */
static int
partition_led_by(const struct view *view, int32_t broker)
{
    for (int i = 0; i < DEMO_PARTITIONS; i++)
        if (view->leaders[i] == broker)
            return i;
    return -1;
}

/* Returns the controller, or a leader that, if possible, is not the controller. */
static int32_t
broker_in_role(const struct view *view, enum role role)
{
    for (int i = 0; role == LEADER && i < DEMO_PARTITIONS; i++)
        if (view->leaders[i] != view->controller)
            return view->leaders[i];
    return view->controller;
}

/* ---- set-up ---------------------------------------------------------------------------------- */

/* Does what `busctl cluster invite > token` does. */
static bool
invite(struct bus *bus, struct demo_daemon *daemon)
{
    struct bus_invitation invitation;
    if (bus_cluster_invite(bus, 1, &invitation) < 0)
        return report_failure(1);
    return demo_daemon_save_token(daemon, invitation.token) == 0;
}

static bool
form_cluster(struct run *run)
{
    struct bus *bus = NULL;
    struct view view;
    double ready_ms;
    int64_t start_ms = clock_mono_ms();

    demo_step("3 brokers joined with tokens");
    /* Broker 1 founds the cluster, and invites each of the others. */
    bool good = true;
    for (int32_t broker = 1; good && broker <= DEMO_BROKERS; broker++) {
        struct demo_daemon *daemon = daemon_of(run, broker);
        good = demo_reserve_port(&daemon->port) == 0 && (broker == 1 || invite(bus, daemon)) &&
               demo_daemon_start(daemon, &ready_ms) == 0;
        if (good && broker == 1)
            good = demo_connect(daemon->socket, &bus) == 0 || report_failure(1);
    }

    /* The topic needs all three brokers for its replicas. */
    good = good && wait_until_healthy(run, false, &view);
    if (good) {
        printf("after %" PRId64 " ms; the controller is broker %d\n", clock_mono_ms() - start_ms,
            view.controller);
        demo_step("topic created");
        const struct bus_topic_options topic = {
            .partitions = DEMO_PARTITIONS, .replication_factor = DEMO_BROKERS};
        if (bus_topic_create(bus, DEMO_TOPIC, &topic) < 0)
            good = report_failure(1);
    }
    bus_close(&bus);

    if (!good || !wait_until_healthy(run, true, &view))
        return false;

    printf("%d partitions with %d replicas, led by brokers", DEMO_PARTITIONS, DEMO_BROKERS);
    for (int i = 0; i < DEMO_PARTITIONS; i++)
        printf(" %d%s", view.leaders[i], i + 1 < DEMO_PARTITIONS ? "," : "\n");
    return true;
}

/* ---- clients --------------------------------------------------------------------------------- */

typedef int stream_client(const char *, const struct stanzas *, struct demo_stream *);

static pid_t
start_client(const struct run *run, stream_client *client, int32_t broker)
{
    pid_t pid = demo_fork();
    if (pid == 0)
        _exit(client(daemon_of(run, broker)->socket, run->stanzas, run->stream));
    if (pid < 0)
        atomic_store(&run->stream->failed, 1);
    return pid;
}

/* Waits until the consumer has verified `more` records beyond those that are acknowledged now. */
static bool
stream_more(const struct run *run, int64_t more)
{
    struct demo_stream *stream = run->stream;
    int64_t goal = atomic_load(&stream->sent.records) + more;
    return demo_wait_for(&stream->read.records, goal, &stream->failed);
}

static void
start_clients(struct run *run, int32_t producer, int32_t consumer)
{
    atomic_store(&run->stream->stop, 0);
    atomic_store(&run->stream->end, INT64_MAX);
    run->consumer = start_client(run, demo_stream_consume, consumer);
    run->producer = start_client(run, demo_stream_produce, producer);
}

/* Stops the clients: unless `good`, at once, and otherwise when all records have been read. */
static bool
stop_clients(struct run *run, bool good)
{
    struct demo_stream *stream = run->stream;
    atomic_store(&stream->stop, 1);
    good = demo_reap(run->producer, good);
    atomic_store(&stream->end, atomic_load(&stream->sent.records));
    return demo_reap(run->consumer, good && stream_more(run, 0));
}

/* ---- failures -------------------------------------------------------------------------------- */

static bool
kill_and_restart(struct run *run, enum role role, const struct view *before)
{
    struct demo_stream *stream = run->stream;
    struct view after;
    double ready_ms;
    int32_t victim = broker_in_role(before, role);
    int partition = partition_led_by(before, victim);

    demo_step(role == LEADER ? "leader killed with SIGKILL" : "controller killed with SIGKILL");
    atomic_store(&stream->sent.pause_ns, 0);
    atomic_store(&stream->read.pause_ns, 0);
    demo_daemon_stop(daemon_of(run, victim), SIGKILL);
    if (partition >= 0)
        printf("broker %d, %s partition %d\n", victim,
            role == LEADER ? "the leader of" : "also the leader of", partition);
    else
        printf("broker %d, which leads no partition\n", victim);

    demo_step("  fail-over");
    /* Keep streaming until a surviving broker reports a live controller. */
    do {
        if (!stream_more(run, run->phase) || !view_from(run, next_broker(victim), &after))
            return false;
    } while (after.controller < 0 || after.controller == victim);
    if (victim == before->controller)
        printf("broker %d is the controller%s", after.controller, partition >= 0 ? "; " : "\n");
    if (partition >= 0)
        printf("broker %d leads partition %d\n", after.leaders[partition], partition);

    demo_step("  longest pause");
    printf("%" PRId64 " ms for the producer, %" PRId64 " ms for the consumer\n",
        atomic_load(&stream->sent.pause_ns) / 1000000,
        atomic_load(&stream->read.pause_ns) / 1000000);

    demo_step("  restarted");
    int64_t start_ms = clock_mono_ms();
    if (demo_daemon_start(daemon_of(run, victim), &ready_ms) < 0 ||
        !wait_until_healthy(run, true, &after))
        return false;
    printf("in sync again after %" PRId64 " ms\n", clock_mono_ms() - start_ms);
    return true;
}

/* Kills the broker that has `role` while records flow through the other two. */
static bool
fail_over(struct run *run, enum role role)
{
    for (struct view view; wait_until_healthy(run, true, &view);) {
        int32_t victim = broker_in_role(&view, role);
        int32_t producer = next_broker(victim), consumer = next_broker(producer);

        demo_step("streaming with acks=all");
        printf("producer on broker %d, consumer on broker %d\n", producer, consumer);
        start_clients(run, producer, consumer);
        bool good = stream_more(run, run->phase) && wait_until_healthy(run, true, &view);
        if (!good || broker_in_role(&view, role) == victim)
            return stop_clients(run, good && kill_and_restart(run, role, &view));

        /* On a busy machine, the role may have moved to a broker that a client uses. Start again
         * with clients on the other two. */
        if (!stop_clients(run, true))
            break;
    }
    return false;
}

/* Reads the whole topic on each broker. An in-sync replica serves that from its own files. */
static bool
verify_replicas(struct run *run)
{
    struct demo_stream *stream = run->stream;
    demo_step("all read and verified, in order");
    printf("%" PRId64 " records, each exactly once\n", atomic_load(&stream->read.records));

    demo_step("read again on each broker");
    for (int32_t broker = 1; broker <= DEMO_BROKERS; broker++) {
        atomic_store(&stream->read.records, 0);
        pid_t consumer = start_client(run, demo_stream_consume, broker);
        if (!demo_reap(consumer, stream_more(run, 0)))
            return false;
    }
    printf("all %d replicas match the input\n", DEMO_BROKERS);
    return true;
}

/* Returns the length of a phase. The four phases together cover the input at least once. */
static int64_t
phase_records(const struct stanzas *stanzas)
{
    int64_t count = (int64_t)stanzas->count;
    int64_t records = PHASE_BYTES * count / (int64_t)stanzas->bytes;
    if (records > PHASE_RECORDS)
        records = PHASE_RECORDS;
    return 2 * DEMO_WINDOW + (records > count / 4 ? records : count / 4);
}

bool
demo_cluster(
    struct demo_daemon daemons[DEMO_BROKERS], const struct stanzas *stanzas, const char *path)
{
    struct run run = {.daemons = daemons, .stanzas = stanzas, .phase = phase_records(stanzas)};
    run.stream =
        mmap(NULL, sizeof *run.stream, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (run.stream == MAP_FAILED) {
        fprintf(stderr, "demo: out of memory\n");
        return false;
    }

    printf("shmbus: sending %s through a cluster while its brokers fail\n", path);
    demo_step("input");
    printf("%zu stanzas, %.1f MB, repeated\n", stanzas->count, (double)stanzas->bytes / 1e6);

    bool good = form_cluster(&run) && fail_over(&run, LEADER) && fail_over(&run, CONTROLLER) &&
                verify_replicas(&run);
    munmap(run.stream, sizeof *run.stream);
    return good;
}
