/* SPDX-License-Identifier: Apache-2.0
 * Tests of flushing and waiting, on a partition without busd.
 */
#include "base/clock.h"
#include "base/err.h"
#include "lib/shm_fixture.h"
#include "record/builder.h"
#include "shm/append.h"
#include "shm/flush.h"
#include "shm/lock.h"
#include "shm/wait.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct shm_fixture fixture;
static struct shm_partition writer;
static int syncfs_calls;

/* Overrides the C library's syncfs() to count calls. */
int
syncfs(int fd)
{
    syncfs_calls++;
    return (int)syscall(SYS_syncfs, fd);
}

static int64_t
in_ms(int64_t ms)
{
    return clock_mono_ns() + ms * 1000000;
}

static void
set_up(uint32_t flags)
{
    struct shm_fixture_options options = {
        .flags = flags, .segment_bytes = 1 << 16, .max_message_bytes = 4096};
    CU_ASSERT_EQUAL_FATAL(shm_fixture_init(&fixture, &options), 0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fixture, true, &writer), 0);
}

static void
tear_down(void)
{
    shm_partition_fini(&writer);
    shm_fixture_fini(&fixture);
}

static void
append_one(struct shm_partition *mapping)
{
    struct batch_builder builder;
    struct builder_options options = {.producer_id = -1, .producer_epoch = -1, .base_sequence = -1};
    struct builder_record record = {.key_bytes = -1, .value = "v", .value_bytes = 1};
    struct append_batch batch = {.offset_count = 1};
    struct append_result result;

    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 4096, 4096), 0);
    builder_reset(&builder, &options);
    CU_ASSERT_EQUAL(builder_append(&builder, &record), 0);
    CU_ASSERT_EQUAL(builder_finish(&builder, &batch.bytes, &batch.size_bytes), 0);

    CU_ASSERT_EQUAL(shm_append(mapping, &batch, in_ms(10000), &result), APPEND_DONE);
    builder_fini(&builder);
}

static void
test_flush_raises_the_durable_offset(void)
{
    set_up(0);
    append_one(&writer);
    append_one(&writer);
    CU_ASSERT_EQUAL(shm_durable_offset(&writer), 0);

    CU_ASSERT_EQUAL(shm_flush(&writer, 1, in_ms(10000)), FLUSH_DONE);
    /* The flush covers the whole log, not just the requested offset. */
    CU_ASSERT_EQUAL(shm_durable_offset(&writer), 2);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->flush_lock), 0);

    tear_down();
}

/* A thread with a loan holds an append lock, so it cannot take the flush lock as well. */
static void
test_flush_under_another_lock(void)
{
    set_up(0);
    append_one(&writer);

    _Atomic uint32_t other = 0;
    (void)shm_lock_try(&other);
    CU_ASSERT_NOT_EQUAL_FATAL(shm_lock_owner(&other), 0);
    CU_ASSERT_EQUAL(shm_flush(&writer, 1, in_ms(10000)), FLUSH_DONE);
    shm_unlock(&other);

    CU_ASSERT_EQUAL(shm_durable_offset(&writer), 1);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->flush_lock), 0);
    tear_down();
}

static void
test_flush_covers_rolled_segments(void)
{
    set_up(0);
    append_one(&writer);
    CU_ASSERT_EQUAL(shm_fixture_spare(&fixture, &writer), 0);
    CU_ASSERT_EQUAL(shm_roll(&writer, in_ms(10000)), 0);
    append_one(&writer);

    CU_ASSERT_EQUAL(shm_flush(&writer, 2, in_ms(10000)), FLUSH_DONE);
    CU_ASSERT_EQUAL(shm_durable_offset(&writer), 2);

    tear_down();
}

