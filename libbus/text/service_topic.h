/* SPDX-License-Identifier: Apache-2.0
 * The names and the initial settings of a service's topics. Its first server creates them, unless
 * `busctl apply` has done so. Thread: any.
 */
#ifndef TEXT_SERVICE_TOPIC_H
#define TEXT_SERVICE_TOPIC_H

#include <bus/admin.h>

#define REPLIES_SUFFIX ".replies"
#define SERVICE_MEMORY "4m" /* the default BUS_SETTING_MEMORY of each topic */

/*
 * The item in access.read of SERVICE.replies with which a definition declares the replies shared. A
 * setting of its own would stop older brokers. It admits no user, because a reader of the replies
 * also needs a right on the service.
 */
#define SHARED_REPLIES_ITEM "group:shmbus-shared-replies"

enum {
    REPLY_TOPIC_BYTES_MAX = 250, /* including the NUL */
    SERVICE_REPLICAS = 3,        /* if that many brokers hold replicas */
    SERVICE_TOPIC_SETTINGS = 4,
};

/** Checks the name of a service, and gets its default reply topic. Returns 0 or INVALID_ARGUMENT.
 */
int service_get_reply_topic(const char *service, char topic[REPLY_TOPIC_BYTES_MAX]);

/** Returns true if `topic` is a valid name that is `default_topic`, or that and ".NAME". */
bool service_has_reply_topic(const char *default_topic, const char *topic);

/**
 * Gets the private reply topic of a user, which is SERVICE.replies.USER. If that name is invalid or
 * has another meaning, a hash replaces USER. Returns 0, or INVALID_ARGUMENT if even that is too
 * long.
 */
int service_get_private_topic(
    const char *service, const char *user, char topic[REPLY_TOPIC_BYTES_MAX]);

/** Stores the settings of a new topic for requests, or for replies. The strings are static. */
void service_get_topic_settings(
    bool is_reply_topic, struct bus_setting settings[SERVICE_TOPIC_SETTINGS]);

#endif
