/* SPDX-License-Identifier: Apache-2.0
 * Tests the size of a member's polls, with simulated programs and a fake clock.
 */
#include "base/math.h"
#include "consumer/poll_pace.h"
#include "unit/unit.h"

enum { MAX = 500, COMMIT_MS = 5000, OVERRUN_MS = 300000 };

static const struct settings defaults = {.enable_auto_commit = true,
    .auto_commit_interval_ms = COMMIT_MS,
    .max_poll_interval_ms = OVERRUN_MS};

static struct program {
    struct poll_pace pace;
    bool has_timeout;
    int64_t poll_ms, record_ms; /* what it needs for each poll, and for each record */
    int64_t now_ms;
    int overruns;
} program;

static void
start(struct settings settings, struct program initial)
{
    program = initial;
    poll_pace_init(&program.pace, &settings);
}

/* Polls while `waiting` records wait, and handles the result. Returns its size. */
static int
poll_once(int waiting)
{
    struct poll_pace *pace = &program.pace;
    if (poll_pace_is_due(pace, program.now_ms))
        poll_pace_measure(pace, program.now_ms);
    int max = MAX > pace->limit ? poll_pace_limit(pace, MAX, program.has_timeout) : MAX;
    pace->count = min_i32(max, waiting);
    pace->returned_ms = program.now_ms;

    int64_t spent_ms = program.poll_ms + pace->count * program.record_ms;
    program.now_ms += spent_ms;
    program.overruns += spent_ms >= OVERRUN_MS;
    return pace->count;
}

/* Polls a backlog several times. Returns the size of the last poll. */
static int
poll_backlog(int polls)
{
    while (--polls > 0)
        poll_once(MAX);
    return poll_once(MAX);
}

static void
test_fast_loop(void)
{
    start(defaults, (struct program){});
    static const int sizes[] = {1, 8, 64, MAX, MAX};
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++)
        CU_ASSERT_EQUAL(poll_once(MAX), sizes[i]);
    CU_ASSERT_FALSE(poll_pace_is_due(&program.pace, program.now_ms));
}

static void
test_slow_loop(void)
{
    start(defaults, (struct program){.record_ms = 700});
    CU_ASSERT_EQUAL(poll_once(MAX), 1);
    for (int i = 0; i < 20; i++)
        CU_ASSERT_EQUAL(poll_once(MAX), COMMIT_MS / 700);

    program.record_ms = 20000;
    CU_ASSERT_EQUAL(poll_backlog(2), OVERRUN_MS / 4 / 20000);
    program.record_ms = 1;
    CU_ASSERT_EQUAL(poll_backlog(4), MAX);
}

static void
test_quick_start(void)
{
    start(defaults, (struct program){});
    for (int i = 0; i < 100; i++)
        poll_once(1);

    program.record_ms = 700;
    CU_ASSERT_EQUAL(poll_backlog(10), 8);
    CU_ASSERT_EQUAL(program.overruns, 0);
}

static void
test_timeout(void)
{
    start(defaults, (struct program){.has_timeout = true, .record_ms = 700});
    CU_ASSERT_EQUAL(poll_once(MAX), MAX);
    CU_ASSERT_EQUAL(poll_once(MAX), COMMIT_MS / 700);
    CU_ASSERT(poll_backlog(50) <= 2 * COMMIT_MS / 700);
    CU_ASSERT_EQUAL(program.overruns, 1);
}

static void
test_costly_batches(void)
{
    start(defaults, (struct program){.has_timeout = true, .poll_ms = 20000});
    for (int i = 0; i < 5; i++)
        CU_ASSERT_EQUAL(poll_once(MAX), MAX);

    start(defaults, (struct program){.poll_ms = 20000});
    CU_ASSERT_EQUAL(poll_backlog(5), MAX);
    poll_once(1);
    CU_ASSERT_EQUAL(poll_once(MAX), MAX);

    program.poll_ms = 60000;
    CU_ASSERT_EQUAL(poll_backlog(30), MAX);
}

static void
test_pauses(void)
{
    /* The program sleeps or uploads after all polls but one in each period. */
    for (int period = 2; period <= 10; period++) {
        for (int has_timeout = 0; has_timeout <= 1; has_timeout++) {
            start(defaults, (struct program){.has_timeout = has_timeout});
            for (int i = 0; i < 10 * period; i++) {
                program.poll_ms = i % period == 0 ? 1 : 60000;
                int count = poll_once(MAX);
                CU_ASSERT_FATAL(i <= 3 * period || count == MAX);
            }
        }
    }
}

static void
test_chosen_size(void)
{
    struct settings chosen[] = {defaults, defaults};
    chosen[0].max_poll_records = MAX;
    chosen[1].enable_auto_commit = false;

    for (size_t i = 0; i < sizeof chosen / sizeof *chosen; i++) {
        start(chosen[i], (struct program){.record_ms = 1});
        CU_ASSERT_EQUAL(poll_once(MAX), MAX);
        program.record_ms = 590;
        CU_ASSERT_EQUAL(poll_backlog(5), MAX);

        program.record_ms = 700;
        CU_ASSERT_EQUAL(poll_backlog(50), OVERRUN_MS / 2 / 700);
        CU_ASSERT_EQUAL(program.overruns, 1);
    }
}

static void
test_one_overrun(void)
{
    start(defaults, (struct program){.poll_ms = 1});
    CU_ASSERT_EQUAL(poll_backlog(5), MAX);
    program.now_ms += 2 * OVERRUN_MS;
    CU_ASSERT(poll_once(MAX) < 10);
    CU_ASSERT_EQUAL(poll_backlog(3), MAX);
}

static void
test_any_cost(void)
{
    for (int64_t poll_ms = 0; poll_ms < OVERRUN_MS; poll_ms = poll_ms * 3 / 2 + 1) {
        for (int64_t each_ms = 0; poll_ms + each_ms < OVERRUN_MS; each_ms = each_ms * 3 / 2 + 1) {
            for (int has_timeout = 0; has_timeout <= 1; has_timeout++) {
                start(defaults,
                    (struct program){
                        .has_timeout = has_timeout, .poll_ms = poll_ms, .record_ms = each_ms});
                poll_backlog(10);

                bool is_moderate = poll_ms + each_ms < OVERRUN_MS / 10;
                CU_ASSERT_FATAL(!is_moderate || program.overruns <= has_timeout);
                program.overruns = 0;
                poll_backlog(50);
                CU_ASSERT_EQUAL_FATAL(program.overruns, 0);
            }
        }
    }
}

static const struct unit_case cases[] = {
    {"a fast loop soon gets full polls, and is then not measured", test_fast_loop},
    {"a slow loop gets the work of one commit interval", test_slow_loop},
    {"quick single records do not admit a large poll", test_quick_start},
    {"a first poll with a timeout is full, and overruns at most once", test_timeout},
    {"batches with a high fixed cost stay large", test_costly_batches},
    {"pauses after only some polls do not make them smaller", test_pauses},
    {"max.poll.records and commits by hand win until an overrun", test_chosen_size},
    {"a fast loop recovers from one overrun", test_one_overrun},
    {"no program that can handle one record in time keeps overrunning", test_any_cost},
    {NULL, NULL},
};

void
register_poll_pace(void)
{
    unit_register("poll_pace", cases);
}
