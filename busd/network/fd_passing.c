/* SPDX-License-Identifier: Apache-2.0
 * File descriptor passing and its accounting.
 */
#include "network/fd_passing.h"

#include "base/check.h"
#include "base/clock.h"
#include "network/connection.h"
#include "runtime/loop.h"

#include <linux/sockios.h>
#include <string.h>
#include <sys/ioctl.h>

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
static void
release_received_fds(struct connection *c)
{
    int left;
    if (c->sent_fds == 0 || ioctl(c->stream.fd, SIOCOUTQ, &left) < 0 || left > 0)
        return;
    resource_limit_release(&c->limits, RESOURCE_FDS, c->sent_fds);
    c->sent_fds = 0;
}

int64_t
fd_passing_limit(const struct settings *settings)
{
    return settings_int(settings, BROKER_CLIENT_MAX_FDS);
}

bool
fd_passing_has_capacity(struct connection *c)
{
    /* Assume the largest possible response, but no more than a small limit could ever allow. */
    int64_t max = fd_passing_limit(c->server->options.settings);
    int64_t next = API_FDS_MAX < max ? API_FDS_MAX : max;
    if (!resource_limit_allows(&c->limits, RESOURCE_FDS, next))
        release_received_fds(c);
    bool has_capacity = resource_limit_allows(&c->limits, RESOURCE_FDS, next);
    if (has_capacity)
        c->fd_wait_since_ms = -1;
    else if (c->fd_wait_since_ms < 0)
        c->fd_wait_since_ms = clock_mono_ms();
    if (!has_capacity)
        loop_timer_start(c->server->fd_poll_timer, FD_POLL_MS, 0);
    return has_capacity;
}
