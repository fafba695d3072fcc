/* SPDX-License-Identifier: Apache-2.0
 * The state of each source topic and partition; see partition.h.
 */
#include "forward/partition.h"

#include "base/backoff.h"
#include "base/check.h"
#include "base/list.h"
#include "record/crc32c.h"
#include "text/user_header.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Its value is "CLUSTER/TOPIC": the cluster that a record has left, and the topic it went to. */
#define ORIGIN_HEADER "bus_origin"

#define LOST_RECORDS "were in a log that was recreated or truncated"

enum {
    PARTITIONS_MAX = 100000, /* of a topic */
    BACKOFF_MS_MIN = 1000,
    BACKOFF_MS_MAX = 60000, /* plus 1 ms for each byte that an attempt costs */
    BACKOFF_BYTES_MAX = 3600000 - BACKOFF_MS_MAX,
    RECORD_FRAMING_BYTES = 32,
    HEADER_FRAMING_BYTES = 10,
};

int64_t
position_next_time(const struct position *at)
{
    return at->newest_ms < 0 || at->newest_ms == INT64_MAX ? INT64_MAX : at->newest_ms + 1;
}

/* ---- the table ------------------------------------------------------------------------------- */

struct topic *
topic_find(const struct link *link, const char *name)
{
    struct topic *t;
    HASH_FIND(hh, link->topics, name, (unsigned)strlen(name), t);
    return t;
}

struct topic *
topic_get(struct link *link, const char *name)
{
    struct topic *t = topic_find(link, name);
    size_t length = strspn(name, TOPIC_CHARACTERS);
    if (t || length == 0 || length >= sizeof t->name || name[length])
        return t;

    t = link_alloc(1, sizeof *t);
    memcpy(t->name, name, length);
    snprintf(t->target, sizeof t->target, "%s%s", link->prefix, name);
    HASH_ADD_KEYPTR(hh, link->topics, t->name, (unsigned)length, t);
    link_check_memory(hash_added(&t->hh));
    return t;
}

struct partition *
partition_find(const struct link *link, const char *topic, int32_t index)
{
    const struct topic *t = topic_find(link, topic);
    return t && index >= 0 && index < t->capacity ? t->partitions[index] : NULL;
}

struct partition *
partition_get(struct link *link, struct topic *t, int32_t index)
{
    if (index < 0 || index >= PARTITIONS_MAX)
        return NULL;

    if (index >= t->capacity) {
        t->partitions = realloc(t->partitions, (size_t)(index + 1) * sizeof *t->partitions);
        link_check_memory(t->partitions);
        while (t->capacity <= index)
            t->partitions[t->capacity++] = NULL;
    }
    if (t->partitions[index])
        return t->partitions[index];

    struct partition *p = t->partitions[index] = link_alloc(1, sizeof *p);
    p->topic = t;
    p->index = index;
    p->position =
        (struct position){.last_offset = -1, .mark = -1, .newest_ms = -1, .topic_id = "-"};
    p->read = p->position;
    p->doubt.target_offset = p->published_offset = p->sample.offset = -1;
    p->leader_epoch = p->checked_epoch = -1;
    p->is_new = link->is_new || t->is_new;
    p->is_outdated = link->has_lost_positions;
    p->is_dirty = true;

    /* A restart of busd can both shorten the log and end our ownership of the link. Keep the end
     * from before that, so that partition_set_end() still notices the loss. */
    const struct topic *former;
    HASH_FIND(hh, link->former_topics, t->name, (unsigned)strlen(t->name), former);
    if (former && index < former->capacity && former->partitions[index])
        p->listed_end = former->partitions[index]->listed_end;

    DL_APPEND(link->partitions, p);
    return p;
}

static void
free_topics(struct topic **topics)
{
    while (*topics) {
        struct topic *t = *topics;
        HASH_DEL(*topics, t);
        for (int32_t i = 0; i < t->capacity; i++) {
            struct partition *p = t->partitions[i];
            if (p)
                partition_truncate(p, NULL, p->position);
            free(p);
        }
        free(t->partitions);
        free(t);
    }
}

