/* SPDX-License-Identifier: Apache-2.0
 * The settings that a share group gets when a worker of libbus joins it. The coordinator stores
 * them, so that they apply even if the worker may change no settings.
 */
#ifndef API_GROUP_QUEUE_DEFAULTS_H
#define API_GROUP_QUEUE_DEFAULTS_H

struct api_request;

/**
 * Completes a ShareGroupHeartbeat that has succeeded: stores the settings that its Purpose requires
 * and that have no value yet. Returns like a handler. Thread: event loop. Blocks: no.
 */
int queue_defaults_apply(struct api_request *r);

#endif
