/* SPDX-License-Identifier: Apache-2.0
 * TLS between brokers: version 1.3, mutual, with pinned keys. A certificate only carries its key;
 * its names, dates and signature are ignored. A handshake starts only after a valid preface.
 */
#include "base/lock_check.h"
#include "config.h"

#include "base/clock.h"
#include "base/programs.h"
#include "runtime/tls_context.h"
#include "transport/internal.h"
#include "transport/key.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>

/* For each direction; the most that one system call transfers. Pages that stay unused are free. */
enum { CIPHERTEXT_BYTES = 256 << 10 };

static const struct tls_policy policy = {
    .min_version = TLS1_3_VERSION,
    .cipher_suites = "TLS_AES_128_GCM_SHA256",
    .groups = "X25519",
    .signature_algorithms = "ed25519",
    .chain_bytes_max = 1024,
};

static const char other_listener[] =
    "the server at that address has another key than the expected broker; check that the address "
    "leads to that broker, with its original data directory, or else replace the broker with "
    "'" BUSCTL " cluster invite --replace ID'";

static void
reject_other_listener(struct peer_connection *connection)
{
    struct transport *transport = connection->transport;
    pthread_mutex_lock(&transport->lock);
    transport->dialed_as_other_ms = clock_mono_ms();
    pthread_mutex_unlock(&transport->lock);

    peer_connection_reject(
        connection, SSL_AD_UNRECOGNIZED_NAME, "it expected another broker at this address");
}

bool
transport_is_dialed_as_other(struct transport *transport)
{
    enum { RECENT_MS = 3000 }; /* a broker dials several times a second */

    pthread_mutex_lock(&transport->lock);
    int64_t dialed_ms = transport->dialed_as_other_ms;
    pthread_mutex_unlock(&transport->lock);
    return dialed_ms != 0 && clock_mono_ms() - dialed_ms < RECENT_MS;
}

/*
 * A rejected client gets the TLS alert with which a handshake would have ended, so that
 * peer_tls_explain() at the other end can name the cause.
 */
bool
peer_tls_check_preface(struct peer_connection *connection)
{
    MUST_HOLD(&connection->lock);

    struct transport *transport = connection->transport;
    uint8_t key[PEER_KEY_BYTES];
    enum preface_status status = preface_decode(
        transport->preface, connection->first_bytes, connection->first_bytes_count, key);
    if (status == PREFACE_VALID && transport_knows_key(transport, key)) {
        memcpy(connection->key, key, sizeof key);
        return true;
    }

    if (status == PREFACE_INCOMPLETE)
        peer_connection_read_preface(connection);
    else if (status == PREFACE_OTHER_PROTOCOL)
        peer_connection_reject(connection, SSL_AD_HANDSHAKE_FAILURE,
            "it speaks another protocol; cluster.listener is a port for brokers only");
    else if (status == PREFACE_OTHER_LISTENER)
        reject_other_listener(connection);
    else
        peer_connection_reject(connection, SSL_AD_BAD_CERTIFICATE,
            "its key belongs to no known member or invitation of this cluster; a new broker needs "
            "a token from `" BUSCTL " cluster invite`");
    return false;
}

/** Returns NULL if the peer may use this certificate's key, and otherwise the reason. */
static const char *
check_key(const struct peer_connection *connection, const X509 *certificate)
{
    struct public_key key;
    size_t n = sizeof key.bytes;
    const EVP_PKEY *presented = X509_get0_pubkey(certificate);
    if (!presented || EVP_PKEY_get_id(presented) != EVP_PKEY_ED25519 ||
        EVP_PKEY_get_raw_public_key(presented, key.bytes, &n) != 1 || key_hash(&key) < 0)
        return "its certificate is not that of a broker";

    if (memcmp(key.hash, connection->key, PEER_KEY_BYTES) == 0)
        return NULL;
    return connection->outbound ? other_listener
                                : "its certificate has another key than its preface names";
}

/** Replaces OpenSSL's check of the chain. OpenSSL still verifies that the peer holds the key. */
static int
verify_certificate(X509_STORE_CTX *store, void *context)
{
    (void)context;
    SSL *tls = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct peer_connection *connection = SSL_get_app_data(tls);
    const char *refusal = check_key(connection, X509_STORE_CTX_get0_cert(store));
    if (!refusal)
        return 1;

    snprintf(connection->reason, sizeof connection->reason, "%s", refusal);
    X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REJECTED); /* sent as bad_certificate */
    return 0;
}

