/* SPDX-License-Identifier: Apache-2.0
 * Classifying hosts, and querying the kernel about numeric addresses.
 */
#include "config.h"

#include "runtime/host.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

static enum host_kind
classify_ipv4(struct in_addr address)
{
    uint32_t number = ntohl(address.s_addr);
    if (number == INADDR_ANY)
        return HOST_WILDCARD;
    if (IN_MULTICAST(number) || number == INADDR_BROADCAST)
        return HOST_INVALID;
    return number >> 24 == IN_LOOPBACKNET ? HOST_LOOPBACK : HOST_UNICAST;
}

static enum host_kind
classify_ipv6(const char *host)
{
    char text[HOST_NUMERIC_BYTES];
    struct in6_addr address;
    size_t length = strcspn(host, "%");
    bool has_zone = host[length] == '%' && host[length + 1] != '\0';
    snprintf(text, sizeof text, "%.*s", (int)length, host);
    if (strlen(host) >= sizeof text || inet_pton(AF_INET6, text, &address) != 1 ||
        IN6_IS_ADDR_MULTICAST(&address) || (IN6_IS_ADDR_LINKLOCAL(&address) && !has_zone))
        return HOST_INVALID;

    if (IN6_IS_ADDR_V4MAPPED(&address))
        return classify_ipv4((struct in_addr){address.s6_addr32[3]});
    if (IN6_IS_ADDR_UNSPECIFIED(&address))
        return HOST_WILDCARD;
    return IN6_IS_ADDR_LOOPBACK(&address) ? HOST_LOOPBACK : HOST_UNICAST;
}

enum host_kind
host_classify(const char *host)
{
    struct in_addr address;
    if (host[0] == '\0')
        return HOST_WILDCARD;
    if (strchr(host, ':'))
        return classify_ipv6(host);
    if (inet_pton(AF_INET, host, &address) == 1)
        return classify_ipv4(address);

    /* A mistyped address must not pass for a name. Nor must forms such as "0x0", which resolvers
     * take for addresses. */
    if (host[strspn(host, "0123456789.")] == '\0' || inet_aton(host, &address))
        return HOST_INVALID;
    return strcasecmp(host, "localhost") == 0 ? HOST_LOOPBACK : HOST_NAME;
}

/**
 * Binds or connects a UDP socket to a numeric address, which sends nothing. Returns 0 or an errno
 * value; 0 also if `host` is not numeric.
 */
static int
probe(const char *host, bool connects)
{
    struct addrinfo hints = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_DGRAM}, *found;
    if (getaddrinfo(host, connects ? "9" : "0", &hints, &found) != 0)
        return 0;

    int fd = socket(found->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    bool ok = fd >= 0 && (connects ? connect(fd, found->ai_addr, found->ai_addrlen)
                                   : bind(fd, found->ai_addr, found->ai_addrlen)) == 0;
    int errnum = ok ? 0 : errno;

    if (fd >= 0)
        close(fd);
    freeaddrinfo(found);
    return errnum;
}

bool
host_is_local(const char *host)
{
    int errnum = probe(host, false);
    return errnum != EADDRNOTAVAIL && errnum != EAFNOSUPPORT;
}

bool
host_has_route(const char *host)
{
    int errnum = probe(host, true);
    return errnum != ENETUNREACH && errnum != EADDRNOTAVAIL && errnum != EAFNOSUPPORT;
}
