/* SPDX-License-Identifier: Apache-2.0
 * Where --from continues in a remote log; see remote_log.h and docs/design/forwarding.md.
 *
 * The log may have been truncated, restored or recreated since we read it. Its offsets then name
 * other records, and continuing at the position would silently skip some. A cursor therefore
 * begins by reading the last forwarded record again:
 *
 *     from       to         when
 *     CLOSED     VERIFYING  the position has a last record
 *     CLOSED     LOCATING   it has only an offset, as after a reset
 *     CLOSED     READING    it is at offset 0
 *     VERIFYING  READING    the last record is unchanged
 *     VERIFYING  LOCATING   it is different or missing
 *     LOCATING   SEARCHING  the log's start, its end and its first newer offset are known
 *     SEARCHING  READING    a newer record, the position or the end of the log is reached
 *     any        LOCATING   a fetch is out of range
 *     any        CLOSED     an error, or an alarm
 *
 * Reading the last record with each fetch would transfer every batch twice. While a cursor reads,
 * cheaper queries by timestamp watch the log instead. A suspicious result is an alarm. It only
 * closes the cursor, so the checksum decides, and a false alarm costs no more than a fetch.
 *
 * Invariant: records are read and checked in the same pass, so no unchecked record is in a batch.
 */
#include "forward/remote_log.h"

#include "forward/topics.h"
#include "record/crc32c.h"

#include <stdlib.h>

/*
 * Each lost connection causes a verification. If connections last for only one batch, no new record
 * would ever count. After this many in a row, the link reports that, and continues.
 */
enum { VERIFICATIONS_MAX = 5 };

struct remote_cursor *
remote_cursor(struct partition *p)
{
    if (!p->cursor)
        p->cursor = link_alloc(1, sizeof(struct remote_cursor));
    return p->cursor;
}

void
remote_log_open(struct partition *p)
{
    struct remote_cursor *c = p->cursor;
    c->is_different = false;
    c->lost_leaders = kafka_lost_leaders();
    c->fetch_offset = p->read.last_offset;

    /* The last record shows whether this is still the same log. Without such a record, only the
     * log's offsets can. At offset 0, nothing has been passed, so any log will do. */
    if (p->read.last_offset >= 0)
        c->state = LOG_VERIFYING;
    else if (p->read.offset > 0)
        c->state = LOG_LOCATING;
    else
        c->state = LOG_READING;
}

int64_t
remote_log_fetch_offset(struct partition *p)
{
    const struct remote_cursor *c = remote_cursor(p);
    if (c->state == LOG_CLOSED || c->state == LOG_LOCATING)
        return -1;
    return c->state == LOG_READING ? p->read.offset : c->fetch_offset;
}

/* ---- records --------------------------------------------------------------------------------- */

static int64_t
checksum(const struct bus_record *r)
{
    uint32_t crc = (uint32_t)r->timestamp_ms;
    if (r->key)
        crc = crc32c_extend(crc, r->key, r->key_size);
    return r->value ? crc32c_extend(crc, r->value, r->value_size) : crc;
}

/* Continues reading at `offset`, but not past `search_end`, and reports what that loses. */
static void
finish_search(struct partition *p, int64_t offset)
{
    struct remote_cursor *c = p->cursor;
    offset = min_i64(offset, c->search_end);

    if (c->is_different || offset < p->read.offset) {
        /* The earlier records of the new log are passed over, even if the link was caught up. */
        if (offset > c->start_offset)
            partition_record_incident(p, INCIDENT_LOG_LOST);
        partition_rewind(p, offset, c->checked_end);
        partition_count_loss(p, c->start_offset, offset, OLDER_RECORDS);
        c->alarm_end = c->checked_end = 0;
    }

    /* From now on, this is the log that is forwarded. None of its records is known to precede the
     * new position. */
    c->is_different = false;
    p->read.offset = offset;
    p->read.last_offset = -1;
    p->read.reset_offset = min_i64(p->read.reset_offset, offset);
    partition_skip_deleted(p, c->start_offset);
    c->state = LOG_READING;
}

