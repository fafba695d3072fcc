/* SPDX-License-Identifier: Apache-2.0
 * --from. A round appends records to the local topics, and then their positions to a compacted
 * local topic, where no outage lets them expire. If anything fails, new clients start from there.
 *
 * A round is a transaction even without --exactly-once: otherwise, a record could pass an earlier
 * one that has failed.
 */
#include "forward/inbound.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "forward/remote.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* The metadata of our commits in the remote group. An operator's reset has none. */
static const char own_commit[] = "forwarded";

/* The last record that was forwarded from a remote partition. */
struct position {
    UT_hash_handle hh;
    int64_t offset; /* -1 if there is none */
    int64_t timestamp_ms;
    bool is_changed;          /* in this round */
    bool is_in_group;         /* the remote group is known to have had an offset */
    struct bus_topic *target; /* NULL before the first record */
    char key[];               /* "TOPIC-PARTITION" */
};

struct inbound {
    const struct link *link;
    struct remote consumer;
    struct bus_producer *producer;
    struct bus_topic *position_topic;
    struct position *positions;
    rd_kafka_topic_partition_list_t *round; /* the offsets to commit; NULL between rounds */
    int64_t round_start_ms, round_bytes;
    int64_t retry_ms; /* when to start again for a paused partition; INT64_MAX if there is none */
    int64_t backoff_ms;
    int rebalance_rc;
};

/* ---- positions ------------------------------------------------------------------------------- */

/* Finds or adds a position. Returns NULL if out of memory. */
static struct position *
position_by_key(struct inbound *in, const void *key, unsigned bytes)
{
    struct position *p;
    HASH_FIND(hh, in->positions, key, bytes, p);
    if (p || !(p = calloc(1, sizeof *p + bytes + 1)))
        return p;
    memcpy(p->key, key, bytes);
    p->offset = -1;
    HASH_ADD_KEYPTR(hh, in->positions, p->key, bytes, p);
    if (hash_added(&p->hh))
        return p;
    free(p);
    return NULL;
}

static struct position *
position_of(struct inbound *in, const char *topic, int32_t partition)
{
    char key[NAME_BYTES];
    snprintf(key, sizeof key, "%s-%d", topic, partition);
    return position_by_key(in, key, (unsigned)strlen(key));
}

static void
free_positions(struct inbound *in)
{
    while (in->positions) {
        struct position *p = in->positions;
        HASH_DEL(in->positions, p);
        free(p);
    }
}

static int
parse_position(struct inbound *in, const struct bus_record *record)
{
    char text[64] = "";
    if (record->value && record->value_size < sizeof text)
        memcpy(text, record->value, record->value_size);
    struct position *p = position_by_key(in, record->key ? record->key : "", record->key_size);
    if (!p)
        return err_no_memory();
    if (sscanf(text, "%18" SCNd64 " %" SCNd64, &p->offset, &p->timestamp_ms) != 2 || p->offset < 0)
        p->offset = -1;
    return 0;
}

static int
load_positions(struct inbound *in)
{
    const char *topic = in->link->name;
    const struct bus_assignment all = {.topic = topic, .offset = BUS_OFFSET_BEGINNING};
    struct bus_config *config;
    struct bus_consumer *reader = NULL;
    int64_t position, end = 0, deadline_ms = clock_mono_ms() + CALL_TIMEOUT_MS;
    int rc = link_config((const char *[]){"isolation.level", "read_committed", NULL}, &config);
    if (rc == 0)
        rc = bus_consumer_open(in->link->bus, config, &reader);
    if (rc == 0)
        rc = bus_assign(reader, &all, 1);
    /* Not the stable end: the result of the previous forwarder's last transaction counts. */
    if (rc == 0)
        rc = bus_offset_find(in->link->bus, topic, 0, BUS_OFFSET_END, &end, NULL);
    while (rc == 0 && (rc = bus_position(reader, topic, 0, &position)) == 0 && position < end) {
        struct bus_record record;
        rc = bus_poll(reader, &record, 1, 50);
        if (rc > 0)
            rc = parse_position(in, &record);
        else if (rc == 0 && clock_mono_ms() > deadline_ms)
            rc = err_set(BUS_ERR_TIMED_OUT, "cannot read topic %s to its end", topic);
    }
    bus_consumer_close(&reader);
    bus_config_free(&config);
    return rc;
}

