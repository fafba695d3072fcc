/* SPDX-License-Identifier: Apache-2.0
 * NATS JetStream with a file-backed stream, asynchronous acknowledgements and a push consumer.
 */
#include "bench/peers/peers.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BATCH_RECORDS = 1000, HEAD_BYTES = 512, LINKS_MAX = 100 };

struct nats {
    struct text_link *text;
    int id; /* suffix of the subjects for responses and records */
    bool consumes;
};

/* Reads the header of the next message and returns its payload size. Responds to pings. */
static size_t
next_message(struct nats *nats)
{
    const char *line = text_line(nats->text);
    while (strcmp(line, "PING") == 0) {
        text_send(nats->text, "PONG\r\n", 6);
        line = text_line(nats->text);
    }
    const char *size = strrchr(line, ' ');
    if (strncmp(line, "MSG ", 4) != 0 || !size)
        peer_fail("NATS", line);
    return strtoul(size + 1, NULL, 10);
}

/* Sends a JetStream API request. `may_fail` tolerates an error, such as a missing stream. */
static void
call_api(struct nats *nats, const char *subject, const char *json, bool may_fail)
{
    char request[HEAD_BYTES];
    int n = snprintf(request, sizeof request, "PUB $JS.API.%s told.%d %zu\r\n%s\r\n", subject,
        nats->id, strlen(json), json);
    text_send(nats->text, request, (size_t)n);
    next_message(nats);
    const char *response = text_line(nats->text);
    if (!may_fail && strstr(response, "\"error\""))
        peer_fail(subject, response);
}

static void *
nats_open(const char *address, bool recreate)
{
    static int links;
    char hello[HEAD_BYTES];
    struct nats *nats = calloc(1, sizeof *nats);
    if (!nats)
        peer_fail(address, "out of memory");
    /* Use unique subjects: an earlier link's consumer lingers for seconds and would deliver here.
     */
    nats->id = getpid() * LINKS_MAX + links++ % LINKS_MAX;
    nats->text = text_open(address);
    text_line(nats->text);
    int n = snprintf(hello, sizeof hello,
        "CONNECT {\"verbose\":false,\"pedantic\":false}\r\nSUB told.%d 1\r\nSUB records.%d "
        "2\r\nPING\r\n",
        nats->id, nats->id);
    text_send(nats->text, hello, (size_t)n);
    const char *line = text_line(nats->text);
    if (strcmp(line, "PONG") != 0)
        peer_fail(address, line);
    if (recreate) {
        call_api(nats, "STREAM.DELETE.BENCH", "", true);
        call_api(nats, "STREAM.CREATE.BENCH",
            "{\"name\":\"BENCH\",\"subjects\":[\"bench\"],\"storage\":\"file\",\"retention\":"
            "\"limits\","
            "\"max_consumers\":-1,\"max_msgs\":-1,\"max_bytes\":-1,\"num_replicas\":1}",
            false);
    }
    return nats;
}

static void
nats_publish(void *link, const char *value, size_t size, int count)
{
    struct nats *nats = link;
    char head[HEAD_BYTES];
    snprintf(head, sizeof head, "PUB bench told.%d %zu\r\n", nats->id, size);
    int per_batch = count < BATCH_RECORDS ? count : BATCH_RECORDS;
    size_t bytes;
    char *commands = text_repeat(head, value, size, per_batch, &bytes);
    for (int sent = 0, acked = 0; acked < count; acked += per_batch) {
        for (; sent < count && sent <= acked + per_batch; sent += per_batch)
            text_send(nats->text, commands, bytes);
        for (int i = 0; i < per_batch; i++)
            text_skip(nats->text, next_message(nats) + 2);
    }
    free(commands);
}

static void
nats_read(void *link, int count)
{
    struct nats *nats = link;
    char consumer_config[HEAD_BYTES];
    snprintf(consumer_config, sizeof consumer_config,
        "{\"stream_name\":\"BENCH\",\"config\":{\"deliver_subject\":\"records.%d\","
        "\"deliver_policy\":\"all\",\"ack_policy\":\"none\",\"replay_policy\":\"instant\"}}",
        nats->id);
    if (!nats->consumes)
        call_api(nats, "CONSUMER.CREATE.BENCH", consumer_config, false);
    nats->consumes = true;
    for (int i = 0; i < count; i++)
        text_skip(nats->text, next_message(nats) + 2);
}

static void
nats_close(void *link)
{
    struct nats *nats = link;
    text_close(nats->text);
    free(nats);
}

const struct peer peer_nats = {
    "NATS JetStream", nats_open, nats_publish, nats_read, nats_close, NULL};
