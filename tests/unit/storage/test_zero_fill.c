/* SPDX-License-Identifier: Apache-2.0
 * Tests of which logs are zero-filled ahead of their tail, and how far.
 */
#include "base/clock.h"
#include "shm/control.h"
#include "storage/log/log_internal.h"
#include "storage/log/preallocate.h"
#include "storage/log/preallocate_private.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/storage_client.h"
#include "unit/unit.h"

#include <signal.h>
#include <stdatomic.h>
#include <sys/resource.h>

enum {
    SEGMENT_BYTES = 16 * 1024 * 1024,
    MARK = 64 * 1024, /* position of a garbage byte past the tail */
    SAMPLE_S = 1000,
    FREQUENT = 100, /* flushes per second */
};

static const char segment_name[] = "00000000000000000000.log";

static struct storage_fixture fixture;

static void
set_up(uint32_t flags)
{
    fixture_init(&fixture);
    fixture.options.segment_bytes = fixture.options.preallocate_bytes = SEGMENT_BYTES;
    fixture.options.max_message_bytes = 1024 * 1024;
    fixture.options.flags = flags;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT(fixture_append(&fixture, 1, 10, 1) >= 0);

    WITH_LOCK(&fixture.log->maintenance_lock,
        CU_ASSERT_EQUAL_FATAL(prealloc_extend(fixture.log, SEGMENT_BYTES / 2), 0));
    fixture_maintain(&fixture);

    /* The garbage byte disappears if the log is zero-filled. */
    fixture_corrupt(&fixture, segment_name, MARK, 1);
    CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, segment_name, MARK), MARK);
}

static bool
maintain_once(void)
{
    bool more;
    CU_ASSERT_EQUAL(log_maintain(fixture.log, &more), 0);
    return more;
}

/* Appends a record and pretends that the log was flushed `times` in the last second. */
static void
append_and_flush(uint32_t times)
{
    struct shm_control *control = &fixture.log->generation->mapping.control[0];
    CU_ASSERT(fixture_append(&fixture, 1, 10, 1) >= 0);
    fixture.log->prealloc->zero_fill.flush_seq = atomic_fetch_add(&control->flush_seq, times);
    fixture.log->prealloc->zero_fill.flush_seq_ns = clock_mono_ns() - INT64_C(1000000000);
}

static void
test_flushed_log(void)
{
    set_up(SHM_FLAG_FLUSH_ON_ACK);
    append_and_flush(FREQUENT);

    maintain_once();
    CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, segment_name, MARK), -1);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);

    fixture_fini(&fixture);
}

/* The next flush writes the zeros, so their amount is a producer's delay. */
static void
test_distance(void)
{
    static const struct {
        int64_t bytes_per_s, until;
        bool needs_early_pass;
    } rates[] = {
        {1000, 128 * 1024, false}, {100 * 1024, 256 * 1024, false}, {100 << 20, 512 * 1024, true}};

    for (size_t i = 0; i < sizeof rates / sizeof rates[0]; i++) {
        set_up(SHM_FLAG_FLUSH_ON_ACK);
        fixture_corrupt(&fixture, segment_name, rates[i].until - 1, 2);

        /* The sample is so long that the duration of the test does not change its result. */
        struct zero_fill_state *fill = &fixture.log->prealloc->zero_fill;
        append_and_flush(10000 * SAMPLE_S);
        fill->flush_seq_ns = clock_mono_ns() - SAMPLE_S * INT64_C(1000000000);
        fill->appended_bytes = rates[i].bytes_per_s * SAMPLE_S;

        CU_ASSERT_FALSE(maintain_once()); /* or a shutdown would wait for the writers */
        CU_ASSERT_EQUAL(
            log_manager_take_zero_fill_request(fixture.manager), rates[i].needs_early_pass);
        CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, segment_name, MARK), rates[i].until);
        fixture_fini(&fixture);
    }
}

static void
test_slow_log(void)
{
    set_up(SHM_FLAG_FLUSH_ON_ACK);
    CU_ASSERT(fixture_append(&fixture, 1, 10, 1) >= 0);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, segment_name, MARK), MARK);

    fixture_fini(&fixture);
}

/* Filling would make the disk write everything twice. */
static void
test_large_flushes(void)
{
    set_up(SHM_FLAG_FLUSH_ON_ACK);
    append_and_flush(FREQUENT);
    fixture.log->prealloc->zero_fill.appended_bytes = FREQUENT * INT64_C(1000000);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, segment_name, MARK), MARK);

    fixture_fini(&fixture);
}

/* This is the rate of busd's own background flush. */
static void
test_rarely_flushed_log(void)
{
    set_up(SHM_FLAG_FLUSH_ON_ACK);
    append_and_flush(1);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, segment_name, MARK), MARK);

    fixture_fini(&fixture);
}

static void
test_log_that_does_not_flush(void)
{
    set_up(0);
    append_and_flush(FREQUENT);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, segment_name, MARK), MARK);

    fixture_fini(&fixture);
}

/* The rest of the maintenance pass continues. */
static void
test_failure_is_harmless(void)
{
    struct rlimit old, small = {.rlim_cur = MARK / 2};
    set_up(SHM_FLAG_FLUSH_ON_ACK);
    append_and_flush(FREQUENT);

    CU_ASSERT_EQUAL_FATAL(getrlimit(RLIMIT_FSIZE, &old), 0);
    small.rlim_max = old.rlim_max;
    void (*handler)(int) = signal(SIGXFSZ, SIG_IGN);
    CU_ASSERT_EQUAL_FATAL(setrlimit(RLIMIT_FSIZE, &small), 0);
    maintain_once();
    CU_ASSERT_EQUAL(setrlimit(RLIMIT_FSIZE, &old), 0);
    signal(SIGXFSZ, handler);

    CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, segment_name, MARK), MARK);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);

    fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"a frequently flushed log is filled", test_flushed_log},
    {"the distance follows the rate of the log, up to a limit", test_distance},
    {"a slowly growing log is not filled", test_slow_log},
    {"a log with large flushes is not filled", test_large_flushes},
    {"a rarely flushed log is not filled", test_rarely_flushed_log},
    {"a log without flush on acknowledgement is not filled", test_log_that_does_not_flush},
    {"a failed fill is harmless", test_failure_is_harmless},
    {NULL, NULL},
};

void
register_zero_fill(void)
{
    unit_register("zero_fill", cases);
}
