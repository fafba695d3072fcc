/* SPDX-License-Identifier: Apache-2.0
 * Authorization of changes to the settings of a group, which decide what becomes of its records.
 *
 * Thread: event loop. Blocks: to look up users and groups.
 */
#ifndef API_ADMIN_GROUP_CONFIG_H
#define API_ADMIN_GROUP_CONFIG_H

struct api_request;
struct metadata_record;

/**
 * Authorizes a GROUP_ALTER by the client's rights on topics. If it changes the dead-letter topic,
 * adds the client as errors.deadletterqueue.user, in the request's arena. Returns 0, an
 * authorization error, INVALID_CONFIG or NO_MEMORY.
 */
int group_config_authorize(struct api_request *r, struct metadata_record *record);

#endif