static struct bus_header
origin_header(const struct inbound *in)
{
    const char *id = in->consumer.cluster_id;
    return (struct bus_header){ORIGIN_HEADER, id, strlen(id)};
}

static void
on_commit(rd_kafka_t *client, rd_kafka_resp_err_t code, rd_kafka_topic_partition_list_t *list,
    void *context)
{
    (void)client;
    for (int i = 0; !code && list && i < list->cnt; i++) {
        struct position *p = position_of(context, list->elems[i].topic, list->elems[i].partition);
        if (p && !list->elems[i].err)
            p->is_in_group = true;
    }
}

/*
 * Reads the group's offsets into `list`, and fails if the deletion of a topic has removed one. A
 * recreated topic needs a new client: librdkafka keeps its fetch offset, and version 2.8 can no
 * longer find the topic's leaders.
 */
static int
fetch_group_offsets(struct inbound *in, rd_kafka_topic_partition_list_t *list)
{
    int rc = remote_code(rd_kafka_committed(in->consumer.client, list, CALL_TIMEOUT_MS));
    for (int i = 0; rc == 0 && i < list->cnt; i++) {
        const struct position *p = position_of(in, list->elems[i].topic, list->elems[i].partition);
        if (p && p->is_in_group && list->elems[i].offset < 0)
            rc = err_set(BUS_ERR_WRONG_STATE, "%s or its committed offset was deleted", p->key);
    }
    return rc;
}

static int
begin_round(struct inbound *in)
{
    int64_t start_ms = clock_mono_ms();
    rd_kafka_topic_partition_list_t *list = NULL;
    int rc = remote_code(rd_kafka_assignment(in->consumer.client, &list));
    if (rc < 0)
        return rc;
    rc = fetch_group_offsets(in, list);
    rd_kafka_topic_partition_list_destroy(list);
    in->round_start_ms += clock_mono_ms() - start_ms; /* a round trip may outlast ROUND_MS */
    if (rc == 0)
        rc = bus_transaction_begin(in->producer);
    if (rc == 0)
        in->round = rd_kafka_topic_partition_list_new(1);
    return rc;
}

static int
commit_round(struct inbound *in)
{
    if (!in->round)
        return 0;
    const struct bus_header origin = origin_header(in); /* so that --to does not send them back */
    int rc = bus_flush(in->producer, CALL_TIMEOUT_MS);
    for (struct position *p = in->positions; p && rc == 0; p = p->hh.next) {
        if (!p->is_changed)
            continue;
        char text[64];
        snprintf(text, sizeof text, "%" PRId64 " %" PRId64, p->offset, p->timestamp_ms);
        const struct bus_message message = {.has_partition = true,
            .key = p->key,
            .key_size = strlen(p->key),
            .value = text,
            .value_size = strlen(text),
            .headers = &origin,
            .header_count = 1};
        rc = bus_send_async(in->position_topic, &message);
        p->is_changed = false;
    }
    if (rc == 0)
        rc = bus_transaction_commit(in->producer, NULL, CALL_TIMEOUT_MS);
    /* The remote group does not decide where to continue, so this commit may fail. */
    if (rc == 0 && in->round->cnt > 0)
        rd_kafka_commit(in->consumer.client, in->round, true);
    if (rc == 0 && in->retry_ms == INT64_MAX)
        in->backoff_ms = 0;
    rd_kafka_topic_partition_list_destroy(in->round);
    in->round = NULL;
    return rc;
}

/* ---- assignments ----------------------------------------------------------------------------- */

/* Creates a local topic, and opens it. */
static int
create_topic(struct inbound *in, const char *name, int32_t partitions,
    const struct topic_settings *settings, struct bus_topic **topic)
{
    int rc = bus_topic_create(in->link->bus, name, partitions, settings->items, settings->count);
    if (rc < 0 && rc != -BUS_ERR_TOPIC_ALREADY_EXISTS)
        return err_prefix(rc, "cannot create the local topic %s", name);
    return bus_producer_topic(in->producer, name, topic);
}

