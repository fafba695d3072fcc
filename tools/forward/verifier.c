/* SPDX-License-Identifier: Apache-2.0
 * Resolves transactions that are in doubt; see verifier.h.
 */
#include "forward/verifier.h"

#include "base/check.h"
#include "forward/remote.h"

#include <stdlib.h>

/* The records that one search may read, since other producers may share the target partition. */
enum { SEARCH_BYTES = 256 << 10, RECORD_BYTES_MIN = 64 };

struct verifier {
    struct kafka committed, uncommitted; /* by isolation level; opened on first use */
    int64_t bytes, progress_ms;
    struct query {
        struct partition *partition;
        struct kafka *consumer;
        rd_kafka_topic_t *topic; /* NULL once it has ended */
        int32_t index;           /* of the target partition */
        int64_t offset;          /* at which it starts */
        bool is_search;
        int64_t searched_bytes;
    } * queries;
    size_t count;
};

static void
end_query(struct query *q)
{
    if (q->topic)
        rd_kafka_consume_stop(q->topic, q->index);
    q->topic = NULL;
}

void
verifier_close(struct link *link)
{
    struct verifier *v = link->verifier;
    if (!v)
        return;
    for (size_t i = 0; i < v->count; i++)
        end_query(&v->queries[i]);
    kafka_close(&v->committed);
    kafka_close(&v->uncommitted);
    free(v->queries);
    free(v);
    link->verifier = NULL;
}

static bool
is_due(const struct partition *p, int64_t now_ms)
{
    return partition_is_in_doubt(p) ? now_ms >= p->read_hold.retry_ms : p->search_end > 0;
}

static int
open_consumer(struct link *link, struct kafka *consumer)
{
    bool is_committed = consumer == &link->verifier->committed;
    const char *const fixed[] = {"group.id", NULL, "max.partition.fetch.bytes", "16384",
        "queued.min.messages", "1", "fetch.wait.max.ms", "500", "topic.metadata.propagation.max.ms",
        "10000", "isolation.level", is_committed ? "read_committed" : "read_uncommitted", NULL};
    rd_kafka_conf_t *conf;
    int rc = kafka_configure(link, NULL, fixed, &conf);
    return rc < 0 ? rc : kafka_open(consumer, link, RD_KAFKA_CONSUMER, conf);
}

static int
start_query(struct link *link, struct query *q, struct kafka *consumer)
{
    const struct partition *p = q->partition;
    int rc = consumer->client ? 0 : open_consumer(link, consumer);
    if (rc < 0)
        return rc;
    rd_kafka_topic_t *topic = kafka_topic(consumer, p->topic->target);
    if (rd_kafka_consume_start(topic, q->index, q->offset) < 0)
        return kafka_code(rd_kafka_last_error(), NULL);
    q->consumer = consumer;
    q->topic = topic;
    link->verifier->progress_ms = clock_mono_ms();
    return 0;
}

static int
open_verifier(struct link *link)
{
    int64_t now_ms = clock_mono_ms();
    size_t count = 0;
    for (const struct partition *p = link->partitions; p; p = p->next)
        count += is_due(p, now_ms);
    if (count == 0)
        return 0;
    struct verifier *v = link->verifier = link_alloc(1, sizeof *v);
    v->queries = link_alloc(count, sizeof *v->queries);
    int rc = 0;
    for (struct partition *p = link->partitions; p && rc == 0; p = p->next) {
        if (!is_due(p, now_ms))
            continue;
        struct query next = {p, .index = p->doubt.target_index, .offset = p->doubt.target_offset};
        if (!partition_is_in_doubt(p))
            next =
                (struct query){p, .index = p->index, .offset = p->search_offset, .is_search = true};
        bool is_taken = false;
        for (const struct query *q = v->queries; q < v->queries + v->count; q++)
            is_taken |= q->partition->topic == p->topic && q->index == next.index;
        if (is_taken)
            continue;
        v->queries[v->count] = next;
        rc = start_query(link, &v->queries[v->count++], &v->committed);
    }
    return rc;
}

/* Returns the partition that has the `target_end` for the batch in doubt. */
static struct partition *
target_of(struct link *link, const struct partition *p)
{
    MUST(p->doubt.target_index <= p->index);
    return partition_get(link, p->topic, p->doubt.target_index);
}

void
verifier_confirm(struct link *link, struct partition *p)
{
    struct partition *target = target_of(link, p);
    int64_t end = p->doubt.target_offset + 1, start = end - p->batch.count;
    bool has_gap = target->target_end >= 0 && start > target->target_end + 1; /* for the marker */
    if (has_gap && target->target_end != target->witnessed_end) {
        target->search_offset = target->target_end;
        target->search_end = start;
    }
    target->target_end = target->witnessed_end = end;
    target->is_dirty = true;
    p->doubt.target_offset = -1;
}

static void
resolve(struct link *link, struct query *q, bool has_committed)
{
    struct partition *p = q->partition, *target = target_of(link, p);
    end_query(q);
    if (has_committed) {
        p->position = p->read = p->doubt.after;
        target->target_end = max_i64(target->target_end, p->doubt.target_offset + 1);
        target->is_dirty = true;
    }
    p->doubt.target_offset = -1;
    p->read_hold = (struct hold){0};
    p->is_dirty = true;
    link_wake();
}

