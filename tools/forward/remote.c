/* SPDX-License-Identifier: Apache-2.0
 * The remote cluster; see remote.h.
 */
#include "forward/remote.h"

#include "base/clock.h"
#include "base/err.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

enum { AWAIT_MS = 200 };

/* ---- errors ---------------------------------------------------------------------------------- */

static int
fail(rd_kafka_resp_err_t code, const char *text)
{
    int rc = err_set(code < 0 ? BUS_ERR_NETWORK_EXCEPTION : BUS_ERR_INVALID_REQUEST, "%s",
        text && *text ? text : rd_kafka_err2str(code));
    switch (code) {
    case RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED:
    case RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED:
    case RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED:
    case RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
        return err_hint(rc, "grant the rights that shmbus-forward(1) lists");
    case RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE:
        return err_hint(rc, "raise max.message.bytes of the target topic above the size of the "
                            "record and above batch.size");
    default:
        return rc;
    }
}

int
remote_code(rd_kafka_resp_err_t code)
{
    return code ? fail(code, NULL) : 0;
}

int
remote_error(rd_kafka_error_t *error)
{
    if (!error)
        return 0;
    int rc = fail(rd_kafka_error_code(error), rd_kafka_error_string(error));
    rd_kafka_error_destroy(error);
    return rc;
}

static void
on_log(const rd_kafka_t *client, int level, const char *facility, const char *text)
{
    (void)client;
    /* A duration would make each repetition of a problem look new. */
    const char *end = strstr(text, " (after ");
    if (level >= TRACE_DEBUG)
        trace(TRACE_INFO, "%s: %s", facility, text);
    else if (strcmp(facility, "CONFWARN") != 0) /* producers and consumers share the settings */
        link_report(TRACE_WARNING, "%.*s", end ? (int)(end - text) : (int)strlen(text), text);
}

static void
on_error(rd_kafka_t *client, int code, const char *text, void *context)
{
    (void)code, (void)context;
    on_log(client, TRACE_ERROR, "", text);
}

/* ---- settings -------------------------------------------------------------------------------- */

static const struct preset {
    const char *name, *value;
    bool is_required;
} presets[] = {
    {"enable.idempotence", "true", true},
    {"enable.gapless.guarantee", "true", true}, /* no record may follow one that has failed */
    {"delivery.report.only.error", "true", true},
    {"allow.auto.create.topics", "false", true},
    {"enable.auto.commit", "false", true},
    {"auto.offset.reset", "error", true},
    {"isolation.level", "read_committed", true},
    {"partition.assignment.strategy", "range", true},
    {"check.crcs", "true", false}, /* or a corrupt record would get a new, valid checksum */
    /* librdkafka's patterns also match internal topics. */
    {"topic.blacklist", "^__consumer_offsets$,^__transaction_state$,^__share_group_state$", false},
    {"client.id", "shmbus-forward", false},
    {"log.thread.name", "false", false},
    {"socket.keepalive.enable", "true", false},
    {"ssl.endpoint.identification.algorithm", "https", false},
    {"queue.buffering.max.kbytes", "32768", false},
    {"queued.max.messages.kbytes", "8192", false},
};

static int
set(rd_kafka_conf_t *conf, const char *name, const char *value)
{
    char text[ERR_TEXT_BYTES_MAX];
    if (rd_kafka_conf_set(conf, name, value, text, sizeof text) != RD_KAFKA_CONF_OK)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s", text);
    return 0;
}

static char *
trim(char *text)
{
    for (size_t n = strlen(text); n > 0 && isspace((unsigned char)text[n - 1]); n--)
        text[n - 1] = '\0';
    return text + strspn(text, " \t");
}

