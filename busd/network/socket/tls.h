/* SPDX-License-Identifier: Apache-2.0
 * TLS streams. This is the only module of the network layer that uses OpenSSL.
 *
 * Handshakes run on a thread of their own, so no client can make the event loop parse a certificate
 * or compute with a public key.
 *
 * Thread: event loop.
 */
#ifndef NETWORK_SOCKET_TLS_H
#define NETWORK_SOCKET_TLS_H

#include <stdbool.h>

struct socket_stream;
struct settings;
struct task;
struct tls;

enum { TLS_ACCEPT_PAUSE_MS = 10 }; /* see tls_is_overloaded() */

/** Whether clients must present a certificate (ssl.client.auth). */
enum tls_client_auth {
    TLS_CLIENT_NONE = 0,
    TLS_CLIENT_REQUESTED = 1, /* a certificate is verified if presented */
    TLS_CLIENT_REQUIRED = 2,
};

/**
 * Loads the certificate, key and CA certificates named by the ssl.* settings, and starts the
 * handshake thread. Returns 0, INVALID_CONFIG with the file and the reason, or
 * another negative error. Blocks: for file I/O.
 */
int tls_open(const struct settings *settings, struct tls **tls);

/** Checks the files that tls_open() would load. Returns and blocks like tls_open(). */
int tls_check_config(const struct settings *settings);

/**
 * Reloads the files for future connections, keeping the old ones on failure. Returns and blocks
 * like tls_open().
 */
int tls_reload(struct tls *tls, const struct settings *settings);

/**
 * Returns 0, or INVALID_CONFIG with a text that names a certificate of busd's chain which is not
 * valid now, or expires soon.
 */
int tls_check_dates(const struct tls *tls);

/**
 * Frees `*tls`, which may be NULL. Streams in their handshake may then only be finished. Blocks:
 * for one step of a handshake.
 */
void tls_close(struct tls **tls);

/**
 * Returns true if many handshakes wait for the thread. A listener should then pause for
 * TLS_ACCEPT_PAUSE_MS after each accept. New clients wait in the kernel, in order, instead of
 * displacing those whose handshakes have begun.
 */
bool tls_is_overloaded(const struct tls *tls);

/** Callbacks of a TLS stream. The handshake result is reported before any input is delivered. */
struct tls_events {
    /**
     * Reports a completed handshake. `subject` is the name in the verified client certificate
     * ("CN=anna,O=x", RFC 2253), "" if that name is empty or too long, or NULL if the client
     * presented no certificate.
     */
    void (*established)(void *context, const char *subject);
    /** Reports a failed handshake or a later protocol error; the stream is then unusable. */
    void (*failed)(void *context, const char *why);
    void *context;
    /** Is woken, until tls_finish(), when STREAM_AWAITS_HANDSHAKE ends; it must call receive. */
    struct task *resume;
};

/**
 * Starts server-side TLS on a connected stream. Borrows `events`. Returns 0 or a negative error.
 * Release with tls_finish().
 */
int tls_begin(struct tls *tls, const struct tls_events *events, struct socket_stream *stream);

/**
 * Returns the host name that the client has dialed (SNI), or NULL if it has sent none, or an
 * invalid one. The handshake must be complete. The name is valid until tls_finish().
 */
const char *tls_server_name(const struct socket_stream *stream);

/**
 * Sends close_notify and frees the stream's TLS state. If the handshake thread is using the socket,
 * that thread closes it, and stream->fd becomes -1. Does nothing for a plaintext stream.
 */
void tls_finish(struct socket_stream *stream);

#endif
