/* SPDX-License-Identifier: Apache-2.0
 * The sink of --to. Each of our batches is one batch of the protocol, which the target accepts or
 * rejects as a whole. So no record passes one that has failed, even without a transaction.
 *
 * librdkafka sends whatever is in a partition's queue, so the partition is paused until the whole
 * batch is there. While librdkafka lacks a topic's metadata, it keeps the records in another queue,
 * from which its main thread later moves them one by one. Only a partitioner sees that happen.
 */
#include "forward/remote.h"
#include "forward/store.h"

#include <inttypes.h>
#include <stdlib.h>

/* From librdkafka 2.5 on, for the other records of a batch that has an invalid one. */
enum { ERR_INVALID_DIFFERENT_RECORD = -138 };

struct sink {
    struct link *link;
    enum channel_kind kind;
    /* The last one sends. The others go on fencing their ids until it has started. */
    struct kafka all[IDS_PER_CHANNEL], *producer;
    int count;
    int64_t connected_ms; /* of `producer`, or 0 */
    bool is_ready;
    bool has_queued; /* since the last poll */
};

static enum batch_status
classify(rd_kafka_resp_err_t code)
{
    switch ((int)code) {
    case RD_KAFKA_RESP_ERR_NO_ERROR:
        return BATCH_OK;
    case RD_KAFKA_RESP_ERR__PURGE_QUEUE:
    case RD_KAFKA_RESP_ERR__PURGE_INFLIGHT:
    case RD_KAFKA_RESP_ERR__STATE:
    case RD_KAFKA_RESP_ERR__FATAL:
        return BATCH_CANCELLED;
    case RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE:
    case RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE:
    case RD_KAFKA_RESP_ERR_INVALID_RECORD:
    case RD_KAFKA_RESP_ERR_INVALID_MSG: /* INVALID_RECORD, in older versions of Produce */
    case RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP:
    case ERR_INVALID_DIFFERENT_RECORD:
        return BATCH_REJECTED;
    case RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED:
    case RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION:
    case RD_KAFKA_RESP_ERR_UNSUPPORTED_COMPRESSION_TYPE:
        return BATCH_TOPIC_FAILED;
    default:
        return BATCH_FAILED;
    }
}

static void
on_delivery(rd_kafka_t *client, const rd_kafka_message_t *m, void *context)
{
    (void)client, (void)context;
    struct partition *p = m->_private;
    p->batch.target_offset = m->offset;
    int rc = kafka_code(m->err, NULL);
    if (m->err == RD_KAFKA_RESP_ERR__TRANSPORT)
        err_hint(rc, "check that socket.request.max.bytes of the target allows the record");
    partition_report(p, 1, classify(m->err));
}

/* The partitioner. It runs within produce(), or later on librdkafka's main thread. */
static int32_t
assign_record(const rd_kafka_topic_t *topic, const void *key, size_t key_size, int32_t partitions,
    void *topic_context, void *record_context)
{
    (void)topic, (void)key, (void)key_size, (void)partitions, (void)topic_context;
    struct partition *p = record_context;
    /* Relaxed: pairs with resume_target(), and publishes no other data. */
    if (atomic_fetch_sub_explicit(&p->batch.unassigned, 1, memory_order_relaxed) == 1)
        link_wake();
    return p->batch.target_index;
}

static int
configure_producer(
    const struct link *link, enum channel_kind kind, int spare, rd_kafka_conf_t **conf)
{
    /* The limits on sizes are beyond ours, so that librdkafka never splits a batch, and the channel
     * decides when one has timed out. There are few retries, since each costs a transfer, and only
     * the last one reports its error. */
    static const char *const fixed[] = {"request.required.acks", "all", "message.timeout.ms", "0",
        "retries", "2", "linger.ms", "0", "batch.size", "1000000000", "message.max.bytes",
        "1000000000", "batch.num.messages", "1000000", "queue.buffering.max.messages", "1000000",
        "queue.buffering.max.kbytes", "2097151", "delivery.report.only.error", "false",
        "sticky.partitioning.linger.ms", "0", NULL};

    char id[NAME_BYTES];
    /* An open transaction delays the target's consumers, so only large records get much time. */
    const char *const defaults[] = {"compression.type", "zstd", "transaction.timeout.ms",
        kind == CHANNEL_MAIN ? "60000" : "300000",
        link->is_exactly_once ? "transactional.id" : NULL, kafka_default_id(link, id), NULL};
    int rc = kafka_configure(link, defaults, fixed, conf);
    if (rc < 0)
        return rc;

    rd_kafka_conf_set_dr_msg_cb(*conf, on_delivery);
    rd_kafka_topic_conf_set_partitioner_cb(
        rd_kafka_conf_get_default_topic_conf(*conf), assign_record);

    if (!link->is_exactly_once)
        return 0;

    /* Each channel and each spare has its own id, or they would fence each other. */
    rd_kafka_conf_get(*conf, "transactional.id", id, &(size_t){sizeof id});
    kafka_set(*conf, "transactional.id", "%s:%d", id, (int)kind + spare * CHANNELS);
    kafka_set(*conf, "socket.timeout.ms", "%" PRId64,
        min_i64(kafka_get(*conf, "transaction.timeout.ms"), kafka_get(*conf, "socket.timeout.ms")));
    return 0;
}

