/* SPDX-License-Identifier: Apache-2.0
 * The sink's minimal implementation of ApiVersions, Metadata and Produce.
 */
#include "bench/lib/kafka_sink.h"

#include "base/bytes.h"
#include "protocol/frame.h"
#include "protocol/wire.h"

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    HEAD_BYTES = 12,            /* size, API key, version and correlation id */
    SCRATCH_BYTES = 128 * 1024, /* small enough to stay in the cache */
};

static const char *topic_name;
static uint16_t own_port;

/* ---- Responses ------------------------------------------------------------------------------- */

/* Fetch must be advertised, or clients assume that the broker does not support batch format 2. */
static int
encode_versions(int16_t version, struct buf *out)
{
    static const int16_t keys[] = {API_PRODUCE, API_FETCH, API_METADATA, API_API_VERSIONS};
    struct api_versions_response_api_key api_keys[4];
    for (int i = 0; i < 4; i++) {
        const struct api_info *api = api_find(keys[i]);
        api_keys[i] = (struct api_versions_response_api_key){keys[i], api->min_announced, api->max};
    }
    api_keys[0].max_version = 12; /* the topic has no id, which Produce 13 requires */
    struct api_versions_response response;
    wire_init(&api_versions_response_schema, &response);
    response.api_keys = api_keys;
    response.api_keys_count = 4;
    return wire_encode(&api_versions_response_schema, version, &response, out);
}

static int
encode_metadata(int16_t version, struct buf *out)
{
    int32_t nodes[] = {0};
    struct metadata_response_broker broker = {.host = "127.0.0.1", .port = own_port};
    struct metadata_response_topic_partition partition = {
        .replica_nodes = nodes, .replica_nodes_count = 1, .isr_nodes = nodes, .isr_nodes_count = 1};
    struct metadata_response_topic topic = {
        .name = topic_name, .partitions = &partition, .partitions_count = 1};
    struct metadata_response response;
    wire_init(&metadata_response_schema, &response);
    response.brokers = &broker;
    response.topics = &topic;
    response.brokers_count = response.topics_count = 1;
    return wire_encode(&metadata_response_schema, version, &response, out);
}

static int
encode_produce(int16_t version, struct buf *out)
{
    struct produce_response_topic_partition partition = {.log_append_time_ms = -1};
    struct produce_response_topic topic = {
        .name = topic_name, .partition_responses = &partition, .partition_responses_count = 1};
    struct produce_response response = {.responses = &topic, .responses_count = 1};
    return wire_encode(&produce_response_schema, version, &response, out);
}

static int
encode(const struct api_info *api, int16_t version, struct buf *out)
{
    switch (api->key) {
    case API_PRODUCE:
        return encode_produce(version, out);
    case API_METADATA:
        return encode_metadata(version, out);
    default:
        return encode_versions(version, out);
    }
}

/* ---- Requests -------------------------------------------------------------------------------- */

static bool
skip(int fd, size_t bytes)
{
    static _Thread_local uint8_t scratch[SCRATCH_BYTES];
    while (bytes > 0) {
        ssize_t n = recv(fd, scratch, bytes < sizeof scratch ? bytes : sizeof scratch, 0);
        if (n <= 0)
            return false;
        bytes -= (size_t)n;
    }
    return true;
}

static bool
respond(int fd, const uint8_t head[HEAD_BYTES], struct buf *out)
{
    int16_t version = bytes_get_i16(head + 6);
    const struct api_info *api = api_find(bytes_get_i16(head + 4));
    buf_clear(out);
    size_t start = frame_begin(out);
    if (!api)
        return false;
    response_header_encode(out, api, version, bytes_get_i32(head + 8));
    return encode(api, version, out) == 0 && frame_end(out, start, 0) == 0 &&
           send(fd, out->data, out->length, MSG_NOSIGNAL) == (ssize_t)out->length;
}

static void *
serve(void *context)
{
    int fd = (int)(intptr_t)context, on = 1;
    uint8_t head[HEAD_BYTES];
    struct buf out;
    buf_init(&out);
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    while (recv(fd, head, sizeof head, MSG_WAITALL) == (ssize_t)sizeof head &&
           skip(fd, bytes_get_u32(head) + 4 - sizeof head) && respond(fd, head, &out))
        continue;
    buf_fini(&out);
    close(fd);
    return NULL;
}

static void
accept_all(int fd)
{
    pthread_t thread;
    for (int client; (client = accept(fd, NULL, NULL)) >= 0;)
        if (pthread_create(&thread, NULL, serve, (void *)(intptr_t)client) != 0)
            close(client);
        else
            pthread_detach(thread);
}

pid_t
kafka_sink_start(const char *topic, uint16_t *port)
{
    struct sockaddr_in address = {.sin_family = AF_INET};
    socklen_t bytes = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    if (bind(fd, (struct sockaddr *)&address, bytes) < 0 || listen(fd, 8) < 0 ||
        getsockname(fd, (struct sockaddr *)&address, &bytes) < 0)
        return -1;
    topic_name = topic;
    *port = own_port = ntohs(address.sin_port);
    pid_t pid = fork();
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        accept_all(fd);
        _exit(1);
    }
    close(fd);
    return pid;
}
