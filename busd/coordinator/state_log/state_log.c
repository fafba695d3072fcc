/* SPDX-License-Identifier: Apache-2.0
 * The topic of the state log, the readiness of its partitions, and its life cycle.
 */
#include "coordinator/state_log/state_log.h"

#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "coordinator/state_log/failover.h"
#include "coordinator/state_log/log_writer.h"
#include "coordinator/state_log/object_internal.h"
#include "coordinator/state_log/replay.h"
#include "coordinator/state_log/snapshot.h"
#include "coordinator/state_log/state_log_internal.h"
#include "runtime/clock_source.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { PREALLOCATE_BYTES = 1 << 20 }; /* small: the topic grows slowly and has many partitions */

const struct state_log_options *
state_log_options(const struct state_log *log)
{
    return &log->options;
}

void
state_log_renew_node(
    struct state_log *log, struct snapshot_node *node, int64_t *used_ms, int64_t lifetime_ms)
{
    int64_t now_ms = state_log_uptime_ms(log), step_ms = lifetime_ms / 8 + 1;
    if (*used_ms / step_ms != now_ms / step_ms) {
        snapshot_mark_dirty(log, node);
        task_wake(&log->task);
    }
    *used_ms = now_ms;
}

bool
state_log_is_single_broker(const struct state_log *log)
{
    const struct metadata_image *image = &log->options.controller->image;
    return image->node_count == 1 && image->nodes[0].id == image->local_node;
}

static const struct topic_image *
find_offsets_topic(const struct state_log *log)
{
    return image_find_topic(&log->options.controller->image, OFFSETS_TOPIC);
}

/* ---- readiness ------------------------------------------------------------------------------- */

int
state_log_ready(const struct state_log *log, const char *name)
{
    if (log->partition_count == 0 && state_log_is_single_broker(log))
        return 0;
    return state_log_partition_ready(log, state_log_partition_for(log, name));
}

int32_t
state_log_partition_count(const struct state_log *log)
{
    return log->partition_count;
}

int
state_log_partition_ready(const struct state_log *log, int32_t index)
{
    if (index < 0 || index >= log->partition_count)
        return err_set(BUS_ERR_NOT_COORDINATOR,
            OFFSETS_TOPIC " does not exist yet: find the coordinator again");

    const struct state_log_partition *partition = &log->partitions[index];
    int rc = state_log_check_leader(partition);
    if (rc < 0 || partition->ready)
        return rc;
    if (partition->failed)
        return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
            OFFSETS_TOPIC "-%" PRId32 " is offline: see the busd log, then restart busd",
            partition->index);
    return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
        OFFSETS_TOPIC "-%" PRId32 " is not loaded yet", partition->index);
}

bool
state_log_partition_is_ready(const struct state_log *log, int32_t partition)
{
    return partition < log->partition_count && log->partitions[partition].ready;
}

bool
state_log_is_unreadable(const struct state_log *log, int32_t index)
{
    return index < log->partition_count && !log->partitions[index].ready &&
           log->partitions[index].load_error < 0;
}

bool
state_log_is_loading(const struct state_log *log)
{
    for (int32_t i = 0; i < log->partition_count; i++) {
        const struct state_log_partition *partition = &log->partitions[i];
        const struct partition_info *info = state_log_partition_info(partition);
        if (!partition->ready && !partition->failed && info &&
            info->leader == log->options.controller->image.local_node)
            return true;
    }
    return false;
}

/* ---- the topic ------------------------------------------------------------------------------- */

static void
on_proposal_done(void *context, int rc, const struct metadata_delta *delta)
{
    struct state_log *log = context;
    (void)delta;
    log->proposal = NULL;
    if (rc < 0) /* usually because another broker was first */
        trace(TRACE_DEBUG, OFFSETS_TOPIC " was not changed: %s", err_text());
}

/**
 * Creates __consumer_offsets; on_metadata_changed() then opens its partitions. Only a single broker
 * waits for that, so that its clients need no FindCoordinator.
 */
