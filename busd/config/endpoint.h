/* SPDX-License-Identifier: Apache-2.0
 * Endpoints of the TCP listeners, written as [PROTOCOL://]HOST:PORT in the settings. This module
 * only parses and formats them; network/tcp_listener.c opens the sockets.
 *
 * Thread: any. No function blocks.
 */
#ifndef CONFIG_ENDPOINT_H
#define CONFIG_ENDPOINT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    ENDPOINT_HOST_BYTES_MAX = 255, /* excluding the NUL */
    ENDPOINT_TEXT_BYTES = ENDPOINT_HOST_BYTES_MAX + 32,
    LISTENERS_MAX = 16,
};

/** One entry of `listeners` or `advertised.listeners`. */
struct endpoint {
    char host[ENDPOINT_HOST_BYTES_MAX + 1]; /* without brackets; "" means all addresses */
    uint16_t port;                          /* 0 means any free port */
    bool sasl;                              /* SASL_PLAINTEXT, SASL_SSL */
    bool tls;                               /* SSL, SASL_SSL */
};

/**
 * Parses an endpoint of `n` bytes. Returns 0, or INVALID_CONFIG with a message that shows the
 * expected syntax.
 */
int endpoint_parse(const char *text, size_t n, struct endpoint *endpoint);

/**
 * Parses a comma-separated list of at most LISTENERS_MAX endpoints. Returns their number, or
 * INVALID_CONFIG.
 */
int endpoint_parse_list(const char *list, struct endpoint endpoints[LISTENERS_MAX]);

/**
 * Parses the value of http.listener, [http://|https://]HOST:PORT. Returns 0 or INVALID_CONFIG.
 */
int endpoint_parse_http(const char *text, struct endpoint *endpoint);

/**
 * Parses the value of a setting that is an address between brokers: HOST:PORT, with a fixed port.
 * Returns 0, or INVALID_CONFIG with a message that names the setting.
 */
int endpoint_parse_cluster(const char *setting, const char *text, struct endpoint *endpoint);

/**
 * Returns 0 if other hosts can connect to the host of an endpoint, and INVALID_CONFIG for a
 * wildcard.
 */
int endpoint_check_advertised(const char *setting, const struct endpoint *endpoint);

/** Returns true if a host is "localhost" or a numeric loopback address. Resolves no name. */
bool endpoint_is_loopback(const char *host);

/** Formats an endpoint in full, for example "SASL_PLAINTEXT://[::1]:9092". */
void endpoint_format(const struct endpoint *endpoint, char out[ENDPOINT_TEXT_BYTES]);

#endif
