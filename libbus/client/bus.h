/* SPDX-License-Identifier: Apache-2.0
 * Inside of a `struct bus`: what its producers and consumers share.
 */
#ifndef CLIENT_BUS_H
#define CLIENT_BUS_H

#include "base/hash.h"
#include "client/conn.h"
#include "client/settings.h"

#include <bus/client.h>
#include <pthread.h>

/* How many attachments this bus has of a partition: busd keeps one for all of them. */
struct attachment_ref {
    UT_hash_handle hh;
    struct bus_use_key {
        struct uuid topic_id;
        int32_t partition;
    } key; /* hashed as bytes, so it must have no padding */
    int32_t count;
};

struct bus {
    struct settings settings;
    struct conn *conn;
    pthread_mutex_t attachment_refs_lock;
    struct attachment_ref *attachment_refs; /* hash table */
};

/** CLOCK_MONOTONIC of now plus the request timeout of the bus. */
int64_t bus_request_deadline_ns(const struct bus *bus);

/** Counts an attachment. Returns 0 or NO_MEMORY. Thread: any. */
int attachment_ref_acquire(struct bus *bus, const struct uuid *topic_id, int32_t partition);

/** Ends one; true when it was the last and busd should be told. Thread: any. */
bool attachment_ref_release(struct bus *bus, const struct uuid *topic_id, int32_t partition);

#endif
