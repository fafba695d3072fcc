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
    FUZZ_SESSIONS = 4, /* busd's own user, a stranger, somebody at the Kafka door, and the guest */
    FUZZ_GUEST = 3,    /* is at a listener with SASL and TLS, and has to say who it is */
    FUZZ_UID = 1000,
    FUZZ_OTHER_UID = 2000,
    FUZZ_NODE = 1,
    FUZZ_DIR_BYTES = 64,
};

struct fuzz_session {
    struct session session; /* first: the ops find the rest by it */
    struct resource_limit limits;
    struct encoded_response response; /* the last one */
    int responses;                    /* since the request was sent */
    int kick_fd;
};

struct fuzz_fixture {
    char dir[FUZZ_DIR_BYTES];
    struct settings fixed;
    struct user_resolver names;
    struct metastore *metastore;
    struct controller controller;
    struct log_manager *manager;
    struct clock_source clock;
    struct broker broker;
    struct api *api; /* the broker's */
    struct fuzz_session sessions[FUZZ_SESSIONS];
    int64_t mono_ms, wall_ms;
};

/** Makes a world; aborts when that does not work. */
void fuzz_fixture_init(struct fuzz_fixture *w);

/** Ends it and removes its folder. */
void fuzz_fixture_fini(struct fuzz_fixture *w);

/** Time passes, and the api looks at what is parked. */
void fuzz_fixture_advance(struct fuzz_fixture *w, int64_t ms);

/** The guest's connection ends, and it comes again. */
void fuzz_fixture_reconnect_guest(struct fuzz_fixture *w);

/** The bytes of the answer of a peer as a door would send them, without the size prefix; NULL when
 * none came or it is empty. Good until the next request of the peer. */
const uint8_t *fuzz_fixture_response(struct fuzz_session *session, size_t *n);

#endif