void
partitions_retire(struct link *link)
{
    if (!link->partitions)
        return;

    free_topics(&link->former_topics);
    link->former_topics = link->topics;
    link->topics = NULL;
    link->partitions = NULL;
}

void
partitions_free(struct link *link)
{
    free_topics(&link->former_topics);
    free_topics(&link->topics);
    link->partitions = NULL;
}

/* ---- invariants ------------------------------------------------------------------------------ */

static void
check_queue(const struct partition *p)
{
    const struct queued_record *last = NULL;
    const struct position *before = &p->position;
    int64_t bytes = 0;

    /* Offsets start again in a new log, but a loop that was counted stays counted. */
    for (const struct queued_record *r = p->first; r; r = r->next) {
        MUST(r->after.offset == r->after.last_offset + 1);
        MUST(r->after.looped >= before->looped);
        MUST(
            r->header_count > 0 && strcmp(r->headers[r->header_count - 1].key, ORIGIN_HEADER) == 0);
        bytes += r->bytes;
        before = &r->after;
        last = r;
    }

    MUST(p->read.looped >= before->looped && p->read.skipped >= before->skipped);
    MUST(p->last == last && p->queued_bytes == bytes);
}

/* The batch is the start of the queue. */
static void
check_batch(const struct partition *p)
{
    const struct queued_record *last = NULL;
    int64_t bytes = 0;

    for (int i = 0; i < p->batch.count; i++) {
        last = last ? last->next : p->first;
        MUST(last);
        bytes += last->bytes;
    }
    MUST(last && p->batch.after.offset == last->after.offset && p->batch.bytes == bytes);

    /* Relaxed: nothing else that partition_report() writes is read here. */
    int pending = atomic_load_explicit(&p->batch.pending, memory_order_relaxed);
    MUST(pending >= 0 && pending <= p->batch.count);
}

void
partition_check_invariants(const struct partition *p)
{
    MUST(p->index < p->topic->capacity && p->topic->partitions[p->index] == p);
    MUST(p->suspect_records >= 0);

    /* The status counts each failure, and shows its text. */
    MUST((p->read_failure.count > 0) == (*p->read_failure.problem != '\0'));
    MUST((p->write_failure.count > 0) == (*p->write_failure.problem != '\0'));

    check_queue(p);
    if (p->batch.channel)
        check_batch(p);
}

/* ---- failures -------------------------------------------------------------------------------- */

void
failure_record(struct failure *failure, int64_t bytes, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(failure->problem, sizeof failure->problem, format, arguments);
    va_end(arguments);
    trace(TRACE_ERROR, "%s", failure->problem);

    failure->count++;
    failure->backoff_ms = backoff_next(
        failure->backoff_ms, BACKOFF_MS_MIN, BACKOFF_MS_MAX + min_i64(bytes, BACKOFF_BYTES_MAX));
    failure->retry_ms = clock_mono_ms() + failure->backoff_ms;
}

void
topic_fail_write(struct topic *t)
{
    /* Several batches of the topic may fail together. They count as one attempt, or each would
     * lengthen the backoff. */
    if (clock_mono_ms() >= t->write_failure.retry_ms)
        failure_record(&t->write_failure, 0, "%s waits: cannot write to %s: %s", t->name, t->target,
            err_text());
    t->target_partitions = 0;
}

void
partition_fail_read(struct partition *p)
{
    failure_record(&p->read_failure, 0, "%s-%d waits at offset %" PRId64 ": cannot read: %s",
        p->topic->name, p->index, p->read.offset, err_text());
}

void
partition_fail_write(struct partition *p)
{
    MUST(p->first);
    failure_record(&p->write_failure, p->first->bytes,
        "%s-%d waits at offset %" PRId64 ": cannot write to %s: %s", p->topic->name, p->index,
        p->first->after.last_offset, p->topic->target, err_text());
    p->needs_lookup = true;
}

bool
partition_exists(const struct partition *p)
{
    return p->index < p->topic->source_partitions;
}

bool
partition_is_in_doubt(const struct partition *p)
{
    return p->doubt.target_offset >= 0 && partition_exists(p);
}

