/* SPDX-License-Identifier: Apache-2.0
 * Tests the queue, the position and the losses of one partition of the forwarder.
 */
#include "forward/partition.h"

#include "unit/unit.h"

#include <string.h>

/* A partition only points to its channel. */
struct channel {
    int unused;
};

static struct link uplink;
static struct partition *p;

/* Runs one step, and then checks the invariants. */
#define STEP(call) ((call), partition_check_invariants(p))

static void
read_record(int64_t offset, const char *origin)
{
    const struct bus_record_header header = {
        "bus_origin", strlen("bus_origin"), origin, origin ? strlen(origin) : 0};
    const struct bus_record record = {.offset = offset,
        .timestamp_ms = 1000 + offset,
        .value = "v",
        .value_size = 1,
        .header_count = origin ? 1 : 0};

    STEP(partition_append(&uplink, p, &record, &header));
}

/* Replaces the link with one that has read `count` records of t-0. */
static void
start_link(int count)
{
    partitions_free(&uplink);
    uplink = (struct link){.prefix = "site.", .local_id = "edge", .remote_id = "center"};
    STEP(p = partition_get(&uplink, topic_get(&uplink, "t"), 0));
    p->topic->source_partitions = 1;

    for (int i = 0; i < count; i++)
        read_record(i, NULL);
}

static void
send_batch(int count)
{
    static struct channel channel;

    p->batch = (struct sent_batch){.channel = &channel, .count = count};
    atomic_init(&p->batch.pending, count);
    for (const struct queued_record *r = p->first; count-- > 0; r = r->next) {
        p->batch.bytes += r->bytes;
        p->batch.after = r->after;
    }
}

static void
test_position(void)
{
    start_link(3);
    STEP(send_batch(2));
    read_record(7, NULL);
    STEP(partition_catch_up(p));
    CU_ASSERT(p->position.offset == 0 && p->read.offset == 8);
    CU_ASSERT_FALSE(partition_may_write(p, INT64_MAX));

    p->batch.channel = NULL;
    STEP(partition_advance(p, 2));
    CU_ASSERT_EQUAL(p->position.offset, 2);
    CU_ASSERT_EQUAL(position_next_time(&p->position), 1002);

    /* The source may take back the records that follow a batch. */
    STEP(send_batch(1));
    STEP(partition_truncate(p, p->first, p->first->after));
    p->batch.channel = NULL;
    STEP(partition_advance(p, 1));
    CU_ASSERT(!p->first && p->position.offset == 3 && p->read.offset == 3);
}

static void
test_loops(void)
{
    start_link(1);
    read_record(1, "center/t");
    STEP(partition_advance(p, 1));
    STEP(partition_catch_up(p));
    CU_ASSERT(!p->first && p->position.offset == 2 && p->position.looped == 1);

    /* A program has copied this header from another topic. */
    read_record(2, "center/other");
    CU_ASSERT_FATAL(p->last && p->last->header_count == 1);
    CU_ASSERT_STRING_EQUAL(p->last->headers[0].value, "edge/site.t");
    CU_ASSERT_EQUAL(p->last->route, 0);

    read_record(3, "third/t");
    CU_ASSERT(p->last->header_count == 2 && p->last->route != 0);
    CU_ASSERT_TRUE(origin_includes(p->last->headers, 2, "site.t", "third"));
}

static void
test_failures(void)
{
    start_link(2);
    STEP(partition_fail_write(p));
    CU_ASSERT(partition_is_stuck(p) && partition_is_suspect(p) && partition_may_read(p, 0));
    CU_ASSERT_FALSE(partition_may_write(p, p->write_failure.retry_ms - 1));
    CU_ASSERT_TRUE(partition_may_write(p, p->write_failure.retry_ms));

    STEP(partition_catch_up(p));
    CU_ASSERT_EQUAL(p->position.offset, 0);

    STEP(partition_advance(p, 1));
    STEP(partition_fail_read(p));
    CU_ASSERT(!partition_is_suspect(p) && partition_may_write(p, 0));
    CU_ASSERT_FALSE(partition_may_read(p, p->read_failure.retry_ms - 1));
}

