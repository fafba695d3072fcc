/* SPDX-License-Identifier: Apache-2.0
 * The local cluster; see local.h.
 */
#include "forward/local.h"

#include <stdlib.h>
#include <string.h>

int
local_send(struct bus_topic *topic, struct bus_message message, const struct queued_record *record,
    const char *const *extra)
{
    size_t count = 0;
    while (extra[2 * count])
        count++;

    struct bus_header *headers = link_alloc(count + record->header_count, sizeof *headers);
    for (size_t i = 0; i < count; i++, extra += 2)
        headers[i] = (struct bus_header){extra[0], extra[1], strlen(extra[1])};
    for (size_t i = 0; i < record->header_count; i++) {
        const struct bus_record_header *h = &record->headers[i];
        headers[count++] = (struct bus_header){h->key, h->value, h->value_size};
    }

    message.key = record->key;
    message.key_size = record->key_size;
    message.value = record->value;
    message.value_size = record->value_size;
    message.headers = headers;
    message.header_count = count;
    int rc = bus_send_async(topic, &message);
    free(headers);
    return rc;
}

/* Visits one topic, or all if `name` is NULL. */
static int
visit_topics(struct link *link, const char *name, topic_visitor *visit)
{
    struct bus_topics *topics = NULL;
    int rc = bus_topics_fetch(link->bus, name, &topics);
    for (size_t i = 0; rc == 0 && i < bus_topics_count(topics); i++) {
        int32_t count = bus_topics_partitions(topics, i);
        struct leader *leaders = link_alloc((size_t)count + 1, sizeof *leaders);
        struct bus_partition_replicas replicas;
        for (int32_t k = 0; k < count; k++)
            leaders[k] = bus_topics_replicas(topics, i, k, &replicas) == 0
                             ? (struct leader){replicas.leader, replicas.leader_epoch}
                             : (struct leader){-1, -1};
        visit(link, bus_topics_name(topics, i), count, leaders);
        free(leaders);
    }
    bus_topics_free(&topics);

    /* A failure of the whole list or of busd fails the lookup. Any other error concerns only the
     * named topic, and goes to the visitor. */
    if (rc == 0 || !name || !bus_connected(link->bus) || rc == -BUS_ERR_TIMED_OUT)
        return rc;
    visit(link, name, rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION ? 0 : rc, NULL);
    return 0;
}

static int
look_up_topics(struct link *link, const char **names, size_t count, topic_visitor *visit)
{
    int rc = names ? 0 : visit_topics(link, NULL, visit);
    for (size_t i = 0; names && i < count && rc == 0; i++)
        rc = visit_topics(link, names[i], visit);
    return rc;
}

static int
describe_topics(struct link *link, const char **names, size_t count, setting_visitor *visit)
{
    for (size_t i = 0; i < count; i++) {
        struct bus_settings *all = NULL;
        struct bus_setting_state setting;
        int rc = bus_settings_fetch(link->bus, names[i], &all);
        for (size_t k = 0; rc == 0 && bus_settings_get(all, k, &setting) == 0; k++)
            visit(link, names[i], setting.name, setting.value);
        bus_settings_free(&all);

        /* A topic whose settings cannot be read is left out, unless busd itself is unavailable. */
        if (rc < 0 && !bus_connected(link->bus))
            return rc;
    }
    return 0;
}

static int
create_topics(struct link *link, const struct new_target *targets, size_t count)
{
    for (const struct new_target *t = targets; t < targets + count; t++) {
        const struct bus_topic_options options = {.partitions = t->partitions,
            .settings = t->settings,
            .setting_count = t->setting_count};
        int rc = bus_topic_create(link->bus, t->topic->target, &options);
        if (rc >= 0)
            trace(TRACE_INFO, "created the local topic %s", t->topic->target);
        else if (err_prefix(rc, "cannot create the topic") != -BUS_ERR_TOPIC_ALREADY_EXISTS)
            topic_fail_write(t->topic);
    }
    return 0;
}

static bool
probe(struct link *link)
{
    return bus_connected(link->bus);
}

const struct cluster_ops local_cluster = {look_up_topics, describe_topics, create_topics, probe};
