/* SPDX-License-Identifier: Apache-2.0
 * NATS through libnats and TCP, since its server has no Unix socket: a JetStream stream in files
 * for records and jobs, core NATS for subscribers and, with a queue group, for calls, and a
 * key-value store for a table.
 */
#include "bench/compare/systems.h"

#include <err.h>
#include <nats/nats.h>
#include <stdio.h>

enum { FILL_RECORDS = 1000 };

static natsOptions *options;
static natsConnection *connection;
static jsCtx *jetstream;
static natsSubscription *subscription;
static kvStore *store;

static void
check(natsStatus status)
{
    if (status != NATS_OK)
        errx(1, "%s: %s", natsStatus_GetText(status), nats_GetLastError(NULL));
}

static void
on_publish_error(jsCtx *context, jsPubAckErr *error, void *closure)
{
    (void)context;
    (void)closure;
    errx(1, "cannot publish: %s", error->ErrText);
}

static void
nats_connect(void)
{
    jsOptions jetstream_options;
    check(jsOptions_Init(&jetstream_options));
    jetstream_options.Wait = TIMEOUT_MS;
    jetstream_options.PublishAsync.ErrHandler = on_publish_error;

    check(natsConnection_Connect(&connection, options));
    check(natsConnection_JetStream(&jetstream, connection, &jetstream_options));
}

static void
nats_disconnect(void)
{
    kvStore_Destroy(store);
    jsCtx_Destroy(jetstream);
    natsConnection_Destroy(connection);
}

/* In a cluster, run.py has created the stream, in order to find its leader. */
static void
create_stream(void)
{
    jsStreamInfo *info;
    if (js_GetStreamInfo(&info, jetstream, NAME, nullptr, nullptr) == NATS_OK) {
        jsStreamInfo_Destroy(info);
        return;
    }

    jsStreamConfig config;
    check(jsStreamConfig_Init(&config));
    config.Name = NAME;
    config.Storage = js_FileStorage;
    check(js_AddStream(NULL, jetstream, &config, NULL, NULL));
}

/* An ordered consumer is the fastest kind, because it acknowledges nothing. */
static void
subscribe_to_stream(void)
{
    jsSubOptions ordered;
    check(jsSubOptions_Init(&ordered));
    ordered.Ordered = true;
    check(js_SubscribeSync(&subscription, jetstream, NAME, NULL, &ordered, NULL));
    check(natsSubscription_SetPendingLimits(subscription, -1, -1));
}

/* In a cluster, the server's subscription takes a moment to reach the caller's broker. */
static void
wait_for_server(void)
{
    static const char value[VALUE_BYTES];
    natsMsg *reply;
    natsStatus status;

    do
        status = natsConnection_Request(&reply, connection, NAME, value, VALUE_BYTES, TIMEOUT_MS);
    while (status == NATS_NO_RESPONDERS);
    check(status);
    natsMsg_Destroy(reply);
}

static void
nats_open(const char *url, enum role role)
{
    /* By default, libnats holds a message for up to a millisecond to fill its buffer. That suits
     * only a pipeline. A request, and so js_Publish(), is always sent at once. */
    check(natsOptions_Create(&options));
    check(natsOptions_SetURL(options, url));
    check(natsOptions_SetSendAsap(options, role != ROLE_WRITER && role != ROLE_TABLE));
    nats_connect();

    if (role == ROLE_WRITER || role == ROLE_CONSUMER)
        create_stream();
    if (role == ROLE_CONSUMER)
        subscribe_to_stream();
    if (role == ROLE_SUBSCRIBER)
        check(natsConnection_SubscribeSync(&subscription, connection, NAME));
    if (role == ROLE_WORKER)
        check(js_PullSubscribe(&subscription, jetstream, NAME, NAME, nullptr, nullptr, nullptr));
    if (role == ROLE_SERVER)
        check(natsConnection_QueueSubscribeSync(&subscription, connection, NAME, NAME));
    if (role == ROLE_CALLER)
        wait_for_server();
    check(natsConnection_Flush(connection));
}

/* The stream stores a message without a reply subject too, but does not acknowledge it. */
static void
nats_send(const char *value)
{
    check(natsConnection_Publish(connection, NAME, value, (int)value_bytes));
}

/* The last record is a request, which also sends the buffer without its delay. */
static void
nats_write(const char *value, int count)
{
    for (int i = 1; i < count; i++)
        check(js_PublishAsync(jetstream, NAME, value, (int)value_bytes, NULL));
    check(js_Publish(NULL, jetstream, NAME, value, (int)value_bytes, NULL, NULL));
    check(js_PublishAsyncComplete(jetstream, NULL));
}

static void
nats_receive(void (*on_value)(const void *value))
{
    natsMsg *message;
    natsStatus status;

    /* This status only reports that a subscriber has dropped messages. */
    do
        status = natsSubscription_NextMsg(&message, subscription, TIMEOUT_MS);
    while (status == NATS_SLOW_CONSUMER);
    check(status);

    on_value(natsMsg_GetData(message));
    natsMsg_Destroy(message);
}

static void
nats_call(const char *value)
{
    natsMsg *reply;
    check(natsConnection_Request(&reply, connection, NAME, value, VALUE_BYTES, TIMEOUT_MS));
    natsMsg_Destroy(reply);
}

static void
nats_serve(void)
{
    natsMsg *request;
    check(natsSubscription_NextMsg(&request, subscription, TIMEOUT_MS));
    check(natsConnection_Publish(
        connection, natsMsg_GetReply(request), natsMsg_GetData(request), VALUE_BYTES));
    natsMsg_Destroy(request);
}

static void
nats_work(void)
{
    natsMsgList jobs = {};
    check(natsSubscription_Fetch(&jobs, subscription, 1, TIMEOUT_MS, nullptr));
    check(natsMsg_Ack(jobs.Msgs[0], nullptr));
    natsMsgList_Destroy(&jobs);
}

static void
nats_table_fill(const char *value, int count)
{
    kvConfig config;
    check(kvConfig_Init(&config));
    config.Bucket = NAME;
    check(js_CreateKeyValue(&store, jetstream, &config));

    /* kvStore_Put() would wait for each key, so publish to the store's subjects instead. */
    for (int i = 0; i < count; i++) {
        char key[KEY_BYTES + 1], subject[64];
        format_key(key, i);
        snprintf(subject, sizeof subject, "$KV." NAME ".%s", key);
        check(js_PublishAsync(jetstream, subject, value, VALUE_BYTES, NULL));

        if (i % FILL_RECORDS == 0 || i == count - 1)
            check(js_PublishAsyncComplete(jetstream, NULL));
    }

    nats_disconnect();
}

static void
nats_table_open(void)
{
    nats_connect();
    check(js_KeyValue(&store, jetstream, NAME));
}

static void
nats_table_get(const char *key)
{
    kvEntry *entry;
    check(kvStore_Get(&entry, store, key));
    kvEntry_Destroy(entry);
}

const struct system nats_system = {
    .name = "nats",
    .open = nats_open,
    .send = nats_send,
    .write = nats_write,
    .receive = nats_receive,
    .call = nats_call,
    .serve = nats_serve,
    .work = nats_work,
    .table_fill = nats_table_fill,
    .table_open = nats_table_open,
    .table_get = nats_table_get,
    .table_close = nats_disconnect,
};
