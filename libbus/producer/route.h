/* SPDX-License-Identifier: Apache-2.0
 * The broker to which a writer sends its requests. The functions require the writer lock.
 */
#ifndef PRODUCER_ROUTE_H
#define PRODUCER_ROUTE_H

#include "protocol/schema.h"

#include <stdbool.h>
#include <stdint.h>

struct conn;
struct partition_writer;

/** Used only in a cluster. */
struct writer_route {
    struct conn *conn; /* to the leader; borrowed; NULL if there is none */
    int32_t leader_epoch;
    struct uuid topic_id;
    int64_t metadata_index; /* at which they were looked up; -1: never */
    int64_t changed_ns;     /* when they last changed */
    /* The leader has changed or failed, so only one batch is sent until it accepts one. It could
     * otherwise reject a batch, become ready, and append the next. */
    bool is_unconfirmed;
    int64_t failing_since_ns; /* the first of the current failures; 0: none */
    char *error_text;         /* owned; of the latest of them; may be NULL */
};

/** Returns true if the writer's busd is part of a cluster. */
bool route_is_cluster(const struct partition_writer *writer);

/**
 * Gets the connection to the partition's leader, which may be down. Returns 0, LEADER_NOT_AVAILABLE
 * or an error of router_find_leader(). Blocks: for the local busd, if the metadata has changed.
 */
int route_find(struct partition_writer *writer, struct conn **conn);

/**
 * Returns the connection to the partition's leader if that needs no lookup, and if that leader has
 * accepted a batch. Otherwise returns NULL. Blocks: no.
 */
struct conn *route_get_confirmed(const struct partition_writer *writer);

/**
 * Notices a change of leader while batches are unsent, and ends their backoff. Returns the
 * connection to the leader if former ones have had enough time to respond, or else NULL. Blocks:
 * like route_find().
 */
const struct conn *route_follow(struct partition_writer *writer, int64_t now_ns);

/** Returns when route_follow() should run again, or NEVER_NS. */
int64_t route_next_poll_ns(const struct partition_writer *writer, int64_t now_ns);

/** Adds a hint to the text of an error that is caused by the cluster's state. Returns `rc`. */
int route_explain(int rc);

/** Records and logs a failure that will be retried. Returns the pause in ms. */
int64_t route_failed(struct partition_writer *writer, int rc, int64_t now_ns);

/** Forgets the failures that route_failed() recorded. */
void route_clear_failure(struct partition_writer *writer);

/** Makes the writer send only one batch at a time, until route_confirm(). */
void route_unconfirm(struct partition_writer *writer);

/**
 * Records that the broker behind `conn` has acknowledged a batch. Returns true if it is the local
 * one and has just become the leader, so that an attempt at direct mode is worthwhile.
 */
bool route_confirm(struct partition_writer *writer, const struct conn *conn);

#endif
