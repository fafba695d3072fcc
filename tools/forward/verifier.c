/* SPDX-License-Identifier: Apache-2.0
 * Resolves transactions that are in doubt, and audits remote logs; see verifier.h and
 * docs/design/forwarding.md. --to needs only the former, and --from only the latter.
 *
 * Both read one record of each partition in question, which is called a query here. The verifier
 * and its consumers exist only until all queries have ended. For a transaction, the results are:
 *
 *     read_committed            read_uncommitted    result
 *     returns our record                            committed: the position advances
 *     returns another record                        not committed: the batch is sent again
 *     passes the offset         returns the record  aborted: the batch is sent again
 *     passes the offset         passes it too       unknown: sent again, and reported
 *     finds no such offset                          unknown: sent again, and reported
 */
#include "forward/verifier.h"

#include "forward/remote_log.h"

#include <stdlib.h>

enum {
    AUDIT_REFRESHES = 5,      /* between two audits, at least */
    AUDIT_TRAFFIC_RATIO = 20, /* of the link's other traffic to that of its audits */
};

struct verifier {
    struct kafka committed, uncommitted; /* by isolation level; opened on first use */
    int64_t bytes, progress_ms;
    struct query {
        struct partition *partition;
        struct kafka *consumer;
        rd_kafka_topic_t *topic;   /* NULL once it has ended */
        int32_t index;             /* of the remote partition */
        int64_t offset;            /* at which it starts */
        struct sample next_sample; /* of an audit */
        int64_t incident_ms;       /* of the partition, when the audit began */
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

    /* The next audit waits until the link has transferred a multiple of what this one has cost. */
    link->audit_ms = clock_mono_ms();
    link->audit_bytes = kafka_bytes(NULL) + AUDIT_TRAFFIC_RATIO * kafka_bytes(&v->committed);

