/* SPDX-License-Identifier: Apache-2.0
 * Redis Streams, with pipelined XADD and XREAD.
 */
#include "bench/peers/peers.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { BATCH_RECORDS = 1000, ID_BYTES = 48, HEAD_BYTES = 128 };

struct redis {
    struct text_link *text;
    char seen[ID_BYTES]; /* id of the last record read */
};

static void *
redis_open(const char *address, bool recreate)
{
    struct redis *redis = calloc(1, sizeof *redis);
    if (!redis)
        peer_fail(address, "out of memory");
    redis->text = text_open(address);
    memcpy(redis->seen, "0", 2);
    if (recreate) {
        text_send(redis->text, "DEL bench\r\n", 11);
        text_line(redis->text);
    }
    return redis;
}

static void
redis_publish(void *link, const char *value, size_t size, int count)
{
    struct redis *redis = link;
    char head[HEAD_BYTES];
    snprintf(head, sizeof head, "*5\r\n$4\r\nXADD\r\n$5\r\nbench\r\n$1\r\n*\r\n$1\r\nv\r\n$%zu\r\n",
        size);
    int per_batch = count < BATCH_RECORDS ? count : BATCH_RECORDS;
    size_t bytes;
    char *commands = text_repeat(head, value, size, per_batch, &bytes);
    for (int sent = 0, acked = 0; acked < count; acked += per_batch) {
        /* Keep one batch in flight while reading the responses to the previous one. */
        for (; sent < count && sent <= acked + per_batch; sent += per_batch)
            text_send(redis->text, commands, bytes);
        for (int i = 0; i < per_batch; i++) {
            const char *line = text_line(redis->text);
            if (line[0] != '$')
                peer_fail("XADD", line);
            text_line(redis->text);
        }
    }
    free(commands);
}

/* Reads a bulk string from the response. */
static char *
text_of(struct redis *redis)
{
    text_line(redis->text);
    return text_line(redis->text);
}

/* Sends an XREAD or XREADGROUP command. Returns the number of records in the response. */
static int
request_records(struct redis *redis, const char *command)
{
    text_send(redis->text, command, strlen(command));
    const char *line = text_line(redis->text);
    if (strcmp(line, "*1") != 0)
        peer_fail("XREAD", line);
    text_line(redis->text);
    text_of(redis);
    int count = (int)strtol(text_line(redis->text) + 1, NULL, 10);
    for (int i = 0; i < count; i++) {
        text_line(redis->text);
        snprintf(redis->seen, sizeof redis->seen, "%s", text_of(redis));
        text_line(redis->text);
        text_of(redis);
        text_skip(redis->text, strtoul(text_line(redis->text) + 1, NULL, 10) + 2);
    }
    return count;
}

static void
redis_read(void *link, int count)
{
    struct redis *redis = link;
    char command[HEAD_BYTES];
    while (count > 0) {
        snprintf(command, sizeof command, "XREAD COUNT %d BLOCK 0 STREAMS bench %s\r\n",
            count < BATCH_RECORDS ? count : BATCH_RECORDS, redis->seen);
        count -= request_records(redis, command);
    }
}

/* A job takes two round trips, as with the usual client libraries. */
static void
redis_work(void *link, int count)
{
    static const char create[] = "XGROUP CREATE bench g 0\r\n";
    struct redis *redis = link;
    char command[HEAD_BYTES];
    text_send(redis->text, create, strlen(create));
    text_line(redis->text); /* the group may exist */
    while (count > 0) {
        count -= request_records(redis, "XREADGROUP GROUP g w COUNT 1 BLOCK 0 STREAMS bench >\r\n");
        snprintf(command, sizeof command, "XACK bench g %s\r\n", redis->seen);
        text_send(redis->text, command, strlen(command));
        const char *line = text_line(redis->text);
        if (strcmp(line, ":1") != 0)
            peer_fail("XACK", line);
    }
}

static void
redis_close(void *link)
{
    struct redis *redis = link;
    text_close(redis->text);
    free(redis);
}

const struct peer peer_redis = {
    "Redis Streams", redis_open, redis_publish, redis_read, redis_close, redis_work};
