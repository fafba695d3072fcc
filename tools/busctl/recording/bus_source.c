/* SPDX-License-Identifier: Apache-2.0
 * Merges the partitions of the bus by time. Each has a read-ahead, and a heap orders them by when
 * their next records are due. A partition that has no record yet sorts first, so it is filled
 * before any record is returned.
 *
 * A round reads each partition up to a fixed end, so it never waits for a silent one:
 *
 *   FIRST_ROUND  reads the requested range, and is the only round without --follow
 *   LATER_ROUND  begins whenever the heap is empty, with the partitions that have grown
 *   LAST_ROUND   follows a signal, and reads what has arrived until then
 *
 * A temporary error makes a partition UNAVAILABLE until it can be read again. After a lasting error
 * it is ABANDONED, unless its topic is recreated. Each gap that is found either fails the source or
 * sets `is_incomplete`. See docs/design/recordings.md.
 */
#include "busctl/recording/bus_source.h"

#include "base/array.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/err_class.h"
#include "base/hash.h"
#include "base/heap.h"
#include "base/math.h"
#include "busctl/cli/interrupt.h"
#include "busctl/cli/replicas.h"
#include "busctl/mcap/writer.h"
#include "busctl/output/text.h"
#include "busctl/recording/definitions.h"
#include "busctl/recording/readahead.h"

#include <poll.h>
#include <stdlib.h>

enum {
    READAHEAD_BYTES_TOTAL = 8 << 20,
    READAHEAD_BYTES_MAX = 2 << 20,
    ROUND_INTERVAL_MS = 100,
    TOPICS_INTERVAL_MS = 1000,
    RETRY_TIMEOUT_MS = 60000,
};

enum round { FIRST_ROUND, LATER_ROUND, LAST_ROUND };

enum partition_state {
    PARTITION_READABLE,
    PARTITION_UNAVAILABLE, /* reported, and tried again */
    PARTITION_ABANDONED,
};

struct topic {
    UT_hash_handle hh; /* by name */
    struct source_topic *base;
    uint8_t id[TOPIC_UUID_BYTES];
    bool has_records;
};

struct partition {
    struct heap_node node; /* by readahead_due() */
    struct topic *topic;
    struct readahead ahead;
    enum partition_state state;
    int64_t unavailable_since_ms;
};

struct bus_source {
    struct source base;
    struct bus *bus;
    const struct selection *selection;
    enum bus_source_mode mode;
    const char *spool_path;
    struct bus_consumer *consumer;

    struct topic *topics;
    struct definitions definitions;
    bool logged_definitions;
    struct partition **partitions;
    size_t count, capacity;
    struct heap heap;
    struct partition *current; /* of the record that was returned last */

    enum round round;
    int64_t next_round_ms, next_topics_ms;
    bool is_disconnected; /* the last round could not begin */
};

/* Moves a partition to its place in the heap, or removes it if it has reached the round's end. */
static void
schedule(struct bus_source *source, struct partition *partition)
{
    int64_t due_ms;
    if (readahead_due(&partition->ahead, &due_ms))
        heap_set(&source->heap, &partition->node, due_ms);
    else
        heap_remove(&source->heap, &partition->node);
}

static int
add_partition(struct bus_source *source, struct topic *topic, const struct consume_range *range)
{
    if (!ARRAY_RESERVE(source->partitions, source->capacity, source->count + 1) ||
        !heap_reserve(&source->heap, source->count + 1))
        return err_no_memory();
    struct partition *partition = malloc(sizeof *partition);
    if (!partition)
        return err_no_memory();

    /* A cause and its effect often fall into one millisecond, and only the user knows which topic
     * has the causes. So ties follow the order of the arguments. */
    uint64_t rank = consume_topics_rank(&source->selection->topics, topic->base->name);
    *partition = (struct partition){.node.order = rank << 32 | source->count, .topic = topic};
    partition->ahead = (struct readahead){.next = {.topic = topic->base->name,
                                              .partition = range->partition,
                                              .offset = range->offset},
        .stop = range->stop,
        .end = READAHEAD_END_UNKNOWN,
        .start = source->round == FIRST_ROUND ? -1 : 0};

    source->partitions[source->count++] = partition;
    topic->base->needed_partitions = range->partition + 1;
    schedule(source, partition);
    return 0;
}

