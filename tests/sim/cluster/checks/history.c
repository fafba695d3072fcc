/* SPDX-License-Identifier: Apache-2.0
 * The history of each topic, and a copy of each replica's log to compare it with.
 */
#include "sim/cluster/checks/history.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "coordinator/offsets/offsets.h"
#include "metadata/comparison.h"
#include "record/batch_header.h"
#include "record/crc32c.h"
#include "replication/replica.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "storage/log/generation.h"
#include "storage/log/log_internal.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/** What some log has had at one offset in one epoch. */
struct record {
    int32_t epoch;
    uint32_t crc;
    struct sim_value value;
    int32_t losses;      /* of the topic, when it was first seen */
    struct record *next; /* at the same offset */
};

/** What is known about one offset. */
struct position {
    struct record *records;
    const struct record *on[NODES];  /* what each replica last had here; may be NULL */
    const struct record *visible;    /* what consumers could last read here; may be NULL */
    const struct record *referenced; /* see sim_history_add_reference(); may be NULL */
    bool is_committed, is_excused;
    uint32_t committed_crc;
    struct sim_value committed_value;
};

struct epoch {
    int32_t leader;   /* the node that has led it, or 0 */
    int64_t ended_ms; /* 0 while it lasts */
};

/** See sim_history_add_resend(). */
struct resend {
    int32_t sequence;
    int64_t offset, epoch_end;
    bool may_return; /* the faults that history.h describes have struck */
};

struct replica_copy {
    bool is_open; /* busd has the log open, so that the next three fields are current */
    struct log_bounds bounds;
    bool has_loss;
    int64_t committed_offset;
    int64_t durable_offset; /* unlike that of the bounds, it does not fall to the checkpoint */
    int32_t starts;         /* of busd, when the log was last read */
    int64_t checked_offset; /* it has the committed records below this */
    int32_t boots;
    /* Until it is in sync again: it has reported a failure, or has lost records. */
    bool has_failed, is_corrupt;
    bool was_corrupted; /* recovery may truncate it, even after a repair that was not flushed */
    bool needs_repair;  /* what it cannot read counts as present meanwhile */
};

static struct topic {
    const char *name;
    struct position *positions;
    size_t position_count, position_capacity;
    struct epoch *epochs;
    size_t epoch_count, epoch_capacity;
    struct resend *resends;
    size_t resend_count, resend_capacity;
    struct replica_copy replicas[NODES];
    int64_t committed_end;
    int64_t lone_durable_end; /* visible and flushed on a replica whose ISR could not commit */
    int32_t losses; /* counts the faults that can take records that are visible, but not flushed */
    int32_t lowest_min_isr;
    bool may_lose, has_excused_batch, has_excused_commit;
} topics[TOPICS + 1];

#define EACH_TOPIC(t) for (struct topic *t = topics; t <= &topics[TOPIC_OFFSETS]; t++)

static struct position *
position_at(struct topic *t, int64_t offset)
{
    if ((size_t)offset >= t->position_count)
        MUST(ARRAY_RESERVE(t->positions, t->position_capacity, (size_t)offset + 1));
    while (t->position_count <= (size_t)offset)
        t->positions[t->position_count++] = (struct position){0};
    return &t->positions[offset];
}

static struct epoch *
epoch_at(struct topic *t, int32_t epoch)
{
    MUST(epoch >= 0 && ARRAY_RESERVE(t->epochs, t->epoch_capacity, (size_t)epoch + 1));
    while (t->epoch_count <= (size_t)epoch)
        t->epochs[t->epoch_count++] = (struct epoch){0};
    return &t->epochs[epoch];
}

static bool
flushes(const struct topic_image *image)
{
    return settings_bool(&image->settings, TOPIC_FLUSH_ON_ACK);
}

/* ---- records --------------------------------------------------------------------------------- */

/* The value is followed by the count of headers. */
struct sim_value
sim_batch_value(const uint8_t *batch, size_t n)
{
    struct sim_value value = {.writer = WRITER_TRANSACTIONAL}; /* a marker has no known age */
    if (!(batch[BATCH_AT_ATTRIBUTES + 1] & BATCH_ATTR_CONTROL))
        memcpy(&value, batch + n - 1 - sizeof value, sizeof value);
    return value;
}

/** Returns true if the cleaner may change or remove a batch. Other batches have unique keys. */
static bool
may_be_compacted(const struct topic *t, bool is_transactional)
{
    return sim_is_compacted((int)(t - topics)) && (is_transactional || t == &topics[TOPIC_OFFSETS]);
}