/* This fences the previous forwarder of the link. */
static int
open_producer(struct inbound *in)
{
    static const struct topic_settings compacted = {
        .items = {{"cleanup.policy", "compact"}, {"segment.bytes", "1048576"}}, .count = 2};
    const struct link *link = in->link;
    const char *const settings[] = {"linger.ms", "5", "transactional.id", link->name, NULL};
    struct bus_config *config;
    int rc = link_config(settings, &config);
    if (rc == 0)
        rc = bus_producer_open(link->bus, config, &in->producer);
    bus_config_free(&config);
    if (rc == 0)
        rc = bus_producer_topic(in->producer, link->name, &in->position_topic);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = create_topic(in, link->name, 1, &compacted, &in->position_topic);
    if (rc == 0)
        rc = bus_transaction_init(in->producer, CALL_TIMEOUT_MS);
    return rc;
}

static void
restart_partition(struct position *p)
{
    trace(TRACE_WARNING, "%s was recreated or truncated: forwarding it from its beginning", p->key);
    p->offset = -1;
}

/* Replaces the remote group's offset in `entry` with the offset at which to start. */
static int
choose_offset(struct inbound *in, rd_kafka_topic_partition_t *entry)
{
    struct position *p = position_of(in, entry->topic, entry->partition);
    if (!p)
        return err_no_memory();
    p->is_in_group = entry->offset >= 0;
    int64_t start, end;
    int rc = remote_code(rd_kafka_query_watermark_offsets(
        in->consumer.client, entry->topic, entry->partition, &start, &end, CALL_TIMEOUT_MS));
    if (rc < 0)
        return err_prefix(rc, "%s", p->key);
    int64_t next = p->offset + 1;
    if (next > end) {
        restart_partition(p);
        entry->offset = start;
        return 0;
    }
    /* Our own commit is further if the local cluster has lost records, as in a restore. */
    bool is_own = entry->metadata_size == strlen(own_commit) &&
                  memcmp(entry->metadata, own_commit, entry->metadata_size) == 0;
    bool skips = !is_own && entry->offset > next && entry->offset <= end;
    if (skips)
        next = entry->offset;
    if (next > 0 && next < start)
        link_report_skipped(entry->topic, entry->partition, next, start);
    /* The last record is read again, to see whether this is still the same log. */
    entry->offset = max_i64(start, skips ? next : p->offset);
    return 0;
}

static int
assign(struct inbound *in, rd_kafka_topic_partition_list_t *list)
{
    int rc = fetch_group_offsets(in, list);
    if (rc < 0)
        return rc;
    /* If a source has gained partitions, its target may have too. A new producer sees them. */
    if (in->producer)
        bus_producer_close(&in->producer, 0);
    free_positions(in);
    rc = open_producer(in);
    if (rc == 0)
        rc = load_positions(in);
    for (int i = 0; rc == 0 && i < list->cnt; i++)
        rc = choose_offset(in, &list->elems[i]);
    return rc;
}

static void
on_rebalance(rd_kafka_t *client, rd_kafka_resp_err_t event, rd_kafka_topic_partition_list_t *list,
    void *context)
{
    struct inbound *in = context;
    bool assigns = event == RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS && list->cnt > 0;
    if (in->rebalance_rc == 0)
        in->rebalance_rc = assigns ? assign(in, list) : commit_round(in);
    rd_kafka_assign(client, assigns && in->rebalance_rc == 0 ? list : NULL);
    rd_kafka_yield(client);
}

/* ---- records --------------------------------------------------------------------------------- */

