/* SPDX-License-Identifier: Apache-2.0
 * IPv4 and IPv6 socket addresses.
 */
#include "network/socket/address.h"

#include "base/err.h"
#include "config/endpoint.h"
#include "runtime/host.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

enum { BACKLOG = 128 };

bool
address_is_all(const struct endpoint *spec)
{
    return spec->host[0] == '\0' || host_classify(spec->host) == HOST_NAME;
}

int
address_resolve(const struct endpoint *spec, struct address *address)
{
    struct addrinfo hints = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};
    struct addrinfo *found;
    *address = (struct address){0};

    if (address_is_all(spec)) {
        address->v6 = (struct sockaddr_in6){.sin6_family = AF_INET6};
        address->bytes = sizeof address->v6;
        address_set_port(address, spec->port);
        return 0;
    }

    const char *host = strcasecmp(spec->host, "localhost") == 0 ? "127.0.0.1" : spec->host;
    if (getaddrinfo(host, NULL, &hints, &found) != 0)
        return err_set(
            BUS_ERR_SYSTEM, "cannot listen on %s: this host has no such interface", spec->host);
    if (found->ai_addrlen <= sizeof address->v6) {
        memcpy(&address->any, found->ai_addr, found->ai_addrlen);
        address->bytes = found->ai_addrlen;
    }
    freeaddrinfo(found);
    address_set_port(address, spec->port);
    return 0;
}

/** Extracts an IPv4 or IPv4-mapped address in host byte order. Returns false for any other. */
static bool
get_ipv4(const struct address *address, uint32_t *host)
{
    if (address->any.sa_family == AF_INET) {
        *host = ntohl(address->v4.sin_addr.s_addr);
        return true;
    }
    const uint8_t *v6 = address->v6.sin6_addr.s6_addr;
    if (!IN6_IS_ADDR_V4MAPPED(&address->v6.sin6_addr))
        return false;
    *host = (uint32_t)v6[12] << 24 | (uint32_t)v6[13] << 16 | (uint32_t)v6[14] << 8 | v6[15];
    return true;
}

bool
address_is_loopback(const struct address *address)
{
    uint32_t v4;
    if (get_ipv4(address, &v4))
        return v4 >> 24 == IN_LOOPBACKNET;
    return IN6_IS_ADDR_LOOPBACK(&address->v6.sin6_addr);
}

void
address_host(const struct address *address, char text[ADDRESS_TEXT_BYTES])
{
    uint32_t v4;
    text[0] = '\0';
    if (get_ipv4(address, &v4)) {
        struct in_addr in = {htonl(v4)};
        inet_ntop(AF_INET, &in, text, ADDRESS_TEXT_BYTES);
    } else {
        inet_ntop(AF_INET6, &address->v6.sin6_addr, text, ADDRESS_TEXT_BYTES);
    }
}

uint16_t
address_port(const struct address *address)
{
    return ntohs(address->any.sa_family == AF_INET6 ? address->v6.sin6_port : address->v4.sin_port);
}

void
address_set_port(struct address *address, uint16_t port)
{
    if (address->any.sa_family == AF_INET6)
        address->v6.sin6_port = htons(port);
    else
        address->v4.sin_port = htons(port);
}

void
address_text(const struct address *address, char text[ADDRESS_TEXT_BYTES])
{
    char host[ADDRESS_TEXT_BYTES];
    address_host(address, host);
    bool v6 = strchr(host, ':') != NULL;
    snprintf(text, ADDRESS_TEXT_BYTES, "%s%.*s%s:%u", v6 ? "[" : "", INET6_ADDRSTRLEN, host,
        v6 ? "]" : "", (unsigned)address_port(address));
}

void
address_key(const struct address *address, uint8_t key[16])
{
    uint32_t v4;
    memset(key, 0, 16);
    if (get_ipv4(address, &v4))
        memcpy(key, &v4, sizeof v4);
    else
        memcpy(key, address->v6.sin6_addr.s6_addr, 16);
}

int
address_local(int fd, struct address *address)
{
    address->bytes = sizeof address->v6;
    if (getsockname(fd, &address->any, &address->bytes) < 0)
        return err_sys(errno, "cannot get the local address of a socket");
    return 0;
}

int
address_peer(int fd, struct address *address)
{
    /* Unlike getpeername(), SO_PEERNAME also works after a reset. It needs the exact size, which is
     * that of the local address. */
    int rc = address_local(fd, address);
    if (rc < 0)
        return rc;
    if (getsockopt(fd, SOL_SOCKET, SO_PEERNAME, &address->any, &address->bytes) < 0)
        return err_sys(errno, "cannot get the address of a client");
    return 0;
}

static int
open_socket(const struct address *address, bool all)
{
    int on = 1, v6only = all ? 0 : 1;
    int fd = socket(address->any.sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -1;

    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (address->any.sa_family == AF_INET6)
        setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &v6only, sizeof v6only);
    if (!address_is_loopback(address))
        setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &on, sizeof on); /* applies to IPv6 too */

    if (bind(fd, &address->any, address->bytes) == 0 && listen(fd, BACKLOG) == 0)
        return fd;

    int why = errno;
    close(fd);
    errno = why;
    return -1;
}

int
address_listen(struct address *address, bool all)
{
    int fd = open_socket(address, all);
    if (fd >= 0 || !all || (errno != EAFNOSUPPORT && errno != EADDRNOTAVAIL))
        return fd;

    /* This machine has no IPv6, so all its addresses are those of IPv4. */
    uint16_t port = address->v6.sin6_port;
    *address = (struct address){.v4 = {.sin_family = AF_INET, .sin_port = port}};
    address->bytes = sizeof address->v4;
    return open_socket(address, all);
}

int
address_check_listener(const struct endpoint *spec, int errnum)
{
    if (errnum != 0)
        return err_set(BUS_ERR_SYSTEM, "%s, when busd started", strerror(errnum));
    return host_is_local(spec->host)
               ? 0
               : err_set(BUS_ERR_SYSTEM, "this host does not have that address at present");
}
