/* SPDX-License-Identifier: Apache-2.0
 * The coordinator's callbacks that complete the requests of members (see struct group_ops), what
 * both group protocols know about a client, and the end of a member's session.
 */
#ifndef API_GROUP_MEMBERSHIP_H
#define API_GROUP_MEMBERSHIP_H

#include "coordinator/group/consumer.h"

struct api;
struct api_request;
struct session;

enum { MEMBERSHIP_HOST_BYTES = 32 };

/** A request of a consumer group's member, until the coordinator completes it. */
struct member_wait {
    struct consumer_waiter waiter; /* must be first: the callback casts it back */
    struct api_request *request;
    /** Fills in the response, which must borrow nothing from the group. Returns like a handler. */
    int (*respond)(struct api_request *r, const struct consumer_result *result);
    int result; /* HANDLED_PARKED, and then that of `respond` */
};

/** Implements group_ops.answered: fills in the response, and wakes the request if it is parked. */
void membership_on_answered(
    void *context, struct consumer_waiter *waiter, const struct consumer_result *result);

/**
 * Implements group_ops.joined: fills in the JoinGroup response and sends it if the request is
 * parked.
 */
void membership_on_joined(
    void *context, struct group_waiter *waiter, const struct group_join_result *result);

/**
 * Implements group_ops.synced: fills in the SyncGroup response and sends it if the request is
 * parked.
 */
void membership_on_synced(
    void *context, struct group_waiter *waiter, const struct group_sync_result *result);

/**
 * Returns a member id in the request's arena, from the instance id or else the client id, and an
 * unguessable suffix. Returns NULL after a failure.
 */
char *membership_new_id(struct api_request *r, const char *instance_id);

/**
 * Returns the client host in Kafka's format ("/address"), or "unix:pid" on the Unix socket, or
 * "unix:pid@broker" on that of a broker in a cluster, or "unix:forwarded:pid". The result may be in
 * `buffer`.
 */
const char *membership_client_host(const struct api_request *r, char buffer[MEMBERSHIP_HOST_BYTES]);

/** Makes a member leave its group if the client closes this session. Returns 0 or NO_MEMORY. */
int membership_leave_on_disconnect(struct session *session, const char *group, const char *member);

/** Cancels membership_leave_on_disconnect(). */
void membership_stay_on_disconnect(struct session *session);

/**
 * Removes the member that LeaveOnDisconnect has named from its group, if the client has closed the
 * connection, and frees the session's record of it.
 */
void membership_end_session(struct api *api, struct session *session);

#endif
