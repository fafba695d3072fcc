/* SPDX-License-Identifier: Apache-2.0
 * The remote cluster; see remote.h and docs/design/forwarding.md.
 *
 * Within a session, the link is in one of three states:
 *
 *     connecting  link->remote_id is "". No record is read, since loops are recognized by that id.
 *     connected   The id is known, and link->outage is "". A probe is sent now and then.
 *     outage      A request for metadata has failed. Probes continue, and any response ends it.
 *
 * The id never changes within a session. A new session, with new clients, follows if another
 * cluster responds, a login is rejected, an outage lasts too long, or a file of the settings or
 * the credentials changes. An outage outlasts its session, so a connecting link may have one too.
 */
#include "forward/remote.h"

#include "base/hash.h"
#include "record/crc32c.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum {
    RESPONSE_MS = 7000,
    TRANSFER_MS = 1200,
    ROUND_TRIPS = 8, /* added to both; a new connection with TLS and SASL needs as many */
    ROUND_TRIP_MS_MAX = 2000,
    CALL_MS_MAX = 60000,
    FILES_CHECK_MS = 1000,
    PROBE_MS_MIN = 5000,
    BURST_BYTES = 32768, /* above --rate, for the handshakes */
    ROUTES = 509,
};

static const char *const file_settings[] = {"ssl.ca.location", "ssl.certificate.location",
    "ssl.key.location", "ssl.keystore.location", "ssl.crl.location"};

struct remote {
    struct kafka *control;
    int64_t opened_ms, called_ms;
    int64_t refresh_ms, silence_ms, linger_ms; /* from the settings */
    int64_t round_trip_ms;                     /* of the fastest call, or -1 */
    int64_t slow_ms;                           /* twice the time of the last call */
    bool needs_probe, must_reconnect;
    int64_t progress_bytes, progress_ms;
    char *paths[sizeof file_settings / sizeof *file_settings];
    uint64_t files_hash;
    int64_t files_checked_ms;
    uint32_t routes[ROUTES]; /* a cache of those for which the id was confirmed */
    uint32_t socket_changes; /* at that time */
};

/* ---- the speed of the link ------------------------------------------------------------------- */

int
remote_response_ms(const struct link *link)
{
    return (int)(RESPONSE_MS + ROUND_TRIPS * max_i64(link->remote->round_trip_ms, 0));
}

int
remote_transfer_ms(const struct link *link)
{
    return remote_response_ms(link) - RESPONSE_MS + TRANSFER_MS;
}

int
remote_query_ms(const struct link *link)
{
    return (int)min_i64(remote_transfer_ms(link) + link->remote->slow_ms, remote_response_ms(link));
}

int64_t
remote_refresh_ms(const struct link *link)
{
    return link->remote->refresh_ms;
}

int
remote_silence_ms(const struct link *link)
{
    return (int)link->remote->silence_ms;
}

int64_t
remote_linger_ms(const struct link *link)
{
    /* Both links of a gateway usually share their settings, and commands must not be delayed. */
    return link->is_inbound ? 0 : link->remote->linger_ms;
}

bool
remote_exceeds_rate(struct link *link)
{
    if (link->rate == 0)
        return false;

    /* Allowance that was not used lapses, except for one burst. */
    int64_t now_ms = clock_mono_ms(), bytes = kafka_bytes(NULL);
    int64_t gained = link->rate * min_i64(now_ms - link->allowed_ms, CALL_MS_MAX) / 1000;
    link->allowed_bytes =
        min_i64(link->allowed_bytes + gained, bytes + BURST_BYTES + link->rate / 10);
    link->allowed_ms = now_ms;
    return bytes > link->allowed_bytes;
}

/* ---- the client for requests ----------------------------------------------------------------- */

static int
configure_control(const struct link *link, rd_kafka_conf_t **conf)
{
    char id[NAME_BYTES];
    const char *const defaults[] = {"group.id", kafka_default_id(link, id), "message.timeout.ms",
        "60000", "topic.metadata.refresh.interval.ms", "60000", "linger.ms", "0", NULL};
    return kafka_configure(link, defaults, link->is_inbound ? NULL : KAFKA_NO_GROUP, conf);
}

static void
close_control(struct remote *r)
{
    if (r->control)
        kafka_close(r->control);
    free(r->control);
}

