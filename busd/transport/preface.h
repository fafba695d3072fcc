/* SPDX-License-Identifier: Apache-2.0
 * The preface: the bytes that a dialing broker sends before its TLS handshake. With them, the
 * listening broker rejects an unknown client by one comparison, before OpenSSL does any work.
 *
 *     "shmbus\r\n" | bytes 0 to 15 of S | hash of the dialer's key, XOR bytes 16 to 47 of S
 *
 * S is the SHA-512 of the hash of the listener's key. Only the metadata and the tokens contain that
 * hash, and TLS shows the key only after a valid preface. An eavesdropper can repeat a preface, so
 * it earns no more than a handshake, which then authenticates both ends.
 *
 * Thread: any. No function blocks.
 */
#ifndef TRANSPORT_PREFACE_H
#define TRANSPORT_PREFACE_H

#include "transport/transport.h"

enum { PREFACE_BYTES = 8 + 16 + PEER_KEY_BYTES };

enum preface_status {
    PREFACE_VALID,
    PREFACE_INCOMPLETE,
    PREFACE_OTHER_PROTOCOL,
    PREFACE_OTHER_LISTENER, /* it is for a broker with another key */
};

/**
 * Writes the preface with which the holder of `dialer_key` dials the holder of `listener_key`.
 * Returns 0 or NO_MEMORY.
 */
int preface_encode(const uint8_t listener_key[PEER_KEY_BYTES],
    const uint8_t dialer_key[PEER_KEY_BYTES], uint8_t preface[PREFACE_BYTES]);

/**
 * Checks the first `n` bytes of a connection. `expected` is the listener's preface for a dialer key
 * of zeros. With PREFACE_VALID, stores the key that the dialer claims to hold in `dialer_key`.
 */
enum preface_status preface_decode(const uint8_t expected[PREFACE_BYTES], const uint8_t *bytes,
    size_t n, uint8_t dialer_key[PEER_KEY_BYTES]);

#endif
