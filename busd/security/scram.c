/* SPDX-License-Identifier: Apache-2.0
 * SCRAM message parsing, mock credentials for unknown users, and proof verification.
 */
#include "security/scram.h"

#include "base/bytes.h"
#include "base/err.h"
#include "text/base64.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    NONCE_BYTES_MAX = 512,
    BASE = 36,         /* radix of `digits` */
    NUMBER_BYTES = 17, /* holds 130 bits */
};

static const char digits[] = "0123456789abcdefghijklmnopqrstuvwxyz";

void
scram_fini(struct scram *scram)
{
    buf_fini(&scram->binding);
    buf_fini(&scram->nonce);
    buf_fini(&scram->auth);
    crypto_wipe(scram, sizeof *scram);
    buf_init(&scram->binding);
    buf_init(&scram->nonce);
    buf_init(&scram->auth);
}

static int
fail_malformed(void)
{
    return err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED, "malformed SCRAM message");
}

/* ---- parsing --------------------------------------------------------------------------------- */

/** The unparsed remainder of a message. */
struct scram_parser {
    const char *at, *end;
};

/** Consumes the attribute "<letter>=value" and the comma after it, if any. */
static bool
parse_attribute(struct scram_parser *in, char letter, const char **value, size_t *n)
{
    if (in->end - in->at < 2 || in->at[0] != letter || in->at[1] != '=')
        return false;

    *value = in->at + 2;
    const char *comma = memchr(*value, ',', (size_t)(in->end - *value));
    const char *end = comma ? comma : in->end;
    *n = (size_t)(end - *value);
    in->at = comma ? comma + 1 : in->end;
    return true;
}

/** Decodes a user name, in which "=2C" stands for a comma and "=3D" for an equals sign. */
static bool
parse_name(const char *value, size_t n, char name[USER_NAME_BYTES_MAX + 1])
{
    size_t length = 0;
    for (size_t i = 0; i < n; i++) {
        char c = value[i];
        if (c == '=') {
            if (n - i < 3)
                return false;
            if (memcmp(value + i, "=2C", 3) == 0)
                c = ',';
            else if (memcmp(value + i, "=3D", 3) != 0)
                return false;
            i += 2;
        }

        if (c == '\0' || length == USER_NAME_BYTES_MAX)
            return false;
        name[length++] = c;
    }

    name[length] = '\0';
    return length > 0;
}

static bool
is_nonce(const char *text, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (text[i] < 0x21 || text[i] > 0x7e)
            return false;
    return n > 0 && n <= NONCE_BYTES_MAX;
}

/** Consumes the GS2 header, "n,," or "y,a=name,": no channel binding, and an optional authzid. */
static bool
parse_gs2_header(struct scram_parser *in, char authzid[USER_NAME_BYTES_MAX + 1])
{
    const char *value;
    size_t n;
    authzid[0] = '\0';
    if (in->end - in->at < 3 || (in->at[0] != 'n' && in->at[0] != 'y') || in->at[1] != ',')
        return false;

    in->at += 2;
    if (parse_attribute(in, 'a', &value, &n))
        return parse_name(value, n, authzid);
    if (in->at[0] != ',')
        return false;
    in->at++;
    return true;
}

int
scram_first(struct scram *scram, const uint8_t *message, size_t n)
{
    struct scram_parser in = {(const char *)message, (const char *)message + n};
    char authzid[USER_NAME_BYTES_MAX + 1];
    const char *name, *nonce;
    size_t name_bytes, nonce_bytes;

    if (n > SCRAM_MESSAGE_BYTES_MAX || !parse_gs2_header(&in, authzid))
        return fail_malformed();

    const char *bare = in.at;
    if (!parse_attribute(&in, 'n', &name, &name_bytes) ||
        !parse_name(name, name_bytes, scram->user) ||
        !parse_attribute(&in, 'r', &nonce, &nonce_bytes) || !is_nonce(nonce, nonce_bytes))
        return fail_malformed();
    /* The optional authzid names the user whose rights the client requests. */
    if (authzid[0] && strcmp(authzid, scram->user) != 0)
        return err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED, "User:%.80s may not act as another user",
            scram->user);

    /* The client's final message must repeat the GS2 header and the nonce, and its proof covers
     * this message without that header (RFC 5802). Keep all three. */
    buf_put(&scram->binding, message, (size_t)(bare - (const char *)message));
    buf_put(&scram->nonce, nonce, nonce_bytes);
    scram->client_nonce_bytes = nonce_bytes;
    buf_put(&scram->auth, bare, (size_t)(in.end - bare));
    bool failed =
        buf_failed(&scram->binding) || buf_failed(&scram->nonce) || buf_failed(&scram->auth);
    return failed ? err_no_memory() : 0;
}

/* ---- the challenge -------------------------------------------------------------------------- */

/**
 * Picks an existing credential of this mechanism, or returns NULL if there is none. The choice is
 * stable for a given `number` while the set of users is unchanged.
 */
