/* SPDX-License-Identifier: Apache-2.0
 * A producer that attaches to a partition and appends in shared memory, with acks=all. It uses the
 * real shm_append(), shm_flush() and append_outcome(), and takes the steps between them that
 * libbus/producer takes on its threads. It continues while busd is down.
 */
#include "base/check.h"
#include "base/err.h"
#include "producer/direct/append_outcome.h"
#include "record/batch_header.h"
#include "shm/append.h"
#include "shm/broker_page.h"
#include "shm/flush.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/machine/disk.h"

#include <inttypes.h>
#include <unistd.h>

enum { WINDOW = 8, ACCESS_WRITE = 2, PATIENCE_SESSIONS = 4 };

/** The descriptors of an AttachPartition response. */
enum { FD_CONTROL, FD_DOORBELL, FD_KICK, FD_LOCK, FD_SEGMENTS };

static struct writer {
    struct sim_connection connection;
    /* The batches below `done` are finished, and those below `sent` are appended in `epoch`. */
    int32_t done, sent, created;
    int32_t epoch;
    struct batch {
        struct buf bytes;
        int64_t offset;
        bool began_when_calm;
        bool is_corrupt; /* in the log */
    } batches[WINDOW];
    bool has_recovered;
    bool corrupts_next;

    /* While it is not attached, the appended batches are in doubt. */
    bool is_attached;
    struct shm_partition mapping;
    int lock_fd;
    int32_t node, client_epoch, generation;
    int64_t missing_seq; /* a segment to request, or -1 */
    int64_t progress_ms;
    const struct shm_broker_page *page;
    int64_t lease_ms; /* as last read while busd ran; a killed busd leaves it in the page */
} writers[TOPICS];

static struct uuid
topic_id(int topic)
{
    return image_find_topic(sim_metadata(), sim_topic_name(topic))->id;
}

static struct batch *
batch_at(struct writer *w, int32_t sequence)
{
    return &w->batches[sequence % WINDOW];
}

static void
acknowledge_oldest(struct writer *w, int topic)
{
    struct batch *batch = batch_at(w, w->done++);
    SIM_MUST(!batch->is_corrupt, "%s: the corrupt batch at offset %" PRId64 " is acknowledged",
        sim_topic_name(topic), batch->offset);
    sim_history_add_ack(topic, batch->offset, &batch->bytes);
    w->has_recovered = batch->began_when_calm;
    w->progress_ms = sim_now();
}

/* ---- attaching ------------------------------------------------------------------------------- */

static int
request_segment(
    void *context, int64_t seq, int64_t offset, struct shm_segment **segment, uint32_t *position)
{
    (void)offset, (void)segment, (void)position;
    ((struct writer *)context)->missing_seq = seq;
    return err_set(BUS_ERR_DAEMON_UNAVAILABLE, "the segment has not arrived yet");
}

static void
kick(void *context)
{
    sim_kick(&((struct writer *)context)->connection);
}

static void
add_segment(struct writer *w, int fd_index, int64_t seq, int64_t base_offset, int64_t capacity)
{
    struct shm_segment *segment;
    int fd = sim_take_fd(&w->connection, fd_index);
    MUST(shm_segment_open(fd, (size_t)capacity, true, &segment) == 0);
    segment->seq = seq;
    segment->base_offset = base_offset;
    shm_partition_add(&w->mapping, segment);
}

static void
detach(struct writer *w)
{
    if (w->is_attached) {
        if (!w->mapping.is_replicated) /* ResolveAppends is only for replicated logs */
            w->done = w->sent;
        shm_partition_fini(&w->mapping);
        close(w->lock_fd);
    }

    shm_broker_page_unmap(w->page);
    w->page = NULL;
    w->is_attached = false;
    sim_disconnect(&w->connection);
}

static void
on_attach_broker(struct writer *w, int topic, const struct attach_broker_response *response)
{
    MUST(response->error_code == 0);
    int fd = sim_take_fd(&w->connection, 0);
    shm_broker_page_unmap(w->page);
    MUST(shm_broker_page_map(fd, &w->page) == 0);
    close(fd);

    if (w->connection.session.node != 0)
        sim_send(&w->connection, API_ATTACH_PARTITION, 0,
            &(struct attach_partition_request){.topic_name = sim_topic_name(topic),
                .access = ACCESS_WRITE,
                .layout_version = SHM_LAYOUT_VERSION,
                .checks_caller = true,
                .leader_epoch = -1});
}

