/* SPDX-License-Identifier: Apache-2.0
 * Encoding and decoding of integers and strings.
 */
#include "metadata/pack.h"

#include "base/buf.h"
#include "base/bytes.h"
#include "base/check.h"
#include "metadata/record.h"
#include "protocol/arena.h"

#include <string.h>

enum { NULL_STRING = 0xffff };

void
pack_u8(struct buf *out, unsigned value)
{
    MUST(value <= UINT8_MAX);
    uint8_t byte = (uint8_t)value;
    buf_put(out, &byte, 1);
}

void
pack_i32(struct buf *out, int32_t value)
{
    uint8_t bytes[4];
    bytes_put_i32(bytes, value);
    buf_put(out, bytes, sizeof bytes);
}

void
pack_i64(struct buf *out, int64_t value)
{
    uint8_t bytes[8];
    bytes_put_i64(bytes, value);
    buf_put(out, bytes, sizeof bytes);
}

void
pack_string(struct buf *out, const char *text)
{
    size_t n = text ? strlen(text) : NULL_STRING;
    MUST(n < NULL_STRING || !text);
    uint8_t length[2];
    bytes_put_u16(length, (uint16_t)n);
    buf_put(out, length, sizeof length);
    if (text)
        buf_put(out, text, n);
}

const uint8_t *
unpack_bytes(struct unpack *in, size_t n)
{
    if (in->bad || (size_t)(in->end - in->at) < n) {
        in->bad = true;
        return NULL;
    }
    const uint8_t *bytes = in->at;
    in->at += n;
    return bytes;
}

unsigned
unpack_u8(struct unpack *in)
{
    const uint8_t *bytes = unpack_bytes(in, 1);
    return bytes ? *bytes : 0;
}

int32_t
unpack_i32(struct unpack *in)
{
    const uint8_t *bytes = unpack_bytes(in, 4);
    return bytes ? bytes_get_i32(bytes) : 0;
}

int64_t
unpack_i64(struct unpack *in)
{
    const uint8_t *bytes = unpack_bytes(in, 8);
    return bytes ? bytes_get_i64(bytes) : 0;
}

const char *
unpack_string(struct unpack *in, struct arena *arena)
{
    const uint8_t *length = unpack_bytes(in, 2);
    if (!length || bytes_get_u16(length) == NULL_STRING)
        return NULL;

    size_t n = bytes_get_u16(length);
    const uint8_t *bytes = unpack_bytes(in, n);
    if (!bytes || memchr(bytes, 0, n)) {
        in->bad = true;
        return NULL;
    }

    char *text = arena_string(arena, bytes, n);
    in->bad = !text;
    return text;
}

void
unpack_copy(struct unpack *in, void *to, size_t n)
{
    const uint8_t *bytes = unpack_bytes(in, n);
    if (bytes)
        memcpy(to, bytes, n);
}

void
pack_nodes(struct buf *out, const int32_t *nodes, int32_t count)
{
    MUST(count >= 0 && count <= CLUSTER_REPLICAS_MAX);
    pack_u8(out, (unsigned)count);
    for (int32_t i = 0; i < count; i++)
        pack_i32(out, nodes[i]);
}

int32_t
unpack_nodes(struct unpack *in, int32_t *nodes)
{
    int32_t count = (int32_t)unpack_u8(in);
    if (count > CLUSTER_REPLICAS_MAX) {
        in->bad = true;
        return 0;
    }

    for (int32_t i = 0; i < count; i++)
        nodes[i] = unpack_i32(in);
    return count;
}

void
pack_addresses(struct buf *out, const struct node_addresses *addresses)
{
    buf_put(out, addresses->key, sizeof addresses->key);
    pack_string(out, addresses->host);
    pack_i32(out, addresses->port);
    pack_string(out, addresses->listeners);
}

void
unpack_addresses(struct unpack *in, struct node_addresses *addresses, struct arena *arena)
{
    *addresses = (struct node_addresses){0};
    unpack_copy(in, addresses->key, sizeof addresses->key);
    const char *host = unpack_string(in, arena);
    addresses->port = unpack_i32(in);
    const char *listeners = unpack_string(in, arena);

    bool is_valid_port = addresses->port >= 0 && addresses->port <= UINT16_MAX;
    if (!host || strlen(host) >= sizeof addresses->host || !listeners ||
        strlen(listeners) >= sizeof addresses->listeners || !is_valid_port) {
        in->bad = true;
        return;
    }

    memcpy(addresses->host, host, strlen(host));
    memcpy(addresses->listeners, listeners, strlen(listeners));
}

bool
unpack_tag(struct unpack *in, unsigned tag)
{
    bool is_next = !in->bad && in->at < in->end && *in->at == tag;
    in->at += is_next;
    return is_next;
}

void
pack_node_tags(struct buf *out, const struct node_addresses *addresses)
{
    if (addresses->omitted_roles != 0) {
        pack_u8(out, NODE_TAG_ROLES);
        pack_u8(out, addresses->omitted_roles);
    }
    if (addresses->rack[0] != '\0') {
        pack_u8(out, NODE_TAG_RACK);
        pack_u8(out, (unsigned)strlen(addresses->rack));
        buf_put(out, addresses->rack, strlen(addresses->rack));
    }
}

void
unpack_node_tags(struct unpack *in, struct node_addresses *addresses)
{
    if (unpack_tag(in, NODE_TAG_ROLES)) {
        addresses->omitted_roles = (uint8_t)unpack_u8(in);
        if (addresses->omitted_roles == 0 || addresses->omitted_roles > NODE_ROLES_ALL)
            in->bad = true;
    }

    if (unpack_tag(in, NODE_TAG_RACK)) {
        size_t n = unpack_u8(in);
        in->bad = in->bad || n == 0 || n > CLUSTER_RACK_BYTES_MAX;
        unpack_copy(in, addresses->rack, n);
        in->bad = in->bad || strlen(addresses->rack) != n;
    }
}

void
pack_log_summary(struct buf *out, const struct log_summary *log)
{
    pack_i64(out, log->start_offset);
    pack_i64(out, log->high_watermark);
    pack_i64(out, log->end_offset);
    pack_i32(out, log->last_epoch);
}

struct log_summary
unpack_log_summary(struct unpack *in, int32_t node)
{
    struct log_summary log = {.node = node};
    log.start_offset = unpack_i64(in);
    log.high_watermark = unpack_i64(in);
    log.end_offset = unpack_i64(in);
    log.last_epoch = unpack_i32(in);
    return log;
}
