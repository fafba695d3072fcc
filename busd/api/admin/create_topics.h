/* SPDX-License-Identifier: Apache-2.0
 * Making topics, for the handlers that do it on the way.
 */
#ifndef API_ADMIN_CREATE_TOPICS_H
#define API_ADMIN_CREATE_TOPICS_H

struct api_request;

/** Creates a topic with the defaults of busd. 0 or a failure as controller_propose(). */
int topics_auto_create(struct api_request *r, const char *name);

#endif
