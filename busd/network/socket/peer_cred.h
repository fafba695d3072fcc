/* SPDX-License-Identifier: Apache-2.0
 * The credentials of the peer of a Unix socket, as reported by the kernel. Internal to network/.
 */
#ifndef NETWORK_SOCKET_PEER_CRED_H
#define NETWORK_SOCKET_PEER_CRED_H

struct session;

/**
 * Fills in the session's uid, pid, same_pid_namespace, socket_name and groups. The caller frees the
 * groups, also after a failure. Returns 0 or a negative system error. Blocks: no.
 */
int peer_cred_read(int fd, struct session *session);

#endif