static int
apply_line(const struct link *link, rd_kafka_conf_t *conf, char *line)
{
    const char *name = trim(strsep(&line, "="));
    if (*name == '#' || (!*name && !line))
        return 0;
    if (!line)
        return err_set(BUS_ERR_INVALID_CONFIG, "expected NAME=VALUE");
    const char *value = trim(line);
    for (const struct preset *p = presets; p < presets + sizeof presets / sizeof *p; p++)
        if (p->is_required && strcmp(name, p->name) == 0 && strcmp(value, p->value) != 0)
            return err_set(
                BUS_ERR_INVALID_CONFIG, "%s must be %s: remove the line", name, p->value);
    if (strcmp(name, "transactional.id") == 0 && !link->is_exactly_once)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s needs --exactly-once", name);
    return set(conf, name, value);
}

static int
apply_file(const struct link *link, rd_kafka_conf_t *conf)
{
    FILE *file = fopen(link->properties, "re");
    char *line = NULL;
    size_t capacity = 0;
    int rc = 0;
    for (int number = 1; file && rc == 0 && getline(&line, &capacity, file) >= 0; number++)
        rc = err_prefix(apply_line(link, conf, line), "%s:%d", link->properties, number);
    if (!file || ferror(file))
        rc = err_set(
            BUS_ERR_INVALID_CONFIG, "cannot read %s: %s", link->properties, strerror(errno));
    if (file)
        fclose(file);
    free(line);
    return rc;
}

int
remote_configure(const struct link *link, rd_kafka_type_t type, rd_kafka_conf_t **conf)
{
    /* The hosts of a fleet have links of the same name. One ACL can cover all with the prefix. */
    char id[NAME_BYTES];
    snprintf(id, sizeof id, "%s%s.%s", link->prefix, link->name, link->cluster_id);
    *conf = rd_kafka_conf_new();
    rd_kafka_conf_set_log_cb(*conf, on_log);
    rd_kafka_conf_set_error_cb(*conf, on_error);
    int rc = set(*conf, "group.id", id);
    for (size_t i = 0; rc == 0 && i < sizeof presets / sizeof *presets; i++)
        rc = set(*conf, presets[i].name, presets[i].value);
    if (rc == 0 && type == RD_KAFKA_PRODUCER) /* the target decides what is too large */
        rc = set(*conf, "message.max.bytes", "1000000000");
    if (rc == 0 && type == RD_KAFKA_PRODUCER)
        rc = link->is_exactly_once ? set(*conf, "transactional.id", id)
                                   : set(*conf, "message.timeout.ms", "60000");
    if (rc == 0 && link->properties)
        rc = apply_file(link, *conf);
    if (rc == 0)
        rc = set(*conf, "bootstrap.servers", link->address);
    if (rc < 0)
        rd_kafka_conf_destroy(*conf);
    return rc;
}

/* ---- clients --------------------------------------------------------------------------------- */

int
remote_open(struct remote *remote, rd_kafka_type_t type, rd_kafka_conf_t *conf)
{
    char text[ERR_TEXT_BYTES_MAX];
    *remote = (struct remote){
        .client = rd_kafka_new(type, conf, text, sizeof text), .opened_ms = clock_mono_ms()};
    if (remote->client)
        return 0;
    rd_kafka_conf_destroy(conf);
    return err_set(BUS_ERR_INVALID_CONFIG, "invalid settings for librdkafka: %s", text);
}

int
remote_await(struct remote *remote, const struct link *link)
{
    int64_t start_ms = clock_mono_ms();
    char *id = rd_kafka_clusterid(remote->client, AWAIT_MS);
    rd_kafka_poll(remote->client, 0);
    snprintf(remote->cluster_id, sizeof remote->cluster_id, "%s", id ? id : "");
    rd_kafka_mem_free(remote->client, id);
    if (strcmp(remote->cluster_id, link->cluster_id) == 0)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "%s is the local cluster: name another one", link->address);
    if (*remote->cluster_id)
        return 1;
    link_sleep_until(start_ms + AWAIT_MS); /* the call does not wait for a cluster without an id */
    if (start_ms - remote->opened_ms < CALL_TIMEOUT_MS)
        return 0;
    return err_set(BUS_ERR_NETWORK_EXCEPTION,
        "cannot connect: check the network, the address, and the settings for TLS and SASL");
}

void
remote_close(struct remote *remote)
{
    if (remote->client)
        rd_kafka_destroy_flags(remote->client, RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE);
    *remote = (struct remote){0};
}