static const struct scram_credential *
find_template(const struct user_set *users, enum scram_mechanism mechanism, uint32_t number)
{
    uint32_t count = 0;
    for (size_t i = 0; i < users->count; i++)
        count += users->entries[i]->credential.mechanism == mechanism;

    uint32_t skip = count > 0 ? number % count : 0;
    for (size_t i = 0; count > 0 && i < users->count; i++)
        if (users->entries[i]->credential.mechanism == mechanism && skip-- == 0)
            return &users->entries[i]->credential;
    return NULL;
}

/** Returns true if the salt has only lowercase letters and digits, as from Kafka's tools. */
static bool
salt_is_base36(const struct scram_credential *credential)
{
    for (size_t i = 0; i < credential->salt_bytes; i++)
        if (!memchr(digits, credential->salt[i], BASE))
            return false;
    return true;
}

/** Formats a 130-bit number in base 36, as Kafka does for salts. Returns the digit count. */
static size_t
put_base36(uint8_t number[NUMBER_BYTES], uint8_t *out)
{
    uint8_t text[2 * NUMBER_BYTES];
    size_t first = sizeof text;
    bool any = true;

    /* Each long division yields one digit, starting with the last. */
    for (number[0] &= 3; any;) {
        unsigned remainder = 0;
        any = false;
        for (size_t i = 0; i < NUMBER_BYTES; i++) {
            remainder = remainder << 8 | number[i];
            number[i] = (uint8_t)(remainder / BASE);
            remainder %= BASE;
            any |= number[i] != 0;
        }
        text[--first] = (uint8_t)digits[remainder];
    }

    memcpy(out, text + first, sizeof text - first);
    return sizeof text - first;
}

/** Derives the salt from the secret seed `bytes`, which is overwritten. */
static int
make_salt(const uint8_t *secret, uint8_t *bytes, struct scram_credential *credential)
{
    enum crypto_hash hash = scram_hash(credential->mechanism);
    size_t block = crypto_bytes(hash);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < credential->salt_bytes; i++) {
        if (i % block == 0)
            rc = crypto_hmac(hash, secret, SCRAM_SECRET_BYTES, bytes, block, bytes);
        credential->salt[i] = bytes[i % block];
    }
    return rc;
}

int
scram_mock_credential(enum scram_mechanism mechanism, const char *user,
    const struct scram_server *server, struct scram_credential *credential)
{
    uint8_t bytes[CRYPTO_BYTES_MAX];
    *credential = (struct scram_credential){
        .mechanism = mechanism, .iterations = SCRAM_ITERATIONS, .salt_bytes = SCRAM_SALT_BYTES};

    /* The seed depends only on the secret and the name, so repeated attempts see the same salt, as
     * they would for a real user. */
    int rc = crypto_hmac(
        scram_hash(mechanism), server->secret, SCRAM_SECRET_BYTES, user, strlen(user), bytes);
    if (rc < 0)
        return rc;

    /* Imitate an existing credential. Otherwise the iteration count or the form of the salt would
     * reveal that the user is unknown. */
    const struct scram_credential *model =
        find_template(server->users, mechanism, bytes_get_u32(bytes));
    if (model) {
        credential->iterations = model->iterations;
        credential->salt_bytes = model->salt_bytes;
    }

    rc = make_salt(server->secret, bytes, credential);
    if (rc == 0 && model && salt_is_base36(model))
        credential->salt_bytes = put_base36(bytes, credential->salt);

    /* No password matches random keys. */
    if (rc == 0)
        rc = crypto_random(credential->stored_key, sizeof credential->stored_key);
    if (rc == 0)
        rc = crypto_random(credential->server_key, sizeof credential->server_key);
    return rc;
}

/** Appends "r=…,s=…,i=…". */
static int
put_challenge(const struct scram *scram, struct buf *out)
{
    char count[16];
    int n = snprintf(count, sizeof count, "%" PRId32, scram->credential.iterations);
    buf_put(out, "r=", 2);
    buf_put(out, scram->nonce.data, scram->nonce.length);
    buf_put(out, ",s=", 3);
    base64_encode(out, scram->credential.salt, scram->credential.salt_bytes);
    buf_put(out, ",i=", 3);
    buf_put(out, count, (size_t)n);
    return buf_failed(out) ? err_no_memory() : 0;
}

int
scram_challenge(struct scram *scram, const struct scram_credential *credential,
    const struct scram_server *server, struct buf *out)
{
    scram->known = credential != NULL;
    /* Build a mock for known users too, so that timing does not reveal which users exist. */
    int rc = scram_mock_credential(scram->mechanism, scram->user, server, &scram->credential);
    if (rc < 0)
        return rc;
    if (credential)
        scram->credential = *credential;

    buf_put(&scram->nonce, server->nonce, strlen(server->nonce));
    size_t start = out->length;
    rc = put_challenge(scram, out);
    if (rc < 0)
        return rc;

    buf_put(&scram->auth, ",", 1);
    buf_put(&scram->auth, out->data + start, out->length - start);
    return buf_failed(&scram->auth) || buf_failed(&scram->nonce) ? err_no_memory() : 0;
}

