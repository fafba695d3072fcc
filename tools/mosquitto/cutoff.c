/* SPDX-License-Identifier: Apache-2.0
 * Deciding which commands are too old; see cutoff.h.
 */
#include "mosquitto/cutoff.h"

#include "base/array.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "text/stored_text.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CUTOFF_VERSION = 0, CLOCK_STEP_MIN_MS = 1000, CLOCK_SKEW_MAX_MS = 60000 };

/* Only the metadata of the commit matters. An offset within the log would show a growing lag. */
#define OFFSET_PAST_END INT64_C(999999999999)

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
        .start_uptime_ms = uptime_ms(),
        .is_first_start = true,
        .needs_save = true};
}

void
cutoff_fini(struct cutoff *c)
{
    free(c->partitions);
}

/* Makes room for a partition. Those that this adds have no offset. */
static int
add_partition(struct cutoff *c, int32_t partition)
{
    if (partition < 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "busd has returned partition %d", partition);
    if (!ARRAY_RESERVE(c->partitions, c->capacity, (size_t)partition + 1))
        return -BUS_ERR_NO_MEMORY;

    while (c->count <= (size_t)partition)
        c->partitions[c->count++] = (struct cutoff_partition){.next_offset = -1};
    return 0;
}

int
cutoff_set_offset(struct cutoff *c, int32_t partition, int64_t offset)
{
    int rc = add_partition(c, partition);

    if (rc == 0 && c->partitions[partition].next_offset != offset)
        c->partitions[partition] = (struct cutoff_partition){offset, .needs_save = true};
    return rc;
}

int64_t
cutoff_get_offset(const struct cutoff *c, int32_t partition)
{
    return (size_t)partition < c->count ? c->partitions[partition].next_offset : -1;
}

static int
adopt_stored(struct cutoff *c, const struct bus_commit_state *commit)
{
    /* An operator's reset of this group leaves commits without any text. */
    int rc = stored_text_check(commit->metadata, "its stored cutoff", CUTOFF_VERSION);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        return 0;
    if (rc == 0)
        rc = add_partition(c, commit->partition);
    if (rc < 0)
        return rc;

    c->partitions[commit->partition].next_offset =
        max_i64(stored_text_get(commit->metadata, "next", -1), -1);

    /* A later load may find the cutoff of this process, which must still follow the clock. */
    if (!*c->group) {
        c->first_start_ms = stored_text_get(commit->metadata, "start", c->first_start_ms);
        c->is_first_start = c->needs_save = false;
    }
    return 0;
}

int
cutoff_load(struct cutoff *c, struct bus *bus, const char *name)
{
    struct bus_commits *commits = NULL;
    struct bus_commit_state commit;
    char group[sizeof c->group] = "";

    snprintf(group, sizeof group, LINK_MOSQUITTO_PREFIX "%s", name);
    int rc = bus_commits_fetch(bus, (const char *[]){group}, 1, &commits);
    if (rc < 0)
        return rc;

    /* Partition 0 stores the cutoff even before any offset is known. */
    c->count = 0;
    rc = add_partition(c, 0);
    for (size_t i = 0; rc == 0 && bus_commits_get(commits, i, &commit) == 0; i++)
        if (strcmp(commit.topic, c->topic) == 0)
            rc = adopt_stored(c, &commit);
    bus_commits_free(&commits);

    if (rc == 0)
        memcpy(c->group, group, sizeof group);
    return rc;
}

/* Commits the partitions that have changed in one request, since each request costs a flush. */
static int
save_partitions(const struct cutoff *c, struct bus *bus)
{
    struct bus_commit_change *changes = calloc(c->count, sizeof *changes);
    char(*texts)[80] = calloc(c->count, sizeof *texts);
    if (!changes || !texts) {
        free(changes);
        free(texts);
        return err_no_memory();
    }

    size_t count = 0;
    for (size_t i = 0; i < c->count; i++) {
        if (!c->needs_save && !c->partitions[i].needs_save)
            continue;

        snprintf(texts[i], sizeof *texts, "version=%d start=%" PRId64 " next=%" PRId64,
            CUTOFF_VERSION, c->first_start_ms, c->partitions[i].next_offset);
        changes[count++] = (struct bus_commit_change){.topic = c->topic,
            .partition = (int32_t)i,
            .offset = OFFSET_PAST_END,
            .metadata = texts[i]};
    }

    int rc = bus_commits_set(bus, c->group, changes, count);
    free(changes);
    free(texts);
    return rc;
}

int
cutoff_save(struct cutoff *c, struct bus *bus)
{
    follow_clock(c);

    bool has_changed = false;
    for (size_t i = 0; i < c->count; i++)
        has_changed |= c->needs_save || c->partitions[i].needs_save;
    if (!has_changed)
        return 0;

    int rc = save_partitions(c, bus);
    if (rc < 0)
        return rc;

    c->needs_save = false;
    for (size_t i = 0; i < c->count; i++)
        c->partitions[i].needs_save = false;
    return 0;
}

const char *
cutoff_check(struct cutoff *c, int64_t timestamp_ms)
{
    follow_clock(c);
    if (timestamp_ms < c->first_start_ms)
        return "it is from before the plug-in's first start";

    /* If the clock has not been set yet, the cutoff is too early, and old commands seem to be in
     * the future. A clock that is slow after a later boot does not affect the cutoff. */
    bool is_unconfirmed = c->is_first_start && !c->has_published;
    if (is_unconfirmed && timestamp_ms > clock_wall_ms() + CLOCK_SKEW_MAX_MS)
        return "its timestamp is in the future, so its age is unknown";

    return NULL;
}

int64_t
cutoff_time_ms(struct cutoff *c)
{
    follow_clock(c);
    return max_i64(c->first_start_ms, 0);
}
