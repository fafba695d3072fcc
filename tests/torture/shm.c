/* SPDX-License-Identifier: Apache-2.0
 * Torture scenario for the shared-memory layer.
 */
#include "base/clock.h"
#include "base/err.h"
#include "lib/shm_fixture.h"
#include "record/builder.h"
#include "shm/append.h"
#include "shm/cursor.h"
#include "shm/flush.h"
#include "torture/scenarios.h"

#include <string.h>

enum { SEGMENT_BYTES = 8192, VALUE_BYTES = 3000, BATCHES = 4, TIMEOUT_NS = 1000000000 };

struct fixture {
    struct shm_fixture shm;
    struct shm_partition writer, reader;
    struct batch_builder builder;
    int appended;
};

/* Appends one batch, rolling to the spare when the segment is full. */
static int
append(struct fixture *fixture)
{
    static const char value[VALUE_BYTES];
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    const struct builder_record record = {
        .ts = 1, .key_bytes = -1, .value = value, .value_bytes = VALUE_BYTES};
    struct append_batch batch = {.offset_count = 1};
    struct append_result result;

    builder_reset(&fixture->builder, &options);
    int rc = builder_append(&fixture->builder, &record);
    if (rc == 0)
        rc = builder_finish(&fixture->builder, &batch.bytes, &batch.size_bytes);

    if (rc == 0)
        rc = shm_append(&fixture->writer, &batch, clock_mono_ns() + TIMEOUT_NS, &result);
    if (rc != APPEND_DONE)
        return rc < 0 ? rc : err_set(BUS_ERR_SYSTEM, "append: status %d", rc);
    return result.base_offset == fixture->appended++ ? 0 : 1;
}

/* Checks that exactly the appended batches can be read, intact and in order. */
static int
read_all(struct fixture *fixture)
{
    struct cursor cursor;
    struct batch_header header;
    const uint8_t *bytes;
    int rc, seen = 0;
    bool is_intact = true;

    cursor_init(&cursor, &fixture->reader, 0, CURSOR_UNCOMMITTED);
    while ((rc = cursor_next(&cursor, &bytes, &header)) == CURSOR_BATCH) {
        if (header.base_offset != seen++ || !batch_crc_ok(bytes, batch_bytes(&header)))
            is_intact = false;
    }
    cursor_fini(&cursor);

    if (!is_intact)
        return 2;
    if (rc < 0)
        return rc;
    return rc == CURSOR_EMPTY && seen == fixture->appended ? 0 : 3;
}

static int
write_and_read(struct fixture *fixture)
{
    int rc = shm_fixture_spare(&fixture->shm, &fixture->writer);
    for (int i = 0; rc == 0 && i < BATCHES; i++)
        rc = append(fixture);
    if (rc == 0)
        rc = shm_flush(&fixture->writer, fixture->appended, clock_mono_ns() + TIMEOUT_NS);

    if (rc == 0)
        rc = shm_fixture_map(&fixture->shm, false, &fixture->reader);
    if (rc != 0)
        return rc;

    rc = read_all(fixture);
    shm_partition_fini(&fixture->reader);
    return rc;
}

/* A partition's whole life cycle, with a writer that rolls and flushes, and a reader. */
int
scenario_shm(void *unused)
{
    (void)unused;
    struct fixture fixture = {.appended = 0};
    struct shm_fixture_options options = {
        .segment_bytes = SEGMENT_BYTES, .max_message_bytes = SEGMENT_BYTES};
    int rc = shm_fixture_init(&fixture.shm, &options);
    if (rc < 0)
        return rc;

    rc = builder_init(&fixture.builder, VALUE_BYTES + 1000, SEGMENT_BYTES);
    if (rc == 0) {
        rc = shm_fixture_map(&fixture.shm, true, &fixture.writer);
        if (rc == 0) {
            rc = write_and_read(&fixture);
            shm_partition_fini(&fixture.writer);
        }
        builder_fini(&fixture.builder);
    }

    shm_fixture_fini(&fixture.shm);
    return rc;
}