/* Before the first new record of a pass, saves the state to which reject_unchecked() returns. */
static void
begin_unchecked(struct partition *p)
{
    struct remote_cursor *c = p->cursor;
    if (c->is_unchecked)
        return;
    c->is_unchecked = true;
    c->checked = p->read;
    c->checked_last = p->last;
}

/*
 * Returns true if the last record must be read again before a new one from `broker` counts. A log
 * can lose its end only if its leader restarts or changes, which shows as a lost connection or as
 * another broker. The check by timestamps would miss that if they are equal.
 */
static bool
must_verify(struct partition *p, int32_t broker)
{
    struct remote_cursor *c = p->cursor;
    uint32_t lost_leaders = kafka_lost_leaders();
    if (p->read.last_offset >= 0 && (broker != c->broker || lost_leaders != c->lost_leaders)) {
        if (c->verifications++ < VERIFICATIONS_MAX)
            return true;
        partition_record_incident(p, INCIDENT_LOG_UNVERIFIED);
    }

    c->broker = broker;
    c->lost_leaders = lost_leaders;
    c->verifications = 0;
    return false;
}

static void
handle_record(struct link *link, struct partition *p, int32_t broker,
    const struct bus_record *record, const struct bus_record_header *headers)
{
    struct remote_cursor *c = p->cursor;

    /* This record is only compared. If it is a later one than requested, compaction may have
     * removed ours, so the log is not yet known to be different. */
    if (c->state == LOG_VERIFYING) {
        bool is_present = record->offset == p->read.last_offset;
        c->is_different = is_present && checksum(record) != p->read.mark;
        c->state = is_present && !c->is_different ? LOG_READING : LOG_LOCATING;
        c->broker = broker;
        /* A later audit reads one old record again, to notice a recreated topic. If there is no
         * such sample yet (-1), this verified record serves, as does a new one below. */
        if (c->state == LOG_READING && p->sample.offset < 0)
            p->sample = (struct sample){record->offset, p->read.mark};
        return;
    }

    /* A restored log still has records that were forwarded. Pass them, up to the first newer one.
     * The search also ends at `search_end`, whatever the timestamps are. */
    if (c->state == LOG_SEARCHING) {
        c->fetch_offset = record->offset;
        if (record->offset < c->search_end && record->timestamp_ms <= p->read.newest_ms)
            return;
        finish_search(p, record->offset);
    }

    /* Drop a record that was already read, since both fetchers may deliver it. Compare with the
     * last record, not with the position. Only markers and aborted records were between the two, so
     * a record there is new: it was written after a truncation. Without a last record (-1), as
     * after a reset, only the position is known. */
    if (record->offset < (p->read.last_offset >= 0 ? p->read.last_offset + 1 : p->read.offset))
        return;

    if (must_verify(p, broker)) {
        c->state = LOG_CLOSED;
        return;
    }

    begin_unchecked(p);
    p->read.mark = checksum(record);
    if (p->sample.offset < 0)
        p->sample = (struct sample){record->offset, p->read.mark};
    p->read.records++;
    p->is_new = false;
    partition_append(link, p, record, headers);
}

/* Handles a fetch that has reached the log's last stable offset. */
static void
handle_end(struct partition *p, int64_t offset)
{
    struct remote_cursor *c = p->cursor;

    /* The log has ended before the last forwarded record came. */
    if (c->state == LOG_VERIFYING) {
        c->state = LOG_LOCATING;
        return;
    }

    /* A consumer of committed records stops at an open transaction. More records may follow when
     * that ends, so the search must wait. */
    if (c->state == LOG_SEARCHING && offset < c->search_end)
        return;
    if (c->state == LOG_SEARCHING)
        finish_search(p, offset);

    p->read.offset = max_i64(p->read.offset, offset); /* past markers and aborted records */
    p->read_failure = (struct failure){0};
    p->is_new = false;
}

