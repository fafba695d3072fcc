/* SPDX-License-Identifier: Apache-2.0
 * Batches that go through the socket.
 */
#include "base/check.h"
#include "base/list.h"
#include "producer/producer.h"
#include "protocol/frame.h"

#include <stdlib.h>
#include <string.h>

enum { REQUEST_MAX_LEAST = 65536 }; /* socket.request.max.bytes cannot be less */
enum { RESOURCE_TOPIC = 2, RESOURCE_BROKER = 4, ACKS_ALL_ON_WIRE = -1, ACKS_LEADER_ON_WIRE = 1 };

/* Runs on the connection's thread: leaves the answer to the sender. */
static void
answer_arrived(void *context, int rc, struct conn_reply *reply)
{
    struct parcel *parcel = context;
    struct bus_producer *producer = parcel->lane->topic->producer;
    char *text = rc < 0 ? strdup(err_text()) : NULL;
    pthread_mutex_lock(&producer->lock);
    parcel->rc = rc;
    parcel->reply = reply;
    if (text) {
        free(parcel->text);
        parcel->text = text;
    }
    parcel->answered = true;
    LL_PREPEND2(producer->arrived, parcel, next_arrived);
    pthread_cond_signal(&producer->work);
    pthread_mutex_unlock(&producer->lock);
}

/* Whether socket.request.max.bytes can be in the way of the batch. */
static bool
is_large(const struct parcel *parcel)
{
    return parcel->size + MEDIATE_ROOM_BYTES > REQUEST_MAX_LEAST;
}

/** busd would close the connection at a request that is too large, again and again. */
static int
check_size(const struct parcel *parcel)
{
    struct lane *lane = parcel->lane;
    if (!is_large(parcel))
        return 0;
    int rc = lane->ask_request ? lane_ask_request(lane) : 0;
    if (rc < 0)
        return rc;
    size_t most = lane->max_request ? lane->max_request : FRAME_BYTES_MAX;
    if (parcel->size + MEDIATE_ROOM_BYTES <= most)
        return 0;
    lane->ask_rules = true;
    return err_set(BUS_ERR_MESSAGE_TOO_LARGE,
        "%s-%d: a batch of %zu bytes cannot go through busd, which takes requests of at most %zu "
        "(socket.request.max.bytes): make the record smaller, raise that, or append in place",
        lane->topic->name, lane->partition, parcel->size, most);
}

int
mediate_start(struct parcel *parcel)
{
    MUST(parcel->state == PARCEL_WAITING);
    struct lane *lane = parcel->lane;
    struct bus_producer *producer = lane->topic->producer;
    const struct settings *settings = &producer->settings;
    struct produce_request_topic_partition partition = {
        .index = lane->partition, .records = {.data = parcel->bytes, .len = (int32_t)parcel->size}};
    struct produce_request_topic topic = {
        .name = lane->topic->name, .partition_data = &partition, .partition_data_count = 1};
    /* Without acks as well busd has to answer: who appends in place knows the offset, too. */
    struct produce_request request = {
        .acks = settings->acks == SETTING_ACKS_ALL ? ACKS_ALL_ON_WIRE : ACKS_LEADER_ON_WIRE,
        .timeout_ms = (int32_t)settings->request_timeout_ms,
        .topic_data = &topic,
        .topic_data_count = 1};
    int rc = check_size(parcel);
    if (rc < 0)
        return rc;
    parcel_set(parcel, PARCEL_IN_FLIGHT);
    rc = conn_start(
        producer->bus->conn, API_PRODUCE, &request, answer_arrived, parcel, &parcel->call);
    if (rc < 0)
        parcel_set(parcel, PARCEL_WAITING);
    return rc;
}

/* The result of one record batch in busd's answer: 0 with `result` filled, or a failure. */
static int
read_answer(const struct parcel *parcel, struct append_result *result)
{
    const struct produce_response *answer = parcel->reply->message;
    if (answer->responses_count != 1 || answer->responses[0].partition_responses_count != 1)
        return err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "busd's answer does not speak of the batch");
    const struct produce_response_topic_partition *one =
        &answer->responses[0].partition_responses[0];
    result->base_offset = one->base_offset;
    result->log_append_time_ms = one->log_append_time_ms;
    const char *text = one->error_message;
    if (!text && one->record_errors_count > 0)
        text = one->record_errors[0].batch_index_error_message;
    return err_prefix(conn_refused(one->error_code, text), "%s-%d", parcel->lane->topic->name,
        parcel->lane->partition);
}

