/* SPDX-License-Identifier: Apache-2.0
 * Frames, ApiVersions, DaemonStatus, DescribeCluster.
 */
#include "api/request/handlers.h"
#include "base/bytes.h"
#include "base/err.h"
#include "metastore/metastore.h"
#include "unit/fixture/api.h"

#include <string.h>

static struct api_fixture f;

static const struct api_versions_request named = {
    .client_software_name = "test-client", .client_software_version = "1.0.3"};

static const struct api_versions_response_api_key *
find_api_key(const struct api_versions_response *response, int16_t key)
{
    for (int32_t i = 0; i < response->api_keys_count; i++)
        if (response->api_keys[i].api_key == key)
            return &response->api_keys[i];
    return NULL;
}

static void
test_announces(void)
{
    api_fixture_init(&f);
    for (int16_t version = 0; version <= 4; version++) {
        const struct api_versions_response *response =
            api_fixture_call(&f, 0, API_API_VERSIONS, version, &named);
        CU_ASSERT_EQUAL(response->error_code, 0);
        CU_ASSERT_FATAL(response->api_keys_count > 15);
        for (int32_t i = 1; i < response->api_keys_count; i++)
            CU_ASSERT(response->api_keys[i - 1].api_key < response->api_keys[i].api_key);

        CU_ASSERT_PTR_NOT_NULL(find_api_key(response, API_ATTACH_PARTITION));
        CU_ASSERT_PTR_NOT_NULL(find_api_key(response, API_ELECT_LEADERS));
        CU_ASSERT_EQUAL((size_t)response->api_keys_count, handler_table_count);

        const struct api_versions_response_api_key *produce = find_api_key(response, API_PRODUCE);
        CU_ASSERT_PTR_NOT_NULL_FATAL(produce);
        CU_ASSERT_EQUAL(produce->min_version, 0);
        CU_ASSERT_EQUAL(produce->max_version, 13);
    }
    api_fixture_fini(&f);
}

static void
test_tcp_listener(void)
{
    api_fixture_init(&f);
    f.clients[0].session.listener_kind = API_LISTENER_TCP;

    const struct api_versions_response *response =
        api_fixture_call(&f, 0, API_API_VERSIONS, 3, &named);
    CU_ASSERT_PTR_NULL(find_api_key(response, API_ATTACH_PARTITION));
    CU_ASSERT_PTR_NOT_NULL(find_api_key(response, API_FETCH));

    struct daemon_status_request status = {0};
    CU_ASSERT_EQUAL(
        api_fixture_send(&f, 0, API_DAEMON_STATUS, 0, &status), -BUS_ERR_UNSUPPORTED_VERSION);
    f.clients[0].session.listener_kind = API_LISTENER_UNIX;
    api_fixture_fini(&f);
}

static void
test_software_words(void)
{
    static const char *const bad[] = {"", "-a", "a-", ".a", "a b", "a/b", "\xc3\xa4"};
    api_fixture_init(&f);
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        struct api_versions_request request = named;
        request.client_software_name = bad[i];
        const struct api_versions_response *response =
            api_fixture_call(&f, 0, API_API_VERSIONS, 3, &request);
        CU_ASSERT_EQUAL(response->error_code, BUS_ERR_INVALID_REQUEST);

        request = named;
        request.client_software_version = bad[i];
        response = api_fixture_call(&f, 0, API_API_VERSIONS, 4, &request);
        CU_ASSERT_EQUAL(response->error_code, BUS_ERR_INVALID_REQUEST);

        /* Version 2 does not have these fields. */
        response = api_fixture_call(&f, 0, API_API_VERSIONS, 2, &request);
        CU_ASSERT_EQUAL(response->error_code, 0);
    }
    api_fixture_fini(&f);
}

/* Sends a frame with only a header; the last byte is the tagged fields of header version 2. */
static int
send_header(int16_t key, int16_t version)
{
    uint8_t frame[] = {0, 0, 0, 0, 0, 0, 0, 77, 0xff, 0xff, 0};
    bytes_put_i16(frame, key);
    bytes_put_i16(frame + 2, version);

    encoded_response_fini(&f.clients[0].response);
    f.clients[0].response_count = 0;
    f.clients[0].key = key;
    f.clients[0].version = version;
    return api_dispatch(f.api, &f.clients[0].session, frame, sizeof frame);
}

static void
test_newer_than_ours(void)
{
    api_fixture_init(&f);
    CU_ASSERT_EQUAL_FATAL(send_header(API_API_VERSIONS, 5), API_RESPONDED);

    f.clients[0].version = 0;
    const struct api_versions_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL_FATAL(response->api_keys_count, 1);
    CU_ASSERT_EQUAL(response->api_keys[0].api_key, API_API_VERSIONS);
    CU_ASSERT_EQUAL(response->api_keys[0].max_version, 4);
    api_fixture_fini(&f);
}