/* Holding a closed segment would keep its disk space allocated after retention deletes it. */
static void
test_mapping_releases_flushed_segments(void)
{
    set_up(0);
    append_one(&writer);
    CU_ASSERT_EQUAL(shm_fixture_spare(&fixture, &writer), 0);
    CU_ASSERT_EQUAL(shm_roll(&writer, in_ms(10000)), 0);
    append_one(&writer);

    CU_ASSERT_FALSE(shm_partition_release_segments(&writer, INT64_MAX));
    CU_ASSERT_PTR_NOT_NULL(writer.segments[0]); /* a flush would need it */

    CU_ASSERT_EQUAL(shm_flush(&writer, 2, in_ms(10000)), FLUSH_DONE);
    CU_ASSERT_FALSE(shm_partition_release_segments(&writer, 0)); /* a reader is still in it */
    CU_ASSERT_PTR_NOT_NULL(writer.segments[0]);

    CU_ASSERT(shm_partition_release_segments(&writer, INT64_MAX));
    CU_ASSERT_PTR_NULL(writer.segments[0]);
    CU_ASSERT_PTR_NOT_NULL(writer.segments[1]);

    append_one(&writer);
    tear_down();
}

/* By the time of the flush, the slots of the first segments have been reused. */
static void
test_flush_covers_segments_without_a_slot(void)
{
    set_up(0);
    for (int i = 0; i < SHM_SLOTS + 2; i++) {
        append_one(&writer);
        CU_ASSERT_EQUAL(shm_fixture_spare(&fixture, &writer), 0);
        CU_ASSERT_EQUAL(shm_roll(&writer, in_ms(10000)), 0);
    }

    syncfs_calls = 0;
    CU_ASSERT_EQUAL(shm_flush(&writer, SHM_SLOTS, in_ms(10000)), FLUSH_DONE);
    CU_ASSERT_EQUAL(syncfs_calls, 1);

    append_one(&writer);
    CU_ASSERT_EQUAL(shm_flush(&writer, SHM_SLOTS + 3, in_ms(10000)), FLUSH_DONE);
    CU_ASSERT_EQUAL(syncfs_calls, 1);

    tear_down();
}

static void
test_flush_waits_for_a_new_directory(void)
{
    set_up(0);
    append_one(&writer);
    syncfs_calls = 0;

    atomic_store(&writer.control->new_directory, 1);
    CU_ASSERT_EQUAL(shm_flush(&writer, 1, 0), FLUSH_TIMED_OUT);
    CU_ASSERT_EQUAL(shm_durable_offset(&writer), 0);

    shm_set_directory_durable(&writer);
    CU_ASSERT_EQUAL(shm_flush(&writer, 1, 0), FLUSH_DONE);
    CU_ASSERT_EQUAL(syncfs_calls, 0);

    /* If busd does not flush the directory in time, the writer flushes the file system. */
    append_one(&writer);
    atomic_store(&writer.control->new_directory, 1);
    writer.directory_deadline_ns = clock_mono_ns();
    CU_ASSERT_EQUAL(shm_flush(&writer, 2, 0), FLUSH_DONE);
    CU_ASSERT_EQUAL(syncfs_calls, 1);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->new_directory), 0);

    tear_down();
}

/* If a recovered log has lost a record, its producer must get an error. */
static void
test_flush_beyond_the_end(void)
{
    set_up(0);
    append_one(&writer);

    CU_ASSERT_EQUAL(shm_flush(&writer, 2, in_ms(10000)), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->flush_lock), 0);

    tear_down();
}

/* flush_expected is only an estimate, and a hostile writer can set it to anything. */
static void
test_flush_ignores_bad_estimate(void)
{
    static const int64_t estimates[] = {INT64_MAX, INT64_MIN, 5};
    set_up(0);

    for (int i = 0; i < 3; i++) {
        append_one(&writer);
        atomic_store(&writer.control->flush_expected, estimates[i]);
        CU_ASSERT_EQUAL(shm_flush(&writer, i + 1, in_ms(10000)), FLUSH_DONE);
        CU_ASSERT_EQUAL(shm_durable_offset(&writer), i + 1);
        CU_ASSERT_EQUAL(atomic_load(&writer.control->flush_seq), (uint32_t)i + 1);
        CU_ASSERT_EQUAL(atomic_load(&writer.control->flush_expected), 0); /* no waiter was woken */
    }

    tear_down();
}

