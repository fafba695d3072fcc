/* SPDX-License-Identifier: Apache-2.0
 * Compaction against a plain model. Swaps that fail: test_clean_swap.c, test_clean_crashes.c.
 */
#include "base/clock.h"
#include "base/err.h"
#include "record/codec.h"
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

static const char first_log[] = "00000000000000000000.log";

static void
test_last_value(void)
{
    struct clean_world world;
    clean_world_init(&world, 1);
    clean_world_open(&world);
    for (int i = 0; i < 200; i++)
        clean_world_append_key(&world, i % 10, 300);
    clean_world_roll(&world);
    CU_ASSERT_EQUAL(clean_world_check(&world, true), world.count);
    int files = fixture_count(&world.fixture, ".log");
    clean_world_run(&world);
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT(status.clean_offset > 190);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT(status.bytes_after < status.bytes_before / 4);
    CU_ASSERT(status.records_dropped > 150);
    CU_ASSERT_STRING_EQUAL(status.failure, "");
    CU_ASSERT_EQUAL(status.state, LOG_CLEANING_IDLE);
    CU_ASSERT(clean_world_check(&world, true) < 60);
    CU_ASSERT(fixture_count(&world.fixture, ".log") < files);
    CU_ASSERT_EQUAL(fixture_count(&world.fixture, ".clean"), 0);
    /* Once more: nothing is dirty. */
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    clean_world_fini(&world);
}

static void
test_deletions_take_two_passes(void)
{
    struct clean_world world;
    clean_world_init(&world, 2);
    clean_world_open(&world);
    clean_world_append_key(&world, 1, 100);
    clean_world_append_key(&world, 1, -1);
    clean_world_roll(&world);
    clean_world_run(&world);
    clean_world_check(&world, true);
    CU_ASSERT_FALSE(world.records[0].last_seen);
    CU_ASSERT_TRUE(world.records[1].last_seen);
    /* Just before the horizon it stays, and at it it goes. */
    world.now_ms += 999;
    clean_world_roll(&world);
    clean_world_run(&world);
    clean_world_check(&world, true);
    CU_ASSERT_TRUE(world.records[1].last_seen);
    world.now_ms += 1;
    clean_world_roll(&world);
    clean_world_run(&world);
    clean_world_check(&world, true);
    CU_ASSERT_FALSE(world.records[1].last_seen);
    clean_world_fini(&world);
}

static void
test_records_without_key_go(void)
{
    struct clean_world world;
    clean_world_init(&world, 3);
    clean_world_open(&world);
    struct world_batch batch = {
        .records = 3, .first_key = 1, .value_size = 10, .producer_id = -1, .no_keys = true};
    clean_world_append(&world, &batch);
    clean_world_roll(&world);
    clean_world_run(&world);
    clean_world_check(&world, true);
    CU_ASSERT_FALSE(world.records[0].last_seen);
    clean_world_fini(&world);
}

static void
test_producers_leave_their_last_batch(void)
{
    struct clean_world world;
    clean_world_init(&world, 4);
    clean_world_open(&world);
    for (int i = 0; i < 20; i++) {
        struct world_batch batch = {
            .records = 2, .first_key = 5, .value_size = 50, .producer_id = i % 2 ? 700 : 800};
        clean_world_append(&world, &batch);
    }
    for (int i = 0; i < 3; i++)
        clean_world_append_key(&world, 5 + i, 10);
    clean_world_roll(&world);
    clean_world_run(&world);
    clean_world_check(&world, true);
    /* One for each producer, and perhaps one at the end of the segment. */
    int empty = clean_world_empty_batches(&world);
    CU_ASSERT(empty == 2 || empty == 3);
    /* Nothing is known of the batches' checksums then, and a read may look at one batch only. */
    clean_world_restart(&world);
    size_t check_bytes;
    struct log_read_options options = {
        .max_bytes = 1, .at_least_one = true, .check_bytes = &check_bytes};
    struct log_slice slice;
    for (int skip = 0; skip < 2; skip++) {
        options.skip_empty = skip;
        check_bytes = 1;
        CU_ASSERT_EQUAL_FATAL(log_read(world.fixture.log, &options, &slice), LOG_READ_OK);
        CU_ASSERT_EQUAL(slice.has_records, options.skip_empty);
        log_slice_release(&slice);
    }
    /* Their records may have times of long ago: what counts is when they were written. */
    world.fixture.store->options.clock.cutoff = NULL; /* the wall clock, which dates the files */
    world.upkeep.producer_ms = 86400000;
    clean_world_roll(&world);
    clean_world_run(&world);
    CU_ASSERT(clean_world_empty_batches(&world) >= 2);
    /* Producers that are silent for too long are forgotten. */
    world.upkeep.producer_ms = 0;
    clean_world_roll(&world);
    clean_world_run(&world);
    clean_world_check(&world, true);
    CU_ASSERT(clean_world_empty_batches(&world) <= 1);
    clean_world_fini(&world);
}

