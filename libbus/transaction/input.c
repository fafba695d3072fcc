/* SPDX-License-Identifier: Apache-2.0
 * TxnOffsetCommit, and the wait for the records that were read; see input.h.
 */
#include "transaction/input.h"

#include "base/err_class.h"
#include "base/math.h"
#include "consumer/commit.h"
#include "consumer/commit_fetch.h"
#include "consumer/commit_filter.h"
#include "consumer/membership.h"
#include "consumer/reader_array.h"
#include "reader/partition_reader.h"
#include "reader/read_records.h"
#include "reader/reader_source.h"

#include <stdlib.h>
#include <string.h>

enum { REQUEST_BYTES_MAX = 64 << 20 };

/* One offset of the request, and the reader of its partition. */
struct input_iter {
    int32_t topic_index, partition_index;
    const struct txn_offset_commit_request_topic_partition *entry;
    struct partition_reader *reader;
};

void
txn_input_init(struct txn_input *input, struct bus *bus)
{
    *input = (struct txn_input){.link = {.bus = bus, .type = COORDINATOR_OF_GROUP}};
    arena_init(&input->arena, REQUEST_BYTES_MAX);
}

void
txn_input_fini(struct txn_input *input)
{
    link_close(&input->link);
    arena_fini(&input->arena);
}

void
txn_input_clear(struct txn_input *input)
{
    link_cancel(&input->link);
    arena_reset(&input->arena);
    input->request = (struct txn_offset_commit_request){0};
    input->is_stored = false;
}

/* Advances an iterator, which starts zeroed, to the next offset that has a reader. */
static bool
next_input(
    const struct txn_input *input, const struct bus_consumer *consumer, struct input_iter *it)
{
    while (it->topic_index < input->request.topics_count) {
        const struct txn_offset_commit_request_topic *topic =
            &input->request.topics[it->topic_index];
        it->entry = &topic->partitions[it->partition_index++];
        if (it->partition_index == topic->partitions_count) {
            it->topic_index++;
            it->partition_index = 0;
        }
        if (consumer_find_reader(consumer, topic->name, it->entry->partition_index, &it->reader) ==
            0)
            return true;
    }
    return false;
}

/* ---- the request ----------------------------------------------------------------------------- */

static const char *
copy_string(struct txn_input *input, const char *text)
{
    return arena_string(&input->arena, text, strlen(text));
}

/* The coordinator validates the member, which fences one that has lost its partitions (KIP-447). */
static int
set_member(struct txn_input *input, const struct bus_consumer *consumer)
{
    struct txn_offset_commit_request *request = &input->request;
    struct membership *membership = consumer->membership;
    const char *instance = copy_string(input, consumer->settings.group_instance_id);
    request->group_id = copy_string(input, consumer->settings.group_id);
    request->member_id = copy_string(input, membership ? membership->id : "");
    if (!instance || !request->group_id || !request->member_id)
        return err_no_memory();

    request->group_instance_id = membership && *instance ? instance : NULL;
    /* -1 stands for a consumer that is not a member. A member has epoch 0 while it is out of the
     * group. */
    request->generation_id = membership ? membership_epoch(membership) : -1;
    if (request->generation_id == 0)
        return err_set(BUS_ERR_UNKNOWN_MEMBER_ID,
            "the consumer has lost its partitions in group %s", request->group_id);
    return 0;
}

static int
set_offsets(struct txn_input *input, const struct bus_consumer *consumer,
    const struct bus_assignment *sorted, size_t count)
{
    struct txn_offset_commit_request *request = &input->request;
    struct txn_offset_commit_request_topic *topic = NULL;
    struct txn_offset_commit_request_topic_partition *entries =
        arena_array(&input->arena, count, sizeof *entries);
    request->topics = arena_array(&input->arena, count, sizeof *topic);
    if (!entries || !request->topics)
        return err_no_memory();

    for (size_t i = 0; i < count; i++) {
        struct partition_reader *reader;
        int rc = consumer_find_reader(consumer, sorted[i].topic, sorted[i].partition, &reader);
        if (rc < 0)
            return rc;

        entries[i] =
            (struct txn_offset_commit_request_topic_partition){.partition_index = reader->partition,
                .committed_offset = sorted[i].offset,
                .committed_leader_epoch = reader_leader_epoch(reader, sorted[i].offset),
                .committed_metadata = commit_metadata(consumer),
                .topic_id = reader->topic_id};

        if (!topic || strcmp(topic->name, reader->topic) != 0) {
            topic = &request->topics[request->topics_count++];
            *topic = (struct txn_offset_commit_request_topic){
                .name = copy_string(input, reader->topic), .partitions = &entries[i]};
        }
        if (!topic->name)
            return err_no_memory();
        topic->partitions_count++;
    }
    return 0;
}

static int
build_request(struct txn_input *input, const struct bus_consumer *consumer,
    const struct bus_assignment *offsets, size_t count)
{
    struct filtered_offsets found = {0};
    int rc = 0;
    if (offsets)
        rc = commit_filter(consumer, offsets, count, &found);
    else if ((found.list = calloc(consumer->count + 1, sizeof *found.list)))
        found.count =
            commit_list_positions(consumer->readers, consumer->count, COMMIT_MOVED, found.list);
    else
        return err_no_memory();
    if (rc < 0)
        return rc;

    qsort(found.list, found.count, sizeof *found.list, compare_assignments);
    if (found.count > 0 && (rc = set_member(input, consumer)) == 0)
        rc = set_offsets(input, consumer, found.list, found.count);
    free(found.list);
    return rc;
}

