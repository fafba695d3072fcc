/* SPDX-License-Identifier: Apache-2.0
 * The SASL state machine and the PLAIN mechanism (RFC 4616). SCRAM is in scram.c.
 *
 *     IDLE        -> CHOSEN      a handshake names an offered mechanism
 *     CHOSEN      -> CHALLENGED  SCRAM: the first token names the user
 *     CHALLENGED  -> IDLE        SCRAM: the proof is right
 *     CHOSEN      -> VERIFYING   PLAIN: the token has the password
 *     VERIFYING   -> IDLE        PLAIN: the password is right
 *     any         -> FAILED      a token or a password is rejected
 *
 * A return to IDLE sets `authenticated`. A further exchange must keep the mechanism and the user.
 * See docs/design/security.md.
 */
#include "security/sasl.h"

#include "base/check.h"
#include "base/err.h"

#include <stdlib.h>
#include <string.h>

static const struct {
    unsigned mechanism;
    const char *name;
} mechanisms[] = {
    {SASL_SCRAM_SHA_256, "SCRAM-SHA-256"},
    {SASL_SCRAM_SHA_512, "SCRAM-SHA-512"},
    {SASL_PLAIN, "PLAIN"},
};

enum { MECHANISMS = sizeof mechanisms / sizeof mechanisms[0] };

void
sasl_fini(struct sasl *sasl)
{
    scram_fini(&sasl->scram);
    sasl_password_free(&sasl->password);
    crypto_wipe(&sasl->credential, sizeof sasl->credential);
}

const char *
sasl_name(unsigned mechanism)
{
    for (int i = 0; i < MECHANISMS; i++)
        if (mechanisms[i].mechanism == mechanism)
            return mechanisms[i].name;
    return NULL;
}

unsigned
sasl_mechanism_from_name(const char *name)
{
    for (int i = 0; name && i < MECHANISMS; i++)
        if (strcmp(mechanisms[i].name, name) == 0)
            return mechanisms[i].mechanism;
    return 0;
}

int
sasl_handshake(struct sasl *sasl, unsigned offered, const char *mechanism, bool raw)
{
    unsigned requested = sasl_mechanism_from_name(mechanism);
    if (sasl->state != SASL_IDLE)
        return err_set(BUS_ERR_ILLEGAL_SASL_STATE,
            "unexpected SaslHandshake during authentication: finish the exchange or reconnect");
    if ((requested & offered) == 0)
        return err_set(BUS_ERR_UNSUPPORTED_SASL_MECHANISM,
            "SASL mechanism %.40s is not enabled: choose one of those listed in the response, "
            "or see the broker setting sasl.enabled.mechanisms",
            mechanism ? mechanism : "(null)");
    if (sasl->authenticated && requested != sasl->used)
        return err_set(BUS_ERR_ILLEGAL_SASL_STATE,
            "this connection authenticated with %s and cannot reauthenticate with %s",
            sasl_name(sasl->used), sasl_name(requested));

    scram_fini(&sasl->scram);
    sasl->chosen = requested;
    sasl->raw = raw;
    sasl->state = SASL_CHOSEN;
    return 0;
}

/** Completes authentication as `user`. A reauthentication must not change the user. */
static int
accept_user(struct sasl *sasl, const char *user, const struct scram_credential *credential)
{
    if (sasl->authenticated && strcmp(sasl->user, user) != 0)
        return err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED,
            "cannot change the principal from User:%.80s to User:%.80s during reauthentication",
            sasl->user, user);

    memcpy(sasl->user, user, strlen(user) + 1);
    sasl->credential = *credential;
    sasl->authenticated = true;
    sasl->used = sasl->chosen;
    sasl->state = SASL_IDLE;
    return SASL_DONE;
}

/* ---- PLAIN: authzid NUL user NUL password ---------------------------------------------------- */

void
sasl_password_free(struct sasl_password **password)
{
    if (!*password)
        return;
    crypto_wipe(*password, sizeof **password);
    free(*password);
    *password = NULL;
}

/** Consumes a NUL-terminated name. Returns false if it is unterminated or too long. */
static bool
parse_name(const uint8_t **at, const uint8_t *end, char name[USER_NAME_BYTES_MAX + 1])
{
    const uint8_t *nul = memchr(*at, 0, (size_t)(end - *at));
    if (!nul || nul - *at > USER_NAME_BYTES_MAX)
        return false;
    memcpy(name, *at, (size_t)(nul - *at) + 1);
    *at = nul + 1;
    return true;
}

static int
parse_plain(const uint8_t *token, size_t n, struct sasl_password *password)
{
    char authzid[USER_NAME_BYTES_MAX + 1];
    const uint8_t *at = token, *end = token + n;
    bool valid = parse_name(&at, end, authzid) && parse_name(&at, end, password->user) &&
                 password->user[0] && at < end && !memchr(at, 0, (size_t)(end - at));
    if (!valid)
        return err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED, "malformed PLAIN message");
    if (authzid[0] && strcmp(authzid, password->user) != 0)
        return err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED, "User:%.80s may not act as another user",
            password->user);

    password->bytes = (size_t)(end - at);
    memcpy(password->text, at, password->bytes);
    return 0;
}

