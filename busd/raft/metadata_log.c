/* SPDX-License-Identifier: Apache-2.0
 * The encoding of Raft's persistent state. Key 0 holds the state, each positive key the entry with
 * that index, and the keys -1, -2, … the chunks of the snapshot.
 */
#include "raft/metadata_log.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    FORMAT_VERSION = 1,
    STATE_KEY = 0,
    STATE_BYTES = 1 + 7 * 8 + 1, /* without the peers */
    PEER_BYTES = 8 + 4 + 8 + 1,
    MEMBER_BYTES = 8 + 4 + 1,
    ENTRY_HEADER_BYTES = 8 + 1 + 8 + 8,
    SNAPSHOT_HEADER_BYTES = 3 * 8 + 1,
    CHUNK_BYTES = 60 << 10, /* LMDB needs contiguous free pages for each value */
};

/* ---- encoding -------------------------------------------------------------------------------- */

void
membership_encode(const struct membership *membership, struct buf *out)
{
    for (size_t i = 0; i < membership->count; i++) {
        uint8_t bytes[MEMBER_BYTES];
        bytes_put_i64(bytes, membership->members[i].raft_id);
        bytes_put_i32(bytes + 8, membership->members[i].node);
        bytes[12] = membership->members[i].is_voter;
        buf_put(out, bytes, sizeof bytes);
    }
}

bool
membership_decode(struct bytes bytes, struct membership *membership)
{
    if (bytes.len % MEMBER_BYTES != 0 || bytes.len / MEMBER_BYTES > QUORUM_NODES_MAX)
        return false;

    membership->count = 0;
    for (int32_t at = 0; at < bytes.len; at += MEMBER_BYTES) {
        const uint8_t *from = bytes.data + at;
        struct raft_member member = {bytes_get_i64(from), bytes_get_i32(from + 8), from[12] != 0};
        if (member.raft_id < 1 || member.node < 0 || membership_find(membership, member.node))
            return false;
        for (size_t i = 0; i < membership->count; i++)
            if (membership->members[i].raft_id == member.raft_id)
                return false;
        membership->members[membership->count++] = member;
    }
    return membership_count_voters(membership) > 0;
}

const struct raft_member *
membership_find(const struct membership *membership, int32_t node)
{
    for (size_t i = 0; i < membership->count; i++)
        if (membership->members[i].node == node)
            return &membership->members[i];
    return NULL;
}

bool
membership_contains(const struct membership *membership, int32_t node, int64_t raft_id)
{
    const struct raft_member *member = membership_find(membership, node);
    return member && member->raft_id == raft_id;
}

size_t
membership_count_voters(const struct membership *membership)
{
    size_t count = 0;
    for (size_t i = 0; i < membership->count; i++)
        count += membership->members[i].is_voter;
    return count;
}

void
log_entry_encode(const struct log_entry *entry, struct buf *out)
{
    uint8_t header[ENTRY_HEADER_BYTES];
    bytes_put_i64(header, entry->term);
    header[8] = (uint8_t)entry->type;
    bytes_put_i64(header + 9, entry->incarnation);
    bytes_put_i64(header + 17, entry->sequence);
    buf_put(out, header, sizeof header);
    if (entry->data.len > 0)
        buf_put(out, entry->data.data, (size_t)entry->data.len);
}

bool
log_entry_decode(struct bytes bytes, struct log_entry *entry)
{
    if (bytes.len < ENTRY_HEADER_BYTES)
        return false;
    *entry = (struct log_entry){
        .term = bytes_get_i64(bytes.data),
        .type = bytes.data[8],
        .incarnation = bytes_get_i64(bytes.data + 9),
        .sequence = bytes_get_i64(bytes.data + 17),
        .data = {bytes.data + ENTRY_HEADER_BYTES, bytes.len - ENTRY_HEADER_BYTES},
    };

    struct membership membership;
    if (entry->term < 1)
        return false;
    if (entry->type == LOG_ENTRY_MEMBERSHIP)
        return membership_decode(entry->data, &membership);
    return entry->type == (entry->data.len > 0 ? LOG_ENTRY_RECORD : LOG_ENTRY_EMPTY);
}

