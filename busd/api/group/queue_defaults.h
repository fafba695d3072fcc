/* SPDX-License-Identifier: Apache-2.0
 * Creates share groups, with the settings that they get when a worker of libbus joins. The
 * coordinator stores those, so that they apply even if the worker may change no settings.
 */
#ifndef API_GROUP_QUEUE_DEFAULTS_H
#define API_GROUP_QUEUE_DEFAULTS_H

struct api_request;
struct share_group;

/**
 * Finds the share group `id`, or creates it for the client and logs that as a new `kind`, such as
 * "queue". Returns 0 or an error of share_groups_create(). Thread: event loop. Blocks: no.
 */
int queue_find_or_create(
    struct api_request *r, const char *kind, const char *id, struct share_group **group);

/**
 * Completes a ShareGroupHeartbeat that has succeeded: stores the settings that its Purpose requires
 * and that have no value yet. Returns like a handler. Thread: event loop. Blocks: no.
 */
int queue_defaults_apply(struct api_request *r);

#endif
