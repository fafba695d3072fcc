/* SPDX-License-Identifier: Apache-2.0
 * Redis through hiredis and a Unix socket: a stream for records, lists for calls, and plain keys
 * for a table. Commands share a round trip wherever they can.
 */
#include "bench/compare/systems.h"

#include <hiredis/hiredis.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { ID_BYTES = 48 };

static const char *socket_path;
static _Thread_local redisContext *redis; /* threads cannot share a connection */
static char reply_list[ID_BYTES]; /* a caller's own list, whose name begins each of its requests */

/* Sends the commands that were appended, and returns the next reply, which the caller frees. */
static redisReply *
next_reply(void)
{
    void *received;
    require(redisGetReply(redis, &received) == REDIS_OK, redis->errstr);

    redisReply *reply = received;
    require(reply->type != REDIS_REPLY_ERROR, reply->str);
    return reply;
}

static void
skip_replies(int count)
{
    for (int i = 0; i < count; i++)
        freeReplyObject(next_reply());
}

static void
redis_connect(void)
{
    redis = redisConnectUnix(socket_path);
    require(redis && !redis->err, "cannot connect to Redis");
}

static void
redis_disconnect(void)
{
    redisFree(redis);
}

static void
redis_open(const char *path, enum role role)
{
    socket_path = path;
    snprintf(reply_list, sizeof reply_list, "replies:%d", (int)getpid());
    redis_connect();

    /* The other senders do not wait for an acknowledgement either. */
    if (role == ROLE_SENDER)
        redisAppendCommand(redis, "CLIENT REPLY OFF");
    if (role == ROLE_SERVER)
        redisAppendCommand(redis, "BRPOP " NAME " 0");
}

static void
append_record(const char *value)
{
    redisAppendCommand(redis, "XADD " NAME " * v %b", value, (size_t)VALUE_BYTES);
}

static void
redis_send(const char *value)
{
    append_record(value);
    for (int is_written = 0; !is_written;)
        require(redisBufferWrite(redis, &is_written) == REDIS_OK, redis->errstr);
}

static void
redis_write(const char *value, int count)
{
    for (int i = 0; i < count; i++)
        append_record(value);
    skip_replies(count);
}

static void
redis_write_from_thread(const char *value, size_t size)
{
    if (!redis)
        redis_connect();
    redisAppendCommand(redis, "XADD " NAME " MAXLEN 100 * v %b", value, size);
    skip_replies(1);
}

static void
redis_receive(void (*on_value)(const void *value))
{
    static char last_id[ID_BYTES] = "0";
    redisAppendCommand(redis, "XREAD COUNT %d BLOCK 0 STREAMS " NAME " %s", POLL_RECORDS, last_id);
    redisReply *reply = next_reply();

    /* The reply is [[stream, [[id, [field, value]], ...]]]. */
    redisReply *entries = reply->element[0]->element[1];
    for (size_t i = 0; i < entries->elements; i++)
        on_value(entries->element[i]->element[1]->element[1]->str);

    redisReply *last = entries->element[entries->elements - 1];
    snprintf(last_id, sizeof last_id, "%s", last->element[0]->str);
    freeReplyObject(reply);
}

static void
redis_call(const char *value)
{
    char request[VALUE_BYTES];
    memcpy(request, value, sizeof request);
    memcpy(request, reply_list, sizeof reply_list);

    redisAppendCommand(redis, "LPUSH " NAME " %b", request, sizeof request);
    redisAppendCommand(redis, "BRPOP %s 0", reply_list);
    skip_replies(2);
}

/* The BRPOP for the next request is sent together with each reply. */
static void
redis_serve(void)
{
    redisReply *popped = next_reply();
    const char *request = popped->element[1]->str;

    redisAppendCommand(redis, "LPUSH %s %b", request, request, (size_t)VALUE_BYTES);
    redisAppendCommand(redis, "BRPOP " NAME " 0");
    freeReplyObject(popped);
    skip_replies(1);
}

static void
redis_table_fill(const char *value, int count)
{
    for (int i = 0; i < count; i++) {
        char key[KEY_BYTES + 1];
        format_key(key, i);
        redisAppendCommand(redis, "SET %s %b", key, value, (size_t)VALUE_BYTES);
    }

    skip_replies(count);
    redis_disconnect();
}

static void
redis_table_get(const char *key)
{
    redisAppendCommand(redis, "GET %s", key);
    redisReply *reply = next_reply();
    require(reply->type == REDIS_REPLY_STRING, "a key is missing");
    freeReplyObject(reply);
}

const struct system redis_system = {
    .name = "redis",
    .open = redis_open,
    .send = redis_send,
    .write = redis_write,
    .write_from_thread = redis_write_from_thread,
    .receive = redis_receive,
    .call = redis_call,
    .serve = redis_serve,
    .table_fill = redis_table_fill,
    .table_open = redis_connect,
    .table_get = redis_table_get,
    .table_close = redis_disconnect,
};
