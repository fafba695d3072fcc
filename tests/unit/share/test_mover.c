/* SPDX-License-Identifier: Apache-2.0
 * What the simulator cannot show of a mover: its clock stands still while a task runs, and its
 * movers end with each leadership.
 */
#include "mover/mover.h"
#include "partition/log_cache.h"
#include "storage/log/replica/replica.h"
#include "unit/fixture/api.h"

#include <stdio.h>

enum { CLOCK_READINGS_MAX = 16 }; /* from the wake-up to the end of the mover's turn */

static struct api_fixture f;
static struct mover *m;

static void
set_up(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "mail", 1, NULL);
    api_fixture_create_topic(&f, "mail.later", 1, NULL);
    m = f.broker.movers->by_id;
    CU_ASSERT_PTR_NOT_NULL_FATAL(m);
}

static void
tear_down(void)
{
    /* A later topic must be deleted before its parent. */
    const struct metadata_record deletion = {.type = METADATA_TOPIC_DELETE, .id = m->topic_id};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&f.controller, &deletion), 0);
    api_fixture_fini(&f);
}

static void
test_backoff_ends_during_turn(void)
{
    set_up();

    /* Each reading of the clock takes a millisecond, so the backoff ends at each of them once. */
    for (int64_t backoff_ms = 0; backoff_ms <= CLOCK_READINGS_MAX; backoff_ms++) {
        m->retry_ms = f.mono_ms + backoff_ms;
        mover_wake(m);
        f.mono_step_ms = 1;
        api_fixture_advance(&f, 0);

        f.mono_step_ms = 0;
        api_fixture_advance(&f, backoff_ms);
        CU_ASSERT(m->is_idle);
    }

    tear_down();
}

/** Schedules a job, and runs the mover until it is idle. Returns the offset of the job. */
static int64_t
schedule_job(int64_t due_ms)
{
    char id[32];
    int id_bytes = snprintf(id, sizeof id, "%lld/job", (long long)due_ms);
    const struct builder_record job = {
        .ts = f.wall_ms, .key = id, .key_bytes = id_bytes, .value = ""};
    struct batch_builder builder;
    const void *batch = NULL;
    size_t bytes = 0;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 256, 256), 0);
    CU_ASSERT(builder_append(&builder, &job) == 0 && builder_finish(&builder, &batch, &bytes) == 0);

    int64_t offset = -1;
    const struct bytes records = {batch, (int32_t)bytes};
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "mail.later", records, &offset), 0);
    builder_fini(&builder);

    for (int turn = 0; turn < 100 && !m->is_idle; turn++)
        api_fixture_advance(&f, 1);
    return offset;
}

static void
test_new_epoch(void)
{
    set_up();
    int64_t lost_ms = f.wall_ms + 60000, new_ms = lost_ms + 60000;
    CU_ASSERT_EQUAL(schedule_job(lost_ms), 0);
    CU_ASSERT_EQUAL(m->next_due_ms, lost_ms);

    /* The log loses that job, and this broker leads again before its mover has run. */
    struct log *log = log_cache_find(&f.broker.cache, m->topic_id.b, 0)->log;
    CU_ASSERT_EQUAL(log_set_role(log, LOG_ROLE_FOLLOWER, m->leader_epoch + 1), 0);
    CU_ASSERT_EQUAL(log_truncate(log, 0), 0);
    CU_ASSERT_EQUAL(log_set_role(log, LOG_ROLE_UNREPLICATED, m->leader_epoch + 2), 0);

    CU_ASSERT_EQUAL(schedule_job(new_ms), 0);
    CU_ASSERT_EQUAL(m->next_due_ms, new_ms);
    tear_down();
}

static const struct unit_case cases[] = {
    {"runs again if its backoff ends just after it was woken", test_backoff_ends_during_turn},
    {"finds a job at an offset that it has read in an earlier leader epoch", test_new_epoch},
    {NULL, NULL},
};

void
register_mover(void)
{
    unit_register("mover", cases);
}
