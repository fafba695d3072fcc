/* SPDX-License-Identifier: Apache-2.0
 * The resources that configuration requests refer to: a topic or the broker.
 */
#ifndef API_ADMIN_CONFIG_RESOURCE_H
#define API_ADMIN_CONFIG_RESOURCE_H

#include <stdint.h>

struct api_request;

/** Kafka's resource type codes. */
enum {
    RESOURCE_TOPIC = 2,
    RESOURCE_BROKER = 4,
};

struct resource {
    const struct topic_image *topic; /* NULL for the broker */
    const struct settings *settings; /* the topic's layer, or the broker's dynamic one */
    int32_t node;                    /* broker only; -1: all nodes */
};

/**
 * Looks up a resource by type and name; the broker's name is "" or its node id. Returns 0,
 * -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, -BUS_ERR_TOPIC_AUTHORIZATION_FAILED (the client may not
 * describe the topic) or -BUS_ERR_INVALID_REQUEST.
 */
int resource_find(
    const struct api_request *r, int8_t type, const char *name, struct resource *resource);

#endif
