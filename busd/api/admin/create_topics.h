/* SPDX-License-Identifier: Apache-2.0
 * Automatic topic creation, for other handlers.
 */
#ifndef API_ADMIN_CREATE_TOPICS_H
#define API_ADMIN_CREATE_TOPICS_H

struct api_request;

/** Creates a topic with the broker's defaults. Returns 0 or an error of
 * controller_propose_and_wait(). */
int topics_auto_create(struct api_request *r, const char *name);

#endif
