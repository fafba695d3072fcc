/* SPDX-License-Identifier: Apache-2.0
 * Tests that slices of many small batches end at the right place, although most of their data is
 * not read.
 */
#include "base/bytes.h"
#include "base/clock.h"
#include "storage/segment/index.h"
#include "unit/fixture/storage.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    BATCHES = 2000, /* one record each */
    VALUE_BYTES = 400,
    SEGMENT_BYTES = 2 << 20,
    FEW_BYTES = 16 * 1024, /* one index interval at each end, plus some slack */
};

static const char first_log[] = "00000000000000000000.log";
static struct storage_fixture fixture;
static int64_t size; /* of each batch */

static void
append(int batches)
{
    for (int i = 0; i < batches; i++)
        CU_ASSERT_FATAL(fixture_append(&fixture, 1, VALUE_BYTES, 1) >= 0);
}

static void
set_up(void)
{
    size_t bytes;
    free(fixture_batch(1, VALUE_BYTES, 1, &bytes));
    size = (int64_t)bytes;

    fixture_init(&fixture);
    fixture.options.segment_bytes = SEGMENT_BYTES;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    append(BATCHES);
}

/** Checks that a read returns the batches up to offset `end`. Returns the bytes read from disk. */
static int64_t
expect_slice(struct log_read_options options, int64_t end)
{
    struct log_slice slice;
    fixture_disk.bytes_read = 0;
    CU_ASSERT_EQUAL(log_read(fixture.log, &options, &slice), LOG_READ_OK);

    CU_ASSERT_EQUAL(slice.position, options.offset * size);
    CU_ASSERT_EQUAL((int64_t)slice.bytes, (end - options.offset) * size);
    CU_ASSERT_EQUAL(slice.next_offset, end);
    log_slice_release(&slice);
    return fixture_disk.bytes_read;
}

static struct log_read_options
read_options(int64_t offset, int64_t bytes)
{
    return (struct log_read_options){.offset = offset, .max_bytes = (size_t)bytes};
}

static void
test_to_the_end(void)
{
    set_up();
    CU_ASSERT(expect_slice(read_options(0, BATCHES * size), BATCHES) < FEW_BYTES);
    expect_slice(read_options(0, BATCHES * size - 1), BATCHES - 1);

    append(100);
    CU_ASSERT(expect_slice(read_options(BATCHES, INT64_MAX), BATCHES + 100) < FEW_BYTES);

    fixture_fini(&fixture);
}

static void
test_closed_segment(void)
{
    set_up();
    int64_t per_segment = SEGMENT_BYTES / size;
    append((int)per_segment);

    CU_ASSERT(expect_slice(read_options(0, INT64_MAX), per_segment) < FEW_BYTES);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, per_segment), BATCHES + per_segment);

    fixture_fini(&fixture);
}

/* The pass that indexes the log also forgets which batches were verified. */
static void
index_and_verify(int64_t end_offset)
{
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), end_offset);
}

static void
test_max_bytes(void)
{
    set_up();
    index_and_verify(BATCHES);

    for (int64_t count = 1000; count < 1020; count++) {
        CU_ASSERT(expect_slice(read_options(77, count * size - 1), 77 + count - 1) < FEW_BYTES);
        CU_ASSERT(expect_slice(read_options(77, count * size), 77 + count) < FEW_BYTES);
        CU_ASSERT(expect_slice(read_options(77, count * size + 1), 77 + count) < FEW_BYTES);
    }

    fixture_fini(&fixture);
}

static const struct log_read_options durable = {
    .max_bytes = SIZE_MAX, .isolation = LOG_READ_DURABLE};

static void
set_up_partly_durable(void)
{
    set_up();
    int64_t deadline_ns = clock_mono_ns() + 60 * INT64_C(1000000000);
    CU_ASSERT_EQUAL(log_flush(fixture.log, BATCHES, deadline_ns), LOG_FLUSHED);
    append(500);
    index_and_verify(BATCHES + 500);
}

