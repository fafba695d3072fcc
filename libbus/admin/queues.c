/* SPDX-License-Identifier: Apache-2.0
 * Declares a queue: a topic, a dead-letter topic, and a share group that uses both. Each step
 * accepts its own result, so the call can be repeated.
 */
#include "admin/queues.h"

#include "admin/group_request.h"
#include "base/clock.h"
#include "base/err.h"
#include "client/bus.h"
#include "protocol/share.h"
#include "text/dead_letter_topic.h"

#include <bus/admin.h>
#include <bus/groups.h>
#include <stdlib.h>
#include <unistd.h>

/** Returns a setting's value (borrowed) if its source is at least `source`, or else NULL. */
static const char *
find_value(const struct bus_settings *settings, const char *name, enum bus_setting_source source)
{
    struct bus_setting_state setting;
    for (size_t i = 0; bus_settings_get(settings, i, &setting) == 0; i++)
        if ((int)setting.source >= (int)source && strcmp(setting.name, name) == 0)
            return setting.value;
    return NULL;
}

/** Copies a setting to `to` if the topic has its own value. Returns the number copied, 0 or 1. */
static size_t
copy_setting(const struct bus_settings *of_topic, const char *name, struct bus_setting *to)
{
    *to = (struct bus_setting){name, find_value(of_topic, name, BUS_SETTING_TOPIC)};
    return to->value != NULL;
}

static int
ensure_topic(struct bus *bus, const char *name, int32_t replication_factor,
    const struct bus_setting *settings, size_t count)
{
    const struct bus_topic_options options = {.replication_factor = replication_factor,
        .settings = settings,
        .setting_count = count,
        .if_not_exists = true};
    return bus_topic_create(bus, name, &options);
}

/* A letter is a copy of a job and can become one again, so it needs the same rights and size. */
int
queue_ensure_dead_letter_topic(
    struct bus *bus, const char *queue, const char *topic, int32_t replication_factor)
{
    enum { REQUIRED = 2, OWN = 4, INHERITED = 3 };
    struct bus_setting settings[OWN + INHERITED] = {
        {"access.parent", topic},
        {"errors.deadletterqueue.group.enable", "true"},
        {"cleanup.policy", "delete"},
        {"retention.ms", "-1"},
    };
    size_t count = OWN;
    char name[DEAD_LETTER_TOPIC_BYTES];
    struct bus_settings *of_jobs;
    int rc = bus_settings_fetch(bus, topic, &of_jobs);
    if (rc < 0)
        return rc;
    dead_letter_topic_name(queue, name);
    count += copy_setting(of_jobs, "max.message.bytes", &settings[count]);
    rc = ensure_topic(bus, name, replication_factor, settings, count);
    if (rc == -BUS_ERR_TOPIC_ALREADY_EXISTS) /* an operator may have changed the others */
        rc = ensure_topic(bus, name, 0, settings, REQUIRED);
    /* The cluster has not been upgraded to a version with parents, or this busd is older. */
    bool lacks_parents = rc == -BUS_ERR_INVALID_REQUEST || rc == -BUS_ERR_INVALID_CONFIG;
    if (lacks_parents) {
        count += copy_setting(of_jobs, "access.read", &settings[count]);
        count += copy_setting(of_jobs, "access.write", &settings[count]);
    }
    /* An existing topic gets no parent, or `queue retry` would trust the records that it has. */
    if (lacks_parents || rc == -BUS_ERR_TOPIC_ALREADY_EXISTS)
        rc = ensure_topic(bus, name, replication_factor, settings + 1, count - 1);
    bus_settings_free(&of_jobs);
    return rc;
}

/** The arguments of bus_queue_ensure(). */
struct queue {
    struct bus *bus;
    const char *name, *topic;
    struct bus_topic_options options;
};

/** Copies the settings of the group, or those of the topic, to `out`. Returns their number. */
static size_t
select_settings(const struct queue *q, bool of_group, struct bus_setting *out)
{
    size_t count = 0;
    for (size_t i = 0; i < q->options.setting_count; i++) {
        const char *name = q->options.settings[i].name;
        if ((strstr(name, "share.") == name || strstr(name, "errors.") == name) == of_group)
            out[count++] = q->options.settings[i];
    }
    return count;
}

