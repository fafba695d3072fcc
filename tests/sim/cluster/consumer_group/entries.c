/* SPDX-License-Identifier: Apache-2.0
 * Keeps every committed value of each group's entry, and compares the replicas' caches with them.
 */
#include "sim/cluster/consumer_group/entries.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/list.h"
#include "coordinator/group/consumer.h"
#include "coordinator/state_log/entry.h"
#include "coordinator/state_log/job.h"
#include "record/batch_iter.h"
#include "sim/cluster/checks/history.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { ARENA_BYTES = 1 << 20, KEY_HEAD_BYTES = 4 };

/** The records of each group, newest first. */
static struct entry_record {
    struct entry_record *next;
    int64_t offset;
    struct bytes value; /* its length is -1 for a tombstone */
    uint8_t bytes[];
} * records[GROUPS];

static int64_t end_offset;             /* of what has been read */
static int64_t unreadable_offset = -1; /* the last one that a broker has applied, but cannot read */

/* ---- the log --------------------------------------------------------------------------------- */

static bool
is_key_of(int group, const struct record *record)
{
    const char *id = sim_group_id(group);
    return record->key_bytes == KEY_HEAD_BYTES + (int32_t)strlen(id) &&
           bytes_get_i16(record->key) == STATE_LOG_GROUP &&
           memcmp(record->key + KEY_HEAD_BYTES, id, strlen(id)) == 0;
}

static void
add_record(int group, const struct record *record)
{
    size_t n = record->value_bytes > 0 ? (size_t)record->value_bytes : 0;
    struct entry_record *r = malloc(sizeof *r + n);
    MUST(r);
    *r = (struct entry_record){.offset = record->offset, .value = {r->bytes, record->value_bytes}};
    if (n > 0)
        memcpy(r->bytes, record->value, n);
    LL_PREPEND(records[group], r);
}

/** Reads the batch at `end_offset`. Returns false if a fault prevents that. */
static bool
read_batch(struct log *log, bool only_placeholder)
{
    static struct buf batch;
    const struct log_read_options options = {
        .offset = end_offset, .max_bytes = 1, .isolation = LOG_READ_END, .at_least_one = true};
    struct log_slice slice;
    struct batch_header header;
    struct batch_iter it;
    struct record record;

    if (log_read(log, &options, &slice) < 0)
        return false;
    buf_clear(&batch);
    int rc = log_slice_copy(&slice, &batch);
    log_slice_release(&slice);

    if (rc < 0 || batch_header_read(batch.data, batch.length, &header) != BATCH_OK)
        return false;
    if (only_placeholder && !batch_is_placeholder(&header))
        return false;

    MUST(batch_iter_init(&it, batch.data, batch.length, &header, NULL, INT32_MAX) == 0);
    while (batch_iter_next(&it, &record) > 0)
        for (int group = 0; group < GROUPS; group++)
            if (is_key_of(group, &record))
                add_record(group, &record);
    end_offset = batch_next_offset(&header);
    return true;
}

/* ---- cache consistency ----------------------------------------------------------------------- */

/** Returns the value of a group's entry after a replay of the records below `offset`. */
static struct bytes
replayed_value(int group, int64_t offset)
{
    const struct entry_record *r = records[group];
    while (r && r->offset >= offset)
        r = r->next;
    return r ? r->value : (struct bytes){.len = -1};
}

static struct bytes
cached_value(int group, const struct state_log_partition *partition)
{
    const struct state_log_entry *e = partition->entries;
    while (e && strcmp(e->key.name, sim_group_id(group)) != 0)
        e = e->hh.next;
    return e ? e->value : (struct bytes){.len = -1};
}

/* A snapshot is ahead of its position only if it needs several transactions; these need one. */
static void
check_replica(int32_t node, const struct state_log_partition *partition)
{
    /* The leader goes on after a lost batch before a follower has applied its placeholder. */
    if (partition->log && end_offset == unreadable_offset)
        (void)read_batch(partition->log, true);
    while (partition->log && end_offset < partition->applied)
        if (!read_batch(partition->log, false)) {
            unreadable_offset = end_offset;
            break;
        }

    for (int group = 0; group < GROUPS && partition->applied <= end_offset; group++) {
        struct bytes cached = cached_value(group, partition);
        struct bytes replayed = replayed_value(group, partition->applied);
        SIM_MUST(
            cached.len == replayed.len &&
                (cached.len <= 0 || memcmp(cached.data, replayed.data, (size_t)cached.len) == 0),
            "cache consistency: node %d has another entry of group %s than the log below offset "
            "%" PRId64,
            node, sim_group_id(group), partition->applied);
    }
}

void
entries_step(void)
{
    for (int32_t node = 1; node <= cluster.size && !sim_history_may_lose(TOPIC_OFFSETS); node++) {
        const struct broker *broker = sim_broker_enter(node);
        if (broker && broker->state_log->partition_count > 0)
            check_replica(node, broker->state_log->partitions);
        sim_broker_leave();
    }
}

/* ---- stored assignment ----------------------------------------------------------------------- */

static partition_set
assignment_of(const struct consumer_group_value *value, int32_t member)
{
    partition_set set = 0;
    for (int32_t t = 0; t < value->topics_count; t++) {
        const struct consumer_group_value_topic *topic = &value->topics[t];
        for (int32_t i = 0; i < topic->owners_count; i++)
            if (topic->owners[i] == member)
                set |= partitions_by_id(&topic->topic_id, &i, 1);
        set &= ~partitions_by_id(&topic->topic_id, topic->revoking, topic->revoking_count);
    }
    return set;
}

static bool
has_member(struct bytes encoded, const struct sim_member *m, int32_t epoch, partition_set assigned)
{
    partition_set compared = m->protocol->is_classic ? ~partitions_ambiguous() : UINT64_MAX;
    struct consumer_group_value value;
    struct arena arena;
    bool found = false;

    arena_init(&arena, ARENA_BYTES);
    MUST(state_log_decode(&consumer_group_format, encoded, &value, &arena) == 0);
    for (int32_t i = 0; i < value.members_count; i++)
        if (strcmp(value.members[i].member_id, m->id) == 0 && value.members[i].epoch == epoch)
            found = ((assignment_of(&value, i) ^ assigned) & compared) == 0;
    arena_fini(&arena);
    return found;
}

void
entries_check_response(const struct sim_member *m, int32_t epoch, partition_set assigned)
{
    /* A broker that has ended may have committed the entry after entries_step() last saw it. */
    if (m->connection.session.node == 0 || sim_history_may_lose(TOPIC_OFFSETS))
        return;

    const struct entry_record *r = records[sim_member_group(m)];
    while (r && (r->value.len < 0 || !has_member(r->value, m, epoch, assigned)))
        r = r->next;
    SIM_MUST(r,
        "stored assignment: member %d receives epoch %d and partitions %" PRIx64
        ", which are not stored",
        m->index, epoch, assigned);
}