void
remote_log_handle(struct link *link, struct partition *p, const rd_kafka_message_t *m)
{
    struct remote_cursor *c = p->cursor;
    struct bus_record record;
    struct bus_record_header *headers = NULL;
    int rc = 0;

    if (m->err == RD_KAFKA_RESP_ERR__PARTITION_EOF)
        handle_end(p, m->offset);
    else if (m->err == RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET)
        c->state = LOG_LOCATING;
    else if (m->err) /* librdkafka would continue after a batch that it cannot decode */
        rc = kafka_code(m->err, rd_kafka_message_errstr(m));
    else if ((rc = kafka_parse(m, &record, &headers)) == 0)
        handle_record(link, p, rd_kafka_message_broker_id(m), &record, headers);
    free(headers);

    if (rc < 0) {
        partition_fail_read(p);
        c->state = LOG_CLOSED;
    }
}

int
remote_log_audit(
    struct link *link, struct partition *p, const rd_kafka_message_t *m, struct sample next)
{
    bool is_deleted = m->err == RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET, is_different = false;
    if (m->err && m->err != RD_KAFKA_RESP_ERR__PARTITION_EOF && !is_deleted)
        return kafka_code(m->err, rd_kafka_message_errstr(m));

    if (!m->err && m->offset == p->sample.offset) {
        struct bus_record record;
        struct bus_record_header *headers;
        is_different =
            kafka_parse(m, &record, &headers) < 0 || checksum(&record) != p->sample.checksum;
        free(headers);
    } else if (!is_deleted) {
        /* The sample's offset is within the log, but has no record. Only compaction explains that.
         * An offset out of range proves nothing, since retention causes it too. */
        is_different = !topics_is_compacted(link, p->topic);
    }

    if (is_different) {
        partition_record_incident(p, INCIDENT_LOG_LOST);
        remote_cursor(p)->state = LOG_CLOSED;
        next.offset = -1;
    }

    p->is_dirty |= next.offset != p->sample.offset;
    p->sample = next;
    return 0;
}

/* ---- queries --------------------------------------------------------------------------------- */

/*
 * Queries the partitions of one leader, or of all leaders for -1. Returns false if the call fails.
 * With -1, that changes no cursor, so that the caller can try each leader by itself.
 */
static bool
query_leader(struct link *link, int32_t leader, int timeout_ms)
{
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    for (struct partition *p = link->partitions; p; p = p->next)
        if (remote_cursor(p)->is_queried && (leader < 0 || p->leader == leader))
            rd_kafka_topic_partition_list_add(list, p->topic->name, p->index)->offset =
                remote_cursor(p)->query;

    rd_kafka_resp_err_t code =
        list->cnt > 0 ? rd_kafka_offsets_for_times(remote_client(link), list, timeout_ms) : 0;
    for (int i = 0; (!code || leader >= 0) && i < list->cnt; i++) {
        const rd_kafka_topic_partition_t *e = &list->elems[i];
        struct remote_cursor *c = partition_find(link, e->topic, e->partition)->cursor;
        c->is_queried = kafka_code(code ? code : e->err, NULL) == 0;
        c->query = e->offset;
    }
    rd_kafka_topic_partition_list_destroy(list);
    return !code;
}

/* Returns the smallest leader of a queried partition after `leader`, or -1. */
static int32_t
next_leader(const struct link *link, int32_t leader)
{
    int32_t next = -1;
    for (struct partition *p = link->partitions; p; p = p->next)
        if (remote_cursor(p)->is_queried && p->leader > leader && (next < 0 || p->leader < next))
            next = p->leader;
    return next;
}

