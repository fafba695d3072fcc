/* SPDX-License-Identifier: Apache-2.0
 * The local side of --to; see source.h.
 */
#include "forward/source.h"

#include "base/clock.h"
#include "base/err.h"
#include "forward/remote.h"

#include <stdlib.h>
#include <string.h>

static size_t
set_key(struct partition *p, const char *topic, int32_t index)
{
    size_t length = strnlen(topic, sizeof p->topic - 1);
    p->index = index;
    memcpy(p->topic, topic, length);
    p->topic[length] = '\0';
    return sizeof p->index + length;
}

struct partition *
source_find(struct source *source, const char *topic, int32_t index)
{
    struct partition key, *found;
    size_t bytes = set_key(&key, topic, index);
    HASH_FIND(
        hh, source->partitions, (char *)&key + offsetof(struct partition, index), bytes, found);
    return found;
}

static void
save_position(struct source *source, struct partition *p)
{
    bus_position(source->consumer, p->topic, p->index, &p->acked_offset);
    bus_position_save(source->consumer, p->topic, p->index, p->acked);
    p->sent_offset = -1;
    p->is_committed = false;
}

static void
reset_target(struct partition *p)
{
    if (p->target.topic)
        rd_kafka_topic_destroy(p->target.topic);
    p->target = (struct target_partition){0};
}

/* Its first position is committed too, so that it has a lag even if the target never responds. */
static void
add_partition(struct source *source, const struct bus_assignment *assigned)
{
    struct partition *p = calloc(1, sizeof *p);
    if (p) {
        unsigned bytes = (unsigned)set_key(p, assigned->topic, assigned->partition);
        HASH_ADD(hh, source->partitions, index, bytes, p);
    }
    if (!p || !hash_added(&p->hh)) {
        trace(TRACE_ERROR, "out of memory");
        _Exit(EXIT_FAILURE);
    }
    p->id = ++source->last_id;
    p->rejected_offset = -1;
    save_position(source, p);
}

static void
on_rebalance(void *context, struct bus_consumer *consumer, enum bus_rebalance event,
    const struct bus_assignment *list, size_t count)
{
    (void)consumer;
    struct source *source = context;
    for (size_t i = 0; i < count; i++) {
        struct partition *p = source_find(source, list[i].topic, list[i].partition);
        if (p) {
            source->has_lost_sent |= p->sent_offset >= 0;
            HASH_DEL(source->partitions, p);
            reset_target(p);
            free(p);
        }
        if (event == BUS_ASSIGNED)
            add_partition(source, &list[i]);
    }
}

static void
on_reset(void *context, const char *topic, int32_t partition, int64_t from, int64_t to)
{
    (void)context;
    if (to > from)
        link_report_skipped(topic, partition, from, to);
}

int
source_count_members(const struct link *link)
{
    struct bus_groups *groups = NULL;
    struct bus_group_state state = {0};
    int rc = bus_groups_fetch(link->bus, link->name, &groups);
    if (rc == 0)
        rc = bus_groups_get(groups, 0, &state);
    bus_groups_free(&groups);
    return rc == 0 || rc == -BUS_ERR_GROUP_ID_NOT_FOUND ? state.members : rc;
}

int
source_open(struct source *source, const struct link *link)
{
    *source = (struct source){.link = link};
    int rc;
    while ((rc = source_count_members(link)) != 0 && !link_is_stopping()) {
        link_report(TRACE_WARNING, "waiting for group %s: %s", link->name,
            rc < 0 ? err_text() : "another forwarder runs this link");
        link_sleep_until(clock_mono_ms() + ROUND_MS);
    }
    /* Each call to the target has a timeout, but the user's settings decide how long that is. */
    const char *const settings[] = {"group.id", link->name, "enable.auto.commit", "false",
        "isolation.level", "read_committed", "check.crcs", "true", "max.poll.interval.ms",
        "86400000", NULL};
    struct bus_config *config;
    rc = link_config(settings, &config);
    if (rc == 0)
        rc = bus_consumer_open(link->bus, config, &source->consumer);
    bus_config_free(&config);
    if (rc < 0 || link_is_stopping())
        return rc;
    bus_on_rebalance(source->consumer, on_rebalance, source);
    bus_on_reset(source->consumer, on_reset, NULL);
    return bus_subscribe(source->consumer, link->topics, link->topic_count);
}

void
source_close(struct source *source)
{
    bus_consumer_close(&source->consumer);
}

void
source_hold(struct source *source, struct partition *p, int64_t offset)
{
    bus_seek(source->consumer, p->topic, p->index, offset);
    bus_pause(source->consumer, p->topic, p->index);
    p->state = PARTITION_HELD;
}

void
source_resume(struct source *source)
{
    int64_t now_ms = clock_mono_ms();
    for (struct partition *p = source->partitions; p; p = p->hh.next) {
        int64_t due_ms = p->state == PARTITION_HELD ? p->retry_ms : p->restore_ms;
        if (p->state == PARTITION_READING || now_ms < due_ms)
            continue;
        int rc = p->state == PARTITION_FAILED
                     ? bus_position_restore(source->consumer, p->topic, p->index, p->acked)
                     : 0;
        if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE) /* the log was replaced by an older one */
            rc = bus_seek(source->consumer, p->topic, p->index, BUS_OFFSET_BEGINNING);
        if (rc < 0) {
            link_report(TRACE_WARNING, "cannot resume: %s", err_text());
            continue;
        }
        bus_resume(source->consumer, p->topic, p->index);
        p->state = PARTITION_READING;
    }
}

void
source_acknowledge(struct source *source, const struct partition *excluded)
{
    struct bus_assignment *offsets = calloc(HASH_COUNT(source->partitions) + 1, sizeof *offsets);
    size_t count = 0;
    for (struct partition *p = source->partitions; p; p = p->hh.next) {
        int64_t position;
        if (p == excluded || p->state == PARTITION_FAILED ||
            bus_position(source->consumer, p->topic, p->index, &position) < 0)
            continue;
        /* A position also moves without a record: past markers, aborted records and loops. */
        if (p->sent_offset >= 0 || position != p->acked_offset)
            save_position(source, p);
        if (position > p->rejected_offset)
            p->backoff_ms = 0;
        if (offsets && !p->is_committed)
            offsets[count++] = (struct bus_assignment){
                .topic = p->topic, .partition = p->index, .offset = position};
    }
    source->has_lost_sent = false;
    int rc = count > 0 ? bus_commit_offsets(source->consumer, offsets, count) : 0;
    if (rc < 0 && rc != -BUS_ERR_REBALANCE_IN_PROGRESS)
        link_report(TRACE_WARNING, "cannot commit positions: %s", err_text());
    for (size_t i = 0; rc == 0 && i < count; i++)
        source_find(source, offsets[i].topic, offsets[i].partition)->is_committed = true;
    free(offsets);
}

void
source_abort(struct source *source)
{
    for (struct partition *p = source->partitions; p; p = p->hh.next) {
        reset_target(p);
        if (p->sent_offset < 0)
            continue;
        bus_pause(source->consumer, p->topic, p->index);
        p->state = PARTITION_FAILED;
        p->sent_offset = -1;
    }
    source->has_lost_sent = false;
}
