/* SPDX-License-Identifier: Apache-2.0
 * The byte stream of a connection: a table of operations that hides whether TLS is in use.
 */
#ifndef NETWORK_SOCKET_STREAM_H
#define NETWORK_SOCKET_STREAM_H

#include "runtime/loop.h"

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>
#include <sys/types.h>

struct socket_stream;

/** Each I/O operation returns a byte count, or -1 with errno set (EAGAIN: try again later). */
struct stream_ops {
    /** Like recv(); returns 0 at end of file. */
    ssize_t (*receive)(struct socket_stream *stream, void *to, size_t bytes);
    /** Like sendmsg(). `more` means that more data follows at once, so a packet may be delayed. */
    ssize_t (*send)(struct socket_stream *stream, const struct msghdr *message, bool more);
    /** Like sendfile(); returns 0 at the end of the file. */
    ssize_t (*send_file)(struct socket_stream *stream, int fd, off_t position, size_t bytes);
    /** Returns true if receive can make progress without new input on the socket. */
    bool (*pending)(const struct socket_stream *stream);
};

/** What the next receive waits for. */
enum stream_wait {
    STREAM_AWAITS_INPUT,
    STREAM_AWAITS_OUTPUT,    /* it must send first */
    STREAM_AWAITS_HANDSHAKE, /* the handshake thread has the socket; see tls_events.resume */
};

struct socket_stream {
    const struct stream_ops *ops;
    void *state;      /* private to the ops */
    int fd;           /* non-blocking socket, owned by the connection */
    bool handshaking; /* the TLS handshake is in progress */
    enum stream_wait wait;
};

/** Returns the events (enum loop_ready) after which receive must be called; may be 0. */
static inline unsigned
stream_receive_events(const struct socket_stream *stream)
{
    if (stream->wait == STREAM_AWAITS_HANDSHAKE)
        return 0;
    return stream->wait == STREAM_AWAITS_OUTPUT ? LOOP_WRITABLE : LOOP_READABLE;
}

/** An unencrypted socket. Blocks only to read file pages from disk. */
extern const struct stream_ops stream_plain;

#endif
