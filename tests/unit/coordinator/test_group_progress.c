/* SPDX-License-Identifier: Apache-2.0
 * The verdicts about groups that cannot advance, and the groups that must get none.
 */
#include "coordinator/group/group_progress.h"
#include "unit/unit.h"

static struct group_progress progress;
static struct progress_place place;
static size_t item_count;
static int64_t now_ms;

static void
begin(int64_t committed)
{
    group_progress_fini(&progress);
    CU_ASSERT_EQUAL(item_count, 0);
    progress = (struct group_progress){.item_count = &item_count};
    place = (struct progress_place){.partition = 2, .committed = committed};
    now_ms = 1000000;
}

static void
expect(enum progress_problem problem, int64_t offset, int64_t count)
{
    struct progress_verdict verdict = group_progress_judge(&progress, now_ms, &place);
    CU_ASSERT_EQUAL(verdict.problem, problem);
    CU_ASSERT_EQUAL(verdict.offset, offset);
    CU_ASSERT_EQUAL(verdict.count, count);
}

static void
expect_fine(void)
{
    expect(PROGRESS_FINE, 0, 0);
}

static void
start_at(int64_t record)
{
    group_progress_start(&progress, now_ms, &place, &(struct progress_start){.record = record});
}

/** Lets `count` members in turn join after `gap_ms`, start, and end. */
static void
restart(int count, int64_t gap_ms, struct progress_start start)
{
    for (int i = 0; i < count; i++) {
        now_ms += gap_ms;
        uint64_t member = group_progress_add_member(&progress);
        group_progress_start(&progress, now_ms, &place, &start);
        group_progress_end_member(&progress, member);
    }
}

static void
leave_holding(uint64_t client, int64_t first, int64_t end)
{
    group_progress_leave_holding(
        &progress, now_ms, &place, &(struct progress_leave){.client = client}, first, end);
}

static void
test_hung(void)
{
    begin(1);
    leave_holding(1, 5, 50);
    CU_ASSERT_EQUAL(group_progress_held_offset(&progress, &place), 5);
    now_ms += 29999;
    expect_fine();
    now_ms += 1;
    expect(PROGRESS_HUNG, 5, 45);

    /* The next member takes single records, and hangs too. */
    group_progress_reach(&progress, &place, 5);
    leave_holding(2, 5, 6);
    expect(PROGRESS_HUNG, 5, 45);
    now_ms += 7 * 24 * 3600 * 1000;
    start_at(1);
    expect(PROGRESS_HUNG, 5, 1);
    group_progress_forget_client(&progress, 2);
    expect(PROGRESS_HUNG, 5, 45);

    /* A reset in either direction ends it. */
    place.committed = 6;
    expect_fine();
    place.committed = 0;
    expect_fine();
    place.committed = 5;
    expect(PROGRESS_HUNG, 5, 45);
    group_progress_reach(&progress, &place, 6);
    expect_fine();
    begin(0);
}

static void
test_committed_by_hand(void)
{
    begin(11);
    leave_holding(1, 0, 11);
    leave_holding(2, 20, 20);
    now_ms += 30000;
    expect_fine();
    leave_holding(3, 0, 50);
    now_ms += 30000;
    expect(PROGRESS_HUNG, 11, 39);
    begin(0);
}

static void
test_unexplained_leave(void)
{
    static const struct {
        int64_t committed, record, read_ms, committed_later;
        bool is_hung;
    } rows[] = {
        {3, 3, 300000, 3, true},
        {3, -1, 300000, 3, false}, /* it has had nothing to read */
        {3, 3, 300000, 4, false},  /* it has finished its work, and sleeps */
        {3, 3, 1000, 3, false},    /* it has unsubscribed */
        {-1, 0, 300000, -1, false},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        begin(rows[i].committed);
        start_at(rows[i].record);
        now_ms += rows[i].read_ms;
        place.committed = rows[i].committed_later;
        group_progress_leave_unexplained(
            &progress, now_ms, &place, &(struct progress_leave){}, 300000);
        now_ms += 30000;
        expect(rows[i].is_hung ? PROGRESS_HUNG : PROGRESS_FINE, rows[i].is_hung ? 3 : 0, 0);
        CU_ASSERT_EQUAL(group_progress_held_offset(&progress, &place), -1);
    }
    begin(0);
}