void
remote_log_query(struct link *link, int timeout_ms)
{
    for (struct partition *p = link->partitions; p; p = p->next)
        remote_cursor(p)->is_queried &= p->leader >= 0;

    /* With several leaders, try all in one round trip. But librdkafka returns no offset at all if
     * one leader fails, and that must not stop the partitions of the others. */
    int32_t leader = next_leader(link, -1);
    if (next_leader(link, leader) >= 0 && query_leader(link, -1, timeout_ms))
        return;
    for (; leader >= 0; leader = next_leader(link, leader))
        query_leader(link, leader, timeout_ms);
}

/*
 * Decides where a locating cursor continues. The bounds of its log are known, and `query` has the
 * first offset that is newer than all forwarded records.
 */
static void
start_search(struct link *link, struct partition *p)
{
    struct remote_cursor *c = p->cursor;

    /* The first newer offset may have a marker, which can be followed by older records. So it
     * is only the start of a search, which ends at the position or at the end of the log. */
    c->search_end = min_i64(p->read.offset, p->end_offset);
    bool is_replaced = c->is_different || p->end_offset < p->read.offset;

    /* The last record is missing although the log covers its offset. Only compaction does that
     * to the same log. */
    bool is_missing = !is_replaced && p->read.last_offset >= c->start_offset &&
                      !topics_is_compacted(link, p->topic);

    /* A recreated topic looks like that if it was still empty during the fetch, and has grown
     * since. All its records are newer, so none is passed over, and an alarm here would be false.
     * finish_search() reports what was unread in the old log. */
    if (is_missing && c->query == c->start_offset)
        is_replaced = c->is_different = true;
    else if (is_missing)
        partition_record_incident(p, INCIDENT_LOG_LOST);

    /* A record that an operator has skipped may be newer than all forwarded ones, and must not
     * be delivered after all. So the search starts after the last reset, unless even the first
     * record of a replaced log is newer. */
    bool is_recreated = is_replaced && c->query == c->start_offset;
    c->fetch_offset = is_recreated ? c->query : max_i64(c->query, p->read.reset_offset);
    c->state = LOG_SEARCHING;
    /* There is nothing to search if no newer offset precedes the position. */
    if (c->query < 0 || c->fetch_offset >= c->search_end)
        finish_search(p, c->search_end);
}

void
remote_log_locate(struct link *link)
{
    /* First query the start of each log. The queries block the whole link, so they get the long
     * timeout only if one of the partitions has not failed before. */
    int timeout_ms = remote_query_ms(link);
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = remote_cursor(p);
        c->is_queried = c->state == LOG_LOCATING;
        c->query = RD_KAFKA_OFFSET_BEGINNING;
        if (c->is_queried && p->read_failure.count == 0)
            timeout_ms = remote_response_ms(link);
    }
    if (next_leader(link, -1) < 0)
        return;
    remote_log_query(link, timeout_ms);

    /* Then its end. A cursor whose query fails takes no part in the later ones. */
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        if (c->is_queried)
            c->start_offset = c->query;
        c->query = RD_KAFKA_OFFSET_END;
    }
    remote_log_query(link, timeout_ms);

    /* Then its first offset that is newer than all forwarded records. */
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        if (c->is_queried)
            p->end_offset = c->query;
        c->query = position_next_time(&p->read);
    }
    remote_log_query(link, timeout_ms);

    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        if (c->state != LOG_LOCATING)
            continue;
        if (!c->is_queried || c->start_offset < 0 || p->end_offset < 0) {
            err_set(BUS_ERR_NETWORK_EXCEPTION, "its leader does not return its offsets");
            partition_fail_read(p);
            c->state = LOG_CLOSED;
            continue;
        }

        start_search(link, p);
    }
}

/* Returns true if a query for position_next_time() has found an offset that was already read. */
static bool
is_already_read(const struct position *at, int64_t offset)
{
    return offset >= 0 && offset <= (at->last_offset >= 0 ? at->last_offset : at->offset - 1);
}

