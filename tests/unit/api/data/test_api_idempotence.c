/* SPDX-License-Identifier: Apache-2.0
 * Idempotent producers through the API: ids, duplicate detection, snapshots and expiry.
 */
#include "api/request/request.h"
#include "base/bytes.h"
#include "base/err.h"
#include "metastore/metastore.h"
#include "metrics/metrics.h"
#include "partition/data_loss.h"
#include "partition/producer_state.h"
#include "partition/producer_tracker.h"
#include "record/batch_header.h"
#include "record/codec.h"
#include "shm/append.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"
#include "unit/fixture/api.h"
#include "unit/fixture/storage.h"

#include <stdlib.h>
#include <string.h>

static struct api_fixture f;
static struct batch_builder builder;

/** Creates the producer trackers again after trackers_free(), and hands them to the api. */
static int
recreate_trackers(void)
{
    const struct producer_tracker_options options = {.clock = &f.clock,
        .tasks = f.broker.tasks,
        .controller = &f.controller,
        .manager = f.manager,
        .worker = f.flusher};
    int rc = trackers_new(&options, &f.broker.trackers);
    f.api->deps.trackers = f.broker.cache.deletions.trackers = f.broker.trackers;
    return rc;
}

static void
set_up(const char *const *settings)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, settings);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
}

static void
tear_down(void)
{
    builder_fini(&builder);
    api_fixture_fini(&f);
}

static struct init_producer_id_response
init_id(const char *transactional_id)
{
    struct init_producer_id_request request = {
        .transactional_id = transactional_id, .producer_id = -1, .producer_epoch = -1};
    return *(struct init_producer_id_response *)api_fixture_call(
        &f, 0, API_INIT_PRODUCER_ID, 4, &request);
}

static struct bytes
make_batch(int64_t id, int16_t epoch, int32_t sequence, int count)
{
    struct bytes batch = api_fixture_batch(&builder, count, 1, 0);
    const void *bytes;
    size_t size;
    builder_set_producer(&builder, id, epoch, sequence);
    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &bytes, &size), 0);
    batch.data = bytes;
    batch.len = (int32_t)size;
    return batch;
}

static int16_t
produce(int64_t id, int16_t epoch, int32_t sequence, int count, int64_t *offset)
{
    return api_fixture_produce(&f, 0, "t", make_batch(id, epoch, sequence, count), offset);
}

/** Appends like a direct producer, bypassing the API. */
static void
append(int64_t id, int32_t sequence, int count)
{
    struct cached_log *log;
    struct append_result result;
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    struct bytes batch = make_batch(id, 0, sequence, count);
    struct append_batch one = {
        .bytes = batch.data, .size_bytes = (size_t)batch.len, .offset_count = (uint32_t)count};

    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    CU_ASSERT_EQUAL_FATAL(log_append(log->log, &one, 1000, &result), LOG_APPENDED);
}

static void
test_ids(void)
{
    set_up(NULL);

    /* Each of the lower bits varies, which those of a counter or a clock would not. */
    int64_t first = init_id(NULL).producer_id, varying = 0;
    for (int i = 0; i < 100; i++) {
        struct init_producer_id_response response = init_id(NULL);
        CU_ASSERT_EQUAL_FATAL(response.error_code, 0);
        CU_ASSERT_EQUAL(response.producer_epoch, 0);
        CU_ASSERT(response.producer_id > 0 && response.producer_id != first);
        varying |= response.producer_id ^ first;
    }
    CU_ASSERT_EQUAL(varying, (INT64_C(1) << 49) - 1);

    struct init_producer_id_response rejected = init_id("");
    CU_ASSERT_EQUAL(rejected.error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(rejected.producer_id, -1);
    tear_down();
}

static void
test_duplicates(void)
{
    int64_t first, again, next;
    set_up(NULL);

    CU_ASSERT_EQUAL(produce(5, 0, 0, 3, &first), 0);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 3, &again), 0);
    CU_ASSERT_EQUAL(again, first);

    CU_ASSERT_EQUAL(produce(5, 0, 3, 2, &next), 0);
    CU_ASSERT_EQUAL(next, first + 3);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 3, &again), 0);
    CU_ASSERT_EQUAL(again, first);

    CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    /* A new epoch starts at sequence 0, and fences the old one. */
    CU_ASSERT_EQUAL(produce(5, 1, 0, 1, &next), 0);
    CU_ASSERT_EQUAL(next, first + 5);
    CU_ASSERT_EQUAL(produce(5, 0, 5, 1, NULL), BUS_ERR_INVALID_PRODUCER_EPOCH);
    tear_down();
}