void
log_snapshot_encode(const struct log_snapshot *snapshot, struct buf *out)
{
    uint8_t header[SNAPSHOT_HEADER_BYTES];
    bytes_put_i64(header, snapshot->index);
    bytes_put_i64(header + 8, snapshot->term);
    bytes_put_i64(header + 16, snapshot->membership_index);
    header[24] = (uint8_t)snapshot->membership.count;
    buf_put(out, header, sizeof header);
    membership_encode(&snapshot->membership, out);
    if (snapshot->data.len > 0)
        buf_put(out, snapshot->data.data, (size_t)snapshot->data.len);
}

bool
log_snapshot_decode(struct bytes bytes, struct log_snapshot *snapshot)
{
    if (bytes.len < SNAPSHOT_HEADER_BYTES)
        return false;
    struct bytes members = {bytes.data + SNAPSHOT_HEADER_BYTES, bytes.data[24] * MEMBER_BYTES};
    int32_t data_bytes = bytes.len - SNAPSHOT_HEADER_BYTES - members.len;
    if (data_bytes < 0)
        return false;

    snapshot->index = bytes_get_i64(bytes.data);
    snapshot->term = bytes_get_i64(bytes.data + 8);
    snapshot->membership_index = bytes_get_i64(bytes.data + 16);
    snapshot->data = (struct bytes){members.data + members.len, data_bytes};
    return snapshot->term > 0 && snapshot->membership_index > 0 &&
           snapshot->membership_index <= snapshot->index && snapshot->index < INT64_MAX / 2 &&
           membership_decode(members, &snapshot->membership);
}

/* ---- reading --------------------------------------------------------------------------------- */

static int
corrupt(int64_t key)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "the value with key %" PRId64 " in the metadata log is missing or malformed", key);
}

/** Appends the value of a key that must exist to log->value. */
static int
read_value(struct metadata_log *log, int64_t key)
{
    int rc = log->store.read(log->store.context, key, &log->value);
    return rc == LOG_STORE_NONE ? corrupt(key) : rc;
}

/*
 * Validates a state. The upper limits keep later arithmetic from overflowing. A log always begins
 * with a snapshot, so it has one unless it is entirely empty.
 */
static bool
is_valid_state(const struct metadata_log_state *s)
{
    bool has_valid_term = s->term > 0 && s->term < INT64_MAX / 2 && s->vote >= 0;
    bool has_valid_revision = s->revision >= 0 && s->revision < INT64_MAX / 2;
    bool has_valid_end =
        s->commit_index >= 0 && s->commit_index <= s->last_index && s->last_index < INT64_MAX / 2;
    if (!has_valid_term || !has_valid_revision || !has_valid_end)
        return false;

    /* Indexes count from 1. In a log without entries, the first index follows the last. */
    bool has_valid_start = s->first_index > 0 && s->first_index <= s->last_index + 1 &&
                           s->last_index - s->first_index < INT32_MAX;
    bool has_valid_snapshot = s->snapshot_bytes >= 0 && s->snapshot_bytes <= INT32_MAX &&
                              (s->snapshot_bytes > 0) == (s->last_index > 0);
    return has_valid_start && has_valid_snapshot;
}

/** Decodes the end of the state, from the rollback on. Returns false if it is malformed. */
static bool
decode_peers(struct metadata_log *log, const uint8_t *from, size_t count)
{
    bool is_valid = *from <= ROLLBACK_OTHER;
    log->rollback = (enum rollback)from[0];
    log->peer_count = count;
    from++;
    for (size_t i = 0; i < count; i++, from += PEER_BYTES) {
        log->peers[i] = (struct peer_revision){.raft_id = bytes_get_i64(from),
            .node = bytes_get_i32(from + 8),
            .revision = bytes_get_i64(from + 12),
            .rollback = (enum rollback)from[20]};
        is_valid = is_valid && from[20] <= ROLLBACK_OTHER;
    }
    return is_valid;
}