static void
test_codecs(void)
{
    for (int codec = 0; codec < CODEC_COUNT; codec++) {
        struct clean_world world;
        if (!codec_available(codec))
            continue;
        clean_world_init(&world, 5);
        clean_world_open(&world);
        for (int i = 0; i < 60; i++) {
            struct world_batch batch = {.records = 7,
                .codec = codec,
                .first_key = i % 9,
                .value_size = 500,
                .producer_id = -1};
            clean_world_append(&world, &batch);
        }
        clean_world_roll(&world);
        clean_world_run(&world);
        clean_world_check(&world, true);
        CU_ASSERT(clean_world_status(&world).records_dropped > 300);
        /* The last one stays as it was, those before it lost records. */
        CU_ASSERT(clean_world_packed_batches(&world, codec) > 1);
        clean_world_fini(&world);
    }
}

/* More keys than the map holds: several passes, the same end. */
static void
test_several_passes(void)
{
    struct clean_world world;
    clean_world_init(&world, 6);
    world.upkeep.dedupe_bytes = 1; /* the least that there is: 57 keys */
    store_configure(world.fixture.store, &world.upkeep);
    clean_world_open(&world);
    for (int i = 0; i < 400; i++) {
        struct world_batch batch = {
            .records = 3, .first_key = i % WORLD_KEYS, .value_size = 60, .producer_id = i + 1};
        clean_world_append(&world, &batch);
    }
    clean_world_roll(&world);
    clean_world_run(&world);
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT(status.runs > 1);
    CU_ASSERT(status.clean_offset > 1100);
    /* The figures are those of all passes. */
    CU_ASSERT_EQUAL(status.records_dropped, world.count - clean_world_check(&world, true));
    CU_ASSERT(status.bytes_before > 1200 * 60);
    clean_world_fini(&world);
}

/* No key comes twice, and no two segments fit into one: there is nothing to write, so it takes no
 * space either. */
static void
test_nothing_changes(void)
{
    struct clean_world world;
    clean_world_init(&world, 22);
    clean_world_open(&world);
    for (int i = 0; i < 4 * 9 + 1; i++)
        clean_world_append_key(&world, i, 4000);
    clean_world_serve(&world);
    fixture_disk.full_folder = fixture_inode(world.fixture.log, ".");
    clean_world_run(&world);
    fixture_disk.full_folder = 0;
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT_STRING_EQUAL(status.failure, "");
    CU_ASSERT_EQUAL(status.clean_offset, 4 * 9);
    /* The last record of the first segment is written anew. */
    clean_world_append_key(&world, 3, 4000);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).records_dropped, 1);
    CU_ASSERT_EQUAL(clean_world_check(&world, true), world.count - 1);
    clean_world_fini(&world);
}

static void
test_lag(void)
{
    struct clean_world world;
    clean_world_init(&world, 7);
    world.rules.min_lag_ms = 500;
    clean_world_open(&world);
    for (int i = 0; i < 200; i++)
        clean_world_append_key(&world, i % 3, 300);
    clean_world_roll(&world);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 0);
    CU_ASSERT_EQUAL(clean_world_check(&world, true), world.count);
    world.now_ms += 600;
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    clean_world_check(&world, true);
    clean_world_fini(&world);
}

static void
test_asked(void)
{
    struct clean_world world;
    clean_world_init(&world, 8);
    world.rules.dirty_ratio = 1;
    clean_world_open(&world);
    for (int i = 0; i < 20; i++)
        clean_world_append_key(&world, 3, 100);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 0);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    CU_ASSERT_EQUAL(clean_world_status(&world).state, LOG_CLEANING_ASKED);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    CU_ASSERT_EQUAL(clean_world_status(&world).state, LOG_CLEANING_IDLE);
    /* The active segment was closed for it. */
    CU_ASSERT_EQUAL(clean_world_check(&world, true), 1);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).state, LOG_CLEANING_IDLE);
    world.rules.compact = false;
    world.fixture.options.rules = world.rules;
    log_configure(world.fixture.log, &world.fixture.options);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), -BUS_ERR_POLICY_VIOLATION);
    clean_world_fini(&world);
}