bool
partition_may_read(const struct partition *p, int64_t now_ms)
{
    bool is_available = partition_exists(p) && p->leader >= 0;
    bool knows_position = p->read.offset >= 0 && !p->is_outdated && !partition_is_in_doubt(p);

    return is_available && knows_position && now_ms >= p->read_failure.retry_ms;
}

bool
partition_may_write(const struct partition *p, int64_t now_ms)
{
    return p->first && !p->batch.channel && now_ms >= p->write_failure.retry_ms &&
           now_ms >= p->topic->write_failure.retry_ms;
}

bool
partition_is_suspect(const struct partition *p)
{
    return p->suspect_records > 0 || p->write_failure.count > 0 || p->topic->is_suspect ||
           p->topic->write_failure.count > 0;
}

bool
partition_is_stuck(const struct partition *p)
{
    return p->first && !p->batch.channel &&
           (p->write_failure.count > 0 || p->topic->write_failure.count > 0);
}

bool
partition_needs_publishing(const struct partition *p)
{
    return partition_exists(p) && !p->is_new && !p->is_outdated && p->position.offset >= 0 &&
           p->position.offset != p->published_offset;
}

void
partition_report(struct partition *p, int count, enum batch_status status)
{
    struct sent_batch *b = &p->batch;

    /* The records of a batch are reported one by one. Keep the first error that names a cause,
     * which BATCH_CANCELLED does not. Relaxed: `pending` publishes the status. */
    enum batch_status old = atomic_load_explicit(&b->status, memory_order_relaxed);
    while (old <= BATCH_CANCELLED && status > old)
        if (atomic_compare_exchange_weak_explicit(
                &b->status, &old, status, memory_order_relaxed, memory_order_relaxed)) {
            if (status != BATCH_CANCELLED)
                err_save(b->error, sizeof b->error);
            break;
        }

    /* Release: pairs with the load in collect_answers(). */
    if (atomic_fetch_sub_explicit(&b->pending, count, memory_order_release) == count)
        link_wake();
}

/* ---- loops ----------------------------------------------------------------------------------- */

static bool
equals(const void *bytes, size_t size, const char *text)
{
    return size == strlen(text) && memcmp(bytes, text, size) == 0;
}

static bool
is_origin(const struct bus_record_header *h)
{
    return h->value && equals(h->key, h->key_size, ORIGIN_HEADER);
}

/* Returns the length of the cluster's id, with which the value of an origin header starts. */
static size_t
cluster_length(const struct bus_record_header *origin)
{
    const char *slash = memrchr(origin->value, '/', origin->value_size);
    return slash ? (size_t)(slash - (const char *)origin->value) : origin->value_size;
}

/*
 * Returns true if the last origin header names `topic`, or no topic at all. If it names another
 * one, a program has copied the headers, as for a dead letter. That copy is a new record, which
 * must not be taken for a loop.
 */
static bool
was_forwarded_to(const struct bus_record_header *headers, size_t count, const char *topic)
{
    while (count > 0 && !is_origin(&headers[count - 1]))
        count--;
    if (count == 0)
        return false;

    const struct bus_record_header *h = &headers[count - 1];
    size_t at = cluster_length(h) + 1;
    return at > h->value_size || equals((const char *)h->value + at, h->value_size - at, topic);
}

bool
origin_includes(const struct bus_record_header *headers, size_t count, const char *topic,
    const char *cluster_id)
{
    for (size_t i = 0; i < count; i++)
        if (is_origin(&headers[i]) &&
            equals(headers[i].value, cluster_length(&headers[i]), cluster_id))
            return was_forwarded_to(headers, count, topic);
    return false;
}

/* Returns a checksum of the clusters in the origin headers, which is 0 only if there are none. */
static uint32_t
hash_route(const struct bus_record_header *headers, size_t count)
{
    uint32_t route = 0;
    for (const struct bus_record_header *h = headers; h < headers + count; h++)
        if (is_origin(h))
            route = crc32c_extend(route, h->value, cluster_length(h)) | 1;
    return route;
}

