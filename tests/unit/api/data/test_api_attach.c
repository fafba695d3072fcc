/* SPDX-License-Identifier: Apache-2.0
 * AttachPartition, OpenSegment, DetachPartition, ReportStall, and the end of attachments.
 */
#include "api/request/attachments.h"
#include "base/clock.h"
#include "base/err.h"
#include "shm/append.h"
#include "shm/partition.h"
#include "shm/segment.h"
#include "storage/log/log_internal.h"
#include "unit/fixture/api.h"

#include <fcntl.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <unistd.h>

enum { NONE = 0, READ = 1, WRITE = 2 };

static struct api_fixture f;
static struct batch_builder builder;

static void
set_up(const char *const *settings)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 2, settings);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
}

static void
tear_down(void)
{
    builder_fini(&builder);
    api_fixture_fini(&f);
}

static const struct attach_partition_response *
attach_to(int client, const char *topic, int32_t partition, int8_t access)
{
    struct attach_partition_request request = {.topic_name = topic,
        .partition = partition,
        .access = access,
        .layout_version = SHM_LAYOUT_VERSION,
        .checks_caller = true};
    const struct attach_partition_response *response =
        api_fixture_call(&f, client, API_ATTACH_PARTITION, 0, &request);
    CU_ASSERT_EQUAL(response->error_code != 0, response->error_message != NULL);
    return response;
}

static bool
is_writable(int fd)
{
    return (fcntl(fd, F_GETFL) & O_ACCMODE) == O_RDWR;
}

static int
fd_of(int client, int index)
{
    CU_ASSERT_FATAL(index < f.clients[client].response.fd_count);
    return f.clients[client].response.fds[index];
}

static void
test_writes(void)
{
    set_up(NULL);

    const struct attach_partition_response *response = attach_to(0, "t", 1, WRITE);

    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->access, WRITE);
    CU_ASSERT_FALSE(response->via_broker);
    struct uuid id = api_fixture_topic_id(&f, "t");
    CU_ASSERT_EQUAL(memcmp(&response->topic_id, &id, sizeof id), 0);

    CU_ASSERT_FATAL(response->segments_count >= 1);
    CU_ASSERT_EQUAL(f.clients[0].response.fd_count, 4 + response->segments_count);
    CU_ASSERT(is_writable(fd_of(0, 0)));
    CU_ASSERT(is_writable(fd_of(0, 1)));
    CU_ASSERT(is_writable(fd_of(0, 4)));
    CU_ASSERT_EQUAL(response->segments[0].base_offset, 0);
    CU_ASSERT(response->segments[0].reserved_bytes > 0);

    CU_ASSERT_EQUAL(HASH_COUNT(f.clients[0].session.attachments), 1);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_ATTACHMENTS], 1);
    tear_down();
}

static void
test_reads(void)
{
    set_up(NULL);

    const struct attach_partition_response *response = attach_to(1, "t", 0, READ);

    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->access, READ);
    CU_ASSERT_TRUE(response->via_broker);
    CU_ASSERT_EQUAL(f.clients[1].response.fd_count, 2 + response->segments_count);
    CU_ASSERT_FALSE(is_writable(fd_of(1, 0)));
    CU_ASSERT(is_writable(fd_of(1, 1)));
    CU_ASSERT_FALSE(is_writable(fd_of(1, 2)));

    void *page = mmap(NULL, SHM_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd_of(1, 0), 0);
    CU_ASSERT_PTR_EQUAL(page, MAP_FAILED);
    tear_down();
}

