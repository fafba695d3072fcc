/* SPDX-License-Identifier: Apache-2.0
 * The source of --to: one consumer. A partition is paused as soon as its queue has a record, and is
 * read further only for a batch, so a backlog stays in the log. See docs/design/forwarding.md.
 *
 * Each partition has a cursor:
 *
 *     CLOSED   not read; update_assignment() opens it as soon as partition_may_read() allows
 *     READING  polled, because its queue is empty or is being filled for a batch
 *     PAUSED   its queue has a record
 *
 * Opening a cursor compares p->read with the log, by topic id and leader epoch. To have a position
 * checked again, as after an error, it is therefore enough to close the cursor.
 */
#include "base/topic_id.h"
#include "forward/ends.h"
#include "forward/store.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { POLL_RECORDS = 64, POLLS_MAX = 20000 /* in one pass, in case all records are loops */ };

struct cursor {
    enum { CURSOR_CLOSED, CURSOR_READING, CURSOR_PAUSED } state;
    int64_t record_bytes;     /* the largest so far */
    int64_t refreshed_offset; /* p->read.offset at the last refresh */
};

struct reader {
    struct bus_consumer *consumer;
    struct bus_consumer *trial; /* bus_assign() fails as a whole, so this tries each partition */
    bool has_applied_resets;
};

static struct cursor *
cursor_of(struct partition *p)
{
    if (!p->cursor) {
        struct cursor *c = p->cursor = link_alloc(1, sizeof *c);
        c->refreshed_offset = p->read.offset;
    }
    return p->cursor;
}

static void
close_cursor(struct reader *r, struct partition *p)
{
    cursor_of(p)->state = CURSOR_CLOSED;
    bus_pause(r->consumer, p->topic->name, p->index);
}

/* ---- positions ------------------------------------------------------------------------------- */

/*
 * Copies a consumer's position to `at`. Its text is taken apart because a batch may end in the
 * middle of a poll, so each record needs the epoch and the topic id with an offset of its own.
 */
static void
get_position(struct bus_consumer *consumer, const struct partition *p, struct position *at)
{
    char text[BUS_POSITION_BYTES];
    if (bus_position_save(consumer, p->topic->name, p->index, text) == 0)
        sscanf(text, "v1:%" SCNd64 ":%" SCNd64 ":%39s", &at->offset, &at->mark, at->topic_id);
}

static void
rewind_log(struct partition *p, int64_t offset)
{
    partition_rewind(p, offset, p->end_offset);
    p->end_offset = offset;
}

/*
 * Handles a log to which the position does not belong, although the topic's id is the same, as
 * after a restore. The epochs do not say where the two logs diverge, so continue at the first
 * record that is newer than all forwarded ones, but not past the position.
 */
static int
seek_by_time(struct bus_consumer *consumer, struct partition *p, int64_t start_offset)
{
    int64_t offset = 0;
    int rc = bus_seek_time(consumer, p->topic->name, p->index, position_next_time(&p->read));
    if (rc < 0 || (rc = bus_position(consumer, p->topic->name, p->index, &offset)) < 0)
        return rc;

    offset = min_i64(offset, p->read.offset);
    partition_count_loss(p, start_offset, offset, OLDER_RECORDS);
    return bus_seek(consumer, p->topic->name, p->index, offset);
}

/* Moves a consumer from the start of the log to p->read, or to where the log now continues. */
static int
restore_position(struct bus_consumer *consumer, struct partition *p)
{
    struct position start = {0}, *at = &p->read;
    get_position(consumer, p, &start);

    /* The topic was recreated. Start at its beginning, and keep only the counters. */
    if (strcmp(at->topic_id, "-") != 0 && strcmp(at->topic_id, start.topic_id) != 0) {
        rewind_log(p, 0);
        *at = (struct position){0, -1, -1, -1, at->skipped, at->looped, "-", 0, 0};
    }

    /* The consumer is already in the right place if no record before the position remains. */
    char text[BUS_POSITION_BYTES];
    snprintf(
        text, sizeof text, "v1:%" PRId64 ":%" PRId64 ":%s", at->offset, at->mark, start.topic_id);
    int rc = at->offset <= start.offset
                 ? 0
                 : bus_position_restore(consumer, p->topic->name, p->index, text);
    if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE)
        rc = seek_by_time(consumer, p, start.offset);

    /* Report how that differs from the position: an earlier offset means that the log has lost its
     * end, and a later start that retention has passed the link. */
    int64_t offset;
    if (rc < 0 || (rc = bus_position(consumer, p->topic->name, p->index, &offset)) < 0)
        return rc;
    if (offset < at->offset)
        rewind_log(p, offset);
    partition_skip_deleted(p, start.offset);
    get_position(consumer, p, at);
    return 0;
}