static void
test_bound(void)
{
    set_up_partly_durable();
    CU_ASSERT(expect_slice(durable, BATCHES) < FEW_BYTES);
    fixture_fini(&fixture);
}

static void
test_unverified(void)
{
    set_up();
    fixture_maintain(&fixture);
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_corrupt(&fixture, first_log, 1500 * size + 200, 4);

    CU_ASSERT(expect_slice(read_options(0, 1000 * size), 1000) >= 1000 * size);
    expect_slice(read_options(1501, INT64_MAX), BATCHES);
    expect_slice(read_options(0, INT64_MAX), 1500);
    CU_ASSERT(expect_slice(read_options(0, 1400 * size), 1400) < FEW_BYTES);

    fixture_fini(&fixture);
}

/** Adds `bytes` to the position of every index entry. */
static void
shift_index(int64_t bytes)
{
    uint8_t entry[INDEX_ENTRY_BYTES];
    int fd = open(fixture_path(&fixture, "00000000000000000000.index"), O_RDWR);
    CU_ASSERT_FATAL(fd >= 0);
    for (off_t at = 0; pread(fd, entry, sizeof entry, at) > 0; at += INDEX_ENTRY_BYTES) {
        bytes_put_i32(entry + 4, bytes_get_i32(entry + 4) + (int32_t)bytes);
        CU_ASSERT_EQUAL(pwrite(fd, entry, sizeof entry, at), INDEX_ENTRY_BYTES);
    }
    close(fd);
}

static void
test_wrong_index(void)
{
    set_up_partly_durable();
    shift_index(1);
    expect_slice(read_options(0, 1000 * size), 1000);

    /* Now the entries point to real but later batches, some of them beyond the read limit. */
    shift_index(100 * size - 1);
    expect_slice(durable, BATCHES);

    fixture_fini(&fixture);
}

static void
test_truncated_file(void)
{
    struct log_slice slice;
    struct log_read_options all = read_options(0, INT64_MAX);
    set_up();
    index_and_verify(BATCHES);

    CU_ASSERT_EQUAL(truncate(fixture_path(&fixture, first_log), 1000 * size), 0);
    CU_ASSERT_EQUAL(log_read(fixture.log, &all, &slice), LOG_READ_OK);
    CU_ASSERT(slice.bytes > 0 && (int64_t)slice.bytes <= 1000 * size);

    log_slice_release(&slice);
    fixture_fini(&fixture);
}

/* As a worker does that takes one job at a time. */
static void
test_offsets_of_one_batch(void)
{
    enum { RECORDS = 100, HEADER_READ_BYTES = 512 };
    set_up();
    CU_ASSERT_EQUAL(fixture_append(&fixture, RECORDS, VALUE_BYTES, 1), BATCHES);
    append(1);

    for (int i = 0; i < RECORDS; i++) {
        struct log_read_options options = {.offset = BATCHES + i, .at_least_one = true};
        struct log_slice slice;
        fixture_disk.bytes_read = 0;
        CU_ASSERT_EQUAL(log_read(fixture.log, &options, &slice), LOG_READ_OK);
        CU_ASSERT_EQUAL(slice.position, BATCHES * size);
        CU_ASSERT_EQUAL(slice.next_offset, BATCHES + RECORDS);
        CU_ASSERT(i == 0 || fixture_disk.bytes_read <= HEADER_READ_BYTES);
        log_slice_release(&slice);
    }

    expect_slice(read_options(BATCHES - 1, size), BATCHES);
    fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"a read to the end of the log needs no index", test_to_the_end},
    {"a slice ends at the end of a closed segment", test_closed_segment},
    {"a slice respects max_bytes", test_max_bytes},
    {"a slice respects the isolation level", test_bound},
    {"unverified batches are never skipped", test_unverified},
    {"a wrong index is not trusted", test_wrong_index},
    {"a slice does not extend past the end of a truncated file", test_truncated_file},
    {"the other offsets of a batch need no index", test_offsets_of_one_batch},
    {NULL, NULL},
};

void
register_read(void)
{
    unit_register("read", cases);
}
