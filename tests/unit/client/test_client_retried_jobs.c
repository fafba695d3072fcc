/* SPDX-License-Identifier: Apache-2.0
 * Tests which consumers skip the jobs that `queue retry` has sent back, against a fake busd.
 */
#include "base/clock.h"
#include "lib/fake_busd.h"
#include "record/builder.h"
#include "record/codec.h"
#include "shm/append.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <string.h>

enum { RECORDS_MAX = 100 };

static struct fake_busd fake;

/* Appends a batch with a record for each letter: J is a retried job, and other letters are not. */
static void
append_jobs(const char *kinds, int codec)
{
    struct batch_builder builder;
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    options.codec = codec;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 16), 0);
    builder_reset(&builder, &options);

    for (const char *kind = kinds; *kind; kind++) {
        struct builder_header header = {"bus_retry", 9, "t q", 3};
        if (*kind == 'f') /* forwarded from another topic */
            header.value = "u q";
        if (*kind == 'n')
            header = (struct builder_header){"bus_retry", 9, NULL, -1};
        struct builder_record record = {.key_bytes = -1,
            .value = kind,
            .value_bytes = 1,
            .headers = &header,
            .header_count = *kind != 'r'};
        CU_ASSERT_EQUAL_FATAL(builder_append(&builder, &record), BUILDER_OK);
    }

    struct append_batch batch = {.offset_count = (uint32_t)strlen(kinds)};
    struct append_result result;
    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &batch.bytes, &batch.size_bytes), 0);
    CU_ASSERT_EQUAL_FATAL(
        shm_append(&fake.mapping, &batch, clock_mono_ns() + INT64_C(10000000000), &result),
        APPEND_DONE);
    builder_fini(&builder);
}

/* Reads a log with batches for each decoder, in polls of up to `max` records. */
static void
read_jobs(const char *group, const char *check_crcs, int max, const char *expected)
{
    struct bus *bus;
    struct bus_consumer *consumer;
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    bus_config_set(config, "socket.path", fake.path);
    bus_config_set(config, "group.id", group);
    bus_config_set(config, "enable.auto.commit", "false");
    bus_config_set(config, "check.crcs", check_crcs);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, config, &consumer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_assign(consumer, &(struct bus_assignment){.topic = "t"}, 1), 0);
    bus_config_free(&config);

    static const char *const batches[] = {"r", "J", "r", "f", "n", "JJ", "JrJJfJ"};
    for (size_t i = 0; i < sizeof batches / sizeof *batches; i++)
        append_jobs(batches[i], CODEC_NONE);
    append_jobs("rJ", CODEC_ZSTD);
    append_jobs("J", CODEC_NONE);

    /* A poll that does not wait returns 0 only at the end, not for a skipped record. */
    struct bus_record records[RECORDS_MAX];
    char kinds[32] = "";
    size_t count = 0;
    for (int n; (n = bus_poll(consumer, records, max, 0)) > 0;)
        for (int i = 0; i < n && count + 1 < sizeof kinds; i++)
            kinds[count++] = *(const char *)records[i].value;
    CU_ASSERT_STRING_EQUAL(kinds, expected);

    int64_t position = -1;
    struct bus_consumer_counters counters;
    bus_consumer_get_counters(consumer, &counters);
    CU_ASSERT(counters.records == count && counters.bytes == count);
    CU_ASSERT(bus_position(consumer, "t", 0, &position) == 0 && position == 16);

    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    fake_busd_fini(&fake);
}

static void
test_group(void)
{
    for (int max = 1; max <= RECORDS_MAX; max *= 3) {
        read_jobs("g", "false", max, "rrfnrfr");
        read_jobs("g", "true", max, "rrfnrfr");
    }
}

static void
test_no_group(void)
{
    read_jobs("", "false", RECORDS_MAX, "rJrfnJJJrJJfJrJJ");
}

static const struct unit_case cases[] = {
    {"a consumer with a group skips them, and nothing else", test_group},
    {"a consumer without a group gets them", test_no_group},
    {NULL, NULL},
};

void
register_client_retried_jobs(void)
{
    unit_register("client_retried_jobs", cases);
}
