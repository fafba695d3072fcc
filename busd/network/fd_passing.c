/* SPDX-License-Identifier: Apache-2.0
 * File descriptor passing and its accounting.
 */
#include "network/fd_passing.h"

#include "api/api.h"
#include "base/check.h"
#include "base/clock.h"
#include "network/connection.h"
#include "runtime/loop.h"

#include <linux/sockios.h>
#include <string.h>
#include <sys/ioctl.h>

/* From Linux 6.16. The architectures that are excluded have other numbers. */
#if !defined(SO_PASSRIGHTS) && !defined(__hppa__) && !defined(__sparc__)
#define SO_PASSRIGHTS 83
#endif

void
fd_passing_attach(struct msghdr *message, union fd_passing_buffer *control,
    const struct encoded_response *response)
{
    MUST(response->fd_count <= API_FDS_MAX);
    size_t n = (size_t)response->fd_count * sizeof(int);
    memset(control, 0, sizeof *control);
    message->msg_control = control->bytes;
    message->msg_controllen = CMSG_SPACE(n);

    struct cmsghdr *head = CMSG_FIRSTHDR(message);
    head->cmsg_level = SOL_SOCKET;
    head->cmsg_type = SCM_RIGHTS;
    head->cmsg_len = CMSG_LEN(n);
    memcpy(CMSG_DATA(head), response->fds, n);
}

void
fd_passing_count_sent(struct connection *c, int count)
{
    c->sent_fds += count;
}

/*
 * An fd in an unread socket is still open: it keeps deleted segments on disk, and the kernel counts
 * it against busd. Only an empty socket queue proves that the client received them all.
 */
static bool
has_unread_output(const struct connection *c)
{
    int left;
    return ioctl(c->stream.fd, SIOCOUTQ, &left) == 0 && left > 0;
}

bool
fd_passing_is_unread(const struct connection *c)
{
    return c->limits.used[RESOURCE_FDS] > 0 && has_unread_output(c);
}

void
fd_passing_release_received(struct connection *c)
{
    if (c->sent_fds == 0 || has_unread_output(c))
        return;
    resource_limit_release(&c->limits, RESOURCE_FDS, c->sent_fds);
    c->sent_fds = 0;
}

void
fd_passing_shut_down(struct connection *c)
{
    char discarded[4096];
    shutdown(c->stream.fd, SHUT_RDWR);
    /* A client can send its own socket as an fd. If that stayed in our input, it would never be
     * closed, even after the client's exit, and the fds in it would stay in flight. */
    while (recv(c->stream.fd, discarded, sizeof discarded, MSG_DONTWAIT) > 0)
        continue;
}

/* Closing a descriptor can block, as with SO_LINGER, and busd would have to close what it gets. */
void
fd_passing_reject_incoming(int listening_fd)
{
#ifdef SO_PASSRIGHTS
    (void)setsockopt(listening_fd, SOL_SOCKET, SO_PASSRIGHTS, &(int){0}, sizeof(int));
#else
    (void)listening_fd;
#endif
}

int64_t
fd_passing_limit(const struct settings *settings)
{
    return settings_int(settings, BROKER_CLIENT_MAX_FDS);
}

bool
fd_passing_may_send(const struct connection *c)
{
    const struct server *server = c->server;
    /* Assume the largest possible response, but no more than a small limit could ever allow. */
    int64_t max = fd_passing_limit(server->options.settings);
    int64_t next = API_FDS_MAX < max ? API_FDS_MAX : max;

    /* While many fds are in flight, the remainder is kept for the users that have few. */
    int64_t total = c->entity->limits.parent->used[RESOURCE_FDS] + server->options.inherited_fds;
    if (total >= server->pipelined_fds_max && !c->is_admin &&
        c->entity->limits.used[RESOURCE_FDS] >= API_FDS_MAX)
        return false;
    return resource_limit_allows(&c->limits, RESOURCE_FDS, next);
}

bool
fd_passing_has_capacity(struct connection *c)
{
    fd_passing_release_received(c);
    bool has_capacity =
        !api_passes_fds(frame_reader_peek_api_key(&c->reader)) || fd_passing_may_send(c);

    if (has_capacity)
        c->fd_wait_since_ms = -1;
    else if (c->fd_wait_since_ms < 0)
        c->fd_wait_since_ms = clock_mono_ms();
    /* No event shows that a client has received its fds, so poll for that. */
    if (!has_capacity)
        loop_timer_start(c->server->fd_poll_timer, FD_POLL_MS, 0);
    return has_capacity;
}
