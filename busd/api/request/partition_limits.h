/* SPDX-License-Identifier: Apache-2.0
 * Divides partitions.max and max.open.partitions among the users. Administrators are exempt.
 *
 * The metadata does not name the creator of a topic, so a user's allowance of partitions.max counts
 * only what it has created through this broker since the start. The last tenth is therefore
 * reserved by a rule that needs no state.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_REQUEST_PARTITION_LIMITS_H
#define API_REQUEST_PARTITION_LIMITS_H

#include "quota/fair_quota.h"

struct api;
struct api_request;
struct cached_log;
struct metadata_delta;
struct metadata_record;
struct session;
struct topic_charge;

/** The state in struct api. Starts zeroed. */
struct partition_limits {
    struct fair_quota created;   /* partitions, by the user that added them */
    struct topic_charge *topics; /* owned; hash table by topic id of the charges to `created` */
    struct fair_quota pins;      /* on open logs, by user */
};

/** Frees the charges of the topics. All sessions must have ended. */
void partition_limits_fini(struct partition_limits *limits);

/** Lowers record->limit to the client's allowance, if the record adds partitions. */
void partition_limits_restrict(const struct api_request *r, struct metadata_record *record);

/**
 * Takes the result of any record that the request has proposed; `delta` may be NULL. Charges new
 * partitions to the client, or sets err_text() if they exceed its allowance.
 */
void partition_limits_on_result(
    const struct api_request *r, int rc, const struct metadata_delta *delta);

/** Releases the charges of the topics that `delta` has deleted. */
void partition_limits_on_metadata_change(struct api *api, const struct metadata_delta *delta);

/**
 * Charges a pin on `log` to the session's user, before the caller takes it. Returns 0, or
 * LIMIT_REACHED if few logs can still be opened and the user already keeps many open.
 */
int partition_limits_charge_pin(
    struct api *api, struct session *session, const struct cached_log *log);

/** Releases one charge of partition_limits_charge_pin(). */
void partition_limits_release_pin(struct api *api, struct session *session);

/** Reports the use of both limits. */
void partition_limits_report(const struct api *api, const struct limit_visitor *visitor);

#endif
