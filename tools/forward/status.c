/* SPDX-License-Identifier: Apache-2.0
 * Reports the status of a link to busd; see status.h.
 */
#include "forward/status.h"

#include "forward/channel.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Each report is a write to the disk. */
enum {
    COUNTERS_MS = 15000,  /* between reports in which only the counters differ */
    CONTACT_MS = 3600000, /* between reports in which only the last contact differs */
    LOSS_SHOWN_MS = 86400000,
};

static int
adopt_stored(struct reporter *reporter, const struct link *link, const char *text)
{
    struct link_status stored;

    /* No retry can read what a newer forwarder has stored. This error ends the program. */
    if (link_status_parse(text, &stored) == -BUS_ERR_DATA_VERSION)
        return err_prefix(-BUS_ERR_INVALID_ARGUMENT, "group %s", link->name);

    reporter->last.contact_ms = stored.contact_ms;
    return 0;
}

int
status_load(struct reporter *reporter, const struct link *link)
{
    if (reporter->is_loaded)
        return 0;

    struct bus_commits *commits = NULL;
    struct bus_commit_state commit;
    int rc = bus_commits_fetch(link->bus, (const char *[]){link->name}, 1, &commits);
    for (size_t i = 0; rc == 0 && bus_commits_get(commits, i, &commit) == 0; i++)
        if (strcmp(commit.topic, link->name) == 0 && commit.partition == 0)
            rc = adopt_stored(reporter, link, commit.metadata);
    bus_commits_free(&commits);

    reporter->is_loaded = rc == 0;
    return err_prefix(rc, "cannot load the status");
}

/* Counts a failure if it is active. The status has room only for the text of the first one. */
static void
add_failure(struct link_status *s, const struct failure *failure)
{
    if (failure->count > 0 && s->waiting++ == 0)
        snprintf(s->problems[LINK_STUCK], LINK_PROBLEM_BYTES, "%s", failure->problem);
}

/*
 * Reports a different link that has the same name. Its forwarder waits like a standby, so its
 * topics are never forwarded. It cannot report that, because only the owner writes the status.
 */
static void
add_other_forwarders(struct link_status *s, const struct link *link)
{
    static const struct failure conflict = {.count = 1,
        .problem = "a forwarder with other arguments waits for this link: give it its own --name"};
    struct bus_groups *groups = NULL;
    struct bus_member_state member;
    int rc = bus_groups_fetch(link->bus, link->name, &groups);
    for (size_t i = 0; rc == 0 && bus_groups_member(groups, 0, i, &member) == 0; i++)
        if (strcmp(member.client_id, link->client_id) != 0)
            add_failure(s, &conflict);
    bus_groups_free(&groups);
}

static bool
is_recent(int64_t wall_ms)
{
    return llabs(clock_wall_ms() - wall_ms) < LOSS_SHOWN_MS;
}

/* Adds the counters, the lag and the failures of all partitions, and names the latest loss. */
static void
add_topics(struct link_status *s, const struct link *link)
{
    const struct partition *lossy = NULL;
    for (const struct topic *t = link->topics; t; t = t->hh.next) {
        bool has_records = false;
        for (int32_t i = 0; i < t->capacity; i++) {
            const struct partition *p = t->partitions[i];
            if (!p)
                continue;

            s->skipped += p->read.skipped;
            s->looped += p->position.looped;
            s->dead_letters += p->dead_letters;
            s->loss_ms = max_i64(s->loss_ms, max_i64(p->loss_ms, p->incident_ms));
            if (p->loss_ms > (lossy ? lossy->loss_ms : 0))
                lossy = p;

            /* A deleted partition keeps its counters, but has no lag once its queue is empty. */
            if (!partition_exists(p) && !p->first)
                continue;
            /* `end_offset` is refreshed only at times, so the reading may be past it. The offsets
             * may come from the remote cluster, and the cap keeps their sum from overflowing. */
            int64_t lag = max_i64(max_i64(p->end_offset, p->read.offset) - p->position.offset, 0);
            s->lag += min_i64(lag, COUNT_MAX);
            has_records |= lag > 0;

            /* A failure of the whole topic explains an earlier one of its partition. */
            const struct failure *cause =
                t->write_failure.count > 0 ? &t->write_failure : &p->write_failure;
            add_failure(s, p->write_failure.count > 0 ? cause : &p->read_failure);
        }

        /* A target that cannot be written is a problem only while records wait for it. */
        add_failure(
            s, has_records && t->write_failure.count > 0 ? &t->write_failure : &t->read_failure);
    }

    if (lossy && is_recent(lossy->loss_ms))
        snprintf(s->problems[LINK_SKIPPED], LINK_PROBLEM_BYTES,
            "%s-%d has %" PRId64 " skipped records and %" PRId64 " dead letters",
            lossy->topic->name, lossy->index, lossy->read.skipped, lossy->dead_letters);
}