/** Creates the dead-letter topic unless the group has another, and applies the caller's settings.
 */
static int
configure_group(const struct queue *q, struct bus_setting *changes)
{
    static const struct bus_setting earliest = {"share.auto.offset.reset", "earliest"};
    static const char target_setting[] = "errors.deadletterqueue.topic.name";
    struct bus_settings *current;
    int rc = bus_group_settings_fetch(q->bus, q->name, &current);
    if (rc < 0)
        return rc;
    size_t count = select_settings(q, true, changes);
    const char *target = find_value(current, target_setting, BUS_SETTING_STATIC);
    bool has_start = find_value(current, earliest.name, BUS_SETTING_GROUP) != NULL;
    for (size_t i = 0; i < count; i++) {
        has_start |= strcmp(changes[i].name, earliest.name) == 0;
        if (strcmp(changes[i].name, target_setting) == 0)
            target = changes[i].value;
    }
    if (!has_start)
        changes[count++] = earliest;
    char own[DEAD_LETTER_TOPIC_BYTES];
    dead_letter_topic_name(q->name, own);
    if (!target || strcmp(target, own) == 0)
        rc = queue_ensure_dead_letter_topic(
            q->bus, q->name, q->topic, q->options.replication_factor);
    if (rc >= 0 && count > 0)
        rc = bus_group_settings_alter(q->bus, q->name, changes, count);
    bus_settings_free(&current);
    return rc;
}

static int
reset_to_beginning(const struct queue *q)
{
    struct bus_topics *topics;
    int rc = bus_topics_fetch(q->bus, q->topic, &topics);
    if (rc < 0)
        return rc;
    size_t count = (size_t)bus_topics_partitions(topics, 0);
    bus_topics_free(&topics);
    struct bus_offset_query *starts = calloc(count, sizeof *starts);
    struct bus_commit_change *changes = calloc(count, sizeof *changes);
    for (size_t i = 0; starts && i < count; i++)
        starts[i] = (struct bus_offset_query){
            .topic = q->topic, .partition = (int32_t)i, .timestamp_ms = BUS_OFFSET_BEGINNING};
    rc = starts && changes ? bus_offsets_find(q->bus, starts, count) : err_no_memory();
    for (size_t i = 0; rc == 0 && i < count; i++) {
        changes[i] = (struct bus_commit_change){
            .topic = q->topic, .partition = (int32_t)i, .offset = starts[i].offset};
        if (starts[i].error)
            rc = err_set((enum bus_err)(-starts[i].error), "%s-%zu: %s", q->topic, i,
                bus_err_text(starts[i].error));
    }
    if (rc == 0)
        rc = bus_commits_set_shared(q->bus, q->name, changes, count);
    free(starts);
    free(changes);
    return rc == -BUS_ERR_NON_EMPTY_GROUP ? 0 : rc; /* its workers start by the setting */
}

/** Creates the group at the start of its topic, so that jobs are counted before a worker runs. */
static int
start_group(const struct queue *q)
{
    struct bus_commits *commits;
    struct bus_commit_state commit;
    bool has_started = false;
    int rc = bus_commits_fetch(q->bus, &q->name, 1, &commits);
    for (size_t i = 0; rc == 0 && bus_commits_get(commits, i, &commit) == 0; i++)
        has_started |= strcmp(commit.topic, q->topic) == 0;
    bus_commits_free(&commits);
    return rc < 0 || has_started ? rc : reset_to_beginning(q);
}

static int16_t
heartbeat_error(const void *body)
{
    return ((const struct share_group_heartbeat_response *)body)->error_code;
}

static int
send_heartbeat(const struct queue *q, const char *member_id, int32_t epoch)
{
    const char *topic = q->topic;
    const struct share_group_heartbeat_request request = {.group_id = q->name,
        .member_id = member_id,
        .member_epoch = epoch,
        .subscribed_topic_names = &topic,
        .subscribed_topic_names_count = 1,
        .purpose = SHARE_PURPOSE_QUEUE};
    struct conn_response *response;
    int rc = groups_call(q->bus, q->name, API_SHARE_GROUP_HEARTBEAT, &request, CONN_WAIT_RESTART,
        heartbeat_error, bus_request_deadline_ns(q->bus), &response);
    if (rc < 0)
        return rc;
    const struct share_group_heartbeat_response *body = response->message;
    rc = conn_server_error(body->error_code, body->error_message);
    conn_response_free(&response);
    return rc;
}