static struct shm_source real_source;
static enum shm_state fence_state;

/* Ends the shm generation while the flush opens a segment, which may then be a different one. */
static int
open_after_fence(
    void *context, int64_t seq, int64_t offset, struct shm_segment **segment, uint32_t *position)
{
    shm_fence(&writer, fence_state);
    return real_source.open(context, seq, offset, segment, position);
}

static void
flush_during_fence(enum shm_state state, int expected)
{
    set_up(0);
    append_one(&writer);
    struct shm_partition late;
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fixture, true, &late), 0);
    real_source = late.source;
    fence_state = state;
    late.source.open = open_after_fence;

    CU_ASSERT_EQUAL(shm_flush(&late, 1, in_ms(10000)), expected);
    CU_ASSERT_EQUAL(shm_durable_offset(&late), 0);

    shm_partition_fini(&late);
    tear_down();
}

static void
test_end_during_a_flush(void)
{
    flush_during_fence(SHM_STATE_FENCED, FLUSH_FENCED);
    flush_during_fence(SHM_STATE_OFFLINE, -BUS_ERR_KAFKA_STORAGE_ERROR);
}

static void *
roll_thread(void *unused)
{
    CU_ASSERT_EQUAL(shm_roll(&writer, in_ms(10000)), 0);
    return unused;
}

/* While the flush opens a segment, the log rolls and retention deletes that segment. */
static int
open_deleted_segment(
    void *context, int64_t seq, int64_t offset, struct shm_segment **segment, uint32_t *position)
{
    pthread_t other; /* this thread holds the flush lock and cannot take a second lock */
    if (seq > 0)
        return real_source.open(context, seq, offset, segment, position);

    CU_ASSERT_EQUAL(pthread_create(&other, NULL, roll_thread, NULL), 0);
    CU_ASSERT_EQUAL(pthread_join(other, NULL), 0);
    return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "there is no segment %lld", (long long)seq);
}

static void
test_tail_deleted_during_flush(void)
{
    struct shm_partition late;
    set_up(0);
    append_one(&writer);
    CU_ASSERT_EQUAL(shm_fixture_spare(&fixture, &writer), 0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fixture, true, &late), 0);
    real_source = late.source;
    late.source.open = open_deleted_segment;

    CU_ASSERT_EQUAL(shm_flush(&late, 1, in_ms(10000)), FLUSH_DONE);
    CU_ASSERT_EQUAL(shm_durable_offset(&late), 1);

    shm_partition_fini(&late);
    tear_down();
}

enum { FLUSHES = 300 };
static _Atomic uint32_t watched; /* flushes checked so far */

static void *
watch_the_lock(void *taken)
{
    for (uint32_t flush = 1; flush <= FLUSHES; flush++) {
        while (atomic_load(&writer.control->durable_seq) != flush)
            sched_yield();
        if (atomic_load(&writer.control->flush_lock) != 0)
            atomic_fetch_add((_Atomic int *)taken, 1);
        atomic_store(&watched, flush);
    }
    return NULL;
}

/*
 * A woken waiter must find the lock free, or records appended during the flush would not be
 * flushed.
 */
static void
test_woken_when_the_lock_is_free(void)
{
    set_up(0);
    pthread_t thread;
    _Atomic int taken = 0;
    atomic_store(&watched, 0);
    append_one(&writer);
    CU_ASSERT_EQUAL_FATAL(pthread_create(&thread, NULL, watch_the_lock, (void *)&taken), 0);

    for (uint32_t flush = 1; flush <= FLUSHES; flush++) {
        atomic_store(&writer.control->durable_offset, 0);
        CU_ASSERT_EQUAL(shm_flush(&writer, 1, in_ms(10000)), FLUSH_DONE);
        while (atomic_load(&watched) != flush)
            sched_yield();
    }
    pthread_join(thread, NULL);

    CU_ASSERT_EQUAL(taken, 0);
    tear_down();
}

