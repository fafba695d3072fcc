/* SPDX-License-Identifier: Apache-2.0
 * Tests for a group member whose coordinator rejects its requests for a while: it keeps reading,
 * and still commits on leaving. Also tests for a worker whose jobs cannot be read or acknowledged.
 */
#include "base/clock.h"
#include "consumer/commit.h"
#include "lib/fake_busd.h"
#include "protocol/share.h"
#include "shm/broker_page.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <poll.h>
#include <string.h>
#include <unistd.h>

enum { RECORDS = 5 };

static struct fake_busd fake;
static struct bus *bus;
static struct bus_consumer *consumer;
static pthread_mutex_t slow_disk = PTHREAD_MUTEX_INITIALIZER; /* blocks commits */

/* Written by the fake busd's thread. */
static int16_t rejection;
static _Atomic int rejections; /* remaining */
static _Atomic int commits;
static _Atomic int64_t committed;
static _Atomic bool left;
static _Atomic bool is_loading; /* heartbeats are rejected */
static _Atomic int retries;     /* of those */
static _Atomic int16_t fetch_error;
static _Atomic int fetches;

static void
handle_heartbeat(const struct fake_request *request)
{
    const struct consumer_group_heartbeat_request *body = request->message;
    int error = is_loading ? BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS : 0;
    retries += error != 0;
    if (body->member_epoch < 0)
        left = true;
    fake_respond_heartbeat(&fake, request, error);
}

static void
handle_fetch(const struct fake_request *request)
{
    struct offset_fetch_response_group_topic_partition item = {.committed_offset = -1};
    struct offset_fetch_response_group_topic topic = {
        .name = "t", .partitions = &item, .partitions_count = 1};
    struct offset_fetch_response_group group = {
        .group_id = "g", .topics = &topic, .topics_count = 1};
    struct offset_fetch_response response = {.groups = &group, .groups_count = 1};
    group.error_code = fetch_error;
    fetches++;
    fake_respond(request, &response, NULL, 0);
}

static void
handle_commit(const struct fake_request *request)
{
    const struct offset_commit_request *body = request->message;
    struct offset_commit_response_topic_partition item = {0};
    struct offset_commit_response_topic topic = {
        .name = "t", .partitions = &item, .partitions_count = 1};
    struct offset_commit_response response = {.topics = &topic, .topics_count = 1};

    pthread_mutex_lock(&slow_disk);
    pthread_mutex_unlock(&slow_disk);

    CU_ASSERT(!left);
    commits++;
    if (rejections > 0 && rejections--)
        item.error_code = rejection;
    else
        committed = body->topics[0].partitions[0].committed_offset;
    fake_respond(request, &response, NULL, 0);
}

static bool
coordinate(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    switch (request->api->key) {
    case API_CONSUMER_GROUP_HEARTBEAT:
        handle_heartbeat(request);
        return true;
    case API_OFFSET_FETCH:
        handle_fetch(request);
        return true;
    case API_OFFSET_COMMIT:
        handle_commit(request);
        return true;
    default:
        return false;
    }
}

static void
write_records(void)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_message message = {
        .has_partition = true, .timestamp_ms = BUS_TIME_NOW, .value = "v", .value_size = 1};
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, NULL, &producer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
    for (int i = 0; i < RECORDS; i++)
        CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    CU_ASSERT_EQUAL(bus_producer_close(&producer, 10000), 0);
}

static void
read_records(void)
{
    struct bus_record records[RECORDS];
    for (int got = 0; got < RECORDS;) {
        int n = bus_poll(consumer, records, RECORDS, 10000);
        CU_ASSERT_FATAL(n >= 0);
        got += n;
    }
}

/* Starts the fake busd, opens the consumer, and writes the records. */
static void
open_consumer(fake_hook *hook)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    fake.hook = hook;

    struct bus_config *config = bus_config_new();
    bus_config_set(config, "socket.path", fake.path);
    bus_config_set(config, "group.id", "g");
    bus_config_set(config, "auto.offset.reset", "earliest");
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, config, &consumer), 0);
    bus_config_free(&config);

    write_records();
}

/* Sets up a member that has not polled yet. */
static void
subscribe(void)
{
    const char *const topics[] = {"t"};
    rejections = commits = retries = 0;
    committed = -1;
    left = is_loading = false;

    open_consumer(coordinate);
    CU_ASSERT_EQUAL_FATAL(bus_subscribe(consumer, topics, 1), 0);
}

/* Sets up a member that has read all records. */
static void
set_up(void)
{
    subscribe();
    read_records();
    CU_ASSERT_EQUAL(commits, 0);
}

static void
tear_down(void)
{
    bus_close(&bus);
    fake_busd_fini(&fake);
}

/* Closes a member whose next `count` commits are rejected with `error`. */
static void
leave_rejected(int16_t error, int count)
{
    set_up();
    rejection = error;
    rejections = count;
    bus_consumer_close(&consumer, -1);
    tear_down();
}

