/* SPDX-License-Identifier: Apache-2.0
 * Measures the cost of committed offsets: a commit with few and with many offsets stored, and
 * startup with many groups, each restored with its generation and MEMBERS (1) members. Startup is
 * measured after a clean shutdown, and after a crash while all groups commit every 5 s, as
 * consumers do.
 *
 *     bench_offsets DIR [GROUPS [PARTITIONS [MEMBERS]]]      DIR is on the disk to measure
 */
#include "base/clock.h"
#include "base/err.h"
#include "controller/controller.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/offsets/offsets.h"
#include "lib/offsets_count.h"
#include "metastore/metastore.h"
#include "partition/checkpoint_store.h"
#include "partition/log_cache.h"
#include "runtime/clock_source.h"
#include "runtime/worker.h"
#include "storage/log/data_dir.h"
#include "storage/manager/manager.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    GROUPS = 10000,
    PARTITIONS = 10,
    GROUPS_PER_RUN = 100,
    PROBES = 2000,
    MEMBERS_MAX = 100,
    INTERVAL_MS = 5000,
    LOAD_MS = 30900, /* ends just before a save */
    MAP_BYTES = 256 << 20
};

struct bench {
    const char *dir;
    struct log_manager *manager;
    struct metastore *metastore;
    struct controller controller;
    struct state_log *state_log;
    struct offsets *offsets;
    struct task_queue *tasks; /* never run: the benchmark calls state_log_run() itself */
    struct log_cache cache;
    struct coordinator *coordinator;
    struct settings settings;
    int64_t done; /* commits reported as durable */
};

static void
must(int rc, const char *what)
{
    if (rc == 0)
        return;
    fprintf(stderr, "bench_offsets: %s: %s\n", what, err_text());
    exit(1);
}

/* ---- A minimal busd -------------------------------------------------------------------------- */

static int
load_checkpoint(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition,
    struct log_checkpoint *checkpoint)
{
    struct bench *b = context;
    return checkpoint_store_load(b->metastore, topic_id, partition, checkpoint);
}

static int
save_checkpoints(void *context, const struct log_checkpoint *checkpoints, size_t count)
{
    struct bench *b = context;
    return checkpoint_store_save(b->metastore, checkpoints, count);
}

static int
drop_checkpoint(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition)
{
    (void)context;
    (void)topic_id;
    (void)partition;
    return 0;
}

static void
ignore_deadline(void *context, int64_t deadline_ms)
{
    (void)context;
    (void)deadline_ms;
}

static void
start(struct bench *b)
{
    static const struct offsets_ops ops;
    char path[300];
    int64_t times[5];
    snprintf(path, sizeof path, "%s/meta", b->dir);
    struct metastore_options meta = {.dir = path, .map_bytes = MAP_BYTES, .node_id = 1};
    struct log_manager_options store = {.data_dir = b->dir,
        .checkpoints = {load_checkpoint, save_checkpoints, drop_checkpoint, b},
        .append_lock_timeout_ms = 100};
    struct task_queue_options tasks = {.clock = &clock_source_system, .arm = ignore_deadline};
    must(task_queue_new(&tasks, &b->tasks), "task queue");
    struct state_log_options state_log = {.clock = &clock_source_system,
        .controller = &b->controller,
        .tasks = b->tasks,
        .cache = &b->cache,
        .worker = worker_inline()};
    times[0] = clock_mono_ns();
    must(log_manager_open(&store, &b->manager), "store");
    must(metastore_open(&meta, &b->metastore), "meta");
    times[1] = clock_mono_ns();
    must(controller_open(&b->controller, b->metastore, &b->settings), "controller");
    times[2] = clock_mono_ns();
    b->cache = (struct log_cache){.tasks = b->tasks,
        .manager = b->manager,
        .flusher = worker_inline(),
        .image = &b->controller.image,
        .deletions = {.clock = &clock_source_system,
            .manager = b->manager,
            .controller = &b->controller,
            .deleter = worker_inline()}};
    must(log_cache_init(&b->cache), "logs");
    must(state_log_new(&state_log, &b->state_log), "state log");
    struct offsets_options options = {.ops = &ops, .state_log = b->state_log};
    must(offsets_open(&options, &b->offsets), "offsets");
    times[3] = clock_mono_ns();
    struct coordinator_options groups = {.clock = &clock_source_system,
        .controller = &b->controller,
        .tasks = b->tasks,
        .state_log = b->state_log,
        .offsets = b->offsets};
    must(coordinator_new(&groups, &b->coordinator), "coordinator");
    times[4] = clock_mono_ns();
    printf("start: files %.1f ms, cluster %.1f ms, offsets %.1f ms, groups %.1f ms, "
           "together %.1f ms; %zu groups in %.1f MB\n",
        (double)(times[1] - times[0]) / 1e6, (double)(times[2] - times[1]) / 1e6,
        (double)(times[3] - times[2]) / 1e6, (double)(times[4] - times[3]) / 1e6,
        (double)(times[4] - times[0]) / 1e6, coordinator_groups(b->coordinator)->count,
        (double)coordinator_groups(b->coordinator)->memory.total / 1e6);
}

static void
stop(struct bench *b)
{
    int64_t from = clock_mono_ns();
    offsets_close(&b->offsets);
    coordinator_free(&b->coordinator);
    state_log_free(&b->state_log);
    log_cache_fini(&b->cache);
    task_queue_free(&b->tasks);
    controller_close(&b->controller);
    log_manager_flush(b->manager);
    metastore_close(&b->metastore);
    log_manager_close(&b->manager);
    printf("shutdown: %.1f ms\n", (double)(clock_mono_ns() - from) / 1e6);
}

