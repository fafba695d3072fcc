/* SPDX-License-Identifier: Apache-2.0
 * Authorization of the dead letters that busd writes for a share group. busd acts with the current
 * rights of the client that has chosen the group's dead-letter topic, which it keeps in the group's
 * errors.deadletterqueue.user.
 *
 * Thread: event loop. Blocks: to look up users and groups.
 */
#ifndef API_REQUEST_DEAD_LETTER_RIGHTS_H
#define API_REQUEST_DEAD_LETTER_RIGHTS_H

struct api;
struct api_request;
struct topic_image;

/** Returns the client as a value of that setting, in the request's arena; NULL without memory. */
const char *dead_letter_format_user(struct api_request *r);

/** Checks that the client may choose `target` for a group. Returns 0 or TOPIC_AUTHORIZATION_FAILED.
 */
int dead_letter_check_target(
    const struct api_request *r, const char *group, const struct topic_image *target);

/** Authorizes letters of `source` in `target`. Returns 0 or INVALID_CONFIG. */
int dead_letter_check_write(const struct api *api, const char *group,
    const struct topic_image *source, const struct topic_image *target);

/**
 * Checks that a worker cannot write to the dead-letter topic of a queue by rejecting its own
 * records in another `topic` of the group. Returns 0 or TOPIC_AUTHORIZATION_FAILED.
 */
int dead_letter_check_worker(
    const struct api_request *r, const char *group, const struct topic_image *topic);

#endif
