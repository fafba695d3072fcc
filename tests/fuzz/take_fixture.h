/* SPDX-License-Identifier: Apache-2.0
 * Services in the busd of request_fixture.h, for the tests that write to a take page themselves.
 * There is one such busd at a time. All functions abort on a failure.
 */
#ifndef FUZZ_TAKE_FIXTURE_H
#define FUZZ_TAKE_FIXTURE_H

#include "protocol/share.h"
#include "shm/take_page.h"

/** A share session. Set the first three members, and zero the others. */
struct take_server {
    const char *service, *member_id;
    bool may_take;
    int32_t epoch;
    unsigned row;           /* 0 unless the page is current */
    struct take_page *page; /* the last one, which stays mapped after a withdrawal; or NULL */
};

/** Starts busd. */
void take_fixture_init(void);

/** Stops busd, and removes its files. */
void take_fixture_fini(void);

/** Creates the topics and the group of a service. */
void take_fixture_create(const char *service);

/** Appends a request, and returns its offset. */
int64_t take_fixture_call(const char *service);

/** Appends one batch of `count` requests in a transaction, and aborts that. */
void take_fixture_abort(const char *service, int count);

/** Changes a setting of the service's group. */
void take_fixture_configure(const char *service, const char *name, const char *value);

/** Advances the clock, runs busd, and checks the invariants of its share-partitions. */
void take_fixture_advance(int64_t ms);

/** Fetches one request, which may also replace the page. Returns its offset, or -1. */
int64_t take_server_fetch(struct take_server *server);

/** Acknowledges a request through the socket. Returns true if the server had its lock. */
bool take_server_ack(struct take_server *server, int64_t offset, enum share_ack_type type);

/** Ends the session as a crash would, and unmaps the page. The next fetch opens a new session. */
void take_server_close(struct take_server *server);

#endif
