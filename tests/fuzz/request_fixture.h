/* SPDX-License-Identifier: Apache-2.0
 * A busd without listeners or threads, on a temporary in-memory directory, for the request fuzzer.
 * Its clock advances only on request, and its responses are stored for inspection.
 */
#ifndef FUZZ_REQUEST_FIXTURE_H
#define FUZZ_REQUEST_FIXTURE_H

#include "api/api.h"
#include "broker.h"
#include "controller/controller.h"
#include "protocol/apis.h"
#include "protocol/arena.h"
#include "quota/resource_limit.h"
#include "runtime/clock_source.h"
#include "security/topic_access.h"

enum {
    FUZZ_SESSIONS = 4, /* busd's own user, another local user, a TCP client, and the guest */
    FUZZ_GUEST = 3,    /* on a SASL_SSL listener; must authenticate */
    FUZZ_UID = 1000,
    FUZZ_OTHER_UID = 2000,
    FUZZ_NODE = 1,
    FUZZ_DIR_BYTES = 64,
};

struct fuzz_session {
    struct session session; /* must be first: the callbacks cast from it */
    gid_t gid;
    struct resource_limit limits;
    struct encoded_response response; /* the latest one */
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

/** Creates the fixture. Aborts on failure. */
void fuzz_fixture_init(struct fuzz_fixture *w);

/** Destroys the fixture and removes its directory. */
void fuzz_fixture_fini(struct fuzz_fixture *w);

/** Advances the clock and lets the API layer check its parked requests. */
void fuzz_fixture_advance(struct fuzz_fixture *w, int64_t ms);

/** Disconnects and reconnects the guest. */
void fuzz_fixture_reconnect_guest(struct fuzz_fixture *w);

/**
 * Returns the session's response as it would be sent, without the size prefix, or NULL if there is
 * none or it is empty. Valid until the session's next request.
 */
const uint8_t *fuzz_fixture_response(struct fuzz_session *session, size_t *n);

/**
 * Sends a request, and advances the clock until it is answered. Returns the response, which
 * replaces the contents of `arena`.
 */
const void *fuzz_fixture_send(struct fuzz_fixture *w, struct fuzz_session *session, int16_t key,
    int16_t version, const void *request, struct arena *arena);

#endif