static int
open_target(struct inbound *in, const char *topic, struct bus_topic **target)
{
    char name[NAME_BYTES];
    snprintf(name, sizeof name, "%s%s", in->link->prefix, topic);
    int rc = bus_producer_topic(in->producer, name, target);
    if (rc != -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return rc;
    struct topic_settings settings = {0};
    rc = remote_describe_topic(&in->consumer, topic, &settings);
    if (rc == 0)
        rc = remote_count_partitions(&in->consumer, topic);
    return rc < 0 ? rc : create_topic(in, name, rc, &settings, target);
}

/* Appends a record to its target, unless it came from the local cluster. */
static int
append(struct inbound *in, struct position *p, const rd_kafka_message_t *m)
{
    rd_kafka_headers_t *all = NULL;
    rd_kafka_resp_err_t code = rd_kafka_message_headers(m, &all);
    if (code && code != RD_KAFKA_RESP_ERR__NOENT)
        return remote_code(code);
    size_t count = code ? 0 : rd_kafka_header_cnt(all);
    struct bus_header *headers = calloc(count + 1, sizeof *headers);
    if (!headers)
        return err_no_memory();
    bool is_loop = false;
    for (size_t i = 0; i < count; i++) {
        struct bus_header *h = &headers[i];
        rd_kafka_header_get_all(all, i, &h->key, &h->value, &h->value_size);
        const struct bus_record_header header = {h->key, strlen(h->key), h->value, h->value_size};
        is_loop |= header_names_origin(&header, in->link->cluster_id);
        in->round_bytes += (int64_t)(header.key_size + header.value_size);
    }
    headers[count] = origin_header(in);
    in->round_bytes += (int64_t)(m->key_len + m->len);
    int rc = is_loop || p->target ? 0 : open_target(in, rd_kafka_topic_name(m->rkt), &p->target);
    if (rc == 0 && !is_loop) {
        const struct bus_message message = {.has_partition = true,
            .partition = m->partition % bus_topic_partitions(p->target),
            .has_timestamp = true,
            .timestamp_ms = rd_kafka_message_timestamp(m, NULL),
            .key = m->key,
            .key_size = m->key_len,
            .value = m->payload,
            .value_size = m->len,
            .headers = headers,
            .header_count = count + 1};
        rc = bus_send_async(p->target, &message);
    }
    free(headers);
    return rc;
}

/* Logs err_text(), and pauses the partition of a record, so that the other partitions continue. */
static int
reject_record(struct inbound *in, const rd_kafka_message_t *m)
{
    const char *topic = rd_kafka_topic_name(m->rkt);
    link_report(TRACE_ERROR, "%s-%d waits at offset %" PRId64 ": %s", topic, m->partition,
        m->offset, err_text());
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_t *entry =
        rd_kafka_topic_partition_list_add(list, topic, m->partition);
    rd_kafka_resp_err_t code = rd_kafka_pause_partitions(in->consumer.client, list);
    int rc = remote_code(code ? code : entry->err);
    rd_kafka_topic_partition_list_destroy(list);
    in->retry_ms = min_i64(in->retry_ms, clock_mono_ms() + 4 * in->backoff_ms + ROUND_MS);
    return rc;
}

static int
forward_record(struct inbound *in, const rd_kafka_message_t *m)
{
    const char *topic = rd_kafka_topic_name(m->rkt);
    int64_t timestamp_ms = rd_kafka_message_timestamp(m, NULL);
    struct position *p = position_of(in, topic, m->partition);
    if (!p)
        return err_no_memory();
    if (m->offset == p->offset && timestamp_ms == p->timestamp_ms)
        return 0;
    if (m->offset == p->offset) {
        restart_partition(p);
        return remote_code(
            rd_kafka_seek(m->rkt, m->partition, RD_KAFKA_OFFSET_BEGINNING, CALL_TIMEOUT_MS));
    }
    int rc = in->round ? 0 : begin_round(in);
    if (rc < 0)
        return rc;
    if (append(in, p, m) < 0)
        return reject_record(in, m);
    if (!p->is_changed) {
        rd_kafka_topic_partition_t *entry =
            rd_kafka_topic_partition_list_add(in->round, topic, m->partition);
        entry->metadata = rd_kafka_mem_malloc(in->consumer.client, sizeof own_commit);
        entry->metadata_size = strlen(own_commit);
        memcpy(entry->metadata, own_commit, sizeof own_commit);
    }
    rd_kafka_topic_partition_list_set_offset(in->round, topic, m->partition, m->offset + 1);
    p->offset = m->offset;
    p->timestamp_ms = timestamp_ms;
    p->is_changed = true;
    return 0;
}

static int
handle_error(struct inbound *in, const rd_kafka_message_t *m)
{
    /* librdkafka would continue after the batch that it cannot decode. */
    if (m->rkt &&
        (m->err == RD_KAFKA_RESP_ERR__BAD_MSG || m->err == RD_KAFKA_RESP_ERR__BAD_COMPRESSION ||
            m->err == RD_KAFKA_RESP_ERR__NOT_IMPLEMENTED)) {
        err_set(BUS_ERR_CORRUPT_MESSAGE, "%s", rd_kafka_message_errstr(m));
        return reject_record(in, m);
    }
    /* librdkafka recovers from the other errors, such as a missing topic or right. */
    if (m->err < 0 && m->err != RD_KAFKA_RESP_ERR__PARTITION_EOF)
        return err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", rd_kafka_message_errstr(m));
    if (m->err > 0)
        link_report(TRACE_ERROR, "cannot read: %s", rd_kafka_message_errstr(m));
    return 0;
}

static int
run_round(struct inbound *in)
{
    int64_t left_ms = ROUND_MS, previous_bytes = in->round_bytes;
    int rc = 0;
    in->round_start_ms = clock_mono_ms();
    in->round_bytes = 0;
    while (rc == 0 && left_ms > 0 && link_transfer_ms(in->link, in->round_bytes) < ROUND_MS) {
        rd_kafka_message_t *m = rd_kafka_consumer_poll(in->consumer.client, (int)left_ms);
        rc = in->rebalance_rc;
        if (m && rc == 0)
            rc = m->err ? handle_error(in, m) : forward_record(in, m);
        if (m)
            rd_kafka_message_destroy(m);
        left_ms = in->round_start_ms + ROUND_MS - clock_mono_ms();
    }
    rd_kafka_poll(in->consumer.client, 0);
    if (rc == 0)
        rc = commit_round(in);
    if (previous_bytes > 0 && in->round_bytes == 0)
        link_release_memory();
    link_sleep_until(in->round_start_ms + link_transfer_ms(in->link, in->round_bytes));
    return rc;
}

/* ---- clients --------------------------------------------------------------------------------- */

static int
subscribe(struct inbound *in)
{
    rd_kafka_conf_t *conf;
    int rc = remote_configure(in->link, RD_KAFKA_CONSUMER, &conf);
    if (rc < 0)
        return rc;
    rd_kafka_conf_set_rebalance_cb(conf, on_rebalance);
    rd_kafka_conf_set_offset_commit_cb(conf, on_commit);
    rd_kafka_conf_set_opaque(conf, in);
    rc = remote_open(&in->consumer, RD_KAFKA_CONSUMER, conf);
    while (rc == 0 && !link_is_stopping())
        rc = remote_await(&in->consumer, in->link);
    if (rc <= 0)
        return rc;
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    for (size_t i = 0; i < in->link->topic_count; i++)
        rd_kafka_topic_partition_list_add(list, in->link->topics[i], RD_KAFKA_PARTITION_UA);
    rd_kafka_resp_err_t code = rd_kafka_subscribe(in->consumer.client, list);
    rd_kafka_topic_partition_list_destroy(list);
    if (code == RD_KAFKA_RESP_ERR__INVALID_ARG)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "a topic or a pattern is invalid or repeated");
    trace(TRACE_INFO, "forwarding from %s", in->link->address);
    return remote_code(code);
}

