/* SPDX-License-Identifier: Apache-2.0
 * The administrator's metadata records and requests.
 */
#include "sim/cluster/share_group/admin.h"

#include "base/check.h"
#include "coordinator/state_log/state_log.h"
#include "record/batch_iter.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/operator/proposal.h"
#include "sim/cluster/share_group/calls.h"
#include "sim/cluster/share_group/queue.h"

#include <stdio.h>
#include <stdlib.h>

enum { STEPS_PER_OUTAGE = 600, STEPS_PER_CANCEL = 30, RESET_STEPS_MAX = 300, HEADER_BYTES = 64 };

static struct reset {
    struct sim_connection connection;
    int topic; /* of the pending request; -1 for all */
    int64_t last_step;
} resets[SHARE_GROUPS];

/** Returns the leader of a topic if it is serving, or else 0. */
static int32_t
serving_leader(const char *topic)
{
    const struct partition_info *p = sim_partition(topic);
    return p && p->leader > 0 && sim_broker_is_serving(p->leader) ? p->leader : 0;
}

/* ---- settings -------------------------------------------------------------------------------- */

static void
add_text(struct sim_settings *s, const char *name, const char *value)
{
    s->changes[s->count++] = (struct setting_change){name, value, SETTING_OP_SET};
}

static void
configure_group(int32_t via, const struct share_plan *plan)
{
    struct sim_settings s = {0};
    if (share_plan_is_in(plan, sim_metadata()))
        return;

    sim_settings_add(&s, "share.record.lock.duration.ms", plan->lock_ms);
    sim_settings_add(&s, "share.session.timeout.ms", plan->session_ms);
    sim_settings_add(&s, "share.retry.backoff.ms", plan->backoff_ms);
    sim_settings_add(&s, "share.retry.backoff.max.ms", plan->backoff_ms);
    sim_settings_add(&s, "share.delivery.count.limit", plan->deliveries_max);
    sim_settings_add(&s, "share.partition.max.record.locks", plan->unfinished_max);
    sim_settings_add(&s, "share.partition.max.unfinished.records", plan->unfinished_max);
    add_text(&s, "errors.deadletterqueue.copy.record.enable", "true");
    if (cluster.is_mixed)
        add_text(&s, "share.isolation.level", "read_committed");
    if (plan->has_dead_letters)
        add_text(&s, "errors.deadletterqueue.topic.name", sim_topic_name(TOPIC_DEAD));

    sim_propose(via, &(struct metadata_record){.type = METADATA_GROUP_ALTER,
                         .name = plan->id,
                         .settings = s.changes,
                         .setting_count = s.count});
}

/* Makes the dead-letter topic reject letters from time to time. */
static void
configure_dead_topic(int32_t via)
{
    static int64_t disabled_until_ms;
    const struct topic_image *topic = image_find_topic(sim_metadata(), sim_topic_name(TOPIC_DEAD));
    struct sim_settings s = {0};
    if (random_below(STEPS_PER_OUTAGE) == 0)
        disabled_until_ms = sim_now() + cluster.step_ms * random_between(1, 200);

    bool enables = !sim_fault_lasts(disabled_until_ms);
    if (!topic || settings_bool(&topic->settings, TOPIC_DEAD_LETTER_ENABLE) == enables)
        return;

    add_text(&s, "errors.deadletterqueue.group.enable", enables ? "true" : "false");
    sim_settings_add(&s, "retention.ms", -1);
    sim_propose(via, &(struct metadata_record){.type = METADATA_TOPIC_ALTER,
                         .id = topic->id,
                         .settings = s.changes,
                         .setting_count = s.count});
}

/* ---- resets ---------------------------------------------------------------------------------- */

/** Sends one of the three requests, and returns the offset from which the group then reads. */
static int64_t
send_reset(struct reset *r, const char *id)
{
    uint32_t kind = random_below(4);
    r->topic = kind == 0 ? -1 : (int)random_below(JOB_TOPICS);
    if (kind == 0) {
        sim_send(&r->connection, API_DELETE_GROUPS, 2, &(struct delete_groups_request){&id, 1});
        return 0;
    }

    if (kind == 1) {
        struct delete_share_group_offsets_request_topic topic = {sim_topic_name(r->topic)};
        sim_send(&r->connection, API_DELETE_SHARE_GROUP_OFFSETS, 0,
            &(struct delete_share_group_offsets_request){id, &topic, 1});
        return 0;
    }

    int64_t end = sim_history_end_offset(r->topic);
    struct alter_share_group_offsets_request_topic_partition partition = {
        0, end > 0 ? random_between(0, end) : 0};
    struct alter_share_group_offsets_request_topic topic = {
        sim_topic_name(r->topic), &partition, 1};
    sim_send(&r->connection, API_ALTER_SHARE_GROUP_OFFSETS, 0,
        &(struct alter_share_group_offsets_request){id, &topic, 1});
    return partition.start_offset;
}

