/* SPDX-License-Identifier: Apache-2.0
 * Retention carried out: the start of the log and the files.
 */
#include "base/clock.h"
#include "base/err.h"
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

/* A world that removes and does not compact, with `segments` closed segments. */
static void
begin(struct clean_world *world, int segments)
{
    clean_world_init(world, 1);
    world->rules.compact = false;
    world->rules.remove = true;
    world->fixture.options.flags &= ~(uint32_t)SHM_FLAG_COMPACTED;
    clean_world_open(world);
    for (int i = 0; i < segments; i++) {
        clean_world_roll(world);
        world->now_ms += 1000;
    }
}

static void
configure(struct clean_world *world)
{
    world->fixture.options.rules = world->rules;
    log_configure(world->fixture.log, &world->fixture.options);
    /* The next look of the keeper is due. */
    world->fixture.log->retained_ms = -1;
}

static int64_t
start_of(struct clean_world *world)
{
    return fixture_bounds(&world->fixture).start_offset;
}

static void
test_by_size(void)
{
    struct clean_world world;
    begin(&world, 5);
    CU_ASSERT_EQUAL(start_of(&world), 0);
    int files = fixture_count(&world.fixture, ".log");
    world.rules.retention_bytes = 30000;
    configure(&world);
    clean_world_serve(&world);
    int64_t start = start_of(&world);
    CU_ASSERT(start > 0);
    CU_ASSERT(fixture_count(&world.fixture, ".log") < files);
    CU_ASSERT_EQUAL(clean_world_check(&world, false), world.count - start);
    CU_ASSERT_EQUAL(fixture_read(&world.fixture, start - 1), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    struct shm_control *control = fixture_control(&world.fixture);
    CU_ASSERT_EQUAL(control->log_start_offset, start);
    munmap(control, SHM_PAGE_BYTES);
    clean_world_restart(&world);
    CU_ASSERT_EQUAL(start_of(&world), start);
    clean_world_reboot(&world);
    CU_ASSERT_EQUAL(start_of(&world), start);
    CU_ASSERT_EQUAL(clean_world_check(&world, false), world.count - start);
    clean_world_fini(&world);
}

/** Nor does it when the disk cannot read a segment: that one goes as well when it is its turn. */
static void
test_unreadable(void)
{
    struct clean_world world;
    struct stat status;
    begin(&world, 5);
    clean_world_serve(&world);
    CU_ASSERT_EQUAL_FATAL(
        stat(fixture_path(&world.fixture, "00000000000000000000.log"), &status), 0);
    clean_world_restart(&world);
    fixture_disk.bad_inode = status.st_ino;
    clean_world_serve(&world);
    world.rules.retention_bytes = 30000;
    configure(&world);
    clean_world_serve(&world);
    fixture_disk.bad_inode = 0;
    CU_ASSERT(start_of(&world) > 0);
    clean_world_fini(&world);
}

/** A topic that nobody writes to any more is emptied, too: what is left in its last segment is
 * closed when all of it is too old. */
static void
test_idle(void)
{
    struct clean_world world;
    begin(&world, 0);
    clean_world_append_random(&world);
    world.rules.retention_ms = INT64_MAX / 2;
    configure(&world);
    clean_world_serve(&world);
    configure(&world);
    clean_world_serve(&world);
    CU_ASSERT_EQUAL(world.fixture.log->count, 1);
    world.rules.retention_ms = 1000;
    world.now_ms += 2000;
    for (int looks = 0; looks < 2; looks++) { /* one closes it, the next one removes it */
        configure(&world);
        clean_world_serve(&world);
    }
    CU_ASSERT_EQUAL(start_of(&world), world.count);
    clean_world_fini(&world);
}

static void
roll_unflushed(struct clean_world *world)
{
    struct world_batch filler = {
        .records = 1, .first_key = WORLD_KEYS - 1, .value_size = 3000, .producer_id = -1};
    int64_t base = segments_active(world->fixture.log)->base_offset;
    while (segments_active(world->fixture.log)->base_offset == base) {
        clean_world_append(world, &filler);
        fixture_serve(&world->fixture);
    }
}

/** Segments that were never flushed go: they do not stand in the way of those behind them. */
static void
test_faster_than_flush(void)
{
    struct clean_world world;
    begin(&world, 0);
    for (int i = 0; i < 4; i++)
        roll_unflushed(&world);
    world.rules.retention_bytes = 0;
    configure(&world);
    fixture_serve(&world.fixture);
    CU_ASSERT(start_of(&world) > 0);
    CU_ASSERT(start_of(&world) > fixture_bounds(&world.fixture).durable_offset);
    CU_ASSERT_EQUAL(
        log_flush(world.fixture.log, world.count, clock_mono_ns() + INT64_C(60000000000)),
        LOG_FLUSHED);
    CU_ASSERT_EQUAL(fixture_bounds(&world.fixture).durable_offset, world.count);
    clean_world_fini(&world);
}

/** A flush that was kept waiting asks for a segment long behind the tail, and must not be told that
 * it is gone while it is there: it would pass over it. */
static void
test_flush_finds_old_segments(void)
{
    struct clean_world world;
    begin(&world, 0);
    for (int i = 0; i < SHM_SLOTS + 2; i++)
        roll_unflushed(&world);
    struct shm_source source = log_source_unlocked(world.fixture.log);
    struct shm_segment *segment = NULL;
    uint32_t position;
    CU_ASSERT_EQUAL_FATAL(source.open(source.context, 0, -1, &segment, &position), 0);
    CU_ASSERT_EQUAL(segment->base_offset, 0);
    shm_segment_unref(&segment);
    clean_world_fini(&world);
}

static void
test_by_age(void)
{
    struct clean_world world;
    begin(&world, 5);
    world.rules.retention_ms = 100000;
    configure(&world);
    clean_world_serve(&world);
    CU_ASSERT_EQUAL(start_of(&world), 0);
    world.now_ms += 98000;
    configure(&world);
    clean_world_serve(&world);
    int64_t start = start_of(&world);
    CU_ASSERT(start > 0 && start < world.count);
    /* One pass rolls the expired active segment, and the next deletes it. */
    world.now_ms += 10000000;
    configure(&world);
    clean_world_serve(&world);
    clean_world_serve(&world);
    CU_ASSERT(start_of(&world) > start);
    CU_ASSERT_EQUAL(start_of(&world), segments_active(world.fixture.log)->base_offset);
    CU_ASSERT_EQUAL(clean_world_check(&world, false), world.count - start_of(&world));
    clean_world_fini(&world);
}

/* The start is on disk before a file goes: without it nothing goes. */
static void
test_checkpoint_fails(void)
{
    struct clean_world world;
    begin(&world, 5);
    int files = fixture_count(&world.fixture, ".log");
    world.fixture.save_fails = true;
    world.rules.retention_bytes = 0;
    configure(&world);
    fixture_serve(&world.fixture);
    CU_ASSERT_EQUAL(start_of(&world), 0);
    CU_ASSERT_EQUAL(fixture_count(&world.fixture, ".log"), files);
    world.fixture.save_fails = false;
    configure(&world);
    clean_world_serve(&world);
    CU_ASSERT(start_of(&world) > 0);
    clean_world_fini(&world);
}

/* On a full disk no index can be written, and it is retention that makes space. */
static void
test_without_indexes(void)
{
    struct clean_world world;
    char name[FILES_NAME_BYTES_MAX];
    begin(&world, 5);
    files_name(name, segments_active(world.fixture.log)->base_offset, ".index");
    unlink(fixture_path(&world.fixture, name));
    CU_ASSERT_EQUAL_FATAL(mkdir(fixture_path(&world.fixture, name), 0700), 0);
    struct world_batch batch = {
        .records = 1, .first_key = 1, .value_size = 3000, .producer_id = -1};
    for (int i = 0; i < 3; i++)
        clean_world_append(&world, &batch);
    world.rules.retention_bytes = 0;
    configure(&world);
    bool more;
    CU_ASSERT(log_service(world.fixture.log, &more) < 0);
    CU_ASSERT_EQUAL(start_of(&world), segments_active(world.fixture.log)->base_offset);
    rmdir(fixture_path(&world.fixture, name));
    clean_world_serve(&world);
    clean_world_fini(&world);
}

/* One file that stays does not keep the others. */
static void
test_one_stays(void)
{
    struct clean_world world;
    char name[FILES_NAME_BYTES_MAX];
    begin(&world, 5);
    files_name(name, world.fixture.log->segments[1]->base_offset, ".log");
    unlink(fixture_path(&world.fixture, name));
    CU_ASSERT_EQUAL_FATAL(mkdir(fixture_path(&world.fixture, name), 0700), 0);
    world.rules.retention_bytes = 0;
    configure(&world);
    fixture_serve(&world.fixture);
    /* It, the active segment, and a spare if there is one. */
    CU_ASSERT_EQUAL(fixture_count(&world.fixture, ".log"), world.fixture.log->spare ? 3 : 2);
    rmdir(fixture_path(&world.fixture, name));
    clean_world_fini(&world);
}

/* A reader that holds a removed segment goes on with it. */
static void
test_reader_keeps_its_file(void)
{
    struct clean_world world;
    begin(&world, 3);
    struct log_read_options options = {.offset = 0, .max_bytes = 10000, .at_least_one = true};
    struct log_slice slice;
    CU_ASSERT_EQUAL_FATAL(log_read(world.fixture.log, &options, &slice), LOG_READ_OK);
    world.rules.retention_bytes = 0;
    configure(&world);
    clean_world_serve(&world);
    CU_ASSERT(start_of(&world) > 0);
    struct buf bytes;
    buf_init(&bytes);
    CU_ASSERT_EQUAL(log_slice_copy(&slice, &bytes), 0);
    CU_ASSERT_EQUAL(bytes.length, slice.bytes);
    buf_fini(&bytes);
    log_slice_release(&slice);
    clean_world_fini(&world);
}

/* compact,delete: both work on one log. */
static void
test_both_policies(void)
{
    struct clean_world world;
    clean_world_init(&world, 2);
    world.rules.remove = true;
    clean_world_open(&world);
    for (int i = 0; i < 6; i++) {
        struct world_batch batch = {
            .records = 8, .first_key = i, .value_size = 200, .producer_id = -1};
        for (int n = 0; n < 12; n++)
            clean_world_append(&world, &batch);
        clean_world_roll(&world);
        world.now_ms += 1000;
    }
    clean_world_run(&world);
    clean_world_check(&world, true);
    world.rules.retention_bytes = 0;
    configure(&world);
    clean_world_serve(&world);
    CU_ASSERT_EQUAL(start_of(&world), segments_active(world.fixture.log)->base_offset);
    clean_world_reboot(&world);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(fixture_count(&world.fixture, ".clean"), 0);
    CU_ASSERT(fixture_read_all(&world.fixture, start_of(&world)) == world.count);
    clean_world_fini(&world);
}

static void
test_closed_segments(void)
{
    struct clean_world world;
    begin(&world, 0);
    CU_ASSERT_FALSE(log_is_due(world.fixture.store, &world.fixture.options));
    clean_world_roll(&world);
    CU_ASSERT_TRUE(log_is_due(world.fixture.store, &world.fixture.options));
    clean_world_fini(&world);
}

static int64_t
all_is_old(void *context, int64_t span_ms)
{
    (void)context;
    (void)span_ms;
    return INT64_MAX;
}

static int64_t
nothing_is_old(void *context, int64_t span_ms)
{
    (void)context;
    (void)span_ms;
    return INT64_MIN;
}

/* How old the only segment of a closed log is, say the rules: the wall clock may have jumped. */
static void
test_closed_log_and_the_clock(void)
{
    struct clean_world world;
    begin(&world, 0);
    clean_world_append_key(&world, 1, 100);
    struct store *store = world.fixture.store;
    world.fixture.options.segment_ms = 1;
    store->options.clock.cutoff = nothing_is_old;
    while (clock_wall_ms() <=
           files_born_ms(fixture_path(&world.fixture, "00000000000000000000.log")) + 1)
        continue;
    CU_ASSERT_FALSE(log_is_due(store, &world.fixture.options));
    store->options.clock.cutoff = all_is_old;
    CU_ASSERT_TRUE(log_is_due(store, &world.fixture.options));
    clean_world_fini(&world);
}

enum { DAY_MS = 86400000, SLACK_MS = 600000 };

/* The partitions of a topic get their first records at the same time. */
static void
test_jitter(void)
{
    struct log_options options = {.segment_ms = 9 * DAY_MS, .topic_id = "of the test"};
    CU_ASSERT_EQUAL(log_segment_ms(&options, 0), 9 * DAY_MS);
    options.segment_jitter_ms = 2 * DAY_MS;
    int64_t least_ms = INT64_MAX, most_ms = 0;
    for (; options.partition < 100; options.partition++) {
        int64_t ms = log_segment_ms(&options, 0);
        least_ms = ms < least_ms ? ms : least_ms;
        most_ms = ms > most_ms ? ms : most_ms;
    }
    CU_ASSERT(least_ms > 7 * DAY_MS && least_ms < 8 * DAY_MS);
    CU_ASSERT(most_ms <= 9 * DAY_MS && most_ms > 8 * DAY_MS);
    /* More than the whole is the whole. */
    options.segment_jitter_ms = INT64_MAX;
    CU_ASSERT(log_segment_ms(&options, 0) > 0);
}

static void
test_jitter_closes(void)
{
    struct store_fixture fixture;
    fixture_init(&fixture);
    fixture.options.segment_ms = 9 * DAY_MS;
    fixture.options.segment_jitter_ms = 2 * DAY_MS;
    while (log_segment_ms(&fixture.options, 0) > 8 * DAY_MS && fixture.options.partition < 100)
        fixture.options.partition++;
    int64_t own_ms = log_segment_ms(&fixture.options, 0);
    CU_ASSERT_FATAL(own_ms <= 8 * DAY_MS);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);
    for (int old = 0; old < 2; old++) {
        struct log_usage usage;
        fixture.log->active_since_ms = clock_wall_ms() - own_ms + (old ? -SLACK_MS : SLACK_MS);
        fixture_serve(&fixture);
        log_usage(fixture.log, &usage);
        CU_ASSERT_EQUAL(usage.segments, 1 + old);
    }
    fixture_fini(&fixture);
}

