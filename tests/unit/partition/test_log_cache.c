/* SPDX-License-Identifier: Apache-2.0
 * The cache of open logs, tested through requests.
 */
#include "api/request/request.h"
#include "base/clock.h"
#include "base/err.h"
#include "partition/log_cache.h"
#include "partition/loss_marks.h"
#include "replication/replication.h"
#include "storage/log/checkpoint.h"
#include "storage/log/log_internal.h"
#include "unit/fixture/api.h"

#include <signal.h>
#include <string.h>
#include <sys/resource.h>

static struct api_fixture f;
static struct batch_builder builder;

static void
set_up(void)
{
    api_fixture_init(&f);
    CU_ASSERT_EQUAL_FATAL(settings_set_named(&f.static_settings, "max.open.partitions", "2"), 0);
    api_fixture_create_topic(&f, "t", 4, NULL);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
}

static void
tear_down(void)
{
    builder_fini(&builder);
    api_fixture_fini(&f);
}

static const struct produce_response_topic_partition *
produce_to(int32_t partition)
{
    struct produce_request_topic_partition entry = {
        partition, api_fixture_batch(&builder, 2, 1, 0)};
    struct produce_request_topic topic = {
        .name = "t", .partition_data = &entry, .partition_data_count = 1};
    struct produce_request request = {
        .acks = 1, .timeout_ms = 1000, .topic_data = &topic, .topic_data_count = 1};

    const struct produce_response *response = api_fixture_call(&f, 0, API_PRODUCE, 9, &request);
    return &response->responses[0].partition_responses[0];
}

static int32_t
open_count(void)
{
    struct daemon_status_request request = {0};
    const struct daemon_status_response *response =
        api_fixture_call(&f, 0, API_DAEMON_STATUS, 0, &request);
    return response->open_partitions;
}

static int16_t
attach_to(int32_t partition)
{
    struct attach_partition_request request = {.topic_name = "t",
        .partition = partition,
        .access = 1,
        .layout_version = SHM_LAYOUT_VERSION,
        .checks_caller = true};
    const struct attach_partition_response *response =
        api_fixture_call(&f, 0, API_ATTACH_PARTITION, 0, &request);
    return response->error_code;
}

static void
test_closes_the_oldest(void)
{
    set_up();

    for (int round = 0; round < 3; round++)
        for (int32_t partition = 0; partition < 4; partition++) {
            const struct produce_response_topic_partition *p = produce_to(partition);
            CU_ASSERT_EQUAL(p->error_code, 0);
            CU_ASSERT_EQUAL(p->base_offset, 2 * round);
            CU_ASSERT(open_count() <= 2);
        }

    CU_ASSERT_EQUAL(open_count(), 2);
    tear_down();
}