static void
test_direct(void)
{
    int64_t offset;
    set_up(NULL);

    append(5, 0, 3);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 3, &offset), 0);
    CU_ASSERT_EQUAL(offset, 0);
    CU_ASSERT_EQUAL(produce(5, 0, 3, 1, &offset), 0);
    CU_ASSERT_EQUAL(offset, 3);

    append(6, 0, 2);
    append(5, 4, 2);
    CU_ASSERT_EQUAL(produce(5, 0, 4, 2, &offset), 0);
    CU_ASSERT_EQUAL(offset, 6);
    CU_ASSERT_EQUAL(produce(6, 0, 0, 2, &offset), 0);
    CU_ASSERT_EQUAL(offset, 4);
    CU_ASSERT_EQUAL(produce(5, 0, 4, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    tear_down();
}

static void
test_restart(void)
{
    int64_t offset;
    set_up(NULL);
    for (int i = 0; i < 7; i++)
        CU_ASSERT_EQUAL(produce(5, 0, i, 1, NULL), 0);

    api_fixture_restart(&f);
    append(6, 0, 1);

    /* Only the last five batches of a producer are remembered. */
    for (int i = 2; i < 7; i++) {
        CU_ASSERT_EQUAL(produce(5, 0, i, 1, &offset), 0);
        CU_ASSERT_EQUAL(offset, i);
    }
    CU_ASSERT_EQUAL(produce(5, 0, 1, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    CU_ASSERT_EQUAL(metastore_table_clear(f.metastore, METASTORE_PRODUCERS), 0);
    trackers_free(&f.broker.trackers);
    CU_ASSERT_EQUAL(metastore_table_clear(f.metastore, METASTORE_PRODUCERS), 0);
    CU_ASSERT_EQUAL(recreate_trackers(), 0);

    CU_ASSERT_EQUAL(produce(5, 0, 6, 1, &offset), 0); /* rebuilt from the log alone */
    CU_ASSERT_EQUAL(offset, 6);
    CU_ASSERT_EQUAL(produce(6, 0, 0, 1, &offset), 0);
    CU_ASSERT_EQUAL(offset, 7);
    tear_down();
}

/** Producer state outlives the records that it was derived from. */
static void
test_records_deleted(void)
{
    int64_t start, offset;
    struct cached_log *log;
    set_up(NULL);
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(produce(5, 0, i, 1, NULL), 0);
    api_fixture_advance(&f, 6000);

    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    CU_ASSERT_EQUAL(log_delete_records(log->log, -1, &start), 0);
    CU_ASSERT_EQUAL(start, 3);
    api_fixture_restart(&f);

    CU_ASSERT_EQUAL(produce(5, 0, 2, 1, &offset), 0);
    CU_ASSERT_EQUAL(offset, 2);
    CU_ASSERT_EQUAL(produce(5, 0, 4, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    CU_ASSERT_EQUAL(produce(5, 0, 3, 1, NULL), 0);
    tear_down();
}

/** Writes a snapshot of the partition to LMDB while the trackers are stopped. */
static void
save_by_hand(const struct producer_state *state, int64_t end_offset, int64_t durable_offset)
{
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    uint8_t key[STORAGE_ID_BYTES + 4] = {0};
    struct buf value;
    memcpy(key, topic->id.b, STORAGE_ID_BYTES);

    buf_init(&value);
    bytes_put_i64(buf_extend(&value, 8), end_offset);
    bytes_put_i64(buf_extend(&value, 8), durable_offset);
    bytes_put_i64(buf_extend(&value, 8), 0);
    CU_ASSERT_EQUAL_FATAL(producer_state_pack(state, 0, &value), 0);

    struct metastore_entry entry = {
        .key = key, .key_bytes = sizeof key, .value = value.data, .value_bytes = value.length};
    CU_ASSERT_EQUAL_FATAL(metastore_table_save(f.metastore, METASTORE_PRODUCERS, &entry, 1), 0);
    buf_fini(&value);
}

/** The snapshot contains a batch that was lost in a power failure and replaced by another. */
static void
test_diverged_snapshot(void)
{
    static const struct batch_metadata lost[] = {
        {5, 0, 0, 0, 0, -1, false}, {5, 0, 1, 0, 1, -1, false}};
    struct producer_state state;
    int64_t offset;

    set_up(NULL);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);
    append(6, 0, 1);

    trackers_free(&f.broker.trackers);
    producer_state_init(&state);
    CU_ASSERT_EQUAL(producer_state_update(&state, &lost[0], 0), 0);
    CU_ASSERT_EQUAL(producer_state_update(&state, &lost[1], 0), 0);
    save_by_hand(&state, 2, 1);
    producer_state_fini(&state);
    CU_ASSERT_EQUAL(recreate_trackers(), 0);

    CU_ASSERT_EQUAL(produce(5, 0, 1, 1, &offset), 0);
    CU_ASSERT_EQUAL(offset, 2);
    CU_ASSERT_EQUAL(produce(6, 0, 0, 1, &offset), 0);
    CU_ASSERT_EQUAL(offset, 1);
    tear_down();
}

/**
 * After a truncation, a snapshot has the offset of the log's start, but keeps the later batches. A
 * power cut then takes those from the log.
 */
static void
test_snapshot_past_end(void)
{
    static const struct batch_metadata lost = {5, 0, 0, 0, 99, -1, false};
    struct batch_metadata original;
    struct producer_state state;
    struct cached_log *log;

    set_up(NULL);
    trackers_free(&f.broker.trackers);
    producer_state_init(&state);
    CU_ASSERT_EQUAL(producer_state_update(&state, &lost, 0), 0);
    save_by_hand(&state, 0, 0);
    producer_state_fini(&state);
    CU_ASSERT_EQUAL(recreate_trackers(), 0);

    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    CU_ASSERT_EQUAL(
        trackers_check_batch(f.broker.trackers, log, &lost, &original), PRODUCER_STATE_NEW);
    tear_down();
}

/** The log past the durable offset is reread, because it may have been lost and rewritten. */
static void
test_read_again(void)
{
    static const struct batch_metadata first = {5, 0, 0, 0, 0, -1, false};
    struct producer_state state;
    int64_t offset;

    set_up(NULL);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);
    append(5, 1, 1);
    append(6, 0, 1);

    trackers_free(&f.broker.trackers);
    producer_state_init(&state);
    CU_ASSERT_EQUAL(producer_state_update(&state, &first, 0), 0);
    save_by_hand(&state, 3, 1);
    producer_state_fini(&state);
    CU_ASSERT_EQUAL(recreate_trackers(), 0);

    CU_ASSERT_EQUAL(produce(5, 0, 1, 1, &offset), 0);
    CU_ASSERT_EQUAL(offset, 1);
    tear_down();
}

/** Direct producers append while the trackers are stopped, and those records are then deleted. */
static void
test_gap(void)
{
    int64_t start;
    struct cached_log *log;
    set_up(NULL);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);

    trackers_free(&f.broker.trackers);
    append(5, 1, 1);
    append(5, 2, 1);
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    CU_ASSERT_EQUAL(log_delete_records(log->log, -1, &start), 0);
    CU_ASSERT_EQUAL(recreate_trackers(), 0);

    CU_ASSERT_EQUAL(produce(5, 0, 3, 1, NULL), 0);
    tear_down();
}

static int64_t
delete_records(void)
{
    int64_t start;
    struct cached_log *log;
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    CU_ASSERT_EQUAL(log_delete_records(log->log, -1, &start), 0);
    return start;
}

/**
 * Batches of direct producers are applied before they are deleted, even if no check needed them.
 */
static void
test_direct_deleted(void)
{
    int64_t offset;
    set_up(NULL);
    append(5, 0, 3);
    append(5, 3, 1);
    append(6, 0, 1);

    CU_ASSERT_EQUAL(delete_records(), 5);

    for (int i = 0; i < 2; i++) {
        CU_ASSERT_EQUAL(produce(5, 0, 0, 3, &offset), 0);
        CU_ASSERT_EQUAL(offset, 0);
        CU_ASSERT_EQUAL(produce(6, 0, 0, 1, &offset), 0);
        CU_ASSERT_EQUAL(offset, 4);
        CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
        api_fixture_restart(&f);
    }
    tear_down();
}

/**
 * The state of direct producers also outlives their records after a crash that left the indexes
 * ahead of the snapshot.
 */
static void
test_direct_deleted_later(void)
{
    int64_t offset;
    set_up(NULL);
    append(5, 0, 3);
    append(5, 3, 1);
    CU_ASSERT_EQUAL(log_manager_maintain(f.manager, true), 0);

    trackers_free(&f.broker.trackers);
    CU_ASSERT_EQUAL(metastore_table_clear(f.metastore, METASTORE_PRODUCERS), 0);
    CU_ASSERT_EQUAL(recreate_trackers(), 0);

    CU_ASSERT_EQUAL(delete_records(), 4);
    CU_ASSERT_EQUAL(produce(5, 0, 3, 1, &offset), 0);
    CU_ASSERT_EQUAL(offset, 3);
    tear_down();
}

static int
count_snapshot(void *context, const struct metastore_entry *entry)
{
    (void)entry;
    ++*(int *)context;
    return 0;
}

static int
saved_snapshots(void)
{
    int entries = 0;
    CU_ASSERT_EQUAL(
        metastore_table_each(f.metastore, METASTORE_PRODUCERS, count_snapshot, &entries), 0);
    return entries;
}

/** Reads the end offset and the durable offset of a snapshot. */
static int
read_snapshot(void *context, const struct metastore_entry *entry)
{
    int64_t *of = context;
    of[0] = bytes_get_i64(entry->value);
    of[1] = bytes_get_i64((const uint8_t *)entry->value + 8);
    return 0;
}

/** After a power loss, a snapshot that is ahead of its log would force a full reread. */
static void
test_saved_after_flush(void)
{
    int64_t entry[2] = {-1, -1};
    set_up(NULL);

    for (int i = 0; i < 6; i++) {
        CU_ASSERT_EQUAL(produce(5, 0, i, 1, NULL), 0);
        /* There is always a write between the flush and the save. */
        CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
        CU_ASSERT_EQUAL(produce(6, 0, i, 1, NULL), 0);
        api_fixture_advance(&f, 60000);

        CU_ASSERT_EQUAL(
            metastore_table_each(f.metastore, METASTORE_PRODUCERS, read_snapshot, entry), 0);
        CU_ASSERT_EQUAL(entry[0], entry[1]);
        CU_ASSERT_EQUAL(entry[0], i == 0 ? -1 : 2 * i);
    }

    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
    api_fixture_advance(&f, 60000);
    CU_ASSERT_EQUAL(
        metastore_table_each(f.metastore, METASTORE_PRODUCERS, read_snapshot, entry), 0);
    CU_ASSERT_EQUAL(entry[0], 12);
    tear_down();
}

/** Lets time pass, and returns the end offset of the snapshot, or -1. */
static int64_t
snapshot_end_after(int64_t ms)
{
    int64_t entry[2] = {-1, -1};
    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
    api_fixture_advance(&f, ms);
    CU_ASSERT_EQUAL(
        metastore_table_each(f.metastore, METASTORE_PRODUCERS, read_snapshot, entry), 0);
    return entry[0];
}

static void
test_large_state_saved_rarely(void)
{
    int64_t start;
    set_up(NULL);
    for (int64_t id = 1; id <= 1000; id++)
        CU_ASSERT_EQUAL(produce(id, 0, 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(snapshot_end_after(5000), 1000);

    /* The snapshot covers the deleted records, so the next one can wait. */
    CU_ASSERT_EQUAL(produce(1, 0, 1, 1, NULL), 0);
    struct cached_log *log = log_cache_find(&f.broker.cache, api_fixture_topic_id(&f, "t").b, 0);
    CU_ASSERT_EQUAL(log_delete_records(log->log, 1000, &start), 0);
    CU_ASSERT_EQUAL(snapshot_end_after(9 * 60000), 1000);
    CU_ASSERT_EQUAL(snapshot_end_after(2 * 60000), 1001);

    /* Here the snapshot does not cover them, so it is saved at once. */
    CU_ASSERT_EQUAL(produce(1, 0, 2, 1, NULL), 0);
    CU_ASSERT_EQUAL(delete_records(), 1002);
    CU_ASSERT_EQUAL(snapshot_end_after(0), 1002);
    tear_down();
}

static void
test_memory_topic(void)
{
    static const char *const settings[] = {"storage.type=memory", NULL};
    int64_t offset;
    set_up(settings);

    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(delete_records(), 1);
    CU_ASSERT_EQUAL(snapshot_end_after(3600000), -1);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, &offset), 0);
    CU_ASSERT_EQUAL(offset, 0);
    tear_down();
}

/** Recycles all records of the memory topic, with batches that have no producer id. */
static void
recycle_records(void)
{
    struct cached_log *log;
    struct log_bounds before, now;
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    CU_ASSERT_EQUAL_FATAL(log_bounds(log->log, &before), 0);

    do {
        append(-1, -1, 3000);
        (void)log_manager_maintain(f.manager, true);
        CU_ASSERT_EQUAL_FATAL(log_bounds(log->log, &now), 0);
        CU_ASSERT_FATAL(now.end_offset < before.end_offset + 3000000);
    } while (now.start_offset <= before.end_offset);
}

/** Restarts busd without the snapshots that only a clean stop saves. */
static void
crash(void)
{
    trackers_free(&f.broker.trackers);
    CU_ASSERT_EQUAL(metastore_table_clear(f.metastore, METASTORE_PRODUCERS), 0);
    CU_ASSERT_EQUAL(recreate_trackers(), 0);
    api_fixture_restart(&f);
}

/** Lets the tracker read the log, for which a request would be parked. */
static void
catch_up(void)
{
    struct cached_log *log;
    struct batch_metadata batch = {.producer_id = 99}, original;
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    while (trackers_check_batch(f.broker.trackers, log, &batch, &original) == TRACKER_CATCHING_UP)
        continue;
}

static void
test_recycled_batch(void)
{
    static const char *const settings[] = {
        "storage.type=memory", "segment.bytes=1048576", "retention.bytes=1048576", NULL};
    enum { BEFORE_CRASH = 1, AFTER_CRASH = 2 };

    for (int when = BEFORE_CRASH; when <= (BEFORE_CRASH | AFTER_CRASH); when++) {
        int64_t offset;
        set_up(settings);
        CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);

        if (when & BEFORE_CRASH)
            recycle_records();
        CU_ASSERT_EQUAL(saved_snapshots(), 0);
        crash();
        if (when & AFTER_CRASH)
            recycle_records();

        catch_up();
        CU_ASSERT(produce(5, 0, 0, 1, &offset) == 0 && offset == 0);
        CU_ASSERT_EQUAL(produce(5, 0, 1, 1, NULL), 0);
        CU_ASSERT_EQUAL(produce(6, 0, 9, 1, NULL), 0); /* as if its state had expired */
        tear_down();
    }
}

static void
test_release(void)
{
    set_up(NULL);
    int64_t id = init_id(NULL).producer_id;
    struct init_producer_id_request request = {.producer_id = id, .release = true};
    CU_ASSERT_EQUAL(produce(id, 0, 0, 1, NULL), 0);

    /* A gap in the sequence is rejected for as long as the producer is remembered. */
    api_fixture_call(&f, 1, API_INIT_PRODUCER_ID, 4, &request);
    CU_ASSERT_EQUAL(produce(id, 0, 9, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    append(id, 1, 1); /* the tracker reads it after the release */
    api_fixture_call(&f, 0, API_INIT_PRODUCER_ID, 4, &request);
    CU_ASSERT_EQUAL(produce(id, 0, 9, 1, NULL), 0);
    tear_down();
}

/** Invented producer ids cannot crowd everything else out of LMDB. */
static void
test_too_many_to_save(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL_FATAL(
        settings_set_named(&f.static_settings, "metadata.map.bytes", "1048576"), 0);
    CU_ASSERT_EQUAL_FATAL(settings_set(&f.static_settings, BROKER_CHECKPOINT_INTERVAL_MS, "0"), 0);
    trackers_configure(f.broker.trackers);

    for (int64_t id = 1; id <= 12000; id++) {
        append(id, 0, 1);
        /* Try to save after 100 producers, and after 12000. */
        if (id % 11900 != 100)
            continue;

        CU_ASSERT_EQUAL(produce(10000 + id, 0, 0, 1, NULL), 0);
        CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
        api_fixture_advance(&f, 5000);

        int64_t entry[2] = {-1, -1};
        CU_ASSERT_EQUAL(
            metastore_table_each(f.metastore, METASTORE_PRODUCERS, read_snapshot, entry), 0);
        CU_ASSERT_EQUAL(entry[0], 101); /* still the snapshot of the first hundred */
    }

    /* State that was not saved is rebuilt from the log. */
    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(produce(12000, 0, 5, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    tear_down();
}

/** A save that fails is retried, even without further writes. */
static void
test_saved_later(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);

    fixture_disk.flush_fails = true;
    api_fixture_advance(&f, 5000);
    fixture_disk.flush_fails = false;
    CU_ASSERT_EQUAL(saved_snapshots(), 0);

    api_fixture_advance(&f, 5000);
    CU_ASSERT_EQUAL(saved_snapshots(), 1);
    tear_down();
}

/**
 * Checks that a producer is remembered for `expiration_ms` and removed by the next expiry check.
 */
static void
check_expiry(int64_t expiration_ms)
{
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);

    f.wall_ms += INT64_C(30) * 86400000; /* the wall clock jumps */
    api_fixture_advance(&f, expiration_ms - 1);
    CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    api_fixture_advance(&f, 600000);
    CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), 0);
}

static void
test_expiry(void)
{
    set_up(NULL);
    check_expiry(86400000);
    tear_down();

    set_up(NULL);
    CU_ASSERT_EQUAL_FATAL(
        settings_set_named(&f.static_settings, "producer.id.expiration.ms", "3600000"), 0);
    trackers_configure(f.broker.trackers);
    check_expiry(3600000);
    tear_down();
}

/** Producers also expire in a partition whose tracker was evicted from memory. */
static void
test_expiry_of_all(void)
{
    enum { HOUR = 3600000 };
    set_up(NULL);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);
    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);

    api_fixture_advance(&f, 5000);
    api_fixture_advance(&f, HOUR);
    CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    for (int i = 0; i < 23; i++)
        api_fixture_advance(&f, HOUR);
    CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), 0);
    tear_down();
}