static void
close_clients(struct inbound *in)
{
    in->rebalance_rc = -BUS_ERR_WRONG_STATE; /* leaving the group must commit nothing */
    if (in->producer)
        bus_producer_close(&in->producer, 0);
    if (*in->consumer.cluster_id)
        rd_kafka_consumer_close(in->consumer.client);
    if (in->round)
        rd_kafka_topic_partition_list_destroy(in->round);
    remote_close(&in->consumer);
    free_positions(in);
}

int
inbound_run(const struct link *link)
{
    for (int64_t backoff_ms = 0; !link_is_stopping();) {
        struct inbound in = {.link = link, .retry_ms = INT64_MAX, .backoff_ms = backoff_ms};
        int rc = subscribe(&in);
        bool is_final = rc == -BUS_ERR_INVALID_ARGUMENT;
        while (rc == 0 && !link_is_stopping() && clock_mono_ms() < in.retry_ms)
            rc = run_round(&in);
        if (rc < 0 && !is_final)
            link_report(
                TRACE_ERROR, "cannot forward from %s, retrying: %s", link->address, err_text());
        close_clients(&in);
        if (is_final)
            return rc;
        backoff_ms = backoff_next(in.backoff_ms, RETRY_MS_MIN, RETRY_MS_MAX);
        if (rc < 0)
            link_sleep_until(clock_mono_ms() + backoff_ms);
    }
    return 0;
}
