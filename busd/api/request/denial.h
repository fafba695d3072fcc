/* SPDX-License-Identifier: Apache-2.0
 * Rejects requests for lack of a right, and logs what would allow them. Most Kafka responses have
 * only an error code, and the administrator does not see those that have a message.
 *
 * Thread: event loop.
 */
#ifndef API_REQUEST_DENIAL_H
#define API_REQUEST_DENIAL_H

#include "security/acl.h"

#include <bus/errors.h>

struct api_request;

/**
 * Rejects a request that an ACL for this operation and resource would allow, and logs the command
 * that adds that ACL, or for a local user a definition that serves as well. Sets the message for
 * the client like err_set(). Returns the negative
 * *_AUTHORIZATION_FAILED of the resource's type.
 */
int deny_operation(const struct api_request *r, enum acl_operation operation,
    enum acl_resource resource, const char *name, const char *format, ...)
    __attribute__((format(printf, 5, 6)));

/** Rejects a request that no ACL would allow: like err_set(), but also logs the message. */
int deny_request(const struct api_request *r, enum bus_err code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/**
 * Withholds the offsets of a topic from a listing, which succeeds without them. Logs that only for
 * debugging. Returns -BUS_ERR_TOPIC_AUTHORIZATION_FAILED.
 */
int deny_listed_offsets(const struct api_request *r, const char *topic);

#endif
