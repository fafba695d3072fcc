/* SPDX-License-Identifier: Apache-2.0
 * Reading and committing the commands of one topic; see source.h and docs/design/mqtt.md.
 *
 * The task joins its group, and then repeats a round: read a batch, wait until Mosquitto's thread
 * has published it, and commit. A commit covers all that was polled. If a polled command cannot be
 * handed over, the consumer is therefore closed without a commit, and its successor reads it again.
 */
#include "mosquitto/source.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    BATCH_COMMANDS = 100, /* a crash repeats at most these */
    BATCH_BYTES = 1 << 20,
    COMMIT_TIMEOUT_MS = 5000,
    UNASSIGNED_MAX_MS = 15000, /* longer than a session */
    REJOIN_MAX_MS = 30000,     /* each join writes to the disk, so the backoff grows */
};

static void
report_problem(struct source *s)
{
    report_set(&s->task.all->report, &s->notice, NOTICE_PROBLEM, "cannot publish topic %s: %s",
        s->topic, bus_error());
}

/* ---- positions ------------------------------------------------------------------------------- */

/* Moves to the first new command, and returns that position in `*start`. Adds to `*skipped`. */
static int
skip_old_commands(
    struct source *s, int32_t partition, struct bus_assignment *start, int64_t *skipped)
{
    int64_t since_ms = cutoff_time_ms(&s->cutoff);

    /* The end comes first, so that a record that arrives between the queries is not skipped. */
    struct bus_offset_query queries[] = {
        {.topic = s->topic, .partition = partition, .timestamp_ms = BUS_OFFSET_END},
        {.topic = s->topic, .partition = partition, .timestamp_ms = since_ms},
        {.topic = s->topic, .partition = partition, .timestamp_ms = BUS_OFFSET_BEGINNING},
    };
    const struct bus_offset_query *end = &queries[0], *first = &queries[1], *oldest = &queries[2];
    int rc = bus_offsets_find(s->task.bus, queries, 3);
    if (rc < 0)
        return rc;
    for (size_t i = 0; i < 3 && rc == 0; i++)
        rc = queries[i].error;
    if (rc != 0)
        return err_set((enum bus_err)(-rc), "partition %d: %s", partition, bus_err_text(rc));

    /* An expired group continues where it was. If the log has since lost its end, that offset
     * means nothing, and only the cutoff applies. */
    int64_t offset = cutoff_get_offset(&s->cutoff, partition);
    if (offset < 0 || offset > end->offset) {
        bool is_new = first->offset >= 0 && !cutoff_check(&s->cutoff, first->found_ms);
        offset = is_new ? first->offset : end->offset;
    }

    *start = (struct bus_assignment){.topic = s->topic, .partition = partition, .offset = offset};
    *skipped += max_i64(offset - oldest->offset, 0);
    rc = cutoff_set_offset(&s->cutoff, partition, offset);
    return rc < 0 ? rc : bus_seek(s->consumer, s->topic, partition, offset);
}

/*
 * Copies the group's offsets to the cutoff, since an operator may have reset them. Returns the
 * number of partitions that have one, or an error.
 */
static int
copy_committed(struct source *s, const struct bus_assignment *list, size_t count)
{
    int found = 0;

    for (size_t i = 0; i < count; i++) {
        int64_t offset;
        int rc = bus_committed(s->consumer, s->topic, list[i].partition, &offset);
        if (rc == 0 && offset >= 0) {
            rc = cutoff_set_offset(&s->cutoff, list[i].partition, offset);
            found++;
        }
        if (rc < 0)
            return rc;
    }
    return found;
}

/*
 * Skips the old commands if none of the newly assigned partitions has a committed offset, which is
 * taken to mean that the group is new or has expired. If only some lack an offset, they were added
 * later, and all their records are new.
 */
