/* SPDX-License-Identifier: Apache-2.0
 * Finds the origins of a topic from its name and its settings.
 */
#include "metadata/origin.h"

#include "metadata/image.h"

#include <string.h>

static const char dead_suffix[] = ".dead", replies_suffix[] = ".replies";

size_t
origin_queue_length(const char *name)
{
    const char *dot = strrchr(name, '.');
    return dot && strcmp(dot, dead_suffix) == 0 ? (size_t)(dot - name) : 0;
}

bool
origin_is_queue_of(const char *name, const char *group)
{
    size_t length = strlen(group);
    return strncmp(name, group, length) == 0 && strcmp(name + length, dead_suffix) == 0;
}

/** Returns the length of S if `name` is S.replies or S.replies.NAME, or else 0. */
static size_t
service_length(const char *name)
{
    for (const char *at = name; (at = strstr(at, replies_suffix)); at++) {
        char next = at[sizeof replies_suffix - 1];
        if (next == '\0' || next == '.')
            return (size_t)(at - name);
    }
    return 0;
}

static const char *
own_text(const struct topic_image *topic, enum topic_setting id)
{
    return topic && settings_is_set(&topic->settings, id) ? settings_text(&topic->settings, id)
                                                          : "";
}

/** Returns false if no topic can have a name of this length. */
static bool
resolve(const struct origin_iter *iter, const char *name, size_t length, struct origin *origin)
{
    if (length == 0 || length >= sizeof origin->name)
        return false;
    memcpy(origin->name, name, length);
    origin->name[length] = '\0';
    origin->topic = image_find_topic(iter->image, origin->name);
    return true;
}

static bool
find_parent(const struct origin_iter *iter, struct origin *origin)
{
    const char *parent = own_text(iter->topic, TOPIC_ACCESS_PARENT);
    if (*parent)
        return resolve(iter, parent, strlen(parent), origin);
    return resolve(iter, iter->name, origin_queue_length(iter->name), origin) && origin->topic &&
           (!iter->topic || settings_bool(&iter->topic->settings, TOPIC_DEAD_LETTER_ENABLE));
}

struct origin_iter
origins_of(const struct metadata_image *image, const struct topic_image *topic)
{
    return (struct origin_iter){.image = image, .name = topic->name, .topic = topic};
}

bool
origin_next(struct origin_iter *iter, struct origin *origin)
{
    while ((origin->kind = iter->next_kind) != ORIGIN_SOURCE) {
        iter->next_kind++;
        if (origin->kind == ORIGIN_PARENT
                ? find_parent(iter, origin)
                : resolve(iter, iter->name, service_length(iter->name), origin))
            return true;
    }
    const char *sources = own_text(iter->topic, TOPIC_ACCESS_SOURCES);
    while (sources[iter->sources_at]) {
        const char *name = sources + iter->sources_at;
        size_t length = strcspn(name, ",");
        iter->sources_at += length + (name[length] == ',');
        if (resolve(iter, name, length, origin))
            return true;
    }
    return false;
}

bool
origins_are_unknown(const struct topic_image *topic)
{
    return settings_is_set_aside(&topic->settings, TOPIC_ACCESS_PARENT) ||
           settings_is_set_aside(&topic->settings, TOPIC_ACCESS_SOURCES);
}

bool
origin_is_recorded(const struct topic_image *topic, const char *source)
{
    return strcmp(own_text(topic, TOPIC_ACCESS_PARENT), source) == 0 ||
           (settings_is_set(&topic->settings, TOPIC_ACCESS_SOURCES) &&
               settings_list_has(&topic->settings, TOPIC_ACCESS_SOURCES, source));
}

static bool
may_depend_on(const struct topic_image *topic, const char *name)
{
    size_t length = strlen(name);
    return origin_is_recorded(topic, name) || (strncmp(topic->name, name, length) == 0 &&
                                                  (service_length(topic->name) == length ||
                                                      origin_queue_length(topic->name) == length));
}

bool
origin_has_dependents(const struct metadata_image *image, const char *name)
{
    for (size_t i = 0; i < image->topic_count; i++)
        if (may_depend_on(image_topic_at(image, i), name))
            return true;
    return false;
}

/** Returns the value that keeps the list `id` of a topic closed, or NULL if it needs no change. */
static const char *
list_after_deletion(
    const struct topic_image *topic, enum topic_setting id, const struct origin *origin)
{
    const struct settings *from = &origin->topic->settings;
    enum topic_setting from_id = id;
    if (origin->kind == ORIGIN_SERVICE && id != TOPIC_ACCESS_DIRECT)
        from_id = id == TOPIC_ACCESS_READ ? TOPIC_ACCESS_WRITE : TOPIC_ACCESS_READ;
    const char *list = settings_text(from, from_id), *own = settings_text(&topic->settings, id);
    bool is_as_closed = strcmp(own, list) == 0 || strcmp(own, "self") == 0 || !*own;
    if (is_as_closed || !settings_is_set(from, from_id) || settings_list_has(from, from_id, "*"))
        return NULL;
    /* No list expresses the intersection of two that may have groups. */
    return settings_list_has(&topic->settings, id, "*") ? list : "self";
}

static bool
plan_change(
    const struct topic_image *topic, const struct origin *origin, struct setting_change *change)
{
    static const enum topic_setting ids[] = {
        TOPIC_ACCESS_DIRECT, TOPIC_ACCESS_WRITE, TOPIC_ACCESS_READ};
    for (size_t i = 0; i < sizeof ids / sizeof ids[0]; i++) {
        *change = (struct setting_change){setting_table_topic.defs[ids[i]].name,
            list_after_deletion(topic, ids[i], origin), SETTING_OP_SET};
        if (change->value)
            return true;
    }
    return false;
}

/** Adds the origins of `deleted` to those of `topic`, which has had them only through `deleted`. */
static bool
plan_sources(const struct metadata_image *image, const struct topic_image *topic,
    const struct topic_image *deleted, struct setting_change *change)
{
    struct origin_iter iter = origins_of(image, deleted);
    for (struct origin origin; origin_next(&iter, &origin);) {
        if (origin.kind == ORIGIN_SERVICE || !origin.topic ||
            origin_is_recorded(topic, origin.name))
            continue;
        *change = (struct setting_change){setting_table_topic.defs[TOPIC_ACCESS_SOURCES].name,
            origin.topic->name, SETTING_OP_APPEND};
        return true;
    }
    return false;
}

const struct topic_image *
origin_plan_deletion(const struct metadata_image *image, const struct topic_image *origin,
    struct setting_change *change)
{
    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        if (!may_depend_on(topic, origin->name) || origins_are_unknown(topic))
            continue;
        struct origin_iter iter = origins_of(image, topic);
        for (struct origin each; origin_next(&iter, &each);)
            if (each.topic == origin &&
                (plan_change(topic, &each, change) || plan_sources(image, topic, origin, change)))
                return topic;
    }
    return NULL;
}
