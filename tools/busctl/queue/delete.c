/* SPDX-License-Identifier: Apache-2.0
 * `queue delete`: deletes a share group, its settings, and the topics that are named after it.
 */
#include "base/err.h"
#include "busctl/cli/command.h"
#include "busctl/group/group.h"
#include "busctl/queue/queue.h"
#include "text/dead_letter_topic.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const struct opt_def options[] = {
    {'y', "yes", NULL, "do not ask for confirmation", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 queue delete jobs",
    "$0 queue delete --yes mail thumbnails",
    NULL,
};

/**
 * The groups at the start of the command, and their offsets. Without this snapshot, each of many
 * queues would cost a request for each other group.
 */
struct group_snapshot {
    struct bus_groups *groups;    /* owned; NULL until it is needed */
    struct bus_commits **commits; /* owned; one for each group, or NULL if that is unknown */
};

static bool
owns_dead_letters(const struct queue *queue)
{
    char own[DEAD_LETTER_TOPIC_BYTES];
    dead_letter_topic_name(queue->name, own);
    return queue->dead_letter_topic && strcmp(queue->dead_letter_topic, own) == 0;
}

static int
unset_settings(struct bus *bus, const struct queue *queue)
{
    struct bus_setting_state setting;
    size_t total = 0;
    while (queue->settings && bus_settings_get(queue->settings, total, &setting) == 0)
        total++;
    if (total == 0)
        return 0;

    struct bus_setting *changes = calloc(total, sizeof *changes);
    if (!changes)
        return err_no_memory();

    size_t count = 0;
    for (size_t i = 0; bus_settings_get(queue->settings, i, &setting) == 0; i++)
        if (setting.source == BUS_SETTING_GROUP)
            changes[count++].name = setting.name;

    int rc = count > 0 ? bus_group_settings_alter(bus, queue->name, changes, count) : 0;
    free(changes);
    return rc;
}

static void
note_unknown_readers(const struct ctl *ctl, const char *topic)
{
    ctl_note(ctl, "keeping topic %s, because its readers are unknown: %s; see 'topic delete'",
        topic, bus_error());
}

static bool
reads_topic(const struct bus_client_info *client, const char *topic)
{
    for (size_t i = 0; i < client->topic_count; i++)
        if (!client->topics[i].is_writer && strcmp(client->topics[i].topic, topic) == 0)
            return true;
    return false;
}

/**
 * Returns true, and says why, if a connected client may be reading the topic. No group shows a
 * consumer that has assigned its partitions itself and has not committed.
 */
static bool
may_have_reader(const struct ctl *ctl, struct bus *bus, const char *topic)
{
    struct bus_clients *clients;
    if (bus_clients_fetch(bus, &clients) < 0) {
        note_unknown_readers(ctl, topic);
        return true;
    }

    struct bus_client_info client;
    bool is_read = false;
    for (size_t i = 0; !is_read && bus_clients_get(clients, i, &client) == 0; i++)
        is_read = reads_topic(&client, topic);

    if (is_read)
        ctl_note(ctl,
            "keeping topic %s, which a client is reading; see 'client list' and 'topic delete'",
            topic);
    bus_clients_free(&clients);
    return is_read;
}

static void
snapshot_fini(struct group_snapshot *snapshot)
{
    for (size_t i = 0; snapshot->commits && i < bus_groups_count(snapshot->groups); i++)
        bus_commits_free(&snapshot->commits[i]);
    free(snapshot->commits);
    bus_groups_free(&snapshot->groups);
    *snapshot = (struct group_snapshot){0};
}

static int
snapshot_init(struct group_snapshot *snapshot, struct bus *bus)
{
    int rc = bus_groups_fetch(bus, NULL, &snapshot->groups);
    if (rc < 0)
        return rc;

    snapshot->commits = calloc(bus_groups_count(snapshot->groups) + 1, sizeof *snapshot->commits);
    if (!snapshot->commits) {
        snapshot_fini(snapshot);
        return err_no_memory();
    }

    struct bus_group_state state;
    for (size_t i = 0; bus_groups_get(snapshot->groups, i, &state) == 0; i++)
        if (state.members == 0 &&
            bus_commits_fetch(bus, &state.group, 1, &snapshot->commits[i]) < 0)
            bus_commits_free(&snapshot->commits[i]);
    return 0;
}

