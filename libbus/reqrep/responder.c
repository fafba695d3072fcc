/* SPDX-License-Identifier: Apache-2.0
 * The server's side of request/reply. A request names the destination of its reply, and any client
 * that may write the service can send one, so the envelope is untrusted input.
 */
#include "base/bytes.h"
#include "base/err.h"
#include "client/reserved.h"
#include "process/fork.h"
#include "producer/producer.h"
#include "producer/send_general.h"
#include "reqrep/send.h"
#include "service/registry.h"
#include "worker/service_topics.h"

#include <stdlib.h>
#include <string.h>

enum {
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
    if (rc == 0)
        rc = service_create_topics(bus, service);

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