static void
test_keeps_what_is_used(void)
{
    set_up();

    /* Two logs can be open. Attaching to partition 2 evicts 1, and then both are in use. */
    CU_ASSERT_EQUAL(attach_to(0), 0);
    CU_ASSERT_EQUAL(produce_to(1)->error_code, 0);
    CU_ASSERT_EQUAL(attach_to(2), 0);

    CU_ASSERT_EQUAL(attach_to(3), BUS_ERR_LIMIT_REACHED);
    const struct produce_response_topic_partition *p = produce_to(3);
    CU_ASSERT_EQUAL(p->error_code, BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_PTR_NOT_NULL(p->error_message);
    CU_ASSERT_EQUAL(produce_to(0)->error_code, 0);

    api_session_closed(f.api, &f.clients[0].session);
    CU_ASSERT_EQUAL(produce_to(3)->error_code, 0);

    tear_down();
}

/** Kafka's Java consumer retries NOT_LEADER_OR_FOLLOWER, but fails on LEADER_NOT_AVAILABLE. */
static void
test_retriable_error(void)
{
    set_up();
    CU_ASSERT_EQUAL(attach_to(0), 0);
    CU_ASSERT_EQUAL(attach_to(2), 0);

    struct fetch_request_topic_partition entry = {
        .partition = 3, .current_leader_epoch = -1, .partition_max_bytes = 1000};
    struct fetch_request_topic topic = {.topic = "t", .partitions = &entry, .partitions_count = 1};
    struct fetch_request request = {.replica_id = -1,
        .max_bytes = 1000,
        .session_epoch = -1,
        .topics = &topic,
        .topics_count = 1,
        .rack_id = ""};
    f.clients[1].session.listener_kind = API_LISTENER_TCP;
    f.clients[1].session.uid = (uid_t)-1;
    f.clients[1].session.principal[0] = '\0';

    const struct fetch_response *response = api_fixture_call(&f, 1, API_FETCH, 11, &request);
    CU_ASSERT_EQUAL(
        response->responses[0].partitions[0].error_code, BUS_ERR_NOT_LEADER_OR_FOLLOWER);

    tear_down();
}

/** A closed log would not be flushed. */
static void
test_keeps_what_is_not_flushed(void)
{
    set_up();
    struct uuid id = api_fixture_topic_id(&f, "t");
    CU_ASSERT_EQUAL(produce_to(0)->error_code, 0);
    CU_ASSERT_EQUAL(produce_to(1)->error_code, 0);
    struct cached_log *newer = log_cache_find(&f.broker.cache, id.b, 1);
    CU_ASSERT_EQUAL(log_flush(newer->log, 2, clock_mono_ns() + INT64_C(60000000000)), 0);

    /* Partition 0 is older, but only partition 1 is flushed. */
    CU_ASSERT_EQUAL(produce_to(2)->error_code, 0);
    CU_ASSERT_PTR_NOT_NULL(log_cache_find(&f.broker.cache, id.b, 0));
    CU_ASSERT_PTR_NULL(log_cache_find(&f.broker.cache, id.b, 1));

    /* If no log is flushed, the oldest is evicted. */
    CU_ASSERT_EQUAL(produce_to(3)->error_code, 0);
    CU_ASSERT_PTR_NULL(log_cache_find(&f.broker.cache, id.b, 0));

    tear_down();
}

static void
test_survives_restart(void)
{
    set_up();
    CU_ASSERT_EQUAL(produce_to(1)->base_offset, 0);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(open_count(), 0);
    CU_ASSERT_EQUAL(produce_to(1)->base_offset, 2);

    tear_down();
}

/* Sets flush.ms of topic "t", and returns the flush timer of its first partition, or NULL. */
static struct loop_timer *
flush_timer(const char *flush_ms)
{
    struct alter_configs_request_resource_config config = {"flush.ms", flush_ms};
    struct alter_configs_request_resource resource = {2, "t", &config, 1};
    struct alter_configs_request request = {&resource, 1, false};
    const struct alter_configs_response *response =
        api_fixture_call(&f, 0, API_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, 0);

    struct uuid id = api_fixture_topic_id(&f, "t");
    return log_cache_find(&f.broker.cache, id.b, 0)->flush.timer;
}

/** Nothing else flushes in this fixture. */
static void
test_flush_ms(void)
{
    static const char *const soon[] = {"flush.ms=20", NULL};
    struct log_bounds bounds = {0};
    api_fixture_init_threads(&f);
    api_fixture_create_topic(&f, "t", 1, soon);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);

    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", api_fixture_batch(&builder, 2, 1, 0), NULL), 0);
    struct uuid id = api_fixture_topic_id(&f, "t");
    const struct cached_log *log = log_cache_find(&f.broker.cache, id.b, 0);
    int64_t deadline_ms = clock_mono_ms() + 60000;
    while (log_bounds(log->log, &bounds) == 0 && bounds.durable_offset < 2 &&
           clock_mono_ms() < deadline_ms)
        loop_run_once(f.loop);

    CU_ASSERT_EQUAL(bounds.durable_offset, 2);

    /* The log needs its own timer only if flush.ms is shorter than flush.interval.ms. */
    CU_ASSERT_PTR_NULL(flush_timer("1000"));
    CU_ASSERT_PTR_NOT_NULL(flush_timer("999"));

    tear_down();
}