/** Rereading unflushed records after a restart does not reset the age of their producer. */
static void
test_expiry_over_restart(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);

    trackers_free(&f.broker.trackers);
    f.mono_ms += 86400000;
    CU_ASSERT_EQUAL(recreate_trackers(), 0);

    CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), 0);
    tear_down();
}

/** Unflushed records do not keep a producer alive while busd runs. */
static void
test_expiry_unflushed(void)
{
    enum { HOUR = 3600000 };
    set_up(NULL);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);

    api_fixture_advance(&f, 5000);
    api_fixture_advance(&f, HOUR);
    CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

    for (int i = 0; i < 23; i++)
        api_fixture_advance(&f, HOUR);
    CU_ASSERT_EQUAL(produce(5, 0, 9, 1, NULL), 0);
    tear_down();
}

static void
test_topic_recreated(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 1, NULL), 0);

    struct metadata_record record = {
        .type = METADATA_TOPIC_DELETE, .id = api_fixture_topic_id(&f, "t")};
    CU_ASSERT_EQUAL_FATAL(controller_propose_and_wait(&f.controller, &record), 0);
    api_fixture_create_topic(&f, "t", 1, NULL);

    CU_ASSERT_EQUAL(produce(5, 0, 7, 1, NULL), 0);
    tear_down();
}