static void
test_rejects_frames(void)
{
    api_fixture_init(&f);
    static const uint8_t junk[] = {0, 3, 0, 9, 1, 2, 3};

    CU_ASSERT_EQUAL(send_header(9999, 0), -BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL(send_header(-1, 0), -BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL(send_header(API_ELECT_LEADERS, 3), -BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL(send_header(API_PRODUCE, 2), -BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL(send_header(API_METADATA, 14), -BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT_EQUAL(send_header(API_METADATA, -1), -BUS_ERR_UNSUPPORTED_VERSION);

    CU_ASSERT_EQUAL(send_header(API_METADATA, 1), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT(api_dispatch(f.api, &f.clients[0].session, junk, 0) < 0);
    CU_ASSERT(api_dispatch(f.api, &f.clients[0].session, junk, sizeof junk) < 0);
    CU_ASSERT_EQUAL(f.clients[0].response_count, 0);
    api_fixture_fini(&f);
}

/* An unauthenticated client may send ApiVersions, but no ordinary request. */
static void
test_unauthenticated(void)
{
    api_fixture_init(&f);
    struct api_fixture_client *p = &f.clients[0];
    p->session.authenticated = false;

    struct api_versions_request versions = {
        .client_software_name = "test", .client_software_version = "1"};
    const struct api_versions_response *response =
        api_fixture_call(&f, 0, API_API_VERSIONS, 3, &versions);
    CU_ASSERT_EQUAL(response->error_code, 0);

    struct metadata_request metadata = {.topics_count = -1};
    CU_ASSERT_EQUAL(
        api_fixture_send(&f, 0, API_METADATA, 9, &metadata), -BUS_ERR_ILLEGAL_SASL_STATE);
    CU_ASSERT_EQUAL(p->response_count, 0);

    p->session.authenticated = true;
    CU_ASSERT_PTR_NOT_NULL(api_fixture_call(&f, 0, API_METADATA, 9, &metadata));
    api_fixture_fini(&f);
}

static void
test_status(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "a", 3, NULL);
    f.mono_ms += 4321;

    struct daemon_status_request request = {0};
    const struct daemon_status_response *response =
        api_fixture_call(&f, 1, API_DAEMON_STATUS, 0, &request);

    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_STRING_EQUAL(response->version, "1.2.3");
    CU_ASSERT_STRING_EQUAL(response->data_dir, f.dir);
    CU_ASSERT_EQUAL(strlen(response->cluster_id), METASTORE_CLUSTER_ID_BYTES);
    CU_ASSERT_EQUAL(response->node_id, API_FIXTURE_NODE);
    CU_ASSERT_EQUAL(response->uptime_ms, 4321);
    CU_ASSERT_EQUAL(response->partitions, 3);
    CU_ASSERT_EQUAL(response->open_partitions, 0);
    CU_ASSERT_EQUAL(response->connections, API_FIXTURE_CLIENTS);
    CU_ASSERT_STRING_EQUAL(response->listeners, "127.0.0.1:9092");
    CU_ASSERT(response->memory_bytes > 0);
    api_fixture_fini(&f);
}

static void
test_describe_cluster(void)
{
    api_fixture_init(&f);
    for (int16_t version = 0; version <= 1; version++) {
        struct describe_cluster_request request = {
            .include_cluster_authorized_operations = version == 1, .endpoint_type = 1};
        const struct describe_cluster_response *response =
            api_fixture_call(&f, 0, API_DESCRIBE_CLUSTER, version, &request);
        CU_ASSERT_EQUAL(response->error_code, 0);
        CU_ASSERT_EQUAL(response->controller_id, API_FIXTURE_NODE);
        CU_ASSERT_EQUAL_FATAL(response->brokers_count, 1);
        CU_ASSERT_EQUAL(response->brokers[0].broker_id, API_FIXTURE_NODE);
        CU_ASSERT_STRING_EQUAL(response->brokers[0].host, "here");
        CU_ASSERT_EQUAL(response->cluster_authorized_operations == INT32_MIN, version == 0);
    }

    struct describe_cluster_request other = {.endpoint_type = 2};
    const struct describe_cluster_response *response =
        api_fixture_call(&f, 0, API_DESCRIBE_CLUSTER, 1, &other);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_MISMATCHED_ENDPOINT_TYPE);
    CU_ASSERT_PTR_NOT_NULL(response->error_message);

    other.endpoint_type = 3;
    response = api_fixture_call(&f, 0, API_DESCRIBE_CLUSTER, 1, &other);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_UNSUPPORTED_ENDPOINT_TYPE);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"advertises all handlers, sorted, in every version", test_announces},
    {"offers the shmbus extensions only on the Unix socket", test_tcp_listener},
    {"rejects invalid client software names from version 3 on", test_software_words},
    {"responds to a newer ApiVersions in version 0", test_newer_than_ours},
    {"closes the connection on unsupported or malformed frames", test_rejects_frames},
    {"rejects requests before a required authentication", test_unauthenticated},
    {"reports the daemon status", test_status},
    {"describes the cluster", test_describe_cluster},
    {NULL, NULL},
};

void
register_api_versions(void)
{
    unit_register("api_versions", cases);
}
