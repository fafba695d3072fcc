/* SPDX-License-Identifier: Apache-2.0
 * The faults in which a replica is corrupt or has lost files when busd starts again. Often the
 * healthy replicas of that topic return late, so that the faulty one is the first to report.
 */
#include "base/check.h"
#include "record/batch_header.h"
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/machine/disk.h"
#include "storage/txn/checkpoint.h"

#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_BYTES = 256, LATE_MS_MIN = 6000, LATE_MS_MAX = 18000, NEWEST_BATCHES = 4 };

/* ---- the healthy replicas -------------------------------------------------------------------- */

static int32_t stale_node; /* it has left the ISR before the fault; 0 if none has */
static int64_t late_until_ms[NODES];

/* Returns the replica that is `distance` places after `node` in the list of replicas. */
static int32_t
other_replica(int32_t node, int32_t distance)
{
    const struct partition_info *p = sim_partition(sim_topic_name(bad_host_topic()));
    int32_t at = 0;
    while (p->replicas[at] != node)
        at++;
    return p->replicas[(at + distance) % p->replica_count];
}

/** The hosts of a real cluster rarely stop at the same time. */
static void
stop_one_early(int32_t node)
{
    if (!random_chance(40))
        return;

    stale_node = other_replica(node, (int32_t)random_between(1, 2));
    SIM_TRACE("node %d stops early", stale_node);
    sim_broker_crash(stale_node, CRASH_POWER_LOSS, WHOLE_FAULT_MS);
}

static void
keep_late_hosts_down(int32_t node)
{
    for (node = 1; node <= cluster.size; node++)
        if (sim_fault_lasts(late_until_ms[node]) && sim_broker(node))
            sim_broker_crash(node, CRASH_POWER_LOSS, late_until_ms[node] - sim_now());
}

/* Delays the return of healthy replicas, and reports the coming loss to the checks. */
static void
begin_loss(int32_t node)
{
    int64_t until_ms = sim_now() + random_between(LATE_MS_MIN, LATE_MS_MAX);
    if (stale_node)
        sim_broker_start_now(stale_node);

    /* If a replica is stale, the only complete one always returns late. */
    for (int32_t distance = 1; distance <= 2 && random_chance(stale_node ? 100 : 60); distance++)
        if (other_replica(node, distance) != stale_node) {
            SIM_TRACE("node %d returns late", other_replica(node, distance));
            late_until_ms[other_replica(node, distance)] = until_ms;
        }
    keep_late_hosts_down(node);

    sim_host(node)->client_epoch++;
    sim_history_add_loss(bad_host_topic(), node);
    sim_history_add_corruption(bad_host_topic(), node);
}

/* ---- files ----------------------------------------------------------------------------------- */

static void
partition_path(int32_t node, const char *name, char path[PATH_BYTES])
{
    snprintf(path, PATH_BYTES, "%s/data/topics/%s-0/%s", sim_host(node)->dir,
        sim_topic_name(bad_host_topic()), name);
}

/** A batch in a segment. */
struct location {
    char path[PATH_BYTES];
    int64_t position, offset;
    size_t bytes;
};

/** Finds batch `index` of the replica. Returns the number of batches up to it, or of all. */
static uint32_t
find_batch(int32_t node, uint32_t index, struct location *found)
{
    glob_t segments = {0};
    uint32_t count = 0;
    partition_path(node, "0*.log", found->path);
    glob(found->path, 0, NULL, &segments);

    for (size_t i = 0; i < segments.gl_pathc && count <= index; i++) {
        uint8_t bytes[BATCH_HEADER_BYTES];
        struct batch_header header;
        int fd = open(segments.gl_pathv[i], O_RDONLY | O_CLOEXEC);
        MUST(fd >= 0);
        for (int64_t at = 0; count <= index && pread(fd, bytes, sizeof bytes, at) == sizeof bytes &&
                             batch_header_read(bytes, INT32_MAX, &header) == BATCH_OK;
             at += (int64_t)batch_bytes(&header), count++) {
            *found = (struct location){
                .position = at, .offset = header.base_offset, .bytes = batch_bytes(&header)};
            snprintf(found->path, sizeof found->path, "%s", segments.gl_pathv[i]);
        }
        close(fd);
    }

    globfree(&segments);
    return count;
}

/** Chooses a batch, often one of the newest, which the checkpoint has not passed. */
static bool
choose_batch(int32_t node, struct location *batch)
{
    uint32_t count = find_batch(node, UINT32_MAX, batch);
    uint32_t range = count > NEWEST_BATCHES && random_chance(60) ? NEWEST_BATCHES : count;
    return count > 0 && find_batch(node, count - 1 - random_below(range), batch) > 0;
}

