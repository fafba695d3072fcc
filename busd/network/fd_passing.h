/* SPDX-License-Identifier: Apache-2.0
 * File descriptors that go with answers on a Unix socket, and how many are on their way. Inside
 * door/ only.
 */
#ifndef NETWORK_FD_PASSING_H
#define NETWORK_FD_PASSING_H

#include "api/request/session.h"

#include <sys/socket.h>

struct connection;
struct settings;

/** Room for the control part of a message. */
union fd_passing_buffer {
    struct cmsghdr align;
    char bytes[CMSG_SPACE(API_FDS_MAX * sizeof(int))];
};

/** Puts the fds of an answer into the control part of a message; `space` lives as long as it. */
void fd_passing_attach(struct msghdr *message, union fd_passing_buffer *control,
    const struct encoded_response *response);

/** Fds of an answer have gone into the socket, where they count until the client takes them. */
void fd_passing_count_sent(struct connection *connection, int count);

/** connection_kind.has_room: whether the next answer may have fds. Else the client has to take some
 * first. */
bool fd_passing_has_capacity(struct connection *connection);

/** The most file descriptors that one connection may have under way. */
int64_t fd_passing_limit(const struct settings *settings);

#endif
