/* SPDX-License-Identifier: Apache-2.0
 * Sends the requests of servers and callers to a busd in this process; see take_fixture.h.
 */
#include "fuzz/take_fixture.h"

#include "base/check.h"
#include "fuzz/request_fixture.h"
#include "protocol/messages.h"
#include "record/builder.h"
#include "share/invariants.h"
#include "share/share.h"

#include <stdio.h>

enum { WAIT_MS = 5, RESOURCE_GROUP = 32 };

static struct fuzz_fixture fixture;
static struct fuzz_session *const client = &fixture.sessions[0];
static struct arena arena; /* of the last response */

void
take_fixture_init(void)
{
    fuzz_fixture_init(&fixture);
}

void
take_fixture_fini(void)
{
    arena_fini(&arena);
    fuzz_fixture_fini(&fixture);
}

void
take_fixture_advance(int64_t ms)
{
    fuzz_fixture_advance(&fixture, ms);
    share_leaders_check_invariants(&fixture.broker.shares->leaders);
}

/* Returns the response, which is valid until the next request. */
static const void *
send_request(int16_t key, int16_t version, const void *request)
{
    const void *response = fuzz_fixture_send(&fixture, client, key, version, request, &arena);
    share_leaders_check_invariants(&fixture.broker.shares->leaders);
    return response;
}

static void
create_topic(const char *name)
{
    struct create_topics_request_topic_config configs[] = {
        {"storage.type", "memory"}, {"retention.bytes", "4194304"}};
    struct create_topics_request_topic topic = {.name = name,
        .num_partitions = 1,
        .replication_factor = 1,
        .configs = configs,
        .configs_count = 2};
    const struct create_topics_response *response = send_request(API_CREATE_TOPICS, 7,
        &(struct create_topics_request){.topics = &topic, .topics_count = 1, .timeout_ms = 500});
    MUST(response->topics->error_code == 0);
}

void
take_fixture_create(const char *service)
{
    char replies[64];
    snprintf(replies, sizeof replies, "%s.replies", service);
    create_topic(replies);
    create_topic(service);

    send_request(API_FIND_COORDINATOR, 3, &(struct find_coordinator_request){.key = service});
    const struct share_group_heartbeat_response *response =
        send_request(API_SHARE_GROUP_HEARTBEAT, 1,
            &(struct share_group_heartbeat_request){.group_id = service,
                .member_id = "member",
                .subscribed_topic_names = &service,
                .subscribed_topic_names_count = 1});
    MUST(response->error_code == 0);
}

void
take_fixture_configure(const char *service, const char *name, const char *value)
{
    struct incremental_alter_configs_request_resource_config config = {name, 0, value};
    struct incremental_alter_configs_request_resource group = {RESOURCE_GROUP, service, &config, 1};
    const struct incremental_alter_configs_response *response =
        send_request(API_INCREMENTAL_ALTER_CONFIGS, 1,
            &(struct incremental_alter_configs_request){.resources = &group, .resources_count = 1});
    MUST(response->responses->error_code == 0);
}

/* Appends a batch of `count` requests. A transaction has the name of the service as its id. */
static int64_t
produce(const char *service, const struct builder_options *options, int count)
{
    const struct builder_record record = {
        .ts = fixture.wall_ms, .key_bytes = -1, .value_bytes = -1};
    struct batch_builder builder;
    const void *batch;
    size_t size;
    MUST(builder_init(&builder, 256, 256) == 0);
    builder_reset(&builder, options);
    for (int i = 0; i < count; i++)
        MUST(builder_append(&builder, &record) == 0);
    MUST(builder_finish(&builder, &batch, &size) == 0);

    struct produce_request_topic_partition partition = {.records = {batch, (int32_t)size}};
    struct produce_request_topic topic = {
        .name = service, .partition_data = &partition, .partition_data_count = 1};
    bool is_transactional = options->attributes & BATCH_ATTR_TRANSACTIONAL;
    const struct produce_response *response = send_request(API_PRODUCE, 9,
        &(struct produce_request){.transactional_id = is_transactional ? service : NULL,
            .acks = is_transactional ? -1 : 1,
            .timeout_ms = 500,
            .topic_data = &topic,
            .topic_data_count = 1});
    builder_fini(&builder);

    MUST(response->responses->partition_responses->error_code == 0);
    return response->responses->partition_responses->base_offset;
}

int64_t
take_fixture_call(const char *service)
{
    return produce(service, &BUILDER_OPTIONS_PLAIN, 1);
}

