/* SPDX-License-Identifier: Apache-2.0
 * The requests that make up one sample for `top`.
 */
#include "busctl/top/sample.h"

#include "base/array.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/lag.h"
#include "busctl/cli/replicas.h"
#include "busctl/group/group.h"

#include <bus/groups.h>
#include <stdlib.h>
#include <string.h>

/** Allocates the snapshot's topics and partitions. */
static int
make_topics(struct top_snapshot *snapshot, const struct bus_topics *topics)
{
    size_t count = bus_topics_count(topics), partition_count = 0;
    for (size_t i = 0; i < count; i++)
        partition_count += (size_t)bus_topics_partitions(topics, i);
    snapshot->topics = calloc(count + 1, sizeof *snapshot->topics);
    snapshot->partitions = calloc(partition_count + 1, sizeof *snapshot->partitions);
    if (!snapshot->topics || !snapshot->partitions)
        return err_no_memory();

    for (size_t i = 0, at = 0; i < count; i++) {
        struct top_topic *topic = &snapshot->topics[snapshot->topic_count++];
        *topic = (struct top_topic){.name = bus_topics_name(topics, i),
            .newest_age_ms = -1,
            .first = at,
            .partitions = (size_t)bus_topics_partitions(topics, i)};
        memcpy(topic->id, bus_topics_id(topics, i), TOP_ID_BYTES);
        replicas_summarize(topics, i, &topic->replicas);
        at += topic->partitions;
    }

    for (size_t i = 0; i < partition_count; i++)
        snapshot->partitions[i] = (struct top_partition){-1, -1, -1};
    return 0;
}

static size_t
partition_total(const struct top_snapshot *snapshot)
{
    if (snapshot->topic_count == 0)
        return 0;
    const struct top_topic *last = &snapshot->topics[snapshot->topic_count - 1];
    return last->first + last->partitions;
}

/** Fetches the start or end offsets of all partitions. A deleted or offline partition keeps -1. */
static int
find_offsets(struct bus *bus, struct top_sample *sample, bool ends)
{
    struct top_snapshot *snapshot = &sample->snapshot;
    struct bus_partition_replicas partition;
    size_t count = 0, total = partition_total(snapshot);
    struct bus_offset_query *queries = calloc(total + 1, sizeof *queries);
    struct top_partition **targets = calloc(total + 1, sizeof *targets);
    int rc = queries && targets ? 0 : err_no_memory();

    for (size_t i = 0; i < snapshot->topic_count && rc == 0; i++) {
        const struct top_topic *topic = &snapshot->topics[i];
        for (size_t j = 0; j < topic->partitions; j++) {
            /* A query to a leader that is down would be retried, and delay the whole sample. */
            if (bus_topics_replicas(sample->topics, i, (int32_t)j, &partition) < 0 ||
                !replicas_leader_is_up(sample->cluster, &partition))
                continue;
            targets[count] = &snapshot->partitions[topic->first + j];
            queries[count++] = (struct bus_offset_query){.topic = topic->name,
                .partition = (int32_t)j,
                .timestamp_ms = ends ? BUS_OFFSET_END : BUS_OFFSET_BEGINNING,
                .is_optional = true};
        }
    }

    if (rc == 0)
        rc = bus_offsets_find(bus, queries, count);
    for (size_t i = 0; i < count && rc == 0; i++)
        *(ends ? &targets[i]->end : &targets[i]->start) =
            queries[i].error == 0 ? queries[i].offset : -1;

    free(queries);
    free(targets);
    return rc;
}

static int
by_name(const void *name, const void *topic)
{
    return strcmp(name, ((const struct top_topic *)topic)->name);
}

static int
find_sizes(struct bus *bus, struct top_sample *sample)
{
    struct bus_sizes *sizes;
    struct bus_size size;
    int64_t total;
    struct top_snapshot *snapshot = &sample->snapshot;
    int rc = bus_sizes_fetch(bus, &sizes);
    if (rc < 0)
        return rc;

    for (size_t i = 0; bus_sizes_get(sizes, i, &size) == 0; i++) {
        struct top_topic *topic = snapshot->topic_count == 0
                                      ? NULL
                                      : bsearch(size.topic, snapshot->topics, snapshot->topic_count,
                                            sizeof *snapshot->topics, by_name);
        if (!topic || size.partition < 0 || (size_t)size.partition >= topic->partitions)
            continue;
        snapshot->partitions[topic->first + (size_t)size.partition].bytes = size.bytes;
        topic->newest_age_ms = age_of_newer(topic->newest_age_ms, size.newest_age_ms);
    }

    bus_sizes_disk(sizes, &total, &sample->disk_bytes);
    bus_sizes_free(&sizes);
    return 0;
}

static int
make_groups(struct top_snapshot *snapshot, const struct bus_groups *groups, const char ***names)
{
    size_t count = bus_groups_count(groups);
    struct bus_group_state state;
    *names = calloc(count + 1, sizeof **names);
    snapshot->groups = calloc(count + 1, sizeof *snapshot->groups);
    if (!*names || !snapshot->groups)
        return err_no_memory();

    for (size_t i = 0; i < count && bus_groups_get(groups, i, &state) == 0; i++) {
        (*names)[i] = state.group;
        snapshot->groups[snapshot->group_count++] = (struct top_group){
            .name = state.group, .state = state.state, .members = state.members, .lag = -1};
    }
    return 0;
}

/** Sums the committed offsets of each group. The commits are in group order. */
static void
sum_commits(struct top_snapshot *snapshot, const struct bus_commits *commits)
{
    struct bus_commit_state commit;
    for (size_t i = 0, at = 0; bus_commits_get(commits, i, &commit) == 0; i++) {
        while (at < snapshot->group_count && strcmp(snapshot->groups[at].name, commit.group) != 0)
            at++;
        if (at == snapshot->group_count)
            return;

        struct top_group *group = &snapshot->groups[at];
        if (!*commit.topic)
            continue; /* the group cannot be read */
        group->partitions++;
        group->committed += commit.offset;
        group_add_lag(&group->lag, commit.lag);
    }
}

