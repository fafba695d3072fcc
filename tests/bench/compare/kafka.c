/* SPDX-License-Identifier: Apache-2.0
 * busd's Kafka listener through librdkafka: plain, with zstd, or with TLS.
 */
#include "bench/compare/systems.h"

#include <librdkafka/rdkafka.h>
#include <stdio.h>
#include <stdlib.h>

enum { TEXT_BYTES = 8 << 20, FIELD_BYTES_MAX = 32, ERROR_BYTES = 256 };

struct client {
    rd_kafka_t *handle;
    rd_kafka_topic_t *topic;
};

static rd_kafka_conf_t *config;
static struct client producer, consumer;
static char text[TEXT_BYTES + FIELD_BYTES_MAX];

static void
check(rd_kafka_resp_err_t error)
{
    require(error == RD_KAFKA_RESP_ERR_NO_ERROR, rd_kafka_err2str(error));
}

static void
set(const char *name, const char *value)
{
    char error[ERROR_BYTES];
    if (!config)
        config = rd_kafka_conf_new();
    require(rd_kafka_conf_set(config, name, value, error, sizeof error) == RD_KAFKA_CONF_OK, error);
}

static void
on_delivery(rd_kafka_t *, const rd_kafka_message_t *message, void *)
{
    check(message->err);
}

/* Returns a client that has connected, and has found the topic. */
static struct client
open_client(rd_kafka_type_t type)
{
    char error[ERROR_BYTES];
    rd_kafka_t *handle = rd_kafka_new(type, rd_kafka_conf_dup(config), error, sizeof error);
    require(handle != nullptr, error);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(handle, NAME, nullptr);
    require(topic != nullptr, "cannot open the topic");

    const struct rd_kafka_metadata *metadata;
    check(rd_kafka_metadata(handle, 0, topic, &metadata, TIMEOUT_MS));
    rd_kafka_metadata_destroy(metadata);
    return (struct client){handle, topic};
}

static void
kafka_open(const char *address, enum role role)
{
    for (int at = 0; at < TEXT_BYTES;)
        at += snprintf(
            text + at, FIELD_BYTES_MAX, "\"field%ld\":%ld,", random() % 20, random() % 1000);

    set("bootstrap.servers", address);
    set("log_level", "3");
    rd_kafka_conf_set_dr_msg_cb(config, on_delivery);
    producer = open_client(RD_KAFKA_PRODUCER);

    /* librdkafka stops fetching for a second whenever its queue is full. */
    set("queued.min.messages", "10000000");
    set("queued.max.messages.kbytes", "1000000");
    if (role == ROLE_READER)
        consumer = open_client(RD_KAFKA_CONSUMER);
}

static void
kafka_open_zstd(const char *address, enum role role)
{
    set("compression.type", "zstd");
    kafka_open(address, role);
}

/* The certificate is a temporary one, and matters only to the handshake. */
static void
kafka_open_tls(const char *address, enum role role)
{
    set("security.protocol", "ssl");
    set("enable.ssl.certificate.verification", "false");
    kafka_open(address, role);
}

/* Equal values would compress to nothing. zstd shrinks these parts of the text to about a third. */
static void
kafka_write(const char *, int count)
{
    static size_t at;
    for (int i = 0; i < count; i++) {
        at = (at + value_bytes) % (TEXT_BYTES - value_bytes);
        if (rd_kafka_produce(producer.topic, 0, RD_KAFKA_MSG_F_COPY, text + at, value_bytes,
                nullptr, 0, nullptr) < 0)
            check(rd_kafka_last_error());
    }
    check(rd_kafka_flush(producer.handle, TIMEOUT_MS));
}

static void
on_message(rd_kafka_message_t *message, void *context)
{
    void (**on_value)(const void *value) = context;
    check(message->err);
    (*on_value)(message->payload);
}

static void
kafka_receive(void (*on_value)(const void *value))
{
    static bool is_started;
    if (!is_started && rd_kafka_consume_start(consumer.topic, 0, 0) < 0)
        check(rd_kafka_last_error());
    is_started = true;

    int count = rd_kafka_consume_callback(consumer.topic, 0, TIMEOUT_MS, on_message, &on_value);
    require(count > 0, "no record has arrived");
}

const struct system kafka_system = {
    .name = "kafka",
    .open = kafka_open,
    .write = kafka_write,
    .receive = kafka_receive,
};

const struct system kafka_zstd_system = {
    .name = "kafka-zstd",
    .open = kafka_open_zstd,
    .write = kafka_write,
    .receive = kafka_receive,
};

const struct system kafka_tls_system = {
    .name = "kafka-tls",
    .open = kafka_open_tls,
    .write = kafka_write,
    .receive = kafka_receive,
};
