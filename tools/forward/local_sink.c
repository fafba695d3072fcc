/* SPDX-License-Identifier: Apache-2.0
 * The sink of --from. One local transaction stores the records and their positions.
 */
#include "forward/local.h"
#include "forward/store.h"

#include <stdio.h>
#include <stdlib.h>

struct sink {
    struct link *link;
    struct bus_producer *producer;
    bool has_spare_id;
    struct bus_topic *positions;
    struct target {
        UT_hash_handle hh;
        struct topic *topic;
        struct bus_topic *handle;
    } * targets;
};

static enum batch_status
classify(int rc)
{
    switch (-rc) {
    case 0:
        return BATCH_OK;
    case BUS_ERR_TRANSACTION_ABORTABLE:
    case BUS_ERR_INVALID_TXN_STATE:
        return BATCH_CANCELLED;
    case BUS_ERR_MESSAGE_TOO_LARGE:
    case BUS_ERR_RECORD_LIST_TOO_LARGE:
    case BUS_ERR_INVALID_RECORD:
    case BUS_ERR_INVALID_TIMESTAMP:
    case BUS_ERR_INVALID_ARGUMENT:
        return BATCH_REJECTED;
    case BUS_ERR_TOPIC_AUTHORIZATION_FAILED:
        return BATCH_TOPIC_FAILED;
    default:
        return BATCH_FAILED;
    }
}

static void
on_delivery(void *context, void *partition, const struct bus_delivery *delivery)
{
    (void)context;
    /* The records that store the positions belong to no batch. */
    if (partition)
        partition_report(partition, 1, classify(delivery->error));
}

static void
close_sink(void *sink)
{
    struct sink *s = sink;
    if (s->producer)
        bus_producer_close(&s->producer, 0);

    while (s->targets) {
        struct target *target = s->targets;
        HASH_DEL(s->targets, target);
        free(target);
    }
    free(s);
}

static int
open_sink(struct link *link, enum channel_kind kind, void **sink)
{
    struct sink *s = link_alloc(1, sizeof *s);
    s->link = link;

    /* An id is blocked while its last transaction cannot end. Try the spare ones; see ends.h. */
    int rc = -BUS_ERR_TIMED_OUT;
    for (int i = 0; i < IDS_PER_CHANNEL && rc == -BUS_ERR_TIMED_OUT; i++) {
        char suffix[16];
        snprintf(suffix, sizeof suffix, ":%d", (int)kind + i * CHANNELS);
        rc = link_open_producer(link, suffix, ID_WAIT_MS, &s->producer);
        s->has_spare_id = i > 0;
    }

    if (rc == 0) {
        bus_producer_on_delivery(s->producer, on_delivery, NULL);
        rc = bus_producer_topic(s->producer, link->name, &s->positions);
    }
    if (rc == 0)
        rc = bus_transaction_begin(s->producer);

    if (rc == 0)
        *sink = s;
    else
        close_sink(s);
    return rc;
}

static int
poll_sink(void *sink)
{
    (void)sink;
    return 1;
}

static void
send_batch(void *sink, struct partition *p)
{
    struct sink *s = sink;
    struct target *target;
    HASH_FIND_PTR(s->targets, &p->topic, target);
    if (!target) {
        target = link_alloc(1, sizeof *target);
        target->topic = p->topic;
        HASH_ADD_PTR(s->targets, topic, target);
        link_check_memory(hash_added(&target->hh));
    }

    int rc =
        target->handle ? 0 : bus_producer_topic(s->producer, p->topic->target, &target->handle);
    int left = p->batch.count;
    for (const struct queued_record *r = p->first; rc == 0 && left > 0; r = r->next) {
        const struct bus_message message = {.has_partition = true,
            .partition = p->batch.target_index,
            .has_timestamp = true,
            .timestamp_ms = r->timestamp_ms,
            .opaque = p};
        rc = local_send(target->handle, message, r, (const char *[]){NULL});
        left -= rc == 0;
    }

    /* No delivery report will come for the records that the producer has not taken. */
    if (rc < 0)
        partition_report(p, left, classify(rc));
}

static int
commit(void *sink, const struct channel *channel)
{
    struct sink *s = sink;
    int rc = 0;
    for (const struct partition *p = s->link->partitions; p && rc == 0; p = p->next)
        if (p->batch.channel == channel)
            rc = store_put(s->link, s->positions, p, &p->batch.after);

    /* A successor stops at the first id that works, so it might never fence our spare one, and both
     * forwarders could commit the same records. But it does wait for the result of positions that
     * are already in the log. So write those first, and then check that we still own the link. */
    if (rc == 0 && s->has_spare_id && (rc = bus_flush(s->producer, LOCAL_TIMEOUT_MS)) == 0 &&
        !store_is_owner(s->link))
        rc = err_set(BUS_ERR_PRODUCER_FENCED, "another forwarder may run this link");

    if (rc == 0)
        rc = bus_transaction_commit(s->producer, NULL, LOCAL_TIMEOUT_MS);
    return rc < 0 ? rc : bus_transaction_begin(s->producer);
}

static enum batch_status
explain(void *sink)
{
    if (bus_flush(((struct sink *)sink)->producer, 0) == 0)
        err_set(BUS_ERR_TRANSACTION_ABORTABLE, "busd has aborted the transaction: see its log");
    return BATCH_FAILED;
}

const struct sink_ops local_sink = {
    open_sink, close_sink, poll_sink, send_batch, commit, explain, NULL};