static int
find_groups(struct bus *bus, struct top_sample *sample)
{
    const char **names = NULL;
    struct bus_commits *commits = NULL;
    int rc = bus_groups_fetch(bus, NULL, &sample->groups);
    if (rc == 0)
        rc = make_groups(&sample->snapshot, sample->groups, &names);
    if (rc == 0 && sample->snapshot.group_count > 0)
        rc = bus_commits_fetch(bus, names, sample->snapshot.group_count, &commits);

    /* If only some groups cannot be read, the call fails but still returns the others. */
    if (commits)
        sum_commits(&sample->snapshot, commits);
    rc = commits ? 0 : rc;

    bus_commits_free(&commits);
    free(names);
    return rc;
}

static int
largest_lag_first(const void *left, const void *right)
{
    const struct top_reader *a = left, *b = right;
    int order = (a->lag < b->lag) - (a->lag > b->lag);
    if (order == 0)
        order = strcmp(a->topic, b->topic);
    return order != 0 ? order : (a->pid > b->pid) - (a->pid < b->pid);
}

/** Lists the readers that have a lag, which leaves out workers, requesters and tables. */
static int
find_readers(struct bus *bus, struct top_sample *sample)
{
    int rc = bus_clients_fetch(bus, &sample->clients);
    if (rc < 0)
        return rc;

    struct bus_client_info client;
    for (size_t i = 0, capacity = 0; bus_clients_get(sample->clients, i, &client) == 0; i++) {
        for (size_t j = 0; j < client.topic_count; j++) {
            const struct bus_client_topic *use = &client.topics[j];
            if (use->lag < 0)
                continue;
            if (!ARRAY_RESERVE(sample->readers, capacity, sample->reader_count + 1))
                return err_no_memory();
            sample->readers[sample->reader_count++] =
                (struct top_reader){client.client_id, use->topic, client.pid, use->lag};
        }
    }

    if (sample->reader_count > 0)
        qsort(sample->readers, sample->reader_count, sizeof *sample->readers, largest_lag_first);
    return 0;
}

/** Returns true if requests to all live brokers would wait for one that is down but not fenced. */
static bool
has_silent_broker(const struct bus_cluster *cluster)
{
    struct bus_broker_state broker;
    for (size_t i = 0; cluster && bus_cluster_get(cluster, i, &broker) == 0; i++)
        if (!broker.is_reachable && !broker.is_fenced && broker_has_roles(&broker))
            return true;
    return false;
}

static int
fill_sample(struct bus *bus, struct top_sample *sample)
{
    int rc = bus_status_fetch(bus, &sample->status);
    /* Optional: the ACLs may deny it. */
    if (rc == 0 && bus_cluster_fetch(bus, &sample->cluster) == 0)
        bus_cluster_summary(sample->cluster, &sample->cluster_state);

    if (rc == 0)
        rc = bus_topics_fetch(bus, NULL, &sample->topics);
    if (rc == 0)
        rc = make_topics(&sample->snapshot, sample->topics);
    if (rc == 0)
        rc = find_offsets(bus, sample, false);

    /* Rates are based on the end offsets, so take the time just before fetching them. */
    sample->snapshot.at_ns = clock_mono_ns();
    sample->time_ms = clock_wall_ms();
    if (rc == 0)
        rc = find_offsets(bus, sample, true);
    if (rc == 0)
        rc = find_sizes(bus, sample);
    if (rc == 0)
        rc = bus_health_fetch(bus, &sample->health);

    /* Listing the groups and the readers needs every broker that is not fenced. Without a quorum, a
     * broker that is down is never fenced, so every sample would time out. Show only the topics
     * then. */
    if (rc < 0 || has_silent_broker(sample->cluster))
        return rc;

    rc = find_groups(bus, sample);
    return rc < 0 ? rc : find_readers(bus, sample);
}

struct top_sample *
top_sample_take(struct bus *bus)
{
    struct top_sample *sample = calloc(1, sizeof *sample);
    if (!sample) {
        err_no_memory();
        return NULL;
    }
    sample->disk_bytes = -1;
    if (fill_sample(bus, sample) < 0)
        top_sample_free(&sample);
    return sample;
}

int
top_sample_take_topics(struct bus *bus, struct top_sample **sample)
{
    if (!(*sample = calloc(1, sizeof **sample)))
        return err_no_memory();

    int rc = bus_topics_fetch(bus, NULL, &(*sample)->topics);
    if (rc == 0)
        rc = make_topics(&(*sample)->snapshot, (*sample)->topics);
    if (rc < 0)
        top_sample_free(sample);
    return rc;
}

void
top_sample_add_figures(struct bus *bus, struct top_sample *sample)
{
    (void)bus_cluster_fetch(bus, &sample->cluster); /* optional: the ACLs may deny it */
    if (find_offsets(bus, sample, false) == 0 && find_offsets(bus, sample, true) == 0)
        (void)find_sizes(bus, sample);
}

void
top_sample_free(struct top_sample **sample)
{
    struct top_sample *old = *sample;
    *sample = NULL;
    if (!old)
        return;
    bus_topics_free(&old->topics);
    bus_groups_free(&old->groups);
    bus_cluster_free(&old->cluster);
    bus_health_free(&old->health);
    bus_clients_free(&old->clients);
    free(old->readers);
    free(old->snapshot.topics);
    free(old->snapshot.partitions);
    free(old->snapshot.groups);
    free(old);
}