/**
 * Looks up the credential. An unknown user gets a mock, so that verification takes equally long.
 */
static int
find_credential(const struct sasl_context *context, struct sasl_password *password)
{
    const struct scram_server server = {context->nonce, context->secret, context->users};
    const struct user_credential *entry =
        user_set_find(context->users, password->user, SCRAM_SHA_256);
    if (!entry)
        entry = user_set_find(context->users, password->user, SCRAM_SHA_512);

    password->known = entry != NULL;
    if (!entry)
        return scram_mock_credential(SCRAM_SHA_256, password->user, &server, &password->credential);
    password->credential = entry->credential;
    return 0;
}

static int
step_plain(struct sasl *sasl, const struct sasl_context *context, const uint8_t *token, size_t n)
{
    MUST(!sasl->password);
    sasl->password = calloc(1, sizeof *sasl->password);
    if (!sasl->password)
        return err_no_memory();

    int rc = parse_plain(token, n, sasl->password);
    if (rc == 0)
        rc = find_credential(context, sasl->password);
    if (rc < 0) {
        sasl_password_free(&sasl->password);
        return rc;
    }

    sasl->state = SASL_VERIFYING;
    return SASL_VERIFY;
}

int
sasl_verify_password(const struct sasl_password *password)
{
    const struct scram_credential *credential = &password->credential;
    enum crypto_hash hash = scram_hash(credential->mechanism);
    struct scram_credential derived = *credential;
    uint8_t salted[CRYPTO_BYTES_MAX];
    struct crypto_password input = {password->text, password->bytes, credential->salt,
        credential->salt_bytes, credential->iterations};

    int rc = crypto_pbkdf2(hash, &input, salted);
    if (rc == 0)
        rc = scram_derive_keys(&derived, salted);
    bool valid = rc == 0 && password->known &&
                 crypto_equal(derived.stored_key, credential->stored_key, crypto_bytes(hash));

    crypto_wipe(salted, sizeof salted);
    crypto_wipe(&derived, sizeof derived);
    if (rc < 0)
        return rc;
    return valid ? 0 : -BUS_ERR_SASL_AUTHENTICATION_FAILED;
}

int
sasl_finish_verify(struct sasl *sasl, const struct sasl_password *password, int rc)
{
    MUST(sasl->state == SASL_VERIFYING);
    if (rc == 0)
        rc = accept_user(sasl, password->user, &password->credential);
    else if (rc == -BUS_ERR_SASL_AUTHENTICATION_FAILED)
        rc = err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED,
            "Authentication failed: Invalid username or password");
    else
        rc = err_set((enum bus_err)(-rc), "cannot verify the password");

    if (rc < 0)
        sasl->state = SASL_FAILED;
    return rc;
}

/* ---- SCRAM ----------------------------------------------------------------------------------- */

static int
step_first(struct sasl *sasl, const struct sasl_context *context, const uint8_t *token, size_t n,
    struct buf *out)
{
    struct scram *scram = &sasl->scram;
    struct scram_server server = {context->nonce, context->secret, context->users};
    scram->mechanism = sasl->chosen == SASL_SCRAM_SHA_256 ? SCRAM_SHA_256 : SCRAM_SHA_512;
    int rc = scram_first(scram, token, n);
    if (rc < 0)
        return rc;

    const struct user_credential *entry =
        user_set_find(context->users, scram->user, scram->mechanism);
    rc = scram_challenge(scram, entry ? &entry->credential : NULL, &server, out);
    if (rc < 0)
        return rc;

    sasl->state = SASL_CHALLENGED;
    return SASL_MORE;
}

static int
step_final(struct sasl *sasl, const uint8_t *token, size_t n, struct buf *out)
{
    int rc = scram_final(&sasl->scram, token, n, out);
    if (rc == 0)
        rc = accept_user(sasl, sasl->scram.user, &sasl->scram.credential);
    scram_fini(&sasl->scram);
    return rc;
}

int
sasl_step(struct sasl *sasl, const struct sasl_context *context, const uint8_t *token, size_t n,
    struct buf *out)
{
    int rc;
    if (n > SASL_TOKEN_BYTES_MAX)
        rc = err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED,
            "SASL token of %zu bytes exceeds the limit of %d", n, SASL_TOKEN_BYTES_MAX);
    else if (sasl->state == SASL_CHALLENGED)
        rc = step_final(sasl, token, n, out);
    else if (sasl->state != SASL_CHOSEN)
        rc = err_set(
            BUS_ERR_ILLEGAL_SASL_STATE, "received a SASL token without a preceding SaslHandshake");
    else if (sasl->chosen == SASL_PLAIN)
        rc = step_plain(sasl, context, token, n);
    else
        rc = step_first(sasl, context, token, n, out);

    if (rc < 0)
        sasl->state = SASL_FAILED;
    return rc;
}