static void
end_search(struct query *q)
{
    q->partition->search_end = 0;
    end_query(q);
}

static void
fail_query(struct query *q)
{
    struct partition *p = q->partition;
    if (q->is_search) {
        trace(TRACE_WARNING, "cannot check %s-%d for repeated records: %s", p->topic->target,
            q->index, err_text());
        end_search(q);
        return;
    }
    hold_set(&p->read_hold, 0,
        "%s-%d waits: cannot find the result of its last transaction in %s: %s", p->topic->name,
        p->index, p->topic->target, err_text());
    end_query(q);
}

static bool
is_own_record(const struct link *link, const struct partition *p, const rd_kafka_message_t *m)
{
    struct bus_record record;
    struct bus_record_header *headers;
    bool is_own =
        kafka_parse(m, &record, &headers) == 0 &&
        origin_includes(headers, (size_t)record.header_count, p->topic->target, link->local_id);
    free(headers);
    return is_own;
}

static void
resolve_as_deleted(struct link *link, struct query *q)
{
    partition_record_incident(q->partition, INCIDENT_TRANSACTION_DELETED);
    resolve(link, q, false);
}

/* A consumer of committed records passes both an aborted record and one that compaction took. */
static void
handle_passed_record(struct link *link, struct query *q)
{
    struct verifier *v = link->verifier;
    end_query(q);
    if (q->consumer == &v->uncommitted)
        resolve_as_deleted(link, q);
    else if (start_query(link, q, &v->uncommitted) < 0)
        fail_query(q);
}

static void
handle_message(struct link *link, struct query *q, const rd_kafka_message_t *m)
{
    const struct partition *p = q->partition;
    int64_t start = -1, end = -1;
    switch (m->err) {
    case RD_KAFKA_RESP_ERR_NO_ERROR:
        if (m->offset > p->doubt.target_offset)
            handle_passed_record(link, q);
        else
            resolve(link, q,
                q->consumer == &link->verifier->committed && m->offset == q->offset &&
                    is_own_record(link, p, m));
        break;
    case RD_KAFKA_RESP_ERR__PARTITION_EOF:
        /* Otherwise this is the last stable offset, and the transaction is still open. */
        rd_kafka_get_watermark_offsets(
            q->consumer->client, p->topic->target, m->partition, &start, &end);
        if (m->offset > p->doubt.target_offset)
            handle_passed_record(link, q);
        else if (m->offset == end)
            resolve(link, q, false);
        break;
    case RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET:
    case RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION:
    case RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC:
    case RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART:
        resolve_as_deleted(link, q);
        break;
    default:
        kafka_code(m->err, rd_kafka_message_errstr(m));
        fail_query(q);
    }
}

static void
continue_search(struct link *link, struct query *q, const rd_kafka_message_t *m)
{
    struct partition *p = q->partition;
    q->searched_bytes += RECORD_BYTES_MIN + (int64_t)(m->key_len + m->len);
    if (m->err == RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET && q->offset >= 0) {
        p->search_offset = RD_KAFKA_OFFSET_BEGINNING;
        end_query(q);
    } else if (m->err && m->err != RD_KAFKA_RESP_ERR__PARTITION_EOF) {
        kafka_code(m->err, rd_kafka_message_errstr(m));
        fail_query(q);
    } else if (!m->err && m->offset < p->search_end && is_own_record(link, p, m)) {
        partition_record_incident(p, INCIDENT_POSITION_LOST);
        end_search(q);
    } else if (m->offset >= p->search_end || q->searched_bytes >= SEARCH_BYTES) {
        trace(TRACE_INFO, "checked %s-%d for repeated records", p->topic->target, q->index);
        end_search(q);
    }
    link_wake();
}

int
verifier_serve(struct link *link)
{
    struct verifier *v = link->verifier;
    if (!v)
        return open_verifier(link);
    remote_poll(link, &v->committed);
    if (v->uncommitted.client)
        remote_poll(link, &v->uncommitted);
    int64_t now_ms = clock_mono_ms();
    int64_t bytes = kafka_transfer_bytes(&v->committed) + kafka_transfer_bytes(&v->uncommitted);
    if (bytes > v->bytes || *link->outage) {
        v->bytes = bytes;
        v->progress_ms = now_ms;
    }
    bool is_done = true;
    for (struct query *q = v->queries; q < v->queries + v->count; q++) {
        rd_kafka_message_t *m = q->topic ? rd_kafka_consume(q->topic, q->index, 0) : NULL;
        if (m) {
            if (q->is_search)
                continue_search(link, q, m);
            else
                handle_message(link, q, m);
            rd_kafka_message_destroy(m);
        } else if (q->topic && now_ms - v->progress_ms >= 3 * remote_response_ms(link)) {
            err_set(BUS_ERR_TIMED_OUT, "the partition has no leader, or an open transaction");
            fail_query(q);
        }
        is_done &= !q->topic;
    }
    if (is_done)
        verifier_close(link);
    return 0;
}
