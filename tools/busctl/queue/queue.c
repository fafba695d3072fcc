/* SPDX-License-Identifier: Apache-2.0
 * Fetches the offsets and the settings of a queue.
 */
#include "busctl/queue/queue.h"

#include "base/err.h"
#include "busctl/group/group.h"

#include <stdlib.h>
#include <string.h>

const char *
queue_dead_letter_topic(const struct bus_settings *settings)
{
    struct bus_setting_state setting;
    for (size_t i = 0; bus_settings_get(settings, i, &setting) == 0; i++)
        if (strcmp(setting.name, QUEUE_DEAD_SETTING) == 0 && *setting.value)
            return setting.value;
    return NULL;
}

int
queue_init_at(struct ctl *ctl, struct bus *bus, const struct bus_groups *groups, size_t index,
    struct queue *queue)
{
    struct bus_group_state state;
    bus_groups_get(groups, index, &state);
    *queue = (struct queue){.name = state.group, .workers = state.members};
    int rc = bus_commits_fetch(bus, &state.group, 1, &queue->commits);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    /* A Kafka client can use an id that is too long to have settings. */
    rc = bus_group_settings_fetch(bus, state.group, &queue->settings);
    if (rc == -BUS_ERR_INVALID_GROUP_ID)
        return CTL_OK;
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    queue->dead_letter_topic = queue_dead_letter_topic(queue->settings);
    return CTL_OK;
}

int
queue_init(struct ctl *ctl, struct bus *bus, const char *name, struct queue *queue)
{
    struct bus_groups *groups;
    *queue = (struct queue){0};
    int code = group_fetch_queue(ctl, bus, name, &groups);
    if (code == CTL_OK)
        code = queue_init_at(ctl, bus, groups, 0, queue);
    queue->name = name;
    bus_groups_free(&groups);
    return code;
}

void
queue_fini(struct queue *queue)
{
    bus_commits_free(&queue->commits);
    bus_settings_free(&queue->settings);
}

bool
queue_reads_topic(const struct bus_commits *commits, const char *topic)
{
    struct bus_commit_state commit;
    for (size_t i = 0; bus_commits_get(commits, i, &commit) == 0; i++)
        if (strcmp(commit.topic, topic) == 0)
            return true;
    return false;
}

/* A new group has members for some time before it has offsets. */
static bool
is_assigned_topic(const struct bus_groups *groups, size_t index, const char *topic)
{
    struct bus_member_state member;
    struct bus_topic_partition assigned;
    for (size_t i = 0; bus_groups_member(groups, index, i, &member) == 0; i++)
        for (size_t j = 0; bus_groups_assigned(groups, index, i, j, &assigned) == 0; j++)
            if (strcmp(assigned.topic, topic) == 0)
                return true;
    return false;
}

bool
queue_may_share_topic(struct bus *bus, const struct queue *queue, const char *topic,
    const struct bus_groups *groups, size_t index)
{
    struct bus_group_state state;
    bus_groups_get(groups, index, &state);
    if (strcmp(state.group, queue->name) == 0)
        return false;
    if (is_assigned_topic(groups, index, topic))
        return true;

    struct bus_commits *commits;
    bool may_share =
        bus_commits_fetch(bus, &state.group, 1, &commits) < 0 || queue_reads_topic(commits, topic);
    bus_commits_free(&commits);
    return may_share;
}

static int
find_offsets(struct bus *bus, const char *topic, int64_t which, bool is_optional,
    struct bus_offset_query **offsets)
{
    struct bus_topics *topics;
    *offsets = NULL;
    int rc = bus_topics_fetch(bus, topic, &topics);
    if (rc < 0)
        return rc;
    int32_t count = bus_topics_partitions(topics, 0);
    bus_topics_free(&topics);

    struct bus_offset_query *queries = *offsets = calloc((size_t)count, sizeof *queries);
    if (!queries)
        return err_no_memory();
    for (int32_t i = 0; i < count; i++)
        queries[i] = (struct bus_offset_query){
            .topic = topic, .partition = i, .timestamp_ms = which, .is_optional = is_optional};

    rc = bus_offsets_find(bus, queries, (size_t)count);
    for (int32_t i = 0; rc == 0 && i < count; i++)
        if (queries[i].error)
            rc = err_set((enum bus_err)(-queries[i].error), "%s-%d: %s", topic, i,
                bus_err_text(queries[i].error));
    return rc < 0 ? rc : count;
}

int
queue_find_offsets(
    struct bus *bus, const char *topic, int64_t which, struct bus_offset_query **offsets)
{
    return find_offsets(bus, topic, which, false, offsets);
}

int
queue_find_optional_offsets(
    struct bus *bus, const char *topic, int64_t which, struct bus_offset_query **offsets)
{
    return find_offsets(bus, topic, which, true, offsets);
}
