/* SPDX-License-Identifier: Apache-2.0
 * The keys of brokers and invitations.
 */
#include "config.h"

#include "transport/key.h"

#include "base/err.h"
#include "base/file.h"
#include "base/hex.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <sys/random.h>
#include <unistd.h>

/* A key file is the seed in hexadecimal and a newline. */
enum { KEY_FILE_BYTES = 2 * PEER_SEED_BYTES + 1 };

int
key_generate(uint8_t seed[PEER_SEED_BYTES])
{
    return getentropy(seed, PEER_SEED_BYTES) < 0 ? err_sys(errno, "generate a key") : 0;
}

static int
create_key_file(const char *path, uint8_t seed[PEER_SEED_BYTES])
{
    char text[KEY_FILE_BYTES];
    int rc = key_generate(seed);
    if (rc < 0)
        return rc;
    hex_format(text, seed, PEER_SEED_BYTES);
    text[KEY_FILE_BYTES - 1] = '\n';
    return file_replace(path, text, sizeof text, FILE_SYNC_ALL);
}

int
key_file_load(const char *path, uint8_t seed[PEER_SEED_BYTES])
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT ? create_key_file(path, seed) : err_sys(errno, "open %s", path);

    char text[KEY_FILE_BYTES + 2] = "";
    ssize_t n = read(fd, text, sizeof text - 1);
    int rc = n < 0 ? err_sys(errno, "read %s", path) : 0;
    close(fd);

    if (rc == 0 && (n != KEY_FILE_BYTES || !hex_parse(seed, text, PEER_SEED_BYTES)))
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE,
            "%s does not contain a key: restore it from a backup of this data directory", path);
    return rc;
}

int
key_hash(struct public_key *key)
{
    bool ok = EVP_Digest(key->bytes, sizeof key->bytes, key->hash, NULL, EVP_sha256(), NULL);
    return ok ? 0 : err_no_memory();
}

int
key_derive(const uint8_t seed[PEER_SEED_BYTES], struct public_key *key)
{
    size_t n = sizeof key->bytes;
    EVP_PKEY *pair = EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, seed, PEER_SEED_BYTES);
    bool ok = pair && EVP_PKEY_get_raw_public_key(pair, key->bytes, &n) == 1;
    EVP_PKEY_free(pair);
    return ok ? key_hash(key) : err_no_memory();
}

/* The same key signs TLS handshakes. Those texts are longer, so neither can pass for the other. */
int
key_sign(const uint8_t seed[PEER_SEED_BYTES], const uint8_t invitation[PEER_KEY_BYTES],
    uint8_t signature[PEER_SIGNATURE_BYTES])
{
    size_t n = PEER_SIGNATURE_BYTES;
    EVP_PKEY *pair = EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, seed, PEER_SEED_BYTES);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool ok = pair && context && EVP_DigestSignInit(context, NULL, NULL, NULL, pair) == 1 &&
              EVP_DigestSign(context, signature, &n, invitation, PEER_KEY_BYTES) == 1;
    EVP_MD_CTX_free(context);
    EVP_PKEY_free(pair);
    return ok ? 0 : err_no_memory();
}

bool
key_verify(const struct public_key *key, const uint8_t invitation[PEER_KEY_BYTES],
    const uint8_t signature[PEER_SIGNATURE_BYTES])
{
    EVP_PKEY *public =
        EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, NULL, key->bytes, sizeof key->bytes);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool ok =
        public && context && EVP_DigestVerifyInit(context, NULL, NULL, NULL, public) == 1 &&
        EVP_DigestVerify(context, signature, PEER_SIGNATURE_BYTES, invitation, PEER_KEY_BYTES) == 1;
    EVP_MD_CTX_free(context);
    EVP_PKEY_free(public);
    ERR_clear_error();
    return ok;
}
