/* SPDX-License-Identifier: Apache-2.0
 * The network between the brokers. This module is linked in place of busd/transport/transport.c,
 * and carries the real encoded messages of the control and replication channels.
 *
 * As with TCP, a connection delivers a prefix of what was sent on it: a partition holds messages
 * back until it ends, or until one end closes the connection for silence.
 */
#ifndef SIM_CLUSTER_MACHINE_NETWORK_H
#define SIM_CLUSTER_MACHINE_NETWORK_H

#include "sim/cluster/machine/host.h"
#include "transport/transport.h"

struct peer_call_request;

/** Creates the transport of the current host, with the key by which the others know it. */
struct transport *sim_transport_new(const uint8_t key[PEER_KEY_BYTES]);

/** Opens and closes the connections of the current host, and receives the messages that are due. */
void sim_network_step(void);

/** Lets nothing pass in one direction until `until_ms`. */
void sim_network_block(int32_t from, int32_t to, int64_t until_ms);

/** Lets nothing pass on the connections that `from` dials to `to`, until `until_ms`. */
void sim_network_block_dials(int32_t from, int32_t to, int64_t until_ms);

/** Lets nothing pass on the control connections of a host, until `until_ms`. */
void sim_network_block_control(int32_t node, int64_t until_ms);

/**
 * Sets a function that returns for how many milliseconds a call is held back, or its response if
 * `request` is NULL. The calls of a connection keep their order, but other messages overtake them.
 */
void sim_network_hold_calls(
    int64_t (*hold)(int32_t from, int32_t to, const struct peer_call_request *request));

/** Lets the calls and responses pass that are being held back. */
void sim_network_release_calls(void);

/** Drops the held messages from `dialer` on the connection that it has dialed. */
void sim_network_drop_held(int32_t dialer, int32_t listener);

/** The messages that are too large to pass. Each holds up the later ones of its connection. */
enum {
    STALL_RECORDS = 1,
    STALL_ENTRIES = 2,  /* of Raft */
    STALL_PADDING = 4,  /* the keep-alives of replication connections */
    STALL_TRICKLES = 8, /* a few bytes still arrive, so the connection is not closed for silence */
};

/** Sets those bits for one direction, until the faults end. */
void sim_network_stall(int32_t from, int32_t to, unsigned stalls);

/** Returns true if a running broker accepts `key` (PEER_KEY_BYTES) as that of the member `other`.
 */
bool sim_network_knows(int32_t node, int32_t other, const uint8_t *key);

/**
 * Loses that fraction of the packets in one direction, until the faults end. TCP sends them again.
 */
void sim_network_lose(int32_t from, int32_t to, uint32_t percent);

/** Adds that time to every message in one direction, until the faults end. */
void sim_network_set_latency(int32_t from, int32_t to, int64_t ms);

/** Delays what is sent in one direction until `until_ms`. */
void sim_network_delay(int32_t from, int32_t to, int64_t until_ms);

/** Closes one of the connections between two hosts. */
void sim_network_reset(int32_t node, int32_t peer);

#endif