static struct topic *
add_topic(struct bus_source *source, const char *name, const uint8_t *id)
{
    struct source_topic *base = source_add_topic(&source->base, slice_of_text(name));
    struct topic *topic = base ? calloc(1, sizeof *topic) : NULL;
    if (!topic)
        return NULL;

    topic->base = base;
    memcpy(topic->id, id, sizeof topic->id);
    HASH_ADD_KEYPTR(hh, source->topics, base->name, strlen(base->name), topic);
    if (hash_added(&topic->hh))
        return topic;
    free(topic);
    return NULL;
}

/*
 * Returns true if a topic is to be read. With patterns, DEFINITIONS_TOPIC never is, because it
 * would become a channel that ROS 2 cannot read.
 */
static bool
is_selected(const struct bus_source *source, const char *name)
{
    const struct consume_topics *topics = &source->selection->topics;
    return consume_topics_selects(topics, name) &&
           (topics->pattern_count == 0 || strcmp(name, DEFINITIONS_TOPIC) != 0);
}

static void
update_definitions(struct bus_source *source)
{
    if (definitions_update(&source->definitions, source->bus) == 0 || source->logged_definitions)
        return;
    source->logged_definitions = true;
    source_note(&source->base,
        "topics that came from other programs' files, if any, lose their schemas: %s", bus_error());
}

static void
define_topic(struct bus_source *source, struct topic *topic)
{
    struct slice found = definitions_find(&source->definitions, topic->base->name, topic->id);
    if (source_define_topic(topic->base, found) < 0)
        source_note(&source->base, "%s: continuing without its schema", bus_error());
}

/* ---- reading ---- */

/* Moves past the records that retention has deleted. Returns false if there are none. */
static bool
skip_deleted(struct bus_source *source, struct readahead *ahead)
{
    const struct bus_assignment *next = &ahead->next;
    int64_t start;
    if (bus_offset_find(
            source->bus, next->topic, next->partition, BUS_OFFSET_BEGINNING, &start, NULL) < 0 ||
        start <= next->offset)
        return false;

    progress_clear(&source->base.progress);
    consume_report_reset(
        (void *)source->base.ctl, next->topic, next->partition, next->offset, start);
    source->base.is_incomplete = true;
    readahead_reset(ahead, start);
    return true;
}

/*
 * If the log has lost records that were already read, as after an unclean election, continues at
 * the point of truncation and returns true. Does so only with --follow.
 */
static bool
follow_truncation(struct bus_source *source, struct readahead *ahead)
{
    if (source->mode != READ_AND_FOLLOW || readahead_rewind(ahead, source->consumer) <= 0)
        return false;

    source_note(&source->base, "%s-%d was truncated to offset %lld: continuing there",
        ahead->next.topic, ahead->next.partition, (long long)ahead->next.offset);
    source->base.is_incomplete = true; /* it may have lost unread records too */
    return true;
}

/* Returns true if the partition should be tried again after the error `rc`. */
static bool
may_retry(struct bus_source *source, struct partition *partition, int rc)
{
    if (!err_is_retriable(rc) || rc == -BUS_ERR_CORRUPT_MESSAGE ||
        rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return false;

    if (partition->state != PARTITION_UNAVAILABLE) {
        source_note(&source->base, "%s: trying again", bus_error());
        partition->state = PARTITION_UNAVAILABLE;
        partition->unavailable_since_ms = clock_mono_ms();
    }

    return source->mode == READ_AND_FOLLOW ||
           clock_mono_ms() - partition->unavailable_since_ms < RETRY_TIMEOUT_MS;
}

static bool
was_recreated(struct bus *bus, const struct topic *topic)
{
    struct bus_topics *found = NULL;
    bool differs = bus_topics_fetch(bus, topic->base->name, &found) == 0 &&
                   memcmp(bus_topics_id(found, 0), topic->id, sizeof topic->id) != 0;
    bus_topics_free(&found);
    return differs;
}

/* Returns true if the partition is still at an offset from the command line, which may be wrong. */
static bool
is_at_users_offset(const struct bus_source *source, const struct readahead *ahead)
{
    return ahead->start < 0 && source->selection->range.from.kind == START_OFFSET;
}

/* Returns 0 if the source continues after the error `rc` in a partition, and otherwise `rc`. */
static int
handle_error(struct bus_source *source, struct partition *partition, int rc)
{
    struct readahead *ahead = &partition->ahead;
    /* With --follow, the other partitions continue meanwhile. Otherwise there is no later round, so
     * the partition stays first in the heap, and is tried again after a pause. */
    if (may_retry(source, partition, rc)) {
        if (source->mode == READ_AND_FOLLOW)
            heap_remove(&source->heap, &partition->node); /* until the next round */
        else
            poll(NULL, 0, ROUND_INTERVAL_MS);
        return 0;
    }

    /* A wrong offset on the command line is an error in any mode, and not a gap to skip. */
    if (source->mode == READ_ALL_OR_FAIL || is_at_users_offset(source, ahead))
        return rc;

    /* The error may mean that the topic was recreated between two rounds, so that the position
     * belongs to its old log. The list of topics is not refreshed in every round, so check now. */
    bool was_at_end = source->round == LATER_ROUND && ahead->end == READAHEAD_END_UNKNOWN;
    if (was_at_end && was_recreated(source->bus, partition->topic)) {
        heap_remove(&source->heap, &partition->node);
        source->next_topics_ms = 0; /* the next round restarts the topic */
        return 0;
    }

    /* The position is either below the start of the log, or past a truncation. */
    if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE &&
        (skip_deleted(source, ahead) || follow_truncation(source, ahead))) {
        schedule(source, partition);
        return 0;
    }

    source_note(&source->base, "skipping the remainder of %s-%d: %s", ahead->next.topic,
        ahead->next.partition, bus_error());
    source->base.is_incomplete = true;
    partition->state = PARTITION_ABANDONED;
    heap_remove(&source->heap, &partition->node);
    return 0;
}