static void
test_other_pids(void)
{
    set_up(NULL);
    f.clients[0].session.same_pid_namespace = false;

    struct attach_partition_request declining = {.topic_name = "t",
        .access = WRITE,
        .layout_version = SHM_LAYOUT_VERSION,
        .checks_caller = true,
        .declines = true};
    const struct attach_partition_response *response =
        api_fixture_call(&f, 0, API_ATTACH_PARTITION, 0, &declining);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->access, NONE);
    CU_ASSERT_TRUE(response->via_broker);
    CU_ASSERT_EQUAL(f.clients[0].response.fd_count, 0);

    CU_ASSERT_EQUAL(attach_to(0, "t", 0, READ)->access, READ);
    response = attach_to(0, "t", 0, WRITE);
    CU_ASSERT_EQUAL(response->access, WRITE);
    CU_ASSERT_TRUE(response->is_foreign);
    tear_down();
}

static void
test_via_broker(void)
{
    set_up(NULL);

    const struct attach_partition_response *response = attach_to(1, "t", 0, WRITE);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->access, NONE);
    CU_ASSERT_TRUE(response->via_broker);
    CU_ASSERT_EQUAL(f.clients[1].response.fd_count, 0);
    CU_ASSERT_EQUAL(HASH_COUNT(f.clients[1].session.attachments), 0);

    /* Membership of the group for direct access is all that the client lacked. */
    f.clients[1].session.groups[1] = API_FIXTURE_GID_DIRECT;
    f.clients[1].session.group_count = 2;
    CU_ASSERT_EQUAL(attach_to(1, "t", 0, WRITE)->access, WRITE);
    tear_down();
}

static void
test_rejects(void)
{
    static const char *const closed[] = {"access.read=self", "access.write=self", NULL};
    set_up(closed);

    CU_ASSERT_EQUAL(attach_to(1, "t", 0, READ)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    const struct attach_partition_response *response = attach_to(1, "t", 0, WRITE);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_PTR_NOT_NULL(strstr(response->error_message, "User:outsider"));
    CU_ASSERT_PTR_NOT_NULL(strstr(response->error_message, "topic t"));

    CU_ASSERT_EQUAL(attach_to(0, "nope", 0, READ)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(attach_to(0, "t", 2, READ)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(attach_to(0, "t", -1, READ)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(attach_to(0, "t", 0, 3)->error_code, BUS_ERR_INVALID_REQUEST);

    struct attach_partition_request old = {.topic_name = "t",
        .access = READ,
        .layout_version = SHM_LAYOUT_VERSION + 1,
        .checks_caller = true};
    response = api_fixture_call(&f, 0, API_ATTACH_PARTITION, 0, &old);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_LAYOUT_VERSION);
    CU_ASSERT_EQUAL(f.clients[0].response.fd_count, 0);

    /* A client without ChecksCaller would trust the files of a sole writer. */
    old.layout_version = SHM_LAYOUT_VERSION;
    old.checks_caller = false;
    response = api_fixture_call(&f, 0, API_ATTACH_PARTITION, 0, &old);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_LAYOUT_VERSION);
    CU_ASSERT_EQUAL(f.clients[0].response.fd_count, 0);
    tear_down();
}

static void
test_quota(void)
{
    set_up(NULL);
    resource_limit_set(&f.clients[0].limits, RESOURCE_ATTACHMENTS, 1, BROKER_CLIENT_MAX_ATTACHED);

    /* A second attachment to the same partition is not charged again. */
    CU_ASSERT_EQUAL(attach_to(0, "t", 0, WRITE)->error_code, 0);
    CU_ASSERT_EQUAL(attach_to(0, "t", 0, READ)->error_code, 0);
    CU_ASSERT_EQUAL(attach_to(0, "t", 1, READ)->error_code, BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_EQUAL(f.clients[0].response.fd_count, 0);

    api_session_closed(f.api, &f.clients[0].session);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_ATTACHMENTS], 0);
    CU_ASSERT_EQUAL(attach_to(0, "t", 1, READ)->error_code, 0);
    tear_down();
}

static int16_t
detach(int client, int32_t partition)
{
    struct detach_partition_request request = {
        .topic_id = api_fixture_topic_id(&f, "t"), .partition = partition};
    const struct detach_partition_response *response =
        api_fixture_call(&f, client, API_DETACH_PARTITION, 0, &request);
    return response->error_code;
}

static void
test_detaches(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(detach(0, 0), BUS_ERR_RESOURCE_NOT_FOUND);

    attach_to(0, "t", 0, WRITE);
    attach_to(0, "t", 0, READ);
    CU_ASSERT_EQUAL(HASH_COUNT(f.clients[0].session.attachments), 1);
    CU_ASSERT_EQUAL(detach(0, 1), BUS_ERR_RESOURCE_NOT_FOUND);

    CU_ASSERT_EQUAL(detach(0, 0), 0);
    CU_ASSERT_EQUAL(detach(0, 0), BUS_ERR_RESOURCE_NOT_FOUND);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_ATTACHMENTS], 0);
    tear_down();
}