/*
 * Called by libbus when the log no longer has the offset `from`, so that reading continues at `to`.
 */
static void
on_reset(void *link, const char *topic, int32_t index, int64_t from, int64_t to)
{
    struct partition *p = partition_find(link, topic, index);
    p->read.offset = from;
    if (to < from)
        rewind_log(p, to);
    partition_skip_deleted(p, to);
}

/* ---- the assignment -------------------------------------------------------------------------- */

static struct bus_assignment
assignment_of(const struct partition *p)
{
    return (struct bus_assignment){
        .topic = p->topic->name, .partition = p->index, .offset = BUS_OFFSET_BEGINNING};
}

/* Replaces the assignment with all open cursors, of which there are at most `count`. */
static void
assign_open_cursors(struct link *link, size_t count)
{
    struct reader *r = link->reader;
    struct bus_assignment *list = link_alloc(count + 1, sizeof *list);
    count = 0;
    for (struct partition *p = link->partitions; p; p = p->next)
        if (cursor_of(p)->state != CURSOR_CLOSED)
            list[count++] = assignment_of(p);

    /* Release the old assignments first. Together with the new one, they could exceed the limit on
     * file descriptors. */
    bus_assign(r->trial, NULL, 0);
    bus_assign(r->consumer, NULL, 0);
    int rc = bus_assign(r->consumer, list, count);
    free(list);

    /* Every partition is now at the start of its log, even one that was open before. */
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct cursor *c = p->cursor;
        if (c->state == CURSOR_CLOSED)
            continue;

        c->state = rc < 0 ? CURSOR_CLOSED : CURSOR_READING;
        if (rc < 0 || restore_position(r->consumer, p) < 0) {
            partition_fail_read(p);
            if (rc == 0)
                close_cursor(r, p);
        }
    }
}

/* Opens the cursors that may read now, and closes those that may not. */
static void
update_assignment(struct link *link)
{
    struct reader *r = link->reader;
    int64_t now_ms = clock_mono_ms();
    bool has_changed = false;
    size_t count = 0;

    for (struct partition *p = link->partitions; p; p = p->next, count++) {
        struct cursor *c = cursor_of(p);
        if (partition_may_read(p, now_ms) == (c->state != CURSOR_CLOSED))
            continue;

        /* One unreadable partition would fail the assignment of all, so try each by itself
         * first. */
        const struct bus_assignment one = assignment_of(p);
        if (c->state == CURSOR_CLOSED && bus_assign(r->trial, &one, 1) < 0) {
            partition_fail_read(p);
            continue;
        }
        c->state = c->state == CURSOR_CLOSED ? CURSOR_READING : CURSOR_CLOSED;
        has_changed = true;
    }

    if (has_changed)
        assign_open_cursors(link, count);
}

/* ---- reading --------------------------------------------------------------------------------- */

static void
set_paused(struct reader *r, struct partition *p, bool is_paused)
{
    struct cursor *c = cursor_of(p);
    if (c->state != (is_paused ? CURSOR_READING : CURSOR_PAUSED))
        return;
    c->state = is_paused ? CURSOR_PAUSED : CURSOR_READING;
    (is_paused ? bus_pause : bus_resume)(r->consumer, p->topic->name, p->index);
}