static void
on_attach_partition(struct writer *w, const struct attach_partition_response *response)
{
    struct sim_connection *c = &w->connection;
    if (response->error_code != 0 || response->access != ACCESS_WRITE || c->session.node == 0) {
        detach(w);
        return;
    }

    struct shm_partition_fds fds = {sim_take_fd(c, FD_CONTROL), sim_take_fd(c, FD_DOORBELL)};
    struct shm_source source = {.open = request_segment, .kick = kick, .context = w};
    MUST(shm_partition_init(&w->mapping, fds, true, response->topic_id.b, 0, source) == 0);
    for (int i = 0; i < response->segments_count; i++)
        add_segment(w, FD_SEGMENTS + i, response->segments[i].seq,
            response->segments[i].base_offset, response->segments[i].reserved_bytes);
    w->lock_fd = sim_take_fd(c, FD_LOCK);

    w->is_attached = true;
    w->node = c->node;
    w->client_epoch = sim_host(c->node)->client_epoch;
    w->generation = response->generation;
    w->missing_seq = -1;
    w->progress_ms = sim_now();
}

static void
on_open_segment(struct writer *w, const struct open_segment_response *response)
{
    if (response->error_code == 0)
        add_segment(w, 0, response->seq, response->base_offset, response->capacity);
    w->missing_seq = -1;
}

/* ---- batches in doubt ------------------------------------------------------------------------ */

/** Sends all batches in doubt again, since the first of them is lost. */
static void
resend(struct writer *w, int topic, int64_t epoch_end)
{
    for (int32_t sequence = w->done; sequence < w->sent; sequence++)
        sim_history_add_resend(topic, sequence, batch_at(w, sequence)->offset, epoch_end);
    w->sent = w->done;
}

static void
on_resolution(struct writer *w, int topic, const struct resolve_appends_response *response)
{
    if (response->error_code != 0) {
        if (response->error_code != BUS_ERR_OFFSET_NOT_AVAILABLE || random_chance(10))
            sim_disconnect(&w->connection);
        return;
    }

    struct epoch_resolution resolution = {
        response->end_offset, response->last_epoch, response->checked_offset, response->lost_count};
    SIM_TRACE("%s: node %d says that epoch %d ends at %" PRId64, sim_topic_name(topic),
        w->connection.node, w->epoch, resolution.end_offset);

    while (w->done < w->sent) {
        int64_t offset = batch_at(w, w->done)->offset;
        enum append_outcome outcome = append_outcome(&resolution, w->epoch, offset, offset + 1);
        SIM_MUST(outcome != OUTCOME_UNKNOWN || cluster.has_retention || sim_history_may_lose(topic),
            "%s: the outcome of a batch is unknown without retention", sim_topic_name(topic));
        SIM_MUST(outcome != OUTCOME_CORRUPT || sim_history_may_lose(topic) ||
                     sim_history_is_excused(topic, offset, offset + 1),
            "%s: an intact batch is reported as corrupt", sim_topic_name(topic));

        if (outcome == OUTCOME_UNCHECKED)
            break;
        if (outcome == OUTCOME_COMMITTED)
            acknowledge_oldest(w, topic);
        else if (outcome == OUTCOME_LOST)
            resend(w, topic, resolution.end_offset);
        else
            w->done++;
    }
}

/* ---- the data path --------------------------------------------------------------------------- */

static uint32_t
page_flags(const struct writer *w)
{
    return atomic_load(&w->mapping.control->flags);
}

static bool
must_flush(const struct writer *w)
{
    return (page_flags(w) & SHM_FLAG_FLUSH_ON_ACK) && !(page_flags(w) & SHM_FLAG_MEMORY);
}

static bool
may_append(const struct writer *w)
{
    return !w->mapping.is_replicated ||
           (sim_now() < w->lease_ms && !(page_flags(w) & SHM_FLAG_BELOW_MIN_ISR));
}

void
sim_direct_writer_corrupt_next(int topic)
{
    writers[topic].corrupts_next = true;
}

static void
append(struct writer *w, int topic)
{
    struct batch *batch = batch_at(w, w->sent);
    struct append_batch request = {.bytes = batch->bytes.data,
        .size_bytes = batch->bytes.length,
        .offset_count = 1,
        .flush = must_flush(w)};
    struct append_result result;

    /* A bit is flipped only during the append, so that a retry sends the intact batch. */
    batch->is_corrupt = w->corrupts_next && !cluster.is_calm;
    size_t at = 0;
    if (batch->is_corrupt)
        at = random_chance(50) ? BATCH_AT_MAGIC : request.size_bytes - 1;
    batch->bytes.data[at] ^= batch->is_corrupt;
    int rc = shm_append(&w->mapping, &request, 0, &result);
    batch->bytes.data[at] ^= batch->is_corrupt;

    MUST(rc != APPEND_BUSY && rc != APPEND_IN_DOUBT); /* no other thread runs meanwhile */
    if (rc != APPEND_DONE)
        return;

    if (batch->is_corrupt) {
        SIM_TRACE("%s: a corrupt batch is appended on node %d at offset %" PRId64,
            sim_topic_name(topic), w->node, result.base_offset);
        sim_history_add_corruption(topic, w->node);
        sim_history_excuse(topic, result.base_offset);
        w->corrupts_next = false;
    } else if (result.must_kick) {
        kick(w);
    }

    w->epoch = result.leader_epoch;
    batch->offset = result.base_offset;
    w->sent++;
}