/* Replaces the client for requests. Keeps the old one if the new one cannot be created. */
static int
replace_control(struct link *link, rd_kafka_conf_t *conf)
{
    struct kafka *k = link_alloc(1, sizeof *k);
    int rc = kafka_open(k, link, RD_KAFKA_CONSUMER, conf);
    if (rc < 0) {
        free(k);
        return rc;
    }

    close_control(link->remote);
    link->remote->control = k;
    return 0;
}

rd_kafka_t *
remote_client(const struct link *link)
{
    return link->remote->control->client;
}

void
remote_record_contact(struct link *link)
{
    if (*link->outage)
        trace(TRACE_INFO, "%s responds again", link->address);
    link->contact_ms = clock_mono_ms();
    link->outage[0] = '\0';
    link->needs_operator = false;
}

static void
record_outage(struct link *link)
{
    const struct kafka *k = link->remote->control;

    /* Each change of the text is a report that busd writes to its disk, so keep the first cause.
     * Only a rejected login or certificate replaces it, because an operator must act on that. */
    if (*link->outage && (link->needs_operator || !k->is_rejected))
        return;

    snprintf(link->outage, sizeof link->outage, "cannot connect to %.100s: %.380s", link->address,
        *k->error
            ? k->error
            : "no response: check the network, the address, and the settings for TLS and SASL");
    link->needs_operator = k->is_rejected;
    trace(TRACE_ERROR, "%s", link->outage);
}

static int
call_timeout_ms(const struct link *link)
{
    const struct remote *r = link->remote;
    return (int)min_i64(remote_response_ms(link) + r->slow_ms, r->silence_ms);
}

/*
 * Keeps the cluster's brokers as further bootstrap addresses. A new client can then connect even
 * while the brokers of the link's own address are down.
 */
static void
remember_brokers(struct link *link, const struct rd_kafka_metadata *metadata)
{
    size_t at = 0;
    for (int i = 0; metadata->broker_cnt > 1 && i < metadata->broker_cnt; i++) {
        const struct rd_kafka_metadata_broker *b = &metadata->brokers[i];
        size_t room = sizeof link->brokers - at;
        size_t length = (size_t)snprintf(link->brokers + at, room,
            strchr(b->host, ':') ? ",[%s]:%d" : ",%s:%d", b->host, b->port);
        if (length >= room)
            break;
        at += length;
    }
    link->brokers[at] = '\0';
}

/*
 * Requests the metadata of all topics, of `only`, or else of the topics that have a handle. The
 * result also measures the round trip, and begins or ends an outage.
 */
static int
request_metadata(struct link *link, bool lists_all, rd_kafka_topic_t *only,
    const struct rd_kafka_metadata **metadata)
{
    struct remote *r = link->remote;
    int64_t start_ms = clock_mono_ms();
    rd_kafka_resp_err_t code =
        rd_kafka_metadata(r->control->client, lists_all, only, metadata, call_timeout_ms(link));
    kafka_release_topics(r->control);
    rd_kafka_poll(r->control->client, 0);

    r->called_ms = clock_mono_ms();
    r->slow_ms = 2 * (r->called_ms - start_ms);
    r->needs_probe = false;

    if (!code) {
        if (r->round_trip_ms < 0 || r->called_ms - start_ms < r->round_trip_ms)
            r->round_trip_ms = min_i64(r->called_ms - start_ms, ROUND_TRIP_MS_MAX);
        r->control->error[0] = '\0';
        r->control->is_rejected = false;
        remote_record_contact(link);
        remember_brokers(link, *metadata);
        return 0;
    }

    record_outage(link);
    r->must_reconnect |= r->control->is_rejected;

    /* The cluster may be sound, and only this connection or its broker broken. A new client lets
     * the next request take another way. */
    rd_kafka_conf_t *conf;
    if (configure_control(link, &conf) == 0)
        replace_control(link, conf);
    return err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", link->outage);
}

/* Once a request has named a missing topic, librdkafka queries that topic every second. A target
 * is created only for its first record, so a probe must not name it before then. */
static bool
may_probe(const struct link *link, const struct topic *t)
{
    if (link->is_inbound || t->target_partitions > 0)
        return true;

    for (int32_t i = 0; i < t->capacity; i++) {
        const struct partition *p = t->partitions[i];
        if (p && (p->first || p->target_end > 0))
            return true;
    }
    return false;
}