static bool
has_succeeded(int16_t key, const void *response)
{
    const struct delete_groups_response *group = response;
    const struct delete_share_group_offsets_response *deleted = response;
    const struct alter_share_group_offsets_response *altered = response;
    int error;
    if (key == API_DELETE_GROUPS)
        error = group->results->error_code;
    else if (key == API_DELETE_SHARE_GROUP_OFFSETS)
        error = deleted->error_code ? deleted->error_code : deleted->responses->error_code;
    else
        error =
            altered->error_code ? altered->error_code : altered->responses->partitions->error_code;

    SIM_TRACE("request %d gets the error %d", key, error);
    return error == 0;
}

/* A request that is answered at once has failed, since a success waits for a flush. */
static void
step_reset(int group)
{
    struct share_plan *plan = &share_plans[group];
    struct reset *r = &resets[group];
    const void *response = sim_receive(&r->connection);
    if (response && has_succeeded(r->connection.key, response)) {
        for (int topic = 0; topic < JOB_TOPICS; topic++)
            if (r->topic < 0 || r->topic == topic)
                queue_end_reset(group, topic);
        plan->is_stopped = false;
    }

    if (!cluster.is_calm && cluster.sim->step > r->last_step)
        plan->is_stopped = false;

    int32_t node = serving_leader(OFFSETS_TOPIC);
    if (!plan->is_stopped || !sim_is_idle(&r->connection) || !node || !random_chance(20))
        return;

    sim_disconnect(&r->connection);
    MUST(sim_connect(&r->connection, node));
    int64_t offset = send_reset(r, plan->id);

    response = sim_receive(&r->connection);
    SIM_MUST(!response || !has_succeeded(r->connection.key, response),
        "reset fencing: a reset of %s succeeds before it is stored", plan->id);

    for (int topic = 0; !response && topic < JOB_TOPICS; topic++)
        if (r->topic < 0 || r->topic == topic)
            queue_begin_reset(group, topic, offset);
}

void
admin_reset(int group)
{
    SIM_TRACE("%s stops for a reset", share_plans[group].id);
    share_plans[group].is_stopped = true;
    resets[group].last_step = cluster.sim->step + RESET_STEPS_MAX;
}

/** FindCoordinator creates __consumer_offsets. */
static void
find_coordinator(void)
{
    static struct sim_connection connection;
    if (sim_receive(&connection))
        sim_disconnect(&connection);
    if (sim_is_idle(&connection) && sim_partition(sim_topic_name(0)) &&
        !sim_partition(OFFSETS_TOPIC))
        sim_send(&connection, API_FIND_COORDINATOR, 3,
            &(struct find_coordinator_request){.key = share_plans[0].id});
}

void
admin_step(void)
{
    int32_t via = random_node();
    bool proposes = random_chance(30) && sim_broker_is_serving(via) &&
                    controller_is_registered(sim_broker(via)->controller);
    find_coordinator();
    if (proposes)
        configure_dead_topic(via);

    for (int group = 0; group < SHARE_GROUPS; group++) {
        const struct share_plan *plan = &share_plans[group];
        if (proposes)
            configure_group(via, plan);
        if (!cluster.is_calm && plan->steps_per_reset && random_below(plan->steps_per_reset) == 0)
            admin_reset(group);
        step_reset(group);
    }
}

/* ---- cancellations --------------------------------------------------------------------------- */

static void
send_cancel(struct sim_connection *connection, struct queue_cancel *cancel)
{
    cancel->group = (int)random_below(SHARE_GROUPS);
    cancel->topic = (int)random_below(JOB_TOPICS);
    cancel->node = serving_leader(sim_topic_name(cancel->topic));
    const struct share_plan *plan = &share_plans[cancel->group];
    if (!cancel->node || plan->is_stopped ||
        !share_plan_is_in(plan, &sim_broker(cancel->node)->controller->image))
        return;

    sim_disconnect(connection);
    MUST(sim_connect(connection, cancel->node));
    queue_begin_cancel(cancel);
    sim_send(connection, API_CANCEL_JOB, 0,
        &(struct cancel_job_request){.group_id = plan->id,
            .topic = sim_topic_name(cancel->topic),
            .offset = cancel->offset});
}

