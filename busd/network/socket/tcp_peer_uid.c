/* SPDX-License-Identifier: Apache-2.0
 * Socket owner lookup over NETLINK_SOCK_DIAG.
 */
#include "network/socket/tcp_peer_uid.h"

#include "base/err.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/** A netlink query for one socket. */
struct diag_query {
    struct nlmsghdr header;
    struct inet_diag_req_v2 request;
};

/** The kernel's response, with space for any attributes it appends. */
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

/** Splits a socket address into the kernel's fields. An IPv4-mapped address becomes IPv4. */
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

/** Builds the query for the peer's socket, whose addresses are the reverse of ours. */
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
 * Interprets the kernel's response. An orphaned socket (closed but still lingering) is reported
 * with uid 0, so only a socket with an inode counts. The TCP state is irrelevant, since a client
 * that has shut down its side may still have sent requests. If there is no matching connection, the
 * kernel may report a listening socket instead.
 */
static enum tcp_peer_uid
parse_response(const struct inet_diag_msg *info, const struct diag_query *query, uid_t *uid)
{
    if (info->idiag_state == TCP_LISTEN || info->id.idiag_sport != query->request.id.idiag_sport ||
        info->id.idiag_dport != query->request.id.idiag_dport)
        return TCP_PEER_UID_REMOTE;
    /* A socket that is still connecting has only reused the addresses of the peer. */
    if (info->idiag_inode == 0 || info->idiag_state == TCP_SYN_SENT)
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
        return err_sys(errno, "cannot query the owner of a socket");

    /* The kernel responds during the send. If it has no such socket, the response is an error. */
    ssize_t n = recv(netlink, &response, sizeof response, MSG_DONTWAIT);
    if (n < (ssize_t)min_bytes || response.header.nlmsg_len < min_bytes ||
        response.header.nlmsg_type != SOCK_DIAG_BY_FAMILY)
        return TCP_PEER_UID_REMOTE;
    return (int)parse_response(NLMSG_DATA(&response.header), query, uid);
}

/** Returns false if the connection was reset, in which case the peer's socket no longer exists. */
static bool
has_peer(int fd)
{
    struct sockaddr_storage peer;
    socklen_t bytes = sizeof peer;
    return getpeername(fd, (struct sockaddr *)&peer, &bytes) == 0;
}

static bool
peer_has_shut_down(int fd)
{
    struct pollfd watch = {.fd = fd, .events = POLLRDHUP};
    return poll(&watch, 1, 0) == 1;
}

static int
find_owner(int fd, uid_t *uid)
{
    struct diag_query query;
    if (!make_query(fd, &query))
        return TCP_PEER_UID_REMOTE;

    int netlink = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (netlink < 0)
        return err_sys(errno, "cannot open a netlink socket");
    int rc = query_kernel(netlink, &query, uid);
    close(netlink);
    return rc;
}

int
tcp_peer_uid_read(int fd, uid_t *uid)
{
    int rc = find_owner(fd, uid);

    /* The kernel's lookup can miss a local socket while that enters TIME_WAIT. So a peer that is
     * not found, but has sent its FIN, counts as closed rather than remote. */
    if (rc == TCP_PEER_UID_REMOTE && peer_has_shut_down(fd))
        return TCP_PEER_UID_CLOSED;

    /* After a reset, another user's socket may have taken the same addresses. */
    return rc >= 0 && !has_peer(fd) ? TCP_PEER_UID_CLOSED : rc;
}
