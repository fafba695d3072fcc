/* SPDX-License-Identifier: Apache-2.0
 * Fuzzes busd as the sole writer of a memory topic. The input is a sequence of steps, in which that
 * writer appends forged batches with valid CRCs and changes its file, between reads by a Kafka
 * client and passes of maintenance.
 *
 * A Fetch must return only batches that Produce would accept, or an error that clients handle
 * unaided. Afterwards, a consumer must get from the start of the log to another user's new record.
 *
 * Each input runs a second time with the writer as the only caller of a service. No record in a
 * response may then name another user.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "fuzz/request_fixture.h"
#include "fuzz/target.h"
#include "lib/forgery.h"
#include "protocol/messages.h"
#include "record/batch.h"
#include "record/batch_iter.h"
#include "record/builder.h"
#include "shm/guard.h"
#include "shm/solo_batch.h"
#include "storage/manager/manager.h"

#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define TOPIC "ring"

enum { STEPS_MAX = 100, FETCHES_MAX = 1000, ACCESS_WRITE = 2, FD_CONTROL = 0, FD_SEGMENT = 4 };

enum action { APPEND, FORGE, OVERWRITE, TRUNCATE, PRODUCE, FETCH, FIND_TIME, MAINTAIN, ACTIONS };

struct step {
    uint8_t action;
    union {
        struct forgery forgery;
        struct {
            uint8_t high, low, byte;
        } place;
    };
};

static struct fuzz_fixture fixture;
static struct fuzz_session *const owner = &fixture.sessions[0];
static struct fuzz_session *const writer = &fixture.sessions[1];
static struct fuzz_session *const consumer = &fixture.sessions[2];
static struct arena arena; /* of the last response */
static struct shm_control *control;
static int segment_fd;
static const char *caller; /* the writer's name if the topic is a service, or else NULL */

static bool
find_writer(void *context, const char *name, int64_t since_ms, uint32_t *uid)
{
    (void)context, (void)since_ms;
    *uid = FUZZ_OTHER_UID;
    return strcmp(name, "writer") == 0;
}

static void
create_topic(const char *name)
{
    struct create_topics_request_topic_config configs[] = {{"storage.type", "memory"},
        {"retention.bytes", "4194304"}, {"access.write", "self,user:writer"}, {"access.read", "*"}};
    struct create_topics_request_topic topic = {.name = name,
        .num_partitions = 1,
        .replication_factor = 1,
        .configs = configs,
        .configs_count = sizeof configs / sizeof configs[0]};
    const struct create_topics_response *response =
        fuzz_fixture_send(&fixture, owner, API_CREATE_TOPICS, 7,
            &(struct create_topics_request){.topics = &topic, .topics_count = 1, .timeout_ms = 500},
            &arena);
    MUST(response->topics->error_code == 0);
}

static void
attach_writer(void)
{
    const struct attach_partition_response *response =
        fuzz_fixture_send(&fixture, writer, API_ATTACH_PARTITION, 0,
            &(struct attach_partition_request){.topic_name = TOPIC,
                .access = ACCESS_WRITE,
                .layout_version = SHM_LAYOUT_VERSION,
                .leader_epoch = -1,
                .checks_caller = true},
            &arena);
    MUST(response->error_code == 0 && response->is_solo);

    const int *fds = writer->response.fds;
    control = mmap(NULL, SHM_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fds[FD_CONTROL], 0);
    segment_fd = dup(fds[FD_SEGMENT]);
    MUST(control != MAP_FAILED && segment_fd >= 0);

    /* busd truncates a control page that it has found corrupt. */
    static _Atomic bool is_truncated;
    MUST(guard_add(control, SHM_PAGE_BYTES, &is_truncated) == 0);
}

static void
maintain(void)
{
    log_manager_maintain(fixture.manager, true);
    fuzz_fixture_advance(&fixture, 1);
}

static bool
is_retriable(int16_t error)
{
    return error == BUS_ERR_LEADER_NOT_AVAILABLE || error == BUS_ERR_NOT_LEADER_OR_FOLLOWER ||
           error == BUS_ERR_KAFKA_STORAGE_ERROR;
}

/** Returns the offset of the new record, or -1 after an error that a producer retries. */
static int64_t
produce(struct fuzz_session *session)
{
    const struct builder_record record = {
        .ts = fixture.wall_ms, .key_bytes = -1, .value_bytes = -1};
    struct batch_builder builder;
    const void *batch;
    size_t size;
    MUST(builder_init(&builder, 256, 256) == 0 && builder_append(&builder, &record) == 0);
    MUST(builder_finish(&builder, &batch, &size) == 0);

    struct produce_request_topic_partition partition = {.records = {batch, (int32_t)size}};
    struct produce_request_topic topic = {
        .name = TOPIC, .partition_data = &partition, .partition_data_count = 1};
    const struct produce_response *response = fuzz_fixture_send(&fixture, session, API_PRODUCE, 9,
        &(struct produce_request){
            .acks = 1, .timeout_ms = 50, .topic_data = &topic, .topic_data_count = 1},
        &arena);
    builder_fini(&builder);

    int16_t error = response->responses->partition_responses->error_code;
    MUST(error == 0 || is_retriable(error) || error == BUS_ERR_REQUEST_TIMED_OUT);
    return error == 0 ? response->responses->partition_responses->base_offset : -1;
}