/* ---- Commits --------------------------------------------------------------------------------- */

static void
count(void *context, int rc)
{
    struct bench *b = context;
    must(rc, "commit");
    b->done++;
}

static void
commit(struct bench *b, long group, int32_t partitions, int64_t offset)
{
    char name[32];
    struct offsets_item items[1000];
    struct state_log_callback waiter = {count, b};
    snprintf(name, sizeof name, "group-%ld", group);
    for (int32_t i = 0; i < partitions; i++)
        items[i] = (struct offsets_item){"events", i, 0, offset, NULL};
    struct offsets_commit one = {name, items, (size_t)partitions, -1, NULL};
    must(offsets_commit(b->offsets, &one, &waiter, NULL), "commit");
}

/**
 * Stores a group as it is after assignment: `members` members with 60 bytes of subscription and
 * assignment each.
 */
static void
store_members(struct bench *b, long group, int members)
{
    static const uint8_t metadata[60];
    struct group_metadata_value_member entries[MEMBERS_MAX];
    char name[32], ids[MEMBERS_MAX][48];
    struct state_log_callback waiter = {count, b};
    snprintf(name, sizeof name, "group-%ld", group);
    for (int i = 0; i < members; i++) {
        snprintf(ids[i], sizeof ids[i], "client-%036ld-%02d", group, i);
        entries[i] = (struct group_metadata_value_member){.member_id = ids[i],
            .client_id = "client",
            .client_host = "/local",
            .rebalance_timeout = 300000,
            .session_timeout = 45000,
            .subscription = {metadata, sizeof metadata},
            .assignment = {metadata, sizeof metadata}};
    }
    struct group_metadata_value value = {.protocol_type = "consumer",
        .generation = 1,
        .protocol = "range",
        .leader = ids[0],
        .current_state_timestamp = -1,
        .members = entries,
        .members_count = members};
    must(offsets_store_group(b->offsets, name, &value, &waiter, NULL), "group");
}

/** Returns the nanoseconds per single-partition commit when many commits share one flush. */
static double
probe(struct bench *b, int64_t offset)
{
    int64_t from = clock_mono_ns();
    for (int i = 0; i < PROBES; i++)
        commit(b, i % 100, 1, offset + i);
    state_log_run(b->state_log);
    return (double)(clock_mono_ns() - from) / PROBES;
}

/** Runs the commit load in a child process that exits without closing anything. */
static void
die_under_load(struct bench *b, long groups, int32_t partitions)
{
    int status;
    fflush(stdout);
    if (fork() != 0) {
        if (wait(&status) > 0 && status == 0)
            return;
        fprintf(stderr, "bench_offsets: the load process failed\n");
        exit(1);
    }
    start(b);
    int64_t began_ms = clock_mono_ms();
    for (int64_t i = 0, ms = 0; ms < LOAD_MS; ms = clock_mono_ms() - began_ms) {
        for (; i < ms * groups / INTERVAL_MS; i++)
            commit(b, i % groups, partitions, i);
        state_log_run(b->state_log);
    }
    _exit(0);
}

int
main(int argc, char **argv)
{
    static struct bench bench;
    struct bench *b = &bench;
    if (argc < 2 || argc > 5) {
        fprintf(stderr, "usage: bench_offsets DIR [GROUPS [PARTITIONS [MEMBERS]]]\n");
        return 2;
    }
    long groups = argc > 2 ? strtol(argv[2], NULL, 10) : GROUPS;
    int32_t partitions = argc > 3 ? (int32_t)strtol(argv[3], NULL, 10) : PARTITIONS;
    int members = argc > 4 ? (int)strtol(argv[4], NULL, 10) : 1;
    if (groups < 100 || partitions < 1 || partitions > 1000 || members < 0 || members > MEMBERS_MAX)
        return 2;
    b->dir = argv[1];
    mkdir(b->dir, 0700);
    settings_init(&b->settings, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    start(b);
    struct metadata_record node = {.type = METADATA_NODE_REGISTER, .node = 1};
    struct metadata_record topic = {.type = METADATA_TOPIC_CREATE,
        .name = "events",
        .topic.partition_count = 1000,
        .replicas = {{1}, 1}};
    must(controller_propose_and_wait(&b->controller, &node), "node");
    must(controller_new_id(&topic.id), "id");
    must(controller_propose_and_wait(&b->controller, &topic), "topic");
    commit(b, 0, 1, 0);
    state_log_run(b->state_log);
    double few = probe(b, 0);
    for (long i = 0; i < groups; i++) {
        commit(b, i, partitions, i);
        if (members > 0)
            store_members(b, i, members);
        if (i % GROUPS_PER_RUN == GROUPS_PER_RUN - 1)
            state_log_run(b->state_log);
    }
    state_log_run(b->state_log);
    double many = probe(b, 100000);
    printf("commit of one partition: %.0f ns with few offsets, %.0f ns with %ld\n", few, many,
        groups * partitions);
    stop(b);
    start(b);
    printf("offsets of the last group: %zu\n", offsets_count(b->offsets, "group-99"));
    stop(b);
    die_under_load(b, groups, partitions);
    printf("after a crash under load, ");
    start(b);
    stop(b);
    settings_fini(&b->settings);
    return 0;
}
