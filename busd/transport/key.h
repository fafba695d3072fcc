/* SPDX-License-Identifier: Apache-2.0
 * The keys of brokers and invitations. A private key is an Ed25519 seed (RFC 8032), and the cluster
 * knows a key by the SHA-256 of its public key.
 *
 * Thread: any. Only key_file_load() blocks.
 */
#ifndef TRANSPORT_KEY_H
#define TRANSPORT_KEY_H

#include "transport/transport.h"

enum { PEER_PUBLIC_KEY_BYTES = 32, PEER_SIGNATURE_BYTES = 64 };

/** The public half of a key. */
struct public_key {
    uint8_t bytes[PEER_PUBLIC_KEY_BYTES];
    uint8_t hash[PEER_KEY_BYTES];
};

/** Generates a private key. Returns 0 or SYSTEM. */
int key_generate(uint8_t seed[PEER_SEED_BYTES]);

/**
 * Reads the private key in `path`, after generating the file (mode 0600) if it does not exist.
 * Returns 0, CORRUPT_MESSAGE or a system error. Blocks on disk I/O.
 */
int key_file_load(const char *path, uint8_t seed[PEER_SEED_BYTES]);

/** Derives the public key of a private key. Returns 0 or NO_MEMORY. */
int key_derive(const uint8_t seed[PEER_SEED_BYTES], struct public_key *key);

/** Sets key->hash from key->bytes. Returns 0 or NO_MEMORY. */
int key_hash(struct public_key *key);

/** Signs the hash of an invitation's key. Returns 0 or NO_MEMORY. */
int key_sign(const uint8_t seed[PEER_SEED_BYTES], const uint8_t invitation[PEER_KEY_BYTES],
    uint8_t signature[PEER_SIGNATURE_BYTES]);

/** Returns true if key_sign() made `signature` with the private half of `key`. */
bool key_verify(const struct public_key *key, const uint8_t invitation[PEER_KEY_BYTES],
    const uint8_t signature[PEER_SIGNATURE_BYTES]);

#endif