static void
test_log_append_time(void)
{
    static const char *const settings[] = {"message.timestamp.type=LogAppendTime", NULL};
    int64_t first, again;
    set_up(settings);
    CU_ASSERT_EQUAL(produce(5, 0, 0, 3, &first), 0);

    f.wall_ms += 1000;
    CU_ASSERT_EQUAL(produce(5, 0, 0, 3, &again), 0);
    CU_ASSERT_EQUAL(first, again);
    tear_down();
}

static void
test_reused_sequence(void)
{
    static const char *const log_append[] = {"message.timestamp.type=LogAppendTime", NULL};
    for (int i = 0; i < 2; i++) {
        int64_t offset;
        set_up(i ? log_append : NULL);
        struct bytes batch = make_batch(5, 0, 0, 3);
        uint8_t changed[256];
        const struct bytes other = {memcpy(changed, batch.data, (size_t)batch.len), batch.len};
        changed[batch.len - 2]++; /* in the last value */
        batch_seal(changed, (size_t)batch.len);

        CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", other, NULL), 0);
        f.clients[0].session.library = CLIENT_LIBBUS;
        CU_ASSERT(api_fixture_produce(&f, 0, "t", other, &offset) == 0 && offset == 0);
        CU_ASSERT_EQUAL(produce(5, 0, 0, 3, NULL), BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);

        append(5, 0, 3);
        CU_ASSERT(produce(5, 0, 0, 3, &offset) == 0 && offset == 3);
        tear_down();
    }
}

