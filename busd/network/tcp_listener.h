/* SPDX-License-Identifier: Apache-2.0
 * The TCP listener: accepts Kafka clients from this machine and, if so configured, from others. It
 * has one endpoint for each entry of the `listeners` setting.
 *
 * Thread: event loop.
 */
#ifndef NETWORK_TCP_LISTENER_H
#define NETWORK_TCP_LISTENER_H

#include <stdint.h>

struct node_addresses;
struct server;
struct settings;
struct tcp_listener;

/**
 * Checks that the listeners of `settings` are safe to open, and that their certificates load.
 * Returns 0, INVALID_CONFIG or another negative error. Blocks: to read the certificates.
 */
int tcp_listener_check_config(const struct settings *settings);

/**
 * Opens the configured endpoints and stores the listener in `*listener`. `server` must outlive it.
 * An address that cannot be bound is logged and skipped. The settings must have passed
 * tcp_listener_check_config(). Returns 0 or a negative error.
 */
int tcp_listener_open(struct server *server, struct tcp_listener **listener);

/** Returns 0, or SYSTEM with the first endpoint of `listeners` that cannot accept, and the cause.
 */
int tcp_listener_check(const struct tcp_listener *listener);

/** Returns like tls_check_dates(), or 0 if no listener uses TLS. */
int tcp_listener_check_certificate(const struct tcp_listener *listener);

/** Returns 0, or NETWORK_EXCEPTION with the listener of another broker that is blocked. */
int tcp_listener_check_broker(const struct tcp_listener *listener, int32_t node);

/** Reloads the TLS certificates for future connections. Logs failures. */
void tcp_listener_reload(struct tcp_listener *listener);

/** Stops accepting connections. */
void tcp_listener_quiesce(struct tcp_listener *listener);

/** Closes and frees the listener, whose connections must be closed. `*listener` may be NULL. */
void tcp_listener_close(struct tcp_listener **listener);

/** Returns the bound addresses, such as "127.0.0.1:9092,[::1]:9092", or "" if none. Borrowed. */
const char *tcp_listener_addresses(const struct tcp_listener *listener);

/**
 * Sets addresses->listeners, for the other brokers to advertise. A wildcard host becomes
 * addresses->host. If that is empty, as on a single broker, so is the list.
 */
void tcp_listener_advertise(const struct tcp_listener *listener, struct node_addresses *addresses);

#endif
