/* SPDX-License-Identifier: Apache-2.0
 * The byte stream of a connection: a table of operations that hides whether TLS is in use.
 */
#ifndef NETWORK_SOCKET_STREAM_H
#define NETWORK_SOCKET_STREAM_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>
#include <sys/types.h>

struct stream;

/** Each I/O operation returns a byte count, or -1 with errno set (EAGAIN: try again later). */
struct stream_ops {
    /** Like recv(); returns 0 at end of file. */
    ssize_t (*receive)(struct stream *stream, void *to, size_t bytes);
    /** Like sendmsg(). `more` means that more data follows at once, so a packet may be delayed. */
    ssize_t (*send)(struct stream *stream, const struct msghdr *message, bool more);
    /** Like sendfile(); returns 0 at the end of the file. */
    ssize_t (*send_file)(struct stream *stream, int fd, off_t position, size_t bytes);
    /** Returns true if input that was already read from the socket is buffered. */
    bool (*pending)(const struct stream *stream);
};

struct stream {
    const struct stream_ops *ops;
    void *state;      /* private to the ops */
    int fd;           /* non-blocking socket, owned by the connection */
    bool handshaking; /* the TLS handshake, which is expensive, is in progress */
    bool wants_write; /* receive must send first; call it when the socket is writable */
};

/** An unencrypted socket. Blocks only to read file pages from disk. */
extern const struct stream_ops stream_plain;

#endif
