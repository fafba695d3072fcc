/* SPDX-License-Identifier: Apache-2.0
 * OpenSSL contexts whose behaviour does not depend on the host's openssl.cnf. The peer chooses
 * among the algorithms that a context allows, and so decides what a handshake costs.
 *
 * Thread: any.
 */
#ifndef RUNTIME_TLS_CONTEXT_H
#define RUNTIME_TLS_CONTEXT_H

#include <openssl/types.h>

/** What a context allows. The lists have OpenSSL's syntax, and the preferred entry first. */
struct tls_policy {
    int min_version;           /* the maximum is TLS 1.3 */
    const char *ciphers;       /* for TLS 1.2; NULL without that version */
    const char *cipher_suites; /* for TLS 1.3 */
    const char *groups;
    const char *signature_algorithms; /* of both ends */
    long chain_bytes_max;             /* of the peer's certificates */
};

/**
 * Creates a context for servers and clients in `*context`. It requests no certificate, and allows
 * no renegotiation, compression or early data. Returns 0 or SYSTEM. Release with SSL_CTX_free().
 * Blocks: the first call reads openssl.cnf, which still selects the providers.
 */
int tls_context_new(const struct tls_policy *policy, SSL_CTX **context);

#endif