/** Returns the CRC from before the cleaner set the check bits of the offset. A CRC is linear. */
static uint32_t
original_crc(const struct batch_header *h)
{
    if (!(h->attributes & BATCH_ATTR_OFFSET_CHECK))
        return h->crc;

    size_t n = batch_bytes(h) - BATCH_AT_ATTRIBUTES;
    uint8_t *change = calloc(1, n);
    SIM_MUST(change, "out of memory");
    uint32_t crc = h->crc ^ crc32c(change, n);
    change[0] = (uint8_t)((h->attributes & BATCH_ATTR_OFFSET_CHECK) >> 8);
    crc ^= crc32c(change, n);
    free(change);
    return crc;
}

/** Returns the CRC, or if compaction may change that, a hash of the fields that it keeps. */
static uint32_t
identify_batch(const struct topic *t, const struct batch_header *h)
{
    if (!may_be_compacted(t, h->attributes & BATCH_ATTR_TRANSACTIONAL))
        return original_crc(h);
    uint32_t producer = (uint32_t)h->producer_id * 65599 + (uint32_t)h->producer_epoch;
    return (producer * 65599 + (uint32_t)h->base_sequence) * 65599 + (uint32_t)h->last_offset_delta;
}

/* Returns the record of an offset and epoch, which is added when a log first shows it. */
static const struct record *
add_record(struct topic *t, int32_t node, int64_t offset, const struct batch_header *header,
    const uint8_t *batch)
{
    struct position *position = position_at(t, offset);
    struct record *record = position->records;
    while (record && record->epoch != header->leader_epoch)
        record = record->next;

    if (!record) {
        MUST((record = malloc(sizeof *record)));
        *record = (struct record){header->leader_epoch, identify_batch(t, header),
            sim_batch_value(batch, batch_bytes(header)), t->losses, position->records};
        position->records = record;
    }

    SIM_MUST(record->crc == identify_batch(t, header) || position->is_excused,
        "log matching: %s: node %d has another record at offset %" PRId64 " of epoch %d", t->name,
        node, offset, record->epoch);
    return record;
}

static void
add_visible(struct topic *t, int32_t node, int64_t offset, const struct record *record)
{
    struct position *position = position_at(t, offset);
    const struct record *old = position->visible;
    if (!record || record == old)
        return;

    /* A visible record may be replaced only if a fault since the append of either record could have
     * taken an unflushed one. */
    SIM_MUST(!old || t->may_lose || old->losses < t->losses || record->losses < t->losses,
        "visibility: %s: consumers on node %d read another record at offset %" PRId64, t->name,
        node, offset);
    position->visible = record;
}

/** Returns false if another record is committed at the offset. */
static bool
add_committed(struct topic *t, int64_t offset, uint32_t crc, struct sim_value value)
{
    struct position *position = position_at(t, offset);
    if (position->is_excused)
        return true;
    if (position->is_committed || t->may_lose)
        return t->may_lose || position->committed_crc == crc;

    SIM_MUST(!position->referenced || position->referenced->crc == crc,
        "durability: %s: durable state refers to a lost record at offset %" PRId64, t->name,
        offset);
    position->is_committed = true;
    position->committed_crc = crc;
    position->committed_value = value;
    if (offset >= t->committed_end)
        t->committed_end = offset + 1;

    /* check_has_committed() may have passed this offset while it was not yet committed. */
    for (struct replica_copy *r = t->replicas; r < t->replicas + NODES; r++)
        if (r->checked_offset > offset)
            r->checked_offset = offset;
    return true;
}

void
sim_history_add_ack(int topic, int64_t offset, const struct buf *batch)
{
    struct batch_header header;
    MUST(batch_header_read(batch->data, batch->length, &header) == BATCH_OK);
    sim_digest(cluster.sim, (uint64_t)offset);

    /* That model excuses only batches that never leave their leader. None may be acknowledged. */
    if (cluster.is_mixed)
        position_at(&topics[topic], offset)->is_excused = false;
    SIM_MUST(add_committed(&topics[topic], offset, identify_batch(&topics[topic], &header),
                 sim_batch_value(batch->data, batch->length)),
        "durability: %s: a batch is acknowledged at offset %" PRId64
        ", where another one is committed",
        topics[topic].name, offset);
}

void
sim_history_add_read(int topic, int32_t node, const uint8_t *batch, size_t n)
{
    struct topic *t = &topics[topic];
    struct batch_header header;
    MUST(batch_header_read(batch, n, &header) == BATCH_OK);
    SIM_MUST(batch_crc_ok(batch, n), "%s: node %d serves a corrupt batch", t->name, node);
    if (header.count > 0)
        add_visible(
            t, node, header.base_offset, add_record(t, node, header.base_offset, &header, batch));
}