static int
create_offsets_topic(struct state_log *log)
{
    char count[24], segment[24], reserve[24];
    snprintf(segment, sizeof segment, "%" PRId64,
        state_log_setting(log, BROKER_OFFSETS_TOPIC_SEGMENT_BYTES));
    snprintf(reserve, sizeof reserve, "%d", PREALLOCATE_BYTES);
    snprintf(count, sizeof count, "%" PRId64,
        state_log_setting(log, BROKER_OFFSETS_TOPIC_NUM_PARTITIONS));

    struct setting_change settings[] = {
        {"cleanup.policy", "compact", SETTING_OP_SET},
        {"storage.type", "disk", SETTING_OP_SET},
        {"segment.bytes", segment, SETTING_OP_SET},
        {"segment.preallocate.bytes", reserve, SETTING_OP_SET},
    };
    struct metadata_record record = {
        .type = METADATA_TOPIC_CREATE,
        .name = OFFSETS_TOPIC,
        .topic.partition_count = (int32_t)strtol(count, NULL, 10),
        .settings = settings,
        .setting_count = sizeof settings / sizeof settings[0],
    };

    int rc = controller_new_id(&record.id);
    if (rc < 0)
        return rc;
    if (state_log_is_single_broker(log))
        return controller_propose_and_wait(log->options.controller, &record);
    rc = controller_check(log->options.controller, &record);
    return rc < 0 ? rc
                  : controller_propose(log->options.controller, &record, -1, on_proposal_done, log,
                        &log->proposal);
}

int
state_log_ensure_topic(struct state_log *log)
{
    return log->partition_count > 0 || log->proposal ? 0 : create_offsets_topic(log);
}

int32_t
state_log_find_coordinator(struct state_log *log, const char *name)
{
    const struct metadata_image *image = &log->options.controller->image;
    if (state_log_is_single_broker(log))
        return image->local_node;
    if (log->partition_count == 0) {
        if (state_log_ensure_topic(log) < 0)
            return err_prefix(-BUS_ERR_COORDINATOR_NOT_AVAILABLE, "cannot create " OFFSETS_TOPIC);
        return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
            OFFSETS_TOPIC " is being created, which needs a quorum");
    }

    const struct state_log_partition *partition =
        &log->partitions[state_log_partition_for(log, name)];
    int32_t node = image_leader(image, state_log_partition_info(partition));
    if (node < 0)
        return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
            OFFSETS_TOPIC "-%" PRId32 " has no leader: see `" BUSCTL " cluster status`",
            partition->index);
    return node;
}

int32_t
state_log_writable_partition(struct state_log *log, const char *name)
{
    if (log->partition_count == 0 && state_log_is_single_broker(log) &&
        create_offsets_topic(log) < 0)
        return err_prefix(-BUS_ERR_COORDINATOR_NOT_AVAILABLE, "cannot create " OFFSETS_TOPIC);
    if (log->partition_count == 0)
        return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE, OFFSETS_TOPIC " does not exist");
    int rc = state_log_ready(log, name);
    return rc < 0 ? rc : state_log_partition_for(log, name);
}

/* ---- space ----------------------------------------------------------------------------------- */

struct fair_quota *
state_log_space(struct state_log *log)
{
    return &log->space;
}

int64_t
state_log_space_limit(const struct state_log *log)
{
    return state_log_setting(log, BROKER_METADATA_MAP_BYTES) / 2;
}

void
state_log_report_limits(const struct state_log *log, const struct limit_visitor *visitor)
{
    fair_quota_report(&log->space, state_log_space_limit(log), BROKER_METADATA_MAP_BYTES,
        "bytes of offsets, groups and transactions", visitor);
}

/**
 * Limits the snapshot to half of the LMDB file, so that space remains for topics, users and ACLs.
 * Any client that may read a topic can commit for arbitrary group names, so each user gets only a
 * allowance. Replacing an existing offset is always allowed.
 */
int
state_log_check_space(struct state_log *log, const char *user, size_t growth)
{
    if (growth == 0 ||
        fair_quota_allows(&log->space, user, (int64_t)growth, state_log_space_limit(log)))
        return 0;

    /* Only administrators may learn the names of other users. */
    const char *largest = fair_quota_largest_user(&log->space);
    bool is_largest = user && largest && strcmp(user, largest) == 0;
    err_set(BUS_ERR_INVALID_COMMIT_OFFSET_SIZE,
        "the offsets, groups and transactional ids of %s fill their share of metadata.map.bytes: "
        "delete unused groups, lower transactional.id.expiration.ms, or raise the setting",
        is_largest ? user : "all users");
    trace(TRACE_WARNING, "%s; %s has the most", err_text(), largest ? largest : "no known user");
    return -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE;
}

/* ---- life cycle ------------------------------------------------------------------------------ */

static void
run_partitions(struct state_log *log)
{
    for (int32_t i = 0; i < log->partition_count; i++) {
        state_log_objects_write(&log->partitions[i]);
        state_log_partition_run(&log->partitions[i]);
    }
}

/** Opens the partitions of the newly created __consumer_offsets. */
static void
on_offsets_topic_created(struct state_log *log, const struct topic_image *topic)
{
    if (state_log_partitions_open(log, topic) < 0) {
        trace(TRACE_ERROR, OFFSETS_TOPIC ": %s", err_text());
        return;
    }
    run_partitions(log);
}