void
admin_cancel_jobs(void)
{
    static struct sim_connection connection;
    static struct queue_cancel cancel;
    if (!cluster.is_calm && sim_is_idle(&connection) && sim_partition(OFFSETS_TOPIC) &&
        random_below(STEPS_PER_CANCEL) == 0)
        send_cancel(&connection, &cancel);

    const struct cancel_job_response *response = sim_receive(&connection);
    if (response)
        queue_end_cancel(&cancel, response->error_code);
    if (response && response->error_code == 0)
        calls_threaten(cancel.node);
}

/* ---- the results ----------------------------------------------------------------------------- */

static void
read_header(const struct record *letter, const char *key, char value[HEADER_BYTES])
{
    struct record_header_cursor cursor = {0};
    struct record_header h;
    do
        MUST(record_header_next(letter, &cursor, &h) == 1);
    while ((size_t)h.key_bytes != strlen(key) || memcmp(h.key, key, strlen(key)) != 0);
    snprintf(value, HEADER_BYTES, "%.*s", h.value_bytes, (const char *)h.value);
}

static void
read_letter(const struct record *letter)
{
    char group[HEADER_BYTES], name[HEADER_BYTES], offset[HEADER_BYTES];
    read_header(letter, "__dlq.errors.group", group);
    read_header(letter, "__dlq.errors.topic", name);
    read_header(letter, "__dlq.errors.offset", offset);
    queue_add_letter(share_plan_find(group),
        share_topic_index(&image_find_topic(sim_metadata(), name)->id), strtoll(offset, NULL, 10),
        (struct bytes){letter->value, letter->value_bytes});
}

/** Returns the offset after the batches. */
static int64_t
read_letters(struct bytes batches, int64_t offset)
{
    struct batch_header header;
    for (int32_t at = 0; at < batches.len; at += (int32_t)batch_bytes(&header)) {
        struct batch_iter iter;
        struct record letter;
        MUST(batch_header_read(batches.data + at, (size_t)(batches.len - at), &header) == BATCH_OK);
        MUST(
            batch_iter_init(&iter, batches.data + at, batch_bytes(&header), &header, NULL, 0) == 0);
        while (
            !(header.attributes & BATCH_ATTR_TRANSACTIONAL) && batch_iter_next(&iter, &letter) == 1)
            read_letter(&letter);
        offset = batch_next_offset(&header);
    }
    return offset;
}

void
admin_read_letters(void)
{
    static struct sim_connection connection;
    static int64_t offset;
    const struct fetch_response *response = sim_receive(&connection);
    if (response && response->responses->partitions->error_code == 0)
        offset = read_letters(response->responses->partitions->records, offset);
    else if (response)
        sim_disconnect(&connection);

    struct fetch_request_topic_partition partition = {
        .current_leader_epoch = -1, .fetch_offset = offset, .partition_max_bytes = 1 << 16};
    struct fetch_request_topic topic = {
        .topic = sim_topic_name(TOPIC_DEAD), .partitions = &partition, .partitions_count = 1};
    if (sim_is_idle(&connection))
        sim_send(&connection, API_FETCH, 11,
            &(struct fetch_request){.replica_id = -1,
                .max_bytes = INT32_MAX,
                .session_epoch = -1,
                .topics = &topic,
                .topics_count = 1});
}

const char *
admin_lag_problem(void)
{
    static struct sim_connection connection;
    static int queues; /* that have had no lag */
    const struct describe_share_group_offsets_response *response = sim_receive(&connection);
    if (response && response->groups->error_code != 0)
        sim_disconnect(&connection);
    else if (response)
        queues += response->groups->topics->partitions->lag == 0;

    if (queues == SHARE_GROUPS * JOB_TOPICS) {
        queues = 0;
        return NULL;
    }

    int32_t partition = 0;
    struct describe_share_group_offsets_request_group_topic topic = {
        sim_topic_name(queues % JOB_TOPICS), &partition, 1};
    struct describe_share_group_offsets_request_group group = {
        share_plans[queues / JOB_TOPICS].id, &topic, 1};
    if (sim_is_idle(&connection))
        sim_send(&connection, API_DESCRIBE_SHARE_GROUP_OFFSETS, 1,
            &(struct describe_share_group_offsets_request){&group, 1});
    return "a share-partition still has a lag";
}