static void
test_reads_on(void)
{
    struct bus_record record;
    set_up();

    is_loading = true;
    for (int i = 0; retries < 3 && i < 6000; i++)
        CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &record, 1, 10), 0);
    CU_ASSERT_FATAL(retries >= 3);

    write_records();
    read_records();

    is_loading = false;
    bus_consumer_close(&consumer, -1);
    tear_down();
}

/*
 * busd rejects commits whose epoch has just been replaced, while it loads offsets, and while the
 * disk is slow. A member that leaves at such a time retries.
 */
static void
test_rejected_temporarily(void)
{
    static const int16_t errors[] = {BUS_ERR_STALE_MEMBER_EPOCH,
        BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS, BUS_ERR_COORDINATOR_NOT_AVAILABLE};
    for (size_t i = 0; i < sizeof errors / sizeof errors[0]; i++) {
        leave_rejected(errors[i], 3);
        CU_ASSERT_EQUAL(commits, 4);
        CU_ASSERT_EQUAL(committed, RECORDS);
        CU_ASSERT(left);
    }
}

/* A permanent error does not delay leaving. */
static void
test_rejected_permanently(void)
{
    leave_rejected(BUS_ERR_UNKNOWN_MEMBER_ID, 1);
    CU_ASSERT_EQUAL(commits, 1);
    CU_ASSERT_EQUAL(committed, -1);
}

/*
 * Replaces the member with a standalone consumer that has read everything and commits on each poll.
 */
static void
set_up_each_poll(void)
{
    struct bus_assignment all = {.topic = "t", .partition = 0, .offset = RECORDS};
    set_up();
    bus_consumer_close(&consumer, -1);
    left = false;
    commits = 0;
    committed = -1;

    struct bus_config *config = bus_config_new();
    bus_config_set(config, "group.id", "g");
    bus_config_set(config, "auto.commit.interval.ms", "0");
    bus_config_set(config, "retry.backoff.ms", "50");
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, config, &consumer), 0);
    bus_config_free(&config);
    CU_ASSERT_EQUAL_FATAL(bus_assign(consumer, &all, 1), 0);
}

/* A commit response wakes the poll, which must not count that as a new poll. */
static void
test_rejected_with_each_poll(void)
{
    struct bus_record record;
    set_up_each_poll();
    rejection = BUS_ERR_UNKNOWN_MEMBER_ID;
    rejections = INT32_MAX;

    CU_ASSERT_EQUAL(bus_poll(consumer, &record, 1, 200), 0);
    bus_consumer_close(&consumer, -1);
    CU_ASSERT(commits >= 2 && commits <= 200 / 50 + 2); /* per retry.backoff.ms, plus the last */
    tear_down();
}

/* Polls arrive faster than commit responses. */
static void
test_in_flight_with_each_poll(void)
{
    struct bus_record record;
    set_up_each_poll();

    pthread_mutex_lock(&slow_disk);
    for (int i = 0; i < 10; i++)
        CU_ASSERT_EQUAL(bus_poll(consumer, &record, 1, 0), 0);
    pthread_mutex_unlock(&slow_disk);

    commit_queue_drain(consumer, INT64_MAX);
    CU_ASSERT_EQUAL(bus_poll(consumer, &record, 1, 0), 0);
    commit_queue_drain(consumer, INT64_MAX);

    CU_ASSERT_EQUAL(commits, 1);
    CU_ASSERT_EQUAL(committed, RECORDS);

    bus_consumer_close(&consumer, -1);
    tear_down();
}

/* Polls until three more requests for offsets have failed. Returns how often a poll has failed. */
static int
count_failed_polls(int16_t error)
{
    struct bus_record record;
    int count = 0;
    fetch_error = error;
    fetches = 0;
    for (int i = 0; fetches < 3 && i < 6000; i++)
        count += bus_poll(consumer, &record, 1, 10) < 0;
    fetch_error = 0;
    return count;
}

static void
test_error_in_retry(void)
{
    subscribe();
    CU_ASSERT_EQUAL(count_failed_polls(BUS_ERR_STALE_MEMBER_EPOCH), 0);
    CU_ASSERT_EQUAL(count_failed_polls(BUS_ERR_GROUP_AUTHORIZATION_FAILED), 1);

    read_records();
    bus_consumer_close(&consumer, -1);
    tear_down();
}

/* ---- workers --------------------------------------------------------------------------------- */

enum { WAIT_MS = 60000, IDLE_FETCH_MS = 10 };

/* The leader's state of a queue whose only job is at offset 0. */
static struct {
    _Atomic int stale_fetches; /* remaining; their location is in another shm generation */
    _Atomic int16_t accept_error;
    _Atomic bool is_taken;
    _Atomic int unseen_releases, failed_deliveries;
} queue;

static struct shm_broker_page *page;
static int page_fd;

/* Applies the acknowledgement in a request, if it has one. Returns its error code. */
static int16_t
apply_ack(const struct share_fetch_request *body)
{
    if (body->topics_count == 0 || body->topics->partitions->acknowledgement_batches_count == 0)
        return 0;

    const struct share_fetch_request_topic_partition_batch *ack =
        body->topics->partitions->acknowledgement_batches;
    if (ack->acknowledge_types[0] == SHARE_ACK_RELEASE) {
        queue.is_taken = false;
        queue.unseen_releases += ack->unseen;
        queue.failed_deliveries += !ack->unseen;
    }
    if (ack->acknowledge_types[0] == SHARE_ACK_ACCEPT)
        return queue.accept_error;
    return 0;
}

