/* SPDX-License-Identifier: Apache-2.0
 * Runs maintenance, flusher, cleaner, writer and reader on one log in separate threads, as busd
 * does. These tests are mainly for ThreadSanitizer.
 */
#include "base/err.h"
#include "record/builder.h"
#include "shm/append.h"
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <pthread.h>
#include <sched.h>
#include <stdio.h>

enum {
    BATCHES = 1500,
    RECORDS = 8,
    KEYS = 60,
};

static struct cleaner_fixture fixture;
static atomic_bool stop;

static void *
maintenance_thread(void *context)
{
    (void)context;
    while (!atomic_load(&stop)) {
        log_manager_maintain(fixture.storage.manager, true);
        sched_yield();
    }
    return NULL;
}

static void *
flusher_thread(void *context)
{
    (void)context;
    while (!atomic_load(&stop)) {
        log_manager_flush(fixture.storage.manager);
        sched_yield();
    }
    return NULL;
}

static void *
cleaner_thread(void *context)
{
    (void)context;
    while (!atomic_load(&stop)) {
        log_manager_compact(fixture.storage.manager);
        sched_yield();
    }
    return NULL;
}

/* Requests compaction and polls its status. */
static void *
status_thread(void *context)
{
    struct log_compaction_status status;
    struct log_bounds bounds;
    (void)context;
    while (!atomic_load(&stop)) {
        (void)log_request_compaction(fixture.storage.log);
        log_compaction_status(fixture.storage.log, &status);
        (void)log_bounds(fixture.storage.log, &bounds);
        sched_yield();
    }
    return NULL;
}

/* Reads the whole log. Returns the offset after the last batch, or -1 on an error. */
static int64_t
read_log(int64_t *records)
{
    struct log_bounds bounds;
    struct log_read_options options = {
        .max_bytes = 1 << 16, .isolation = LOG_READ_END, .at_least_one = true};
    *records = 0;
    if (log_bounds(fixture.storage.log, &bounds) < 0)
        return -1;

    for (options.offset = bounds.start_offset; options.offset < bounds.end_offset;) {
        struct log_slice slice;
        struct batch_header header;
        struct buf bytes;
        if (log_read(fixture.storage.log, &options, &slice) < 0)
            return -1;

        buf_init(&bytes);
        bool ok = log_slice_copy(&slice, &bytes) == 0 && bytes.length > 0;
        for (size_t at = 0; ok && at < bytes.length; at += batch_bytes(&header)) {
            ok = batch_header_read(bytes.data + at, bytes.length - at, &header) == BATCH_OK &&
                 batch_crc_ok(bytes.data + at, batch_bytes(&header)) &&
                 batch_next_offset(&header) > options.offset;
            *records += ok ? header.count : 0;
            if (ok)
                options.offset = batch_next_offset(&header);
            else
                break;
        }

        buf_fini(&bytes);
        log_slice_release(&slice);
        if (!ok)
            return -1;
    }
    return options.offset;
}

static void *
reader_thread(void *context)
{
    int *failures = context;
    while (!atomic_load(&stop)) {
        int64_t records;
        *failures += read_log(&records) < 0;
    }
    return NULL;
}

static void
append(struct batch_builder *builder, int number)
{
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    struct append_result result;
    const void *bytes;
    size_t size;
    int rc;

    builder_reset(builder, &options);
    for (int i = 0; i < RECORDS; i++) {
        char key[16];
        int n = snprintf(key, sizeof key, "k%d", (number * RECORDS + i) % KEYS);
        struct builder_record record = {.key = key,
            .key_bytes = n,
            .value = "a value of some length, so that segments fill",
            .value_bytes = 45,
            .ts = fixture.now_ms};
        CU_ASSERT_EQUAL_FATAL(builder_append(builder, &record), BUILDER_OK);
    }

    CU_ASSERT_EQUAL_FATAL(builder_finish(builder, &bytes, &size), 0);
    struct append_batch one = {.bytes = bytes, .size_bytes = size, .offset_count = RECORDS};
    while ((rc = log_append(fixture.storage.log, &one, 1000, &result)) == LOG_APPEND_BUSY)
        sched_yield();
    CU_ASSERT_EQUAL_FATAL(rc, LOG_APPENDED);
}

static void
test_all_at_once(void)
{
    void *(*const workers[])(void *) = {
        maintenance_thread, flusher_thread, cleaner_thread, status_thread, reader_thread};
    enum { WORKERS = sizeof workers / sizeof workers[0] };
    pthread_t threads[WORKERS];
    struct batch_builder builder;
    struct log_compaction_status status;
    int64_t records;
    int failures = 0;

    cleaner_fixture_init(&fixture, 1);
    fixture.config.cleaner_enabled = true;
    log_manager_configure(fixture.storage.manager, &fixture.config);
    cleaner_fixture_open(&fixture);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);

    atomic_store(&stop, false);
    for (int i = 0; i < WORKERS; i++)
        CU_ASSERT_EQUAL_FATAL(pthread_create(&threads[i], NULL, workers[i], &failures), 0);

    for (int i = 0; i < BATCHES; i++)
        append(&builder, i);
    do {
        sched_yield();
        log_compaction_status(fixture.storage.log, &status);
    } while (status.runs < 3);

    atomic_store(&stop, true);
    for (int i = 0; i < WORKERS; i++)
        pthread_join(threads[i], NULL);

    CU_ASSERT_EQUAL(failures, 0);
    CU_ASSERT_EQUAL(read_log(&records), BATCHES * RECORDS);
    CU_ASSERT(records < BATCHES * RECORDS);

    builder_fini(&builder);
    cleaner_fixture_fini(&fixture);
}

/* Segments are deleted at the start of the log while new ones are added at the end. */
static void
test_retention(void)
{
    pthread_t maintenance, flusher;
    struct batch_builder builder;
    cleaner_fixture_init(&fixture, 2);
    fixture.cleanup.compact = false;
    fixture.cleanup.delete_enabled = true;
    fixture.cleanup.retention_bytes = 30000;
    cleaner_fixture_open(&fixture);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);

    atomic_store(&stop, false);
    CU_ASSERT_EQUAL_FATAL(pthread_create(&maintenance, NULL, maintenance_thread, NULL), 0);
    CU_ASSERT_EQUAL_FATAL(pthread_create(&flusher, NULL, flusher_thread, NULL), 0);

    int written = 0;
    while (written < BATCHES || fixture_bounds(&fixture.storage).start_offset == 0)
        append(&builder, written++);

    atomic_store(&stop, true);
    pthread_join(maintenance, NULL);
    pthread_join(flusher, NULL);

    CU_ASSERT_EQUAL(fixture_bounds(&fixture.storage).end_offset, written * RECORDS);

    builder_fini(&builder);
    cleaner_fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"maintenance, flusher, cleaner, writer and reader run concurrently", test_all_at_once},
    {"retention runs concurrently with flushes and appends", test_retention},
    {NULL, NULL},
};

void
register_cleaner_threads(void)
{
    unit_register("cleaner_threads", cases);
}