static void
test_repeating(void)
{
    const struct progress_start start = {.record = 4};
    for (int64_t committed = -1; committed <= 3; committed += 4) {
        begin(committed);
        restart(3, 20000, start);
        expect_fine();
        restart(1, 20000, start);
        expect(PROGRESS_REPEATING, 4, 4);
        now_ms += 69999;
        expect(PROGRESS_REPEATING, 4, 4);
        now_ms += 1;
        expect_fine();

        begin(committed);
        restart(30, 1000, start);
        expect_fine();
        restart(1, 1000, start);
        expect(PROGRESS_REPEATING, 4, 31);
        place.committed = 5;
        expect_fine();
    }
    begin(0);
}

static void
test_jobs(void)
{
    begin(3);
    restart(10, 20000, (struct progress_start){.record = -1});
    expect_fine();
    restart(10, 3600000, (struct progress_start){.record = 3});
    expect_fine();

    /* Each run commits, or retention deletes the record. */
    for (int i = 0; i < 20; i++) {
        place.committed += i < 10;
        restart(1, 20000, (struct progress_start){.record = 4 + i});
        expect_fine();
    }

    /* Each run leaves without a failure in this partition. */
    for (int i = 0; i < 10; i++) {
        restart(1, 20000, (struct progress_start){.record = 30});
        expect_fine();
        group_progress_excuse(&progress, &place);
    }

    /* Each run is killed. One that has finished all records must commit, if its group ever has. */
    for (int64_t committed = -1; committed <= 0; committed++)
        for (int64_t reached = 8; reached <= 9; reached++) {
            begin(committed);
            for (int i = 0; i < 10; i++) {
                restart(1, 20000, (struct progress_start){.record = 0, .end = 9});
                group_progress_reach(&progress, &place, reached);
            }
            if (committed < 0 && reached == 9)
                expect_fine();
            else
                expect(PROGRESS_REPEATING, 0, 10);
        }
    begin(0);
}

static void
test_scripts(void)
{
    /* Each run starts in two partitions, and may advance in the second, but never in the first. */
    static const struct {
        int64_t committed, gap_ms, age_ms;
        bool advances, leaves, is_named;
    } rows[] = {
        {3, 20000, 90000, .advances = true, .leaves = true}, /* it takes a part of a backlog */
        {-1, 20000, 90000, .advances = true, .leaves = true},
        {3, 60000, 5000, .advances = true, .leaves = true}, /* cron starts it */
        {-1, 60000, .leaves = true},                        /* it never commits */
        {3, 20000, 5000, .advances = true, .leaves = true, .is_named = true},
        {3, 60000, 90000, .advances = true, .is_named = true},
        {3, 60000, 90000, .leaves = true, .is_named = true},
        {-1, 20000, .leaves = true, .is_named = true},
        {-1, 60000, .is_named = true},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        begin(rows[i].committed);
        struct progress_place other = {.partition = 3};
        for (int run = 1; run <= 10; run++) {
            /* A supervisor that raises its delay does not end the verdict. */
            now_ms += rows[i].is_named && run > 4 ? 300000 : rows[i].gap_ms;
            uint64_t member = group_progress_add_member(&progress);
            start_at(3);
            group_progress_start(&progress, now_ms, &other,
                &(struct progress_start){.record = other.committed, .age_ms = rows[i].age_ms});
            if (rows[i].is_named && run >= 4)
                expect(PROGRESS_REPEATING, 3, run);
            else
                expect_fine();

            other.committed += rows[i].advances;
            for (int j = 0; rows[i].leaves && j < 2; j++)
                group_progress_leave_unexplained(
                    &progress, now_ms, j ? &other : &place, &(struct progress_leave){}, INT32_MAX);
            group_progress_end_member(&progress, member);
        }
    }
    begin(0);
}

