/* SPDX-License-Identifier: Apache-2.0
 * Parsing and formatting of listener endpoints.
 */
#include "config/endpoint.h"

#include "base/err.h"
#include "runtime/host.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

static const struct {
    const char *name;
    bool sasl, tls;
} protocols[] = {
    {"PLAINTEXT", false, false},
    {"SASL_PLAINTEXT", true, false},
    {"SSL", false, true},
    {"SASL_SSL", true, true},
};

enum { PROTOCOLS = sizeof protocols / sizeof protocols[0] };

static int
reject_endpoint(const char *text, size_t n, const char *reason)
{
    return err_set(BUS_ERR_INVALID_CONFIG,
        "listener \"%.*s\": %s; expected [PROTOCOL://]HOST:PORT, as in 127.0.0.1:9092, [::1]:9092 "
        "or SASL_PLAINTEXT://192.0.2.1:9092",
        n > 100 ? 100 : (int)n, text, reason);
}

/** Consumes the protocol prefix, if there is one. Returns false if the protocol is unknown. */
static bool
parse_protocol(const char **text, size_t *n, struct endpoint *endpoint)
{
    const char *separator = memmem(*text, *n, "://", 3);
    if (!separator)
        return true;

    size_t length = (size_t)(separator - *text);
    for (int i = 0; i < PROTOCOLS; i++) {
        if (strlen(protocols[i].name) != length ||
            strncasecmp(*text, protocols[i].name, length) != 0)
            continue;
        endpoint->sasl = protocols[i].sasl;
        endpoint->tls = protocols[i].tls;
        *text += length + 3;
        *n -= length + 3;
        return true;
    }
    return false;
}

/** Parses the port after the last colon. Returns the number of bytes before the colon, or -1. */
static long
parse_port(const char *text, size_t n, uint16_t *port)
{
    size_t at = n;
    unsigned number = 0;
    while (at > 0 && text[at - 1] != ':')
        at--;
    if (at == 0 || at == n || n - at > 5)
        return -1;

    for (size_t i = at; i < n; i++) {
        if (text[i] < '0' || text[i] > '9')
            return -1;
        number = number * 10 + (unsigned)(text[i] - '0');
    }
    *port = (uint16_t)number;
    return number <= UINT16_MAX ? (long)at - 1 : -1;
}

/**
 * Returns true if all characters may occur in a host. Those of an IPv6 address and its zone need
 * brackets.
 */
static bool
is_host(const char *host, size_t n, bool bracketed)
{
    for (size_t i = 0; i < n; i++) {
        char c = host[i];
        bool letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
        bool digit = c >= '0' && c <= '9';
        bool plain = letter || digit || c == '.' || c == '-' || c == '_';
        if (!plain && !(bracketed && (c == ':' || c == '%')))
            return false;
    }
    return true;
}

int
endpoint_parse(const char *text, size_t n, struct endpoint *endpoint)
{
    const char *address = text;
    size_t address_bytes = n;
    *endpoint = (struct endpoint){0};
    if (!parse_protocol(&address, &address_bytes, endpoint))
        return reject_endpoint(
            text, n, "the protocol must be PLAINTEXT, SASL_PLAINTEXT, SSL or SASL_SSL");

    long host_bytes = parse_port(address, address_bytes, &endpoint->port);
    if (host_bytes < 0)
        return reject_endpoint(text, n, "the port is missing or not in the range 0 to 65535");

    bool bracketed = host_bytes >= 2 && address[0] == '[' && address[host_bytes - 1] == ']';
    if (bracketed) {
        address++;
        host_bytes -= 2;
    }
    if (host_bytes > ENDPOINT_HOST_BYTES_MAX || !is_host(address, (size_t)host_bytes, bracketed))
        return reject_endpoint(
            text, n, "invalid host name or address (an IPv6 address needs brackets)");

    memcpy(endpoint->host, address, (size_t)host_bytes);
    if (host_classify(endpoint->host) == HOST_INVALID)
        return reject_endpoint(text, n,
            "the address is malformed, multicast or broadcast, or link-local without a zone");
    return 0;
}

int
endpoint_parse_list(const char *list, struct endpoint endpoints[LISTENERS_MAX])
{
    int count = 0;
    while (*list) {
        size_t n = strcspn(list, ",");
        if (count == LISTENERS_MAX)
            return err_set(BUS_ERR_INVALID_CONFIG, "more than %d listeners", LISTENERS_MAX);
        int rc = endpoint_parse(list, n, &endpoints[count++]);
        if (rc < 0)
            return rc;
        list += n + (list[n] == ',');
    }
    return count;
}

int
endpoint_parse_http(const char *text, struct endpoint *endpoint)
{
    bool tls = strncasecmp(text, "https://", 8) == 0;
    const char *address = text;
    if (tls)
        address += 8;
    else if (strncasecmp(text, "http://", 7) == 0)
        address += 7;

    if (strchr(address, '/') || endpoint_parse(address, strlen(address), endpoint) < 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "http.listener=%.100s: expected [https://]HOST:PORT, as in 127.0.0.1:9644, [::1]:9644 "
            "or https://192.0.2.1:9644",
            text);
    endpoint->tls = tls;
    return 0;
}

int
endpoint_parse_cluster(const char *setting, const char *text, struct endpoint *endpoint)
{
    const char *problem = NULL;
    if (strstr(text, "://") || endpoint_parse(text, strlen(text), endpoint) < 0)
        problem = "expected HOST:PORT, as in host-a:9192 or [2001:db8::1]:9192";
    else if (endpoint->port == 0)
        problem = "the brokers dial each other, so choose a fixed port";
    return problem ? err_set(BUS_ERR_INVALID_CONFIG, "%s=%s: %s", setting, text, problem) : 0;
}

int
endpoint_check_advertised(const char *setting, const struct endpoint *endpoint)
{
    if (host_classify(endpoint->host) != HOST_WILDCARD)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "%s: other hosts cannot connect to \"%s\": give a name or an address instead of a wildcard",
        setting, endpoint->host);
}

bool
endpoint_is_loopback(const char *host)
{
    return host_classify(host) == HOST_LOOPBACK;
}

static const char *
protocol_name(const struct endpoint *endpoint)
{
    for (int i = 0; i < PROTOCOLS; i++)
        if (protocols[i].sasl == endpoint->sasl && protocols[i].tls == endpoint->tls)
            return protocols[i].name;
    return protocols[0].name;
}

void
endpoint_format(const struct endpoint *endpoint, char out[ENDPOINT_TEXT_BYTES])
{
    bool v6 = strchr(endpoint->host, ':') != NULL;
    snprintf(out, ENDPOINT_TEXT_BYTES, "%s://%s%.255s%s:%u", protocol_name(endpoint), v6 ? "[" : "",
        endpoint->host, v6 ? "]" : "", (unsigned)endpoint->port);
}