/* Every reader gets the bell to write to. */
static void
test_bell_grows(void)
{
    struct clean_world world;
    struct log_attachment attachment;
    struct stat status;
    begin(&world, 0);
    CU_ASSERT_EQUAL_FATAL(log_attach(world.fixture.log, LOG_ACCESS_READ, &attachment), 0);
    CU_ASSERT_EQUAL(fallocate(attachment.bell, FALLOC_FL_KEEP_SIZE, 0, 1 << 20), 0);
    configure(&world);
    clean_world_serve(&world);
    CU_ASSERT_EQUAL(fstat(attachment.bell, &status), 0);
    CU_ASSERT_EQUAL(status.st_size, SHM_PAGE_BYTES);
    CU_ASSERT(status.st_blocks * 512 < 1 << 20);
    log_attachment_close(&attachment);
    clean_world_fini(&world);
}

void
register_retention(void)
{
    static const struct unit_case cases[] = {
        {"by size, and across restarts", test_by_size},
        {"also of what cannot be read", test_unreadable},
        {"the last segment of an idle topic", test_idle},
        {"it may be faster than the flush", test_faster_than_flush},
        {"what is there is found by a flush", test_flush_finds_old_segments},
        {"by age, and never the active segment", test_by_age},
        {"nothing goes before the start is saved", test_checkpoint_fails},
        {"it goes on where indexes cannot be written", test_without_indexes},
        {"a file that cannot be removed stays alone", test_one_stays},
        {"a reader keeps its file", test_reader_keeps_its_file},
        {"compact,delete", test_both_policies},
        {"what a reader adds to the bell is given back", test_bell_grows},
        {"whether there is something to retain", test_closed_segments},
        {"a closed log is as old as the rules say", test_closed_log_and_the_clock},
        {"segment.jitter.ms spreads the ages", test_jitter},
        {"and a segment is closed at its own", test_jitter_closes},
        {NULL, NULL},
    };
    unit_register("retention", cases);
}
