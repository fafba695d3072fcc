/* SPDX-License-Identifier: Apache-2.0
 * Committed offsets that expire.
 */
#include "coordinator/offsets/offsets_internal.h"
#include "lib/offsets_count.h"
#include "unit/fixture/offsets.h"

#include <string.h>
#include <sys/mman.h>

enum { WEEK_MS = 7 * 24 * 3600 * 1000, CHECK_MS = 600000 };

static void
test_expires(void)
{
    ow_set_up();
    ow_commit("g", "t", 0, 1);
    ow_pass(WEEK_MS - CHECK_MS - 1);
    ow_commit("g", "t", 1, 2);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), 1);
    ow_pass(CHECK_MS);
    ow_pass(1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), 1);
    ow_pass(CHECK_MS);
    ow_pass(1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), -1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 1), 2);
    ow_lose_lmdb();
    world_restart(&ow);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), -1);
    ow_tear_down();
}

/** The old offset expires while a new one waits for the append lock. */
static void
test_commit_at_the_last_moment(void)
{
    struct world_holder holder;
    struct log_attachment attachment;
    int32_t index;
    world_lock_timeout_ms = 60000;
    ow_set_up();
    ow_commit("g", "t", 0, 1);
    CU_ASSERT_EQUAL_FATAL(log_attach(ow_log_of("g", &index), LOG_ACCESS_WRITE, &attachment), 0);
    struct shm_control *control =
        mmap(NULL, SHM_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, attachment.control, 0);
    CU_ASSERT_PTR_NOT_EQUAL_FATAL(control, MAP_FAILED);
    world_hold(&holder, control);
    ow.mono_ms += WEEK_MS;
    CU_ASSERT_EQUAL(ow_submit("g", "t", 0, 2, NULL), 0);
    offsets_run(ow_offsets());
    CU_ASSERT_EQUAL(ow_told, 99);
    world_release(&holder);
    ow_pass(LOG_RETRY_MS);
    CU_ASSERT_EQUAL(ow_told, 0);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), 2);
    munmap(control, SHM_PAGE_BYTES);
    log_attachment_close(&attachment);
    ow_tear_down();
    world_lock_timeout_ms = 100;
}

static void
test_ages_over_restarts(void)
{
    ow_set_up();
    ow_commit("g", "t", 0, 1);
    ow_pass(WEEK_MS / 2);
    world_restart(&ow);
    ow.wall_ms += INT64_C(100) * WEEK_MS; /* somebody sets the clock */
    ow_pass(CHECK_MS);
    ow_pass(1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), 1);
    ow_pass(WEEK_MS / 2);
    ow_pass(1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), -1);
    ow_tear_down();
}

static void
test_group_ages(void)
{
    ow_set_up();
    ow_commit("g", "t", 0, 1);
    ow_store_group("g", 1);
    ow_pass(WEEK_MS);
    ow_pass(1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), 1); /* it has members */
    ow_store_group("g", 0);
    ow_pass(WEEK_MS - 1);
    ow_pass(1);
    ow_pass(1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), 1);
    ow_pass(CHECK_MS);
    ow_pass(1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), -1);
    CU_ASSERT_FALSE(offsets_known(ow_offsets(), "g"));
    ow_store_group("empty", 0);
    ow_pass(CHECK_MS);
    ow_pass(1);
    CU_ASSERT_FALSE(offsets_known(ow_offsets(), "empty"));
    ow_tear_down();
}

static void
test_asked_retention(void)
{
    ow_set_up();
    struct offsets_position position;
    struct offsets_item item = {"t", 0, 5, 3, NULL};
    struct offsets_commit brief = {"g", &item, 1, 5000};
    CU_ASSERT_EQUAL(offsets_commit(ow_offsets(), &brief, NULL, NULL), 0);
    offsets_run(ow_offsets());
    CU_ASSERT_TRUE(offsets_find(ow_offsets(), "g", "t", 0, &position));
    world_restart(&ow);
    CU_ASSERT_TRUE(offsets_find(ow_offsets(), "g", "t", 0, &position));
    ow_pass(CHECK_MS);
    ow_pass(1);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 0), -1);
    ow_tear_down();
}

static int asked;

/* Group g reads t, and what is no topic; h reads nothing. */
static enum offsets_usage
tell_usage(void *context, const char *group, offsets_topic_read *each, void *each_context)
{
    static char endless[INT16_MAX];
    (void)context;
    asked++;
    memset(endless, 'u', sizeof endless);
    if (strcmp(group, "g") == 0) {
        each(each_context, endless, sizeof endless);
        each(each_context, "u\0x", 3);
        each(each_context, "tu", 1);
    }
    return OFFSETS_READS_TOLD;
}

static void
test_subscriptions_are_read_once(void)
{
    ow_set_up();
    struct offsets_ops ops = *ow_offsets()->given.ops;
    ops.usage = tell_usage;
    ow_offsets()->given.ops = &ops;
    for (int32_t i = 0; i < 4; i++) {
        ow_commit("g", "t", i, 1);
        ow_commit("g", "u", i, 1);
        ow_commit("h", "t", i, 1);
    }
    asked = 0;
    ow_pass(WEEK_MS);
    ow_pass(0);
    CU_ASSERT_EQUAL(asked, 2);
    CU_ASSERT_EQUAL(offsets_count(ow_offsets(), "g"), 4);
    CU_ASSERT_EQUAL(ow_committed("g", "t", 3), 1);
    CU_ASSERT_FALSE(offsets_known(ow_offsets(), "h"));
    ow_tear_down();
}

static const struct unit_case cases[] = {
    {"offsets expire", test_expires},
    {"a commit at the last moment counts", test_commit_at_the_last_moment},
    {"ages are counted over restarts, by no wall clock", test_ages_over_restarts},
    {"groups without members expire", test_group_ages},
    {"a client asks for a retention", test_asked_retention},
    {"what a group reads is asked once for all its offsets", test_subscriptions_are_read_once},
    {NULL, NULL},
};

void
register_offsets_age(void)
{
    unit_register("offsets_age", cases);
}
