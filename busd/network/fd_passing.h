/* SPDX-License-Identifier: Apache-2.0
 * File descriptor passing (SCM_RIGHTS) on Unix sockets, and accounting of the fds in transit.
 * Internal to network/.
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

/**
 * Implements connection_kind.has_capacity: returns true if the next response may carry fds, and
 * false if the client must first receive earlier ones.
 */
bool fd_passing_has_capacity(struct connection *connection);

/** Returns the maximum number of fds that one connection may have in transit. */
int64_t fd_passing_limit(const struct settings *settings);

#endif