static int
start_if_new(struct source *s, const struct bus_assignment *list, size_t count)
{
    int rc = copy_committed(s, list, count);
    if (rc != 0)
        return rc < 0 ? rc : 0;

    /* If the topic was created again, the offsets in memory would skip its first commands. busd
     * has deleted the stored ones with the old topic, so go by those. */
    rc = cutoff_load(&s->cutoff, s->task.bus, s->name);
    if (rc < 0)
        return rc;
    bool has_expired = cutoff_get_offset(&s->cutoff, list[0].partition) >= 0;

    int64_t skipped = 0;
    struct bus_assignment *starts = calloc(count, sizeof *starts);
    if (!starts)
        return err_no_memory();
    for (size_t i = 0; i < count && rc == 0; i++)
        rc = skip_old_commands(s, list[i].partition, &starts[i], &skipped);

    /* Commit the starts at once. Otherwise the next start of Mosquitto would take the group for a
     * new one again, and could skip what this one has not published. */
    if (rc == 0)
        rc = bus_commit_offsets(s->consumer, starts, count, COMMIT_TIMEOUT_MS);
    free(starts);
    if (rc < 0)
        return rc;

    /* If the topic was created again, its stored cutoff was deleted with the offsets. */
    s->cutoff.needs_save = true;
    report_set(&s->task.all->report, &s->started, NOTICE_OK,
        "group %s has no offsets: skipping %" PRId64 " offsets up to %s", s->group, skipped,
        has_expired ? "the last publication" : "the plug-in's first start");
    return 0;
}

static void
on_rebalance(void *context, struct bus_consumer *consumer, enum bus_rebalance event,
    const struct bus_assignment *list, size_t count)
{
    (void)consumer;
    struct source *s = context;
    if (count == 0)
        return;

    s->assigned_ms = clock_mono_ms();
    s->partitions = event == BUS_ASSIGNED ? s->partitions + count : s->partitions - count;

    /* A partition that is added to the topic is listed alone, and has no offset yet. The group is
     * not new if this member already has other partitions. */
    if (event != BUS_ASSIGNED || s->partitions > count)
        return;

    /* This callback cannot fail, so the poll may go on to return old commands. `lacks_start` makes
     * read_batch() discard them. */
    if (start_if_new(s, list, count) < 0) {
        report_problem(s);
        s->lacks_start = true;
    }
}

static void
on_reset(void *context, const char *topic, int32_t partition, int64_t from, int64_t to)
{
    struct source *s = context;
    s->needs_commit = true;

    /* Out of memory, the copy keeps its old offset until the next record. */
    (void)cutoff_set_offset(&s->cutoff, partition, to);
    if (to <= from)
        return;

    report_add_losses(&s->task.all->report, &s->skipped, to - from - 1);
    report_set(&s->task.all->report, &s->skipped, NOTICE_LOSS,
        "%s-%d: offsets %" PRId64 " to %" PRId64 " were deleted before they were published", topic,
        partition, from, to - 1);
}

/* ---- batches --------------------------------------------------------------------------------- */

static bool
add_command(struct command **batch, const struct bus_record *record)
{
    struct command *command = malloc(sizeof *command + record->key_size + record->value_size);
    if (!command)
        return false;

    *command = (struct command){.offset = record->offset,
        .timestamp_ms = record->timestamp_ms,
        .partition = record->partition,
        .key_size = record->key_size,
        .value_size = record->value_size};
    if (record->key)
        memcpy(command->bytes, record->key, record->key_size);
    if (record->value)
        memcpy(command->bytes + record->key_size, record->value, record->value_size);
    DL_APPEND(*batch, command);
    return true;
}

/* Returns true if the record must not be published. A wrong clock makes a new command look just
 * like an old one, so each of these is reported as a loss. */