static bool
may_delete_topic(const struct ctl *ctl, struct bus *bus, const struct queue *queue,
    const char *topic, struct group_snapshot *snapshot)
{
    if (!snapshot->groups && snapshot_init(snapshot, bus) < 0) {
        note_unknown_readers(ctl, topic);
        return false;
    }

    /* The snapshot only rules out idle groups. The others are looked up again, because they may
     * have committed meanwhile, or this command may have deleted them. */
    struct bus_group_state state;
    bool is_shared = false;
    for (size_t i = 0; !is_shared && bus_groups_get(snapshot->groups, i, &state) == 0; i++)
        if (!snapshot->commits[i] || queue_reads_topic(snapshot->commits[i], topic))
            is_shared = queue_may_share_topic(bus, queue, topic, snapshot->groups, i);

    if (is_shared)
        ctl_note(ctl, "keeping topic %s, which %s %s may still need; see 'topic delete'", topic,
            strcmp(state.type, "share") == 0 ? "queue" : "group", state.group);
    return !is_shared && !may_have_reader(ctl, bus, topic);
}

/** Reports the scheduled jobs of the queue's topics that are kept. */
static void
note_scheduled(const struct ctl *ctl, const struct queue *queue, bool deletes_own_topic)
{
    struct bus_commit_state commit;
    for (size_t i = 0; bus_commits_get(queue->commits, i, &commit) == 0; i++) {
        bool is_deleted = deletes_own_topic && strcmp(commit.topic, queue->name) == 0;
        if (commit.partition == 0 && !is_deleted)
            group_note_scheduled(ctl, queue->commits, commit.topic);
    }
}

static int
delete_queue(struct ctl *ctl, struct bus *bus, const struct queue *queue, bool confirm,
    struct group_snapshot *snapshot)
{
    /* Delete only the topics that are named after the queue, and that nobody else reads. */
    const char *topics[2];
    size_t count = 0;
    if (queue_reads_topic(queue->commits, queue->name) &&
        may_delete_topic(ctl, bus, queue, queue->name, snapshot))
        topics[count++] = queue->name;
    note_scheduled(ctl, queue, count > 0);
    if (owns_dead_letters(queue) &&
        may_delete_topic(ctl, bus, queue, queue->dead_letter_topic, snapshot))
        topics[count++] = queue->dead_letter_topic;

    if (confirm) {
        fprintf(stderr, "Delete queue %s", queue->name);
        for (size_t i = 0; i < count; i++)
            fprintf(stderr, "%s topic %s", i + 1 < count ? "," : " and", topics[i]);
        if (!ctl_confirm())
            return ctl_fail(
                ctl, "cancelled; %s was kept (confirm with y, or use --yes)", queue->name);
    }

    /* Delete the group first. That fails if it has workers, and nothing is lost then. */
    int rc = bus_group_delete(bus, queue->name);
    if (rc < 0 || (rc = unset_settings(bus, queue)) < 0)
        return group_fail(ctl, bus, rc, queue->name, "delete the queue");
    int code = ctl_done(ctl, "queue", queue->name, "deleted");

    /* A topic that no longer exists needs neither an error nor a report. */
    for (size_t i = 0; code == CTL_OK && i < count; i++)
        if ((rc = bus_topic_delete(bus, topics[i])) != -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
            code = rc < 0 ? ctl_fail_bus(ctl, rc, topics[i])
                          : ctl_done(ctl, "topic", topics[i], "deleted");
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    bool yes = false;
    while (opts_next(opts) != OPTS_END)
        yes = true;
    int code = opts_expect(opts, 1, -1, "queue name");
    if (code != CTL_OK || (code = ctl_connect(ctl)) != CTL_OK)
        return code;

    struct group_snapshot snapshot = {0};
    bool confirm = !yes && ctl_is_interactive();
    for (char **name = opts_arguments(opts); *name; name++) {
        struct queue queue;
        if (queue_init(ctl, ctl->bus, *name, &queue) != CTL_OK ||
            delete_queue(ctl, ctl->bus, &queue, confirm, &snapshot) != CTL_OK)
            code = CTL_FAILED;
        queue_fini(&queue);

        /* The user may have taken hours to answer. */
        if (confirm)
            snapshot_fini(&snapshot);
    }
    snapshot_fini(&snapshot);
    return code;
}

const struct command command_queue_delete = {
    .group = "queue",
    .name = "delete",
    .arguments = "QUEUE...",
    .text = "Delete queues without workers, and the topics that are named after them.",
    .options = options,
    .examples = examples,
    .first = OPT_QUEUE,
    .others = OPT_QUEUE,
    .run = run,
};