/* Returns a partition's allowance of memory. It is a power of two, like the size of a buffer. */
static size_t
readahead_bytes(const struct bus_source *source)
{
    size_t bytes = READAHEAD_BYTES_MAX;
    while (bytes * source->heap.count > READAHEAD_BYTES_TOTAL)
        bytes /= 2;
    return bytes;
}

static int
fill_partition(struct bus_source *source, struct partition *partition)
{
    int rc = readahead_fill(
        &partition->ahead, source->consumer, &source->selection->range, readahead_bytes(source));
    if (rc < 0)
        return handle_error(source, partition, rc);

    partition->state = PARTITION_READABLE;
    schedule(source, partition);
    return 0;
}

/* Fills partitions until the first one has a record. Returns like source.read, for one round. */
static int
peek_record(struct bus_source *source, struct source_record *record)
{
    for (struct heap_node *node; (node = heap_first(&source->heap));) {
        struct partition *partition = HEAP_OWNER(node, struct partition, node);
        /* A signal aborts only the first round. Later it is the normal way to end --follow, and
         * leads to the last round. */
        if (source->round == FIRST_ROUND && interrupted())
            return SOURCE_INTERRUPTED;

        if (readahead_first(&partition->ahead, record)) {
            record->topic = partition->topic->base;
            record->due_ms = node->key;
            return SOURCE_RECORD;
        }

        int rc = fill_partition(source, partition);
        if (rc < 0)
            return rc;
    }
    return SOURCE_END;
}

/* ---- records that do not last ---- */

/*
 * Copies the records of a partition in memory to a temporary file. Such a topic, as of a camera,
 * may hold only the last seconds. The merge would reach it last, when its records have been
 * overwritten. An error of reading is ignored here, because the merge meets it again.
 */
static int
spool_partition(struct bus_source *source, struct partition *partition)
{
    struct readahead *ahead = &partition->ahead;
    FILE *spool;
    int rc = mcap_open_unlinked(source->spool_path, &spool);
    if (rc < 0)
        return rc;

    do
        rc = readahead_spool(ahead, source->consumer, &source->selection->range, spool);
    while (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE && !is_at_users_offset(source, ahead) &&
           skip_deleted(source, ahead));

    /* The recording is compressed, so it may fit on a disk that has no space for this copy. If the
     * copy has failed, read the partition in the ordinary way. */
    if (readahead_map_spool(ahead, spool) < 0) {
        source_note(&source->base, "%s-%d may be overwritten before it is read: %s",
            ahead->next.topic, ahead->next.partition, bus_error());
        readahead_reset(ahead, ahead->start);
    }

    fclose(spool);
    schedule(source, partition);
    return 0;
}

/*
 * Prints a notice and returns true if the range starts before the oldest record that a partition
 * has kept. That is no error, because the times of the deleted records are unknown.
 */