/* Readers of durable records use the doorbell like all other readers. */
static void
test_flush_wakes_readers(void)
{
    set_up(0);
    append_one(&writer);
    atomic_store(&writer.doorbell->sleeping, 1);

    CU_ASSERT_EQUAL(shm_flush(&writer, 1, in_ms(10000)), FLUSH_DONE);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->wake_seq), 1);
    CU_ASSERT_EQUAL(atomic_load(&writer.doorbell->sleeping), 0);

    tear_down();
}

static void
test_memory_needs_no_flush(void)
{
    set_up(SHM_FLAG_MEMORY);
    append_one(&writer);
    CU_ASSERT_EQUAL(shm_flush(&writer, 1, 0), FLUSH_DONE);
    tear_down();
}

static void
test_flush_waits_for_lock_holder(void)
{
    set_up(0);
    append_one(&writer);
    atomic_store(&writer.control->flush_lock, 1); /* another thread holds the lock forever */
    atomic_store(&writer.control->flush_timeout_ms, FLUSH_TIMEOUT_MS_MAX);

    CU_ASSERT_EQUAL(shm_flush(&writer, 1, in_ms(30)), FLUSH_TIMED_OUT);

    atomic_store(&writer.control->durable_offset, 1);
    CU_ASSERT_EQUAL(shm_flush(&writer, 1, 0), FLUSH_DONE);

    tear_down();
}

/* The caller polls, so no single call lasts as long as the flush timeout. */
static void
test_stalled_holder_loses_the_lock(void)
{
    /* Both timeouts are out of range. */
    static const uint32_t timeouts[] = {0, UINT32_MAX};
    set_up(0);

    for (int i = 0; i < 2; i++) {
        append_one(&writer);
        atomic_store(&writer.control->flush_lock, 1);
        atomic_store(&writer.control->flush_timeout_ms, timeouts[i]);

        int rc = shm_flush(&writer, i + 1, 0);
        CU_ASSERT_EQUAL(rc, FLUSH_TIMED_OUT);
        for (int64_t end_ns = in_ms(10000); rc == FLUSH_TIMED_OUT && clock_mono_ns() < end_ns;)
            rc = shm_flush(&writer, i + 1, in_ms(5));

        CU_ASSERT_EQUAL(rc, FLUSH_DONE);
        CU_ASSERT_EQUAL(shm_durable_offset(&writer), i + 1);
        CU_ASSERT_EQUAL(atomic_load(&writer.control->flush_lock), 0);
    }

    tear_down();
}

static uint32_t timeout_during_flush_ms;

/* Simulates another thread that takes the lock over while the flush opens a segment. */
static int
open_during_takeover(
    void *context, int64_t seq, int64_t offset, struct shm_segment **segment, uint32_t *position)
{
    timeout_during_flush_ms = atomic_load(&writer.control->flush_timeout_ms);
    atomic_store(&writer.control->flush_lock, 2);
    atomic_fetch_add(&writer.control->flush_seq, 1);
    return real_source.open(context, seq, offset, segment, position);
}

static void
test_repeated_takeover(void)
{
    struct shm_partition late;
    set_up(0);
    append_one(&writer);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fixture, true, &late), 0);
    real_source = late.source;
    late.source.open = open_during_takeover;
    /* This flush takes the lock from the stalled thread 1, and then loses it to thread 2. */
    atomic_store(&writer.control->flush_lock, 1);

    CU_ASSERT_EQUAL(shm_flush(&late, 1, in_ms(10000)), FLUSH_DONE);
    CU_ASSERT_EQUAL(timeout_during_flush_ms, 2 * FLUSH_TIMEOUT_MS_MIN);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->flush_timeout_ms), 2 * FLUSH_TIMEOUT_MS_MIN);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->flush_lock), 2);

    shm_partition_fini(&late);
    tear_down();
}