static void
append_records(struct link *link, struct partition *p, const struct bus_record *records, int count)
{
    struct cursor *c = p->cursor;

    /* This takes the epoch and the topic id. partition_append() then sets each record's offset. */
    get_position(((struct reader *)link->reader)->consumer, p, &p->read);

    for (int i = 0; i < count; i++) {
        struct bus_record copy = records[i];
        struct bus_record_header *headers =
            link_alloc((size_t)copy.header_count + 1, sizeof *headers);
        for (int k = 0; bus_record_next_header(&copy, &headers[k]) > 0;)
            k++;
        partition_append(link, p, &records[i], headers);
        free(headers);
        c->record_bytes = max_i64(c->record_bytes, p->last ? p->last->bytes : 0);
    }
}

/*
 * Returns the partition for which bus_poll() has failed, or NULL. Only the text of the error names
 * it. Polling each partition again would not find it, because its reader is backing off.
 */
static const struct partition *
find_failed_partition(const struct link *link)
{
    for (const struct partition *p = link->partitions; p; p = p->next) {
        char prefix[NAME_BYTES];
        int length = snprintf(prefix, sizeof prefix, "%s-%d: ", p->topic->name, p->index);
        if (strncmp(err_text(), prefix, (size_t)length) == 0)
            return p;
    }
    return NULL;
}

/* Delays the partition that has failed with err_text(), or all if it is NULL. */
static void
fail_cursors(struct link *link, const struct partition *failed)
{
    for (struct partition *p = link->partitions; p; p = p->next)
        if ((!failed || p == failed) && cursor_of(p)->state != CURSOR_CLOSED) {
            partition_fail_read(p);
            close_cursor(link->reader, p);
        }
}

/* Reads one record into each empty queue, and `bytes` into that of `filled` unless it is NULL. */
static void
read_records(struct link *link, struct partition *filled, int64_t bytes)
{
    struct reader *r = link->reader;
    struct bus_record records[POLL_RECORDS];
    for (int polls = 0; polls < POLLS_MAX; polls++) {
        /* Estimate how many records still fit, so that large ones do not overfill the queue. */
        int64_t room =
            filled ? (bytes - filled->queued_bytes) / (cursor_of(filled)->record_bytes + 1) : 0;
        int rc = bus_poll(r->consumer, records, (int)min_i64(max_i64(room, 1), POLL_RECORDS), 0);
        if (rc < 0)
            fail_cursors(link, find_failed_partition(link));
        if (rc <= 0)
            return;

        struct partition *p = partition_find(link, records->topic, records->partition);
        append_records(link, p, records, rc);
        set_paused(r, p, p->queued_bytes > (p == filled ? bytes : 0));
    }
}

static int
poll_source(struct link *link, int *fd)
{
    struct reader *r = link->reader;
    if (!r->has_applied_resets)
        return 0;

    if (bus_connected(link->bus))
        update_assignment(link);
    if (!*link->remote_id) /* without it, a loop cannot be recognized */
        return 0;

    for (struct partition *p = link->partitions; p; p = p->next)
        set_paused(r, p, p->first);
    read_records(link, NULL, 0);

    *fd = bus_consumer_fd(r->consumer);
    return *fd < 0 ? *fd : 0;
}

static void
fill_queue(struct link *link, struct partition *p, int64_t bytes)
{
    struct reader *r = link->reader;
    set_paused(r, p, p->queued_bytes > bytes);
    read_records(link, p, bytes);
    set_paused(r, p, true);

    /* A power loss could take records that the target has already committed. Their producer would
     * send them again, and the target would have them twice. So make them durable before they are
     * sent, and drop the queue if that fails. */
    if (link->is_exactly_once && partition_exists(p) &&
        bus_position_flush(r->consumer, p->topic->name, p->index) < 0) {
        partition_truncate(p, NULL, p->position);
        partition_fail_read(p);
        close_cursor(r, p);
    }
}

/* ---- the group ------------------------------------------------------------------------------- */

