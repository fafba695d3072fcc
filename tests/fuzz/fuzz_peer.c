/* SPDX-License-Identifier: Apache-2.0
 * Fuzz target for what one broker reads from another: frames, messages and tokens.
 */
#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "fuzz/target.h"
#include "transport/token.h"

#include <stdlib.h>
#include <string.h>

/** Encodes what was decoded and decodes that again, which must succeed. */
static void
check_round_trip(enum peer_message_type type, const void *message)
{
    struct buf frame;
    struct arena arena;
    void *again;
    buf_init(&frame);
    MUST(peer_message_encode(type, message, &frame) == 0);

    struct peer_header header = {type, frame.length - PEER_HEADER_BYTES};
    MUST(peer_message_decode(&header, frame.data + PEER_HEADER_BYTES, &arena, &again) == 0);

    arena_fini(&arena);
    buf_fini(&frame);
}

static void
decode_body(const struct peer_header *header, const uint8_t *body)
{
    struct arena arena;
    void *message;
    if (peer_message_decode(header, body, &arena, &message) == 0)
        check_round_trip(header->type, message);
    else
        MUST(err_text()[0] != '\0');
    arena_fini(&arena);
}

static void
decode_frames(const uint8_t *at, size_t left, enum peer_channel channel)
{
    struct peer_header header;
    while (left >= PEER_HEADER_BYTES && peer_header_decode(at, channel, &header) == 0 &&
           header.body_bytes <= left - PEER_HEADER_BYTES) {
        MUST((header.type == PEER_HELLO) == (channel == PEER_CHANNELS));
        decode_body(&header, at + PEER_HEADER_BYTES);
        at += PEER_HEADER_BYTES + header.body_bytes;
        left -= PEER_HEADER_BYTES + header.body_bytes;
    }
}

static void
parse_token(const uint8_t *data, size_t size)
{
    struct join_token token, again;
    char formatted[TOKEN_TEXT_BYTES];
    char *text = strndup((const char *)data, size);
    MUST(text);

    if (token_parse(text, &token) == 0) {
        token_format(&token, formatted);
        MUST(token_parse(formatted, &again) == 0 && again.port == token.port);
    }

    free(text);
}

/* Each input is tried as a stream on every channel, as the body of every type, and as a token. */
int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0)
        return 0;

    for (enum peer_channel channel = 0; channel <= PEER_CHANNELS; channel++)
        decode_frames(data, size, channel);

#define X(number, name, channel, c_name)                                                           \
    decode_body(&(struct peer_header){PEER_##name, size}, data);
#include "transport/peer_messages.def"
#undef X
    parse_token(data, size);
    return 0;
}