static void
test_failed_flush_is_final(void)
{
    set_up(0);
    append_one(&writer);

    /* Simulate a disk failure: fdatasync() on a pipe fails with EINVAL. */
    int ends[2];
    CU_ASSERT_EQUAL_FATAL(pipe2(ends, O_CLOEXEC), 0);
    int file = writer.segments[0]->fd;
    writer.segments[0]->fd = ends[0];
    CU_ASSERT_EQUAL(shm_flush(&writer, 1, in_ms(10000)), -BUS_ERR_KAFKA_STORAGE_ERROR);
    writer.segments[0]->fd = file;

    /* The disk works again, but the kernel may have dropped the pages, so there is no retry. */
    CU_ASSERT_EQUAL(shm_flush(&writer, 1, in_ms(10000)), -BUS_ERR_KAFKA_STORAGE_ERROR);
    CU_ASSERT_EQUAL(shm_durable_offset(&writer), 0);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->state), SHM_STATE_OFFLINE);

    close(ends[0]);
    close(ends[1]);
    tear_down();
}

static void
test_flush_of_an_ended_generation(void)
{
    set_up(0);
    append_one(&writer);
    shm_fence(&writer, SHM_STATE_FENCED);

    CU_ASSERT_EQUAL(shm_flush(&writer, 1, in_ms(10000)), FLUSH_FENCED);
    tear_down();
}

enum { WRITERS = 4, ROUNDS = 50 };

static void *
append_and_flush(void *unused)
{
    (void)unused;
    struct shm_partition mapping;
    if (shm_fixture_map(&fixture, true, &mapping) < 0)
        return NULL;

    for (int i = 0; i < ROUNDS; i++) {
        struct shm_tail tail;
        append_one(&mapping);
        shm_partition_tail(&mapping, &tail);
        CU_ASSERT_EQUAL(shm_flush(&mapping, tail.end_offset, in_ms(10000)), FLUSH_DONE);
        CU_ASSERT(shm_durable_offset(&mapping) >= tail.end_offset);
    }

    shm_partition_fini(&mapping);
    return NULL;
}

static void
test_group_commit(void)
{
    set_up(0);

    pthread_t threads[WRITERS];
    for (int i = 0; i < WRITERS; i++)
        CU_ASSERT_EQUAL_FATAL(pthread_create(&threads[i], NULL, append_and_flush, NULL), 0);
    for (int i = 0; i < WRITERS; i++)
        pthread_join(threads[i], NULL);

    CU_ASSERT_EQUAL(shm_durable_offset(&writer), WRITERS * ROUNDS);
    tear_down();
}

static void *
append_later(void *unused)
{
    (void)unused;
    struct shm_partition mapping;
    if (shm_fixture_map(&fixture, true, &mapping) < 0)
        return NULL;

    append_one(&mapping);
    shm_partition_fini(&mapping);
    return NULL;
}

/* Sleeps on `count` partitions and a private word. Idle words stand in for all but the last. */
static void
wait_for_append(int count)
{
    struct wait_set set;
    static _Atomic uint32_t idle;
    struct shm_tail tail = {0};
    pthread_t thread;

    wait_init(&set);
    set.max_sleep_ms = INT_MAX; /* a timeout would hide a missing wakeup */
    for (int i = 0; i < count - 1; i++)
        CU_ASSERT(wait_add_word(&set, &idle));
    CU_ASSERT_FATAL(wait_add(&set, &writer));
    CU_ASSERT(wait_add_word(&set, &idle));

    wait_begin(&set);
    CU_ASSERT_EQUAL_FATAL(pthread_create(&thread, NULL, append_later, NULL), 0);
    wait_sleep(&set, INT64_MAX);
    pthread_join(thread, NULL);

    CU_ASSERT_NOT_EQUAL(atomic_load(&writer.control->wake_seq), set.entries[count - 1].seen);
    CU_ASSERT_EQUAL(shm_partition_tail(&writer, &tail), 0);
    CU_ASSERT_EQUAL(tail.end_offset, 1);
}

static void
test_sleeper_is_woken(void)
{
    set_up(0);
    wait_for_append(1);
    tear_down();
}