static int
commit_positions(struct link *link)
{
    size_t count = 0;
    for (const struct partition *p = link->partitions; p; p = p->next)
        count++;

    struct bus_commit_change *changes = link_alloc(count + 1, sizeof *changes);
    count = 0;
    for (const struct partition *p = link->partitions; p; p = p->next)
        if (partition_needs_publishing(p))
            changes[count++] = (struct bus_commit_change){.topic = p->topic->name,
                .partition = p->index,
                .offset = p->position.offset,
                .metadata = OWN_COMMIT};

    int rc = count > 0 ? bus_commits_set(link->bus, link->name, changes, count) : 0;
    for (const struct bus_commit_change *c = changes; c < changes + count; c++)
        if (!c->error)
            partition_find(link, c->topic, c->partition)->published_offset = c->offset;
    free(changes);
    return rc;
}

static void
publish(struct link *link)
{
    /* Until the group has been read, a commit could overwrite an operator's reset. */
    if (((struct reader *)link->reader)->has_applied_resets && commit_positions(link) < 0)
        trace(TRACE_WARNING, "cannot show the lag: %s", err_text());
}

/* Adopts the offsets that an operator has set in the link's group. Runs once in each session. */
static int
apply_resets(struct link *link)
{
    struct bus_commits *commits = NULL;
    struct bus_commit_state commit;
    int rc = bus_commits_fetch(link->bus, (const char *[]){link->name}, 1, &commits);
    for (size_t i = 0; rc == 0 && bus_commits_get(commits, i, &commit) == 0; i++) {
        struct partition *p = partition_find(link, commit.topic, commit.partition);
        /* The group may have a partition that the link does not know, or no offset (-1) for one. A
         * commit at the position needs no reset. */
        if (!p || commit.offset < 0 || commit.offset == p->position.offset)
            continue;

        /* Only our own commits have metadata. They normally just trail the position, and are
         * ignored. But if the position was deleted, our commit is the best substitute for it. */
        bool is_own = *commit.metadata != '\0';
        if (!is_own || p->is_new) {
            partition_reset(p, commit.offset);
            p->is_outdated = is_own;
        }
    }

    /* An outdated position repeats only what was unsent at the time of the backup, whereas waiting
     * for an operator would risk new records. Report it, and continue. */
    for (struct partition *p = link->partitions; p && rc == 0; p = p->next) {
        if (p->is_outdated)
            partition_record_incident(p, INCIDENT_POSITION_LOST);
        p->is_outdated = false;
    }
    bus_commits_free(&commits);

    if (rc == 0)
        rc = store_save(link);
    ((struct reader *)link->reader)->has_applied_resets = rc == 0;
    if (rc == 0)
        publish(link); /* or the next session would apply them again */
    return rc;
}

/* ---- refreshing ------------------------------------------------------------------------------ */

static bool
is_recreated(const struct link *link, const struct partition *p)
{
    struct bus_topics *topics = NULL;
    char id[TOPIC_ID_BYTES];
    bool differs = bus_topics_fetch(link->bus, p->topic->name, &topics) == 0 &&
                   bus_topics_count(topics) == 1 &&
                   strcmp(topic_id_text(bus_topics_id(topics, 0), id), p->read.topic_id) != 0;
    bus_topics_free(&topics);
    return differs;
}

/* Returns false also if the link may not read the topic's settings. */
static bool
is_on_disk(const struct link *link, const struct topic *t)
{
    struct bus_settings *all = NULL;
    struct bus_setting_state setting;
    bool is_disk = false;
    int rc = bus_settings_fetch(link->bus, t->name, &all);
    for (size_t i = 0; rc == 0 && bus_settings_get(all, i, &setting) == 0; i++)
        is_disk |= strcmp(setting.name, "storage.type") == 0 && strcmp(setting.value, "disk") == 0;
    bus_settings_free(&all);
    return is_disk;
}

/*
 * Detects that a reboot has emptied a memory topic. Its new log may start exactly at our position,
 * so that no read fails. The only sign is then a new leader epoch.
 */