/** Sends 100 records with the sequence number 0, and returns their offset. */
static int64_t
produce_variant(int64_t timestamp, int codec, bool has_other_value)
{
    uint8_t copy[4096];
    struct bytes batch = api_fixture_batch(&builder, 100, timestamp, codec);
    batch.data = memcpy(copy, batch.data, (size_t)batch.len);
    bytes_put_i64(copy + BATCH_AT_PRODUCER_ID, 5);
    bytes_put_i16(copy + BATCH_AT_PRODUCER_EPOCH, 0);
    bytes_put_i32(copy + BATCH_AT_BASE_SEQUENCE, 0);
    if (has_other_value)
        copy[batch.len - 2]++;
    batch_seal(copy, (size_t)batch.len);

    int64_t offset;
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", batch, &offset), 0);
    return offset;
}

static void
test_other_records(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(produce_variant(1, CODEC_NONE, false), 0);
    CU_ASSERT_EQUAL(produce_variant(7, CODEC_ZSTD, false), 0);

    CU_ASSERT_EQUAL(produce_variant(1, CODEC_NONE, true), 100);
    CU_ASSERT_EQUAL(produce_variant(7, CODEC_NONE, true), 100);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(produce_variant(9, CODEC_NONE, true), 100);
    CU_ASSERT_EQUAL(produce(5, 0, 100, 1, NULL), 0);
    tear_down();
}