void
take_fixture_abort(const char *service, int count)
{
    const struct init_producer_id_response *init = send_request(API_INIT_PRODUCER_ID, 4,
        &(struct init_producer_id_request){.transactional_id = service,
            .transaction_timeout_ms = 60000,
            .producer_id = -1,
            .producer_epoch = -1});
    MUST(init->error_code == 0);
    const struct builder_options options = {.attributes = BATCH_ATTR_TRANSACTIONAL,
        .producer_id = init->producer_id,
        .producer_epoch = init->producer_epoch};

    struct add_partitions_to_txn_request_topic topic = {service, &(int32_t){0}, 1};
    const struct add_partitions_to_txn_response *added = send_request(API_ADD_PARTITIONS_TO_TXN, 3,
        &(struct add_partitions_to_txn_request){
            service, options.producer_id, options.producer_epoch, &topic, 1});
    MUST(added->topics->partitions->error_code == 0);

    /* Only an older leader stores a transaction in a service, so the topic is none meanwhile. */
    char replies[64];
    snprintf(replies, sizeof replies, "%s.replies", service);
    send_request(API_DELETE_TOPICS, 4,
        &(struct delete_topics_request){.topic_names = &(const char *){replies},
            .topic_names_count = 1,
            .timeout_ms = WAIT_MS});
    produce(service, &options, count);
    create_topic(replies);

    const struct end_txn_response *ended = send_request(API_END_TXN, 3,
        &(struct end_txn_request){.transactional_id = service,
            .producer_id = options.producer_id,
            .producer_epoch = options.producer_epoch});
    MUST(ended->error_code == 0);
}

/* Sends `ack` or, if that is NULL, fetches. */
static const struct share_fetch_response_topic_partition *
send_share_fetch(struct take_server *server, struct share_fetch_request_topic_partition_batch *ack)
{
    struct share_fetch_request_topic_partition partition = {.acknowledgement_batches = ack,
        .acknowledgement_batches_count = ack != NULL,
        .has_page = server->row != 0};
    struct share_fetch_request_topic topic = {
        image_find_topic(&fixture.controller.image, server->service)->id, &partition, 1};
    const struct share_fetch_request request = {.group_id = server->service,
        .member_id = server->member_id,
        .share_session_epoch = server->epoch++,
        .max_wait_ms = WAIT_MS,
        .max_bytes = 1 << 20,
        .max_records = !ack,
        .share_acquire_mode = SHARE_RECORD_LIMIT,
        .topics = &topic,
        .topics_count = 1,
        .no_wait = true,
        .start_at = SHARE_START_EARLIEST,
        .in_place = true,
        .may_claim = true,
        .is_server = true,
        .may_take = server->may_take};

    const struct share_fetch_response *response = send_request(API_SHARE_FETCH, 2, &request);
    MUST(response->error_code == 0 && response->responses->partitions->error_code == 0);
    return response->responses->partitions;
}

static void
unmap_page(struct take_server *server)
{
    if (server->page)
        take_page_unmap(server->page);
    server->page = NULL;
    server->row = 0;
}

int64_t
take_server_fetch(struct take_server *server)
{
    const struct share_fetch_response_topic_partition *result = send_share_fetch(server, NULL);
    MUST(client->response.fd_count == (result->take_row > 0));

    if (result->take_row == SHARE_PAGE_WITHDRAWN) {
        server->row = 0;
    } else if (result->take_row > 0) {
        unmap_page(server);
        MUST(take_page_map(client->response.fds[0], &server->page) == 0);
        server->row = (unsigned)result->take_row;
    }
    return result->acquired_records_count > 0 ? result->acquired_records->first_offset : -1;
}

bool
take_server_ack(struct take_server *server, int64_t offset, enum share_ack_type type)
{
    struct share_fetch_request_topic_partition_batch ack = {.first_offset = offset,
        .last_offset = offset,
        .acknowledge_types = &(int8_t){(int8_t)type},
        .acknowledge_types_count = 1};
    return server->epoch != SHARE_EPOCH_OPEN &&
           send_share_fetch(server, &ack)->acknowledge_error_code == 0;
}

void
take_server_close(struct take_server *server)
{
    if (server->epoch != SHARE_EPOCH_OPEN) {
        server->epoch = SHARE_EPOCH_CLOSE;
        send_share_fetch(server, NULL);
    }
    unmap_page(server);
}