/* The new topic was created through another broker, which had no files of the old one. */
static void
test_waits_for_deletion(void)
{
    set_up();

    struct topic_deletion *deletion = api_fixture_begin_deletion(&f, "t");
    CU_ASSERT_EQUAL(produce_to(0)->error_code, BUS_ERR_NOT_LEADER_OR_FOLLOWER);

    api_fixture_end_deletion(&f, deletion);
    CU_ASSERT_EQUAL(produce_to(0)->error_code, 0);

    tear_down();
}

/* In the old epoch, consumers could not tell the new records from the lost ones. */
static void
test_loss_needs_epoch(void)
{
    set_up();
    const struct topic_image *topic = image_find_topic(f.broker.cache.image, "t");
    struct cached_log *log;
    CU_ASSERT_EQUAL_FATAL(replication_get_leader_log(f.broker.replication, topic, 0, &log), 0);
    int32_t epoch = log_options(log->log)->leader_epoch;
    pthread_mutex_lock(&log->log->maintenance_lock);
    pthread_mutex_lock(&log->log->mutex);
    CU_ASSERT_EQUAL(log_note_loss(log->log, LOG_LOSS_POSSIBLE), 0);
    pthread_mutex_unlock(&log->log->mutex);
    pthread_mutex_unlock(&log->log->maintenance_lock);

    /* With a file size limit of 0, the new epoch cannot be saved. */
    struct rlimit old;
    CU_ASSERT_EQUAL_FATAL(getrlimit(RLIMIT_FSIZE, &old), 0);
    void (*handler)(int) = signal(SIGXFSZ, SIG_IGN);
    CU_ASSERT_EQUAL(setrlimit(RLIMIT_FSIZE, &(struct rlimit){0, old.rlim_max}), 0);
    int rc = replication_get_leader_log(f.broker.replication, topic, 0, &log);
    CU_ASSERT_EQUAL(setrlimit(RLIMIT_FSIZE, &old), 0);
    signal(SIGXFSZ, handler);
    CU_ASSERT(rc < 0 && strstr(err_text(), "cannot start a new leader epoch"));

    CU_ASSERT_EQUAL(produce_to(0)->error_code, 0);
    CU_ASSERT_EQUAL(log_options(log->log)->leader_epoch, epoch + 1);

    tear_down();
}

/* If a log were served before the reboot is saved, a second reboot would get the same epoch. */
static void
test_reboot_needs_epoch(void)
{
    set_up();
    controller_set_boot(&f.controller, &(struct uuid){{1}});

    /* With a file size limit of 0, the new boot id cannot be saved. */
    struct rlimit old;
    CU_ASSERT_EQUAL_FATAL(getrlimit(RLIMIT_FSIZE, &old), 0);
    void (*handler)(int) = signal(SIGXFSZ, SIG_IGN);
    CU_ASSERT_EQUAL(setrlimit(RLIMIT_FSIZE, &(struct rlimit){0, old.rlim_max}), 0);
    controller_set_boot(&f.controller, &(struct uuid){{2}});
    CU_ASSERT_EQUAL(setrlimit(RLIMIT_FSIZE, &old), 0);
    signal(SIGXFSZ, handler);
    CU_ASSERT_EQUAL(produce_to(0)->error_code, BUS_ERR_KAFKA_STORAGE_ERROR);

    f.mono_ms += 10000;
    task_queue_run(f.broker.tasks);
    CU_ASSERT_EQUAL(produce_to(0)->error_code, 0);

    tear_down();
}

static int32_t
epoch_after_restart(int32_t partition)
{
    struct cached_log *log;
    api_fixture_restart(&f);
    const struct topic_image *topic = image_find_topic(f.broker.cache.image, "t");
    CU_ASSERT_FATAL(replication_get_leader_log(f.broker.replication, topic, partition, &log) == 0);
    return log_options(log->log)->leader_epoch;
}

/* A log that has vanished before its first checkpoint looks like one that was never used. */
static void
test_lost_shm_needs_epoch(void)
{
    set_up();
    CU_ASSERT_EQUAL(epoch_after_restart(0), 0);

    shm_remove_dir(f.manager->shm.fd, f.manager->shm.name);
    CU_ASSERT_EQUAL(epoch_after_restart(1), 1);
    CU_ASSERT_EQUAL(epoch_after_restart(2), 1);

    tear_down();
}