static bool
probe(struct link *link)
{
    const struct rd_kafka_metadata *metadata;

    /* Without a topic, librdkafka would request all cached ones, and allow their creation. So name
     * the topic with the smallest response, or list all topics if none may be named. */
    const struct topic *smallest = NULL;
    for (const struct topic *t = link->topics; t; t = t->hh.next)
        if (may_probe(link, t) && (!smallest || t->capacity < smallest->capacity))
            smallest = t;

    rd_kafka_topic_t *only = NULL;
    if (smallest) {
        const char *name = link->is_inbound ? smallest->name : smallest->target;
        only = kafka_topic(link->remote->control, name);
    }

    if (request_metadata(link, !only, only, &metadata) < 0)
        return false;
    rd_kafka_metadata_destroy(metadata);
    return true;
}

/* ---- connecting again ------------------------------------------------------------------------ */

/* Extends a hash with the attributes that show a change of the file. Ignores a missing file. */
static uint64_t
hash_file(uint64_t previous, const char *path)
{
    struct stat st;
    if (!path || stat(path, &st) < 0 || !S_ISREG(st.st_mode))
        return previous;
    const uint64_t parts[] = {previous, st.st_ino, (uint64_t)st.st_size,
        (uint64_t)st.st_ctim.tv_sec, (uint64_t)st.st_ctim.tv_nsec};
    return hash_bytes(parts, sizeof parts);
}

static uint64_t
hash_credentials(const struct remote *r, uint64_t hash)
{
    for (size_t i = 0; i < sizeof r->paths / sizeof *r->paths; i++)
        hash = hash_file(hash, r->paths[i]);
    return hash;
}

int
remote_open(struct link *link)
{
    struct remote *r = link->remote = link_alloc(1, sizeof *r);
    uint64_t hash = hash_file(0, link->properties); /* before the file is read */
    rd_kafka_conf_t *conf;
    int rc = configure_control(link, &conf);
    if (rc < 0)
        return rc;

    for (size_t i = 0; i < sizeof r->paths / sizeof *r->paths; i++) {
        char path[PATH_MAX] = "";
        rd_kafka_conf_get(conf, file_settings[i], path, &(size_t){sizeof path});
        link_check_memory((r->paths[i] = strdup(path)) != NULL);
    }
    r->files_hash = hash_credentials(r, hash);

    r->opened_ms = r->called_ms = clock_mono_ms();
    r->round_trip_ms = -1;

    r->refresh_ms = kafka_get(conf, "topic.metadata.refresh.interval.ms");
    r->silence_ms = kafka_get(conf, "message.timeout.ms");
    r->linger_ms = kafka_get(conf, "linger.ms");
    r->refresh_ms = r->refresh_ms > 0 ? r->refresh_ms : CALL_MS_MAX;
    r->silence_ms = r->silence_ms > 0 ? min_i64(r->silence_ms, TRANSFER_MS_MAX) : CALL_MS_MAX;

    return replace_control(link, conf);
}

void
remote_close(struct link *link)
{
    struct remote *r = link->remote;
    if (!r)
        return;
    close_control(r);
    for (size_t i = 0; i < sizeof r->paths / sizeof *r->paths; i++)
        free(r->paths[i]);
    free(r);
    link->remote = NULL;
    link->remote_id[0] = '\0';
}

/*
 * Runs a client's callbacks, and checks which cluster it has reached. librdkafka silently continues
 * with a new cluster at the same address. With the old id, we would not recognize that cluster's
 * own records, and would send them back to it.
 */
static void
serve_client(struct link *link, struct kafka *k)
{
    char id[sizeof link->remote_id];
    rd_kafka_poll(k->client, 0);
    if (*link->remote_id && kafka_find_cluster(k, id, sizeof id) &&
        strcmp(id, link->remote_id) != 0) {
        trace(TRACE_WARNING, "%s is now another cluster: connecting again", link->address);
        link->remote->must_reconnect = true;
    }
}

void
remote_poll(struct link *link, struct kafka *k)
{
    serve_client(link, k);
    link->remote->needs_probe |= *k->error != '\0';
    k->error[0] = '\0';
}

void
remote_check_connections(struct link *link)
{
    struct remote *r = link->remote;
    uint32_t changes = kafka_socket_changes();
    if (changes != r->socket_changes)
        memset(r->routes, 0, sizeof r->routes);
    r->socket_changes = changes;
}