static bool
skip_if_too_old(struct source *s, const struct bus_record *record)
{
    int64_t max_age_ms = s->task.all->options.max_age_ms;
    const char *reason = cutoff_check(&s->cutoff, record->timestamp_ms);

    if (!reason && max_age_ms > 0 && record->timestamp_ms < clock_wall_ms() - max_age_ms)
        reason = "it is older than plugin_opt_max_age_ms";
    if (!reason)
        return false;

    report_set(&s->task.all->report, &s->too_old, NOTICE_LOSS,
        "%s-%d: skipped the record at offset %" PRId64 ": %s: if it is new, check the clocks of "
        "this host and the sender, and see shmbus-mosquitto(8)",
        s->topic, record->partition, record->offset, reason);
    return true;
}

/*
 * A poll passes markers and retried jobs without returning them. If no command follows, the group
 * would keep its lag, and the health checks would report unread records. So commit such moves too.
 */
static void
detect_skipped_records(struct source *s)
{
    for (int32_t i = 0; (size_t)i < s->cutoff.count; i++) {
        int64_t position, known = cutoff_get_offset(&s->cutoff, i);
        if (known < 0 || bus_position(s->consumer, s->topic, i, &position) < 0 || position <= known)
            continue;

        (void)cutoff_set_offset(&s->cutoff, i, position); /* the partition has its entry */
        s->needs_commit = true;
    }
}

enum read_result {
    READ_DONE,
    READ_FAILED,  /* the batch ends at the failure, and can be published and committed */
    READ_INVALID, /* the consumer's positions must not be committed */
};

/* Reads the commands that are available, and waits only for the first. Reports any failure. */
static enum read_result
read_batch(struct source *s, struct command **batch)
{
    for (size_t count = 0, bytes = 0; count < BATCH_COMMANDS && bytes < BATCH_BYTES; count++) {
        struct bus_record record;
        int rc = bus_poll(s->consumer, &record, 1, count == 0 ? TASK_POLL_MS : 0);
        if (s->lacks_start)
            return READ_INVALID;
        if (rc == 0 && count == 0)
            detect_skipped_records(s);
        if (rc == 0)
            break;
        if (rc < 0) {
            report_problem(s);
            return READ_FAILED;
        }

        /* This offset is saved only after the batch is published. Otherwise join_group() follows,
         * and loads the old one again. */
        if (cutoff_set_offset(&s->cutoff, record.partition, record.offset + 1) < 0) {
            report_problem(s);
            return READ_INVALID;
        }

        s->needs_commit = true;
        if (skip_if_too_old(s, &record))
            continue;
        if (!add_command(batch, &record)) {
            (void)err_no_memory();
            report_problem(s);
            return READ_INVALID;
        }
        bytes += (size_t)record.key_size + record.value_size;
    }
    return READ_DONE;
}

/* Returns false if Mosquitto stops before it has finished the batch. */
static bool
offer_batch(struct source *s, const struct command *batch)
{
    struct tasks *all = s->task.all;
    pthread_mutex_lock(&all->lock);
    s->offered = batch;
    while (s->offered && !all->is_stopping)
        pthread_cond_wait(&all->changed, &all->lock);
    bool is_finished = !s->offered;
    s->offered = NULL;
    pthread_mutex_unlock(&all->lock);
    return is_finished;
}