/* ---- topics ---------------------------------------------------------------------------------- */

int
remote_count_partitions(struct remote *remote, const char *topic)
{
    rd_kafka_topic_t *handle = rd_kafka_topic_new(remote->client, topic, NULL);
    if (!handle)
        return remote_code(rd_kafka_last_error());
    const struct rd_kafka_metadata *metadata;
    int rc = remote_code(rd_kafka_metadata(remote->client, 0, handle, &metadata, CALL_TIMEOUT_MS));
    rd_kafka_topic_destroy(handle);
    if (rc < 0)
        return rc;
    const struct rd_kafka_metadata_topic *found = metadata->topics;
    if (metadata->topic_cnt == 1 && found->err != RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART)
        rc = found->err ? remote_code(found->err) : found->partition_cnt;
    rd_kafka_metadata_destroy(metadata);
    return rc;
}

/* Waits for the result of an admin request, which has its own timeout, and frees the queue. */
static int
await_result(rd_kafka_queue_t *queue, rd_kafka_event_t **result)
{
    do
        *result = rd_kafka_queue_poll(queue, CALL_TIMEOUT_MS);
    while (!*result);
    rd_kafka_queue_destroy(queue);
    rd_kafka_resp_err_t code = rd_kafka_event_error(*result);
    return code ? fail(code, rd_kafka_event_error_string(*result)) : 0;
}

int
remote_create_topic(struct remote *remote, const char *topic, int32_t partitions,
    const struct topic_settings *settings)
{
    char text[ERR_TEXT_BYTES_MAX];
    rd_kafka_NewTopic_t *request = rd_kafka_NewTopic_new(topic, partitions, -1, text, sizeof text);
    if (!request)
        return err_set(BUS_ERR_INVALID_REQUEST, "%s", text);
    for (size_t i = 0; i < settings->count; i++)
        rd_kafka_NewTopic_set_config(request, settings->items[i].name, settings->items[i].value);
    rd_kafka_queue_t *queue = rd_kafka_queue_new(remote->client);
    rd_kafka_CreateTopics(remote->client, &request, 1, NULL, queue);
    rd_kafka_NewTopic_destroy(request);

    rd_kafka_event_t *result;
    size_t count = 0;
    int rc = await_result(queue, &result);
    const rd_kafka_topic_result_t **topics =
        rc == 0 ? rd_kafka_CreateTopics_result_topics(result, &count) : NULL;
    rd_kafka_resp_err_t code = count == 1 ? rd_kafka_topic_result_error(topics[0]) : 0;
    if (code && code != RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS)
        rc = fail(code, rd_kafka_topic_result_error_string(topics[0]));
    rd_kafka_event_destroy(result);
    return err_prefix(rc, "cannot create the topic");
}

int
remote_describe_topic(struct remote *remote, const char *topic, struct topic_settings *settings)
{
    rd_kafka_ConfigResource_t *request =
        rd_kafka_ConfigResource_new(RD_KAFKA_RESOURCE_TOPIC, topic);
    rd_kafka_queue_t *queue = rd_kafka_queue_new(remote->client);
    rd_kafka_DescribeConfigs(remote->client, &request, 1, NULL, queue);
    rd_kafka_ConfigResource_destroy(request);

    rd_kafka_event_t *result;
    size_t count = 0;
    int rc = await_result(queue, &result);
    const rd_kafka_ConfigResource_t **topics =
        rc == 0 ? rd_kafka_DescribeConfigs_result_resources(result, &count) : NULL;
    if (count == 1) {
        rc = remote_code(rd_kafka_ConfigResource_error(topics[0]));
        const rd_kafka_ConfigEntry_t **entries = rd_kafka_ConfigResource_configs(topics[0], &count);
        for (size_t i = 0; i < count; i++)
            topic_settings_inherit(settings, rd_kafka_ConfigEntry_name(entries[i]),
                rd_kafka_ConfigEntry_value(entries[i]));
    }
    rd_kafka_event_destroy(result);
    return err_prefix(rc, "cannot read the settings of %s", topic);
}
