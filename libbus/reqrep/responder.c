/* SPDX-License-Identifier: Apache-2.0
 * The server's side of request/reply. A request names the destination of its reply, and any client
 * that may write the service can send one, so the envelope is untrusted input.
 */
#include "base/bytes.h"
#include "base/err.h"
#include "client/metadata.h"
#include "client/reserved.h"
#include "process/fork.h"
#include "producer/producer.h"
#include "producer/send_general.h"
#include "reqrep/send.h"
#include "service/registry.h"

#include <bus/admin.h>
#include <stdlib.h>
#include <string.h>

/* A quiet service returns its memory. Replies outlast their requests, as the proof of an answer. */
#define REQUEST_RETENTION "5m"
#define REPLY_RETENTION "20m"

enum {
    SERVICE_REPLICAS = 3,
    CORRELATION_ID_BYTES_MAX = 256,
    ERROR_BYTES_MAX = 500,
    PRIVATE_TOPICS_MAX = 64, /* that stay open; each keeps descriptors and mappings */
};

struct bus_responder {
    unsigned fork_depth; /* of the process that opened the handle */
    struct served_service *registration;
    struct bus_producer *producer;
    char default_name[REPLY_TOPIC_BYTES_MAX];
    struct bus_topic *default_topic;

    pthread_mutex_t lock; /* protects the fields below; the producer's locks are taken under it */
    struct bus_topic *private_topics[PRIVATE_TOPICS_MAX]; /* references to S.replies.NAME */
    size_t next_replaced;
};

static int
create_topic(struct bus *bus, const char *topic, const char *retention)
{
    const struct bus_setting settings[] = {{BUS_SETTING_MEMORY, "4m"},
        {"segment.preallocate.bytes", "256k"}, {"segment.ms", REQUEST_RETENTION},
        {"retention.ms", retention}};
    struct bus_topic_options options = {.partitions = 1,
        .replication_factor = SERVICE_REPLICAS,
        .settings = settings,
        .setting_count = sizeof settings / sizeof *settings};

    int rc = bus_topic_create(bus, topic, &options);
    if (rc != -BUS_ERR_INVALID_REPLICATION_FACTOR)
        return rc;

    /* Too few brokers hold replicas. The default of a memory topic is one, on the local broker. */
    options.replication_factor = 0;
    return bus_topic_create(bus, topic, &options);
}

static int
create_if_missing(struct bus *bus, const char *topic, const char *retention)
{
    struct metadata_topic found;
    /* The user may lack the right to create a topic that exists. */
    int rc = metadata_find(bus, topic, false, bus_request_deadline_ns(bus), &found);
    /* An existing reply topic has the ACLs of its service only once that exists too. */
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION || rc == -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        rc = create_topic(bus, topic, retention);
    return rc >= 0 || rc == -BUS_ERR_TOPIC_ALREADY_EXISTS ? 0 : rc;
}

static int
open_producer(struct bus *bus, const struct bus_config *config, struct bus_producer **producer)
{
    struct bus_config *own = settings_copy_config(config);
    if (!own)
        return -BUS_ERR_NO_MEMORY;

    /* A requester must not be able to create topics with the server's rights. */
    int rc = bus_config_set(own, "allow.auto.create.topics", "false");
    if (rc == 0) /* replies are not part of the application's transactions */
        rc = bus_config_set(own, "transactional.id", "");

    if (rc == 0)
        rc = bus_producer_open(bus, own, producer);
    if (rc == 0) /* one slow requester must not delay the replies to others */
        (*producer)->append_wait_ns = 0;
    bus_config_free(&own);
    return rc;
}

int
bus_responder_open(struct bus *bus, const char *service, const struct bus_config *config,
    struct bus_responder **responder)
{
    struct bus_responder *self = *responder = calloc(1, sizeof *self);
    if (!self)
        return err_no_memory();
    self->fork_depth = fork_depth;
    pthread_mutex_init(&self->lock, NULL);

    int rc = service_get_reply_topic(service, self->default_name);
    if (rc == 0)
        rc = open_producer(bus, config, &self->producer);

    /* In this order, a requester that finds the service also finds its reply topic. */
    if (rc == 0)
        rc = create_if_missing(bus, self->default_name, REPLY_RETENTION);
    if (rc == 0)
        rc = create_if_missing(bus, service, REQUEST_RETENTION);

    if (rc == 0)
        rc = bus_producer_topic(self->producer, self->default_name, &self->default_topic);
    if (rc == 0 && !(self->registration = service_register(service)))
        rc = err_no_memory();

    if (rc < 0)
        bus_responder_close(responder, 0);
    return rc;
}

int
bus_responder_close(struct bus_responder **responder, int timeout_ms)
{
    struct bus_responder *old = *responder;
    *responder = NULL;
    if (!old || fork_is_inherited(old->fork_depth))
        return 0;
    int rc = bus_producer_close(&old->producer, timeout_ms);
    service_unregister(old->registration);
    pthread_mutex_destroy(&old->lock);
    free(old);
    return rc;
}