/* Publishes and commits one batch, which may be empty. Returns false if the consumer must close. */
static bool
run_round(struct source *s)
{
    struct command *batch = NULL;
    enum read_result result = read_batch(s, &batch);
    bool is_published = result != READ_INVALID && offer_batch(s, batch);

    s->cutoff.has_published |= batch && is_published;
    for (struct command *command; (command = batch); free(command))
        batch = command->next;
    if (!is_published)
        return false;

    /* A failure must not delay commands, and the next round tries again. */
    (void)cutoff_save(&s->cutoff, s->task.bus);

    /* If the commit fails, keep the consumer, and try again in the next round. A new consumer would
     * start at the old offsets, and on a full disk would repeat the same commands for ever. A
     * member without partitions has nothing to commit. */
    if (s->needs_commit && s->partitions > 0) {
        s->needs_commit = bus_commit_sync(s->consumer, COMMIT_TIMEOUT_MS) < 0;
        /* A failed read has reported its own problem, which neither this notice nor the one below
         * must replace. */
        if (s->needs_commit && result == READ_DONE)
            report_set(&s->task.all->report, &s->notice, NOTICE_PROBLEM,
                "cannot commit for group %s, so commands may be repeated: %s", s->group,
                bus_error());
    }

    /* A predecessor keeps the partitions until its session ends. A longer wait is a problem. */
    if (result == READ_DONE && s->partitions == 0 &&
        clock_mono_ms() - s->assigned_ms > UNASSIGNED_MAX_MS) {
        err_set(BUS_ERR_TIMED_OUT, "group %s assigns no partition to this Mosquitto", s->group);
        report_problem(s);
    }
    return result == READ_DONE;
}

/* ---- the task -------------------------------------------------------------------------------- */

static int
join_group(struct source *s)
{
    int rc = task_find_topic(&s->task, s->topic);
    if (rc == 0)
        rc = task_get_name(&s->task, s->name);
    if (rc == 0)
        rc = cutoff_load(&s->cutoff, s->task.bus, s->name);
    if (rc == 0)
        rc = cutoff_save(&s->cutoff, s->task.bus);
    if (rc < 0)
        return rc;

    snprintf(s->group, sizeof s->group, "mosquitto.%s.%s", s->name, s->topic);
    s->partitions = 0;
    s->assigned_ms = clock_mono_ms();
    s->lacks_start = s->needs_commit = false;
    rc = task_subscribe(&s->task, s->group, s->topic, &s->consumer);
    if (rc < 0)
        return rc;
    bus_consumer_on_rebalance(s->consumer, on_rebalance, s);
    bus_consumer_on_reset(s->consumer, on_reset, s);
    return 0;
}

/* A member that its group has rejected does not join again, so each failure replaces the consumer.
 */
static void
run_source(void *context)
{
    struct source *s = context;
    struct tasks *all = s->task.all;
    int64_t backoff_ms = TASK_RETRY_MS;
    while (!tasks_are_stopping(all)) {
        int64_t joined_ms = clock_mono_ms();
        bool is_subscribed = join_group(s) == 0;
        if (!is_subscribed)
            report_problem(s);

        while (is_subscribed && !tasks_are_stopping(all) && run_round(s))
            if (s->partitions > 0 && !s->needs_commit)
                report_set(&all->report, &s->notice, NOTICE_OK, "publishing topic %s as group %s",
                    s->topic, s->group);
        (void)bus_consumer_close(&s->consumer, TASK_RETRY_MS);

        /* The backoff grows only while members fail soon after they have joined. */
        if (!is_subscribed || clock_mono_ms() - joined_ms > REJOIN_MAX_MS)
            backoff_ms = TASK_RETRY_MS;
        tasks_pause(all, backoff_ms);
        backoff_ms = backoff_next(backoff_ms, TASK_RETRY_MS, REJOIN_MAX_MS);
    }

    cutoff_fini(&s->cutoff);
}

/* ---- Mosquitto's thread ---------------------------------------------------------------------- */

int
source_start(struct source *s, struct tasks *tasks, const char *topic)
{
    s->topic = topic;
    cutoff_init(&s->cutoff, topic);
    return tasks_start(tasks, &s->task, run_source, s);
}

const struct command *
source_get_batch(struct source *s)
{
    pthread_mutex_lock(&s->task.all->lock);
    const struct command *batch = s->offered;
    pthread_mutex_unlock(&s->task.all->lock);
    return batch;
}

void
source_finish_batch(struct source *s)
{
    pthread_mutex_lock(&s->task.all->lock);
    s->offered = NULL;
    pthread_cond_broadcast(&s->task.all->changed);
    pthread_mutex_unlock(&s->task.all->lock);
}