static bool
is_final(const struct parcel *parcel, int rc, int64_t now_ns)
{
    const struct settings *settings = &parcel->lane->topic->producer->settings;
    switch (-rc) {
    case BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION:
    case BUS_ERR_CORRUPT_MESSAGE:
    case BUS_ERR_DISK_FULL:
    case BUS_ERR_KAFKA_STORAGE_ERROR:
    case BUS_ERR_PARTITION_OFFLINE:
        return true;
    default:
        return !bus_err_retriable(rc) || parcel->attempts > settings->retries ||
               now_ns >= parcel->deadline_ns;
    }
}

void
mediate_answered(struct parcel *parcel, int64_t now_ns)
{
    MUST(parcel->state == PARCEL_IN_FLIGHT);
    struct append_result result = {.base_offset = -1, .log_append_time_ms = -1};
    int rc = parcel->rc;
    if (rc == 0)
        rc = read_answer(parcel, &result);
    else
        err_set((enum bus_err) - rc, "%s", parcel->text ? parcel->text : bus_err_text(rc));
    conn_reply_free(&parcel->reply);
    if (rc == 0) {
        parcel->lane->no_room_ns = 0;
        topic_refresh_when_due(parcel->lane->topic, now_ns);
        identity_accepted(parcel->lane);
        parcel_appended(parcel, &result);
        parcel_finish(parcel, 0);
        return;
    }
    if (rc == -BUS_ERR_MESSAGE_TOO_LARGE)
        parcel->lane->ask_rules = true;
    /* Perhaps busd has closed the connection at it, by a limit that is new. */
    if (rc == -BUS_ERR_NETWORK_EXCEPTION && is_large(parcel))
        parcel->lane->ask_request = parcel->lane->ask_rules = true;
    parcel->attempts++;
    bool again = identity_may_retry(parcel, rc) && now_ns < parcel->deadline_ns;
    if (!again && is_final(parcel, rc, now_ns)) {
        parcel_finish(parcel, rc);
        identity_give_up(parcel->lane);
        return;
    }
    free(parcel->text);
    parcel->text = strdup(err_text());
    parcel->retry_ns = now_ns + parcel->lane->topic->producer->settings.retry_backoff_ms * 1000000;
    parcel_set(parcel, PARCEL_WAITING);
}

/** The only setting that an answer holds for a resource; 0: none that can be a limit. */
static uint32_t
limit_of(const struct describe_configs_response_result *result)
{
    if (result->configs_count != 1 || !result->configs[0].value)
        return 0;
    long found = strtol(result->configs[0].value, NULL, 10);
    return found > 0 && found <= INT32_MAX ? (uint32_t)found : 0;
}

int
mediate_ask_limits(struct bus *bus, const char *topic, unsigned flags, int64_t deadline_ns,
    struct mediate_limits *limits)
{
    const char *batch = "max.message.bytes", *request_size = "socket.request.max.bytes";
    struct describe_configs_request_resource resources[] = {
        {.resource_type = RESOURCE_TOPIC,
            .resource_name = topic,
            .configuration_keys = &batch,
            .configuration_keys_count = 1},
        {.resource_type = RESOURCE_BROKER,
            .resource_name = "",
            .configuration_keys = &request_size,
            .configuration_keys_count = 1},
    };
    struct describe_configs_request request = {.resources = resources, .resources_count = 2};
    struct conn_reply *reply;
    *limits = (struct mediate_limits){0};
    int rc = conn_call(
        bus->conn, API_DESCRIBE_CONFIGS, &request, flags | CONN_AGAIN, deadline_ns, &reply);
    if (rc < 0)
        return rc;
    const struct describe_configs_response *answer = reply->message;
    if (answer->results_count > 0)
        limits->max_batch = limit_of(&answer->results[0]);
    if (answer->results_count > 1)
        limits->max_request = limit_of(&answer->results[1]);
    conn_reply_free(&reply);
    return 0;
}
