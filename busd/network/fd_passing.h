/* SPDX-License-Identifier: Apache-2.0
 * File descriptor passing (SCM_RIGHTS) on Unix sockets, and accounting of the fds in transit.
 *
 * The kernel counts such fds against busd's limit on open files until the client receives them or
 * closes its socket, and busd cannot recall them. Only its own end of the socket shows when that
 * has happened, so busd keeps that end after the connection has ended.
 */
#ifndef NETWORK_FD_PASSING_H
#define NETWORK_FD_PASSING_H

#include "api/request/session.h"

#include <sys/socket.h>

struct connection;
struct settings;

/** Buffer for the ancillary data of a message. */
union fd_passing_buffer {
    struct cmsghdr align;
    char bytes[CMSG_SPACE(API_FDS_MAX * sizeof(int))];
};

/** Attaches the fds of a response to `message`. `control` must live as long as the message. */
void fd_passing_attach(struct msghdr *message, union fd_passing_buffer *control,
    const struct encoded_response *response);

/** Records that `count` fds were sent. They stay charged until the client has received them. */
void fd_passing_count_sent(struct connection *connection, int count);

/** Releases the charge for the fds that were sent, if the client has received them all. */
void fd_passing_release_received(struct connection *connection);

/** Returns true if fds that are charged to the connection may be in the client's socket. */
bool fd_passing_is_unread(const struct connection *connection);

/** Ends the connection for the client and discards its input, but leaves the socket open. */
void fd_passing_shut_down(struct connection *connection);

/** Keeps the clients of a listener from sending fds to busd, if the kernel can do that. */
void fd_passing_reject_incoming(int listening_fd);

/**
 * Implements connection_kind.has_capacity: returns false if the next request is for fds, and
 * earlier ones must be received first. While server.pipelined_fds_max are in flight, only users
 * that have few of them get more, so that several users together cannot block the others.
 */
bool fd_passing_has_capacity(struct connection *connection);

/** Returns true if the limits permit a further response with fds. */
bool fd_passing_may_send(const struct connection *connection);

/** Returns the maximum number of fds that one connection may have in transit. */
int64_t fd_passing_limit(const struct settings *settings);

#endif
