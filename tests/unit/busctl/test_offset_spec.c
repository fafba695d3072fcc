/* SPDX-License-Identifier: Apache-2.0
 * Tests the parsing and resolution of offset specifications.
 */
#include "busctl/cli/offset_spec.h"

#include "base/err.h"
#include "storage/manager/manager.h"
#include "unit/unit.h"

#include <string.h>

#define NOW_MS INT64_C(1785585600000)

static struct offset_spec
parsed(const char *word, const char *next_word)
{
    struct offset_spec spec = {.value = INT64_MIN};
    CU_ASSERT_EQUAL(offset_spec_parse(word, next_word, NOW_MS, &spec), 0);
    return spec;
}

static void
expect(const char *word, const char *next_word, enum offset_spec_kind kind, int64_t value)
{
    struct offset_spec spec = parsed(word, next_word);
    CU_ASSERT_EQUAL(spec.kind, kind);
    CU_ASSERT_EQUAL(spec.value, value);
}

static void
test_parses_specs(void)
{
    expect("beginning", NULL, OFFSET_SPEC_BEGINNING, 0);
    expect("end", NULL, OFFSET_SPEC_END, 0);
    expect("offset", "17", OFFSET_SPEC_OFFSET, 17);
    expect("offset 17", NULL, OFFSET_SPEC_OFFSET, 17);
    expect("2k", NULL, OFFSET_SPEC_OFFSET, 2048);

    expect("shift", "-5", OFFSET_SPEC_SHIFT, -5);
    expect("shift", "+5", OFFSET_SPEC_SHIFT, 5);
    expect("shift  5", NULL, OFFSET_SPEC_SHIFT, 5);

    expect("time", "-1h", OFFSET_SPEC_TIME, NOW_MS - 3600000);
    expect("time", "@-1h", OFFSET_SPEC_TIME, NOW_MS - 3600000);
    expect("@-1h", NULL, OFFSET_SPEC_TIME, NOW_MS - 3600000);
    expect("time 2026-08-01T12:00:00Z", NULL, OFFSET_SPEC_TIME, NOW_MS);
    /* Times before 1970 are clamped, because busd treats -1 to -3 as special offsets. */
    expect("time", "-9999w", OFFSET_SPEC_TIME, 0);

    CU_ASSERT(offset_spec_needs_value("offset") && offset_spec_needs_value("time"));
    CU_ASSERT(offset_spec_needs_value("shift") && !offset_spec_needs_value("offset 1"));
    CU_ASSERT(!offset_spec_needs_value("end") && !offset_spec_needs_value("5"));
}

static void
test_rejects(void)
{
    static const struct {
        const char *word, *next_word, *message;
    } bad[] = {
        {"", NULL, "beginning, end, offset N"},
        {"middle", NULL, "invalid position 'middle'"},
        {"end 5", NULL, "invalid position 'end 5'"},
        {"-5", NULL, "invalid position '-5'"},
        {"+5", NULL, "invalid position '+5'"},
        {"offset", NULL, "requires a value, as in offset 100"},
        {"offset ", NULL, "requires a value"},
        {"offset", "-1", "invalid offset '-1': expected a number"},
        {"offset", "+1", "offset '+1'"},
        {"shift", "far", "shift 'far'"},
        {"shift", "+-1", "shift '+-1'"},
        {"shift", "99999999999999999999", "shift '9999"},
        {"time", NULL, "as in time -1h"},
        {"time", "soon", "invalid time 'soon'"},
        {"@soon", NULL, "invalid time 'soon'"},
    };
    struct offset_spec spec;

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        CU_ASSERT_EQUAL(offset_spec_parse(bad[i].word, bad[i].next_word, NOW_MS, &spec),
            -BUS_ERR_INVALID_FORMAT);
        CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), bad[i].message));
    }
}

static void
resolves(const char *word, struct partition_offsets offsets, enum offset_spec_status found,
    int64_t offset)
{
    struct offset_spec spec = parsed(word, NULL);
    int64_t got = INT64_MIN;
    CU_ASSERT_EQUAL(offset_spec_resolve(&spec, &offsets, &got), found);
    CU_ASSERT_EQUAL(got, offset);
}

static void
test_resolves(void)
{
    const struct partition_offsets offsets = {
        .committed = 30, .log_start = 20, .log_end = 100, .at_time = 42};

    resolves("beginning", offsets, OFFSET_SPEC_FOUND, 20);
    resolves("end", offsets, OFFSET_SPEC_FOUND, 100);

    resolves("offset 20", offsets, OFFSET_SPEC_FOUND, 20);
    resolves("offset 100", offsets, OFFSET_SPEC_FOUND, 100);
    resolves("offset 19", offsets, OFFSET_SPEC_BEFORE_START, 20);
    resolves("offset 101", offsets, OFFSET_SPEC_PAST_END, 100);
    resolves("offset 9223372036854775807", offsets, OFFSET_SPEC_PAST_END, 100);

    resolves("time now", offsets, OFFSET_SPEC_FOUND, 42);

    resolves("shift -10", offsets, OFFSET_SPEC_FOUND, 20);
    resolves("shift -11", offsets, OFFSET_SPEC_BEFORE_START, 20);
    resolves("shift 70", offsets, OFFSET_SPEC_FOUND, 100);
    resolves("shift 71", offsets, OFFSET_SPEC_PAST_END, 100);
    resolves("shift 9223372036854775807", offsets, OFFSET_SPEC_PAST_END, 100);
    resolves("shift -9223372036854775807", offsets, OFFSET_SPEC_BEFORE_START, 20);
}

static void
test_missing_offsets(void)
{
    const struct partition_offsets bare = {
        .committed = -1, .log_start = 20, .log_end = 100, .at_time = -1};
    resolves("time now", bare, OFFSET_SPEC_NO_RECORD, 100);
    resolves("shift 0", bare, OFFSET_SPEC_NO_COMMIT, -1);

    /* The record at the committed offset has been deleted. */
    const struct partition_offsets old = {.committed = 5, .log_start = 20, .log_end = 100};
    resolves("shift 0", old, OFFSET_SPEC_BEFORE_START, 20);
}

static const struct unit_case cases[] = {
    {"parses the long and short forms", test_parses_specs},
    {"rejects invalid specifications", test_rejects},
    {"resolves to an offset within the log", test_resolves},
    {"handles a missing record, a missing commit and an advanced log start", test_missing_offsets},
    {NULL, NULL},
};

void
register_offset_spec(void)
{
    unit_register("offset_spec", cases);
}
