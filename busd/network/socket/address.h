/* SPDX-License-Identifier: Apache-2.0
 * Socket addresses: binding, classifying and formatting.
 */
#ifndef NETWORK_SOCKET_ADDRESS_H
#define NETWORK_SOCKET_ADDRESS_H

#include <netinet/in.h>
#include <stdbool.h>
#include <sys/socket.h>

struct endpoint;

enum { ADDRESS_TEXT_BYTES = INET6_ADDRSTRLEN + 12 };

struct address {
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    };
    socklen_t bytes;
};

/**
 * Determines the address to which a listener binds, without the name service: "localhost" is
 * 127.0.0.1, and any other name is the IPv6 wildcard. Returns 0, or SYSTEM if the zone of the
 * address is not an interface of this machine.
 */
int address_resolve(const struct endpoint *spec, struct address *address);

/** Returns true if a listener serves all addresses of both families: its host is "" or a name. */
bool address_is_all(const struct endpoint *spec);

/** Returns true for a loopback address. */
bool address_is_loopback(const struct address *address);

/** Formats the host part: "192.0.2.1", "::1". An IPv4-mapped address is written as IPv4. */
void address_host(const struct address *address, char text[ADDRESS_TEXT_BYTES]);

/** Returns the port in host byte order. */
uint16_t address_port(const struct address *address);

/** Sets the port, given in host byte order. */
void address_set_port(struct address *address, uint16_t port);

/** Formats host and port: "192.0.2.1:4711", "[::1]:4711". */
void address_text(const struct address *address, char text[ADDRESS_TEXT_BYTES]);

/** Stores a 16-byte key that identifies the host, regardless of the port. */
void address_key(const struct address *address, uint8_t key[16]);

/** Reads the local address of a socket. Returns 0 or SYSTEM. */
int address_local(int fd, struct address *address);

/** Reads the remote address of a socket, even if the peer has reset it. Returns 0 or SYSTEM. */
int address_peer(int fd, struct address *address);

/**
 * Returns a non-blocking socket that listens on the address, or -1 with errno set. With `all`, the
 * address is the IPv6 wildcard and also serves IPv4; on a machine without IPv6 it is changed to the
 * IPv4 wildcard. An address that the machine does not have yet, other than loopback, is bound too,
 * and works once the machine has it.
 */
int address_listen(struct address *address, bool all);

/**
 * Returns 0 if a listener can accept connections, and otherwise SYSTEM with the cause. `errnum` is
 * that of address_listen(), or 0 if it has succeeded.
 */
int address_check_listener(const struct endpoint *spec, int errnum);

#endif