static void
handle_share_fetch(const struct fake_request *request)
{
    const struct share_fetch_request *body = request->message;
    struct share_fetch_response_topic_partition_current_leader leader = {0};
    struct share_fetch_response_topic_partition_range range = {.delivery_count = 1};
    struct share_fetch_response_topic_partition_location location = {
        .generation = (int32_t)fake.generation};
    struct share_fetch_response_topic_partition item = {.acknowledge_error_code = apply_ack(body),
        .current_leader = &leader,
        .acquired_records = &range,
        .location = &location};

    if (body->max_records > 0 && !queue.is_taken) {
        queue.is_taken = true;
        item.acquired_records_count = 1;
        if (queue.stale_fetches > 0) {
            queue.stale_fetches--;
            location.generation++;
        }
    } else if (body->max_wait_ms > 0) { /* the worker sends the next fetch at once */
        poll(&(struct pollfd){.fd = request->fd, .events = POLLIN}, 1, IDLE_FETCH_MS);
    }

    struct share_fetch_response_topic topic = {.partitions = &item, .partitions_count = 1};
    memcpy(topic.topic_id.b, fake.topic_id, sizeof fake.topic_id);
    struct share_fetch_response response = {.acquisition_lock_timeout_ms = INT32_MAX,
        .responses = &topic,
        .responses_count = 1,
        .acks_stored = true};
    fake_respond(request, &response, NULL, 0);
}

static bool
lead_queue(struct fake_busd *busd, const struct fake_request *request)
{
    const struct share_group_heartbeat_response joined = {
        .member_epoch = 1, .heartbeat_interval_ms = WAIT_MS};
    (void)busd;
    switch (request->api->key) {
    case API_ATTACH_BROKER:
        fake_respond(
            request, &(struct attach_broker_response){.clock_ms = clock_mono_ms()}, &page_fd, 1);
        return true;
    case API_SHARE_GROUP_HEARTBEAT:
        fake_respond(request, &joined, NULL, 0);
        return true;
    case API_SHARE_FETCH:
        handle_share_fetch(request);
        return true;
    default:
        return false;
    }
}

/* Sets up a worker that has not polled yet. */
static void
set_up_worker(void)
{
    memset(&queue, 0, sizeof queue);
    page_fd = shm_broker_page_create(&page);
    CU_ASSERT_FATAL(page_fd >= 0);
    page->lease_ms = INT64_MAX;

    open_consumer(lead_queue);
    fake.unreachable = -1; /* a worker routes its connections even to broker 0 */
    CU_ASSERT_EQUAL_FATAL(bus_subscribe_shared(consumer, (const char *[]){"t"}, 1), 0);
}

static void
tear_down_worker(void)
{
    tear_down();
    shm_broker_page_unmap(page);
    close(page_fd);
}

/* In another log, the job's location may have a different record. */
static void
test_job_of_other_log(void)
{
    struct bus_record job;
    set_up_worker();
    queue.stale_fetches = 2;

    CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &job, 1, WAIT_MS), 1);
    CU_ASSERT(queue.unseen_releases >= 2);
    CU_ASSERT_EQUAL(queue.failed_deliveries, 0);

    CU_ASSERT_EQUAL(bus_ack(consumer, &job, BUS_ACCEPT), 0);
    CU_ASSERT_EQUAL(bus_consumer_close(&consumer, WAIT_MS), 0);
    tear_down_worker();
}

static void
test_rejected_ack(void)
{
    struct bus_record job;
    set_up_worker();
    queue.accept_error = BUS_ERR_TOPIC_AUTHORIZATION_FAILED;

    CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &job, 1, WAIT_MS), 1);
    CU_ASSERT_EQUAL(bus_ack(consumer, &job, BUS_ACCEPT), 0);
    CU_ASSERT_EQUAL(bus_commit_sync(consumer, WAIT_MS), -BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "t-0: acknowledged records may be delivered again"));

    CU_ASSERT_EQUAL(bus_consumer_close(&consumer, WAIT_MS), 0);
    tear_down_worker();
}

static const struct unit_case cases[] = {
    {"keeps reading while its coordinator loads the group", test_reads_on},
    {"retries the final commit until the group accepts it", test_rejected_temporarily},
    {"does not retry a final commit that fails permanently", test_rejected_permanently},
    {"backs off after a rejected automatic commit", test_rejected_with_each_poll},
    {"does not resend a position that is in flight", test_in_flight_with_each_poll},
    {"reports a new error of a missing partition, once", test_error_in_retry},
    {"a worker releases a job of another log unseen", test_job_of_other_log},
    {"a worker reports a rejected acknowledgement, once", test_rejected_ack},
    {NULL, NULL},
};

void
register_client_member(void)
{
    unit_register("client_member", cases);
}