/* ---- a writer's mapping, built from a response ----------------------------------------------- */

static int
no_source(
    void *context, int64_t seq, int64_t offset, struct shm_segment **segment, uint32_t *position)
{
    (void)context;
    (void)seq;
    (void)offset;
    (void)segment;
    (void)position;
    return err_set(BUS_ERR_DAEMON_UNAVAILABLE, "this test does not open further segments");
}

/* Maps a partition, taking over the fds of the client's AttachPartition response. */
static void
map_response(
    int client, const struct attach_partition_response *response, struct shm_partition *mapping)
{
    struct api_fixture_client *p = &f.clients[client];
    bool writable = response->access == WRITE;
    struct shm_partition_fds fds = {.control = p->response.fds[0], .doorbell = p->response.fds[1]};
    struct shm_source source = {.open = no_source};
    p->response.fds[0] = p->response.fds[1] = -1;
    CU_ASSERT_EQUAL_FATAL(
        shm_partition_init(mapping, fds, writable, response->topic_id.b, 0, source), 0);

    for (int i = 0; i < response->segments_count; i++) {
        struct shm_segment *segment;
        int index = (writable ? 4 : 2) + i;
        CU_ASSERT_EQUAL_FATAL(shm_segment_open(p->response.fds[index],
                                  (size_t)response->segments[i].reserved_bytes, writable, &segment),
            0);
        p->response.fds[index] = -1;
        segment->seq = response->segments[i].seq;
        segment->base_offset = response->segments[i].base_offset;
        segment->next_offset = -1;
        shm_partition_add(mapping, segment);
    }
}

static int
append_direct(struct shm_partition *mapping, struct append_result *result)
{
    struct bytes batch = api_fixture_batch(&builder, 3, f.wall_ms, 0);
    struct append_batch append = {
        .bytes = batch.data, .size_bytes = (size_t)batch.len, .offset_count = 3};
    return shm_append(mapping, &append, clock_mono_ns() + INT64_C(10000000000), result);
}