/** Fills in an empty certificate for `pair`, and signs it. Returns true on success. */
static bool
self_sign(X509 *certificate, EVP_PKEY *pair)
{
    X509_NAME *name = X509_get_subject_name(certificate);
    if (!name ||
        !X509_NAME_add_entry_by_txt(
            name, "CN", MBSTRING_ASC, (const unsigned char *)"busd", -1, -1, 0) ||
        !X509_set_issuer_name(certificate, name))
        return false;

    if (!X509_gmtime_adj(X509_getm_notBefore(certificate), 0) ||
        !X509_gmtime_adj(X509_getm_notAfter(certificate), 0))
        return false;

    return X509_set_pubkey(certificate, pair) && X509_sign(certificate, pair, NULL) > 0;
}

/* Gives the context this broker's key, in a self-signed certificate that only carries it. */
static bool
use_key(SSL_CTX *context, const uint8_t seed[PEER_SEED_BYTES])
{
    EVP_PKEY *pair = EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, seed, PEER_SEED_BYTES);
    X509 *certificate = X509_new();
    bool ok = pair && certificate && self_sign(certificate, pair) &&
              SSL_CTX_use_certificate(context, certificate) == 1 &&
              SSL_CTX_use_PrivateKey(context, pair) == 1;

    X509_free(certificate);
    EVP_PKEY_free(pair);
    return ok;
}

static const char *
last_error_text(void)
{
    const char *text = ERR_reason_error_string(ERR_peek_error());
    return text ? text : "unknown error";
}

int
peer_tls_init(struct transport *transport)
{
    static const uint8_t zeros[PEER_KEY_BYTES];
    int rc = preface_encode(transport->self.key, zeros, transport->preface);
    if (rc == 0)
        rc = tls_context_new(&policy, &transport->tls);
    if (rc < 0)
        return rc;

    SSL_CTX *context = transport->tls;
    /* Without tickets there is no resumption, so every handshake checks the key. */
    if (!SSL_CTX_set_num_tickets(context, 0) || !use_key(context, transport->seed))
        return err_set(BUS_ERR_SYSTEM, "cannot set up TLS: %s", last_error_text());

    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_NO_AUTO_CHAIN);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    SSL_CTX_set_cert_verify_callback(context, verify_certificate, NULL);
    return 0;
}

bool
peer_tls_open(struct peer_connection *connection)
{
    BIO *inner;
    connection->tls = SSL_new(connection->transport->tls);
    if (!connection->tls || !SSL_set_app_data(connection->tls, connection) ||
        !BIO_new_bio_pair(&inner, CIPHERTEXT_BYTES, &connection->ciphertext, CIPHERTEXT_BYTES))
        return false;
    SSL_set_bio(connection->tls, inner, inner);

    /* The dialer puts its preface into the buffer ahead of OpenSSL's first message. */
    if (connection->outbound) {
        uint8_t preface[PREFACE_BYTES];
        SSL_set_connect_state(connection->tls);
        return preface_encode(connection->key, connection->transport->self.key, preface) == 0 &&
               BIO_write(inner, preface, sizeof preface) == sizeof preface;
    }

    /* The read of the preface may have taken the start of the handshake too. */
    int n = (int)connection->first_bytes_count - PREFACE_BYTES;
    SSL_set_accept_state(connection->tls);
    return BIO_write(connection->ciphertext, connection->first_bytes + PREFACE_BYTES, n) == n;
}

void
peer_tls_explain(struct peer_connection *connection)
{
    char *reason = connection->reason;
    size_t size = sizeof connection->reason;
    /* The alert bad_certificate comes from a broker that does not accept this end's key. */
    bool is_rejected = ERR_GET_REASON(ERR_peek_error()) == SSL_R_SSLV3_ALERT_BAD_CERTIFICATE;
    connection->failure = is_rejected ? DIAL_REJECTED : DIAL_OTHER_SERVER;

    if (reason[0] != '\0') {
        /* verify_certificate() has already set a more exact reason. */
    } else if (ERR_GET_REASON(ERR_peek_error()) == SSL_R_TLSV1_UNRECOGNIZED_NAME) {
        snprintf(reason, size, "%s", other_listener);
    } else if (!is_rejected) {
        snprintf(reason, size, "TLS failed (%s)%s", last_error_text(),
            connection->was_established ? "" : "; cluster.listener is a port for brokers only");
    } else if (!connection->outbound) {
        snprintf(reason, size, "it expected another broker at this address");
    } else if (connection->channel == PEER_JOINING) {
        snprintf(reason, size,
            "that broker does not know the token; get a new one with `" BUSCTL " cluster invite`");
    } else {
        snprintf(reason, size,
            "that broker does not know this broker's key; it learns new keys from the other "
            "members, so start them");
    }

    ERR_clear_error();
}
