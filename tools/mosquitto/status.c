/* SPDX-License-Identifier: Apache-2.0
 * The task that commits the status; see status.h. The offset of the commit is always 0.
 */
#include "mosquitto/status.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    DETAILS_INTERVAL_MS = 10000, /* between commits that only change a count or a text */
    LOSS_WARNING_MS = 24 * 3600 * 1000,
};

static int
ensure_topic(struct status *s)
{
    int rc = task_find_topic(&s->task, s->link);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = bus_topic_create(s->task.bus, s->link,
            &(struct bus_topic_options){.partitions = 1, .if_not_exists = true});
    if (rc == -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        return err_set(BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "not authorized: run \"" BUSCTL " acl add mosquitto -t '" LINK_MOSQUITTO_PREFIX
            "*' -o create,read --exclusive\", with the user that Mosquitto runs as");
    return rc < 0 ? rc : 0;
}

static int
keep_membership(struct status *s)
{
    int rc = 0;
    if (!s->member) {
        char name[OPTIONS_NAME_MAX + 1];
        rc = task_get_name(&s->task, name);
        if (rc < 0)
            return rc;
        snprintf(s->link, sizeof s->link, LINK_MOSQUITTO_PREFIX "%s", name);

        /* Subscribing to a missing topic logs a warning. The caller reports a failure. */
        (void)ensure_topic(s);
        rc = task_subscribe(&s->task, s->link, s->link, &s->member);
    }

    if (rc == 0)
        rc = bus_poll(s->member, &(struct bus_record){0}, 1, 0);
    return rc < 0 ? rc : 0;
}

/* Two instances with one name would each publish only a part of the commands. */
static void
check_conflict(struct status *s)
{
    struct bus_groups *groups = NULL;
    struct bus_group_state group = {0};
    if (bus_groups_fetch(s->task.bus, s->link, &groups) == 0)
        (void)bus_groups_get(groups, 0, &group);
    if (group.members > 1)
        report_set(&s->task.all->report, &s->conflict, NOTICE_PROBLEM,
            "another Mosquitto uses group %s: give each its own plugin_opt_name", s->link);
    else if (group.members == 1)
        report_resolve(&s->task.all->report, &s->conflict, "no other Mosquitto has this name now");
    bus_groups_free(&groups);
}

/*
 * Gets the status that busd has, or zeroes. The first result becomes the current status, so that
 * the losses of earlier processes stay counted. Fails for a newer format, which must not be
 * replaced.
 */
static int
fetch_stored(struct status *s, struct link_status *stored)
{
    struct bus_commits *commits = NULL;
    struct bus_commit_state commit;
    int rc = bus_commits_fetch(s->task.bus, (const char *[]){s->link}, 1, &commits);

    /* The group also has the cutoff of each published topic. */
    bool is_found = false;
    for (size_t i = 0; rc == 0 && !is_found && bus_commits_get(commits, i, &commit) == 0; i++)
        is_found = strcmp(commit.topic, s->link) == 0;

    *stored = (struct link_status){0};
    if (is_found && link_status_parse(commit.metadata, stored) == -BUS_ERR_DATA_VERSION)
        rc = -BUS_ERR_DATA_VERSION;

    if (!s->is_loaded)
        s->current = *stored;
    s->is_loaded |= rc == 0;
    bus_commits_free(&commits);
    return rc;
}

/* Takes the present problems from the report, and adds its new losses to the total. */
static void
update_current(struct status *s)
{
    struct link_status next = report_status(&s->task.all->report);
    int64_t new_losses = next.skipped - s->counted;
    s->counted = next.skipped;
    next.skipped = s->current.skipped + new_losses;
    next.contact_ms = clock_wall_ms();

    /* The text of the last loss stays for a day, even if an earlier process has reported it. */
    next.loss_ms = s->current.loss_ms;
    if (new_losses > 0)
        next.loss_ms = next.contact_ms;
    else if (llabs(next.contact_ms - next.loss_ms) < LOSS_WARNING_MS)
        memcpy(next.problems[LINK_SKIPPED], s->current.problems[LINK_SKIPPED], LINK_PROBLEM_BYTES);
    else
        *next.problems[LINK_SKIPPED] = '\0';
    s->current = next;
}

/*
 * Each commit is a write to busd's disk. It is due at once if busd has no status, or if a problem
 * has begun or ended. Other changes wait for an interval, and the time of contact is no change.
 */
static bool
is_commit_due(const struct status *s, struct link_status stored, bool is_final)
{
    if (!stored.is_connected || is_final)
        return true;
    for (int i = 0; i < LINK_PROBLEMS; i++)
        if (!*stored.problems[i] != !*s->current.problems[i])
            return true;

    char old_text[LINK_STATUS_BYTES], new_text[LINK_STATUS_BYTES];
    stored.contact_ms = s->current.contact_ms;
    link_status_format(&stored, old_text);
    link_status_format(&s->current, new_text);
    return strcmp(old_text, new_text) != 0 &&
           clock_mono_ms() - s->committed_ms >= DETAILS_INTERVAL_MS;
}

/* Compares with what busd has, because an operator or a restore may have removed the status. */
static int
commit_changes(struct status *s, bool is_final)
{
    struct link_status stored;
    int rc = fetch_stored(s, &stored);
    if (rc < 0)
        return rc;

    update_current(s);
    if (!is_commit_due(s, stored, is_final))
        return 0;

    rc = ensure_topic(s);
    if (rc < 0)
        return rc;

    char text[LINK_STATUS_BYTES];
    link_status_format(&s->current, text);
    s->committed_ms = clock_mono_ms();
    return bus_commits_set(
        s->task.bus, s->link, &(struct bus_commit_change){.topic = s->link, .metadata = text}, 1);
}

/*
 * Logs whether the status could be reported. A failure is only a warning: as a NOTICE_PROBLEM, it
 * would reach busd only when it has already ended.
 */
static void
report_result(struct status *s, int rc)
{
    struct report *report = &s->task.all->report;
    if (rc < 0)
        report_set(report, &s->notice, NOTICE_WARNING, "cannot report the status to busd: %s",
            bus_error());
    else
        report_set(report, &s->notice, NOTICE_OK, "reporting the status as link %s", s->link);
}

static void
run_status(void *context)
{
    struct status *s = context;
    struct tasks *all = s->task.all;
    while (!tasks_are_stopping(all)) {
        if (all->options.publishes)
            publisher_check_ticks(s->publisher);

        /* Join the group even if the topic cannot be created. No status can be committed then, but
         * busd sees the member, and warns of a link without a status. */
        int rc = keep_membership(s);
        if (rc < 0) {
            report_result(s, rc);
            (void)bus_consumer_close(&s->member, TASK_RETRY_MS);
        } else {
            check_conflict(s);
            report_result(s, commit_changes(s, false));
        }
        tasks_pause(all, TASK_RETRY_MS);
    }

    if (s->member)
        report_result(s, commit_changes(s, true));
    (void)bus_consumer_close(&s->member, TASK_RETRY_MS);
}

int
status_start(struct status *s, struct tasks *tasks, struct publisher *publisher)
{
    s->publisher = publisher;
    return tasks_start(tasks, &s->task, run_status, s);
}