bool
remote_confirm_id(struct link *link, const struct partition *p)
{
    struct remote *r = link->remote;

    /* Find a record whose route has not been confirmed since the connections last changed. */
    const struct queued_record *record = p->first;
    while (record && (record->route == 0 || r->routes[record->route % ROUTES] == record->route))
        record = record->next;

    /* The probe makes the client learn the current id, which serve_client() compares with ours.
     * During an outage, the records wait for the probes of remote_serve() instead. */
    if (record && !r->must_reconnect) {
        if (*link->outage || !probe(link))
            return false;
        serve_client(link, r->control);
        for (; record; record = record->next)
            r->routes[record->route % ROUTES] = record->route;
    }
    return !r->must_reconnect;
}

/*
 * Reports the partitions whose position was reached with another remote cluster. The new one may be
 * a restored copy, whose records carry the old id or are missing.
 */
static void
compare_stored_id(struct link *link)
{
    uint32_t hash = crc32c_extend(0, link->remote_id, strlen(link->remote_id)) | 1;
    for (struct partition *p = link->partitions; p; p = p->next) {
        if (p->remote_hash == hash || !partition_exists(p))
            continue;

        if (p->remote_hash != 0) {
            partition_record_incident(p, INCIDENT_CLUSTER_REPLACED);
            p->target_end = 0;
        }
        p->remote_hash = hash;
        p->is_dirty = true;
    }
}

/* Checks whether the session's first connection has been made. Returns like remote_serve(). */
static int
await_cluster(struct link *link)
{
    struct remote *r = link->remote;
    rd_kafka_poll(r->control->client, 0);
    kafka_find_cluster(r->control, link->remote_id, sizeof link->remote_id);
    if (strcmp(link->remote_id, link->local_id) == 0)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "%s is the local cluster: name another one", link->address);

    if (*link->remote_id) {
        remote_record_contact(link);
        trace(TRACE_INFO, "forwarding %s %s", link->is_inbound ? "from" : "to", link->address);
        return 0;
    }

    bool is_late = clock_mono_ms() - r->opened_ms >= max_i64(r->silence_ms, RESPONSE_MS);
    if (*r->control->error || is_late)
        record_outage(link);
    return is_late || r->control->is_rejected ? REMOTE_RECONNECT : 0;
}

/*
 * Returns true if an outage has lasted so long that all clients must be replaced. One large
 * transfer can keep every response out of a slow link, and replacing the clients would abort it. So
 * traffic counts as contact, but only up to TRANSFER_MS_MAX.
 */
static bool
has_lost_contact(const struct link *link, int64_t now_ms)
{
    struct remote *r = link->remote;
    int64_t bytes = kafka_bytes(NULL);
    if (bytes - r->progress_bytes >= BURST_BYTES) {
        r->progress_bytes = bytes;
        r->progress_ms = now_ms;
    }

    return *link->outage && (now_ms - max_i64(link->contact_ms, r->progress_ms) >= r->silence_ms ||
                                now_ms - link->contact_ms >= TRANSFER_MS_MAX);
}

/* Returns the time without any call after which the cluster is probed. */
static int64_t
probe_interval_ms(const struct link *link)
{
    const struct remote *r = link->remote;

    if (*link->outage)
        return RETRY_MS_MIN;
    if (r->needs_probe || *r->control->error)
        return PROBE_MS_MIN;

    /* Nothing has failed, so wait a little longer than a refresh. With --from, the refresh then
     * comes first, and serves as the probe. */
    return r->refresh_ms + PROBE_MS_MIN;
}

int
remote_serve(struct link *link)
{
    struct remote *r = link->remote;
    int64_t now_ms = clock_mono_ms();

    /* librdkafka reads these files only when a client is created. */
    if (now_ms - r->files_checked_ms >= FILES_CHECK_MS) {
        r->files_checked_ms = now_ms;
        if (hash_credentials(r, hash_file(0, link->properties)) != r->files_hash) {
            trace(TRACE_INFO, "the settings or the certificates have changed: connecting again");
            return REMOTE_RECONNECT;
        }
    }

    if (!*link->remote_id)
        return await_cluster(link);

    compare_stored_id(link);
    serve_client(link, r->control);
    if (r->must_reconnect || has_lost_contact(link, now_ms))
        return REMOTE_RECONNECT;

    if (now_ms - r->called_ms >= probe_interval_ms(link))
        probe(link);
    return 0;
}

/* ---- topics ---------------------------------------------------------------------------------- */

