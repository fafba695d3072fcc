/* SPDX-License-Identifier: Apache-2.0
 * Where busd listens for Kafka clients, as the settings say it: [PROTOCOL://]HOST:PORT. Rules only;
 * network/tcp_listener.c opens the sockets.
 *
 * Thread: any. Nothing here blocks.
 */
#ifndef CONFIG_ENDPOINT_H
#define CONFIG_ENDPOINT_H

#include "base/err.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    ENDPOINT_HOST_BYTES_MAX = 255, /* without the NUL */
    ENDPOINT_TEXT_BYTES = ENDPOINT_HOST_BYTES_MAX + 32,
    LISTENERS_MAX = 16,
};

/** One word of `listeners` or `advertised.listeners`. */
struct endpoint {
    char host[ENDPOINT_HOST_BYTES_MAX + 1]; /* without brackets; "" is every address */
    uint16_t port;                          /* 0: one that is free */
    bool sasl;                              /* SASL_PLAINTEXT, SASL_SSL */
    bool tls;                               /* SSL, SASL_SSL */
};

/** Reads a word of `n` bytes. 0, or INVALID_CONFIG with the word and what is expected. */
int endpoint_parse(const char *text, size_t n, struct endpoint *endpoint);

/** Reads a list with commas of at most LISTENERS_MAX words. How many, or INVALID_CONFIG. */
int endpoint_parse_list(const char *list, struct endpoint endpoints[LISTENERS_MAX]);

/** The listener in full: "SASL_PLAINTEXT://[::1]:9092". */
void endpoint_format(const struct endpoint *endpoint, char out[ENDPOINT_TEXT_BYTES]);

#endif