static void
test_replays(void)
{
    begin(-1);
    struct progress_start start = {.needs_replay = true};
    replays_begin(&start.replays, now_ms, 5);
    restart(10, 20000, start);
    expect_fine();

    /* A healthy reader of another group is excused during each run, which hides no failure. */
    struct replay healthy = replays_begin(&start.replays, now_ms, 5);
    replays_excuse(&start.replays, &healthy, now_ms + 5000);
    restart(1, 20000, start);
    for (int run = 0; run < 3; run++) {
        expect_fine();
        replays_excuse(&start.replays, &healthy, now_ms + 5000);
        replays_begin(&start.replays, now_ms, 5);
        if (run == 0)
            healthy = replays_begin(&start.replays, now_ms, 5);
        restart(1, 20000, start);
    }
    expect(PROGRESS_REPEATING, 0, 4);

    /* Only the latest 32 replays are known. */
    for (int i = 0; i < 40; i++)
        replays_begin(&start.replays, now_ms, 5);
    restart(1, 20000, start);
    expect(PROGRESS_REPEATING, 0, 5);
    begin(0);
}

static void
test_rolling_deployment(void)
{
    enum { MEMBERS = 10 };
    begin(3);
    for (int i = 0; i < MEMBERS; i++)
        group_progress_add_member(&progress);
    start_at(3);

    for (uint64_t old = 1; old <= 2 * MEMBERS; old++) {
        now_ms += 20000;
        group_progress_end_member(&progress, old);
        start_at(3);
        group_progress_add_member(&progress);
        start_at(3);
        expect_fine();
    }
    begin(0);
}

static void
test_unowned(void)
{
    begin(-1);
    CU_ASSERT_FALSE(group_progress_is_unowned(&progress, 365000, &place, 30000));
    group_progress_set_waiting(&progress, now_ms, &place, 5000);
    CU_ASSERT_TRUE(group_progress_is_unowned(&progress, 365000, &place, 30000));
    CU_ASSERT_FALSE(group_progress_is_unowned(&progress, 364999, &place, 30000));
    CU_ASSERT_FALSE(group_progress_is_unowned(&progress, 365000, &place, 29999));

    /* A partition that has had an owner may be in the middle of a cooperative rebalance. */
    place.committed = 3;
    CU_ASSERT_FALSE(group_progress_is_unowned(&progress, 365000, &place, 360000));
    group_progress_set_waiting(&progress, now_ms, &place, 5000);
    CU_ASSERT_FALSE(group_progress_is_unowned(&progress, 365000, &place, 359999));
    CU_ASSERT_TRUE(group_progress_is_unowned(&progress, 365000, &place, 360000));
    group_progress_set_waiting(&progress, now_ms, &place, -1);
    CU_ASSERT_FALSE(group_progress_is_unowned(&progress, 365000, &place, 360000));
    begin(0);
}

static void
test_bounded(void)
{
    begin(0);
    for (place.partition = 0; place.partition < PROGRESS_ITEMS_MAX + 10; place.partition++)
        start_at(0);
    CU_ASSERT_EQUAL(item_count, PROGRESS_ITEMS_MAX);
    now_ms += 25 * 3600 * 1000;
    start_at(0);
    CU_ASSERT_EQUAL(item_count, 1);
    begin(0);
}

static const struct unit_case cases[] = {
    {"a member that leaves with records in hand is hung until they are passed", test_hung},
    {"committed records are not in hand", test_committed_by_hand},
    {"a Kafka member is hung only where it has started and never moved", test_unexplained_leave},
    {"members that keep starting at a record repeat, also without a commit", test_repeating},
    {"jobs that start often do not repeat", test_jobs},
    {"scripts that poll once and leave do not repeat", test_scripts},
    {"a Kafka group without a commit repeats only if it replays the log", test_replays},
    {"a rolling deployment does not repeat", test_rolling_deployment},
    {"a partition with an old record is unowned after a rebalance", test_unowned},
    {"the evidence is limited, and expires", test_bounded},
    {NULL, NULL},
};

void
register_group_progress(void)
{
    unit_register("group_progress", cases);
}