static void
visit_topic(struct link *link, const struct rd_kafka_metadata_topic *t, topic_visitor *visit)
{
    if (t->err) {
        bool is_missing = t->err == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
        visit(link, t->topic, is_missing ? 0 : kafka_code(t->err, NULL), NULL);
        return;
    }

    struct leader *leaders = link_alloc((size_t)t->partition_cnt + 1, sizeof *leaders);
    for (int i = 0; i < t->partition_cnt; i++)
        if (t->partitions[i].id >= 0 && t->partitions[i].id < t->partition_cnt)
            leaders[t->partitions[i].id] = (struct leader){t->partitions[i].leader, -1};
    visit(link, t->topic, t->partition_cnt, leaders);
    free(leaders);
}

static int
look_up_topics(struct link *link, const char **names, size_t count, topic_visitor *visit)
{
    const struct rd_kafka_metadata *metadata;
    for (size_t i = 0; i < count; i++)
        kafka_topic(link->remote->control, names[i]); /* the request names those with a handle */
    int rc = request_metadata(link, !names, NULL, &metadata);
    if (rc < 0)
        return rc;

    for (int i = 0; i < metadata->topic_cnt; i++)
        if (metadata->topics[i].topic)
            visit_topic(link, &metadata->topics[i], visit);
    rd_kafka_metadata_destroy(metadata);
    return 0;
}

struct admin_call {
    rd_kafka_queue_t *queue;
    rd_kafka_AdminOptions_t *options;
};

static struct admin_call
begin_call(const struct link *link, size_t topics)
{
    enum { TOPIC_MS = 200 }; /* the settings of a topic have 2 kB */
    char text[ERR_TEXT_BYTES_MAX];
    struct admin_call call = {rd_kafka_queue_new(remote_client(link)),
        rd_kafka_AdminOptions_new(remote_client(link), RD_KAFKA_ADMIN_OP_ANY)};

    int64_t timeout_ms =
        min_i64(call_timeout_ms(link) + (int64_t)topics * TOPIC_MS, TRANSFER_MS_MAX);
    rd_kafka_AdminOptions_set_request_timeout(call.options, (int)timeout_ms, text, sizeof text);
    return call;
}

/* The caller destroys `*result`, also after an error. */
static int
finish_call(struct admin_call call, rd_kafka_event_t **result)
{
    /* The request has a timeout of its own, so a result always arrives. */
    do
        *result = rd_kafka_queue_poll(call.queue, CALL_MS_MAX);
    while (!*result);
    rd_kafka_queue_destroy(call.queue);
    rd_kafka_AdminOptions_destroy(call.options);
    return kafka_code(rd_kafka_event_error(*result), rd_kafka_event_error_string(*result));
}

static int
describe_topics(struct link *link, const char **names, size_t count, setting_visitor *visit)
{
    rd_kafka_ConfigResource_t **requests = link_alloc(count, sizeof *requests);
    for (size_t i = 0; i < count; i++)
        requests[i] = rd_kafka_ConfigResource_new(RD_KAFKA_RESOURCE_TOPIC, names[i]);
    struct admin_call call = begin_call(link, count);
    rd_kafka_DescribeConfigs(remote_client(link), requests, count, call.options, call.queue);
    rd_kafka_ConfigResource_destroy_array(requests, count);
    free(requests);

    rd_kafka_event_t *result;
    int rc = finish_call(call, &result);
    const rd_kafka_ConfigResource_t **topics =
        rc == 0 ? rd_kafka_DescribeConfigs_result_resources(result, &count) : NULL;
    for (size_t i = 0; topics && i < count; i++) {
        size_t n = 0;
        const rd_kafka_ConfigEntry_t **entries =
            topics[i] ? rd_kafka_ConfigResource_configs(topics[i], &n) : NULL;
        for (size_t k = 0; k < n; k++)
            visit(link, rd_kafka_ConfigResource_name(topics[i]),
                rd_kafka_ConfigEntry_name(entries[k]), rd_kafka_ConfigEntry_value(entries[k]));
    }
    rd_kafka_event_destroy(result);
    return err_prefix(rc, "cannot read the topic's settings");
}

