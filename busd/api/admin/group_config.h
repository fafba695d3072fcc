/* SPDX-License-Identifier: Apache-2.0
 * Authorization of changes to the settings of a group, which decide what becomes of its records.
 *
 * Thread: event loop. Blocks: to look up users and groups.
 */
#ifndef API_ADMIN_GROUP_CONFIG_H
#define API_ADMIN_GROUP_CONFIG_H

#include "replication/call.h"

struct api;
struct api_request;
struct metadata_record;

/**
 * Authorizes a GROUP_ALTER by the client's rights on topics. If it changes the dead-letter topic,
 * adds the client as errors.deadletterqueue.user, in the request's arena. Returns 0, an
 * authorization error, INVALID_CONFIG, REQUEST_TIMED_OUT or NO_MEMORY. Call it from prepare() of a
 * proposal_iter: it returns PROPOSAL_WAIT while it queries the group's coordinator.
 */
int group_config_authorize(struct api_request *r, struct metadata_record *record);

/**
 * Serves GROUP_CALL_TOPICS at the coordinator of GroupId. The response has the ids of the
 * topics that the group reads or has read, some of them repeatedly. The call fails with
 * GROUP_AUTHORIZATION_FAILED if the group's state is unusable, so that its topics are unknown.
 */
void group_config_serve_topics(
    struct api *api, struct peer_caller caller, const struct group_topics_call *request);

#endif