static int
open_next_producer(struct sink *s)
{
    rd_kafka_conf_t *conf;
    int rc = configure_producer(s->link, s->kind, s->count, &conf);
    s->producer = &s->all[s->count++];
    s->connected_ms = 0;
    return rc < 0 ? rc : kafka_open(s->producer, s->link, RD_KAFKA_PRODUCER, conf);
}

static void
close_sink(void *sink)
{
    struct sink *s = sink;
    for (int i = 0; i < s->count; i++)
        kafka_close(&s->all[i]);
    free(s);
}

static int
open_sink(struct link *link, enum channel_kind kind, void **sink)
{
    struct sink *s = link_alloc(1, sizeof *s);
    s->link = link;
    s->kind = kind;
    int rc = open_next_producer(s);
    if (rc == 0)
        *sink = s;
    else
        close_sink(s);
    return rc;
}

/* Continues to start the producer. Returns 1 once it can send, 0 until then, or an error. */
static int
poll_start(struct sink *s)
{
    rd_kafka_t *client = s->producer->client;
    char id[sizeof s->link->remote_id];
    /* The cluster's id shows that the producer has reached a broker. Without transactions, it needs
     * nothing more. */
    if (!kafka_find_cluster(s->producer, id, sizeof id))
        return 0;
    if (!s->link->is_exactly_once)
        return 1;

    /* This fences the previous producer. After a timeout, the next call continues. */
    rd_kafka_error_t *error = rd_kafka_init_transactions(client, 1);
    if (error && rd_kafka_error_is_retriable(error)) {
        rd_kafka_error_destroy(error);

        /* The id is blocked while its last transaction cannot end. Take a spare one then, unless an
         * outage explains the delay. Each spare gets more time, in case the link is just slow. The
         * wait also grows with the link's round trips, since a start takes at least two requests:
         * one finds the coordinator, and one gets the producer id. The last id waits without a
         * limit here. */
        if (s->connected_ms == 0)
            s->connected_ms = clock_mono_ms();
        int64_t wait_ms = s->count * max_i64(ID_WAIT_MS, 2 * remote_query_ms(s->link));
        bool is_blocked = clock_mono_ms() - s->connected_ms >= wait_ms && !*s->link->outage;
        return is_blocked && s->count < IDS_PER_CHANNEL ? open_next_producer(s) : 0;
    }

    for (struct kafka *k = s->all; k < s->producer; k++)
        kafka_close(k);

    /* The transaction may stay empty for long. It cannot time out meanwhile, because the target
     * learns of it only with its first record. */
    int rc = kafka_error(error ? error : rd_kafka_begin_transaction(client));
    return rc < 0 ? rc : 1;
}

static rd_kafka_resp_err_t
set_paused(struct sink *s, struct partition *p, bool is_paused)
{
    rd_kafka_topic_partition_list_t *one = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_list_add(one, p->topic->target, p->batch.target_index);
    rd_kafka_resp_err_t code = is_paused ? rd_kafka_pause_partitions(s->producer->client, one)
                                         : rd_kafka_resume_partitions(s->producer->client, one);
    code = code ? code : one->elems->err;
    rd_kafka_topic_partition_list_destroy(one);
    p->batch.paused_sink = is_paused ? s : NULL;
    return code;
}

/*
 * Resumes the target partition once the partitioner has seen the batch's last record. At that
 * moment, librdkafka's main thread may not have queued the record yet. But the same thread does the
 * resuming, so it will have by then.
 */
static void
resume_target(struct sink *s, struct partition *p)
{
    /* Relaxed: pairs with assign_record(). */
    if (!p->batch.channel || p->batch.paused_sink != s ||
        atomic_load_explicit(&p->batch.unassigned, memory_order_relaxed) > 0)
        return;

    (void)set_paused(s, p, false); /* otherwise the batch becomes overdue */
    s->has_queued = true;
}

