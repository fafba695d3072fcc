/* SPDX-License-Identifier: Apache-2.0
 * A busd without doors and threads, in a folder of its own in memory, for the fuzzer of requests:
 * its clock stands until it is told to go on, its answers are kept to be looked at.
 */
#ifndef FUZZ_REQUEST_FIXTURE_H
#define FUZZ_REQUEST_FIXTURE_H

#include "api/api.h"
#include "broker.h"
#include "controller/controller.h"
#include "protocol/apis.h"
#include "quota/resource_limit.h"
#include "runtime/clock_source.h"
#include "security/topic_access.h"

enum {
    FUZZ_PEERS = 4, /* busd's own user, a stranger, somebody at the Kafka door, and the guest */
    FUZZ_GUEST = 3, /* is at a listener with SASL and TLS, and has to say who it is */
    FUZZ_UID = 1000,
    FUZZ_STRANGER = 2000,
    FUZZ_NODE = 1,
    FUZZ_FOLDER_BYTES = 64,
};

struct fuzz_peer {
    struct api_peer peer; /* first: the ops find the rest by it */
    struct quota quota;
    struct api_answer answer; /* the last one */
    int answers;              /* since the request was sent */
    int kick_fd;
};

struct fuzz_world {
    char folder[FUZZ_FOLDER_BYTES];
    struct settings fixed;
    struct access_names names;
    struct meta *meta;
    struct controller controller;
    struct store *store;
    struct clock_source clock;
    struct broker broker;
    struct api *api; /* the broker's */
    struct fuzz_peer peers[FUZZ_PEERS];
    int64_t mono_ms, wall_ms;
};

/** Makes a world; aborts when that does not work. */
void fuzz_world_init(struct fuzz_world *w);

/** Ends it and removes its folder. */
void fuzz_world_fini(struct fuzz_world *w);

/** Time passes, and the api looks at what is parked. */
void fuzz_world_pass(struct fuzz_world *w, int64_t ms);

/** The guest's connection ends, and it comes again. */
void fuzz_world_readmit(struct fuzz_world *w);

/** The bytes of the answer of a peer as a door would send them, without the size prefix; NULL when
 * none came or it is empty. Good until the next request of the peer. */
const uint8_t *fuzz_world_answer(struct fuzz_peer *peer, size_t *n);

#endif
