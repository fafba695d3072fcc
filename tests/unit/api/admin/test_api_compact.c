/* SPDX-License-Identifier: Apache-2.0
 * CompactTopic, and the effect of max.compaction.lag.ms on segment rolls.
 */
#include "api/request/request.h"
#include "base/err.h"
#include "partition/log_cache.h"
#include "storage/log/log_internal.h"
#include "unit/fixture/api.h"
#include "unit/unit.h"

#include <string.h>

static struct api_fixture f;

static const struct compact_topic_response *
compact(int client, const char *topic, bool start)
{
    struct compact_topic_request request = {.topic = topic, .start = start};
    return api_fixture_call(&f, client, API_COMPACT_TOPIC, 0, &request);
}

static void
test_start_and_status(void)
{
    static const char *const settings[] = {"cleanup.policy=compact", NULL};
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 3, settings);

    const struct compact_topic_response *response = compact(0, "t", false);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL_FATAL(response->partitions_count, 3);
    for (int32_t i = 0; i < 3; i++) {
        CU_ASSERT_EQUAL(response->partitions[i].partition, i);
        CU_ASSERT_EQUAL(response->partitions[i].error_code, 0);
        CU_ASSERT_EQUAL(response->partitions[i].state, 0);
        CU_ASSERT_EQUAL(response->partitions[i].runs, 0);
        CU_ASSERT_PTR_NULL(response->partitions[i].failure);
    }

    response = compact(0, "t", true);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->partitions[2].state, 1);
    api_fixture_fini(&f);
}

static void
test_rejected(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "plain", 1, NULL);

    CU_ASSERT_EQUAL(compact(0, "none", true)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    const struct compact_topic_response *response = compact(0, "plain", true);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_POLICY_VIOLATION);
    CU_ASSERT_PTR_NOT_NULL(strstr(response->error_message, "cleanup.policy"));
    CU_ASSERT_EQUAL(compact(0, "plain", false)->error_code, 0);

    /* With the cleaner disabled, the client would wait forever. */
    static const char *const settings[] = {"cleanup.policy=compact", NULL};
    api_fixture_create_topic(&f, "t", 1, settings);
    CU_ASSERT_EQUAL(
        settings_set(&f.controller.image.cluster_settings, BROKER_LOG_CLEANER_THREADS, "0"), 0);
    response = compact(0, "t", true);
    CU_ASSERT_EQUAL_FATAL(response->error_code, BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(response->error_message, "log.cleaner.threads"));
    CU_ASSERT_EQUAL(compact(0, "t", false)->error_code, 0);
    api_fixture_fini(&f);
}

/* The active segment is never compacted, so it must roll within the maximum lag. */
static void
test_closed_in_time(void)
{
    static const char *const lazy[] = {
        "max.compaction.lag.ms=5000", "segment.ms=9000", "segment.jitter.ms=70", NULL};
    static const char *const due[] = {
        "cleanup.policy=compact", "max.compaction.lag.ms=5000", "segment.ms=9000", NULL};
    static const char *const brief[] = {"retention.ms=3600000", NULL};
    /* These are segment.ms, max.compaction.lag.ms, and a quarter of retention.ms. */
    static const int64_t expected_ms[] = {9000, 5000, 900000};
    static const char *const *const settings[] = {lazy, due, brief};
    static const char *const names[] = {"lazy", "due", "brief"};

    api_fixture_init(&f);
    for (int i = 0; i < 3; i++) {
        struct cached_log *log;
        api_fixture_create_topic(&f, names[i], 1, settings[i]);
        const struct topic_image *topic = image_find_topic(&f.controller.image, names[i]);
        CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 0, &log), 0);
        CU_ASSERT_EQUAL(log->log->options.segment_ms, expected_ms[i]);
        CU_ASSERT_EQUAL(log->log->options.segment_jitter_ms, i == 0 ? 70 : 0);
    }
    api_fixture_fini(&f);
}

void
register_api_compact(void)
{
    static const struct unit_case cases[] = {
        {"starts compaction and reports its status", test_start_and_status},
        {"rejects topics that cannot be compacted", test_rejected},
        {"the active segment rolls in time for compaction and retention", test_closed_in_time},
        {NULL, NULL},
    };
    unit_register("api_compact", cases);
}
