/* SPDX-License-Identifier: Apache-2.0
 * What the simulator cannot show of a mover, because its clock stands still while a task runs.
 */
#include "mover/mover.h"
#include "unit/fixture/api.h"

enum { CLOCK_READINGS_MAX = 16 }; /* from the wake-up to the end of the mover's turn */

static void
test_backoff_ends_during_turn(void)
{
    struct api_fixture f;
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "mail", 1, NULL);
    api_fixture_create_topic(&f, "mail.later", 1, NULL);
    struct mover *m = f.broker.movers->by_id;
    CU_ASSERT_PTR_NOT_NULL_FATAL(m);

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

    /* A later topic must be deleted before its parent. */
    const struct metadata_record deletion = {.type = METADATA_TOPIC_DELETE, .id = m->topic_id};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&f.controller, &deletion), 0);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"runs again if its backoff ends just after it was woken", test_backoff_ends_during_turn},
    {NULL, NULL},
};

void
register_mover(void)
{
    unit_register("mover", cases);
}
