/* SPDX-License-Identifier: Apache-2.0
 * Who is at the other end of a TCP connection that does not leave this machine: the kernel knows
 * the user of each socket (sock_diag(7)). Inside door/ only.
 */
#ifndef NETWORK_SOCKET_TCP_PEER_UID_H
#define NETWORK_SOCKET_TCP_PEER_UID_H

#include <stdbool.h>
#include <sys/types.h>

enum tcp_peer_uid {
    TCP_PEER_UID_REMOTE, /* on another machine or in another network namespace */
    TCP_PEER_UID_KNOWN,
    TCP_PEER_UID_CLOSED, /* closed or reset: nobody can say any more who it was */
};

/**
 * Finds the user who opened the other end of the connected TCP socket `fd`; *uid is set with
 * LOCAL_UID_KNOWN alone. An enum local_uid, or SYSTEM when the kernel cannot be asked. Thread: any.
 * Blocks: no.
 */
int tcp_peer_uid_read(int fd, uid_t *uid);

#endif
