/* SPDX-License-Identifier: Apache-2.0 */
#include "network/socket/tcp_peer_uid.h"

#include "base/err.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/** A question about one socket, as it goes to the kernel. */
struct diag_query {
    struct nlmsghdr header;
    struct inet_diag_req_v2 request;
};

/** The kernel's answer, with room for what it may add. */
union diag_response {
    struct nlmsghdr header;
    char bytes[1024];
};

static bool
is_v4(const struct sockaddr_storage *name)
{
    const struct sockaddr_in6 *v6 = (const void *)name;
    return name->ss_family == AF_INET || IN6_IS_ADDR_V4MAPPED(&v6->sin6_addr);
}

/** Takes the address apart as the kernel wants it; a v4 address in a v6 one is a v4 address. */
static void
split_address(const struct sockaddr_storage *name, __be32 address[4], __be16 *port)
{
    const struct sockaddr_in *v4 = (const void *)name;
    const struct sockaddr_in6 *v6 = (const void *)name;
    if (name->ss_family == AF_INET) {
        memcpy(address, &v4->sin_addr, sizeof v4->sin_addr);
        *port = v4->sin_port;
    } else {
        size_t skip = is_v4(name) ? 12 : 0;
        memcpy(address, v6->sin6_addr.s6_addr + skip, sizeof v6->sin6_addr - skip);
        *port = v6->sin6_port;
    }
}

/** Asks for the socket whose own end is our peer, and whose peer is our own end. */
static bool
make_query(int fd, struct diag_query *query)
{
    struct sockaddr_storage local, peer;
    socklen_t local_bytes = sizeof local, peer_bytes = sizeof peer;
    if (getsockname(fd, (struct sockaddr *)&local, &local_bytes) < 0 ||
        getpeername(fd, (struct sockaddr *)&peer, &peer_bytes) < 0 ||
        local.ss_family != peer.ss_family ||
        (local.ss_family != AF_INET && local.ss_family != AF_INET6))
        return false;
    *query = (struct diag_query){
        .header = {.nlmsg_len = sizeof *query,
            .nlmsg_type = SOCK_DIAG_BY_FAMILY,
            .nlmsg_flags = NLM_F_REQUEST},
        .request = {.sdiag_family = is_v4(&local) ? AF_INET : AF_INET6,
            .sdiag_protocol = IPPROTO_TCP,
            .idiag_states = ~0u},
    };
    struct inet_diag_sockid *id = &query->request.id;
    split_address(&peer, id->idiag_src, &id->idiag_sport);
    split_address(&local, id->idiag_dst, &id->idiag_dport);
    id->idiag_cookie[0] = id->idiag_cookie[1] = INET_DIAG_NOCOOKIE;
    return true;
}

/**
 * A socket without an owner, as one that is closed and not yet forgotten, is told with user 0: only
 * one that has an inode counts. Its state does not matter: who has shut down his half may still
 * have asked for something. Where there is none such, the kernel may tell of one that listens
 * there.
 */
static enum tcp_peer_uid
parse_response(const struct inet_diag_msg *info, const struct diag_query *query, uid_t *uid)
{
    if (info->idiag_state == TCP_LISTEN || info->id.idiag_sport != query->request.id.idiag_sport ||
        info->id.idiag_dport != query->request.id.idiag_dport)
        return TCP_PEER_UID_REMOTE;
    if (info->idiag_inode == 0)
        return TCP_PEER_UID_CLOSED;
    *uid = info->idiag_uid;
    return TCP_PEER_UID_KNOWN;
}

static int
query_kernel(int netlink, const struct diag_query *query, uid_t *uid)
{
    union diag_response response;
    const size_t min_bytes = NLMSG_LENGTH(sizeof(struct inet_diag_msg));
    if (send(netlink, query, sizeof *query, 0) != (ssize_t)sizeof *query)
        return err_sys(errno, "ask for the owner of a socket");
    ssize_t n = recv(netlink, &response, sizeof response, MSG_DONTWAIT);
    if (n < (ssize_t)min_bytes || response.header.nlmsg_len < min_bytes ||
        response.header.nlmsg_type != SOCK_DIAG_BY_FAMILY)
        return TCP_PEER_UID_REMOTE;
    return (int)parse_response(NLMSG_DATA(&response.header), query, uid);
}

/** Who has reset the connection has no socket that the kernel could tell of, nor have we a peer. */
static bool
has_peer(int fd)
{
    struct sockaddr_storage peer;
    socklen_t bytes = sizeof peer;
    return getpeername(fd, (struct sockaddr *)&peer, &bytes) == 0;
}

int
tcp_peer_uid_read(int fd, uid_t *uid)
{
    struct diag_query query;
    if (!make_query(fd, &query))
        return has_peer(fd) ? TCP_PEER_UID_REMOTE : TCP_PEER_UID_CLOSED;
    int netlink = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (netlink < 0)
        return err_sys(errno, "open a netlink socket");
    int rc = query_kernel(netlink, &query, uid);
    close(netlink);
    return rc == TCP_PEER_UID_REMOTE && !has_peer(fd) ? TCP_PEER_UID_CLOSED : rc;
}
