/* SPDX-License-Identifier: Apache-2.0
 * The remote cluster: whether it responds, when to connect again, and how fast the link is. It has
 * a client of its own, so that its requests (remote_cluster in ends.h) wait for no records.
 */
#ifndef FORWARD_REMOTE_H
#define FORWARD_REMOTE_H

#include "forward/ends.h"
#include "forward/kafka.h"

enum {
    REMOTE_RECONNECT = 1,
    TRANSFER_MS_MAX = 300000, /* librdkafka's longest timeout */
    RENEWAL_MS_MAX = 3600000, /* between two attempts to commit */
};

/** Sets link->remote, and connects in the background. Call remote_close() also after an error. */
int remote_open(struct link *link);

/** Clears link->remote, which may be NULL, and link->remote_id. */
void remote_close(struct link *link);

/**
 * Sets link->remote_id and link->outage. Returns 0, REMOTE_RECONNECT if all clients must be
 * replaced, or INVALID_ARGUMENT if the cluster is the local one. Blocks: for an occasional probe.
 */
int remote_serve(struct link *link);

/** Serves another client of the link. If one of its connections has failed, a probe follows. */
void remote_poll(struct link *link, struct kafka *k);

/** Makes remote_confirm_id() notice new connections. Call it between reading and sending. */
void remote_check_connections(struct link *link);

/**
 * Returns true if link->remote_id, by which the queued records were labeled and checked for loops,
 * is still the cluster's id. Blocks: for a probe, if their route or a connection is new.
 */
bool remote_confirm_id(struct link *link, const struct partition *p);

/** Reports each source topic that has a new id, from librdkafka 2.3 on. Blocks: for a request. */
void remote_compare_topic_ids(struct link *link);

/** Records that the cluster has responded. */
void remote_record_contact(struct link *link);

/** Returns the client for requests. A call of remote_cluster may replace it. */
rd_kafka_t *remote_client(const struct link *link);

/** Returns the time within which a working broker responds to a small request. */
int remote_response_ms(const struct link *link);

/** Returns how long one transfer should take: long enough to outweigh the round trips. */
int remote_transfer_ms(const struct link *link);

/** Returns a short timeout, for a query that is repeated and must not delay the link. */
int remote_query_ms(const struct link *link);

/** Returns the time between two requests for the cluster's metadata. */
int64_t remote_refresh_ms(const struct link *link);

/** Returns the time without contact after which the link connects again. */
int remote_silence_ms(const struct link *link);

/** Returns the setting linger.ms, which is 0 by default and with --from. */
int64_t remote_linger_ms(const struct link *link);

/** Returns true while the link has transferred more than --rate allows. */
bool remote_exceeds_rate(struct link *link);

#endif
