/* SPDX-License-Identifier: Apache-2.0
 * Hashes and random bytes: a thin wrapper that confines OpenSSL's libcrypto to one file.
 *
 * Thread: any. No function blocks, but crypto_pbkdf2() is slow.
 */
#ifndef SECURITY_CRYPTO_H
#define SECURITY_CRYPTO_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum crypto_hash {
    CRYPTO_SHA256,
    CRYPTO_SHA512,
};

enum { CRYPTO_BYTES_MAX = 64 }; /* size of the largest digest */

/** Returns the digest size in bytes: 32 or 64. */
size_t crypto_bytes(enum crypto_hash hash);

/** Computes the digest of `n` bytes. Returns 0 or a libcrypto error. */
int crypto_digest(enum crypto_hash hash, const void *data, size_t n, uint8_t out[CRYPTO_BYTES_MAX]);

/** Computes the HMAC of `n` bytes. Returns 0 or a libcrypto error. */
int crypto_hmac(enum crypto_hash hash, const void *key, size_t key_bytes, const void *data,
    size_t n, uint8_t out[CRYPTO_BYTES_MAX]);

/** The input of PBKDF2. The pointers are borrowed. */
struct crypto_password {
    const char *text;
    size_t bytes;
    const uint8_t *salt;
    size_t salt_bytes;
    int32_t iterations;
};

/**
 * Computes PBKDF2-HMAC with an output of the digest size. Takes about 1 ms per 2000 iterations.
 * Returns 0 or a libcrypto error.
 */
int crypto_pbkdf2(
    enum crypto_hash hash, const struct crypto_password *password, uint8_t out[CRYPTO_BYTES_MAX]);

/** Compares `n` bytes in constant time. Returns true if they are equal. */
bool crypto_equal(const void *a, const void *b, size_t n);

/** Generates `n` cryptographically secure random bytes. Returns 0 or a libcrypto error. */
int crypto_random(void *bytes, size_t n);

/** Overwrites a secret in a way that the compiler cannot optimize out. */
void crypto_wipe(void *bytes, size_t n);

#endif
