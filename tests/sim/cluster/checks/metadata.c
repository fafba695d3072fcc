/* SPDX-License-Identifier: Apache-2.0
 * Observes each broker's quorum through the callbacks that it is created with.
 */
#include "sim/cluster/checks/metadata.h"

#include "base/array.h"
#include "base/check.h"
#include "controller/image_store.h"
#include "metadata/comparison.h"
#include "protocol/arena.h"
#include "protocol/messages.h"
#include "raft/quorum.h"
#include "record/crc32c.h"
#include "sim/cluster/machine/host.h"

#include <inttypes.h>
#include <raft.h>

__typeof__(quorum_new) __real_quorum_new, __wrap_quorum_new;

struct committed_entry {
    uint32_t record_crc, image_crc;
    int64_t incarnation, sequence;
};

static struct metadata_image image;
static int64_t last_index;
static struct committed_entry *entries; /* by index */
static size_t entry_capacity;
static int64_t *term_leaders; /* Raft ids, by term */
static size_t term_count, term_capacity;
static void (*on_record)(const struct metadata_record *record);

static struct observed_quorum {
    int64_t raft_id;
    struct quorum_options options; /* as busd has given them */
    int64_t checked_index;         /* of its image */
} quorums[NODES];

const struct metadata_image *
sim_metadata(void)
{
    return &image;
}

int64_t
sim_metadata_index(void)
{
    return last_index;
}

const struct partition_info *
sim_partition(const char *topic)
{
    const struct topic_image *found = image_find_topic(&image, topic);
    return found ? found->partitions : NULL;
}

void
sim_metadata_observe(int32_t node, int64_t raft_id)
{
    quorums[node].raft_id = raft_id;
}

void
sim_metadata_listen(void (*listener)(const struct metadata_record *record))
{
    on_record = listener;
}

/* ---- the committed log ----------------------------------------------------------------------- */

static uint32_t
image_crc(const struct metadata_image *of)
{
    struct buf bytes = {0};
    MUST(snapshot_encode(of, &bytes) == 0);
    uint32_t crc = crc32c(bytes.data, bytes.length);
    buf_fini(&bytes);
    return crc;
}

static void
add_entry(struct committed_entry entry)
{
    entry.image_crc = image_crc(&image);
    MUST(ARRAY_RESERVE(entries, entry_capacity, (size_t)last_index + 1));
    entries[last_index] = entry;
}

void
sim_metadata_init(const struct controller *first)
{
    struct buf bytes = {0};
    image_init(&image, NULL);
    MUST(snapshot_encode(&first->image, &bytes) == 0);
    MUST(snapshot_decode(bytes.data, bytes.length, &image) == 0);
    buf_fini(&bytes);

    image_set_local_node(&image, -1);
    MUST((last_index = first->applied_index) == 1);
    add_entry((struct committed_entry){0});
}

/* Returns a list of nodes as one number for the trace: 1, 3 and 2 become 132. */
static int
as_digits(const int32_t *nodes, int32_t count)
{
    return count == 0 ? 0 : as_digits(nodes, count - 1) * 10 + nodes[count - 1];
}

static void
trace_partition(const struct topic_image *topic)
{
    const struct partition_info *p = topic->partitions;
    SIM_TRACE("%s: leader %d in epoch %d; replicas %d, ISR %d, eligible %d, target %d; minimum %d; "
              "bits of recovering %x, incomplete %x, reported %x",
        topic->name, p->leader, p->leader_epoch, as_digits(p->replicas, p->replica_count),
        as_digits(p->isr, p->isr_count), as_digits(p->eligible, p->eligible_count),
        as_digits(p->target.nodes, p->target.count), image_min_isr(topic, p),
        p->comparison.recovering, p->comparison.incomplete, p->comparison.reported);
}

/** An invalid record changes nothing. */
static void
apply_record(const struct quorum_item *item)
{
    struct metadata_record record;
    struct metadata_delta delta;
    struct arena arena;
    arena_init(&arena, METADATA_ARENA_BYTES_MAX);
    MUST(metadata_record_decode(item->data, item->size, &record, &arena) == 0);

    if (image_prepare(&image, &record, &delta) == 0) {
        image_commit(&image, &delta);
        SIM_TRACE("entry %" PRId64 ": type %d, node %d", item->index, record.type, record.node);
        if (delta.topic && delta.change_count == 0)
            trace_partition(delta.topic);
        for (size_t i = 0; i < delta.change_count; i++) {
            const struct topic_change *change = &delta.changes[i];
            trace_partition(change->topic);
            SIM_MUST(!cluster.has_one_bad_host ||
                         !comparison_is_unclean(change->partitions, change->topic->partitions),
                "%s: one bad host causes an unclean election", change->topic->name);
        }
        metadata_delta_fini(&delta);
        on_record(&record);
    }
    arena_fini(&arena);
}

