/* SPDX-License-Identifier: Apache-2.0
 * Tests how findings become problems, and the checks that depend on timing in a real cluster.
 */
#include "api/status/health_survey.h"
#include "controller/controller.h"
#include "raft/quorum.h"
#include "unit/fixture/api.h"

#include <string.h>

static struct api_fixture f;
static struct arena arena;
static struct health_problem problems[HEALTH_CHECKS];
static struct health_report report;

static struct survey
begin_survey(void)
{
    arena_init(&arena, 1 << 20);
    report = (struct health_report){.problems = problems};
    return (struct survey){.arena = &arena, .report = &report};
}

static void
test_merge(void)
{
    struct survey s = begin_survey();
    survey_add_problem(&s, health_warning(CHECK_DEAD_LETTERS), "a");
    survey_add_problem(&s, health_warning(CHECK_DISK_SPACE), "b");
    CU_ASSERT(!problems[0].is_unsafe_to_stop && !problems[1].is_unsafe_to_stop);

    survey_add_problem(&s, health_critical(CHECK_DISK_SPACE), "c");
    survey_add_problem(&s, health_warning(CHECK_DISK_SPACE), "d");
    CU_ASSERT(report.count == 2 && report.severity == HEALTH_CRITICAL);
    CU_ASSERT_STRING_EQUAL(problems[0].message, "c; b; d");
    CU_ASSERT_STRING_EQUAL(problems[0].hint, health_warning(CHECK_DISK_SPACE).hint);
    CU_ASSERT_TRUE(problems[0].is_unsafe_to_stop);
    CU_ASSERT_STRING_EQUAL(problems[1].message, "a");
    arena_fini(&arena);
}

static bool
is_reported_slow(int delay_ms)
{
    struct survey s = begin_survey();
    s.api = f.api;
    s.image = &f.api->deps.controller->image;
    s.quorum = &(struct quorum_status){.slow = {.node = s.image->local_node, .delay_ms = delay_ms}};
    health_check_cluster(&s);

    const struct health_problem *problem = health_find_problem(&report, "broker_slow");
    bool is_found = problem && strstr(problem->message, "much slower");
    arena_fini(&arena);
    return is_found;
}

static void
test_slow_broker(void)
{
    api_fixture_init(&f);
    CU_ASSERT_TRUE(is_reported_slow(300));
    CU_ASSERT_FALSE(is_reported_slow(0));
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"the findings of a check become one problem", test_merge},
    {"a slow broker is reported", test_slow_broker},
    {NULL, NULL},
};

void
register_api_health(void)
{
    unit_register("api_health", cases);
}
