/* SPDX-License-Identifier: Apache-2.0
 * The server side of SCRAM (RFC 5802, RFC 7677), without channel binding:
 *
 *     scram_first()      parses client-first, which names the user
 *     scram_challenge()  builds server-first, with the salt and iteration count
 *     scram_final()      verifies the proof in client-final and builds server-final
 *
 * Thread: event loop. No function blocks.
 */
#ifndef SECURITY_SCRAM_H
#define SECURITY_SCRAM_H

#include "base/buf.h"
#include "security/credentials.h"

enum {
    SCRAM_MESSAGE_BYTES_MAX = 4096, /* limit for client messages */
    SCRAM_SECRET_BYTES = 32,
};

/** One exchange. Starts zeroed with `mechanism` set; free it with scram_fini(). */
struct scram {
    enum scram_mechanism mechanism;
    char user[USER_NAME_BYTES_MAX + 1]; /* as claimed by the client */
    struct buf binding;                 /* GS2 header of client-first, which client-final repeats */
    struct buf nonce;                   /* the client nonce, then with the server nonce appended */
    size_t client_nonce_bytes;          /* length of the client nonce */
    struct buf auth;                    /* AuthMessage, which both sides sign */
    struct scram_credential credential;
    bool known; /* the user exists; false for a mock credential */
};

/** Wipes and frees the state. */
void scram_fini(struct scram *scram);

/** Parses the client-first message. Returns 0, SASL_AUTHENTICATION_FAILED or NO_MEMORY. */
int scram_first(struct scram *scram, const uint8_t *message, size_t n);

/** The server's inputs to an exchange. The pointers are borrowed. */
struct scram_server {
    const char *nonce;     /* random letters and digits */
    const uint8_t *secret; /* SCRAM_SECRET_BYTES, constant; derives the salts of mock credentials */
    const struct user_set *users; /* mock credentials imitate these */
};

/**
 * Appends the server-first message. `credential` is NULL for an unknown user. To hide that, the
 * client gets a plausible salt and fails only at the proof. Returns 0 or a negative error.
 */
int scram_challenge(struct scram *scram, const struct scram_credential *credential,
    const struct scram_server *server, struct buf *out);

/**
 * Builds the mock credential of an unknown user, which no password matches. Its salt format and
 * iteration count imitate an existing user, or else busctl's defaults. Returns 0 or a libcrypto
 * error.
 */
int scram_mock_credential(enum scram_mechanism mechanism, const char *user,
    const struct scram_server *server, struct scram_credential *credential);

/**
 * Verifies the client-final message and appends server-final. Returns 0 if the client knows the
 * password, or SASL_AUTHENTICATION_FAILED if it does not or the user is unknown.
 */
int scram_final(struct scram *scram, const uint8_t *message, size_t n, struct buf *out);

#endif