static struct age_time
read_age(void *now_ms)
{
    return (struct age_time){.now_ms = *(const int64_t *)now_ms};
}

static void
test_loss_marks_are_limited(void)
{
    enum { MARKS_MAX = 16384, OLDEST = 5 };
    int64_t now_ms;
    set_up();
    const struct age_clock original = f.manager->options.clock;
    f.manager->options.clock = (struct age_clock){.read = read_age, .context = &now_ms};
    const struct uuid id = api_fixture_topic_id(&f, "t");
    struct loss_key key = {LOSS_MARK_GROUP, &id, 0, "g"};

    for (key.partition = 0; key.partition <= MARKS_MAX; key.partition++) {
        now_ms = key.partition == OLDEST ? 1000 : 2000;
        CU_ASSERT(loss_marks_record(&f.broker.cache, key, 7));
    }
    for (key.partition = 0; key.partition <= MARKS_MAX; key.partition++)
        CU_ASSERT_EQUAL(loss_marks_get(&f.broker.cache, key), key.partition == OLDEST ? 0 : 7);

    f.manager->options.clock = original;
    tear_down();
}

/** A client may use only those partitions whose numbers are equal modulo the number of buckets. */
static void
test_hash(void)
{
    enum { BUCKETS = 32, PARTITIONS = 256 };
    static const uint8_t topic_id[STORAGE_ID_BYTES] = {1};
    uint32_t used = 0; /* a bit for each bucket */
    for (int32_t i = 0; i < PARTITIONS; i++)
        used |= 1U << partition_hash(topic_id, i * BUCKETS) % BUCKETS;
    CU_ASSERT(__builtin_popcount(used) > BUCKETS / 2);
}

/** Creates a topic, and returns the options of its last log, which is then open. */
static struct log_options *
create_and_open(const char *name)
{
    struct cached_log *log;
    api_fixture_create_topic(&f, name, 2, NULL);
    const struct topic_image *topic = image_find_topic(&f.controller.image, name);
    CU_ASSERT_EQUAL_FATAL(log_cache_get(&f.broker.cache, topic, 1, &log), 0);
    return &log->log->options;
}

static void
test_service_configures_its_logs(void)
{
    api_fixture_init(&f);
    const struct log_options *requests = create_and_open("a");
    const struct log_options *replies = create_and_open("b.replies");
    const struct log_options *private_replies = create_and_open("b.replies.me");
    struct log_options *other = create_and_open("other");
    other->segment_jitter_ms = 123; /* lasts until the log is configured again */

    CU_ASSERT_FALSE(requests->cleanup.expects_leases);
    api_fixture_create_topic(&f, "a.replies", 1, NULL);
    CU_ASSERT(requests->cleanup.expects_leases);

    CU_ASSERT_FALSE(replies->cleanup.expects_leases || private_replies->cleanup.expects_leases);
    api_fixture_create_topic(&f, "b", 1, NULL);
    CU_ASSERT(replies->cleanup.expects_leases && private_replies->cleanup.expects_leases);

    CU_ASSERT_EQUAL(other->segment_jitter_ms, 123);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"the choice of partitions does not select their buckets", test_hash},
    {"serves no log until a reboot is saved", test_reboot_needs_epoch},
    {"starts a new epoch if the shm directory has vanished", test_lost_shm_needs_epoch},
    {"serves no log that has lost records until a new epoch is saved", test_loss_needs_epoch},
    {"opens no log while a previous topic's files are being deleted", test_waits_for_deletion},
    {"evicts the least recently used log", test_closes_the_oldest},
    {"never evicts an attached log", test_keeps_what_is_used},
    {"consumers get a retriable error when the cache is full", test_retriable_error},
    {"evicts flushed logs first", test_keeps_what_is_not_flushed},
    {"reopens logs after a restart", test_survives_restart},
    {"honours a flush.ms shorter than flush.interval.ms", test_flush_ms},
    {"a full table of loss marks drops the oldest one", test_loss_marks_are_limited},
    {"a new service configures its open logs, and no others", test_service_configures_its_logs},
    {NULL, NULL},
};

void
register_log_cache(void)
{
    unit_register("log_cache", cases);
}