static bool
report_deleted_start(struct bus_source *source, const char *topic, int32_t partition)
{
    const struct start_spec *from = &source->selection->range.from;
    struct bus_partition_state state;
    int64_t oldest, oldest_ms;

    /* The beginning and the end are relative to what the log has now. A log that starts at 0 has
     * deleted nothing. This is only a notice, so a failed query omits it. */
    if (from->kind == START_BEGINNING || from->kind == START_END)
        return false;
    if (bus_partition_state_fetch(source->bus, topic, partition, &state) < 0 ||
        state.log_start_offset <= 0 ||
        bus_offset_find(source->bus, topic, partition, 0, &oldest, &oldest_ms) < 0)
        return false;

    /* Some records were deleted, but the range may start after them. `oldest` is -1 if no record is
     * left. For START_TAIL, the value is the number of records before the end. */
    if (from->kind == START_TIME && oldest >= 0 && oldest_ms <= from->value)
        return false;
    if (from->kind == START_OFFSET && state.log_start_offset <= from->value)
        return false;
    if (from->kind == START_TAIL && state.end_offset - state.log_start_offset >= from->value)
        return false;

    char time[TEXT_TIME_BYTES] = "its end";
    if (oldest >= 0)
        text_time(oldest_ms, time);
    source_note(&source->base,
        "%s may lack the start of this range: partition %d has already deleted the records before "
        "offset %lld (%s)",
        topic, partition, (long long)state.log_start_offset, time);
    return true;
}

/* ---- following ---- */

/* Starts again with a topic that was deleted and created. */
static void
restart_topic(struct bus_source *source, struct topic *topic, const uint8_t *id)
{
    source_note(&source->base, "topic %s was deleted and created again", topic->base->name);
    memcpy(topic->id, id, sizeof topic->id);
    topic->has_records = false;

    for (size_t i = 0; i < source->count; i++) {
        struct partition *partition = source->partitions[i];
        if (partition->topic != topic)
            continue;
        readahead_reset(&partition->ahead, 0);
        partition->ahead.start = partition->ahead.first_end = 0;
        partition->state = PARTITION_READABLE;
    }
}

static int
update_topic(struct bus_source *source, const struct bus_topics *all, size_t index)
{
    const char *name = bus_topics_name(all, index);
    const uint8_t *id = bus_topics_id(all, index);
    struct topic *topic;
    HASH_FIND(hh, source->topics, name, strlen(name), topic);
    if (!topic)
        topic = add_topic(source, name, id);
    if (!topic)
        return err_no_memory();

    if (memcmp(topic->id, id, sizeof topic->id) != 0)
        restart_topic(source, topic, id);

    /* Read new partitions from offset 0, unless the user has selected partitions with -p. */
    int rc = 0;
    while (rc == 0 && topic->base->partitions < bus_topics_partitions(all, index)) {
        const struct consume_range whole = {
            .partition = topic->base->partitions++, .stop = INT64_MAX};
        topic->base->version++;
        if (!source->selection->partitions)
            rc = add_partition(source, topic, &whole);
    }
    return rc;
}

static int
update_topics(struct bus_source *source)
{
    struct bus_topics *all = NULL;
    int rc = bus_topics_fetch(source->bus, NULL, &all);
    for (size_t i = 0; rc == 0 && i < bus_topics_count(all); i++)
        if (is_selected(source, bus_topics_name(all, i)))
            rc = update_topic(source, all, i);
    bus_topics_free(&all);
    source->next_topics_ms = clock_mono_ms() + TOPICS_INTERVAL_MS;
    return rc;
}

/* Finds the high watermark of each partition. The caller frees `*ends`, also after an error. */
static int
find_ends(struct bus_source *source, struct bus_offset_query **ends)
{
    if (!(*ends = calloc(source->count + 1, sizeof **ends)))
        return err_no_memory();
    for (size_t i = 0; i < source->count; i++) {
        const struct bus_assignment *next = &source->partitions[i]->ahead.next;
        (*ends)[i] = (struct bus_offset_query){
            .topic = next->topic, .partition = next->partition, .timestamp_ms = BUS_OFFSET_END};
    }
    return bus_offsets_find(source->bus, *ends, source->count);
}

/*
 * Prints a notice for each partition in which an open transaction has ended the reading before the
 * high watermark. Errors are ignored, since they do not affect what was read.
 */
