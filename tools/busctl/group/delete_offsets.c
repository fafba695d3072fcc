/* SPDX-License-Identifier: Apache-2.0
 * `group delete-offsets`: deletes a group's committed offsets for selected partitions.
 */
#include "busctl/cli/command.h"
#include "busctl/group/group.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const struct opt_def options[] = {
    {'y', "yes", NULL, "do not ask for confirmation", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 group delete-offsets billing old-orders",
    "$0 group delete-offsets --yes billing orders:4-7 users",
    NULL,
};

static bool
confirmed(const char *group, const struct bus_commit_change *changes, size_t count)
{
    fprintf(stderr, "Delete the committed offsets of group %s for", group);
    for (size_t i = 0; i < count; i++)
        fprintf(stderr, " %s-%d", changes[i].topic, changes[i].partition);
    return ctl_confirm();
}

/**
 * Fills `changes` with the listed partitions that have a committed offset. Returns their number.
 */
static size_t
select_commits(const struct bus_commits *commits, const struct partition_list *partitions,
    struct bus_commit_change *changes)
{
    struct bus_commit_state commit;
    size_t count = 0;
    for (size_t i = 0; bus_commits_get(commits, i, &commit) == 0; i++)
        if (partition_list_contains(partitions, commit.topic, commit.partition))
            changes[count++] =
                (struct bus_commit_change){.topic = commit.topic, .partition = commit.partition};
    return count;
}

static int
delete_selected(struct ctl *ctl, struct bus *bus, const char *group,
    const struct bus_commits *commits, const struct partition_list *partitions, bool confirm)
{
    struct bus_commit_change *changes = calloc(bus_commits_count(commits) + 1, sizeof *changes);
    if (!changes)
        return ctl_no_memory(ctl);

    size_t count = select_commits(commits, partitions, changes);
    int code = CTL_OK;
    if (count == 0)
        code = ctl_fail(ctl,
            "group %s has no committed offsets for these partitions: see 'group describe'", group);
    else if (confirm && !confirmed(group, changes, count))
        code = ctl_fail(ctl, "cancelled; nothing was deleted (confirm with y, or use --yes)");

    if (code == CTL_OK) {
        int rc = bus_commits_delete(bus, group, changes, count);
        if (rc < 0)
            code = group_fail(ctl, bus, rc, group, "delete its offsets");
        else
            code = ctl_done(ctl, "group", group, "offsets of %zu partition%s deleted", count,
                count == 1 ? "" : "s");
    }
    free(changes);
    return code;
}

static int
delete_offsets(struct ctl *ctl, struct bus *bus, char **arguments, bool confirm)
{
    const char *group = arguments[0];
    struct partition_list partitions = {0};
    struct bus_groups *groups = NULL;
    struct bus_commits *commits = NULL;

    int rc = bus_groups_fetch(bus, group, &groups);
    if (rc == 0)
        rc = bus_commits_fetch(bus, &group, 1, &commits);
    int code = rc < 0 ? ctl_fail_bus(ctl, rc, group) : CTL_OK;

    /* The request for a share group always deletes the offsets of a whole topic. */
    for (char **topic = arguments + 1; code == CTL_OK && *topic; topic++)
        code = strchr(*topic, ':') && group_is_shared(groups, 0)
                   ? ctl_fail(ctl, "%s is a share group: name whole topics, not partitions", group)
                   : partition_list_add(ctl, bus, &partitions, *topic);
    if (code == CTL_OK)
        code = delete_selected(ctl, bus, group, commits, &partitions, confirm);

    bus_groups_free(&groups);
    bus_commits_free(&commits);
    partition_list_fini(&partitions);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    bool yes = false;
    while (opts_next(opts) != OPTS_END)
        yes = true;
    int code = opts_expect(opts, 2, -1, "group or topic name");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    return code == CTL_OK
               ? delete_offsets(ctl, ctl->bus, opts_arguments(opts), !yes && ctl_is_interactive())
               : code;
}

const struct command command_group_delete_offsets = {
    .group = "group",
    .name = "delete-offsets",
    .arguments = "GROUP TOPIC[:PARTITIONS]...",
    .text = "Delete a group's committed offsets for topics that it is not consuming.",
    .options = options,
    .examples = examples,
    .first = OPT_GROUP,
    .others = OPT_TOPIC,
    .run = run,
};