static void
test_appends_directly(void)
{
    set_up(NULL);
    struct shm_partition mapping;
    struct append_result result;
    int64_t base;
    map_response(0, attach_to(0, "t", 0, WRITE), &mapping);

    CU_ASSERT_EQUAL(append_direct(&mapping, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(result.base_offset, 0);
    CU_ASSERT_EQUAL(
        api_fixture_produce(&f, 1, "t", api_fixture_batch(&builder, 2, 1, 0), &base), 0);
    CU_ASSERT_EQUAL(base, 3);
    CU_ASSERT_EQUAL(append_direct(&mapping, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(result.base_offset, 5);

    shm_partition_fini(&mapping);
    tear_down();
}

static void
test_deletion_ends_writers(void)
{
    set_up(NULL);
    struct shm_partition mapping;
    struct append_result result;
    map_response(0, attach_to(0, "t", 0, WRITE), &mapping);
    CU_ASSERT_EQUAL(append_direct(&mapping, &result), APPEND_DONE);

    const char *name = "t";
    struct delete_topics_request request = {.topic_names = &name, .topic_names_count = 1};
    const struct delete_topics_response *response =
        api_fixture_call(&f, 0, API_DELETE_TOPICS, 5, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, 0);

    CU_ASSERT_EQUAL(append_direct(&mapping, &result), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    /* The session still lists the deleted partition, which a kick and the close must tolerate. */
    api_kicked(f.api, &f.clients[0].session);
    api_session_closed(f.api, &f.clients[0].session);
    CU_ASSERT_EQUAL(HASH_COUNT(f.clients[0].session.attachments), 0);
    shm_partition_fini(&mapping);
    tear_down();
}

/* Clients are not required to detach deleted topics. */
static void
test_deleted_do_not_count(void)
{
    const char *name = "t";
    struct delete_topics_request request = {.topic_names = &name, .topic_names_count = 1};
    set_up(NULL);
    resource_limit_set(&f.clients[0].limits, RESOURCE_ATTACHMENTS, 2, BROKER_CLIENT_MAX_ATTACHED);

    for (int round = 0; round < 5; round++) {
        CU_ASSERT_EQUAL(attach_to(0, "t", 0, READ)->error_code, 0);
        CU_ASSERT_EQUAL(attach_to(0, "t", 1, READ)->error_code, 0);
        api_fixture_call(&f, 0, API_DELETE_TOPICS, 5, &request);
        api_fixture_create_topic(&f, "t", 3, NULL);
    }

    CU_ASSERT_EQUAL(attach_to(0, "t", 0, READ)->error_code, 0);
    CU_ASSERT_EQUAL(attach_to(0, "t", 1, READ)->error_code, 0);
    CU_ASSERT_EQUAL(attach_to(0, "t", 2, READ)->error_code, BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_EQUAL(HASH_COUNT(f.clients[0].session.attachments), 2);
    tear_down();
}

static void
test_kick_preallocates(void)
{
    static const char *const small[] = {
        "segment.bytes=16777216", "segment.preallocate.bytes=65536", NULL};
    set_up(small);
    struct shm_partition mapping;
    struct append_result result;
    map_response(0, attach_to(0, "t", 0, WRITE), &mapping);

    /* Use up the preallocated space. */
    int appended = 0;
    int rc = APPEND_DONE;
    while (rc == APPEND_DONE && appended < 100000) {
        rc = append_direct(&mapping, &result);
        appended += rc == APPEND_DONE;
    }
    CU_ASSERT_EQUAL(rc, APPEND_NO_SPACE);

    api_kicked(f.api, &f.clients[0].session);
    CU_ASSERT_EQUAL(append_direct(&mapping, &result), APPEND_DONE);
    CU_ASSERT_EQUAL(result.base_offset, 3 * appended);

    shm_partition_fini(&mapping);
    tear_down();
}

/* ---- OpenSegment ---------------------------------------------------------------------------- */

static const struct open_segment_response *
open_segment(int client, int64_t seq, int64_t offset, int32_t generation)
{
    struct open_segment_request request = {.topic_id = api_fixture_topic_id(&f, "t"),
        .generation = generation,
        .seq = seq,
        .offset = offset,
        .layout_version = SHM_LAYOUT_VERSION};
    return api_fixture_call(&f, client, API_OPEN_SEGMENT, 0, &request);
}

static void
test_opens_segments(void)
{
    set_up(NULL);
    int32_t generation = attach_to(1, "t", 0, READ)->generation;
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", api_fixture_batch(&builder, 5, 1, 0), NULL), 0);

    const struct open_segment_response *response = open_segment(1, -1, 3, generation);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->base_offset, 0);
    CU_ASSERT_EQUAL(response->next_base_offset, -1);
    CU_ASSERT_EQUAL(response->bytes, -1);
    CU_ASSERT(response->capacity > 0);
    CU_ASSERT_FALSE(is_writable(fd_of(1, 0)));

    attach_to(0, "t", 0, WRITE);
    response = open_segment(0, response->seq, -1, generation);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT(is_writable(fd_of(0, 0)));
    tear_down();
}

static void
test_rejects_segments(void)
{
    static const char *const closed[] = {"access.read=self", NULL};
    set_up(closed);
    int32_t generation = attach_to(0, "t", 0, READ)->generation;

    CU_ASSERT_EQUAL(open_segment(0, -1, 99, generation)->error_code, BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL(
        open_segment(0, 0, -1, generation + 1)->error_code, BUS_ERR_NOT_LEADER_OR_FOLLOWER);
    CU_ASSERT_EQUAL(open_segment(0, 99, -1, generation)->error_code, BUS_ERR_RESOURCE_NOT_FOUND);

    CU_ASSERT_EQUAL(
        open_segment(1, -1, 0, generation)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(f.clients[1].response.fd_count, 0);

    struct open_segment_request request = {.seq = -1, .layout_version = SHM_LAYOUT_VERSION};
    const struct open_segment_response *response =
        api_fixture_call(&f, 0, API_OPEN_SEGMENT, 0, &request);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_UNKNOWN_TOPIC_ID);
    request.layout_version = 0;
    response = api_fixture_call(&f, 0, API_OPEN_SEGMENT, 0, &request);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_LAYOUT_VERSION);
    tear_down();
}

/* ---- ReportStall ---------------------------------------------------------------------------- */

static int
report(int client, int32_t generation)
{
    struct report_stall_request request = {
        .topic_id = api_fixture_topic_id(&f, "t"), .generation = generation};
    return api_fixture_send(&f, client, API_REPORT_STALL, 0, &request);
}

/* Ticks until the response arrives. Storage uses the real clock to time out the lock. */
static const struct report_stall_response *
await_report(int client)
{
    int64_t deadline_ms = clock_mono_ms() + 30000;
    while (f.clients[client].session.requests && clock_mono_ms() < deadline_ms) {
        CU_ASSERT(f.armed_ms > f.mono_ms);
        api_fixture_advance(&f, LOG_RETRY_MS);
    }

    const struct report_stall_response *response = api_fixture_response(&f, client);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    return response;
}

static void
test_evicts(void)
{
    set_up(NULL);
    struct shm_partition mapping;
    const struct attach_partition_response *response = attach_to(0, "t", 0, WRITE);
    int32_t generation = response->generation;
    map_response(0, response, &mapping);

    struct lock_holder holder;
    lock_holder_start(&holder, mapping.control);

    CU_ASSERT_EQUAL(report(0, generation), API_PARKED);
    CU_ASSERT_TRUE(await_report(0)->evicted);

    /* A second report names the generation that the eviction has ended. */
    CU_ASSERT_EQUAL(report(0, generation), API_RESPONDED);
    CU_ASSERT_FALSE(((const struct report_stall_response *)api_fixture_response(&f, 0))->evicted);

    CU_ASSERT(attach_to(0, "t", 0, WRITE)->generation != generation);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 1, "t", api_fixture_batch(&builder, 1, 1, 0), NULL), 0);

    lock_holder_release(&holder);
    shm_partition_fini(&mapping);
    tear_down();
}

static void
test_stall_rejects(void)
{
    set_up(NULL);
    int32_t generation = attach_to(1, "t", 0, READ)->generation;

    /* Only a writer may report a stall. */
    CU_ASSERT_EQUAL(report(1, generation), API_RESPONDED);
    const struct report_stall_response *response = api_fixture_response(&f, 1);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(response->error_message);

    /* A writer may report one, but no process holds the lock. */
    attach_to(0, "t", 0, WRITE);
    CU_ASSERT_EQUAL(report(0, generation), API_RESPONDED);
    response = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_FALSE(response->evicted);
    tear_down();
}

static void
test_open_partitions_are_shared(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "max.open.partitions", "20"), 0);
    api_fixture_create_topic(&f, "wide", 20, NULL);
    memcpy(f.clients[1].session.account, "anna", sizeof "anna");

    for (int32_t i = 0; i < 18; i++)
        CU_ASSERT_EQUAL(attach_to(1, "wide", i, READ)->error_code, 0);

    const struct attach_partition_response *response = attach_to(1, "wide", 18, READ);
    CU_ASSERT_EQUAL_FATAL(response->error_code, BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_PTR_NOT_NULL(strstr(response->error_message, "max.open.partitions"));

    struct fetch_request_topic_partition partitions[] = {{.partition = 18}, {.partition = 19}};
    partitions[0].current_leader_epoch = partitions[1].current_leader_epoch = -1;
    struct fetch_request_topic topic = {
        .topic = "wide", .partitions = partitions, .partitions_count = 2};
    struct fetch_request fetch = {.replica_id = -1,
        .max_wait_ms = 1000,
        .min_bytes = 1,
        .max_bytes = 1000,
        .topics = &topic,
        .topics_count = 1};
    CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_FETCH, 4, &fetch), API_PARKED);

    /* Other users can still open partitions, also while that fetch waits. */
    f.clients[2].session.uid = API_FIXTURE_OTHER_UID + 1;
    memcpy(f.clients[2].session.account, "bert", sizeof "bert");
    CU_ASSERT_EQUAL(attach_to(2, "t", 0, READ)->error_code, 0);
    CU_ASSERT_EQUAL(attach_to(0, "t", 1, READ)->error_code, 0);
    CU_ASSERT_EQUAL(attach_to(2, "wide", 0, READ)->error_code, 0);
    tear_down();
}