static void
test_sleep_on_many(void)
{
    set_up(0);
    wait_for_append(WAIT_WORDS_MAX);

    struct wait_set set;
    wait_init(&set);
    for (int i = 0; i < WAIT_WORDS_MAX; i++)
        CU_ASSERT(wait_add(&set, &writer));
    CU_ASSERT_FALSE(wait_add(&set, &writer));

    tear_down();
}

static void
test_no_sleeper_no_call(void)
{
    set_up(0);
    append_one(&writer);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->wake_seq), 0);

    atomic_store(&writer.doorbell->sleeping, 1);
    append_one(&writer);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->wake_seq), 1);
    CU_ASSERT_EQUAL(atomic_load(&writer.doorbell->sleeping), 0);

    tear_down();
}

static void
test_new_doorbell(void)
{
    struct shm_partition reader;
    struct wait_set set;
    set_up(0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fixture, false, &reader), 0);
    int fd = shm_doorbell_create();
    wait_init(&set);
    CU_ASSERT(wait_add(&set, &reader));
    wait_begin(&set);

    /* The reader has set its flag in the old doorbell, and must still be woken, once. */
    CU_ASSERT_EQUAL(shm_partition_replace_doorbell(&reader, dup(fd)), 0);
    CU_ASSERT_EQUAL(shm_partition_replace_doorbell(&writer, fd), 0);
    append_one(&writer);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->wake_seq), 1);
    append_one(&writer);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->wake_seq), 1);

    wait_begin(&set);
    CU_ASSERT_FALSE(set.must_poll);
    append_one(&writer);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->wake_seq), 2);

    shm_partition_fini(&reader);
    tear_down();
}

static void
test_empty_doorbell(void)
{
    set_up(0);
    CU_ASSERT_EQUAL(shm_partition_replace_doorbell(&writer, memfd_create("", MFD_CLOEXEC)), 0);

    append_one(&writer);
    append_one(&writer);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->wake_seq), 2);

    tear_down();
}

static const struct unit_case cases[] = {
    {"a flush raises the durable offset to the tail", test_flush_raises_the_durable_offset},
    {"the tail segment may be deleted during a flush", test_tail_deleted_during_flush},
    {"a flush covers segments that were rolled", test_flush_covers_rolled_segments},
    {"a mapping releases closed segments once they are flushed",
        test_mapping_releases_flushed_segments},
    {"a flush covers segments without a slot", test_flush_covers_segments_without_a_slot},
    {"a flush waits for the directory of a new log", test_flush_waits_for_a_new_directory},
    {"a flush beyond the end is rejected", test_flush_beyond_the_end},
    {"a flush does not wait for writers that never append", test_flush_ignores_bad_estimate},
    {"a flush does not count if the generation ends during it", test_end_during_a_flush},
    {"waiters are woken after the lock is released", test_woken_when_the_lock_is_free},
    {"a flush wakes readers of durable records", test_flush_wakes_readers},
    {"a thread that holds another lock can flush", test_flush_under_another_lock},
    {"a memory topic needs no flush", test_memory_needs_no_flush},
    {"a waiter times out at its deadline", test_flush_waits_for_lock_holder},
    {"a stalled holder loses the flush lock", test_stalled_holder_loses_the_lock},
    {"a takeover doubles the timeout, and the old holder changes nothing", test_repeated_takeover},
    {"a failed flush is final", test_failed_flush_is_final},
    {"a flush of an ended generation gives FLUSH_FENCED", test_flush_of_an_ended_generation},
    {"concurrent writers all reach durability", test_group_commit},
    {"an append wakes a sleeping reader", test_sleeper_is_woken},
    {"one wait covers many partitions", test_sleep_on_many},
    {"no wakeup is sent if no reader is sleeping", test_no_sleeper_no_call},
    {"wakeups work with a new doorbell", test_new_doorbell},
    {"a writer without a shared doorbell always wakes", test_empty_doorbell},
    {NULL, NULL},
};

void
register_flush(void)
{
    unit_register("flush", cases);
}
