/* SPDX-License-Identifier: Apache-2.0
 * Runs the models: a bounded number of seeds for each, then the regression seeds. See usage().
 */
#include "sim/sim.h"

#include <getopt.h>
#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const struct sim_model *const models[] = {&sim_groups, &sim_producers, &sim_share_partition,
    &sim_cluster, &sim_bad_host, &sim_consumer_group, &sim_group_offsets, &sim_share_group,
    &sim_take_page, &sim_lone_service, &sim_transaction, &sim_transaction_bad_host,
    &sim_transaction_race, &sim_mixed, &sim_counter, &sim_memory, &sim_solo, &sim_private_reply};

enum {
    MODELS = sizeof models / sizeof models[0],
    NAME_BYTES = 32,
    LINE_BYTES = 256,
};

struct options {
    const char *model; /* NULL for all */
    uint64_t seed;     /* the first seed */
    uint64_t seeds;    /* 0 for the model's default */
    int64_t steps;     /* 0 for the model's default */
    int32_t brokers;   /* 0 to let each seed choose */
    const char *fault; /* NULL to let each seed choose */
    bool verbose;
};

/* ---- services for the models ----------------------------------------------------------------- */

uint32_t
sim_pick(struct sim *sim, uint32_t below)
{
    sim->random ^= sim->random << 13;
    sim->random ^= sim->random >> 7;
    sim->random ^= sim->random << 17;
    return (uint32_t)((sim->random >> 16) % below);
}

int64_t
sim_between(struct sim *sim, int64_t low, int64_t high)
{
    return low + (int64_t)sim_pick(sim, (uint32_t)(high - low + 1));
}

bool
sim_chance(struct sim *sim, uint32_t percent)
{
    return sim_pick(sim, 100) < percent;
}

void
sim_digest(struct sim *sim, uint64_t event)
{
    sim->digest = (sim->digest ^ event ^ (uint64_t)sim->now_ms << 32) * UINT64_C(0x100000001b3);
    sim->digest ^= sim->digest >> 29;
}

void
sim_must(struct sim *sim, bool holds, const char *format, ...)
{
    if (holds || sim->failed)
        return;

    sim->failed = true;
    printf("not ok - %s: seed %" PRIu64 "\n#   step %" PRId64 ", %" PRId64 " ms: ", sim->model,
        sim->seed, sim->step, sim->now_ms);
    va_list args;
    va_start(args, format);
    vprintf(format, args);
    va_end(args);

    printf("\n#   to reproduce: tests/sim/sim --model %s --seed %" PRIu64 " --steps %" PRId64
           " --verbose",
        sim->model, sim->seed, sim->steps);
    if (sim->brokers > 0)
        printf(" --brokers %d", sim->brokers);
    if (sim->fault)
        printf(" --fault %s", sim->fault);
    putchar('\n');
}

void
sim_trace(const struct sim *sim, const char *format, ...)
{
    if (!sim->verbose)
        return;

    printf("# %6" PRId64 " %9" PRId64 " ms  ", sim->step, sim->now_ms);
    va_list args;
    va_start(args, format);
    vprintf(format, args);
    va_end(args);
    putchar('\n');
}

/* ---- running -------------------------------------------------------------------------------- */

static struct sim *running;

/** Names the seed in which an assertion failed. abort() raises the signal, so stdio is safe. */
static void
on_abort(int signal_number)
{
    (void)signal_number;
    if (running)
        sim_must(running, false, "an assertion failed");
}

static struct sim
run_once(const struct sim_model *model, const struct options *options, uint64_t seed, int64_t steps)
{
    struct sim sim = {.model = model->name,
        .seed = seed,
        .random = (seed + 1) * UINT64_C(0x9e3779b97f4a7c15),
        .steps = steps,
        .brokers = options->brokers,
        .fault = options->fault,
        .verbose = options->verbose};
    for (int i = 0; i < 8; i++)
        sim_pick(&sim, 2);

    running = &sim;
    model->run(&sim);
    running = NULL;

    sim_digest(&sim, sim.random);
    sim_trace(&sim, "the digest is %016" PRIx64, sim.digest);
    return sim;
}

static bool
has_fault(const struct sim_model *model, const char *name)
{
    for (size_t i = 0; model->fault_name && model->fault_name(i); i++)
        if (strcmp(model->fault_name(i), name) == 0)
            return true;
    printf("not ok - %s: unknown fault %s; see sim --help\n", model->name, name);
    return false;
}

/** Runs one seed, and every tenth a second time. Returns true if it passed. */
static bool
run_seed(const struct sim_model *model, const struct options *options, uint64_t seed, int64_t steps)
{
    struct sim sim = run_once(model, options, seed, steps);
    if (!sim.failed && !sim.verbose && seed % 10 == 0)
        sim_must(&sim, run_once(model, options, seed, steps).digest == sim.digest,
            "the seed has another history when it is repeated");
    return !sim.failed;
}

static bool
run_model(const struct sim_model *model, const struct options *options)
{
    uint64_t seeds = options->seeds ? options->seeds : model->seeds;
    int64_t steps = options->steps ? options->steps : model->steps;
    bool passed = true;
    if (options->fault && !has_fault(model, options->fault))
        return false;

    for (uint64_t i = 0; i < seeds; i++)
        passed &= run_seed(model, options, options->seed + i, steps);
    if (passed)
        printf("ok - %s: %s: %" PRIu64 " seeds from %" PRIu64 ", %" PRId64 " steps each\n",
            model->name, model->invariant, seeds, options->seed, steps);
    return passed;
}

