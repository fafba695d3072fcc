/* SPDX-License-Identifier: Apache-2.0
 * --to. A round sends records, waits until the target has all of them, and commits their positions.
 * If anything fails, a new producer starts again after the last complete round.
 */
#include "forward/outbound.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/err.h"
#include "forward/remote.h"
#include "forward/source.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    POLL_RECORDS = 256,
    QUEUE_WAIT_MS = 2,
    HOLD_MS_MIN = 1000,
    HOLD_MS_MAX = 300000,
    /* A round must end well within the timeouts, however slow the link is. Its size starts small,
     * and then follows what the link transfers in ROUND_TARGET_MS. */
    ROUND_BYTES_MIN = 32768,
    ROUND_BYTES_MAX = 1 << 30,
    ROUND_TARGET_MS = 5000,
    RECORD_OVERHEAD_BYTES = 48, /* its framing and ORIGIN_HEADER */
};

struct outbound {
    const struct link *link;
    struct source source;
    struct remote producer;
    struct remote positions; /* with --exactly-once: a consumer, for the group at the target */
    int64_t backoff_ms;
    int64_t timeout_ms; /* message.timeout.ms */
    int64_t round_bytes, round_bytes_max;
    int64_t record_bytes_max; /* of all records so far */
    struct failure {          /* the batch to which this producer's failure is attributed */
        rd_kafka_resp_err_t code;
        uintptr_t first, last; /* its records: the partition's id, and 32 bits of the offset */
    } failure;
};

/* ---- failures -------------------------------------------------------------------------------- */

static void
on_delivery(rd_kafka_t *client, const rd_kafka_message_t *message, void *context)
{
    (void)client;
    struct failure *failure = &((struct outbound *)context)->failure;
    uintptr_t tag = (uintptr_t)message->_private;
    /* A broker's error is the cause of the local errors, with which the other records fail. */
    if (!failure->code || (failure->code < 0 && message->err > 0))
        *failure = (struct failure){message->err, tag, tag};
    else if (message->err == failure->code && tag >> 32 == failure->first >> 32)
        failure->last = tag;
}

static int64_t
offset_of_tag(const struct partition *p, uintptr_t tag)
{
    return p->sent_offset - (uint32_t)((uintptr_t)p->sent_offset - tag);
}

/* Logs err_text(), and delays the partition at a record, so that the other partitions continue. */
static void
reject_record(struct outbound *o, struct partition *p, int64_t offset)
{
    link_report(TRACE_ERROR, "%s-%d waits at offset %" PRId64 ": cannot write to %s%s: %s",
        p->topic, p->index, offset, o->link->prefix, p->topic, err_text());
    p->rejected_offset = offset;
    p->backoff_ms = backoff_next(p->backoff_ms, HOLD_MS_MIN, HOLD_MS_MAX);
    p->retry_ms = clock_mono_ms() + p->backoff_ms;
}

/* Waits for the result of every record, which message.timeout.ms limits. */
static int
flush(struct outbound *o)
{
    char text[ERR_TEXT_BYTES_MAX];
    rd_kafka_t *client = o->producer.client;
    int64_t deadline_ms = clock_mono_ms() + o->timeout_ms;
    while (rd_kafka_flush(client, ROUND_MS) && !o->failure.code &&
           !rd_kafka_fatal_error(client, text, sizeof text))
        if (clock_mono_ms() > deadline_ms)
            return remote_code(RD_KAFKA_RESP_ERR__MSG_TIMED_OUT);
    if (o->failure.code <= 0 && rd_kafka_fatal_error(client, text, sizeof text))
        return err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", text);
    return remote_code(o->failure.code);
}