/*
 * Removes the unchecked records, and closes the cursor. Reopening it reads the last checked record
 * again, whose checksum shows whether the log has really changed.
 */
static void
reject_unchecked(struct partition *p)
{
    struct remote_cursor *c = p->cursor;
    partition_truncate(p, c->checked_last, c->checked);
    c->state = LOG_CLOSED;
    c->is_unchecked = false;
}

/*
 * Returns true if the query has failed, or has found a newer timestamp among the offsets that were
 * already read. A marker can be newer than the records after it, and would raise that alarm in
 * every pass, so that no record could be sent. After one alarm, the result therefore counts only if
 * it has decreased, which it cannot do within one log.
 */
static bool
has_failed_check(const struct remote_cursor *c)
{
    if (!c->is_queried)
        return !c->has_unordered_time;
    return is_already_read(&c->checked, c->query) &&
           (!c->has_unordered_time || c->query < c->newer_offset);
}

/*
 * Detects a new log with older timestamps, which passes the first check. In the same log, an offset
 * that was already read still has the largest timestamp. Retention or compaction may have removed
 * that record, so each missing timestamp raises only one alarm.
 */
static void
check_newest_record(struct link *link)
{
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = remote_cursor(p);
        c->query = c->checked.newest_ms;
        c->is_queried = c->is_unchecked && c->checked.last_offset >= 0 && c->query > 0 &&
                        c->query != c->missing_ms;
    }
    remote_log_query(link, remote_response_ms(link));

    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        if (c->is_queried && !is_already_read(&c->checked, c->query)) {
            c->missing_ms = c->checked.newest_ms;
            reject_unchecked(p);
        }
    }
}

void
remote_log_check(struct link *link)
{
    /* If a log is replaced by one that is at least as long, librdkafka just continues at its
     * offset. But such a log usually has newer timestamps before that offset, so query the first
     * one. Records that were read from offset 0 on have no predecessors, and need no check. */
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = remote_cursor(p);
        if (c->is_unchecked && c->checked.offset == 0)
            c->checked_end = p->end_offset;
        c->is_unchecked &= c->checked.offset > 0;
        c->is_queried = c->is_unchecked;
        c->query = position_next_time(&c->checked);
    }
    remote_log_query(link, remote_response_ms(link));

    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        if (!c->is_unchecked)
            continue;
        if (has_failed_check(c)) {
            reject_unchecked(p);
            c->has_unordered_time = true;
        }
        if (c->is_queried)
            c->newer_offset =
                c->query >= 0 ? min_i64(c->query, c->checked.offset) : c->checked.offset;
    }

    check_newest_record(link);

    /* The cursors that are still unchecked have passed both checks. */
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        if (c->is_unchecked)
            c->checked_end = p->end_offset;
        c->is_unchecked = false;
    }
}

void
remote_log_check_idle(struct link *link)
{
    /* Each `query` still has the end offset that the caller has requested. */
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        bool is_idle = c->query == p->read.offset || p->write_failure.count > 0 ||
                       p->topic->write_failure.count > 0;
        c->is_queried &= c->state == LOG_READING && is_idle && p->read.offset > 0;
        c->query = position_next_time(&p->read);
    }
    remote_log_query(link, remote_query_ms(link));

    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        if (!c->is_queried)
            continue;

        /* Raise an alarm if the log ends before the position, or has a newer timestamp before
         * it. */
        if (p->end_offset < p->read.offset) {
            c->state = LOG_CLOSED;
        } else if (!is_already_read(&p->read, c->query)) {
            c->checked_end = p->end_offset;
        } else if (c->query + 1 != c->alarm_end) {
            /* A marker or a skipped record can be newer too, and would cost a fetch at each
             * refresh. So the same offset raises only one alarm. */
            c->alarm_end = c->query + 1;
            c->state = LOG_CLOSED;
        }
    }
}