/** Only the cleaner may set the check bits of an offset, and they do not make a retry differ. */
static void
test_offset_check(void)
{
    struct cached_log *log;
    struct append_result result;
    int64_t offset;
    uint8_t copy[256];

    set_up(NULL);
    struct bytes batch = make_batch(5, 0, 0, 1);
    const struct append_batch cleaned = {
        .bytes = copy, .size_bytes = (size_t)batch.len, .offset_count = 1};
    batch.data = memcpy(copy, batch.data, cleaned.size_bytes);

    for (int64_t base_offset = 1; base_offset >= 0; base_offset--) {
        bytes_put_u16(copy + BATCH_AT_ATTRIBUTES, (uint16_t)batch_offset_check(base_offset));
        batch_seal(copy, cleaned.size_bytes);
        CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", batch, NULL), BUS_ERR_INVALID_RECORD);
    }

    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    CU_ASSERT_EQUAL(log_append(log->log, &cleaned, 1000, &result), LOG_APPENDED);
    f.clients[0].session.library = CLIENT_LIBBUS;
    CU_ASSERT(produce(5, 0, 0, 1, &offset) == 0 && offset == 0);
    tear_down();
}

/** Appends one record to a follower, as if its leader had sent it. */
static void
replicate(struct cached_log *log, int64_t id, int32_t sequence, int64_t offset)
{
    struct bytes batch = make_batch(id, 0, sequence, 1);
    uint8_t *copy = malloc((size_t)batch.len);
    memcpy(copy, batch.data, (size_t)batch.len);
    batch_patch(copy, offset, 50);
    CU_ASSERT_EQUAL(log_append_replica(log->log, copy, (size_t)batch.len), 0);
    free(copy);
}