/** Runs a line of the seeds file: "model seed steps [brokers [fault]] [# comment]". */
static bool
run_line(const char *line, const struct options *options)
{
    char name[NAME_BYTES], fault[NAME_BYTES] = "#";
    struct options own = *options;
    uint64_t seed;
    int64_t steps;
    if (line[0] == '#' || line[0] == '\n')
        return true;

    if (sscanf(line, "%31s %" SCNu64 " %" SCNd64 " %" SCNd32 " %31s", name, &seed, &steps,
            &own.brokers, fault) < 3) {
        printf("not ok - tests/sim/seeds: invalid line: %s", line);
        return false;
    }

    own.fault = fault[0] == '#' ? NULL : fault;
    for (size_t i = 0; i < MODELS; i++)
        if (strcmp(models[i]->name, name) == 0) {
            bool passed = (!own.fault || has_fault(models[i], fault)) &&
                          run_seed(models[i], &own, seed, steps);
            if (passed)
                printf("ok - regression: %s %" PRIu64 " %" PRId64 "\n", name, seed, steps);
            return passed;
        }

    printf("not ok - tests/sim/seeds: unknown model %s\n", name);
    return false;
}

static bool
run_regression_seeds(const struct options *options)
{
    const char *top = getenv("top_srcdir");
    char path[4096], line[LINE_BYTES];
    bool passed = true;
    snprintf(path, sizeof path, "%s/tests/sim/seeds", top ? top : ".");
    FILE *file = fopen(path, "re");
    if (!file) {
        printf("not ok - cannot read %s; set top_srcdir to the source directory\n", path);
        return false;
    }

    setvbuf(file, NULL, _IONBF, 0); /* otherwise the exit of a child would move the position */
    while (fgets(line, sizeof line, file))
        passed &= run_line(line, options);
    fclose(file);
    return passed;
}

static int
usage(void)
{
    printf("Usage: sim [--model NAME] [--seed N] [--seeds N] [--steps N] [--brokers 1|3|5]\n"
           "           [--fault NAME] [--verbose]\n\n"
           "Without options, runs every model with its default seeds, then the regression\n"
           "seeds in tests/sim/seeds. With SHMBUS_SEED, runs as many seeds from that one on,\n"
           "and no regression seeds. Models:\n\n");
    for (size_t i = 0; i < MODELS; i++)
        printf("  %-20s %s\n", models[i]->name, models[i]->invariant);

    printf("\nThe faults of %s:\n\n", sim_bad_host.name);
    for (size_t i = 0; sim_bad_host.fault_name(i); i++)
        printf("  %s\n", sim_bad_host.fault_name(i));
    printf("\nThe scripts of %s, also for --fault:\n\n", sim_transaction_race.name);
    for (size_t i = 0; sim_transaction_race.fault_name(i); i++)
        printf("  %s\n", sim_transaction_race.fault_name(i));

    printf("\nExamples:\n"
           "  sim --model groups --seed 42 --steps 3000 --verbose   trace one history\n"
           "  sim --model producers --seed 1000 --seeds 100000      search for failures\n");
    return 0;
}

/** Parses the options. Returns 1 to continue, or else the exit status plus 2. */
static int
read_options(int argc, char **argv, struct options *options)
{
    static const struct option names[] = {
        {"model", required_argument, NULL, 'w'},
        {"seed", required_argument, NULL, 's'},
        {"seeds", required_argument, NULL, 'm'},
        {"steps", required_argument, NULL, 'n'},
        {"brokers", required_argument, NULL, 'b'},
        {"fault", required_argument, NULL, 'f'},
        {"verbose", no_argument, NULL, 'l'},
        {"help", no_argument, NULL, 'h'},
        {NULL, 0, NULL, 0},
    };

    int name;
    while ((name = getopt_long(argc, argv, "h", names, NULL)) != -1)
        switch (name) {
        case 'w':
            options->model = optarg;
            break;
        case 's':
            options->seed = strtoull(optarg, NULL, 10);
            options->seeds = options->seeds ? options->seeds : 1;
            break;
        case 'm':
            options->seeds = strtoull(optarg, NULL, 10);
            break;
        case 'n':
            options->steps = strtoll(optarg, NULL, 10);
            break;
        case 'b':
            if (strcmp(optarg, "1") != 0 && strcmp(optarg, "3") != 0 && strcmp(optarg, "5") != 0) {
                fprintf(stderr, "sim: invalid --brokers %s: expected 1, 3 or 5\n", optarg);
                return 2 + 2;
            }
            options->brokers = optarg[0] - '0';
            break;
        case 'f':
            options->fault = optarg;
            break;
        case 'l':
            options->verbose = true;
            break;
        case 'h':
            return 2 + usage();
        default:
            return 2 + 2;
        }

    if (options->brokers == 1 &&
        (!options->model || strcmp(options->model, sim_transaction.name) != 0)) {
        fprintf(stderr, "sim: --brokers 1 requires --model %s\n", sim_transaction.name);
        return 2 + 2;
    }
    return 1;
}

int
main(int argc, char **argv)
{
    const char *new_seed = getenv("SHMBUS_SEED"); /* from `make soak` */
    struct options options = {.seed = new_seed ? strtoull(new_seed, NULL, 10) : 1};
    bool passed = true, any = false;
    int status = read_options(argc, argv, &options);
    if (status != 1)
        return status - 2;

    signal(SIGABRT, on_abort);
    setvbuf(stdout, NULL, _IOLBF, 0);

    for (size_t i = 0; i < MODELS; i++) {
        if (options.model && strcmp(options.model, models[i]->name) != 0)
            continue;
        passed &= run_model(models[i], &options);
        any = true;
    }
    if (!any)
        fprintf(stderr, "sim: unknown model %s; see sim --help\n", options.model);

    if (argc == 1 && !new_seed)
        passed &= run_regression_seeds(&options);
    return any && passed ? 0 : 1;
}
