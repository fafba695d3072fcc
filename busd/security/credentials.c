/* SPDX-License-Identifier: Apache-2.0
 * The sorted set of SCRAM credentials, their validation, and key derivation.
 */
#include "security/credentials.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

const char *
scram_name(enum scram_mechanism mechanism)
{
    return mechanism == SCRAM_SHA_256 ? "SCRAM-SHA-256" : "SCRAM-SHA-512";
}

enum crypto_hash
scram_hash(enum scram_mechanism mechanism)
{
    return mechanism == SCRAM_SHA_256 ? CRYPTO_SHA256 : CRYPTO_SHA512;
}

void
user_credential_free(struct user_credential **entry)
{
    if (!*entry)
        return;
    crypto_wipe(*entry, sizeof **entry);
    free(*entry);
    *entry = NULL;
}

struct user_credential *
user_credential_new(const char *name, const struct scram_credential *credential)
{
    size_t n = strlen(name);
    MUST(n <= USER_NAME_BYTES_MAX);
    struct user_credential *entry = calloc(1, sizeof *entry);
    if (!entry)
        return NULL;
    memcpy(entry->name, name, n);
    entry->credential = *credential;
    return entry;
}

void
user_set_fini(struct user_set *set)
{
    for (size_t i = 0; i < set->count; i++)
        user_credential_free(&set->entries[i]);
    free(set->entries);
    *set = (struct user_set){0};
}

static int
compare(const struct user_credential *entry, const char *name, enum scram_mechanism mechanism)
{
    int order = strcmp(entry->name, name);
    enum scram_mechanism entry_mechanism = entry->credential.mechanism;
    return order ? order : (entry_mechanism > mechanism) - (entry_mechanism < mechanism);
}

struct credential_key {
    const char *name;
    enum scram_mechanism mechanism;
};

static int
compare_credential_key(const void *key, const void *item)
{
    const struct credential_key *k = key;
    int order = compare(*(struct user_credential *const *)item, k->name, k->mechanism);
    return (order < 0) - (order > 0);
}

/** Returns the index of the first entry that is not less than (name, mechanism). */
static size_t
lower_bound(const struct user_set *set, const char *name, enum scram_mechanism mechanism)
{
    const struct credential_key key = {name, mechanism};
    return array_lower_bound(
        &key, set->entries, set->count, sizeof *set->entries, compare_credential_key);
}

static bool
is_at(const struct user_set *set, size_t at, const char *name, enum scram_mechanism mechanism)
{
    return at < set->count && compare(set->entries[at], name, mechanism) == 0;
}

int
user_set_reserve(struct user_set *set)
{
    return ARRAY_RESERVE(set->entries, set->capacity, set->count + 1) ? 0 : -BUS_ERR_NO_MEMORY;
}

struct user_credential *
user_set_put(struct user_set *set, struct user_credential *entry)
{
    enum scram_mechanism mechanism = entry->credential.mechanism;
    size_t at = lower_bound(set, entry->name, mechanism);
    if (is_at(set, at, entry->name, mechanism)) {
        struct user_credential *old = set->entries[at];
        set->entries[at] = entry;
        return old;
    }

    MUST(set->count < set->capacity);
    memmove(set->entries + at + 1, set->entries + at, (set->count - at) * sizeof set->entries[0]);
    set->entries[at] = entry;
    set->count++;
    return NULL;
}

struct user_credential *
user_set_remove(struct user_set *set, const char *name, enum scram_mechanism mechanism)
{
    size_t at = lower_bound(set, name, mechanism);
    if (!is_at(set, at, name, mechanism))
        return NULL;

    struct user_credential *entry = set->entries[at];
    set->count--;
    memmove(set->entries + at, set->entries + at + 1, (set->count - at) * sizeof set->entries[0]);
    return entry;
}

struct user_credential *
user_set_find(const struct user_set *set, const char *name, enum scram_mechanism mechanism)
{
    size_t at = lower_bound(set, name, mechanism);
    return is_at(set, at, name, mechanism) ? set->entries[at] : NULL;
}

bool
user_set_has(
    const struct user_set *set, const char *name, const struct scram_credential *credential)
{
    const struct user_credential *entry = user_set_find(set, name, credential->mechanism);
    return entry && crypto_equal(entry->credential.stored_key, credential->stored_key,
                        crypto_bytes(scram_hash(credential->mechanism)));
}

int
user_check_name(const char *name)
{
    size_t n = name ? strlen(name) : 0;
    if (n > 0 && n <= USER_NAME_BYTES_MAX)
        return 0;
    return err_set(BUS_ERR_UNACCEPTABLE_CREDENTIAL,
        "a user name must be 1 to %d bytes long, got %zu", USER_NAME_BYTES_MAX, n);
}

int
scram_check(const struct scram_credential *credential)
{
    if (credential->mechanism != SCRAM_SHA_256 && credential->mechanism != SCRAM_SHA_512)
        return err_set(BUS_ERR_UNSUPPORTED_SASL_MECHANISM,
            "unknown SCRAM mechanism %d: expected 1 (SCRAM-SHA-256) or 2 (SCRAM-SHA-512)",
            (int)credential->mechanism);
    if (credential->iterations < SCRAM_ITERATIONS_MIN ||
        credential->iterations > SCRAM_ITERATIONS_MAX)
        return err_set(BUS_ERR_UNACCEPTABLE_CREDENTIAL,
            "invalid iteration count %" PRId32 ": expected %d to %d", credential->iterations,
            SCRAM_ITERATIONS_MIN, SCRAM_ITERATIONS_MAX);
    if (credential->salt_bytes == 0 || credential->salt_bytes > SCRAM_SALT_BYTES_MAX)
        return err_set(BUS_ERR_UNACCEPTABLE_CREDENTIAL,
            "a salt must be 1 to %d bytes long, got %zu", SCRAM_SALT_BYTES_MAX,
            credential->salt_bytes);
    return 0;
}

int
scram_derive_keys(struct scram_credential *credential, const uint8_t *salted)
{
    enum crypto_hash hash = scram_hash(credential->mechanism);
    uint8_t client_key[CRYPTO_BYTES_MAX];
    size_t n = crypto_bytes(hash);
    int rc = crypto_hmac(hash, salted, n, "Client Key", 10, client_key);
    if (rc == 0)
        rc = crypto_digest(hash, client_key, n, credential->stored_key);
    if (rc == 0)
        rc = crypto_hmac(hash, salted, n, "Server Key", 10, credential->server_key);

    crypto_wipe(client_key, sizeof client_key);
    return rc;
}
