/* SPDX-License-Identifier: Apache-2.0
 * The encoding of the preface.
 */
#include "config.h"

#include "transport/preface.h"

#include "base/err.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <string.h>

static const char magic[] = "shmbus\r\n";

enum { MAGIC_BYTES = sizeof magic - 1, KEY_AT = PREFACE_BYTES - PEER_KEY_BYTES };

int
preface_encode(const uint8_t listener_key[PEER_KEY_BYTES], const uint8_t dialer_key[PEER_KEY_BYTES],
    uint8_t preface[PREFACE_BYTES])
{
    uint8_t secret[EVP_MAX_MD_SIZE];
    if (!EVP_Digest(listener_key, PEER_KEY_BYTES, secret, NULL, EVP_sha512(), NULL))
        return err_no_memory();

    memcpy(preface, magic, MAGIC_BYTES);
    memcpy(preface + MAGIC_BYTES, secret, PREFACE_BYTES - MAGIC_BYTES);
    for (size_t i = 0; i < PEER_KEY_BYTES; i++)
        preface[KEY_AT + i] ^= dialer_key[i];
    return 0;
}

enum preface_status
preface_decode(const uint8_t expected[PREFACE_BYTES], const uint8_t *bytes, size_t n,
    uint8_t dialer_key[PEER_KEY_BYTES])
{
    if (memcmp(bytes, magic, n < MAGIC_BYTES ? n : MAGIC_BYTES) != 0)
        return PREFACE_OTHER_PROTOCOL;

    /* Checking a part of the secret would let an attacker guess it one byte at a time. */
    if (n < PREFACE_BYTES)
        return PREFACE_INCOMPLETE;
    if (CRYPTO_memcmp(bytes, expected, KEY_AT) != 0)
        return PREFACE_OTHER_LISTENER;

    for (size_t i = 0; i < PEER_KEY_BYTES; i++)
        dialer_key[i] = bytes[KEY_AT + i] ^ expected[KEY_AT + i];
    return PREFACE_VALID;
}