/* Who asks while a run is under way is not told that it was his. */
static void
test_asked_meanwhile(void)
{
    struct clean_world world;
    clean_world_init(&world, 8);
    world.rules.dirty_ratio = 1;
    clean_world_open(&world);
    clean_world_append_key(&world, 3, 100);
    clean_world_append_key(&world, 3, 100);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    clean_world_allow(&world, true);
    while (!world.fixture.store->job)
        clean_world_serve(&world);
    clean_world_append_key(&world, 3, 100);
    int64_t end_offset = world.count;
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).state, LOG_CLEANING_IDLE);
    CU_ASSERT_EQUAL(clean_world_status(&world).clean_offset, end_offset);
    clean_world_fini(&world);
}

/* What cannot be begun has failed, and says why: nobody waits for it. */
static void
test_asked_in_vain(void)
{
    struct clean_world world;
    clean_world_init(&world, 8);
    clean_world_open(&world);
    clean_world_append_key(&world, 3, 100);
    fixture_disk.full = true;
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    clean_world_run(&world);
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT_EQUAL(status.state, LOG_CLEANING_IDLE);
    CU_ASSERT(status.ended_ms > 0);
    CU_ASSERT_PTR_NOT_NULL(strstr(status.failure, "disk is full"));
    fixture_disk.full = false;
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    CU_ASSERT_STRING_EQUAL(clean_world_status(&world).failure, "");
    /* Offline: nothing is closed any more. */
    fixture_disk.flush_fails = true;
    clean_world_append_key(&world, 3, 100);
    CU_ASSERT(store_flush(world.fixture.store) <= 0);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    clean_world_run(&world);
    status = clean_world_status(&world);
    CU_ASSERT_EQUAL(status.state, LOG_CLEANING_IDLE);
    CU_ASSERT_PTR_NOT_NULL(strstr(status.failure, "offline"));
    fixture_disk.flush_fails = false;
    clean_world_fini(&world);
}

static void
test_asked_and_taken_back(void)
{
    struct clean_world world;
    clean_world_init(&world, 8);
    clean_world_open(&world);
    clean_world_append_key(&world, 3, 100);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    world.fixture.options.rules.compact = false;
    log_configure(world.fixture.log, &world.fixture.options);
    clean_world_run(&world);
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT_EQUAL(status.state, LOG_CLEANING_IDLE);
    CU_ASSERT_PTR_NOT_NULL(strstr(status.failure, "cleanup.policy"));
    CU_ASSERT_FALSE(world.fixture.store->news.awaited);
    clean_world_fini(&world);
}

/* What has to be flushed first is flushed for it, once, and the keeper hears of it. */
static void
test_asked_waits_for_no_time(void)
{
    struct clean_world world;
    clean_world_init(&world, 8);
    clean_world_open(&world);
    clean_world_append_key(&world, 3, 100);
    clean_world_serve(&world);
    clean_world_allow(&world, true);
    CU_ASSERT_EQUAL(world.fixture.flushes_wanted, 0);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    fixture_serve(&world.fixture);
    fixture_serve(&world.fixture);
    CU_ASSERT_EQUAL(world.fixture.flushes_wanted, 1);
    int kicks = world.fixture.kicks;
    CU_ASSERT_EQUAL(store_flush(world.fixture.store), 0);
    CU_ASSERT(world.fixture.kicks > kicks);
    fixture_serve(&world.fixture);
    CU_ASSERT_TRUE(store_clean(world.fixture.store));
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    clean_world_fini(&world);
}

/* The rest between two compactions is for when there is nothing to do. */
static void
test_asked_of_several(void)
{
    struct clean_world world;
    struct log_cleaning_status status;
    clean_world_init(&world, 8);
    world.upkeep.backoff_ms = 3600000;
    clean_world_open(&world);
    clean_world_append_key(&world, 3, 100);
    struct log *first = world.fixture.log;
    world.fixture.options.partition = 1;
    world.count = 0;
    clean_world_open(&world);
    clean_world_append_key(&world, 3, 100);
    CU_ASSERT_EQUAL(log_compact(first), 0);
    CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
    clean_world_run(&world);
    log_cleaning_status(first, &status);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    log_close(&first);
    clean_world_fini(&world);
}

