/* SPDX-License-Identifier: Apache-2.0
 * Tests of the two write paths, memcpy() and pwritev(), and of zero-filling.
 */
#include "base/clock.h"
#include "base/err.h"
#include "lib/shm_fixture.h"
#include "record/batch.h"
#include "record/builder.h"
#include "shm/append.h"
#include "shm/cursor.h"
#include "shm/lock.h"
#include "shm/window.h"
#include "shm/zero_fill.h"
#include "unit/fixture/write_spy.h"
#include "unit/unit.h"

#include <errno.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

enum { SEGMENT_BYTES = 256 * 1024, LARGE_BYTES = 40000, PAGE_BYTES = 4096 };

static struct shm_fixture fixture;
static struct shm_partition writer, reader;
static struct cursor cursor;

static int64_t
in_ms(int64_t ms)
{
    return clock_mono_ns() + ms * 1000000;
}

static void
set_up(uint32_t flags)
{
    struct shm_fixture_options options = {
        .flags = flags, .segment_bytes = SEGMENT_BYTES, .max_message_bytes = SEGMENT_BYTES};
    write_spy = (struct write_spy){0};
    CU_ASSERT_EQUAL_FATAL(shm_fixture_init(&fixture, &options), 0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fixture, true, &writer), 0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fixture, false, &reader), 0);
    cursor_init(&cursor, &reader, 0, CURSOR_UNCOMMITTED);
}

static void
tear_down(void)
{
    cursor_fini(&cursor);
    shm_partition_fini(&reader);
    shm_partition_fini(&writer);
    shm_fixture_fini(&fixture);
}

/* Appends one record whose value is `size` copies of `letter`. */
static int
append(char letter, size_t size, bool flush, struct append_result *result)
{
    static char value[SEGMENT_BYTES];
    struct batch_builder builder;
    struct builder_options options = {.producer_id = -1, .producer_epoch = -1, .base_sequence = -1};
    struct builder_record record = {
        .ts = 7, .key_bytes = -1, .value = value, .value_bytes = (int32_t)size};
    struct append_batch batch = {.offset_count = 1, .flush = flush};

    memset(value, letter, size);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, SEGMENT_BYTES, SEGMENT_BYTES), 0);
    builder_reset(&builder, &options);
    CU_ASSERT_EQUAL(builder_append(&builder, &record), 0);
    CU_ASSERT_EQUAL(builder_finish(&builder, &batch.bytes, &batch.size_bytes), 0);

    int rc = shm_append(&writer, &batch, in_ms(10000), result);
    builder_fini(&builder);
    return rc;
}

/* Expects the next batch to be one record at `offset` with `size` copies of `letter`. */
static void
expect(int64_t offset, char letter, size_t size)
{
    const uint8_t *bytes;
    struct batch_header header;
    struct batch_iter iter;
    struct record record = {0};
    CU_ASSERT_EQUAL_FATAL(cursor_next(&cursor, &bytes, &header), CURSOR_BATCH);
    CU_ASSERT_EQUAL(header.base_offset, offset);
    CU_ASSERT(batch_crc_ok(bytes, batch_bytes(&header)));

    CU_ASSERT_EQUAL_FATAL(batch_iter_init(&iter, bytes, batch_bytes(&header), &header, NULL, 0), 0);
    CU_ASSERT_EQUAL_FATAL(batch_iter_next(&iter, &record), 1);
    CU_ASSERT_EQUAL_FATAL(record.value_bytes, (int32_t)size);
    const uint8_t *value = record.value;
    CU_ASSERT_EQUAL(value[0], letter);
    CU_ASSERT_EQUAL(memcmp(value, value + 1, size - 1), 0);
}

