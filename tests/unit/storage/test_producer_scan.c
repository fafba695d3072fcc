/* SPDX-License-Identifier: Apache-2.0
 * Whoever keeps the states of producers is told who wrote a log, before any of it is removed.
 */
#include "record/batch_header.h"
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

/* What was heard, in memory and on stable storage. */
struct ear {
    int64_t known, kept;
    int64_t heard[WORLD_RECORDS_MAX]; /* by base offset of a batch: its producer + 1 */
    int64_t wrote[WORLD_RECORDS_MAX]; /* what it should be */
    int keeps;
};

static struct clean_world world;
static struct ear ear;

static int64_t
known(void *context, struct log *log)
{
    struct ear *e = context;
    CU_ASSERT_PTR_EQUAL(log, world.fixture.log);
    return e->known;
}

static void
hear(void *context, struct log *log, const struct store_told *told)
{
    struct ear *e = context;
    CU_ASSERT_PTR_EQUAL(log, world.fixture.log);
    CU_ASSERT(told->from < told->next_offset);
    if (told->from > e->known || told->next_offset <= e->known)
        return;
    e->known = told->next_offset;
    if (told->batch)
        e->heard[told->batch->base_offset] = told->batch->producer_id + 1;
}

static int
keep(void *context, struct log *log)
{
    struct ear *e = context;
    CU_ASSERT_PTR_EQUAL(log, world.fixture.log);
    e->kept = e->known;
    e->keeps++;
    return 0;
}

static void
begin(uint64_t seed, bool compacted)
{
    memset(&ear, 0, sizeof ear);
    clean_world_init(&world, seed);
    world.producers =
        (struct store_producers){.known = known, .tell = hear, .keep = keep, .context = &ear};
    store_set_producers(world.fixture.store, &world.producers);
    world.rules.compact = compacted;
    world.rules.remove = !compacted;
    if (!compacted)
        world.fixture.options.flags &= ~(uint32_t)SHM_FLAG_COMPACTED;
    clean_world_open(&world);
}

static void
append(int64_t producer_id)
{
    struct world_batch batch = {.records = 1 + (int)clean_world_random(&world, 5),
        .first_key = -1,
        .value_size = 400,
        .producer_id = producer_id};
    int64_t base = clean_world_append(&world, &batch);
    ear.wrote[base] = producer_id + 1;
}

/** All below `known` was heard as it was written. */
static void
check(void)
{
    CU_ASSERT_EQUAL(memcmp(ear.heard, ear.wrote, (size_t)ear.known * sizeof ear.heard[0]), 0);
}

static int64_t
remove_below(int64_t offset)
{
    int64_t start;
    CU_ASSERT_EQUAL(log_set_start(world.fixture.log, offset, &start), 0);
    CU_ASSERT(ear.kept >= start);
    check();
    return start;
}

/** busd dies: what it had heard since it last kept it is gone, the indexes are not. */
static void
crash(void)
{
    ear.known = ear.kept;
    memset(&ear.heard[ear.known], 0, sizeof ear.heard - (size_t)ear.known * sizeof ear.heard[0]);
    clean_world_restart(&world);
}

static void
live(uint64_t seed)
{
    begin(seed, false);
    for (int i = 0; i < 300; i++) {
        uint32_t what = clean_world_random(&world, 40);
        if (what == 0)
            crash();
        else if (what == 1)
            remove_below(clean_world_random(&world, (uint32_t)world.count + 1));
        else if (what < 6)
            clean_world_serve(&world);
        else
            append((int64_t)clean_world_random(&world, 4) - 1);
    }
    /* The keeper may have come to the older segments last; then it goes on with the next record. */
    clean_world_serve(&world);
    append(1);
    clean_world_serve(&world);
    CU_ASSERT_EQUAL(ear.known, world.count);
    check();
    clean_world_fini(&world);
}

static void
test_histories(void)
{
    for (uint64_t seed = 1; seed <= 30; seed++)
        live(seed);
}

static void
test_retention(void)
{
    begin(1, false);
    for (int i = 0; i < 100; i++)
        append(i % 3);
    clean_world_serve(&world);
    world.rules.retention_bytes = 0;
    world.fixture.options.rules = world.rules;
    log_configure(world.fixture.log, &world.fixture.options);
    world.fixture.log->retained_ms = -1;
    clean_world_serve(&world);
    int64_t start = fixture_bounds(&world.fixture).start_offset;
    CU_ASSERT(start > 0);
    CU_ASSERT(ear.kept >= start);
    check();
    clean_world_fini(&world);
}

/** What lies behind a damaged place is heard nonetheless. */
static void
test_damage(void)
{
    begin(1, false);
    for (int i = 0; i < 10; i++)
        append(i);
    clean_world_serve(&world);
    fixture_damage(&world.fixture, "00000000000000000000.log", 4, 10);
    ear.known = ear.wrote[0] = 0;
    memset(ear.heard, 0, sizeof ear.heard);
    CU_ASSERT_EQUAL(remove_below(-1), world.count);
    clean_world_fini(&world);
}

/** So is a segment that the disk cannot read; others are not. */
static void
test_unreadable(void)
{
    struct stat status;
    begin(1, false);
    for (int i = 0; i < 100; i++)
        append(1 + i % 3);
    clean_world_serve(&world);
    int64_t second = world.fixture.log->segments[1]->base_offset;
    int64_t third = world.fixture.log->segments[2]->base_offset;
    char name[64];
    snprintf(name, sizeof name, "%020" PRId64 ".log", second);
    CU_ASSERT_EQUAL_FATAL(stat(fixture_path(&world.fixture, name), &status), 0);
    ear.known = 0;
    memset(ear.heard, 0, sizeof ear.heard);
    memset(&ear.wrote[second], 0, (size_t)(third - second) * sizeof ear.wrote[0]);
    fixture_disk.bad_inode = status.st_ino;
    CU_ASSERT_EQUAL(remove_below(-1), world.count);
    fixture_disk.bad_inode = 0;
    clean_world_fini(&world);
}

/** Compaction leaves holes, also at the end of a segment. */
static void
test_holes(void)
{
    begin(1, true);
    for (int i = 0; i < 100; i++)
        append(i % 3);
    clean_world_roll(&world);
    clean_world_allow(&world, true);
    CU_ASSERT(clean_world_run(&world) > 0);
    ear.known = 0;
    clean_world_restart(&world);
    clean_world_serve(&world);
    CU_ASSERT_EQUAL(ear.known, world.count);
    clean_world_fini(&world);
}

static const struct unit_case cases[] = {
    {"each batch once, in order, before it goes", test_histories},
    {"retention tells, too", test_retention},
    {"damage is passed over", test_damage},
    {"and what cannot be read", test_unreadable},
    {"holes are, too", test_holes},
    {NULL, NULL},
};

void
register_producer_scan(void)
{
    unit_register("producer_scan", cases);
}