void
sim_history_add_durable_read(int topic, int32_t node, const uint8_t *batch, size_t n)
{
    struct topic *t = &topics[topic];
    struct batch_header header;
    sim_history_add_read(topic, node, batch, n);
    MUST(batch_header_read(batch, n, &header) == BATCH_OK);
    SIM_MUST(header.count == 0 || add_committed(t, header.base_offset, identify_batch(t, &header),
                                      sim_batch_value(batch, n)),
        "durability: %s: node %d returns a durable batch at offset %" PRId64
        ", where another is committed",
        t->name, node, header.base_offset);
}

void
sim_history_add_reference(int topic, int64_t offset, int32_t epoch)
{
    struct topic *t = &topics[topic];
    struct position *position = position_at(t, offset);
    const struct record *record = position->records;
    while (record->epoch != epoch)
        record = record->next;
    position->referenced = record;

    SIM_MUST((offset < t->lone_durable_end && !position->is_committed) ||
                 add_committed(t, offset, record->crc, record->value),
        "durability: %s: durable state refers to a lost record at offset %" PRId64, t->name,
        offset);
}

bool
sim_history_is_transactional(int topic, int64_t offset)
{
    const struct record *record = position_at(&topics[topic], offset)->visible;
    return record && record->value.writer == WRITER_TRANSACTIONAL;
}

/* ---- reading the logs ------------------------------------------------------------------------ */

/* Updates the copy of a replica's log. A replaced record is not durable until its own flush. */
static void
set_record(struct topic *t, int32_t node, int64_t offset, const struct record *record)
{
    struct position *position = position_at(t, offset);
    bool is_compacted = sim_is_compacted((int)(t - topics)) && !record;
    if (position->on[node] != record && !is_compacted && t->replicas[node].durable_offset > offset)
        t->replicas[node].durable_offset = offset;
    position->on[node] = record;
}

/** Reads the next batches of a log. Returns the offset after them. */
static int64_t
read_batches(struct topic *t, int32_t node, struct log *log, int64_t offset)
{
    static struct buf bytes;
    struct log_read_options options = {
        .offset = offset, .max_bytes = 1 << 20, .isolation = LOG_READ_END, .at_least_one = true};
    struct log_slice slice = {0};
    struct batch_header header;

    int rc = log_read(log, &options, &slice);
    int64_t next_offset = slice.next_offset > offset ? slice.next_offset : offset + 1;
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && t->replicas[node].needs_repair)
        return next_offset;
    SIM_MUST((rc == 0 && slice.bytes > 0) || t->may_lose || t->replicas[node].is_corrupt,
        "%s: node %d cannot read offset %" PRId64 ": %s", t->name, node, offset, err_text());

    buf_clear(&bytes);
    MUST(rc != 0 || slice.bytes == 0 || log_slice_copy(&slice, &bytes) == 0);
    log_slice_release(&slice);

    /* Offsets without a record, such as those that compaction has emptied, are set to NULL. */
    int64_t gap = offset;
    for (size_t at = 0; at < bytes.length; at += batch_bytes(&header)) {
        MUST(batch_header_read(bytes.data + at, bytes.length - at, &header) == BATCH_OK);
        int64_t epoch_end;
        int32_t epoch = log_epoch_of(log, header.base_offset, &epoch_end);
        SIM_MUST(epoch == header.leader_epoch || header.count == 0,
            "log matching: %s: node %d takes offset %" PRId64
            " for one of epoch %d, but it is of epoch %d",
            t->name, node, header.base_offset, epoch, header.leader_epoch);

        for (int64_t i = header.base_offset; header.count > 0 && i < batch_next_offset(&header);
             i++) {
            while (gap < i)
                set_record(t, node, gap++, NULL);
            set_record(t, node, i, add_record(t, node, i, &header, bytes.data + at));
            gap = i + 1;
        }
    }

    while (gap < next_offset)
        set_record(t, node, gap++, NULL);
    return next_offset;
}

/*
 * A lease can outlast its epoch by two session timeouts if the leader was not replaced for silence.
 * test_quorum.c checks the other case.
 */
static void
check_leader(struct topic *t, int32_t node, const struct log_bounds *bounds, bool has_appended)
{
    struct epoch *epoch = epoch_at(t, bounds->leader_epoch);
    SIM_MUST(epoch->leader == 0 || epoch->leader == node,
        "log matching: %s: nodes %d and %d lead epoch %d", t->name, epoch->leader, node,
        bounds->leader_epoch);
    epoch->leader = node;

    SIM_MUST(!has_appended || epoch->ended_ms == 0 ||
                 sim_now() - epoch->ended_ms <= 2 * cluster.session_ms + cluster.step_ms,
        "%s: node %d still has a lease, although epoch %d ended at %" PRId64 " ms", t->name, node,
        bounds->leader_epoch, epoch->ended_ms);
}