static void
add_last_incident(struct link_status *s, const struct link *link)
{
    const struct partition *last = NULL;
    /* Go by topic, because the order of link->partitions changes with each batch. Incidents with
     * the same time would take turns in the text, and each change of the text is a report. */
    for (const struct topic *t = link->topics; t; t = t->hh.next)
        for (int32_t i = 0; i < t->capacity; i++) {
            const struct partition *p = t->partitions[i];
            if (p && is_recent(p->incident_ms) && p->incident_ms > (last ? last->incident_ms : 0))
                last = p;
        }

    char *text = s->problems[LINK_SKIPPED];
    size_t length = strlen(text);
    if (last)
        snprintf(text + length, LINK_PROBLEM_BYTES - length, "%s%s-%d %s", length > 0 ? "; " : "",
            last->topic->name, last->index, incident_text(last->incident));
}

static void
build_status(const struct reporter *reporter, const struct link *link, struct link_status *s)
{
    int64_t now_ms = clock_mono_ms(), wall_ms = clock_wall_ms();
    *s = (struct link_status){.is_connected = *link->remote_id && !*link->outage,
        .contact_ms = link->contact_ms > 0 ? wall_ms - (now_ms - link->contact_ms)
                                           : reporter->last.contact_ms};

    /* A restart must not end an outage, so measure from the stored contact, on the wall clock. That
     * clock may have been set back, so take at least what this process has seen itself. */
    int64_t outage_ms = max_i64(now_ms - max_i64(link->contact_ms, reporter->started_ms),
        s->contact_ms > 0 ? wall_ms - s->contact_ms : 0);
    if (*link->outage && (link->needs_operator || outage_ms >= link->max_outage_ms))
        snprintf(s->problems[LINK_DOWN], LINK_PROBLEM_BYTES, "%s", link->outage);

    add_failure(s, &link->failure);
    for (enum channel_kind kind = 0; link->channels && kind < CHANNELS; kind++)
        add_failure(s, channels_failure(link, kind));
    add_topics(s, link);
    add_last_incident(s, link);
}

/*
 * Returns true if the status is worth a write to busd's disk. A change that the health checks
 * depend on is reported at once, and others only from time to time.
 */
static bool
is_due(const struct reporter *reporter, const struct link_status *s, int64_t offset)
{
    const struct link_status *last = &reporter->last;
    int64_t age_ms = clock_mono_ms() - reporter->reported_ms;

    if (reporter->reported_ms == 0 || link_is_stopping() || s->is_connected != last->is_connected ||
        s->waiting != last->waiting || memcmp(s->problems, last->problems, sizeof s->problems) != 0)
        return true;
    if (s->loss_ms != last->loss_ms)
        return true;

    if (s->lag != last->lag || offset != reporter->offset)
        return age_ms >= COUNTERS_MS;
    return age_ms >= CONTACT_MS;
}

void
status_report(struct reporter *reporter, const struct link *link)
{
    /* The status that this one would replace may have a newer format. */
    if (!reporter->is_loaded)
        return;

    struct link_status status;
    build_status(reporter, link, &status);

    char text[LINK_STATUS_BYTES];
    struct bus_commit_change change = {.topic = link->name, .metadata = text};
    if (!bus_connected(link->bus))
        return;
    add_other_forwarders(&status, link);

    /* The status is the metadata of a commit for the topic of positions. Commit the end of that
     * topic, so that it adds nothing to the group's lag. */
    if (bus_offset_find(link->bus, link->name, 0, BUS_OFFSET_END, &change.offset, NULL) < 0)
        change.offset = reporter->offset;
    if (!is_due(reporter, &status, change.offset))
        return;

    link_status_format(&status, text);
    if (bus_commits_set(link->bus, link->name, &change, 1) < 0) {
        trace(TRACE_WARNING, "cannot report the link's status: %s", err_text());
        return;
    }

    reporter->last = status;
    reporter->offset = change.offset;
    reporter->reported_ms = clock_mono_ms();
}