/* ---- the queue ------------------------------------------------------------------------------- */

/* Copies bytes to zeroed memory, and leaves a NUL after them. Returns the copy, or NULL for NULL.
 */
static const char *
put_bytes(char **at, const void *bytes, size_t size)
{
    char *copy = bytes ? memcpy(*at, bytes, size) : NULL;
    *at += size + 1;
    return copy;
}

static void
put_header(struct queued_record *r, char **at, struct bus_record_header h)
{
    h.key = put_bytes(at, h.key ? h.key : "", h.key_size);
    h.value = put_bytes(at, h.value, h.value_size);
    r->headers[r->header_count++] = h;
}

/*
 * Copies a record into one allocation, and adds an origin header for this hop as its last header.
 */
static struct queued_record *
copy_record(const struct topic *t, const char *source_id, const struct bus_record *record,
    const struct bus_record_header *headers)
{
    char text[2 * NAME_BYTES];
    int length = snprintf(text, sizeof text, "%s/%s", source_id, t->target);
    const struct bus_record_header origin = {
        ORIGIN_HEADER, strlen(ORIGIN_HEADER), text, (size_t)length};

    size_t count = (size_t)record->header_count;
    size_t bytes = RECORD_FRAMING_BYTES + origin.key_size + origin.value_size + record->key_size +
                   record->value_size;
    for (size_t i = 0; i < count; i++)
        bytes += HEADER_FRAMING_BYTES + headers[i].key_size + headers[i].value_size;

    struct queued_record *r = link_alloc(1, sizeof *r + (count + 1) * sizeof *headers + bytes);
    char *at = (char *)&r->headers[count + 1];
    r->bytes = (int64_t)bytes;
    r->timestamp_ms = record->timestamp_ms;
    r->key_size = record->key_size;
    r->key = put_bytes(&at, record->key, r->key_size);
    r->value_size = record->value_size;
    r->value = put_bytes(&at, record->value, r->value_size);

    /* Origin headers that a program has copied from another topic do not count. Drop them: only the
     * last one's topic is checked, so our new header would make them valid again. */
    bool keeps_origins = was_forwarded_to(headers, count, t->name);
    for (size_t i = 0; i < count; i++) {
        /* The source's users are not those of the target, which would reject such a name. The
         * batches for a remote target do not pass through the producer, which drops it too. */
        if (user_header_matches(headers[i].key, headers[i].key_size))
            continue;
        if (keeps_origins || !is_origin(&headers[i]))
            put_header(r, &at, headers[i]);
    }
    put_header(r, &at, origin);
    return r; /* NOLINT(*.StackAddressEscape): put_header() has copied `text` */
}

void
partition_append(const struct link *link, struct partition *p, const struct bus_record *record,
    const struct bus_record_header *headers)
{
    const char *source_id = link->is_inbound ? link->remote_id : link->local_id;
    const char *target_id = link->is_inbound ? link->local_id : link->remote_id;

    p->read.last_offset = record->offset;
    p->read.offset = record->offset + 1;
    p->read.newest_ms = max_i64(p->read.newest_ms, record->timestamp_ms);
    if (p->read_failure.count > 0)
        p->read_failure = (struct failure){0};

    if (origin_includes(headers, (size_t)record->header_count, p->topic->name, target_id)) {
        p->read.looped++;
        return;
    }

    struct queued_record *r = copy_record(p->topic, source_id, record, headers);
    r->after = p->read;

    /* The route shows remote_confirm_id() whether the record depends on the remote id. With --from,
     * every record does, since its new header has that id. With --to, only one that came through
     * other clusters does, since one of those might be the target. */
    const struct bus_record_header *added = &r->headers[r->header_count - 1];
    r->route =
        link->is_inbound ? hash_route(added, 1) : hash_route(r->headers, r->header_count - 1);

    *(p->last ? &p->last->next : &p->first) = r;
    p->last = r;
    p->queued_bytes += r->bytes;
}

static void
remove_record(struct partition *p, struct queued_record **at)
{
    struct queued_record *r = *at;
    *at = r->next;
    p->queued_bytes -= r->bytes;
    free(r);
}