/* Keeps a topic open for later replies, in place of the one that was opened first. */
static void
keep_open(struct bus_responder *self, const char *name, struct bus_topic *topic)
{
    pthread_mutex_lock(&self->lock);
    size_t i = 0;
    while (i < PRIVATE_TOPICS_MAX && self->private_topics[i] != topic)
        i++;

    struct bus_topic *replaced = NULL;
    if (i == PRIVATE_TOPICS_MAX) {
        struct bus_topic **slot = &self->private_topics[self->next_replaced++ % PRIVATE_TOPICS_MAX];
        replaced = *slot;
        (void)bus_producer_topic(self->producer, name, slot); /* it is open, so this succeeds */
    }
    pthread_mutex_unlock(&self->lock);
    bus_topic_close(&replaced);
}

static int
send_to_topic(struct bus_responder *self, const char *name, const struct envelope *envelope,
    const struct bus_message *message)
{
    if (strcmp(name, self->default_name) == 0)
        return envelope_send(envelope, self->default_topic, message);
    if (message->no_wait) /* opening the topic or sending the receipt may wait */
        return send_would_block();

    struct bus_topic *topic;
    int rc = bus_producer_topic(self->producer, name, &topic);
    if (rc < 0)
        return rc;
    keep_open(self, name, topic);
    rc = envelope_send(envelope, topic, message);
    bus_topic_close(&topic);

    /* Servers read the receipts only in the default topic, so add an empty record with the receipt
     * there. Otherwise another server could run the request again. */
    const struct envelope receipt = {
        .fields[ENVELOPE_RECEIPT] = envelope->fields[ENVELOPE_RECEIPT]};
    return rc < 0 ? rc : envelope_send(&receipt, self->default_topic, &(struct bus_message){0});
}

/* Copies the name before it checks it, because a writer can change the log. */
static bool
read_reply_topic(const struct bus_responder *self, const struct envelope_value *value,
    char name[REPLY_TOPIC_BYTES_MAX])
{
    if (!value->bytes || value->size >= REPLY_TOPIC_BYTES_MAX)
        return false;
    memcpy(name, value->bytes, value->size);
    name[value->size] = '\0';
    return strlen(name) == value->size && service_has_reply_topic(self->default_name, name);
}

static int
send_reply(struct bus_responder *self, const struct bus_record *record,
    const struct envelope *request, const struct bus_message *reply, const char *error)
{
    const struct envelope_value *id = &request->fields[ENVELOPE_CORRELATION_ID];
    const struct envelope_value *partition = &request->fields[ENVELOPE_REPLY_PARTITION];
    char topic[REPLY_TOPIC_BYTES_MAX];

    if (!id->bytes || id->size > CORRELATION_ID_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_RECORD,
            "cannot reply: the record is not a request: it needs a header kafka_correlationId of "
            "at most %d bytes",
            CORRELATION_ID_BYTES_MAX);
    if (!read_reply_topic(self, &request->fields[ENVELOPE_REPLY_TOPIC], topic))
        return err_set(BUS_ERR_INVALID_RECORD,
            "cannot reply: the request's header kafka_replyTopic must be %s or %s.NAME",
            self->default_name, self->default_name);

    /* The header with the partition is optional. One of the wrong size gives a negative number. */
    struct bus_message message = reply ? *reply : (struct bus_message){0};
    message.has_partition = partition->bytes != NULL;
    message.partition =
        partition->size == sizeof(int32_t) ? bytes_get_i32(partition->bytes) : BUS_PARTITION_ANY;
    if (message.has_partition && message.partition < 0)
        return err_set(BUS_ERR_INVALID_RECORD,
            "cannot reply: the request's header kafka_replyPartition must be a partition number of "
            "4 bytes");

    /* The receipt shows all servers of the service that this request has run. */
    uint8_t receipt[RECEIPT_BYTES];
    receipt_encode(
        &(struct receipt){record->partition, record->offset, receipt_tag(request)}, receipt);
    struct envelope envelope = {
        {[ENVELOPE_CORRELATION_ID] = *id, [ENVELOPE_RECEIPT] = {receipt, sizeof receipt}}};
    if (error)
        envelope.fields[ENVELOPE_ERROR] =
            (struct envelope_value){error, strnlen(error, ERROR_BYTES_MAX)};

    int rc = send_to_topic(self, topic, &envelope, &message);
    return rc < 0 ? err_prefix(rc, "cannot reply") : 0;
}

int
bus_reply(struct bus_responder *responder, const struct bus_record *request,
    const struct bus_message *reply)
{
    struct envelope envelope;
    envelope_from_record(&envelope, request);
    return send_reply(responder, request, &envelope, reply, NULL);
}

int
bus_reply_error(struct bus_responder *responder, const struct bus_record *request, const char *text)
{
    struct envelope envelope;
    envelope_from_record(&envelope, request);
    return send_reply(responder, request, &envelope, NULL, text);
}

int
bus_reply_to(struct bus_responder *responder, const struct bus_request_copy *request,
    const struct bus_message *reply, const char *error)
{
    int rc = CHECK_RESERVED(request);
    if (rc < 0)
        return rc;

    const struct bus_record record = {.partition = request->partition, .offset = request->offset};
    struct envelope envelope;
    envelope_from_headers(&envelope, request->headers, request->header_count);
    return send_reply(responder, &record, &envelope, error ? NULL : reply, error);
}
