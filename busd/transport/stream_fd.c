/* SPDX-License-Identifier: Apache-2.0
 * Finds the descriptor of a TCP stream of nng.
 *
 * nng waits for input on its poller thread, and runs each callback on a second thread, which must
 * then wake the receiver. The receiver avoids both by waiting for the socket itself, but nng has no
 * option that returns the socket. It does return the addresses of both ends, which no other TCP
 * connection has, so this file compares them with those of each descriptor of the process.
 *
 * Nothing depends on the success: a connection whose socket is not found is only slower.
 */
#include "transport/stream_fd.h"

#include <netinet/in.h>
#include <string.h>

/* A new socket gets the lowest free descriptor. This limits a search in vain to milliseconds. */
constexpr int SEARCHED_FDS_MAX = 1 << 16;

union socket_address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

/** Returns true if `get`, which is getsockname() or getpeername(), yields this address for `fd`. */
static bool
has_address(int fd, typeof(getsockname) *get, const nng_sockaddr *expected)
{
    union socket_address found;
    if (get(fd, &found.any, &(socklen_t){sizeof found}) < 0)
        return false;

    if (found.any.sa_family == AF_INET && expected->s_family == NNG_AF_INET)
        return found.v4.sin_port == expected->s_in.sa_port &&
               found.v4.sin_addr.s_addr == expected->s_in.sa_addr;
    if (found.any.sa_family == AF_INET6 && expected->s_family == NNG_AF_INET6)
        return found.v6.sin6_port == expected->s_in6.sa_port &&
               memcmp(&found.v6.sin6_addr, expected->s_in6.sa_addr, sizeof found.v6.sin6_addr) == 0;
    return false;
}

int
stream_find_fd(nng_stream *stream)
{
    nng_sockaddr local, remote;
    if (nng_stream_get_addr(stream, NNG_OPT_LOCADDR, &local) != 0 ||
        nng_stream_get_addr(stream, NNG_OPT_REMADDR, &remote) != 0)
        return -1;

    for (int fd = 0; fd < SEARCHED_FDS_MAX; fd++)
        if (has_address(fd, getpeername, &remote) && has_address(fd, getsockname, &local))
            return fd;
    return -1;
}
