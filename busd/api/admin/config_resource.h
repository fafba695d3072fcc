/* SPDX-License-Identifier: Apache-2.0
 * The resources that configuration requests refer to: a topic, a group, one broker or all brokers.
 */
#ifndef API_ADMIN_CONFIG_RESOURCE_H
#define API_ADMIN_CONFIG_RESOURCE_H

#include "config/settings.h"
#include "security/acl.h"

#include <stdint.h>

struct api_request;

/** Kafka's resource type codes. */
enum resource_type {
    RESOURCE_TOPIC = 2,
    RESOURCE_BROKER = 4,
    RESOURCE_BROKER_LOGGER = 8,
    RESOURCE_CLIENT_METRICS = 16,
    RESOURCE_GROUP = 32,
};

/** A resource. It is valid until the metadata changes. */
struct resource {
    enum resource_type type;
    const char *name;
    const struct topic_image *topic; /* topic only */
    int32_t node;                    /* broker only; -1: all brokers */
    struct settings settings;        /* its layer, which borrows the values */
};

/**
 * Authorizes ACL_DESCRIBE_CONFIGS or ACL_ALTER_CONFIGS on a resource, which need not exist. Returns
 * 0, or the authorization error for its type.
 */
int resource_authorize(
    const struct api_request *r, enum acl_operation operation, int8_t type, const char *name);

/**
 * Looks up a resource after resource_authorize(). A broker's name is its node id, or "" for all
 * brokers. A group need not exist. Returns 0, UNKNOWN_TOPIC_OR_PARTITION,
 * TOPIC_AUTHORIZATION_FAILED (the access.* settings hide the topic), INVALID_GROUP_ID or
 * INVALID_REQUEST.
 */
int resource_find(
    const struct api_request *r, int8_t type, const char *name, struct resource *resource);

/**
 * Returns true if a value that busd has stored in a topic or group is reported to this client as a
 * default. Kafka's tools delete the values that their user has not declared.
 */
bool resource_reports_as_default(
    const struct api_request *r, const struct settings *settings, unsigned id);

/** Returns true if a setting has a value that deleting it from this resource would remove. */
bool resource_has_value(const struct api_request *r, const struct resource *resource, unsigned id);

#endif
