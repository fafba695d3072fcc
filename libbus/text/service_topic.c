/* SPDX-License-Identifier: Apache-2.0
 * The names and the initial settings of a service's topics; see service_topic.h.
 */
#include "text/service_topic.h"

#include "base/err.h"
#include "base/hash.h"
#include "text/later.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* A quiet service returns its memory. Replies outlast their requests, as the proof of an answer. */
#define REQUEST_RETENTION "5m"
#define REPLY_RETENTION "20m"

static bool
has_legal_characters(const char *topic)
{
    static const char legal[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    return topic[strspn(topic, legal)] == '\0';
}

int
service_get_reply_topic(const char *service, char topic[REPLY_TOPIC_BYTES_MAX])
{
    int length = snprintf(topic, REPLY_TOPIC_BYTES_MAX, "%s" REPLIES_SUFFIX, service);
    /* The requests of one service must not be in a reply topic of another. */
    if (!*service || length >= REPLY_TOPIC_BYTES_MAX || !has_legal_characters(topic) ||
        strstr(topic, REPLIES_SUFFIX "."))
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "invalid service name '%.60s': expected a topic name of at most %zu characters "
            "without the component " REPLIES_SUFFIX,
            service, REPLY_TOPIC_BYTES_MAX - sizeof REPLIES_SUFFIX);
    return 0;
}

bool
service_has_reply_topic(const char *default_topic, const char *topic)
{
    size_t length = strlen(default_topic);
    return strncmp(topic, default_topic, length) == 0 &&
           (topic[length] == '\0' || (topic[length] == '.' && has_legal_characters(topic)));
}

/** Returns true for the end of a name that makes its topic belong to another one. */
static bool
has_reserved_suffix(const char *name)
{
    const char *last = strrchr(name, '.');
    return strstr(name, REPLIES_SUFFIX) || strcmp(last, ".dead") == 0 ||
           strcmp(last, LATER_SUFFIX) == 0;
}

int
service_get_private_topic(const char *service, const char *user, char topic[REPLY_TOPIC_BYTES_MAX])
{
    int length = snprintf(topic, REPLY_TOPIC_BYTES_MAX, "%s" REPLIES_SUFFIX ".%s", service, user);
    if (length < REPLY_TOPIC_BYTES_MAX && has_legal_characters(topic) &&
        !has_reserved_suffix(topic + strlen(service) + strlen(REPLIES_SUFFIX)))
        return 0;

    /* busd and busctl must compute the same name, in every release, so the key is fixed. */
    uint64_t hash[2];
    siphash128((const uint64_t[2]){0, 0}, user, strlen(user), hash);
    length = snprintf(
        topic, REPLY_TOPIC_BYTES_MAX, "%s" REPLIES_SUFFIX ".%016" PRIx64, service, hash[0]);
    if (length < REPLY_TOPIC_BYTES_MAX)
        return 0;
    return err_set(BUS_ERR_INVALID_ARGUMENT,
        "the name of the reply topic of user %.64s would be too long: shorten that of the service",
        user);
}

void
service_get_topic_settings(bool is_reply_topic, struct bus_setting settings[SERVICE_TOPIC_SETTINGS])
{
    const struct bus_setting initial[SERVICE_TOPIC_SETTINGS] = {
        {BUS_SETTING_MEMORY, SERVICE_MEMORY},
        {"segment.preallocate.bytes", "256k"},
        {"segment.ms", REQUEST_RETENTION},
        {"retention.ms", is_reply_topic ? REPLY_RETENTION : REQUEST_RETENTION},
    };
    memcpy(settings, initial, sizeof initial);
}