/** Returns the offset that ListOffsets finds, or -1. */
static int64_t
find_offset(int64_t timestamp)
{
    struct list_offsets_request_topic_partition partition = {
        .current_leader_epoch = -1, .timestamp = timestamp};
    struct list_offsets_request_topic topic = {TOPIC, &partition, 1};
    const struct list_offsets_response *response =
        fuzz_fixture_send(&fixture, consumer, API_LIST_OFFSETS, 7,
            &(struct list_offsets_request){.replica_id = -1, .topics = &topic, .topics_count = 1},
            &arena);

    int16_t error = response->topics->partitions->error_code;
    MUST(error == 0 || is_retriable(error));
    return error == 0 ? response->topics->partitions->offset : -1;
}

static void
check_names(const uint8_t *batch, const struct batch_header *header)
{
    struct batch_iter iter;
    struct record record;
    batch_iter_over(
        &iter, header, batch + BATCH_HEADER_BYTES, batch_bytes(header) - BATCH_HEADER_BYTES);
    while (batch_iter_next(&iter, &record) > 0)
        MUST(!record_names_other_user(&record, caller));
}

/** Checks the batches of a Fetch from `offset`, and returns the offset after them. */
static int64_t
check_batches(const uint8_t *bytes, size_t size, int64_t offset)
{
    struct batch_header header;
    for (size_t at = 0; at < size; at += batch_bytes(&header)) {
        MUST(batch_header_read(bytes + at, size - at, &header) == BATCH_OK);
        /* The first batch may follow offsets that a truncation has removed. */
        MUST(header.base_offset == offset || at == 0);
        MUST(batch_next_offset(&header) > offset && batch_fits_solo(header.attributes));
        offset = batch_next_offset(&header);

        struct batch_summary summary = {.prefix = ""};
        header.base_offset = 0;
        MUST(batch_verify_produced(
                 bytes + at, batch_bytes(&header), &header, NULL, 0, 0, &summary) == 0);
        if (caller)
            check_names(bytes + at, &header);
    }
    return offset;
}

/** Returns the next position of a consumer with auto.offset.reset=earliest. */
static int64_t
fetch(int64_t offset)
{
    struct fetch_request_topic_partition partition = {
        .current_leader_epoch = -1, .fetch_offset = offset, .partition_max_bytes = 1 << 20};
    struct fetch_request_topic topic = {
        .topic = TOPIC, .partitions = &partition, .partitions_count = 1};
    const struct fetch_response *response = fuzz_fixture_send(&fixture, consumer, API_FETCH, 11,
        &(struct fetch_request){.replica_id = -1,
            .max_bytes = 1 << 20,
            .session_epoch = -1,
            .topics = &topic,
            .topics_count = 1},
        &arena);

    const struct fetch_response_topic_partition *p = response->responses->partitions;
    if (p->error_code == BUS_ERR_OFFSET_OUT_OF_RANGE) {
        int64_t start_offset = find_offset(-2);
        return start_offset < 0 ? offset : start_offset;
    }

    MUST(p->error_code == 0 || is_retriable(p->error_code));
    return p->records.len > 0 ? check_batches(p->records.data, (size_t)p->records.len, offset)
                              : offset;
}

static void
run_step(const struct step *step)
{
    unsigned place = step->place.high * 256U + step->place.low;
    off_t position = place % (SHM_PUBLISHED_POSITION(control->slots[0].published) + 1);

    switch (step->action % ACTIONS) {
    case APPEND:
        forgery_append_request(control, segment_fd, &(struct forgery){0}, fixture.wall_ms, caller);
        break;
    case FORGE:
        forgery_append_request(control, segment_fd, &step->forgery, fixture.wall_ms,
            caller && step->action >= ACTIONS ? "root" : caller);
        break;
    case OVERWRITE:
        MUST(pwrite(segment_fd, &step->place.byte, 1, position) == 1);
        break;
    case TRUNCATE:
        MUST(ftruncate(segment_fd, position) == 0);
        break;
    case PRODUCE:
        produce(writer);
        break;
    case FETCH:
        fetch(place % STEPS_MAX);
        break;
    case FIND_TIME:
        find_offset(step->place.byte % 2 ? fixture.wall_ms - place % 4 : -3);
        break;
    default:
        maintain();
    }
}

static void
check_recovery(void)
{
    int64_t last = -1;
    for (int attempts = 0; last < 0; attempts++) {
        MUST(attempts < FETCHES_MAX);
        maintain();
        last = produce(owner);
    }

    int64_t offset = 0;
    for (int fetches = 0; offset <= last; fetches++) {
        MUST(fetches < FETCHES_MAX);
        offset = fetch(offset);
        maintain();
    }
    MUST(find_offset(-2) <= last);
}

static void
run_input(const uint8_t *data, size_t size, bool is_service)
{
    fuzz_fixture_init(&fixture);
    fixture.names.uid_of = find_writer;
    caller = is_service ? writer->session.name : nullptr;
    create_topic(TOPIC);
    if (is_service)
        create_topic(TOPIC ".replies");
    attach_writer();

    for (size_t i = 0; i < size / sizeof(struct step) && i < STEPS_MAX; i++) {
        struct step step;
        memcpy(&step, data + i * sizeof step, sizeof step);
        run_step(&step);
    }
    check_recovery();

    guard_remove(control);
    munmap(control, SHM_PAGE_BYTES);
    close(segment_fd);
    arena_fini(&arena);
    fuzz_fixture_fini(&fixture);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    trace_open(TRACE_ERROR);
    run_input(data, size, false);
    run_input(data, size, true);
    return 0;
}