    kafka_close(&v->committed);
    kafka_close(&v->uncommitted);
    free(v->queries);
    free(v);
    link->verifier = NULL;
}

static bool
is_audit_due(const struct link *link, int64_t now_ms)
{
    return !*link->outage && now_ms - link->audit_ms >= AUDIT_REFRESHES * remote_refresh_ms(link) &&
           kafka_bytes(NULL) >= link->audit_bytes;
}

static bool
is_due(const struct link *link, const struct partition *p, int64_t now_ms)
{
    if (link->is_inbound)
        return partition_may_read(p, now_ms) && p->sample.offset >= 0 && p->read.last_offset >= 0;
    return partition_is_in_doubt(p) && now_ms >= p->read_failure.retry_ms;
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

    rd_kafka_topic_t *topic =
        kafka_topic(consumer, link->is_inbound ? p->topic->name : p->topic->target);
    if (rd_kafka_consume_start(topic, q->index, q->offset) < 0)
        return kafka_code(rd_kafka_last_error(), NULL);

    q->consumer = consumer;
    q->topic = topic;
    link->verifier->progress_ms = clock_mono_ms();
    return 0;
}

/* Starts a query for each partition that needs one. Leaves link->verifier NULL if none does. */
static int
open_verifier(struct link *link)
{
    int64_t now_ms = clock_mono_ms();
    if (link->is_inbound && !is_audit_due(link, now_ms))
        return 0;

    size_t count = 0;
    for (const struct partition *p = link->partitions; p; p = p->next)
        count += is_due(link, p, now_ms);
    if (count == 0)
        return 0;

    struct verifier *v = link->verifier = link_alloc(1, sizeof *v);
    v->queries = link_alloc(count, sizeof *v->queries);
    int rc = 0;
    for (struct partition *p = link->partitions; p && rc == 0; p = p->next) {
        if (!is_due(link, p, now_ms))
            continue;

        struct query next = {p, .index = p->doubt.target_index, .offset = p->doubt.target_offset};
        if (link->is_inbound)
            next = (struct query){p, .index = p->index, .offset = p->sample.offset,
                .next_sample = {p->read.last_offset, p->read.mark}, .incident_ms = p->incident_ms};

        /* Source partitions may share a target partition, which a consumer can read at only one
         * offset. The others wait for the next verifier. */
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

static void
resolve(struct query *q, bool has_committed)
{
    struct partition *p = q->partition;
    end_query(q);
    if (has_committed)
        p->position = p->read = p->doubt.after;
    p->doubt.target_offset = -1;
    p->read_failure = (struct failure){0};
    p->is_dirty = true;
    link_wake();
}

static void
fail_query(const struct link *link, struct query *q)
{
    struct partition *p = q->partition;
    if (link->is_inbound)
        trace(TRACE_WARNING, "cannot check whether %s-%d was recreated: %s", p->topic->name,
            p->index, err_text());
    else
        failure_record(&p->read_failure, 0,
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
resolve_as_deleted(struct query *q)
{
    partition_record_incident(q->partition, INCIDENT_TRANSACTION_DELETED);
    resolve(q, false);
}

/*
 * Handles a consumer that has passed the offset in doubt without returning its record. A consumer
 * of committed records passes both an aborted record and a committed one that compaction has
 * removed. One of uncommitted records passes only the latter, so it repeats the query.
 */
static void
handle_passed_record(struct link *link, struct query *q)
{
    struct verifier *v = link->verifier;
    end_query(q);
    if (q->consumer == &v->uncommitted)
        resolve_as_deleted(q);
    else if (start_query(link, q, &v->uncommitted) < 0)
        fail_query(link, q);
}

static void
handle_message(struct link *link, struct query *q, const rd_kafka_message_t *m)
{
    const struct partition *p = q->partition;
    int64_t start = -1, end = -1;
    switch (m->err) {
    case RD_KAFKA_RESP_ERR_NO_ERROR:
        /* If the target has lost its log, another producer's record may have this offset. */
        if (m->offset > p->doubt.target_offset)
            handle_passed_record(link, q);
        else
            resolve(q, q->consumer == &link->verifier->committed && m->offset == q->offset &&
                           is_own_record(link, p, m));
        break;
    case RD_KAFKA_RESP_ERR__PARTITION_EOF:
        /* The consumer has reached the last stable offset. If that is not past our record, and the
         * log ends there, the target lacks the record. If the log goes on, a transaction is still
         * open, and the query waits for its result. */
        rd_kafka_get_watermark_offsets(
            q->consumer->client, p->topic->target, m->partition, &start, &end);
        if (m->offset > p->doubt.target_offset)
            handle_passed_record(link, q);
        else if (m->offset == end)
            resolve(q, false);
        break;
    case RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET:
    case RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION:
    case RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC:
    case RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART:
        resolve_as_deleted(q);
        break;
    default:
        kafka_code(m->err, rd_kafka_message_errstr(m));
        fail_query(link, q);
    }
}

static void
finish_audit(struct link *link, struct query *q, const rd_kafka_message_t *m)
{
    /* After an incident, both samples may be from a log whose loss is already reported. A link
     * that had caught up records no incident for a new log, but drops its sample. */
    const struct partition *p = q->partition;
    bool is_current = p->incident_ms == q->incident_ms && p->sample.offset == q->offset;
    if (is_current && remote_log_audit(link, q->partition, m, q->next_sample) < 0)
        fail_query(link, q);
    end_query(q);
    link->verifier->progress_ms = clock_mono_ms();
}

int
verifier_serve(struct link *link)
{
    struct verifier *v = link->verifier;
    if (!v)
        return open_verifier(link);

    remote_poll(link, &v->committed);
    /* The second consumer is opened only when a query needs it. */
    if (v->uncommitted.client)
        remote_poll(link, &v->uncommitted);

    /* The timeout runs neither during a long transfer nor during an outage. */
    int64_t now_ms = clock_mono_ms();
    int64_t bytes = kafka_transfer_bytes(&v->committed) + kafka_transfer_bytes(&v->uncommitted);
    if (bytes > v->bytes || *link->outage) {
        v->bytes = bytes;
        v->progress_ms = now_ms;
    }

    bool is_done = true;
    for (struct query *q = v->queries; q < v->queries + v->count; q++) {
        /* A query that has ended has no `topic`. */
        rd_kafka_message_t *m = q->topic ? rd_kafka_consume(q->topic, q->index, 0) : NULL;
        if (m) {
            if (link->is_inbound)
                finish_audit(link, q, m);
            else
                handle_message(link, q, m);
            rd_kafka_message_destroy(m);
        } else if (q->topic && now_ms - v->progress_ms >= 3 * remote_response_ms(link)) {
            /* A read that cannot proceed returns no message, so only a timeout ends it. The limit
             * allows for several responses, since a new consumer must connect and find the leader
             * before it can fetch. */
            err_set(BUS_ERR_TIMED_OUT, "the partition has no leader, or an open transaction");
            fail_query(link, q);
        }
        is_done &= !q->topic;
    }

    if (is_done)
        verifier_close(link);
    return 0;
}