int
metadata_log_load(struct metadata_log *log)
{
    buf_clear(&log->value);
    int rc = log->store.read(log->store.context, STATE_KEY, &log->value);
    if (rc == LOG_STORE_NONE)
        log->state = (struct metadata_log_state){.first_index = 1};
    if (rc != 0)
        return rc < 0 ? rc : 0;

    const uint8_t *from = log->value.data;
    if (log->value.length > 0 && from[0] > FORMAT_VERSION)
        return err_set(BUS_ERR_DATA_VERSION,
            "the metadata log was written by a newer busd; start that version");

    /* If the value is too short, the subtraction wraps around, and `peers` exceeds the limit. */
    size_t peers = (log->value.length - STATE_BYTES) / PEER_BYTES;
    if (peers > QUORUM_NODES_MAX || log->value.length != STATE_BYTES + peers * PEER_BYTES)
        return corrupt(STATE_KEY);

    struct metadata_log_state state = {
        .term = bytes_get_i64(from + 1),
        .vote = bytes_get_i64(from + 9),
        .commit_index = bytes_get_i64(from + 17),
        .first_index = bytes_get_i64(from + 25),
        .last_index = bytes_get_i64(from + 33),
        .snapshot_bytes = bytes_get_i64(from + 41),
        .revision = bytes_get_i64(from + 49),
    };

    /* After a failed write, the revisions in memory are newer than the stored ones, and are
     * kept. */
    if (!is_valid_state(&state) || (!log->has_unsaved && !decode_peers(log, from + 57, peers)))
        return corrupt(STATE_KEY);
    log->state = state;
    return 0;
}

void
metadata_log_set_rollback(struct metadata_log *log, enum rollback rollback)
{
    log->rollback = rollback;
    log->has_unsaved = true;
}

void
metadata_log_fini(struct metadata_log *log)
{
    buf_fini(&log->value);
}

int
metadata_log_read(struct metadata_log *log, int64_t index, struct log_entry *entry)
{
    MUST(index >= log->state.first_index && index <= log->state.last_index);
    buf_clear(&log->value);
    int rc = read_value(log, index);
    if (rc == 0 && !log_entry_decode(log_bytes_of(&log->value), entry))
        rc = corrupt(index);
    return rc;
}

static int64_t
count_chunks(int64_t bytes)
{
    return (bytes + CHUNK_BYTES - 1) / CHUNK_BYTES;
}

int
metadata_log_read_snapshot(struct metadata_log *log, bool with_data, struct log_snapshot *snapshot)
{
    const struct metadata_log_state *state = &log->state;
    MUST(state->snapshot_bytes > 0);

    int64_t chunks = with_data ? count_chunks(state->snapshot_bytes) : 1;
    int rc = 0;
    buf_clear(&log->value);
    for (int64_t chunk = 1; rc == 0 && chunk <= chunks; chunk++)
        rc = read_value(log, -chunk);
    if (rc < 0)
        return rc;

    /* The stored entries must continue the snapshot without a gap. They may overlap it. */
    if ((with_data && (int64_t)log->value.length != state->snapshot_bytes) ||
        !log_snapshot_decode(log_bytes_of(&log->value), snapshot) ||
        snapshot->index < state->first_index - 1 || snapshot->index > state->last_index)
        return corrupt(-1);
    return 0;
}

/* ---- writing --------------------------------------------------------------------------------- */