void
partition_truncate(struct partition *p, struct queued_record *last, struct position read)
{
    /* The sink points to the records of a batch that is on its way. */
    MUST(last || !p->batch.channel);

    for (struct queued_record **at = last ? &last->next : &p->first; *at;)
        remove_record(p, at);
    p->last = last;
    p->read = read;
}

void
partition_advance(struct partition *p, int count)
{
    MUST(!p->batch.channel);

    for (int i = 0; i < count; i++) {
        MUST(p->first);
        p->position = p->first->after;
        remove_record(p, &p->first);
    }
    if (!p->first)
        p->last = NULL;

    p->suspect_records = p->suspect_records > count ? p->suspect_records - count : 0;
    p->write_failure = (struct failure){0};
    p->is_dirty = true;
}

/* Gives up the first records of the queue, as far as partition_rewind() has marked them. */
static void
skip_deleted_records(struct partition *p)
{
    int count = 0;
    for (const struct queued_record *r = p->first; r && r->is_deleted; r = r->next)
        count++;

    int64_t offset = p->first->after.last_offset;
    partition_count_loss(p, offset, offset + count, LOST_RECORDS);
    /* The position will be copied from these records, so they must have the new count too. */
    for (struct queued_record *r = p->first; r; r = r->next)
        r->after.skipped += count;
    partition_advance(p, count);
}

/*
 * Gives up the queue of a stuck partition whose topic was deleted at the source. Otherwise a
 * rejected record that no longer exists would keep the link stuck for ever.
 */
static void
drop_queue_of_deleted(struct partition *p)
{
    partition_count_loss(p, p->position.offset, p->read.offset, "were deleted with their topic");

    struct position read = p->position;
    read.skipped = p->read.skipped;
    partition_truncate(p, NULL, read);
    p->write_failure = (struct failure){0};
}

void
partition_catch_up(struct partition *p)
{
    if (partition_is_stuck(p) && p->is_deleted)
        drop_queue_of_deleted(p);
    if (partition_is_stuck(p) && p->first->is_deleted)
        skip_deleted_records(p);

    /* `read` also moves without queuing a record: past loops, markers and deleted records. No batch
     * will carry the position there. A failure concerned the record at the old position. */
    if (p->first || memcmp(&p->position, &p->read, sizeof p->read) == 0)
        return;
    if (p->read.offset != p->position.offset)
        p->write_failure = (struct failure){0};
    p->position = p->read;
    p->is_dirty = true;
}

/* ---- records that are not forwarded ---------------------------------------------------------- */

/*
 * Returns the new number of skipped offsets. `count` may come from offsets that the remote cluster
 * has chosen, and an overflow would make the stored position invalid, so the sum is capped.
 */
static int64_t
add_skipped(const struct position *at, int64_t count)
{
    return min_i64(at->skipped + min_i64(count, COUNT_MAX), COUNT_MAX);
}

void
partition_count_loss(struct partition *p, int64_t from, int64_t to, const char *why)
{
    if (to <= from)
        return;

    trace(TRACE_ERROR, "%s-%d: skipped %" PRId64 " records from offset %" PRId64 ", which %s",
        p->topic->name, p->index, to - from, from, why);
    p->read.skipped = add_skipped(&p->read, to - from);
    p->loss_ms = clock_wall_ms();
}

const char *
incident_text(enum incident incident)
{
    static const char *const texts[INCIDENTS] = {
        [INCIDENT_LOG_LOST] =
            "may have lost unread records: its log was deleted, truncated, or emptied by a reboot",
        [INCIDENT_POSITION_LOST] =
            "may have repeated or lost records: its position was restored or deleted",
        [INCIDENT_CLUSTER_REPLACED] =
            "may have repeated or lost records: the remote cluster was replaced",
        [INCIDENT_TRANSACTION_DELETED] =
            "may have repeated records: the target has deleted a transaction that was in doubt",
        [INCIDENT_TARGET_LOST] =
            "may have lost forwarded records: its target was recreated or truncated",
        [INCIDENT_LOG_UNVERIFIED] =
            "may have lost unread records: cannot confirm that its log is still the same",
        [INCIDENT_LINK_REPLACED] =
            "may have repeated or lost records: it has replaced another gateway in its group",
    };
    return texts[incident];
}

