/* SPDX-License-Identifier: Apache-2.0
 * `group list`: lists the consumer groups with their lag and topics.
 */
#include "base/array.h"
#include "base/buf.h"
#include "base/programs.h"
#include "busctl/cli/command.h"
#include "busctl/group/group.h"

#include <bus/cluster.h>
#include <stdlib.h>
#include <string.h>

static const char *const examples[] = {
    "$0 group list",
    "$0 group list --json",
    NULL,
};

/** The groups and their committed offsets, both in the same group order. */
struct listing {
    struct bus_groups *groups;
    struct bus_commits *commits;
    const char **topics; /* owned; topics of the current group, with duplicates */
    size_t topic_count, capacity;
    size_t at; /* index of the next entry in `commits` */
};

/* ---- Topics ---------------------------------------------------------------------------------- */

static int
by_name(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static bool
add_topic(struct listing *listing, const char *topic)
{
    size_t count = listing->topic_count;
    if (count > 0 && strcmp(listing->topics[count - 1], topic) == 0)
        return true;
    if (!ARRAY_RESERVE(listing->topics, listing->capacity, count + 1))
        return false;
    listing->topics[listing->topic_count++] = topic;
    return true;
}

/** Adds the topics that are assigned to the group's members. */
static bool
add_assigned(struct listing *listing, size_t group)
{
    struct bus_member_state member;
    struct bus_topic_partition assigned;
    bool good = true;
    for (size_t i = 0; good && bus_groups_member(listing->groups, group, i, &member) == 0; i++)
        for (int32_t j = 0; good && j < member.partitions; j++)
            good = bus_groups_assigned(listing->groups, group, i, (size_t)j, &assigned) == 0 &&
                   add_topic(listing, assigned.topic);
    return good;
}

/** Adds the topics that the group has committed offsets for, and sums its lag (-1: unknown). */
static bool
add_committed(struct listing *listing, const char *group, int64_t *lag)
{
    struct bus_commit_state commit;
    bool good = true;
    *lag = -1;
    for (; good && bus_commits_get(listing->commits, listing->at, &commit) == 0; listing->at++) {
        if (strcmp(commit.group, group) != 0)
            break;
        /* An entry without a topic stands for a group whose offsets cannot be read. */
        if (!*commit.topic)
            continue;
        group_add_lag(lag, commit.lag);
        good = add_topic(listing, commit.topic);
    }
    return good;
}

/** Returns the topics as "a,b", or NULL if memory runs out. The caller frees the string. */
static char *
join_topics(struct listing *listing)
{
    struct buf line;
    buf_init(&line);
    if (listing->topic_count > 0)
        qsort(listing->topics, listing->topic_count, sizeof *listing->topics, by_name);
    for (size_t i = 0; i < listing->topic_count; i++) {
        if (i > 0 && strcmp(listing->topics[i - 1], listing->topics[i]) == 0)
            continue;
        buf_put(&line, ",", line.length > 0);
        buf_put(&line, listing->topics[i], strlen(listing->topics[i]));
    }

    buf_put(&line, "", 1);
    char *text = buf_failed(&line) ? NULL : strdup((const char *)line.data);
    buf_fini(&line);
    return text;
}

/* ---- Output ---------------------------------------------------------------------------------- */

static int
put_group(struct ctl *ctl, struct listing *listing, size_t index)
{
    struct bus_group_state state;
    int64_t lag;
    bus_groups_get(listing->groups, index, &state);
    listing->topic_count = 0;
    bool good = add_committed(listing, state.group, &lag) && add_assigned(listing, index);
    char *topics = good ? join_topics(listing) : NULL;
    if (!topics)
        return ctl_no_memory(ctl);

    out_object(ctl->out, NULL);
    out_text(ctl->out, "group", state.group);
    out_text(ctl->out, "type", state.error ? NULL : state.type);
    out_text(ctl->out, "state", state.error ? bus_err_name(state.error) : state.state);
    out_offset(ctl->out, "members", state.members);
    out_offset(ctl->out, "lag", lag);
    out_text(ctl->out, "topics", *topics ? topics : NULL);
    out_end(ctl->out);
    free(topics);
    return CTL_OK;
}

static int
fetch(struct bus *bus, struct listing *listing)
{
    struct bus_group_state state;
    int rc = bus_groups_fetch(bus, NULL, &listing->groups);
    if (rc < 0)
        return rc;

    size_t count = bus_groups_count(listing->groups);
    const char **names = calloc(count + 1, sizeof *names);
    if (!names)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; bus_groups_get(listing->groups, i, &state) == 0; i++)
        names[i] = state.group;

    rc = bus_commits_fetch(bus, names, count, &listing->commits);
    free(names);
    return listing->commits ? 0 : rc; /* an unreadable group is listed without a lag */
}

static int
list(struct ctl *ctl, struct bus *bus)
{
    struct listing listing = {0};
    int rc = fetch(bus, &listing);
    int code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;
    if (code == CTL_OK) {
        out_list(ctl->out, NULL);
        for (size_t i = 0; code == CTL_OK && i < bus_groups_count(listing.groups); i++)
            code = put_group(ctl, &listing, i);
        out_end(ctl->out);
    }

    bus_groups_free(&listing.groups);
    bus_commits_free(&listing.commits);
    free(listing.topics);
    return code;
}

/** Explains the long wait that follows on a host that is cut off from its cluster. */
static void
report_missing_controller(const struct ctl *ctl)
{
    struct bus_cluster *cluster;
    struct bus_cluster_state state;
    if (bus_cluster_fetch(ctl->bus, &cluster) < 0)
        return;

    bus_cluster_summary(cluster, &state);
    if (state.brokers > 1 && state.controller < 0)
        ctl_note(ctl, "this broker cannot reach a controller, so the groups may be unavailable: "
                      "see `" BUSCTL " health`");
    bus_cluster_free(&cluster);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    int code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    report_missing_controller(ctl);
    return list(ctl, ctl->bus);
}

const struct command command_group_list = {
    .group = "group",
    .name = "list",
    .arguments = "",
    .text = "List the groups with their type, state, lag and topics.",
    .examples = examples,
    .run = run,
};