static void
check_entry(const struct quorum_options *quorum, const struct quorum_item *item)
{
    struct metadata_log log = {.store = quorum->store};
    struct log_entry stored;
    MUST(metadata_log_load(&log) == 0 && metadata_log_read(&log, item->index, &stored) == 0);
    struct committed_entry entry = {.record_crc = crc32c(log.value.data, log.value.length),
        .incarnation = stored.incarnation,
        .sequence = stored.sequence};
    metadata_log_fini(&log);

    /* The first broker to commit an index defines the entry, and the others must agree. */
    if (item->index <= last_index) {
        SIM_MUST(entries[item->index].record_crc == entry.record_crc,
            "node %d commits another entry at index %" PRId64, quorum->node, item->index);
        return;
    }

    MUST(item->index == ++last_index);
    for (int64_t i = 1; entry.incarnation != 0 && i < last_index; i++)
        if (entries[i].incarnation == entry.incarnation)
            SIM_MUST(entries[i].sequence < entry.sequence,
                "entry %" PRId64 " repeats or precedes the proposal at %" PRId64, last_index, i);

    if (item->size > 0)
        apply_record(item);
    add_entry(entry);
}

void
sim_metadata_check_image(int32_t node, const struct controller *controller)
{
    int64_t index = controller->applied_index;
    if (index != 0 && index != quorums[node].checked_index)
        SIM_MUST(index <= last_index && entries[index].image_crc == image_crc(&controller->image),
            "determinism: node %d has other metadata at index %" PRId64, node, index);
    quorums[node].checked_index = index;
}

/* ---- Raft's messages ------------------------------------------------------------------------- */

static void
check_leader(int32_t node, const struct peer_raft *m)
{
    MUST(ARRAY_RESERVE(term_leaders, term_capacity, (size_t)m->term + 1));
    while (term_count <= (size_t)m->term)
        term_leaders[term_count++] = 0;

    int64_t *leader = &term_leaders[m->term];
    SIM_MUST(*leader == 0 || *leader == m->raft_id,
        "Raft ids %" PRId64 " and %" PRId64 " both lead term %" PRId64, *leader, m->raft_id,
        m->term);
    if (*leader == 0)
        SIM_TRACE("node %d leads term %" PRId64, node, m->term);
    *leader = m->raft_id;
}

/** Checks that a broker promises nothing that it would forget in a crash. */
static void
check_promise(const struct quorum_options *quorum, int32_t to, const struct peer_raft *m)
{
    bool is_vote = m->type == RAFT_REQUEST_VOTE_RESULT && m->is_granted && !m->is_pre_vote;
    bool is_confirmation = m->type == RAFT_APPEND_ENTRIES_RESULT && m->rejected_index == 0;
    struct metadata_log log = {.store = quorum->store};
    if (!is_vote && !is_confirmation)
        return;

    MUST(metadata_log_load(&log) == 0);
    /* If the recipient is a replacement, the vote may be for its predecessor. */
    int64_t raft_id = quorums[to].raft_id;
    if (is_vote)
        SIM_MUST(log.state.term == m->term && log.state.vote > 0 &&
                     (log.state.vote == raft_id || raft_id != to),
            "node %d sends a vote in term %" PRId64 " that it has not stored", quorum->node,
            m->term);
    else
        SIM_MUST(log.state.last_index >= m->index,
            "node %d confirms index %" PRId64 ", which it has not stored", quorum->node, m->index);
    metadata_log_fini(&log);
}

static void
send_message(void *context, int32_t to, enum peer_message_type type, const void *message)
{
    const struct sim_host *host = sim_host_current();
    const struct quorum_options *quorum = &quorums[host->node].options;
    const struct peer_raft *m = type == PEER_RAFT && !host->is_dying ? message : NULL;
    if (m && (m->type == RAFT_APPEND_ENTRIES || m->type == RAFT_INSTALL_SNAPSHOT))
        check_leader(host->node, m);
    else if (m)
        check_promise(quorum, to, m);
    quorum->send(context, to, type, message);
}

static void
deliver(void *context, struct quorum_item *item)
{
    const struct sim_host *host = sim_host_current();
    const struct quorum_options *quorum = &quorums[host->node].options;
    if (item->type == QUORUM_ENTRY && !host->is_dying)
        check_entry(quorum, item);
    quorum->deliver(context, item);
}

/* Also makes snapshots frequent. Until it has joined, a broker has a quorum of its own. */
int
__wrap_quorum_new(const struct quorum_options *options, const struct quorum_view *view,
    int64_t now_ms, struct quorum **quorum)
{
    int32_t node = sim_host_current()->node;
    struct quorum_options observed = *options;
    if (options->raft_id != quorums[node].raft_id)
        return __real_quorum_new(options, view, now_ms, quorum);

    quorums[node].options = *options;
    quorums[node].checked_index = 0;
    observed.send = send_message;
    observed.deliver = deliver;
    observed.snapshot_entries = random_between(4, 30);
    observed.trailing_entries = 1 + random_below(4);
    return __real_quorum_new(&observed, view, now_ms, quorum);
}
