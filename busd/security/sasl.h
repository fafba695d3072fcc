/* SPDX-License-Identifier: Apache-2.0
 * SASL authentication: the SaslHandshake and SaslAuthenticate exchange as a state machine. Framing,
 * delays and closing the connection are left to the API layer.
 *
 * Thread: event loop, except for sasl_verify_password(), the only slow function.
 */
#ifndef SECURITY_SASL_H
#define SECURITY_SASL_H

#include "security/scram.h"

/** Mechanisms, as bits in the set that a listener offers. */
enum {
    SASL_SCRAM_SHA_256 = 1,
    SASL_SCRAM_SHA_512 = 2,
    SASL_PLAIN = 4, /* the client sends the password itself */
    SASL_ALL = 7,
};

enum { SASL_TOKEN_BYTES_MAX = SCRAM_MESSAGE_BYTES_MAX };

enum sasl_state {
    SASL_IDLE = 0,   /* expects a handshake */
    SASL_CHOSEN,     /* expects the client's first token */
    SASL_CHALLENGED, /* expects the response to the server's challenge */
    SASL_VERIFYING,  /* expects sasl_finish_verify() */
    SASL_FAILED,     /* the connection must be closed */
};

/** A password received through PLAIN, and the credential to verify it against. */
struct sasl_password {
    char user[USER_NAME_BYTES_MAX + 1];
    struct scram_credential credential; /* the user's, or a mock */
    bool known;                         /* the user exists */
    size_t bytes;
    char text[SASL_TOKEN_BYTES_MAX];
};

/** The SASL state of one connection. Starts zeroed; free it with sasl_fini(). */
struct sasl {
    enum sasl_state state;
    bool authenticated; /* if set, a further exchange is a reauthentication */
    unsigned chosen;    /* mechanism of the exchange in progress */
    unsigned used;      /* mechanism of the last successful exchange */
    bool raw;           /* tokens are frames without a header (SaslHandshake v0) */
    struct scram scram;
    struct sasl_password *password;     /* owned; set when sasl_step() returns SASL_VERIFY */
    char user[USER_NAME_BYTES_MAX + 1]; /* valid once authenticated */
    struct scram_credential credential; /* likewise; the one that the client has proved */
};

/** The inputs of a step. The pointers are borrowed. */
struct sasl_context {
    const struct user_set *users;
    const uint8_t *secret; /* see struct scram_server */
    const char *nonce;     /* see struct scram_server; unique to this call */
};

/** Wipes and frees the state. */
void sasl_fini(struct sasl *sasl);

/** Returns a static name such as "SCRAM-SHA-256", or NULL unless exactly one SASL_* bit is set. */
const char *sasl_name(unsigned mechanism);

/** Returns the SASL_* bit of a mechanism name, or 0 if it is unknown. */
unsigned sasl_mechanism_from_name(const char *name);

/**
 * Handles a SaslHandshake for `mechanism`. Returns 0, UNSUPPORTED_SASL_MECHANISM (the client may
 * try another one), or ILLEGAL_SASL_STATE if an exchange is in progress or a reauthentication
 * changes the mechanism.
 */
int sasl_handshake(struct sasl *sasl, unsigned offered, const char *mechanism, bool raw);

/** Results of sasl_step(). */
enum sasl_status {
    SASL_DONE = 0,   /* `user` is authenticated */
    SASL_MORE = 1,   /* the client must send another token */
    SASL_VERIFY = 2, /* pass `password` to sasl_verify_password(), then call sasl_finish_verify() */
};

/**
 * Processes a client token and appends the server's token to `out`. Returns an enum sasl_status or
 * an error, which ends the exchange: SASL_AUTHENTICATION_FAILED (its message is safe to send to the
 * client), ILLEGAL_SASL_STATE if no token is expected, NO_MEMORY, or a libcrypto error.
 */
int sasl_step(struct sasl *sasl, const struct sasl_context *context, const uint8_t *token, size_t n,
    struct buf *out);

/**
 * Verifies a password, which takes several milliseconds. Returns 0, SASL_AUTHENTICATION_FAILED or a
 * libcrypto error. Thread: any.
 */
int sasl_verify_password(const struct sasl_password *password);

/**
 * Completes the exchange with the result `rc` of sasl_verify_password(). Returns SASL_DONE or an
 * error, like sasl_step().
 */
int sasl_finish_verify(struct sasl *sasl, const struct sasl_password *password, int rc);

/** Wipes and frees `*password`, which may be NULL, and sets it to NULL. */
void sasl_password_free(struct sasl_password **password);

#endif