static int16_t
commit_error(const void *response)
{
    const struct txn_offset_commit_response *body = response;
    for (int32_t i = 0; i < body->topics_count; i++)
        for (int32_t j = 0; j < body->topics[i].partitions_count; j++)
            if (body->topics[i].partitions[j].error_code != 0)
                return body->topics[i].partitions[j].error_code;
    return 0;
}

static int
await_stored(struct txn_input *input, int64_t deadline_ns)
{
    const struct routed_call call = {API_TXN_OFFSET_COMMIT, &input->request, 0, commit_error};
    struct conn_response *response = NULL;
    int rc = link_call(&input->link, input->request.group_id, &call, deadline_ns, &response);
    if (rc == 0) {
        const struct txn_offset_commit_response *body = response->message;
        rc = conn_server_error(commit_error(body), body->error_message);
    }
    conn_response_free(&response);
    input->is_stored = rc == 0;

    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION) /* the next commit leaves that topic out */
        rc = -BUS_ERR_TRANSACTION_ABORTABLE;
    return err_prefix(rc, "the offsets of group %s", input->request.group_id);
}

/*
 * Checks that the offsets from which the consumer has started are still the committed ones. An
 * earlier producer may have committed more before this one fenced it, and those records would be
 * processed twice. A group member needs no check, because the coordinator has fenced its
 * predecessor.
 */
static int
check_start_offsets(struct bus_consumer *consumer, int64_t deadline_ns)
{
    for (;;) {
        int rc =
            commit_check_fetched(consumer, max_i64(deadline_ns, reader_deadline_ns(consumer->bus)));
        if (rc == -BUS_ERR_TRANSACTION_ABORTABLE || !err_is_retriable(rc))
            return rc;
        if (!router_pause(deadline_ns))
            return -BUS_ERR_TIMED_OUT;
    }
}

/* ---- the records that were read -------------------------------------------------------------- */

/* Returns the records before an offset of the request, or none if the transaction has read none. */
static struct read_records
records_of(const struct input_iter *it)
{
    bool has_read = it->entry->committed_offset > it->reader->rewind_offset;
    return (struct read_records){.reader = it->reader,
        .topic_id = it->entry->topic_id,
        .end_offset = it->entry->committed_offset,
        .leader_epoch = has_read ? it->entry->committed_leader_epoch : -1};
}

static int
await_records(struct bus *bus, const struct input_iter *it, int64_t deadline_ns)
{
    int rc = read_records_await(bus, records_of(it), deadline_ns);
    /* The log has lost records that were read. After an abort, the consumer reads what is there
     * now. */
    return rc == -BUS_ERR_OFFSET_OUT_OF_RANGE ? -BUS_ERR_TRANSACTION_ABORTABLE : rc;
}

/* ---- the steps of a commit ------------------------------------------------------------------- */

int
txn_input_start(struct txn_input *input, struct bus_consumer *consumer,
    const struct bus_assignment *offsets, size_t count)
{
    const struct routed_call call = {API_TXN_OFFSET_COMMIT, &input->request, 0, commit_error};
    reader_detect_deletions(consumer->readers, consumer->count, reader_deadline_ns(consumer->bus));

    /* After a seek, a reader may have returned records and be at its committed offset again. Forget
     * that offset, so that the reader counts as moved and is part of the request. */
    for (size_t i = 0; i < consumer->count; i++)
        if (rewind_has_records(consumer, consumer->readers[i]))
            consumer->readers[i]->committed = -1;

    int rc = rewind_check(consumer);
    if (rc == 0)
        rc = build_request(input, consumer, offsets, count);
    if (rc < 0 || input->request.topics_count == 0)
        return rc;

    for (struct input_iter it = {0}; next_input(input, consumer, &it);)
        read_records_request_flush(consumer->bus, records_of(&it));
    (void)link_start(&input->link, input->request.group_id, &call); /* await_stored() retries */
    return 0;
}

int
txn_input_await(struct txn_input *input, struct bus_consumer *consumer, int64_t deadline_ns)
{
    int rc = rewind_check(consumer); /* the application may have polled since the start */

    /* The coordinator would report lost records too. But this query also makes the consumer
     * reconnect, so that it does not read them again from its old mapping. */
    for (struct input_iter it = {0}; rc == 0 && next_input(input, consumer, &it);)
        rc = await_records(consumer->bus, &it, deadline_ns);

    if (rc == 0 && input->request.topics_count > 0 && !input->is_stored)
        rc = await_stored(input, deadline_ns);
    if (rc == 0 && input->is_stored && !consumer->membership)
        rc = check_start_offsets(consumer, deadline_ns);
    return rc;
}

void
txn_input_committed(const struct txn_input *input, struct bus_consumer *consumer)
{
    for (struct input_iter it = {0}; next_input(input, consumer, &it);) {
        it.reader->committed = it.reader->rewind_offset = it.entry->committed_offset;
        unhandled_on_commit(consumer, it.reader, it.entry->committed_offset);
    }
    counter_add(&consumer->counters.commits, input->request.topics_count > 0);
    rewind_committed(consumer);
}