/* Whichever is looked at first. */
static void
test_one_cannot_be_compacted(void)
{
    for (int full = 0; full < 2; full++) {
        struct clean_world world;
        struct log *logs[2];
        struct log_cleaning_status status = {0};
        clean_world_init(&world, 8);
        for (int32_t i = 0; i < 2; i++) {
            world.fixture.options.partition = i;
            world.count = 0;
            clean_world_open(&world);
            for (int k = 0; k < 100; k++)
                clean_world_append_key(&world, k % 5, 300);
            clean_world_roll(&world);
            logs[i] = world.fixture.log;
        }
        fixture_disk.full_folder = fixture_inode(logs[full], ".");
        clean_world_allow(&world, true);
        for (int step = 0; step < 100 && status.runs == 0; step++) {
            clean_world_serve(&world);
            store_clean(world.fixture.store);
            log_cleaning_status(logs[!full], &status);
        }
        CU_ASSERT_EQUAL(status.runs, 1);
        fixture_disk.full_folder = 0;
        clean_world_run(&world);
        log_cleaning_status(logs[full], &status);
        CU_ASSERT_EQUAL(status.runs, 1);
        log_close(&logs[0]);
        clean_world_fini(&world);
    }
}

/* Offsets stay missing when a topic is no longer compacted, and clients know. */
static void
test_policy_changes(void)
{
    struct clean_world world;
    clean_world_init(&world, 9);
    clean_world_open(&world);
    for (int i = 0; i < 200; i++)
        clean_world_append_key(&world, i % 5, 300);
    clean_world_roll(&world);
    clean_world_run(&world);
    int64_t records = clean_world_check(&world, true);
    world.fixture.options.flags &= ~(uint32_t)SHM_FLAG_COMPACTED;
    world.rules.compact = false;
    world.fixture.options.rules = world.rules;
    log_configure(world.fixture.log, &world.fixture.options);
    for (int turn = 0; turn < 3; turn++) {
        CU_ASSERT_EQUAL(clean_world_check(&world, true), records);
        struct shm_control *control = fixture_control(&world.fixture);
        CU_ASSERT(control->flags & SHM_FLAG_HOLES);
        CU_ASSERT_FALSE(control->flags & SHM_FLAG_COMPACTED);
        munmap(control, SHM_PAGE_BYTES);
        if (turn == 0)
            clean_world_restart(&world);
        else
            clean_world_reboot(&world);
        clean_world_serve(&world);
    }
    clean_world_fini(&world);
}

/* A world in which most records have a newer one of their key. */
static void
begin_superseded(struct clean_world *world, uint64_t seed)
{
    clean_world_init(world, seed);
    clean_world_open(world);
    for (int i = 0; i < 300; i++)
        clean_world_append_key(world, i % 5, 300);
}

/* A run that has written its first segment. */
static void
begin_run(struct clean_world *world, uint64_t seed)
{
    begin_superseded(world, seed);
    clean_world_roll(world);
    clean_world_allow(world, true);
    while (!world->fixture.store->job)
        clean_world_serve(world);
    CU_ASSERT(store_clean(world->fixture.store));
    CU_ASSERT_EQUAL(world->fixture.store->job->state, CLEAN_INSTALL);
}

/* Somebody has set cleanup.policy by mistake, and sets it back. */
static void
test_compact_taken_back(void)
{
    struct clean_world world;
    begin_run(&world, 18);
    world.rules.compact = false;
    world.fixture.options.rules = world.rules;
    log_configure(world.fixture.log, &world.fixture.options);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 0);
    CU_ASSERT_EQUAL(clean_world_check(&world, false), world.count);
    clean_world_fini(&world);
}