static void
test_first_cause(void)
{
    start_link(4);
    STEP(send_batch(4));

    STEP(partition_report(p, 1, BATCH_CANCELLED));
    err_set(BUS_ERR_INVALID_RECORD, "first");
    STEP(partition_report(p, 1, BATCH_REJECTED));
    err_set(BUS_ERR_INVALID_RECORD, "second");
    STEP(partition_report(p, 2, BATCH_TOPIC_FAILED));

    CU_ASSERT(p->batch.pending == 0 && p->batch.status == BATCH_REJECTED);
    CU_ASSERT_STRING_EQUAL(p->batch.error, "first");
    p->batch.channel = NULL;
}

static void
test_lost_log(void)
{
    start_link(3);
    STEP(partition_rewind(p, 0, 5));
    read_record(0, NULL);
    STEP(partition_catch_up(p));
    CU_ASSERT(p->read.skipped == 2 && p->incident_ms > 0 && p->incident == INCIDENT_LOG_LOST);

    /* One record of the old log arrives, and the other two are given up. */
    STEP(partition_advance(p, 1));
    STEP(partition_fail_write(p));
    STEP(partition_catch_up(p));
    CU_ASSERT_FALSE(partition_is_stuck(p));

    STEP(partition_advance(p, 1));
    CU_ASSERT(!p->first && p->position.offset == 1 && p->position.skipped == 4);
}

static void
test_incidents(void)
{
    start_link(2);
    STEP(partition_advance(p, 2));
    STEP(partition_rewind(p, 0, 2));
    STEP(partition_set_end(p, 9));
    CU_ASSERT(p->incident_ms == 0 && p->read.skipped == 0);

    /* The end is remembered even if the link loses its ownership meanwhile. */
    partitions_retire(&uplink);
    STEP(p = partition_get(&uplink, topic_get(&uplink, "t"), 0));
    STEP(partition_set_end(p, 8));
    CU_ASSERT(p->incident_ms > 0);
}

static void
test_deleted_topic(void)
{
    start_link(3);
    p->is_deleted = true;
    STEP(partition_catch_up(p));
    CU_ASSERT_PTR_NOT_NULL(p->first);

    STEP(topic_fail_write(p->topic));
    STEP(partition_catch_up(p));
    CU_ASSERT(!p->first && p->position.offset == 0 && p->position.skipped == 3);
}

static void
test_retention(void)
{
    start_link(0);
    p->is_new = true;
    STEP(partition_skip_deleted(p, 10));
    CU_ASSERT(p->read.offset == 10 && p->read.skipped == 0);

    STEP(partition_skip_deleted(p, 15));
    STEP(partition_catch_up(p));
    CU_ASSERT(p->position.offset == 15 && p->position.skipped == 5);

    STEP(partition_skip_deleted(p, INT64_MAX));
    CU_ASSERT_EQUAL(p->read.skipped, COUNT_MAX);
}

static void
test_reset(void)
{
    start_link(3);
    STEP(partition_advance(p, 1));
    STEP(partition_fail_write(p));
    p->doubt.target_offset = 5;
    CU_ASSERT_FALSE(partition_may_read(p, INT64_MAX));

    STEP(partition_reset(p, 10));
    CU_ASSERT(!p->first && p->read.offset == 10 && p->position.skipped == 9);
    CU_ASSERT(partition_may_read(p, 0) && !partition_is_suspect(p));

    STEP(partition_reset(p, 4));
    CU_ASSERT(p->position.offset == 4 && p->position.skipped == 9);
}

static const struct unit_case cases[] = {
    {"the position passes only records that have arrived", test_position},
    {"a record from the target is dropped, but not a copy of its headers", test_loops},
    {"a failure delays either reading or writing, and loses nothing", test_failures},
    {"a batch keeps the first error that names a cause", test_first_cause},
    {"queued records of a lost log are sent, or counted if that fails", test_lost_log},
    {"a lost log is an incident only if it had unread records", test_incidents},
    {"the queue of a deleted topic is given up only if it is stuck", test_deleted_topic},
    {"deleted records count as lost, unless the link is new", test_retention},
    {"a reset ends all waiting, and counts what it skips", test_reset},
    {NULL, NULL},
};

void
register_forward_partition(void)
{
    unit_register("forward_partition", cases);
}