static void
report_failure(struct outbound *o)
{
    if (o->producer.client)
        rd_kafka_flush(o->producer.client, ROUND_MS); /* collects the reports */
    for (struct partition *p = o->source.partitions; p && o->failure.code > 0; p = p->hh.next)
        if (p->id == o->failure.first >> 32) {
            remote_code(o->failure.code);
            reject_record(o, p, offset_of_tag(p, o->failure.first));
            if (o->failure.code != RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
                p->suspect_end_offset = offset_of_tag(p, o->failure.last) + 1;
            return;
        }
    link_report(TRACE_ERROR, "cannot forward to %s, retrying: %s", o->link->address, err_text());
}

/* ---- the first record of a partition --------------------------------------------------------- */

/* Creates the target of a local topic. Returns like remote_count_partitions(). */
static int
create_target(struct outbound *o, const char *topic, const char *target)
{
    struct bus_topics *topics = NULL;
    struct bus_settings *all = NULL;
    struct bus_setting_state setting;
    struct topic_settings settings = {0};
    int rc = bus_topics_fetch(o->link->bus, topic, &topics);
    if (rc == 0)
        rc = bus_settings_fetch(o->link->bus, topic, &all);
    for (size_t i = 0; rc == 0 && bus_settings_get(all, i, &setting) == 0; i++)
        topic_settings_inherit(&settings, setting.name, setting.value);
    if (rc == 0)
        rc = remote_create_topic(&o->producer, target, bus_topics_partitions(topics, 0), &settings);
    bus_settings_free(&all);
    bus_topics_free(&topics);
    if (rc < 0)
        return rc;
    trace(TRACE_INFO, "created topic %s at %s", target, o->link->address);
    return remote_count_partitions(&o->producer, target);
}

/*
 * Seeks to the position that the target has stored, or to the local one, `offset`, if that is
 * further: the target's may have expired, or the operator may have skipped records.
 */
static int
seek_stored(struct outbound *o, struct partition *p, const char *target, int64_t offset)
{
    struct bus_consumer *consumer = o->source.consumer;
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_t *stored = rd_kafka_topic_partition_list_add(list, target, p->index);
    rd_kafka_resp_err_t code = rd_kafka_committed(o->positions.client, list, CALL_TIMEOUT_MS);
    int rc = remote_code(code ? code : stored->err);
    char text[BUS_POSITION_BYTES] = "";
    if (rc == 0 && stored->metadata && stored->metadata_size < sizeof text)
        memcpy(text, stored->metadata, stored->metadata_size);
    rd_kafka_topic_partition_list_destroy(list);
    if (rc < 0)
        return err_prefix(rc, "cannot read the stored position");
    int64_t position = -1;
    rc = bus_position_restore(consumer, p->topic, p->index, text);
    if (rc == 0)
        bus_position(consumer, p->topic, p->index, &position);
    else if (rc != -BUS_ERR_INVALID_ARGUMENT && rc != -BUS_ERR_OFFSET_OUT_OF_RANGE)
        return rc;
    return position < offset ? bus_seek(consumer, p->topic, p->index, offset) : 0;
}

/* Sets p->target, and seeks to where forwarding continues: at or after `offset`. */
static int
open_target(struct outbound *o, struct partition *p, int64_t offset)
{
    char target[NAME_BYTES];
    snprintf(target, sizeof target, "%s%s", o->link->prefix, p->topic);
    int count = remote_count_partitions(&o->producer, target);
    if (count == 0)
        count = create_target(o, p->topic, target);
    if (count <= 0)
        return count < 0 ? count : err_set(BUS_ERR_INVALID_REQUEST, "the new topic is not ready");
    if (o->link->is_exactly_once && p->index >= count)
        return err_set(BUS_ERR_INVALID_PARTITIONS,
            "--exactly-once needs as many partitions as the source has, not %d: add some", count);
    int rc = o->link->is_exactly_once ? seek_stored(o, p, target, offset)
                                      : bus_seek(o->source.consumer, p->topic, p->index, offset);
    if (rc < 0)
        return rc;
    p->target.index = p->index % count;
    p->target.topic = rd_kafka_topic_new(o->producer.client, target, NULL);
    return p->target.topic ? 0 : remote_code(rd_kafka_last_error());
}

/* ---- rounds ---------------------------------------------------------------------------------- */

/*
 * Waits until the records of this round are durable here. The target would otherwise also get the
 * copies that their producers send after a power loss. A partition that fails misses some rounds.
 */
static int
flush_source(struct outbound *o)
{
    for (struct partition *p = o->source.partitions; p; p = p->hh.next) {
        int rc =
            p->sent_offset < 0 ? 0 : bus_position_flush(o->source.consumer, p->topic, p->index);
        if (rc < 0) {
            p->backoff_ms = backoff_next(p->backoff_ms, HOLD_MS_MIN, HOLD_MS_MAX);
            p->restore_ms = clock_mono_ms() + p->backoff_ms;
            return rc;
        }
    }
    return 0;
}

static int
commit_transaction(struct outbound *o)
{
    if (o->source.has_lost_sent)
        return err_set(BUS_ERR_WRONG_STATE, "a partition was revoked during a transaction");
    int rc = flush_source(o);
    if (rc < 0)
        return rc;
    rd_kafka_t *client = o->producer.client;
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    for (struct partition *p = o->source.partitions; p; p = p->hh.next) {
        if (p->sent_offset < 0)
            continue;
        rd_kafka_topic_partition_t *entry =
            rd_kafka_topic_partition_list_add(list, rd_kafka_topic_name(p->target.topic), p->index);
        entry->offset = p->sent_offset + 1;
        entry->metadata = rd_kafka_mem_calloc(client, 1, BUS_POSITION_BYTES);
        bus_position_save(o->source.consumer, p->topic, p->index, entry->metadata);
        entry->metadata_size = strlen(entry->metadata);
    }
    rd_kafka_consumer_group_metadata_t *group =
        rd_kafka_consumer_group_metadata(o->positions.client);
    rc = remote_error(rd_kafka_send_offsets_to_transaction(client, list, group, CALL_TIMEOUT_MS));
    rd_kafka_consumer_group_metadata_destroy(group);
    rd_kafka_topic_partition_list_destroy(list);
    if (rc == 0)
        rc = remote_error(rd_kafka_commit_transaction(client, CALL_TIMEOUT_MS));
    /* The target learns of a transaction only with its first record, so this cannot time out. */
    return rc < 0 ? rc : remote_error(rd_kafka_begin_transaction(client));
}

/* Commits what was sent. `excluded` is NULL, or a partition whose polled records are unsent. */
static int
commit(struct outbound *o, const struct partition *excluded)
{
    int rc = flush(o);
    if (rc == 0 && o->round_bytes > 0 && o->link->is_exactly_once)
        rc = commit_transaction(o);
    if (rc < 0)
        return rc;
    source_acknowledge(&o->source, excluded);
    o->round_bytes = 0;
    o->backoff_ms = 0;
    return 0;
}

static bool
is_from_target(const struct outbound *o, struct bus_record record)
{
    struct bus_record_header header;
    while (bus_record_next_header(&record, &header) > 0)
        if (header_names_origin(&header, o->producer.cluster_id))
            return true;
    return false;
}

static int
produce(struct outbound *o, struct partition *p, struct bus_record r)
{
    int64_t bytes = (int64_t)r.key_size + r.value_size + RECORD_OVERHEAD_BYTES;
    rd_kafka_t *client = o->producer.client;
    rd_kafka_headers_t *headers = rd_kafka_headers_new((size_t)r.header_count + 1);
    for (struct bus_record_header h; bus_record_next_header(&r, &h) > 0;) {
        rd_kafka_header_add(headers, h.key, (ssize_t)h.key_size, h.value, (ssize_t)h.value_size);
        bytes += (int64_t)(h.key_size + h.value_size);
    }
    rd_kafka_header_add(headers, ORIGIN_HEADER, -1, o->link->cluster_id, -1);
    p->sent_offset = r.offset;
    o->round_bytes += bytes;
    o->record_bytes_max = max_i64(o->record_bytes_max, bytes);
    void *tag = (void *)((uintptr_t)p->id << 32 | (uint32_t)r.offset);
    rd_kafka_resp_err_t code;
    int64_t waited_ms = 0;
    for (bool was_empty = false;; waited_ms += QUEUE_WAIT_MS) {
        code = rd_kafka_producev(client, RD_KAFKA_V_RKT(p->target.topic),
            RD_KAFKA_V_PARTITION(p->target.index), RD_KAFKA_V_MSGFLAGS(RD_KAFKA_MSG_F_COPY),
            RD_KAFKA_V_KEY(r.key, r.key_size), RD_KAFKA_V_VALUE((void *)r.value, r.value_size),
            RD_KAFKA_V_TIMESTAMP(r.timestamp_ms), RD_KAFKA_V_HEADERS(headers),
            RD_KAFKA_V_OPAQUE(tag), RD_KAFKA_V_END);
        if (!code)
            return 0;
        if (code != RD_KAFKA_RESP_ERR__QUEUE_FULL || was_empty || o->failure.code)
            break;
        if (waited_ms > o->timeout_ms)
            o->failure.code = RD_KAFKA_RESP_ERR__MSG_TIMED_OUT;
        rd_kafka_poll(client, QUEUE_WAIT_MS);
        was_empty = rd_kafka_outq_len(client) == 0;
    }
    rd_kafka_headers_destroy(headers);
    int rc = flush(o);
    if (rc < 0)
        return rc;
    rc = remote_code(code);
    if (code == RD_KAFKA_RESP_ERR__QUEUE_FULL)
        err_hint(rc, "the record is larger than queue.buffering.max.kbytes");
    reject_record(o, p, r.offset);
    return rc;
}

/*
 * Sends a record and waits for it. A partition's first one needs that: a broker takes any sequence
 * number from a producer that it does not know, so it could reject the first batch and accept the
 * second.
 */
static int
produce_alone(struct outbound *o, struct partition *p, const struct bus_record *record)
{
    /* If the record fails again, it should not take the records of other partitions with it. */
    int rc = record->offset == p->rejected_offset ? commit(o, p) : 0;
    if (rc == 0)
        rc = produce(o, p, *record);
    if (rc < 0)
        return rc;
    rc = flush(o);
    p->target.has_accepted = rc == 0;
    if (o->link->is_exactly_once && o->failure.code == RD_KAFKA_RESP_ERR__PURGE_QUEUE) {
        /* The partition could not join the transaction. This call fails, and says why. */
        remote_error(rd_kafka_commit_transaction(o->producer.client, 0));
        reject_record(o, p, record->offset);
    }
    return rc;
}

/* Forwards the records of one poll. The partition's position ends after the last one sent. */
static int
forward_records(struct outbound *o, const struct bus_record *records, int count)
{
    struct partition *p = source_find(&o->source, records->topic, records->partition);
    for (const struct bus_record *r = records; r < records + count; r++) {
        if (r->header_count > 0 && is_from_target(o, *r))
            continue;
        int rc = 0;
        /* The records before a rejected one are committed before it is sent again. */
        bool must_wait = r->offset == p->rejected_offset &&
                         (p->sent_offset >= 0 || clock_mono_ms() < p->retry_ms);
        if (must_wait) {
            p->target.has_accepted = false;
        } else if (!p->target.topic) {
            rc = open_target(o, p, r->offset);
            if (rc == 0)
                return 0;
            if (rc != -BUS_ERR_NETWORK_EXCEPTION) {
                reject_record(o, p, r->offset);
                rc = 0;
            }
        } else if (r->offset < p->suspect_end_offset) {
            /* Each takes a round trip, so the round must be able to end in between. */
            rc = produce_alone(o, p, r);
            if (rc == 0)
                return bus_seek(o->source.consumer, p->topic, p->index, r->offset + 1);
        } else {
            rc = p->target.has_accepted ? produce(o, p, *r) : produce_alone(o, p, r);
            if (rc == 0)
                continue;
        }
        source_hold(&o->source, p, r->offset);
        return rc;
    }
    return 0;
}

/* Like bus_poll(), but logs the errors that can pass, and fails only with INVALID_ARGUMENT. */
static int
poll_source(struct outbound *o, struct bus_record *records, int64_t max, int64_t timeout_ms)
{
    int rc = bus_poll(o->source.consumer, records, (int)max, (int)timeout_ms);
    if (rc == -BUS_ERR_INVALID_REGULAR_EXPRESSION)
        return -BUS_ERR_INVALID_ARGUMENT;
    if (rc < 0) {
        link_report(TRACE_ERROR, "cannot read: %s", err_text());
        link_sleep_until(clock_mono_ms() + 10);
    }
    return rc < 0 ? 0 : rc;
}

/* Returns the number of bytes that it has forwarded, at most INT32_MAX, or an error. */
static int
run_round(struct outbound *o)
{
    struct bus_record records[POLL_RECORDS];
    int64_t limit = min_i64(o->round_bytes_max, o->link->rate / (1000 / ROUND_MS));
    source_resume(&o->source);
    int64_t start_ms = clock_mono_ms(), left_ms = ROUND_MS;
    while (left_ms > 0 && o->round_bytes < limit && !link_is_stopping()) {
        int64_t room = o->record_bytes_max ? (limit - o->round_bytes) / o->record_bytes_max : 0;
        int rc = poll_source(o, records, min_i64(room + 1, POLL_RECORDS), left_ms);
        if (rc > 0)
            rc = forward_records(o, records, rc);
        if (rc < 0)
            return rc;
        left_ms = start_ms + ROUND_MS - clock_mono_ms();
    }
    int64_t bytes = o->round_bytes;
    int rc = commit(o, NULL);
    if (rc < 0)
        return rc;
    if (bytes > 0) {
        int64_t possible = bytes * ROUND_TARGET_MS / (clock_mono_ms() - start_ms + 1);
        o->round_bytes_max = max_i64(ROUND_BYTES_MIN, min_i64(possible, ROUND_BYTES_MAX));
    }
    link_sleep_until(start_ms + link_transfer_ms(o->link, bytes));
    return (int)min_i64(bytes, INT32_MAX);
}

/* ---- producers ------------------------------------------------------------------------------- */

/* Serves the group while nothing can be sent, so that it keeps its offsets and shows its lag. */
static int
wait_in_group(struct outbound *o, int64_t timeout_ms)
{
    struct bus_record record;
    int rc;
    while ((rc = poll_source(o, &record, 1, timeout_ms)) > 0)
        source_hold(
            &o->source, source_find(&o->source, record.topic, record.partition), record.offset);
    if (rc == 0)
        source_acknowledge(&o->source, NULL);
    return rc;
}

static int
connect_producer(struct outbound *o)
{
    rd_kafka_conf_t *conf;
    int rc = remote_configure(o->link, RD_KAFKA_PRODUCER, &conf);
    if (rc < 0)
        return rc;
    char text[32] = "";
    rd_kafka_conf_get(conf, "message.timeout.ms", text, &(size_t){sizeof text});
    o->timeout_ms = strtoll(text, NULL, 10);
    if (o->timeout_ms <= 0)
        o->timeout_ms = CALL_TIMEOUT_MS;
    /* If librdkafka applied the timeout, it could drop a record and still deliver the next. */
    if (!o->link->is_exactly_once)
        rd_kafka_conf_set(conf, "message.timeout.ms", "0", text, sizeof text);
    rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
    rd_kafka_conf_set_opaque(conf, o);
    rc = remote_open(&o->producer, RD_KAFKA_PRODUCER, conf);
    while (rc == 0 && !link_is_stopping() && (rc = wait_in_group(o, 0)) == 0)
        rc = remote_await(&o->producer, o->link);
    if (rc <= 0 || !o->link->is_exactly_once)
        return rc;
    /* This fences the previous producer and ends its transaction, so the positions are final. */
    rc = remote_error(rd_kafka_init_transactions(o->producer.client, CALL_TIMEOUT_MS));
    if (rc == 0)
        rc = remote_configure(o->link, RD_KAFKA_CONSUMER, &conf);
    if (rc == 0)
        rc = remote_open(&o->positions, RD_KAFKA_CONSUMER, conf);
    return rc < 0 ? rc : remote_error(rd_kafka_begin_transaction(o->producer.client));
}

/* Forwards until a stop or a failure. Returns 0, or INVALID_ARGUMENT if retrying cannot help. */
static int
run_producer(struct outbound *o)
{
    o->failure = (struct failure){0};
    o->round_bytes = 0;
    o->round_bytes_max = ROUND_BYTES_MIN;
    int rc = connect_producer(o);
    if (rc >= 0 && !link_is_stopping())
        trace(TRACE_INFO, "forwarding to %s", o->link->address);
    for (int previous = 0; rc >= 0 && !link_is_stopping(); previous = rc) {
        rc = run_round(o);
        if (o->positions.client)
            rd_kafka_poll(o->positions.client, 0);
        if (rc == 0 && previous > 0)
            link_release_memory();
    }
    bool is_final = rc == -BUS_ERR_INVALID_ARGUMENT;
    if (rc < 0 && !is_final)
        report_failure(o);
    source_abort(&o->source);
    remote_close(&o->positions);
    remote_close(&o->producer);
    link_release_memory();
    return is_final ? rc : 0;
}

int
outbound_run(const struct link *link)
{
    struct outbound o = {.link = link};
    int rc = source_open(&o.source, link);
    while (rc == 0 && !link_is_stopping()) {
        rc = run_producer(&o);
        /* Forwarders that have joined at the same moment fence each other, until one leaves. */
        if (rc == 0 && !link_is_stopping() && source_count_members(link) > 1) {
            source_close(&o.source);
            rc = source_open(&o.source, link);
        }
        o.backoff_ms = backoff_next(o.backoff_ms, RETRY_MS_MIN, RETRY_MS_MAX);
        int64_t retry_ms = clock_mono_ms() + o.backoff_ms;
        while (rc == 0 && !link_is_stopping() && clock_mono_ms() < retry_ms)
            rc = wait_in_group(&o, RETRY_MS_MIN);
    }
    char text[ERR_TEXT_BYTES_MAX];
    err_save(text, sizeof text);
    source_close(&o.source);
    return rc < 0 ? err_set((enum bus_err) - rc, "%s", text) : 0;
}