static void
flip_bit(const char *path, int64_t position)
{
    int fd = open(path, O_RDWR | O_CLOEXEC);
    MUST(fd >= 0);
    sim_disk_flip_bit(fd, position, (int)random_below(8));
    close(fd);
    SIM_TRACE("a bit flips at position %d of %s", (int)position, strrchr(path, '/') + 1);
}

/* ---- the faults ------------------------------------------------------------------------------ */

/*
 * The checks identify a record by its epoch, so that field is left alone. A wrong length can make
 * the last batch look torn, which no replica can notice by itself.
 */
static void
corrupt_batch(int32_t node)
{
    struct location batch;
    begin_loss(node);
    if (!choose_batch(node, &batch))
        return;

    int64_t at = random_below((uint32_t)batch.bytes);
    if (at >= BATCH_AT_LENGTH && at < BATCH_AT_MAGIC && (stale_node || at >= BATCH_OVERHEAD_BYTES))
        at = BATCH_AT_MAGIC;
    flip_bit(batch.path, batch.position + at);

    /* This may have been the only copy, in which case the followers get a placeholder. */
    if (!sim_history_is_committed(bad_host_topic(), batch.offset))
        sim_history_excuse(bad_host_topic(), batch.offset);
}

static void
corrupt_other_file(int32_t node)
{
    static const char *const names[] = {
        "leader-epoch-checkpoint", "partition.metadata", "0*.index", "0*.timeindex"};
    char pattern[PATH_BYTES];
    struct stat status;
    glob_t files = {0};
    begin_loss(node);

    partition_path(node, names[random_chance(40) ? 0 : random_below(4)], pattern);
    if (cluster.workload && random_chance(80))
        partition_path(node, random_chance(50) ? TXN_INDEX_FILE : TXN_CHECKPOINT_FILE, pattern);
    glob(pattern, 0, NULL, &files);

    const char *path = files.gl_pathc ? files.gl_pathv[random_below((uint32_t)files.gl_pathc)] : "";
    if (stat(path, &status) == 0 && status.st_size > 0)
        flip_bit(path, random_below((uint32_t)status.st_size));
    globfree(&files);
}

/** Without a host that has stopped early, the end may be a batch's, which leaves no evidence. */
static void
truncate_segment(int32_t node)
{
    struct location batch;
    begin_loss(node);
    if (!choose_batch(node, &batch))
        return;

    if (stale_node || random_chance(30))
        batch.position += random_between(BATCH_OVERHEAD_BYTES, (int64_t)batch.bytes - 1);
    SIM_TRACE("%s ends at position %d", strrchr(batch.path, '/') + 1, (int)batch.position);
    MUST(truncate(batch.path, batch.position) == 0);
    sim_disk_make_durable(batch.path);
}

static void
delete_segment(int32_t node)
{
    struct location batch;
    begin_loss(node);
    if (!(random_chance(50) ? find_batch(node, 0, &batch) > 0 : choose_batch(node, &batch)))
        return;

    SIM_TRACE("%s is deleted", strrchr(batch.path, '/') + 1);
    MUST(unlink(batch.path) == 0);
    partition_path(node, "", batch.path);
    sim_disk_make_durable(batch.path);
}

static void
delete_directory(int32_t node)
{
    char path[PATH_BYTES];
    begin_loss(node);
    partition_path(node, "", path);
    sim_remove_tree(path);
    snprintf(path, sizeof path, "%s/data/topics", sim_host(node)->dir);
    sim_disk_make_durable(path);
}

/** Deletes all partition directories while busd runs. */
static void
delete_open_directories(int32_t node)
{
    char path[PATH_BYTES];
    glob_t dirs = {0};

    snprintf(path, sizeof path, "%s/data/topics/*", sim_host(node)->dir);
    glob(path, 0, NULL, &dirs);
    for (size_t i = 0; i < dirs.gl_pathc; i++)
        sim_remove_tree(dirs.gl_pathv[i]);
    globfree(&dirs);

    *strrchr(path, '/') = '\0';
    sim_disk_make_durable(path);

    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++) {
        sim_history_add_loss(topic, node);
        sim_history_add_corruption(topic, node);
    }
}

#define LOSS(id, ...)                                                                              \
    HOST_FAULT(id, .step = keep_late_hosts_down, .strikes_while_down = true, __VA_ARGS__)

LOSS(batch, .name = "bit-flip-at-rest", .prepare = stop_one_early, .begin = corrupt_batch)
LOSS(file, .name = "bit-flip-in-other-file", .prepare = stop_one_early, .begin = corrupt_other_file)
LOSS(tail, .name = "lost-tail", .prepare = stop_one_early, .begin = truncate_segment)
LOSS(segment, .name = "lost-segment", .begin = delete_segment)
LOSS(directory, .name = "lost-directory", .prepare = stop_one_early, .begin = delete_directory)
HOST_FAULT(open_directories, .name = "deleted-while-open", .begin = delete_open_directories)