static void
check_epoch(struct link *link, struct partition *p)
{
    struct cursor *c = cursor_of(p);
    if (p->checked_epoch >= 0 && p->checked_epoch != p->leader_epoch &&
        !is_on_disk(link, p->topic)) {
        /* The epoch also changes without a loss. The log has survived if it still has a record that
         * we had read by the last refresh. */
        int64_t start;
        int rc = bus_offset_find(
            link->bus, p->topic->name, p->index, BUS_OFFSET_BEGINNING, &start, NULL);
        if (rc < 0 || start >= c->refreshed_offset)
            partition_record_unread(p, INCIDENT_LOG_LOST, p->end_offset);
        close_cursor(link->reader, p); /* a paused one would not notice a truncation */
    }

    p->is_dirty |= p->checked_epoch != p->leader_epoch;
    p->checked_epoch = p->leader_epoch;
    c->refreshed_offset = p->read.offset;
}

/*
 * Updates the end offset of an open cursor, and checks that the record at which it waits still
 * exists. The consumer notices neither change while the partition is paused.
 */
static void
refresh_cursor(struct link *link, struct partition *p)
{
    struct reader *r = link->reader;
    int64_t offset;

    /* A stuck partition stays paused, so no poll would reveal that its topic was recreated. Any
     * other is soon polled again, and needs no request here. */
    if (partition_is_stuck(p) && is_recreated(link, p)) {
        close_cursor(r, p);
        return;
    }

    /* A position also moves without a record: past markers and aborted records. */
    if (bus_position(r->consumer, p->topic->name, p->index, &offset) == 0 &&
        offset > p->read.offset)
        get_position(r->consumer, p, &p->read);

    /* A cursor that is being polled and has nothing left is at the end, which saves a query. It is
     * not polled before the remote id is known, and proves nothing after a failed read. */
    bool has_caught_up = !p->first && p->read.offset >= max_i64(p->end_offset, p->listed_end);
    if (has_caught_up && *link->remote_id && p->read_failure.count == 0)
        p->end_offset = p->read.offset;
    else if (bus_end_offset(r->consumer, p->topic->name, p->index, &offset) == 0)
        partition_set_end(p, offset);

    /* The next record would clear a failure, but an idle partition has none. */
    if (p->read.offset >= p->end_offset)
        p->read_failure = (struct failure){0};

    /* If retention has deleted the record that cannot be written, give it up. Reopening the cursor
     * counts the loss. */
    if (partition_is_stuck(p) &&
        bus_offset_find(link->bus, p->topic->name, p->index, BUS_OFFSET_BEGINNING, &offset, NULL) ==
            0 &&
        offset >= p->first->after.offset) {
        partition_truncate(p, NULL, p->position);
        close_cursor(r, p);
    }
}

static int
refresh_source(struct link *link)
{
    for (struct partition *p = link->partitions; p; p = p->next) {
        if (partition_exists(p) && p->leader >= 0)
            check_epoch(link, p);
        if (cursor_of(p)->state != CURSOR_CLOSED && partition_may_read(p, clock_mono_ms()))
            refresh_cursor(link, p);
    }

    return ((struct reader *)link->reader)->has_applied_resets ? 0 : apply_resets(link);
}

static int
open_source(struct link *link)
{
    static const char *const settings[] = {"isolation.level", "read_committed", "check.crcs",
        "true", "auto.offset.reset", "earliest", "default.api.timeout.ms", "10000", NULL};
    struct reader *r = link->reader = link_alloc(1, sizeof *r);
    int rc = link_open_consumer(link, settings, &r->consumer);
    if (rc < 0)
        return rc;

    bus_consumer_on_reset(r->consumer, on_reset, link);
    return link_open_consumer(link, settings, &r->trial);
}

static void
close_source(struct link *link)
{
    struct reader *r = link->reader;

    /* If the topic of positions was deleted, the next session has only the group. */
    if (bus_connected(link->bus))
        publish(link);

    bus_consumer_close(&r->trial, -1);
    bus_consumer_close(&r->consumer, -1);
    free(r);
}

const struct source_ops local_source = {
    open_source, close_source, refresh_source, poll_source, fill_queue, publish};