/* What is removed from the start is not compacted, and all else is. */
static void
test_removed_meanwhile(void)
{
    for (int late = 0; late < 2; late++) {
        struct clean_world world;
        int64_t start;
        begin_run(&world, 19);
        if (late)
            clean_world_serve(&world);
        int64_t offset = world.fixture.log->segments[late ? 1 : 3]->base_offset;
        CU_ASSERT_EQUAL(log_set_start(world.fixture.log, offset, &start), 0);
        for (bool more = true; more;) /* before the keeper looks at the run */
            CU_ASSERT_EQUAL(log_retain(world.fixture.log, &more), 0);
        store_service(world.fixture.store, true);
        CU_ASSERT_PTR_NOT_NULL_FATAL(world.fixture.store->job);
        CU_ASSERT_EQUAL(world.fixture.store->job->state, CLEAN_REWRITING); /* it goes on */
        clean_world_run(&world);
        CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
        CU_ASSERT_STRING_EQUAL(clean_world_status(&world).failure, "");
        CU_ASSERT_EQUAL(fixture_bounds(&world.fixture).start_offset, offset);
        clean_world_check(&world, true);
        clean_world_fini(&world);
    }
}

/* All that a run reads counts, at the least. A slow machine takes longer still. */
static void
test_rate(void)
{
    struct clean_world world;
    begin_superseded(&world, 12);
    clean_world_roll(&world);
    world.upkeep.bytes_per_second_max = 500000;
    int64_t began_ns = clock_mono_ns();
    clean_world_run(&world);
    int64_t took_ns = clock_mono_ns() - began_ns;
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT(status.bytes_before > 50000);
    CU_ASSERT(took_ns >= status.bytes_before * INT64_C(1000000000) / 500000);
    clean_world_fini(&world);
}

static void
test_damage_is_left_alone(void)
{
    struct clean_world world;
    begin_superseded(&world, 10);
    clean_world_append_key(&world, 7, -1);
    clean_world_roll(&world);
    int64_t size = fixture_size(&world.fixture, first_log);
    /* A byte of a value in the first segment. */
    fixture_damage(&world.fixture, first_log, 5000, 1);
    clean_world_run(&world);
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT_EQUAL(fixture_size(&world.fixture, first_log), size);
    CU_ASSERT(status.records_dropped > 100);
    /* What lies before and behind the damage can be read. */
    CU_ASSERT(fixture_read(&world.fixture, 0) > 0);
    CU_ASSERT_EQUAL(fixture_read_all(&world.fixture, 0), -BUS_ERR_CORRUPT_MESSAGE);
    /* The deletion stays for ever: the damaged segment may hold what it deletes. */
    world.now_ms += 100000;
    clean_world_roll(&world);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 2);
    struct log_read_options options = {.offset = 300, .max_bytes = 1, .at_least_one = true};
    struct log_slice slice;
    CU_ASSERT_EQUAL(log_read(world.fixture.log, &options, &slice), LOG_READ_OK);
    CU_ASSERT_EQUAL(slice.first_offset, 300);
    log_slice_release(&slice);
    clean_world_fini(&world);
}

static void
test_unreadable_is_left_alone(void)
{
    struct clean_world world;
    begin_superseded(&world, 10);
    clean_world_roll(&world);
    int64_t size = fixture_size(&world.fixture, first_log);
    fixture_disk.bad_inode = fixture_inode(world.fixture.log, first_log);
    clean_world_run(&world);
    fixture_disk.bad_inode = 0;
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT_PTR_NOT_NULL(strstr(status.failure, first_log));
    CU_ASSERT_EQUAL(fixture_size(&world.fixture, first_log), size);
    CU_ASSERT(status.records_dropped > 100);
    clean_world_fini(&world);
}

/* Whether a key that was deleted has its value back. */
static bool
is_back(struct clean_world *world, int64_t value, int64_t deletion)
{
    clean_world_check(world, false);
    return world->records[value].last_seen && !world->records[deletion].last_seen;
}

/* A disk that cannot read a segment may do so again later: what was deleted or written anew behind
 * it meanwhile is not forgotten by then. */