static void
test_write_paths(void)
{
    struct append_result result;
    set_up(SHM_FLAG_FLUSH_ON_ACK);

    CU_ASSERT_EQUAL(append('a', 10, false, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(write_spy.count, 0);
    CU_ASSERT_EQUAL(append('b', 10, true, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(write_spy.count, 1);
    CU_ASSERT_EQUAL(append('c', LARGE_BYTES, false, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(write_spy.count, 2);
    CU_ASSERT_EQUAL(append('d', 10, false, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(write_spy.count, 2);
    CU_ASSERT_EQUAL(result.base_offset, 3);

    expect(0, 'a', 10);
    expect(1, 'b', 10);
    expect(2, 'c', LARGE_BYTES);
    expect(3, 'd', 10);

    tear_down();
}

static void
test_no_flush_no_write(void)
{
    struct append_result result;
    set_up(0);
    CU_ASSERT_EQUAL(append('a', 10, true, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(write_spy.count, 0);
    tear_down();

    set_up(SHM_FLAG_FLUSH_ON_ACK | SHM_FLAG_MEMORY);
    CU_ASSERT_EQUAL(append('a', 10, true, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(write_spy.count, 0);
    tear_down();
}

static void
test_log_append_time(void)
{
    const uint8_t *bytes;
    struct batch_header header;
    struct append_result result;
    set_up(SHM_FLAG_FLUSH_ON_ACK | SHM_FLAG_LOG_APPEND_TIME);

    for (int i = 0; i < 2; i++) {
        int64_t before_ms = clock_wall_ms();
        CU_ASSERT_EQUAL(append('a', i == 0 ? 10 : LARGE_BYTES, true, &result), APPEND_DONE);
        CU_ASSERT_EQUAL(write_spy.count, i + 1);
        CU_ASSERT(result.log_append_time_ms >= before_ms);

        CU_ASSERT_EQUAL_FATAL(cursor_next(&cursor, &bytes, &header), CURSOR_BATCH);
        CU_ASSERT_EQUAL(header.max_timestamp, result.log_append_time_ms);
        CU_ASSERT(header.attributes & BATCH_ATTR_LOG_APPEND);
        CU_ASSERT(batch_crc_ok(bytes, batch_bytes(&header)));
    }

    tear_down();
}

static void
test_failed_write(void)
{
    struct append_result result;
    const uint8_t *bytes;
    struct batch_header header;
    set_up(SHM_FLAG_FLUSH_ON_ACK);

    write_spy.errnum = EIO;
    CU_ASSERT(append('a', 10, true, &result) < 0);
    write_spy.errnum = ENOSPC;
    CU_ASSERT_EQUAL(append('a', 10, true, &result), -BUS_ERR_DISK_FULL);

    write_spy.errnum = 0;
    write_spy.short_by = 1;
    CU_ASSERT_EQUAL(append('a', 10, true, &result), -BUS_ERR_DISK_FULL);
    write_spy.short_by = 0;

    CU_ASSERT_EQUAL(cursor_next(&cursor, &bytes, &header), CURSOR_EMPTY);
    CU_ASSERT_EQUAL(append('b', 10, true, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(result.base_offset, 0);
    expect(0, 'b', 10);

    tear_down();
}

/* Writing beyond RLIMIT_FSIZE would kill the process with SIGXFSZ. */
static void
test_limit_on_file_sizes(void)
{
    struct append_result result;
    struct rlimit old, small = {.rlim_cur = PAGE_BYTES};
    set_up(SHM_FLAG_FLUSH_ON_ACK);

    shm_partition_fini(&writer);
    CU_ASSERT_EQUAL_FATAL(getrlimit(RLIMIT_FSIZE, &old), 0);
    small.rlim_max = old.rlim_max;
    CU_ASSERT_EQUAL_FATAL(setrlimit(RLIMIT_FSIZE, &small), 0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fixture, true, &writer), 0);

    CU_ASSERT_EQUAL(append('a', LARGE_BYTES, true, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(setrlimit(RLIMIT_FSIZE, &old), 0);

    CU_ASSERT_EQUAL(write_spy.count, 0);
    expect(0, 'a', LARGE_BYTES);

    tear_down();
}

static void
test_zero_fill_preserves_records(void)
{
    struct append_result result;
    struct shm_tail tail;
    set_up(0);
    CU_ASSERT_EQUAL(append('a', 10, false, &result), APPEND_DONE);
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&writer, &tail), 0);
    uint8_t *bytes = writer.segments[0]->bytes;
    memset(bytes + PAGE_BYTES, 'x', 3 * PAGE_BYTES);

    struct zero_fill_range range = {.until = 3 * PAGE_BYTES, .fd = writer.segments[0]->fd};
    CU_ASSERT_EQUAL(shm_zero_fill(&writer, &range, in_ms(10000)), ZERO_FILL_DONE);
    for (size_t i = tail.position; i < range.until; i++)
        CU_ASSERT_EQUAL_FATAL(bytes[i], 0);
    CU_ASSERT_EQUAL(bytes[range.until], 'x');

    range.from = range.until + PAGE_BYTES / 2; /* a separate range, after a gap */
    range.until = 4 * PAGE_BYTES;
    CU_ASSERT_EQUAL(shm_zero_fill(&writer, &range, in_ms(10000)), ZERO_FILL_DONE);
    CU_ASSERT_EQUAL(bytes[range.from - 1], 'x');
    CU_ASSERT_EQUAL(bytes[range.from], 0);

    expect(0, 'a', 10);
    tear_down();
}

static void
test_zero_fill_skipped(void)
{
    set_up(0);
    struct shm_segment *segment;
    CU_ASSERT_EQUAL_FATAL(shm_partition_segment(&writer, 0, &segment), 0);
    struct zero_fill_range range = {.until = PAGE_BYTES, .fd = segment->fd};
    struct zero_fill_range other = range, beyond = range;
    other.seq = 1;
    beyond.until = SEGMENT_BYTES + 1;

    CU_ASSERT_EQUAL(shm_zero_fill(&writer, &other, in_ms(10000)), ZERO_FILL_SKIPPED);
    CU_ASSERT_EQUAL(shm_zero_fill(&writer, &beyond, in_ms(10000)), ZERO_FILL_SKIPPED);

    CU_ASSERT_EQUAL(shm_lock(&writer.control->append_lock, in_ms(10000)), SHM_LOCK_TAKEN);
    CU_ASSERT_EQUAL(shm_zero_fill(&writer, &range, in_ms(1)), ZERO_FILL_SKIPPED);
    shm_unlock(&writer.control->append_lock);
    CU_ASSERT_EQUAL(shm_zero_fill(&writer, &range, in_ms(10000)), ZERO_FILL_DONE);

    range.fd = -1;
    CU_ASSERT(shm_zero_fill(&writer, &range, in_ms(10000)) < 0);
    CU_ASSERT_EQUAL(atomic_load(&writer.control->append_lock), 0);

    tear_down();
}

enum { STEP_BYTES = 64 * 1024, SMALL_BYTES = 1000 };

/* Appends one record, and fills the remainder of the segment with 'x'. Returns the segment. */
static struct shm_segment *
set_up_fast_writer(uint32_t flags)
{
    struct append_result result;
    set_up(flags);
    shm_zeros_have_stalled = false;
    atomic_store(&writer.control->prealloc_trigger, SEGMENT_BYTES);
    CU_ASSERT_EQUAL(append('a', SMALL_BYTES, false, &result), APPEND_DONE);

    struct shm_segment *segment = writer.segments[0];
    segment->fast = true;
    segment->is_on_btrfs = false;
    memset(segment->bytes + PAGE_BYTES, 'x', SEGMENT_BYTES - PAGE_BYTES);
    return segment;
}

/* Appends small records until the log ends after `position`. Returns their number in all. */
static int64_t
append_past(size_t position)
{
    struct append_result result;
    struct shm_tail tail;
    do {
        CU_ASSERT_EQUAL_FATAL(append('a', SMALL_BYTES, false, &result), APPEND_DONE);
        CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&writer, &tail), 0);
    } while (tail.position <= position);
    return tail.end_offset;
}

static void
test_steps(void)
{
    struct shm_window window;
    struct shm_segment *segment = set_up_fast_writer(0);

    /* Neither the first step nor the one that ends at the limit gets zeros. */
    int64_t count = 0;
    for (size_t step = 0; step < 4; step++) {
        size_t end = (step + 1) * STEP_BYTES;
        append_past(step * STEP_BYTES);
        CU_ASSERT_EQUAL(segment->bytes[end - 1], step == 1 || step == 2 ? 0 : 'x');
        CU_ASSERT(end == SEGMENT_BYTES || segment->bytes[end] == 'x');

        /* The short path must not enter the next step, and no prefault may dirty it. */
        count = append_past(end - 4 * SMALL_BYTES);
        CU_ASSERT(shm_window_open(&writer, false, &window));
        CU_ASSERT_EQUAL(window.end, end);
        CU_ASSERT_EQUAL(segment->populated, end);
    }

    for (int64_t offset = 0; offset < count; offset++)
        expect(offset, 'a', SMALL_BYTES);
    CU_ASSERT_EQUAL(write_spy.count, 0);
    tear_down();
}

static void
test_no_zeros_during_preallocation(void)
{
    struct shm_segment *segment = set_up_fast_writer(0);
    atomic_store(&writer.control->prealloc_trigger, STEP_BYTES / 2);
    append_past(STEP_BYTES);
    CU_ASSERT_EQUAL(segment->bytes[2 * STEP_BYTES - 1], 'x');

    atomic_store(&writer.control->prealloc_trigger, SEGMENT_BYTES);
    append_past(2 * STEP_BYTES);
    CU_ASSERT_EQUAL(segment->bytes[3 * STEP_BYTES - 1], 0);
    tear_down();
}

/* Ends the shm generation while a record of `size` is appended at the end of the first step. */
static bool
stalls_after_eviction(size_t size)
{
    static const _Atomic uint32_t ended = UINT32_MAX;
    struct append_result result;
    set_up_fast_writer(0);
    append_past(STEP_BYTES - 4 * SMALL_BYTES);

    writer.ended_generation = &ended;
    CU_ASSERT_EQUAL(append('a', size, false, &result), APPEND_IN_DOUBT);
    tear_down();
    return shm_zeros_have_stalled;
}

static void
test_no_zeros_after_eviction(void)
{
    CU_ASSERT_FALSE(stalls_after_eviction(SMALL_BYTES));
    CU_ASSERT(stalls_after_eviction(8 * SMALL_BYTES));

    struct shm_segment *segment = set_up_fast_writer(0);
    shm_zeros_have_stalled = true;
    append_past(STEP_BYTES);
    CU_ASSERT_EQUAL(segment->bytes[2 * STEP_BYTES - 1], 'x');
    CU_ASSERT_EQUAL(segment->advice, MADV_NORMAL);

    shm_zeros_have_stalled = false;
    tear_down();
}

static void
test_loan_reads_ahead(void)
{
    struct append_loan loan;
    struct shm_segment *segment = set_up_fast_writer(0);
    CU_ASSERT_EQUAL(segment->advice, MADV_RANDOM);

    CU_ASSERT_EQUAL_FATAL(shm_loan_begin(&writer, LARGE_BYTES, in_ms(10000), &loan), APPEND_DONE);
    CU_ASSERT_EQUAL(segment->advice, MADV_NORMAL);
    shm_loan_abort(&writer, &loan);
    tear_down();
}

static void
test_reader_prefaults_only_memory(void)
{
    const uint8_t *bytes;
    struct batch_header header;

    for (int in_memory = 0; in_memory < 2; in_memory++) {
        set_up_fast_writer(in_memory ? SHM_FLAG_MEMORY : 0);
        int64_t count = append_past(2 * STEP_BYTES - 4 * SMALL_BYTES);
        for (int64_t offset = 0; offset < count; offset++)
            expect(offset, 'a', SMALL_BYTES);

        CU_ASSERT_EQUAL(cursor_next(&cursor, &bytes, &header), CURSOR_EMPTY);
        CU_ASSERT_EQUAL(cursor.segment->populated > 2 * STEP_BYTES, in_memory);
        tear_down();
    }
}

static const struct unit_case cases[] = {
    {"large batches and batches to be flushed use pwritev", test_write_paths},
    {"pwritev is not used for a topic that is not flushed", test_no_flush_no_write},
    {"LogAppendTime is also stamped with pwritev", test_log_append_time},
    {"a write that fails publishes nothing", test_failed_write},
    {"a file size limit does not kill the writer", test_limit_on_file_sizes},
    {"zero-filling preserves appended records", test_zero_fill_preserves_records},
    {"zero-filling needs the active segment, the lock and preallocated space",
        test_zero_fill_skipped},
    {"a writer on disk creates its pages one step at a time", test_steps},
    {"no zeros are written while busd may be extending the file",
        test_no_zeros_during_preallocation},
    {"a writer that was evicted while it wrote zeros writes no more", test_no_zeros_after_eviction},
    {"a loan turns the read-ahead on again", test_loan_reads_ahead},
    {"a reader prefaults past the tail only in memory", test_reader_prefaults_only_memory},
    {NULL, NULL},
};

void
register_append_write(void)
{
    unit_register("append_write", cases);
}
