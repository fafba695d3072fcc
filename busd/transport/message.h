/* SPDX-License-Identifier: Apache-2.0
 * The encoding of messages between brokers. A frame is the length of its body (32 bits,
 * big-endian), the number of its type (8 bits) and the body.
 *
 * Thread: any. No function blocks.
 */
#ifndef TRANSPORT_MESSAGE_H
#define TRANSPORT_MESSAGE_H

#include <stddef.h>
#include <stdint.h>

struct arena;
struct buf;

/** Each channel has its own TCP connections, so that bulk data does not delay heartbeats. */
enum peer_channel {
    PEER_CONTROL,     /* Raft, heartbeats and proposals; used by the consensus thread */
    PEER_REPLICATION, /* replica fetches; used by the event loop */
    PEER_TUNNEL,      /* connections of clients; used by the event loop */
    PEER_JOINING,     /* holders of an invitation; used by the event loop */
    PEER_CHANNELS
};

enum peer_message_type {
#define X(number, name, channel, c_name) PEER_##name = (number),
#include "transport/peer_messages.def"
#undef X
};

enum {
    PEER_HEADER_BYTES = 5,
    PEER_BODY_BYTES_MAX = INT32_MAX,
    PEER_UNTRUSTED_BODY_BYTES_MAX = 64 << 10, /* of Hello, and on PEER_JOINING */
};

/** The header of a frame. */
struct peer_header {
    enum peer_message_type type;
    size_t body_bytes;
};

/** Appends the frame of a message. Returns 0, or an error of wire_encode(). */
int peer_message_encode(enum peer_message_type type, const void *message, struct buf *out);

/**
 * Decodes the header of a frame that arrived on `channel`, which is PEER_CHANNELS for the first
 * frame of a connection. Returns 0, or INVALID_REQUEST if the type or the length is not allowed.
 */
int peer_header_decode(
    const uint8_t bytes[PEER_HEADER_BYTES], enum peer_channel channel, struct peer_header *header);

/**
 * Decodes a body into `*message`, a struct in `arena` whose byte strings point into `body`.
 * Initializes the arena, which the caller must free even after a failure. Returns 0 or an error of
 * wire_decode().
 */
int peer_message_decode(
    const struct peer_header *header, const uint8_t *body, struct arena *arena, void **message);

#endif