static void
test_revoked_writer_keeps_lock_file(void)
{
    enum { WRITERS_LOCK = 3 };
    set_up(NULL);
    f.clients[1].session.groups[0] = API_FIXTURE_GID_DIRECT;
    f.clients[1].session.group_count = 1;
    CU_ASSERT_EQUAL_FATAL(attach_to(1, "t", 0, WRITE)->access, WRITE);
    CU_ASSERT_EQUAL(flock(fd_of(1, WRITERS_LOCK), LOCK_EX | LOCK_NB), 0);

    f.clients[1].session.group_count = 0;
    api_reauthorize(f.api);

    CU_ASSERT_EQUAL(attach_to(0, "t", 0, WRITE)->access, WRITE);
    tear_down();
}

static void
test_change_awaits_revocation(void)
{
    enum { RESOURCE_TOPIC = 2 };
    struct incremental_alter_configs_request_resource_config config = {"flush.messages", 0, "1"};
    struct incremental_alter_configs_request_resource resource = {RESOURCE_TOPIC, "t", &config, 1};
    const struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};

    set_up(NULL);
    CU_ASSERT_EQUAL_FATAL(attach_to(0, "t", 0, WRITE)->access, WRITE);
    struct uuid id = api_fixture_topic_id(&f, "t");
    struct log *log = log_cache_find(&f.broker.cache, id.b, 0)->log;
    uint32_t generation = log->generation_number;

    /* The change ends direct writing, but the revocation must wait while this lock is held. */
    pthread_mutex_lock(&log->maintenance_lock);

    api_fixture_send(&f, 2, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    while (settings_int(&topic->settings, TOPIC_FLUSH_MESSAGES) != 1)
        api_fixture_advance(&f, 0);
    api_fixture_advance(&f, LOG_RETRY_MS);
    CU_ASSERT_PTR_NULL(api_fixture_response(&f, 2));

    /* A second change waits too, although revocations were postponed before it began. */
    config.value = "2";
    api_fixture_send(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    while (settings_int(&topic->settings, TOPIC_FLUSH_MESSAGES) != 2)
        api_fixture_advance(&f, 0);
    api_fixture_advance(&f, LOG_RETRY_MS);
    CU_ASSERT_PTR_NULL(api_fixture_response(&f, 0));

    pthread_mutex_unlock(&log->maintenance_lock);
    api_fixture_advance(&f, LOG_RETRY_MS);
    CU_ASSERT_PTR_NOT_NULL(api_fixture_response(&f, 0));
    CU_ASSERT_PTR_NOT_NULL(api_fixture_response(&f, 2));
    CU_ASSERT(log->generation_number > generation);
    tear_down();
}

static void
test_attach_awaits_maintenance(void)
{
    set_up((const char *[]){"storage.type=memory", "retention.bytes=4194304", nullptr});
    CU_ASSERT_EQUAL_FATAL(attach_to(1, "t", 0, READ)->access, READ);
    struct uuid id = api_fixture_topic_id(&f, "t");
    struct log *log = log_cache_find(&f.broker.cache, id.b, 0)->log;
    uint32_t solo_generation;
    CU_ASSERT_EQUAL_FATAL(log_begin_solo(log, API_FIXTURE_OTHER_UID, &solo_generation), 0);

    /* A trusted writer ends the solo generation, but that must wait while this lock is held. */
    pthread_mutex_lock(&log->maintenance_lock);
    const struct attach_partition_request request = {.topic_name = "t",
        .access = WRITE,
        .layout_version = SHM_LAYOUT_VERSION,
        .checks_caller = true};
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_ATTACH_PARTITION, 0, &request), API_PARKED);
    api_fixture_advance(&f, LOG_RETRY_MS);
    CU_ASSERT_PTR_NULL(api_fixture_response(&f, 0));

    pthread_mutex_unlock(&log->maintenance_lock);
    api_fixture_advance(&f, LOG_RETRY_MS);
    const struct attach_partition_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL(response->access, WRITE);
    CU_ASSERT((uint32_t)response->generation > solo_generation);
    tear_down();
}