void
partition_record_incident(struct partition *p, enum incident incident)
{
    trace(TRACE_ERROR, "%s-%d %s", p->topic->name, p->index, incident_text(incident));
    p->incident = incident;
    p->incident_ms = clock_wall_ms();
    p->is_dirty = true;
}

void
partition_record_unread(struct partition *p, enum incident incident, int64_t old_end)
{
    /* The true end of a lost log is unknown, so go by the last end that was seen. A warning after
     * each reboot of a link that had caught up would make operators ignore the real ones. */
    if (p->first || max_i64(old_end, p->backlog_end) > p->read.offset)
        partition_record_incident(p, incident);
    else
        trace(TRACE_NOTICE,
            "%s-%d may have a new log; the link had forwarded all that it knew of the old one",
            p->topic->name, p->index);

    p->backlog_end = 0;
    p->is_dirty = true;
}

void
partition_record_backlog(struct partition *p, bool is_waiting)
{
    int64_t end = max_i64(p->end_offset, p->read.offset);
    if (end <= p->position.offset)
        return;

    /* Each write wears the disk, so the backlog is normally stored along with another change. Force
     * a write only if none may follow for long, and the stored state shows no backlog. */
    if (p->is_dirty || (is_waiting && p->backlog_end <= p->position.offset)) {
        p->backlog_end = end;
        p->is_dirty = true;
    }
}

void
partition_rewind(struct partition *p, int64_t offset, int64_t old_end)
{
    trace(TRACE_WARNING, "%s-%d was recreated or truncated: continuing at offset %" PRId64,
        p->topic->name, p->index, offset);
    partition_count_loss(p, p->read.offset, old_end, LOST_RECORDS);
    partition_record_unread(p, INCIDENT_LOG_LOST, old_end);

    /* Queued records of the lost log are still sent. They are given up only if a write fails. */
    for (struct queued_record *r = p->first; r; r = r->next)
        r->is_deleted |= r->after.last_offset >= offset;
    if (!p->first)
        p->write_failure = (struct failure){0};

    p->read.offset = offset;
    p->published_offset = p->sample.offset = -1;
    p->listed_end = 0;
    p->topic_hash = 0; /* so that a new id is not reported as another loss */
}

void
partition_set_end(struct partition *p, int64_t offset)
{
    /* The end of one log never falls, so unread records were lost. If it has fallen below `read`,
     * the source will call partition_rewind(), which reports the loss. */
    if (offset < p->listed_end && offset >= p->read.offset)
        partition_record_incident(p, INCIDENT_LOG_LOST);
    p->end_offset = p->listed_end = offset;
}

void
partition_skip_deleted(struct partition *p, int64_t start_offset)
{
    if (!p->is_new)
        partition_count_loss(p, p->read.offset, start_offset,
            "were deleted before they were forwarded: raise the topic's retention");
    p->read.offset = max_i64(p->read.offset, start_offset);
    p->is_new = false;
}

void
partition_reset(struct partition *p, int64_t offset)
{
    struct position *at = &p->position;
    trace(TRACE_WARNING, "%s-%d: moving from offset %" PRId64 " to %" PRId64 ", as its group has",
        p->topic->name, p->index, at->offset, offset);

    /* Without an earlier position, the reset only chooses a start, and skips nothing. In any case,
     * the record before the new offset is unknown, so nothing identifies the log yet. */
    int64_t skipped = p->is_new || at->offset < 0 ? 0 : max_i64(offset - at->offset, 0);
    *at = (struct position){
        offset, -1, -1, -1, add_skipped(at, skipped), at->looped, "-", offset, at->records};
    partition_truncate(p, NULL, *at);

    p->read_failure = p->write_failure = (struct failure){0};
    p->doubt.target_offset = p->published_offset = -1;
    p->is_new = false;
    p->is_dirty = true;
}
