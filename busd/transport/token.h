/* SPDX-License-Identifier: Apache-2.0
 * The token with which a broker joins a cluster. It is one line of text:
 *
 *     shmbus1/HOST:PORT/CLUSTER_ID/KEY SEED CRC     (the last three in hexadecimal, without spaces)
 *
 * The CRC-32C leaves out the address, since the key already shows whether that is right.
 */
#ifndef TRANSPORT_TOKEN_H
#define TRANSPORT_TOKEN_H

#include "transport/transport.h"

enum { TOKEN_TEXT_BYTES = 512 };

struct join_token {
    /* Of the inviting broker. */
    char host[PEER_HOST_BYTES_MAX + 1];
    int32_t port;
    char cluster_id[PEER_CLUSTER_ID_BYTES_MAX + 1];
    uint8_t key[PEER_KEY_BYTES];

    uint8_t seed[PEER_SEED_BYTES]; /* the secret: the invitation's one-time key */
};

/** Formats a token, without a newline. */
void token_format(const struct join_token *token, char text[TOKEN_TEXT_BYTES]);

/** Parses a token, ignoring white space around it. Returns 0 or INVALID_CONFIG. */
int token_parse(const char *text, struct join_token *token);

/** Reads a token from a file, or from standard input if `path` is "-". Returns 0 or an error. */
int token_read(const char *path, struct join_token *token);

#endif