/* ---- the proof ------------------------------------------------------------------------------ */

/**
 * Returns true if `nonce` belongs to this exchange. librdkafka before 2.6.1 prepends the client
 * nonce a second time. Kafka long accepted that, and it is safe because the server nonce is still
 * included.
 */
static bool
is_our_nonce(const struct scram *scram, const char *nonce, size_t n)
{
    const uint8_t *ours = scram->nonce.data;
    size_t prefix_bytes = scram->client_nonce_bytes;
    if (n == scram->nonce.length + prefix_bytes && memcmp(nonce, ours, prefix_bytes) == 0) {
        nonce += prefix_bytes;
        n -= prefix_bytes;
    }
    return n == scram->nonce.length && memcmp(nonce, ours, n) == 0;
}

/** Returns true if client-final repeats the GS2 header and the nonce of this exchange. */
static bool
check_binding_and_nonce(const struct scram *scram, struct scram_parser *in)
{
    const char *value;
    size_t n;
    struct buf binding;
    if (!parse_attribute(in, 'c', &value, &n))
        return false;

    buf_init(&binding);
    bool same = base64_decode(&binding, value, n) == 0 && binding.length == scram->binding.length &&
                memcmp(binding.data, scram->binding.data, binding.length) == 0;
    buf_fini(&binding);

    return same && parse_attribute(in, 'r', &value, &n) && is_our_nonce(scram, value, n);
}

/** Decodes the proof, which is the last attribute. Sets `*before` to the length preceding it. */
static bool
parse_proof(const uint8_t *message, size_t n, struct buf *proof, size_t *before)
{
    const char *text = (const char *)message;
    size_t at = n;
    while (at > 0 && text[at - 1] != ',')
        at--;
    if (at == 0 || n - at < 2 || text[at] != 'p' || text[at + 1] != '=')
        return false;
    *before = at - 1;
    return base64_decode(proof, text + at + 2, n - at - 2) == 0;
}

/** Verifies ClientProof against StoredKey. Returns 0 or a negative error. */
static int
check_proof(const struct scram *scram, const struct buf *proof)
{
    enum crypto_hash hash = scram_hash(scram->mechanism);
    size_t n = crypto_bytes(hash);
    uint8_t key[CRYPTO_BYTES_MAX], stored[CRYPTO_BYTES_MAX];

    /* The proof is ClientKey XOR HMAC(StoredKey, AuthMessage). Recover ClientKey, whose hash must
     * be StoredKey (RFC 5802, section 3). */
    int rc = crypto_hmac(
        hash, scram->credential.stored_key, n, scram->auth.data, scram->auth.length, key);
    for (size_t i = 0; rc == 0 && i < n; i++)
        key[i] ^= proof->data[i];
    if (rc == 0)
        rc = crypto_digest(hash, key, n, stored);
    crypto_wipe(key, sizeof key);
    if (rc < 0)
        return rc;

    bool valid = crypto_equal(stored, scram->credential.stored_key, n);
    if (valid && scram->known)
        return 0;
    return err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED,
        "Authentication failed during authentication due to invalid credentials with SASL "
        "mechanism %s",
        scram_name(scram->mechanism));
}

static int
put_signature(const struct scram *scram, struct buf *out)
{
    enum crypto_hash hash = scram_hash(scram->mechanism);
    size_t n = crypto_bytes(hash);
    uint8_t signature[CRYPTO_BYTES_MAX];
    int rc = crypto_hmac(
        hash, scram->credential.server_key, n, scram->auth.data, scram->auth.length, signature);
    if (rc < 0)
        return rc;

    buf_put(out, "v=", 2);
    base64_encode(out, signature, n);
    return buf_failed(out) ? err_no_memory() : 0;
}

int
scram_final(struct scram *scram, const uint8_t *message, size_t n, struct buf *out)
{
    struct buf proof;
    size_t before = 0;
    buf_init(&proof);

    int rc = 0;
    if (n > SCRAM_MESSAGE_BYTES_MAX || !parse_proof(message, n, &proof, &before) ||
        proof.length != crypto_bytes(scram_hash(scram->mechanism)))
        rc = fail_malformed();
    if (rc == 0) {
        struct scram_parser in = {(const char *)message, (const char *)message + before};
        rc = check_binding_and_nonce(scram, &in) ? 0 : fail_malformed();
    }

    /* AuthMessage ends with the client's final message, without the proof. */
    if (rc == 0) {
        buf_put(&scram->auth, ",", 1);
        buf_put(&scram->auth, message, before);
        rc = buf_failed(&scram->auth) ? err_no_memory() : check_proof(scram, &proof);
    }

    if (rc == 0)
        rc = put_signature(scram, out);

    crypto_wipe(proof.data, proof.length);
    buf_fini(&proof);
    return rc;
}
