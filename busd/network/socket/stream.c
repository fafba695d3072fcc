/* SPDX-License-Identifier: Apache-2.0
 * The plaintext stream.
 */
#include "network/socket/stream.h"

#include <sys/sendfile.h>

static ssize_t
plain_receive(struct socket_stream *stream, void *to, size_t bytes)
{
    /* Without a buffer for ancillary data, the kernel closes any fds that the client sends. */
    return recv(stream->fd, to, bytes, MSG_DONTWAIT);
}

static ssize_t
plain_send(struct socket_stream *stream, const struct msghdr *message, bool more)
{
    return sendmsg(stream->fd, message, MSG_NOSIGNAL | MSG_DONTWAIT | (more ? MSG_MORE : 0));
}

/* sendfile() has no MSG_NOSIGNAL, so busd ignores SIGPIPE. */
static ssize_t
plain_send_file(struct socket_stream *stream, int fd, off_t position, size_t bytes)
{
    return sendfile(stream->fd, fd, &position, bytes);
}

static bool
plain_pending(const struct socket_stream *stream)
{
    (void)stream;
    return false;
}

const struct stream_ops stream_plain = {plain_receive, plain_send, plain_send_file, plain_pending};
