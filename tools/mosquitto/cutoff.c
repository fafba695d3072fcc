/* SPDX-License-Identifier: Apache-2.0
 * Deciding which commands are too old; see cutoff.h.
 */
#include "mosquitto/cutoff.h"

#include "base/clock.h"
#include "base/math.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CLOCK_STEP_MIN_MS = 1000, CLOCK_SKEW_MAX_MS = 60000 };

/* Only the metadata of the commit matters. An offset within the log would show a growing lag. */
#define OFFSET_PAST_END INT64_C(999999999999)

/* The largest number that cutoff_load() parses. */
#define TIMESTAMP_MAX_MS INT64_C(999999999999999999)

/* Unlike the monotonic clock, this one also runs while the host is suspended. */
static int64_t
uptime_ms(void)
{
    struct timespec now;

    clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / NS_PER_MS;
}

/* A new gateway often sets its clock only after Mosquitto has started. The process that has chosen
 * the cutoff knows how long ago that was, so it can correct the time. */
static void
follow_clock(struct cutoff *c)
{
    int64_t start_ms = clock_wall_ms() - (uptime_ms() - c->start_uptime_ms);

    if (c->is_first_start && llabs(start_ms - c->first_start_ms) >= CLOCK_STEP_MIN_MS) {
        c->first_start_ms = start_ms;
        c->needs_save = true;
    }
}

void
cutoff_init(struct cutoff *c, const char *topic)
{
    *c = (struct cutoff){.topic = topic,
        .first_start_ms = clock_wall_ms(),
        .newest_ms = -1,
        .start_uptime_ms = uptime_ms(),
        .is_first_start = true,
        .needs_save = true};
}

static void
adopt_stored(struct cutoff *c, const char *metadata)
{
    int64_t start_ms, newest_ms;

    if (sscanf(metadata, "start=%18" SCNd64 " newest=%18" SCNd64, &start_ms, &newest_ms) != 2)
        return;

    c->first_start_ms = start_ms;
    c->newest_ms = newest_ms;
    c->is_first_start = c->needs_save = false;
}

int
cutoff_load(struct cutoff *c, struct bus *bus, const char *name)
{
    struct bus_commits *commits = NULL;
    struct bus_commit_state commit;
    char group[sizeof c->group] = "";

    if (*c->group)
        return 0;

    snprintf(group, sizeof group, LINK_MOSQUITTO_PREFIX "%s", name);
    int rc = bus_commits_fetch(bus, (const char *[]){group}, 1, &commits);
    if (rc < 0)
        return rc;

    for (size_t i = 0; bus_commits_get(commits, i, &commit) == 0; i++)
        if (strcmp(commit.topic, c->topic) == 0)
            adopt_stored(c, commit.metadata);
    bus_commits_free(&commits);

    memcpy(c->group, group, sizeof group);
    return 0;
}

int
cutoff_save(struct cutoff *c, struct bus *bus)
{
    char text[64];
    struct bus_commit_change change = {
        .topic = c->topic, .offset = OFFSET_PAST_END, .metadata = text};

    follow_clock(c);
    if (!c->needs_save)
        return 0;

    snprintf(
        text, sizeof text, "start=%" PRId64 " newest=%" PRId64, c->first_start_ms, c->newest_ms);
    int rc = bus_commits_set(bus, c->group, &change, 1);
    c->needs_save = rc < 0;
    return rc;
}

const char *
cutoff_check(struct cutoff *c, int64_t timestamp_ms)
{
    follow_clock(c);
    if (timestamp_ms < c->first_start_ms)
        return "it is from before the plug-in's first start";

    /* If the clock has not been set yet, the cutoff is too early, and old commands seem to be in
     * the future. A clock that is slow after a later boot does not affect the cutoff. */
    bool is_unconfirmed = c->is_first_start && c->newest_ms < 0;
    if (is_unconfirmed && timestamp_ms > clock_wall_ms() + CLOCK_SKEW_MAX_MS)
        return "its timestamp is in the future, so its age is unknown";

    return NULL;
}

void
cutoff_record_published(struct cutoff *c, int64_t timestamp_ms)
{
    c->newest_ms = max_i64(c->newest_ms, min_i64(timestamp_ms, TIMESTAMP_MAX_MS));
    c->needs_save = true;
}

int64_t
cutoff_unpublished_ms(struct cutoff *c)
{
    follow_clock(c);
    return max_i64(max_i64(c->first_start_ms, c->newest_ms + 1), 0);
}