/** Returns the offset of the original if the batch is a duplicate, -1 if it is new, or an error. */
static int64_t
find_original(struct cached_log *log, int64_t id, int32_t sequence)
{
    struct batch_metadata batch = {.producer_id = id, .first_sequence = sequence}, original;
    int rc;
    do
        rc = trackers_check_batch(f.broker.trackers, log, &batch, &original);
    while (rc == TRACKER_CATCHING_UP);

    if (rc == PRODUCER_STATE_DUPLICATE)
        return original.base_offset;
    return rc == PRODUCER_STATE_NEW ? -1 : rc;
}

/** Returns the log of topic t as a follower. */
static struct cached_log *
open_follower(void)
{
    struct cached_log *log;
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
    CU_ASSERT_EQUAL_FATAL(log_set_role(log->log, LOG_ROLE_FOLLOWER, 50), 0);
    return log;
}

/** The saved snapshot is missing (0), below the truncation offset (1), or above it (2). */
static void
test_truncated_follower(void)
{
    for (int snapshot = 0; snapshot < 3; snapshot++) {
        set_up(NULL);
        struct cached_log *log = open_follower();
        for (int i = 0; i < 10; i++) {
            replicate(log, 5, i, i);
            CU_ASSERT_EQUAL(find_original(log, 5, i), i);
            if ((snapshot == 1 && i == 1) || (snapshot == 2 && i == 9)) {
                log_set_watermarks(log->log, i + 1, 0);
                CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
                trackers_checkpoint(f.broker.trackers);
            }
        }

        CU_ASSERT_EQUAL(log_cache_truncate(log, 3), 0);
        CU_ASSERT_EQUAL(log->truncated_to, 3);
        for (int i = 3; i < 12; i++)
            replicate(log, 6, i, i);

        CU_ASSERT_EQUAL(find_original(log, 5, 0), 0);
        CU_ASSERT_EQUAL(find_original(log, 5, 2), 2);
        CU_ASSERT_EQUAL(find_original(log, 5, 3), -1);
        CU_ASSERT_EQUAL(find_original(log, 5, 6), -BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
        CU_ASSERT_EQUAL(find_original(log, 6, 11), 11);

        trackers_checkpoint(f.broker.trackers);
        CU_ASSERT_EQUAL(log_cache_restart_at(log, 12, &(struct buf){0}), 0);
        CU_ASSERT_EQUAL(find_original(log, 6, 11), -1);
        tear_down();
    }
}

static void
test_restarted_follower(void)
{
    struct buf state = {0};
    set_up(NULL);
    struct cached_log *log = open_follower();
    for (int i = 0; i < 4; i++)
        replicate(log, 5, i, i);
    CU_ASSERT_EQUAL(find_original(log, 5, 3), 3);
    CU_ASSERT_EQUAL(trackers_pack(f.broker.trackers, log, &state), 0);
    tear_down();

    set_up(NULL);
    log = open_follower();
    replicate(log, 6, 0, 0);
    CU_ASSERT_EQUAL(find_original(log, 6, 0), 0);
    CU_ASSERT_EQUAL(log_cache_restart_at(log, 3, &state), 0);
    CU_ASSERT_EQUAL(find_original(log, 5, 2), 2);
    CU_ASSERT_EQUAL(find_original(log, 5, 3), -1);
    CU_ASSERT_EQUAL(find_original(log, 6, 0), -1);

    /* This removes every segment, and reloads the state from its snapshot. */
    replicate(log, 5, 3, 3);
    CU_ASSERT_EQUAL(log_cache_truncate(log, 3), 0);
    CU_ASSERT_EQUAL(find_original(log, 5, 2), 2);
    CU_ASSERT_EQUAL(find_original(log, 5, 3), -1);

    /* The leader's log starts inside a batch. */
    CU_ASSERT_EQUAL(log_cache_restart_at(log, 4, &state), 0);
    struct bytes batch = make_batch(7, 0, 0, 2);
    struct buf copy = {0};
    buf_put(&copy, batch.data, (size_t)batch.len);
    batch_patch(copy.data, 3, 50);
    CU_ASSERT_EQUAL(log_append_replica(log->log, copy.data, copy.length), 0);
    CU_ASSERT_EQUAL(find_original(log, 5, 2), 2);
    buf_fini(&copy);

    state.length--; /* a corrupt state does not keep the log from being copied */
    int64_t losses = metrics_get(METRIC_DATA_LOSS_EVENTS);
    CU_ASSERT_EQUAL(log_cache_restart_at(log, 9, &state), 0);
    CU_ASSERT_EQUAL(metrics_get(METRIC_DATA_LOSS_EVENTS), losses + 1);
    CU_ASSERT_EQUAL(find_original(log, 5, 2), -1);
    buf_fini(&state);
    tear_down();
}

static void
count_loss(void *context, const struct topic_image *topic, int32_t partition, const char *cause)
{
    (void)topic;
    (void)partition;
    (void)cause;
    ++*(int *)context;
}

static void
test_skipped_snapshot(void)
{
    enum { PRODUCERS = 7000 };
    set_up(NULL);
    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "metadata.map.bytes", "1048576"), 0);
    trackers_configure(f.broker.trackers);
    for (int64_t id = 1; id <= PRODUCERS; id++)
        append(id, 0, 1);
    catch_up();
    CU_ASSERT_EQUAL(snapshot_end_after(5000), -1);

    CU_ASSERT_EQUAL(delete_records(), PRODUCERS);

    int losses = 0;
    api_fixture_advance(&f, 0);
    CU_ASSERT_EQUAL(data_loss_each(&f.broker.cache, count_loss, &losses), 0);
    CU_ASSERT_EQUAL(losses, 1);
    tear_down();
}