/** Joins and leaves the group, so that its coordinator gives it the defaults of a queue. */
static int
apply_defaults(const struct queue *q)
{
    char id[64], text[ERR_TEXT_BYTES_MAX];
    snprintf(id, sizeof id, "ensure-%d-%lld", (int)getpid(), (long long)clock_mono_ns());
    int rc = send_heartbeat(q, id, SHARE_EPOCH_OPEN);
    err_save(text, sizeof text);
    (void)send_heartbeat(q, id, SHARE_EPOCH_CLOSE); /* otherwise the member expires */
    return rc < 0 ? err_set((enum bus_err) - rc, "%s", text) : 0;
}

/** Returns 1 if the group does not exist, 0 if it is a share group, or an error. */
static int
check_group(const struct queue *q)
{
    struct bus_groups *groups;
    struct bus_group_state state;
    int rc = bus_groups_fetch(q->bus, q->name, &groups);
    if (rc < 0)
        return rc == -BUS_ERR_GROUP_ID_NOT_FOUND ? 1 : rc;
    if (bus_groups_get(groups, 0, &state) == 0 && strcmp(state.type, "share") != 0)
        rc = err_set(BUS_ERR_GROUP_ID_NOT_FOUND,
            "a consumer group is named %s: choose another name, and name the topic separately",
            q->name);
    bus_groups_free(&groups);
    return rc;
}

int
queue_check_name(const char *queue)
{
    if (!strpbrk(queue, ", \t\r\n"))
        return 0;
    return err_set(BUS_ERR_INVALID_GROUP_ID,
        "invalid queue name '%s': retention.queues cannot list it, so waiting jobs would expire: "
        "choose a name without commas and white space",
        queue);
}

static int
check_cleanup_policy(const struct queue *q, const char *policy)
{
    if (!policy || !strstr(policy, "compact"))
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "queue %s cannot use topic %s: compaction would delete waiting jobs: set "
        "cleanup.policy=delete",
        q->name, q->topic);
}

/** Creates the topic of the jobs unless it exists. Rejects a compacted one. */
static int
ensure_job_topic(const struct queue *q, struct bus_setting *selected)
{
    static const char policy[] = "cleanup.policy";
    struct bus_topic_options options = q->options;
    options.settings = selected;
    options.setting_count = select_settings(q, false, selected);
    options.if_not_exists = true;
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < options.setting_count; i++)
        if (strcmp(selected[i].name, policy) == 0)
            rc = check_cleanup_policy(q, selected[i].value);
    if (rc == 0)
        rc = bus_topic_create(q->bus, q->topic, &options);
    struct bus_settings *current;
    if (rc < 0 || (rc = bus_settings_fetch(q->bus, q->topic, &current)) < 0)
        return rc;
    rc = check_cleanup_policy(q, find_value(current, policy, BUS_SETTING_DEFAULT));
    bus_settings_free(&current);
    return rc;
}

int
bus_queue_ensure(
    struct bus *bus, const char *queue, const char *topic, const struct bus_topic_options *options)
{
    struct queue q = {.bus = bus, .name = queue, .topic = topic ? topic : queue};
    if (options)
        q.options = *options;
    int rc = queue_check_name(queue);
    int created = rc < 0 ? rc : check_group(&q);
    if (created < 0)
        return created;
    struct bus_setting *selected = calloc(q.options.setting_count + 1, sizeof *selected);
    if (!selected)
        return err_no_memory();
    rc = ensure_job_topic(&q, selected);
    if (rc >= 0)
        rc = configure_group(&q, selected);
    free(selected);
    if (rc < 0 || (rc = start_group(&q)) < 0 || (rc = apply_defaults(&q)) < 0)
        return rc;
    return created;
}