static int64_t
max64(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

/** Checks the age of the committed records below the new start offset of a replica. */
static void
check_retention(struct topic *t, int32_t node, int64_t start_offset)
{
    for (int64_t i = t->replicas[node].bounds.start_offset; i < start_offset; i++) {
        const struct position *position = position_at(t, i);
        const struct record *own = position->on[node];
        if (t->may_lose || !own || !position->is_committed || own->crc != position->committed_crc)
            continue;
        int64_t age_ms = sim_now() - own->value.created_ms;
        SIM_MUST(age_ms >= sim_retention_ms(),
            "%s: node %d deletes offset %" PRId64 " early, at an age of %" PRId64 " ms", t->name,
            node, i, age_ms);
    }
}

void
sim_history_check_deleted(int64_t age_ms)
{
    for (struct topic *t = topics; t < topics + TOPICS; t++)
        for (int32_t node = 1; node <= cluster.size; node++) {
            const struct replica_copy *r = &t->replicas[node];
            const struct record *oldest = position_at(t, r->bounds.start_offset)->on[node];
            SIM_MUST(!r->is_open || r->bounds.start_offset == r->bounds.end_offset || !oldest ||
                         oldest->value.writer == WRITER_TRANSACTIONAL ||
                         sim_now() - oldest->value.created_ms <= age_ms,
                "%s: node %d has not deleted its old records", t->name, node);
        }
}

/**
 * Updates the copy of a replica, and checks what is new. Within one shm generation and one run of
 * busd, a log only grows. Otherwise the whole log is read again.
 */
static void
read_replica(struct topic *t, int32_t node, struct cached_log *log, const struct log_bounds *now)
{
    struct replica_copy *r = &t->replicas[node];
    struct log_bounds old = r->bounds;
    bool continues =
        r->is_open && r->starts == sim_broker_starts(node) && old.generation == now->generation;
    if (!continues) {
        old = (struct log_bounds){0};
        r->checked_offset = r->committed_offset = 0;
    }

    SIM_MUST(now->visible_offset >= old.visible_offset && now->visible_offset <= now->end_offset,
        "visibility: %s: the high watermark of node %d goes from %" PRId64 " to %" PRId64, t->name,
        node, old.visible_offset, now->visible_offset);

    /* Until a broker has registered, its log may have a role from outdated metadata. */
    bool has_appended = continues && now->end_offset > old.end_offset;
    /* In one step, a follower can copy batches and then become the leader. */
    if (has_appended && old.role == LOG_ROLE_FOLLOWER)
        has_appended =
            log_epoch_of(log->log, now->end_offset - 1, &(int64_t){0}) == now->leader_epoch;
    if (now->role == LOG_ROLE_LEADER && (has_appended || replica_check_leader(log) == 0))
        check_leader(t, node, now, has_appended);

    for (int64_t i = max64(old.end_offset, now->start_offset); i < now->end_offset;)
        i = read_batches(t, node, log->log, i);
    for (int64_t i = max64(old.visible_offset, now->start_offset); i < now->visible_offset; i++)
        add_visible(t, node, i, position_at(t, i)->on[node]);

    int64_t committed = replica_committed_offset(log);
    for (int64_t i = max64(r->committed_offset, now->start_offset); i < committed; i++) {
        const struct record *record = i < now->end_offset ? position_at(t, i)->on[node] : NULL;
        SIM_MUST(!record || add_committed(t, i, record->crc, record->value),
            "durability: %s: node %d commits another record at offset %" PRId64, t->name, node, i);
    }

    if (cluster.has_retention && t < topics + TOPICS)
        check_retention(t, node, now->start_offset);

    const struct topic_image *own = image_find_topic(&sim_broker(node)->controller->image, t->name);
    if (own && !image_has_min_isr(own, own->partitions))
        t->lone_durable_end =
            max64(t->lone_durable_end, min_i64(now->visible_offset, now->durable_offset));

    r->bounds = *now;
    r->durable_offset = max64(r->durable_offset, now->durable_offset);
    if (r->durable_offset > now->end_offset)
        r->durable_offset = now->end_offset;
    r->committed_offset = committed;
    r->has_loss = log_has_loss(log->log);
    r->starts = sim_broker_starts(node);
}

static void
observe_replica(struct topic *t, const struct topic_image *image, int32_t node)
{
    struct broker *broker = sim_broker_enter(node);
    struct cached_log *log = broker ? log_cache_find(&broker->cache, image->id.b, 0) : NULL;
    struct log_bounds bounds;
    bool is_open = log && log->log && log_bounds(log->log, &bounds) == 0;
    if (log && log->log)
        log_check_invariants(log->log);

    /* busd has yet to notice that its files were deleted. */
    if (is_open && t->replicas[node].is_corrupt) {
        pthread_mutex_lock(&log->log->mutex);
        is_open = !generation_lacks_segment(log->log);
        pthread_mutex_unlock(&log->log->mutex);
    }

    if (is_open)
        read_replica(t, node, log, &bounds);
    t->replicas[node].is_open = is_open;
    sim_broker_leave();
}

void
sim_history_note_flush(int topic, int32_t node)
{
    const struct topic_image *image = image_find_topic(sim_metadata(), topics[topic].name);
    if (image)
        observe_replica(&topics[topic], image, node);
}

/* ---- what the faults may cost ---------------------------------------------------------------- */

/** Returns true after a reboot of which the controller does not know yet. */
static bool
has_unregistered_boot(int32_t node)
{
    const struct node_info *info = image_find_node(sim_metadata(), node);
    static const struct uuid never_registered;
    struct uuid boot;
    sim_host_boot_id(sim_host(node), boot.b);
    return memcmp(&info->boot, &boot, sizeof boot) != 0 &&
           memcmp(&info->boot, &never_registered, sizeof boot) != 0;
}

void
sim_history_add_loss(int topic, int32_t node)
{
    topics[topic].replicas[node].is_corrupt = true;
    topics[topic].losses++;
}

/* Sets `may_lose` once more replicas have failed than the partition promises to survive. */
static void
count_failures(struct topic *t, const struct topic_image *image)
{
    const struct partition_info *p = image->partitions;
    int32_t failed = 0, corrupt = 0, min_isr = image_min_isr(image, p);
    for (int32_t node = 1; node <= cluster.size; node++) {
        struct replica_copy *r = &t->replicas[node];
        bool has_rebooted = r->boots != sim_host(node)->boots;
        r->boots = sim_host(node)->boots;
        t->losses += has_rebooted;

        if (!nodes_contain(p->replicas, p->replica_count, node))
            continue;
        r->is_corrupt |= !flushes(image) && has_unregistered_boot(node);
        failed += r->has_failed || r->is_corrupt;
        corrupt += r->is_corrupt;
    }

    /* A higher minimum protects the earlier records only once that many replicas have them. */
    if (min_isr < t->lowest_min_isr || (failed == 0 && p->isr_count >= min_isr))
        t->lowest_min_isr = min_isr;

    t->may_lose |= (corrupt > 0 && failed >= t->lowest_min_isr) ||
                   settings_bool(&image->settings, TOPIC_UNCLEAN_LEADER_ELECTION_ENABLE);
    t->may_lose |= cluster.has_memory_topics && t != &topics[TOPIC_OFFSETS];
    t->may_lose &= !cluster.has_one_bad_host;
    if (t->may_lose)
        SIM_TRACE("%s: %d replicas have failed, and records may be lost", t->name, failed);

    SIM_MUST(t->may_lose || t->committed_end == 0 ||
                 p->isr_count + p->eligible_count + failed >= t->lowest_min_isr,
        "durability: %s: only %d replicas are known to have the committed records, although %d had "
        "them",
        t->name, p->isr_count + p->eligible_count, t->lowest_min_isr);
}

bool
sim_history_may_lose(int topic)
{
    return topics[topic].may_lose;
}

void
sim_history_add_resend(int topic, int32_t sequence, int64_t offset, int64_t epoch_end)
{
    struct topic *t = &topics[topic];
    MUST(ARRAY_RESERVE(t->resends, t->resend_capacity, t->resend_count + 1));
    t->resends[t->resend_count++] =
        (struct resend){.sequence = sequence, .offset = offset, .epoch_end = epoch_end};
}

/** Returns true if each in-sync or eligible replica has restarted without its shared memory. */
static bool
are_all_candidates_recovering(const struct partition_info *p)
{
    for (int32_t i = 0; i < p->replica_count; i++) {
        bool is_candidate = nodes_contain(p->isr, p->isr_count, p->replicas[i]) ||
                            nodes_contain(p->eligible, p->eligible_count, p->replicas[i]);
        if (is_candidate && !(p->comparison.recovering & 1U << i))
            return false;
    }
    return p->comparison.recovering != 0;
}

static void
excuse_resends(struct topic *t)
{
    for (size_t i = 0; i < t->resend_count; i++) {
        struct resend *resend = &t->resends[i];
        if (resend->may_return || t->committed_end > resend->epoch_end)
            continue;

        SIM_TRACE("%s: the lost batch %d may return at offset %" PRId64, t->name, resend->sequence,
            resend->offset);
        resend->may_return = true;
    }
}

/** Returns true if the batch that is committed at `offset` has returned after it was sent again. */
static bool
has_returned(const struct topic *t, int64_t offset)
{
    struct sim_value value = t->positions[offset].committed_value;
    for (size_t i = 0; value.writer == WRITER_DIRECT && i < t->resend_count; i++) {
        const struct resend *resend = &t->resends[i];
        if (resend->may_return && resend->offset == offset && resend->sequence == value.sequence)
            return true;
    }
    return false;
}

static void
on_metadata_record(const struct metadata_record *record)
{
    EACH_TOPIC(t)
    {
        const struct topic_image *image = image_find_topic(sim_metadata(), t->name);
        for (int32_t epoch = image ? image->partitions->leader_epoch : 0;
             epoch > 0 && epoch_at(t, epoch - 1)->ended_ms == 0; epoch--)
            epoch_at(t, epoch - 1)->ended_ms = sim_now();

        /* An operator may lower the minimum and raise it again within one step. */
        if (image && image_min_isr(image, image->partitions) < t->lowest_min_isr)
            t->lowest_min_isr = image_min_isr(image, image->partitions);

        if (image && are_all_candidates_recovering(image->partitions))
            excuse_resends(t);

        bool is_failure = record->type == METADATA_REPLICA_LOST &&
                          record->replica_loss.kind != REPLICA_MAY_HAVE_LOST;
        for (size_t i = 0; is_failure && i < record->partition_count; i++)
            if (image && memcmp(&record->partitions[i].topic_id, &image->id, sizeof image->id) == 0)
                t->replicas[record->node].has_failed = true;
    }
}

/* ---- corruption ------------------------------------------------------------------------------ */

void
sim_history_add_corruption(int topic, int32_t node)
{
    topics[topic].replicas[node].needs_repair = true;
    topics[topic].replicas[node].was_corrupted = true;
}

bool
sim_history_needs_repair(int topic, int32_t node)
{
    return topics[topic].replicas[node].needs_repair;
}

static bool
is_readable(const struct topic_image *image, int32_t node)
{
    struct broker *broker = sim_broker_enter(node);
    struct cached_log *log = broker ? log_cache_find(&broker->cache, image->id.b, 0) : NULL;
    struct log_bounds bounds = {0};
    bool ok = log && log->log && log_bounds(log->log, &bounds) == 0;

    struct log_read_options options = {
        .offset = bounds.start_offset, .max_bytes = 1 << 20, .isolation = LOG_READ_END};
    while (ok && options.offset < bounds.end_offset) {
        struct log_slice slice;
        ok = log_read(log->log, &options, &slice) == 0 && slice.bytes > 0;
        options.offset = slice.next_offset;
        log_slice_release(&slice);
    }

    sim_broker_leave();
    return ok;
}

bool
sim_history_is_repaired(int topic)
{
    struct topic *t = &topics[topic];
    const struct topic_image *image = image_find_topic(sim_metadata(), t->name);
    for (int32_t i = 0; image && i < image->partitions->replica_count; i++) {
        int32_t node = image->partitions->replicas[i];
        struct replica_copy *r = &t->replicas[node];
        if (r->needs_repair && !is_readable(image, node))
            return false;
        if (r->needs_repair)
            r->starts = -1; /* the next step compares the whole log with the history */
        r->needs_repair = false;
    }
    return true;
}

void
sim_history_excuse(int topic, int64_t offset)
{
    struct position *position = position_at(&topics[topic], offset);
    topics[topic].has_excused_commit |= position->is_committed;
    topics[topic].has_excused_batch = position->is_excused = true;
    position->is_committed = false;
}

bool
sim_history_has_excused_batch(void)
{
    for (int topic = 0; topic <= TOPICS; topic++)
        if (topics[topic].has_excused_batch)
            return true;
    return false;
}

bool
sim_history_has_excused_commit(int topic)
{
    return topics[topic].has_excused_commit;
}

bool
sim_history_add_commit(int topic, int32_t node, int64_t offset)
{
    struct topic *t = &topics[topic];
    const struct position *position = position_at(t, offset);
    const struct record *record = position->on[node];
    if (position->is_committed || position->is_excused || t->may_lose)
        return true;
    return record && record == position->visible &&
           add_committed(t, offset, record->crc, record->value);
}

bool
sim_history_is_committed(int topic, int64_t offset)
{
    return position_at(&topics[topic], offset)->is_committed;
}

bool
sim_history_is_excused(int topic, int64_t offset, int64_t end_offset)
{
    while (offset < end_offset && position_at(&topics[topic], offset)->is_excused)
        offset++;
    return offset == end_offset;
}

bool
sim_history_has_record(int topic, int32_t node, int64_t offset)
{
    return position_at(&topics[topic], offset)->on[node] != NULL;
}

bool
sim_history_has_replaced(int topic, int64_t offset)
{
    const struct topic *t = &topics[topic];
    for (size_t i = (size_t)offset; i < t->position_count; i++)
        if (t->positions[i].records && t->positions[i].records->next)
            return true;
    return false;
}

/* ---- durability ------------------------------------------------------------------------------ */

static void
check_has_committed(struct topic *t, const struct topic_image *image, int32_t node)
{
    struct replica_copy *r = &t->replicas[node];
    const struct log_bounds *bounds = &r->bounds;
    bool must_be_durable = flushes(image) && bounds->state == SHM_STATE_OPEN;
    int64_t i = max64(r->checked_offset, cluster.has_retention ? bounds->start_offset : 0);

    for (; i < t->committed_end; i++) {
        const struct position *position = &t->positions[i];
        const struct record *own = position->on[node];
        /* transaction/logs.c checks what compaction removes. */
        bool is_same =
            own ? own->crc == position->committed_crc
                : may_be_compacted(t, position->committed_value.writer == WRITER_TRANSACTIONAL);
        SIM_MUST(
            !position->is_committed || (i >= bounds->start_offset && i < bounds->end_offset &&
                                           is_same && (!must_be_durable || i < r->durable_offset)),
            "durability: %s: node %d can be elected, but lacks the committed offset %" PRId64
            "; its log ends at %" PRId64 " and is durable below %" PRId64,
            t->name, node, i, bounds->end_offset, r->durable_offset);
    }
    r->checked_offset = i;
}

/* Checks that each replica that a clean election could choose has all committed records. */
static void
check_electable(struct topic *t, const struct topic_image *image)
{
    const struct partition_info *p = image->partitions;
    for (int32_t i = 0; i < p->replica_count; i++) {
        int32_t node = p->replicas[i];
        struct replica_copy *r = &t->replicas[node];
        bool is_in_isr = nodes_contain(p->isr, p->isr_count, node);

        const struct node_info *info = image_find_node(sim_metadata(), node);
        bool is_empty = info->is_lost || (info->raft_id != node && info->boots == 0 &&
                                             uuid_equal(&info->boot, &(struct uuid){0}));
        SIM_MUST(!is_empty || !nodes_contain(p->eligible, p->eligible_count, node),
            "durability: %s: node %d is eligible, although its disk was given up", t->name, node);

        /* Only a replica that a fault has hit may lack records, and it must not lead unchecked. */
        bool is_recovering =
            r->has_loss || has_unregistered_boot(node) || (p->comparison.recovering & 1U << i);
        bool is_unconfirmed = p->comparison.reported && p->leader == node;
        bool may_lack_records = r->is_corrupt || r->has_failed || r->was_corrupted;
        if (!comparison_is_complete(p, node) || !r->is_open ||
            (may_lack_records && (is_recovering || is_unconfirmed)))
            continue;

        check_has_committed(t, image, node);
        if (is_in_isr && r->bounds.state == SHM_STATE_OPEN)
            r->has_failed = r->is_corrupt = false;
    }
}

void
sim_history_init(void)
{
    EACH_TOPIC(t)
    {
        t->name = t < topics + TOPICS ? sim_topic_name((int)(t - topics)) : OFFSETS_TOPIC;
        t->lowest_min_isr = INT32_MAX;
    }
    sim_metadata_listen(on_metadata_record);
}

void
sim_history_step(void)
{
    EACH_TOPIC(t)
    {
        const struct topic_image *image = image_find_topic(sim_metadata(), t->name);
        if (image && !t->may_lose)
            count_failures(t, image);
        for (int32_t node = 1; image && node <= cluster.size; node++)
            observe_replica(t, image, node);
        if (image && !t->may_lose)
            check_electable(t, image);
    }
}

/* ---- the end of a run ------------------------------------------------------------------------ */

static const struct log_bounds *
leader_bounds(int topic)
{
    const struct partition_info *p = sim_partition(topics[topic].name);
    const struct replica_copy *r = p && p->leader > 0 ? &topics[topic].replicas[p->leader] : NULL;
    return r && r->is_open ? &r->bounds : NULL;
}

int64_t
sim_history_start_offset(int topic)
{
    return leader_bounds(topic) ? leader_bounds(topic)->start_offset : 0;
}

int64_t
sim_history_end_offset(int topic)
{
    return leader_bounds(topic) ? leader_bounds(topic)->end_offset : -1;
}

int64_t
sim_history_committed_end(int topic)
{
    return topics[topic].committed_end;
}

int32_t
sim_history_epoch_at(int topic, int64_t offset)
{
    struct topic *t = &topics[topic];
    const struct partition_info *p = sim_partition(t->name);
    const struct log_bounds *bounds = leader_bounds(topic);
    if (!bounds || bounds->role == LOG_ROLE_FOLLOWER || bounds->leader_epoch != p->leader_epoch ||
        offset < bounds->start_offset || offset >= bounds->end_offset)
        return -1;
    const struct record *record = position_at(t, offset)->on[p->leader];
    return record ? record->epoch : -1;
}

int32_t
sim_history_only_epoch_at(int topic, int64_t offset)
{
    const struct record *record = position_at(&topics[topic], offset)->records;
    return record && !record->next ? record->epoch : -1;
}

/** After a reboot, new records do not age for up to a minute if no wall clock can be trusted. */
static bool
awaits_wall_clock(const struct broker *broker)
{
    return broker && age_now(&broker->cache.manager->options.clock).may_leap;
}

/* Returns why a topic has not recovered yet, or NULL. */
static const char *
topic_problem(struct topic *t)
{
    const struct topic_image *image = image_find_topic(sim_metadata(), t->name);
    const struct partition_info *p = image ? image->partitions : NULL;
    if (!p || p->leader < 0 || p->isr_count < p->replica_count)
        return "a partition lacks its leader or an in-sync replica";
    if (p->target.count > 0)
        return "a reassignment has not ended";

    for (int32_t node = 1; node <= cluster.size; node++) {
        const struct replica_copy *r = &t->replicas[node];
        struct broker *broker = sim_broker(node);
        if (!nodes_contain(p->replicas, p->replica_count, node)) {
            if (broker && log_cache_has_files(&broker->cache, image, 0))
                return "a replica that has moved away is not deleted";
        } else if (r->is_open && p->replica_count == 1 && t == &topics[TOPIC_OFFSETS]) {
            continue; /* the loss of an unreplicated log is counted when a client reads it */
        } else if (!r->is_open || r->has_loss ||
                   r->bounds.visible_offset != sim_history_end_offset((int)(t - topics))) {
            return r->has_loss ? "a loss has not been reported"
                               : "a replica lags behind its leader";
        } else if (cluster.has_retention && t < topics + TOPICS &&
                   r->bounds.start_offset < r->bounds.end_offset && !awaits_wall_clock(broker)) {
            return "a replica has not deleted its old records";
        }
    }

    return sim_history_is_repaired((int)(t - topics)) ? NULL : "a replica is not repaired";
}

const char *
sim_history_problem(void)
{
    const char *problem = NULL;
    EACH_TOPIC(t)
    if (!problem)
        problem = topic_problem(t);
    return problem;
}

static void
check_same_as_leader(struct topic *t, int32_t node, int32_t leader)
{
    const struct log_bounds *own = &t->replicas[node].bounds;
    int64_t i = max64(own->start_offset, t->replicas[leader].bounds.start_offset);
    for (; i < own->end_offset; i++) {
        const struct position *position = position_at(t, i);
        const struct record *record = position->on[node], *expected = position->on[leader];
        bool is_compacted = expected && !record &&
                            may_be_compacted(t, expected->value.writer == WRITER_TRANSACTIONAL);
        SIM_MUST(record == expected || !expected || is_compacted || position->is_excused,
            "visibility: %s: node %d has a record of epoch %d at offset %" PRId64
            ", but its leader one of epoch %d",
            t->name, node, record ? record->epoch : -1, i, expected ? expected->epoch : -1);
    }
}

static void
check_order(const struct topic *t)
{
    int32_t next_sequences[WRITERS] = {0};
    for (int64_t i = 0; i < t->committed_end; i++) {
        struct sim_value value = t->positions[i].committed_value;
        if (!t->positions[i].is_committed || value.writer == WRITER_TRANSACTIONAL ||
            has_returned(t, i))
            continue;
        MUST(value.writer >= 0 && value.writer < WRITERS);
        SIM_MUST(value.sequence >= next_sequences[value.writer],
            "%s: batch %d of writer %d, at offset %" PRId64 ", is a duplicate or out of order",
            t->name, value.sequence, value.writer, i);
        next_sequences[value.writer] = value.sequence + 1;
    }
}

void
sim_history_finish(void)
{
    EACH_TOPIC(t)
    {
        const struct topic_image *image = image_find_topic(sim_metadata(), t->name);
        const struct partition_info *p = image->partitions;
        SIM_TRACE("%s: %" PRId64 " records were committed; the leader epoch is %d", t->name,
            t->committed_end, p->leader_epoch);

        for (int32_t i = 0; i < p->replica_count; i++) {
            check_same_as_leader(t, p->replicas[i], p->leader);
            if (!t->may_lose)
                check_has_committed(t, image, p->replicas[i]);
        }

        /* Dead letters repeat the values of other topics. */
        if (t < topics + TOPICS && !settings_bool(&image->settings, TOPIC_DEAD_LETTER_ENABLE))
            check_order(t);
    }
}