static const struct unit_case cases[] = {
    {"producer ids are random", test_ids},
    {"a duplicate gets the offset of the original", test_duplicates},
    {"batches of direct producers are tracked", test_direct},
    {"a follower's producer state follows a truncation", test_truncated_follower},
    {"a follower knows the batches that its leader has deleted", test_restarted_follower},
    {"producer state survives a restart", test_restart},
    {"producer state survives the deletion of records", test_records_deleted},
    {"a snapshot that diverges from the log is discarded", test_diverged_snapshot},
    {"a snapshot with batches past the end of the log is corrected", test_snapshot_past_end},
    {"records past the durable offset are reread", test_read_again},
    {"state is reset if records were deleted unseen", test_gap},
    {"the state of direct producers outlives their records", test_direct_deleted},
    {"the state of direct producers outlives their records after a crash",
        test_direct_deleted_later},
    {"a failed save is retried", test_saved_later},
    {"a snapshot is not saved before its records are flushed", test_saved_after_flush},
    {"a large state is saved rarely, but before its records go", test_large_state_saved_rarely},
    {"the state of a memory topic goes to the disk only at a stop", test_memory_topic},
    {"the retry of a recycled batch is a duplicate after a crash", test_recycled_batch},
    {"only the connection that got a producer id can release it", test_release},
    {"snapshots stay within their space limit", test_too_many_to_save},
    {"idle producers expire, regardless of the wall clock", test_expiry},
    {"producers expire in idle partitions", test_expiry_of_all},
    {"producers expire across a restart", test_expiry_over_restart},
    {"producers with unflushed records expire", test_expiry_unflushed},
    {"a recreated topic has no producer state", test_topic_recreated},
    {"duplicates are detected with LogAppendTime", test_log_append_time},
    {"other records of libbus with a used sequence number are rejected", test_reused_sequence},
    {"other records of a Kafka client are stored, but its retries are not", test_other_records},
    {"the check bits of an offset are not a producer's", test_offset_check},
    {"a state that does not fit is reported when its records go", test_skipped_snapshot},
    {NULL, NULL},
};

void
register_api_idempotence(void)
{
    unit_register("api_idempotence", cases);
}
