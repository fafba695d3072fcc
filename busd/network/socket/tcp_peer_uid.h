/* SPDX-License-Identifier: Apache-2.0
 * Identifies the user at the other end of a local TCP connection, by asking the kernel for the
 * owner of the peer's socket (sock_diag(7)).
 */
#ifndef NETWORK_SOCKET_TCP_PEER_UID_H
#define NETWORK_SOCKET_TCP_PEER_UID_H

#include <stdbool.h>
#include <sys/types.h>

enum tcp_peer_uid {
    TCP_PEER_UID_REMOTE, /* on another machine or in another network namespace */
    TCP_PEER_UID_KNOWN,
    TCP_PEER_UID_CLOSED, /* closed or reset; the owner can no longer be determined */
};

/**
 * Looks up the user that opened the other end of the connected TCP socket `fd`. Returns an enum
 * tcp_peer_uid, or SYSTEM if the kernel cannot be queried. Sets *uid only for TCP_PEER_UID_KNOWN.
 * Thread: any. Blocks: no.
 */
int tcp_peer_uid_read(int fd, uid_t *uid);

#endif