static void
report_open_transactions(struct bus_source *source)
{
    struct bus_offset_query *ends;
    int rc = find_ends(source, &ends);
    for (size_t i = 0; i < source->count && rc == 0; i++) {
        const struct readahead *ahead = &source->partitions[i]->ahead;
        const struct bus_assignment *at = &ahead->next;
        int64_t stable, end = max_i64(ahead->first_end, at->offset);
        if (ends[i].error < 0 || ends[i].offset <= end || bus_assign(source->consumer, at, 1) < 0)
            continue;

        /* The log has more records. They may just be new; a transaction hides them only if the last
         * stable offset is still where the reading ended. */
        if (bus_end_offset(source->consumer, at->topic, at->partition, &stable) == 0 &&
            stable == end)
            source_note(&source->base,
                "%s-%d: an open transaction hides the records from offset %lld on: try again "
                "later, or use --uncommitted",
                at->topic, at->partition, (long long)stable);
    }

    free(ends);
}

static int
schedule_grown_partitions(struct bus_source *source)
{
    struct bus_offset_query *ends;
    int rc = find_ends(source, &ends);
    for (size_t i = 0; i < source->count && rc == 0; i++) {
        struct partition *partition = source->partitions[i];
        const struct bus_offset_query *end = &ends[i];
        if (partition->state == PARTITION_ABANDONED ||
            end->error == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
            continue;

        /* The high watermark only shows that the log has changed. How far it can be read depends on
         * the isolation level, so the next fill finds the end. */
        if (end->error < 0) {
            err_set((enum bus_err)abs(end->error), "%s-%d: %s", end->topic, end->partition,
                bus_err_text(end->error));
            rc = handle_error(source, partition, end->error);
        } else if (end->offset != partition->ahead.next.offset) {
            partition->ahead.end = READAHEAD_END_UNKNOWN;
            schedule(source, partition);
        } else {
            partition->state = PARTITION_READABLE;
        }
    }

    free(ends);
    return rc;
}

static int
begin_round(struct bus_source *source)
{
    poll(NULL, 0, (int)max_i64(source->next_round_ms - clock_mono_ms(), 0));
    source->next_round_ms = clock_mono_ms() + ROUND_INTERVAL_MS;
    source->round = interrupted() ? LAST_ROUND : LATER_ROUND;

    /* While busd is unreachable, a request would block and delay the notice to the user, so check
     * the connection first. The last round does wait for busd. It also lists the topics even if
     * that is not due, or it would miss one that was just created. */
    int rc = 0;
    if (source->round != LAST_ROUND && !bus_connected(source->bus))
        rc = err_set(BUS_ERR_DAEMON_UNAVAILABLE, "busd cannot be reached");
    else if (source->round == LAST_ROUND || clock_mono_ms() >= source->next_topics_ms)
        rc = update_topics(source);
    if (rc == 0)
        rc = schedule_grown_partitions(source);

    /* The next round retries after a temporary error, but the last round has no successor. An
     * error gets only one notice, and the loss of the connection has its own. */
    if (rc < 0 && (source->round == LAST_ROUND || !err_is_retriable(rc)))
        return rc;
    if (rc < 0 && !source->is_disconnected && bus_connected(source->bus))
        source_note(&source->base, "%s: trying again", bus_error());
    source->is_disconnected = rc < 0;
    return SOURCE_IDLE;
}

/* ---- the source ---- */

static int
read_record(struct source *base, struct source_record *record)
{
    struct bus_source *source = (struct bus_source *)base;
    /* The previous record pointed into its read-ahead, so it can be removed only now. */
    if (source->current) {
        readahead_advance(&source->current->ahead, source->current->node.key);
        schedule(source, source->current);
        source->current = NULL;
    }

    int rc = peek_record(source, record);
    if (rc == SOURCE_END && source->mode == READ_AND_FOLLOW && source->round != LAST_ROUND)
        return begin_round(source);

    /* At the final end, account for what could not be read. With --uncommitted, open transactions
     * hide nothing. Without a connection, the queries for that notice would only delay the exit. */
    if (rc == SOURCE_END && !source->selection->is_uncommitted && bus_connected(source->bus))
        report_open_transactions(source);
    for (size_t i = 0; rc == SOURCE_END && i < source->count; i++)
        base->is_incomplete |= source->partitions[i]->state == PARTITION_UNAVAILABLE;
    if (rc != SOURCE_RECORD)
        return rc;

    source->current = HEAP_OWNER(heap_first(&source->heap), struct partition, node);
    struct topic *topic = source->current->topic;
    if (!topic->has_records && source->round != FIRST_ROUND) {
        /* A replay stores the definition after it creates the topic, but before it sends the first
         * record. So a topic's first record is the time to read its definition. The topics of the
         * first round were defined when the source was opened. */
        update_definitions(source);
        define_topic(source, topic);
    }

    topic->has_records = true;
    return rc;
}

static int64_t
position_of(const struct readahead *ahead)
{
    struct source_record record;
    return readahead_first(ahead, &record) ? record.offset : ahead->next.offset;
}

static int
get_percent(const struct source *base)
{
    const struct bus_source *source = (const struct bus_source *)base;
    double passed = 0, total = 0;
    for (size_t i = 0; i < source->count; i++) {
        const struct readahead *ahead = &source->partitions[i]->ahead;
        if (ahead->start < 0 || ahead->end <= ahead->start)
            continue;
        passed += (double)(min_i64(position_of(ahead), ahead->end) - ahead->start);
        total += (double)(ahead->end - ahead->start);
    }
    return total > 0 ? (int)(100 * passed / total) : 100;
}

void
bus_source_put_positions(const struct source *base, struct out *out)
{
    const struct bus_source *source = (const struct bus_source *)base;
    out_list(out, "goes_on");
    for (size_t i = 0; i < source->count; i++) {
        const struct readahead *ahead = &source->partitions[i]->ahead;
        out_object(out, NULL);
        out_text(out, "topic", ahead->next.topic);
        out_integer(out, "partition", ahead->next.partition);
        out_offset(out, "offset", position_of(ahead));
        out_end(out);
    }
    out_end(out);
}

static void
fini(struct source *base)
{
    struct bus_source *source = (struct bus_source *)base;
    bus_consumer_close(&source->consumer, -1);

    for (size_t i = 0; i < source->count; i++) {
        readahead_reset(&source->partitions[i]->ahead, 0);
        free(source->partitions[i]);
    }
    free(source->partitions);
    heap_fini(&source->heap);
    definitions_fini(&source->definitions);

    struct topic *topic = source->topics, *next;
    HASH_CLEAR(hh, source->topics);
    for (; topic; topic = next) {
        next = topic->hh.next;
        free(topic);
    }
}

static int
add_ranges(struct bus_source *source, const struct consume_ranges *ranges)
{
    struct topic *topic = add_topic(source, ranges->topic, ranges->id);
    if (!topic)
        return err_no_memory();
    topic->base->partitions = ranges->partitions;
    define_topic(source, topic);

    for (size_t i = 0; i < ranges->count; i++)
        if (report_deleted_start(source, ranges->topic, ranges->items[i].partition))
            break;

    bool needs_spool = source->spool_path && replicas_are_in_memory(source->bus, ranges->topic);
    int rc = 0;
    for (size_t i = 0; i < ranges->count && rc == 0; i++) {
        rc = add_partition(source, topic, &ranges->items[i]);
        if (rc == 0 && needs_spool)
            rc = spool_partition(source, source->partitions[source->count - 1]);
    }
    return rc;
}

int
bus_source_open(struct ctl *ctl, struct bus *bus, struct selection *selection,
    enum bus_source_mode mode, const char *spool_path, struct source **result)
{
    struct bus_source *source = malloc(sizeof *source);
    *result = (struct source *)source;
    if (!source)
        return ctl_no_memory(ctl);
    *source = (struct bus_source){
        .base = {.read = read_record, .percent = get_percent, .fini = fini, .ctl = ctl},
        .bus = bus,
        .selection = selection,
        .mode = mode,
        .spool_path = spool_path};

    struct consume_topics *topics = &selection->topics;
    int code = consume_topics_resolve(ctl, bus, topics, selection->partitions, &selection->range);
    if (code != CTL_OK)
        return code;

    update_definitions(source);
    int rc = consume_open(bus, selection->range.isolation_level, "none", &source->consumer);
    for (size_t i = 0; i < topics->count && rc == 0; i++)
        if (is_selected(source, topics->items[i].topic))
            rc = add_ranges(source, &topics->items[i]);

    /* Fill the partitions once. That fixes their ends, and finds an invalid range before the
     * command creates anything. */
    if (rc == 0)
        rc = peek_record(source, &(struct source_record){0});
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    if (source->count == 0 && mode != READ_AND_FOLLOW)
        return ctl_fail(ctl, "no topic matches: see 'topic list'");
    consume_topics_note_unmatched(ctl, topics, mode == READ_AND_FOLLOW);
    return CTL_OK;
}
