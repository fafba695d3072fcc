/* SPDX-License-Identifier: Apache-2.0
 * The encoding of messages between brokers.
 */
#include "config.h"

#include "transport/message.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "protocol/messages.h"
#include "protocol/wire.h"

/* Decoded structs are larger than their encoding; the arena of a message is limited by its size. */
enum { ARENA_BYTES_MIN = 64 << 10, ARENA_BYTES_PER_BODY_BYTE = 32 };

static const struct {
    const struct schema *schema; /* NULL for an unused number */
    enum peer_channel channel;
} types[UINT8_MAX + 1] = {
#define X(number, name, channel, c_name) [number] = {&c_name##_schema, channel},
#include "transport/peer_messages.def"
#undef X
};

int
peer_message_encode(enum peer_message_type type, const void *message, struct buf *out)
{
    size_t start = out->length;
    MUST(types[type].schema);
    if (!buf_extend(out, PEER_HEADER_BYTES))
        return err_no_memory();

    int rc = wire_encode(types[type].schema, 0, message, out);
    size_t body_bytes = out->length - start - PEER_HEADER_BYTES;
    if (rc == 0 && body_bytes > PEER_BODY_BYTES_MAX)
        rc = err_set(BUS_ERR_INVALID_REQUEST, "a %s of %zu bytes is too large",
            types[type].schema->name, body_bytes);
    if (rc < 0) {
        out->length = start;
        return rc;
    }

    bytes_put_u32(out->data + start, (uint32_t)body_bytes);
    out->data[start + 4] = (uint8_t)type;
    return 0;
}

/* Returns true if a type of message may arrive on `channel`, or as a connection's first frame. */
static bool
is_allowed(uint8_t number, enum peer_channel channel)
{
    if (channel == PEER_CHANNELS)
        return number == PEER_HELLO;
    if (number == PEER_PROBE || number == PEER_PROBE_ECHO)
        return channel != PEER_JOINING;
    return number == PEER_KEEP_ALIVE || (types[number].schema && types[number].channel == channel);
}

int
peer_header_decode(
    const uint8_t bytes[PEER_HEADER_BYTES], enum peer_channel channel, struct peer_header *header)
{
    uint32_t body_bytes = bytes_get_u32(bytes);
    uint8_t number = bytes[4];
    bool is_trusted = channel != PEER_CHANNELS && channel != PEER_JOINING;
    if (!is_allowed(number, channel))
        return err_set(BUS_ERR_INVALID_REQUEST, "unexpected message of type %d", number);
    /* The body is allocated before it arrives, so only a member may announce a large one. */
    if (body_bytes > (is_trusted ? PEER_BODY_BYTES_MAX : PEER_UNTRUSTED_BODY_BYTES_MAX))
        return err_set(BUS_ERR_INVALID_REQUEST, "a %s of %u bytes is too large",
            types[number].schema->name, body_bytes);

    *header = (struct peer_header){.type = number, .body_bytes = body_bytes};
    return 0;
}

int
peer_message_decode(
    const struct peer_header *header, const uint8_t *body, struct arena *arena, void **message)
{
    const struct schema *schema = types[header->type].schema;
    uint64_t limit = ARENA_BYTES_MIN + (uint64_t)header->body_bytes * ARENA_BYTES_PER_BODY_BYTE;
    arena_init(arena, limit < SIZE_MAX ? (size_t)limit : SIZE_MAX);
    *message = arena_alloc(arena, schema->size);
    if (!*message)
        return -BUS_ERR_NO_MEMORY;
    return wire_decode(schema, 0, body, header->body_bytes, *message, arena);
}