static void
test_readable_again(void)
{
    struct clean_world world;
    clean_world_init(&world, 1);
    clean_world_open(&world);
    clean_world_append_key(&world, 1, 100);
    clean_world_append_key(&world, 2, 100);
    clean_world_roll(&world);
    int64_t deletion = world.count;
    clean_world_append_key(&world, 1, -1);
    clean_world_append_key(&world, 2, 50);
    clean_world_roll(&world);
    fixture_disk.bad_inode = fixture_inode(world.fixture.log, first_log);
    clean_world_run(&world);
    fixture_disk.bad_inode = 0;
    CU_ASSERT_PTR_NOT_NULL(strstr(clean_world_status(&world).failure, first_log));
    CU_ASSERT_FALSE(is_back(&world, 0, deletion));
    world.records[deletion].seen_ms = world.now_ms;
    clean_world_restart(&world);
    for (int i = 0; i < 3; i++) {
        world.now_ms += 100000;
        clean_world_roll(&world);
        clean_world_run(&world);
        CU_ASSERT_FALSE(is_back(&world, 0, deletion));
    }
    CU_ASSERT_FALSE(world.records[0].last_seen);
    CU_ASSERT_FALSE(world.records[1].last_seen);
    CU_ASSERT_FALSE(world.records[deletion].last_seen);
    clean_world_fini(&world);
}

/* What a reader has open or mapped stays as it was. */
static void
test_readers_keep_their_files(void)
{
    struct clean_world world;
    clean_world_init(&world, 11);
    clean_world_open(&world);
    for (int i = 0; i < 200; i++)
        clean_world_append_key(&world, i % 5, 300);
    clean_world_roll(&world);
    struct log_read_options options = {.offset = 0, .max_bytes = 100000, .at_least_one = true};
    struct log_slice slice;
    CU_ASSERT_EQUAL_FATAL(log_read(world.fixture.log, &options, &slice), LOG_READ_OK);
    struct buf before, after;
    buf_init(&before);
    buf_init(&after);
    CU_ASSERT_EQUAL(log_slice_copy(&slice, &before), 0);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    CU_ASSERT_EQUAL(log_slice_copy(&slice, &after), 0);
    CU_ASSERT_EQUAL(before.length, after.length);
    CU_ASSERT_EQUAL(memcmp(before.data, after.data, before.length), 0);
    log_slice_release(&slice);
    buf_fini(&before);
    buf_fini(&after);
    clean_world_fini(&world);
}

static void
test_closed_while_it_runs(void)
{
    struct clean_world world;
    clean_world_init(&world, 12);
    clean_world_open(&world);
    for (int i = 0; i < 200; i++)
        clean_world_append_key(&world, i % 5, 300);
    clean_world_roll(&world);
    for (int steps = 0; steps < 4; steps++) {
        clean_world_allow(&world, true);
        for (int i = 0; i < steps; i++) {
            fixture_serve(&world.fixture);
            store_clean(world.fixture.store);
        }
        log_close(&world.fixture.log);
        store_clean(world.fixture.store);
        CU_ASSERT_FALSE(store_clean(world.fixture.store));
        clean_world_allow(&world, false);
        clean_world_open(&world);
        clean_world_serve(&world);
        CU_ASSERT_EQUAL(fixture_count(&world.fixture, ".clean"), 0);
        clean_world_check(&world, false);
    }
    clean_world_run(&world);
    clean_world_check(&world, true);
    clean_world_fini(&world);
}

void
register_cleaner(void)
{
    static const struct unit_case cases[] = {
        {"the last value of each key stays", test_last_value},
        {"deletions take two passes", test_deletions_take_two_passes},
        {"records without a key go", test_records_without_key_go},
        {"producers leave their last batch", test_producers_leave_their_last_batch},
        {"batches keep their codec", test_codecs},
        {"more keys than the map holds", test_several_passes},
        {"segments in which nothing changes are not written", test_nothing_changes},
        {"min.compaction.lag.ms", test_lag},
        {"somebody asks for it", test_asked},
        {"and waits for no time", test_asked_waits_for_no_time},
        {"of several partitions", test_asked_of_several},
        {"and while it runs", test_asked_meanwhile},
        {"and in vain", test_asked_in_vain},
        {"and the topic is no longer compacted before its turn", test_asked_and_taken_back},
        {"a topic that is no longer compacted", test_policy_changes},
        {"nor in the middle of a run", test_compact_taken_back},
        {"segments are removed while it runs", test_removed_meanwhile},
        {"it reads and writes no faster than it may", test_rate},
        {"a damaged segment is left alone", test_damage_is_left_alone},
        {"and one that cannot be read", test_unreadable_is_left_alone},
        {"until it can be read again", test_readable_again},
        {"a log that cannot be compacted keeps no other one waiting", test_one_cannot_be_compacted},
        {"readers keep their files", test_readers_keep_their_files},
        {"closed while it runs", test_closed_while_it_runs},
        {NULL, NULL},
    };
    unit_register("cleaner", cases);
}