#if RD_KAFKA_VERSION >= 0x020300ff
static void
compare_topic_id(struct link *link, const rd_kafka_TopicDescription_t *description)
{
    const struct topic *t = topic_find(link, rd_kafka_TopicDescription_name(description));
    const rd_kafka_Uuid_t *id = rd_kafka_TopicDescription_topic_id(description);
    int64_t bits = rd_kafka_Uuid_least_significant_bits(id); /* random; 0 before Kafka 2.8 */
    if (!t || bits == 0 || rd_kafka_error_code(rd_kafka_TopicDescription_error(description)))
        return;

    /* The hash is made odd, because 0 stands for an id that is not known yet. */
    uint32_t hash = (uint32_t)bits | 1;
    for (int32_t i = 0; i < t->capacity; i++) {
        struct partition *p = t->partitions[i];
        if (!p || p->topic_hash == hash)
            continue;
        if (p->topic_hash != 0)
            partition_record_incident(p, INCIDENT_LOG_LOST);
        p->topic_hash = hash;
        p->is_dirty = true;
    }
}

void
remote_compare_topic_ids(struct link *link)
{
    const char **names = link_alloc(HASH_COUNT(link->topics) + 1, sizeof *names);
    size_t count = 0;
    for (const struct topic *t = link->topics; t; t = t->hh.next)
        if (t->source_partitions > 0)
            names[count++] = t->name;
    rd_kafka_TopicCollection_t *request = rd_kafka_TopicCollection_of_topic_names(names, count);
    struct admin_call call = begin_call(link, 0);
    rd_kafka_DescribeTopics(remote_client(link), request, call.options, call.queue);
    rd_kafka_TopicCollection_destroy(request);
    free(names);

    rd_kafka_event_t *result;
    const rd_kafka_TopicDescription_t **topics = NULL;
    if (finish_call(call, &result) == 0)
        topics = rd_kafka_DescribeTopics_result_topics(result, &count);
    else
        trace(TRACE_WARNING, "cannot check whether the topics were recreated: %s", err_text());
    for (size_t i = 0; topics && i < count; i++)
        if (topics[i])
            compare_topic_id(link, topics[i]);
    rd_kafka_event_destroy(result);
}
#else
void
remote_compare_topic_ids(struct link *link)
{
    (void)link;
}
#endif

/*
 * Creates the targets, without the last `omitted` settings of each. Returns 1 if the request should
 * be repeated without the optional settings.
 */
static int
request_topics(struct link *link, const struct new_target *targets, size_t count, size_t omitted)
{
    char text[ERR_TEXT_BYTES_MAX];
    rd_kafka_NewTopic_t **requests = link_alloc(count, sizeof *requests);
    for (size_t i = 0; i < count; i++) {
        const struct new_target *t = &targets[i];
        requests[i] = rd_kafka_NewTopic_new(t->topic->target, t->partitions, -1, text, sizeof text);
        for (size_t k = 0; k < t->setting_count - omitted; k++)
            rd_kafka_NewTopic_set_config(requests[i], t->settings[k].name, t->settings[k].value);
    }

    struct admin_call call = begin_call(link, count);
    rd_kafka_CreateTopics(remote_client(link), requests, count, call.options, call.queue);
    rd_kafka_NewTopic_destroy_array(requests, count);
    free(requests);

    rd_kafka_event_t *result;
    size_t n = 0;
    int rc = finish_call(call, &result);
    const rd_kafka_topic_result_t **topics =
        rc == 0 ? rd_kafka_CreateTopics_result_topics(result, &n) : NULL;
    for (size_t i = 0; i < n && i < count; i++) {
        rd_kafka_resp_err_t code = topics[i] ? rd_kafka_topic_result_error(topics[i]) : 0;
        if (!code) {
            trace(TRACE_INFO, "created topic %s at %s", targets[i].topic->target, link->address);
        } else if (omitted == 0 && (code == RD_KAFKA_RESP_ERR_INVALID_CONFIG ||
                                       code == RD_KAFKA_RESP_ERR_POLICY_VIOLATION)) {
            /* Kafka before 3.6 does not know the optional settings, and a policy may forbid
             * them. */
            rc = 1;
        } else if (code != RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS) {
            err_prefix(kafka_code(code, rd_kafka_topic_result_error_string(topics[i])),
                "cannot create the topic");
            topic_fail_write(targets[i].topic);
        }
    }
    rd_kafka_event_destroy(result);
    return err_prefix(rc, "cannot create the topic");
}

static int
create_topics(struct link *link, const struct new_target *targets, size_t count)
{
    int rc = request_topics(link, targets, count, 0);
    return rc > 0 ? request_topics(link, targets, count, OPTIONAL_SETTINGS) : rc;
}

const struct cluster_ops remote_cluster = {look_up_topics, describe_topics, create_topics, probe};