static void
test_doorbell_is_sealed(void)
{
    int fd = shm_doorbell_create();
    CU_ASSERT_FATAL(fd >= 0);

    CU_ASSERT_EQUAL(ftruncate(fd, 0), -1);
    CU_ASSERT_EQUAL(ftruncate(fd, 1 << 20), -1);
    CU_ASSERT_EQUAL(fallocate(fd, FALLOC_FL_KEEP_SIZE, 0, 1 << 20), -1);
    CU_ASSERT_EQUAL(pwrite(fd, "x", 1, 1 << 20), -1);
    CU_ASSERT_EQUAL(fcntl(fd, F_ADD_SEALS, F_SEAL_FUTURE_WRITE), -1);
    close(fd);
}

static const struct unit_case cases[] = {
    {"a direct writer gets writable fds", test_writes},
    {"a reader cannot write to the log", test_reads},
    {"a writer without direct access is sent via the broker", test_via_broker},
    {"a writer in another PID namespace is foreign, or goes via the broker", test_other_pids},
    {"a rejection names the topic and the user", test_rejects},
    {"attachments are charged to the session", test_quota},
    {"one detach ends a repeated attachment", test_detaches},
    {"direct writers and Produce share one log", test_appends_directly},
    {"deleting a topic stops its direct writers", test_deletion_ends_writers},
    {"deleted topics do not count towards the limit", test_deleted_do_not_count},
    {"a kick triggers preallocation", test_kick_preallocates},
    {"opens segments by offset and by sequence number", test_opens_segments},
    {"rejects missing and unauthorized segments", test_rejects_segments},
    {"evicts a writer that stalled while holding the lock", test_evicts},
    {"does not evict without a stall", test_stall_rejects},
    {"one user cannot keep all partitions open", test_open_partitions_are_shared},
    {"a revoked writer cannot lock later writers out", test_revoked_writer_keeps_lock_file},
    {"the response to a change follows its revocations", test_change_awaits_revocation},
    {"an attach that finds maintenance running is retried", test_attach_awaits_maintenance},
    {"a reader cannot resize or seal a doorbell", test_doorbell_is_sealed},
    {NULL, NULL},
};

void
register_api_attach(void)
{
    unit_register("api_attach", cases);
}
