/* SPDX-License-Identifier: Apache-2.0
 * SCRAM credentials of users, sorted by name and mechanism. A credential is enough to verify a
 * password but not to log in.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef SECURITY_CREDENTIALS_H
#define SECURITY_CREDENTIALS_H

#include "security/crypto.h"

/** The values match Kafka's ScramMechanism, on the wire and on disk. */
enum scram_mechanism {
    SCRAM_SHA_256 = 1,
    SCRAM_SHA_512 = 2,
};

enum {
    USER_NAME_BYTES_MAX = 255,
    SCRAM_SALT_BYTES_MAX = 255,
    SCRAM_SALT_BYTES = 32, /* busctl's default; also used for mock credentials */
    SCRAM_ITERATIONS_MIN = 4096,
    SCRAM_ITERATIONS = 8192, /* busctl's default; also used for mock credentials */
    SCRAM_ITERATIONS_MAX = 16384,
};

struct scram_credential {
    enum scram_mechanism mechanism;
    int32_t iterations;
    uint8_t salt[SCRAM_SALT_BYTES_MAX];
    size_t salt_bytes;
    uint8_t stored_key[CRYPTO_BYTES_MAX];
    uint8_t server_key[CRYPTO_BYTES_MAX];
};

/** One credential of a user. A user has one entry per mechanism. */
struct user_credential {
    char name[USER_NAME_BYTES_MAX + 1];
    struct scram_credential credential;
};

struct user_set {
    struct user_credential **entries; /* owned; sorted by name, then mechanism */
    size_t count;
    size_t capacity;
};

/** Returns the static name of a mechanism, such as "SCRAM-SHA-256". */
const char *scram_name(enum scram_mechanism mechanism);

/** Returns the hash function of a mechanism. */
enum crypto_hash scram_hash(enum scram_mechanism mechanism);

/** Wipes and frees all entries. */
void user_set_fini(struct user_set *set);

/** Wipes and frees `*entry`, which may be NULL and must not be in a set, and sets it to NULL. */
void user_credential_free(struct user_credential **entry);

/** Allocates an entry. `name` must already be validated. Returns NULL if out of memory. */
struct user_credential *user_credential_new(
    const char *name, const struct scram_credential *credential);

/** Reserves capacity so that the next user_set_put() cannot fail. Returns 0 or NO_MEMORY. */
int user_set_reserve(struct user_set *set);

/**
 * Inserts `entry` and takes ownership; capacity must be reserved. Returns the replaced entry, which
 * the caller must free, or NULL.
 */
struct user_credential *user_set_put(struct user_set *set, struct user_credential *entry);

/** Removes an entry and returns it, or NULL if there is none. The caller must free it. */
struct user_credential *user_set_remove(
    struct user_set *set, const char *name, enum scram_mechanism mechanism);

/** Returns the entry of a user and mechanism (borrowed), or NULL. */
struct user_credential *user_set_find(
    const struct user_set *set, const char *name, enum scram_mechanism mechanism);

/** Returns true if `credential` is still the one that user `name` has for its mechanism. */
bool user_set_has(
    const struct user_set *set, const char *name, const struct scram_credential *credential);

/** Validates a user name. Returns 0 or UNACCEPTABLE_CREDENTIAL. */
int user_check_name(const char *name);

/** Validates a credential. Returns 0, UNSUPPORTED_SASL_MECHANISM or UNACCEPTABLE_CREDENTIAL. */
int scram_check(const struct scram_credential *credential);

/**
 * Derives StoredKey and ServerKey from a salted password, which has the length of the hash. Returns
 * 0 or a libcrypto error.
 */
int scram_derive_keys(struct scram_credential *credential, const uint8_t *salted);

#endif