static int
poll_sink(void *sink)
{
    struct sink *s = sink;
    char text[ERR_TEXT_BYTES_MAX];

    for (struct partition *p = s->link->partitions; p; p = p->next)
        resume_target(s, p);
    if (s->has_queued)
        rd_kafka_flush(s->producer->client, 1); /* resuming does not wake the threads that send */
    s->has_queued = false;

    rd_kafka_poll(s->producer->client, 0);
    if (!s->is_ready && s->producer->is_rejected)
        return err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED, "%s", s->producer->error);
    remote_poll(s->link, s->producer);

    rd_kafka_resp_err_t code = rd_kafka_fatal_error(s->producer->client, text, sizeof text);
    if (code)
        return kafka_code(code, text);
    if (s->is_ready)
        return 1;

    int rc = poll_start(s);
    s->is_ready = rc > 0;
    return rc;
}

static rd_kafka_resp_err_t
produce(struct sink *s, rd_kafka_topic_t *topic, struct partition *p, const struct queued_record *r)
{
    rd_kafka_headers_t *headers = rd_kafka_headers_new(r->header_count);
    for (const struct bus_record_header *h = r->headers; h < r->headers + r->header_count; h++)
        rd_kafka_header_add(
            headers, h->key, (ssize_t)h->key_size, h->value, (ssize_t)h->value_size);

    /* The value is not copied: it stays in the queue until its report, or until close_sink(). */
    rd_kafka_resp_err_t code = rd_kafka_producev(s->producer->client, RD_KAFKA_V_RKT(topic),
        RD_KAFKA_V_KEY(r->key, r->key_size), RD_KAFKA_V_VALUE((void *)r->value, r->value_size),
        RD_KAFKA_V_TIMESTAMP(r->timestamp_ms), RD_KAFKA_V_HEADERS(headers), RD_KAFKA_V_OPAQUE(p),
        RD_KAFKA_V_END);
    if (code)
        rd_kafka_headers_destroy(headers);
    return code;
}

static void
send_batch(void *sink, struct partition *p)
{
    struct sink *s = sink;
    rd_kafka_topic_t *topic = kafka_topic(s->producer, p->topic->target);
    rd_kafka_resp_err_t code = set_paused(s, p, true);

    int left = p->batch.count;
    atomic_init(&p->batch.unassigned, left);
    for (const struct queued_record *r = p->first; !code && left > 0; r = r->next) {
        code = produce(s, topic, p, r);
        left -= !code;
    }

    /* The partitioner will not see the records that the producer has not taken. Relaxed: pairs with
     * resume_target(). */
    atomic_fetch_sub_explicit(&p->batch.unassigned, left, memory_order_relaxed);
    resume_target(s, p);

    if (kafka_code(code, NULL) < 0)
        partition_report(p, left, classify(code));
}

static int
commit(void *sink, const struct channel *channel)
{
    struct sink *s = sink;
    struct link *link = s->link;

    /* A crash or an outage during the commit leaves its result unknown. So first store the offset
     * of each batch at the target, where the next session's verifier can find the result. */
    for (struct partition *p = link->partitions; p; p = p->next) {
        const struct sent_batch *b = &p->batch;
        if (b->channel != channel)
            continue;
        if (b->target_offset < 0)
            return err_set(BUS_ERR_NETWORK_EXCEPTION, "the target has not returned an offset");
        p->doubt = (struct doubt){b->target_offset, b->target_index, b->after};
        p->is_dirty = true;
    }
    int rc = store_save(link);

    if (rc == 0)
        rc = kafka_error(rd_kafka_commit_transaction(s->producer->client, remote_silence_ms(link)));
    if (rc == 0)
        rc = kafka_error(rd_kafka_begin_transaction(s->producer->client));

    for (struct partition *p = link->partitions; p && rc == 0; p = p->next)
        if (p->batch.channel == channel)
            p->doubt.target_offset = -1;
    return rc;
}

static enum batch_status
explain(void *sink)
{
    struct sink *s = sink;
    char text[ERR_TEXT_BYTES_MAX] = "the producer has failed";
    rd_kafka_resp_err_t code = rd_kafka_fatal_error(s->producer->client, text, sizeof text);

    /* A transaction that has failed cannot commit, and the attempt returns the cause. */
    rd_kafka_error_t *error =
        code ? NULL : rd_kafka_commit_transaction(s->producer->client, remote_query_ms(s->link));
    bool is_denied = rd_kafka_error_code(error) == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED;
    if (kafka_error(error) == 0)
        err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", text);
    return is_denied ? BATCH_TOPIC_FAILED : BATCH_FAILED;
}

static int64_t
wire_bytes(void *sink)
{
    return kafka_transfer_bytes(((struct sink *)sink)->producer);
}

const struct sink_ops remote_sink = {
    open_sink, close_sink, poll_sink, send_batch, commit, explain, wire_bytes};