/** Discards all state because __consumer_offsets was deleted. */
static void
on_offsets_topic_deleted(struct state_log *log)
{
    for (int32_t i = 0; i < log->partition_count; i++)
        state_log_partition_discard(&log->partitions[i]);
    err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE, OFFSETS_TOPIC " was deleted");
    state_log_partitions_close(log, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
}

static void
on_metadata_changed(void *context, const struct metadata_delta *delta)
{
    struct state_log *log = context;
    if (!log->started)
        return;

    bool is_offsets_topic = delta->topic && strcmp(delta->topic->name, OFFSETS_TOPIC) == 0;
    const struct topic_image *topic = find_offsets_topic(log);
    log->cache->on_metadata_changed(log->cache_context, delta);
    if (topic && !log->partitions)
        on_offsets_topic_created(log, topic);
    else if (delta->type == METADATA_TOPIC_DELETE && is_offsets_topic)
        on_offsets_topic_deleted(log);

    for (int32_t i = 0; i < log->partition_count; i++)
        state_log_follow_assignment(&log->partitions[i]);
    task_set_deadline(&log->task, state_log_deadline_ms(log));

    if (state_log_is_single_broker(log))
        return;
    if (!topic) /* groups that joined a single broker, or the topic was deleted */
        log->cache->on_names_moved(log->cache_context);
    task_wake(&log->task); /* which runs after the replicas have taken their new roles */
}

void
state_log_run(struct state_log *log)
{
    if (log->running || !log->started)
        return;
    log->running = true;
    run_partitions(log);
    log->cache->run(log->cache_context);
    snapshot_run(log);
    log->running = false;
    task_set_deadline(&log->task, state_log_deadline_ms(log));
}

static void
run_task(void *context)
{
    state_log_run(context);
}

static void
update_deadline(int64_t *deadline, int64_t other)
{
    if (other >= 0 && (*deadline < 0 || other < *deadline))
        *deadline = other;
}

int64_t
state_log_deadline_ms(const struct state_log *log)
{
    int64_t deadline = log->cache->deadline_ms(log->cache_context);
    for (int32_t i = 0; i < log->partition_count; i++) {
        update_deadline(&deadline, state_log_partition_deadline_ms(&log->partitions[i]));
        update_deadline(&deadline, state_log_objects_deadline_ms(&log->partitions[i]));
    }
    if (!log->snapshot.running && !log->snapshot.broken)
        update_deadline(&deadline, log->snapshot.due_ms);
    return deadline;
}

int
state_log_new(const struct state_log_options *options, struct state_log **out)
{
    struct state_log *log = calloc(1, sizeof *log);
    if (!log)
        return err_no_memory();
    log->options = *options;
    log->space.is_stored = true;
    log->snapshot.due_ms = -1;
    log->opened_ms = clock_source_mono_ms(options->clock);
    buf_init(&log->scratch);

    int rc = task_init(&log->task, options->tasks, TASK_SYSTEM, run_task, log);
    if (rc < 0)
        state_log_free(&log);
    *out = log;
    return rc;
}

int
state_log_start(struct state_log *log, const struct state_log_cache_ops *ops, void *context)
{
    const struct topic_image *topic = find_offsets_topic(log);
    log->cache = ops;
    log->cache_context = context;
    int rc = topic ? state_log_partitions_open(log, topic) : 0;
    if (rc == 0)
        rc = snapshot_load(log);
    if (rc < 0)
        return rc;

    run_partitions(log);
    task_set_deadline(&log->task, state_log_deadline_ms(log));
    if (!state_log_is_single_broker(log))
        task_wake(&log->task);

    log->started = true;
    log->listener = (struct controller_listener){.changed = on_metadata_changed, .context = log};
    controller_listen(log->options.controller, &log->listener);
    return 0;
}

void
state_log_stop(struct state_log *log)
{
    if (log->started) {
        for (int32_t i = 0; i < log->partition_count; i++) {
            state_log_objects_write(&log->partitions[i]);
            state_log_partition_drain(&log->partitions[i]);
        }
        snapshot_flush(log);
        err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE, "busd is shutting down");
    }

    log->started = false;
    controller_cancel(&log->proposal);
    state_log_partitions_close(log, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    snapshot_clear_nodes(log);
}

void
state_log_free(struct state_log **log)
{
    if (!*log)
        return;
    buf_fini(&(*log)->snapshot.batch.bytes);
    buf_fini(&(*log)->snapshot.deletions.bytes);
    buf_fini(&(*log)->scratch);
    task_fini(&(*log)->task);
    free(*log);
    *log = NULL;
}