/** Encodes the value of STATE_KEY, and returns its size. */
static int32_t
encode_state(const struct metadata_log *log, const struct metadata_log_state *state, uint8_t *to)
{
    to[0] = FORMAT_VERSION;
    bytes_put_i64(to + 1, state->term);
    bytes_put_i64(to + 9, state->vote);
    bytes_put_i64(to + 17, state->commit_index);
    bytes_put_i64(to + 25, state->first_index);
    bytes_put_i64(to + 33, state->last_index);
    bytes_put_i64(to + 41, state->snapshot_bytes);
    bytes_put_i64(to + 49, state->revision);
    to[57] = (uint8_t)log->rollback;

    uint8_t *at = to + STATE_BYTES;
    for (size_t i = 0; i < log->peer_count; i++, at += PEER_BYTES) {
        bytes_put_i64(at, log->peers[i].raft_id);
        bytes_put_i32(at + 8, log->peers[i].node);
        bytes_put_i64(at + 12, log->peers[i].revision);
        at[20] = (uint8_t)log->peers[i].rollback;
    }
    return (int32_t)(at - to);
}

static int64_t
clamp(int64_t value, int64_t low, int64_t high)
{
    if (value < low)
        return low;
    return value > high ? high : value;
}

int
metadata_log_write(struct metadata_log *log, const struct metadata_log_state *next,
    const struct bytes *entries, size_t count, const struct bytes *snapshot)
{
    const struct metadata_log_state *old = &log->state;
    struct metadata_log_state state = *next;
    state.snapshot_bytes = snapshot ? snapshot->len : old->snapshot_bytes;
    state.revision = old->revision + (count > 0 || state.last_index != old->last_index ||
                                         state.term != old->term || state.vote != old->vote);
    MUST(is_valid_state(&state));

    /* Of the old entries, those from kept_first to before kept_end stay. The chunks cover the
     * larger of the two snapshots, so that the surplus chunks of the old one are deleted. */
    int64_t end = old->last_index + 1;
    int64_t kept_first = clamp(state.first_index, old->first_index, end);
    int64_t kept_end = clamp(state.last_index + 1, kept_first, end);
    int64_t chunks = 0;
    if (snapshot)
        chunks = count_chunks(clamp(snapshot->len, old->snapshot_bytes, INT32_MAX));
    size_t total = (size_t)(kept_first - old->first_index + end - kept_end + chunks) + count + 1;
    struct log_store_change *changes = calloc(total, sizeof *changes), *change = changes;
    if (!changes)
        return err_no_memory();

    /* A change without a value deletes its key. */
    for (int64_t index = old->first_index; index < kept_first; index++)
        (change++)->key = index;
    for (int64_t index = kept_end; index < end; index++)
        (change++)->key = index;

    for (size_t i = 0; i < count; i++)
        *change++ =
            (struct log_store_change){state.last_index + 1 - (int64_t)(count - i), entries[i]};
    for (int64_t chunk = 0; chunk < chunks; chunk++) {
        int64_t at = clamp(chunk * CHUNK_BYTES, 0, snapshot->len);
        *change++ = (struct log_store_change){
            -1 - chunk, {snapshot->data + at, (int32_t)clamp(snapshot->len - at, 0, CHUNK_BYTES)}};
    }

    uint8_t encoded[STATE_BYTES + QUORUM_NODES_MAX * PEER_BYTES];
    *change = (struct log_store_change){STATE_KEY, {encoded, encode_state(log, &state, encoded)}};

    int rc = log->store.write(log->store.context, changes, total);
    free(changes);
    if (rc < 0)
        return rc;

    log->state = state;
    log->has_unsaved = false;
    return 0;
}

int
metadata_log_bootstrap(
    struct metadata_log *log, const struct raft_member *member, int64_t index, struct bytes data)
{
    MUST(member->is_voter);
    const struct log_snapshot snapshot = {index, 1, index, {1, {*member}}, data};
    const struct metadata_log_state state = {
        .term = 1, .commit_index = index, .first_index = index + 1, .last_index = index};

    struct buf encoded = {.limit = INT32_MAX};
    log_snapshot_encode(&snapshot, &encoded);
    struct bytes bytes = log_bytes_of(&encoded);
    int rc =
        buf_failed(&encoded) ? err_no_memory() : metadata_log_write(log, &state, NULL, 0, &bytes);
    buf_fini(&encoded);
    return rc;
}
