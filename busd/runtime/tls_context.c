/* SPDX-License-Identifier: Apache-2.0
 * SSL_CTX_new() applies the system_default section of openssl.cnf. This file overrides it.
 */
#include "runtime/tls_context.h"

#include "base/err.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdbool.h>

enum { SECURITY_LEVEL = 2 }; /* 112 bits: RSA keys have at least 2048 */

static void
set_options(SSL_CTX *context)
{
    SSL_CTX_clear_options(context, SSL_CTX_get_options(context));
    SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION |
                                     SSL_OP_CIPHER_SERVER_PREFERENCE |
                                     SSL_OP_ENABLE_MIDDLEBOX_COMPAT);
#ifdef SSL_OP_NO_RX_CERTIFICATE_COMPRESSION /* OpenSSL 3.2 */
    SSL_CTX_set_options(
        context, SSL_OP_NO_RX_CERTIFICATE_COMPRESSION | SSL_OP_NO_TX_CERTIFICATE_COMPRESSION);
#endif
}

static bool
apply_policy(SSL_CTX *context, const struct tls_policy *policy)
{
    set_options(context);
    SSL_CTX_set_security_level(context, SECURITY_LEVEL);
    SSL_CTX_set_verify(context, SSL_VERIFY_NONE, NULL);
    SSL_CTX_set_max_cert_list(context, policy->chain_bytes_max);

    if (!SSL_CTX_set_min_proto_version(context, policy->min_version) ||
        !SSL_CTX_set_max_proto_version(context, TLS1_3_VERSION))
        return false;
    if (policy->ciphers && !SSL_CTX_set_cipher_list(context, policy->ciphers))
        return false;

    return SSL_CTX_set_ciphersuites(context, policy->cipher_suites) &&
           SSL_CTX_set1_groups_list(context, policy->groups) &&
           SSL_CTX_set1_sigalgs_list(context, policy->signature_algorithms) &&
           SSL_CTX_set1_client_sigalgs_list(context, policy->signature_algorithms) &&
           SSL_CTX_set_block_padding(context, 0);
}

int
tls_context_new(const struct tls_policy *policy, SSL_CTX **context)
{
    ERR_clear_error();
    *context = SSL_CTX_new(TLS_method());
    bool ok = *context && apply_policy(*context, policy);
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());
    ERR_clear_error();

    if (ok)
        return 0;
    SSL_CTX_free(*context);
    *context = NULL;
    return err_set(BUS_ERR_SYSTEM, "cannot set up TLS: %s; check the providers in openssl.cnf",
        reason ? reason : "unknown error");
}