/** Acknowledges what the control page shows as committed. Returns false if the page has ended. */
static bool
read_control_page(struct writer *w, int topic)
{
    const struct shm_control *control = w->mapping.control;
    /* Under another leader or epoch, the offsets in the page may belong to other records. */
    if (w->mapping.is_replicated &&
        ((page_flags(w) & SHM_FLAG_FOLLOWER) ||
            (w->done < w->sent && atomic_load(&control->leader_epoch) != w->epoch)))
        return false;

    int64_t committed =
        w->mapping.is_replicated ? atomic_load(&control->replicated_offset) : INT64_MAX;
    if (must_flush(w)) {
        if (w->done < w->sent && random_chance(50) && !sim_disk_hangs(sim_host(w->node))) {
            (void)shm_flush(&w->mapping, batch_at(w, w->sent - 1)->offset + 1, 0);
            sim_history_note_flush(topic, w->node);
        }
        if (shm_durable_offset(&w->mapping) < committed)
            committed = shm_durable_offset(&w->mapping);
    }

    while (w->done < w->sent && batch_at(w, w->done)->offset < committed)
        acknowledge_oldest(w, topic);
    return atomic_load(&control->state) == SHM_STATE_OPEN;
}

static void
step_attached(struct writer *w, int topic)
{
    bool is_connected = w->connection.session.node != 0;
    if (w->client_epoch != sim_host(w->node)->client_epoch) {
        w->done = w->sent; /* it has ended with its host, and another takes its place */
        detach(w);
        return;
    }

    if (is_connected)
        w->lease_ms = atomic_load(&w->page->lease_ms);
    if (w->done == w->created)
        w->progress_ms = sim_now();

    /* Attach again if the page has ended, if busd has restarted, or if the batches make no
     * progress. */
    if (!read_control_page(w, topic) ||
        (!is_connected && sim_broker(w->node) && random_chance(10)) ||
        sim_now() - w->progress_ms > PATIENCE_SESSIONS * cluster.session_ms) {
        detach(w);
        return;
    }

    if (w->sent < w->created && may_append(w))
        append(w, topic);
    if (w->missing_seq >= 0 && is_connected && sim_is_idle(&w->connection))
        sim_send(&w->connection, API_OPEN_SEGMENT, 0,
            &(struct open_segment_request){.topic_id = topic_id(topic),
                .generation = w->generation,
                .seq = w->missing_seq,
                .offset = -1,
                .layout_version = SHM_LAYOUT_VERSION});
}

static void
step(int topic)
{
    struct writer *w = &writers[topic];
    struct sim_connection *c = &w->connection;

    /* After the faults, one acknowledged batch shows that the writer has recovered. */
    if (w->created - w->done < WINDOW &&
        (cluster.is_calm ? !w->has_recovered && w->done == w->created
                         : random_chance(cluster.write_percent))) {
        struct batch *batch = batch_at(w, w->created);
        sim_build_batch(&batch->bytes,
            (struct sim_value){.writer = WRITER_DIRECT, .sequence = w->created++}, -1, -1);
        batch->began_when_calm = cluster.is_calm;
    }

    const void *response = sim_receive(c);
    if (response && c->key == API_ATTACH_BROKER)
        on_attach_broker(w, topic, response);
    else if (response && c->key == API_ATTACH_PARTITION)
        on_attach_partition(w, response);
    else if (response && c->key == API_OPEN_SEGMENT)
        on_open_segment(w, response);
    else if (response)
        on_resolution(w, topic, response);

    /* The batches in doubt are resolved before the writer attaches again. */
    if (w->is_attached)
        step_attached(w, topic);
    else if (sim_is_idle(c) && w->done < w->sent)
        sim_send(c, API_RESOLVE_APPENDS, 0,
            &(struct resolve_appends_request){.topic_id = topic_id(topic),
                .leader_epoch = w->epoch,
                .end_offset = batch_at(w, w->sent - 1)->offset + 1,
                .base_offset = batch_at(w, w->done)->offset});
    else if (sim_is_idle(c) && w->done < w->created)
        sim_send(c, API_ATTACH_BROKER, 0, &(struct attach_broker_request){0});
}

static bool
has_recovered(int topic)
{
    return writers[topic].has_recovered;
}

const struct sim_client sim_direct_writer = {step, has_recovered, "a direct writer is stuck"};
