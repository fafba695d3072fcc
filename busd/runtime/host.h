/* SPDX-License-Identifier: Apache-2.0
 * The HOST of a HOST:PORT: a name, or a numeric IPv4 or IPv6 address without brackets.
 *
 * Thread: any. No function blocks, or queries the name service.
 */
#ifndef RUNTIME_HOST_H
#define RUNTIME_HOST_H

#include <stdbool.h>

enum { HOST_NUMERIC_BYTES = 64 }; /* an IPv6 address with a zone, and the NUL */

enum host_kind {
    HOST_NAME,     /* any name except "localhost" */
    HOST_LOOPBACK, /* "localhost", or a numeric loopback address */
    HOST_UNICAST,  /* any other address to which TCP can connect */
    HOST_WILDCARD, /* "", 0.0.0.0 or :: */
    HOST_INVALID,  /* a malformed, multicast or broadcast address, or link-local without a zone */
};

/** Returns the kind of a host, from its text alone. */
enum host_kind host_classify(const char *host);

/** Returns false if `host` is a numeric address that this machine does not have at present. */
bool host_is_local(const char *host);

/** Returns false if `host` is a numeric address to which this machine has no route at present. */
bool host_has_route(const char *host);

#endif
