/* SPDX-License-Identifier: Apache-2.0
 * The adapter between C-Raft 0.22.1 and our log and messages. The library sees only the terms of
 * entries, and the memberships; the data goes straight to the store.
 *
 * Every event takes the same path. step_once() passes it to the library, stores what has changed,
 * and only then sends the messages, so no message promises what a crash could undo. finish_step()
 * reports the write to the library, which expects writes to be asynchronous.
 *
 * Invariants: commit_index never falls, no committed entry is overwritten, and the library's
 * configuration lists the servers in the order of `membership`.
 *
 * Several comments describe defects of this version of the library, and how they are avoided. See
 * docs/design/cluster.md.
 */
#include "raft/raft_node.h"

#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "protocol/messages.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    ADDRESS_BYTES = 12,       /* the library's address of a server is its node id, as text */
    SNAPSHOT_RESEND_MS = 500, /* the library sends one again whenever a follower is slow to reply */
    MESSAGE_VERSION = 2,      /* of the library's structs: with pre-vote */
};

/** The data of an event, which the library does not see. */
struct payload {
    const struct bytes *entries; /* encoded */
    int64_t first_index;         /* of entries[0] */
    const struct bytes *snapshot;
};

static int
library_error(int code)
{
    if (code == RAFT_NOMEM)
        return err_no_memory();
    return err_set(BUS_ERR_SYSTEM, "Raft failed: %s", raft_strerror(code));
}

/** Converts a membership. On success, the caller or the library must close `out`. */
static int
to_configuration(const struct membership *membership, struct raft_configuration *out)
{
    int code = 0;
    raft_configuration_init(out);
    for (size_t i = 0; code == 0 && i < membership->count; i++) {
        const struct raft_member *member = &membership->members[i];
        char address[ADDRESS_BYTES];
        snprintf(address, sizeof address, "%" PRId32, member->node);
        code = raft_configuration_add(
            out, (raft_id)member->raft_id, address, member->is_voter ? RAFT_VOTER : RAFT_STANDBY);
    }

    if (code != 0)
        raft_configuration_close(out);
    return code == 0 ? 0 : library_error(code);
}

/** Makes `out` the library's form of the latest membership. The caller frees out->buf.base. */
static int
to_change_entry(const struct membership *membership, struct raft_entry *out)
{
    struct raft_configuration configuration;
    int rc = to_configuration(membership, &configuration);
    if (rc < 0)
        return rc;

    int code = raft_configuration_encode(&configuration, &out->buf);
    raft_configuration_close(&configuration);
    out->type = RAFT_CHANGE;
    return code == 0 ? 0 : library_error(code);
}

static int
to_metadata(const struct log_snapshot *snapshot, struct raft_snapshot_metadata *out)
{
    out->index = (raft_index)snapshot->index;
    out->term = (raft_term)snapshot->term;
    out->configuration_index = (raft_index)snapshot->membership_index;
    return to_configuration(&snapshot->membership, &out->configuration);
}

static bool
is_only_voter(const struct raft_node *n)
{
    const struct raft_member *self = membership_find(&n->membership, n->node);
    return self && self->is_voter && membership_count_voters(&n->membership) == 1;
}

/* ---- sending --------------------------------------------------------------------------------- */

static int
send_entries(
    struct raft_node *n, int32_t to, struct peer_raft *out, const struct raft_append_entries *in)
{
    struct peer_raft_entry entries[RAFT_BATCH_ENTRIES_MAX];
    struct buf data = {0};
    int rc = 0;
    MUST(in->n_entries <= RAFT_BATCH_ENTRIES_MAX);

    out->term = (int64_t)in->term;
    out->index = (int64_t)in->prev_log_index;
    out->log_term = (int64_t)in->prev_log_term;
    out->commit_index = (int64_t)in->leader_commit;
    out->entries = entries;

    /* The library limits only the number of entries, and their size is limited here. If some are
     * left out, the follower rejects the next message, and they are sent then. */
    for (unsigned i = 0; rc == 0 && i < in->n_entries && data.length < RAFT_BATCH_BYTES_MAX; i++) {
        struct log_entry entry;
        rc = metadata_log_read(&n->log, out->index + 1 + i, &entry);
        if (rc == 0)
            buf_put(&data, n->log.value.data, n->log.value.length);
        entries[out->entries_count++].data.len = (int32_t)n->log.value.length;
    }
    if (rc == 0 && buf_failed(&data))
        rc = err_no_memory();

    /* The buffer may have moved while it grew, so the pointers into it are set only now. */
    size_t at = 0;
    for (int32_t i = 0; rc == 0 && i < out->entries_count; i++) {
        entries[i].data.data = data.data + at;
        at += (size_t)entries[i].data.len;
    }

    if (rc == 0)
        n->send(n->context, to, out);
    out->entries = NULL;
    buf_fini(&data);
    return rc;
}

/**
 * A new member must start from a snapshot that was taken after it joined. Earlier states may give
 * its node id to the broker that it replaces, and entries from before the first invitation were
 * applied with the first broker's own settings.
 */
static bool
is_in_snapshot(const struct raft_node *n, const struct raft_member *member)
{
    return membership_contains(&n->snapshot_membership, member->node, member->raft_id);
}

bool
raft_node_needs_snapshot(const struct raft_node *n)
{
    for (size_t i = 0; raft_node_is_leader(n) && i < n->membership.count; i++)
        if (!is_in_snapshot(n, &n->membership.members[i]))
            return true;
    return false;
}

static int
send_snapshot(struct raft_node *n, int32_t to, struct peer_raft *out)
{
    const struct raft_member *member = membership_find(&n->membership, to);
    struct follower *follower = &n->followers[member - n->membership.members];
    /* It is safe to send nothing: the library tries again after SNAPSHOT_RESEND_MS. */
    if (n->now_ms < follower->next_snapshot_ms || !is_in_snapshot(n, member))
        return 0;
    follower->next_snapshot_ms = n->now_ms + SNAPSHOT_RESEND_MS;

    struct log_snapshot snapshot;
    int rc = metadata_log_read_snapshot(&n->log, true, &snapshot);
    out->snapshot = log_bytes_of(&n->log.value);
    if (rc == 0)
        n->send(n->context, to, out);
    buf_fini(&n->log.value);
    return rc;
}

static int
send_message(struct raft_node *n, const struct raft_message *in, bool answers_old_term)
{
    int32_t to = (int32_t)strtol(in->server_address, NULL, 10);
    struct peer_raft out = {
        .raft_id = n->raft_id, .type = (int8_t)in->type, .term = n->log.state.term};
    if (!n->is_connected(n->context, to))
        return 0;

    switch (in->type) {
    case RAFT_APPEND_ENTRIES:
        return send_entries(n, to, &out, &in->append_entries);
    case RAFT_INSTALL_SNAPSHOT:
        return send_snapshot(n, to, &out);
    case RAFT_APPEND_ENTRIES_RESULT:
        if (answers_old_term) /* the library then leaves last_log_index uninitialized */
            break;
        out.rejected_index = (int64_t)in->append_entries_result.rejected;
        out.index = (int64_t)in->append_entries_result.last_log_index;
        break;
    case RAFT_REQUEST_VOTE:
        out.term = (int64_t)in->request_vote.term;
        out.index = (int64_t)in->request_vote.last_log_index;
        out.log_term = (int64_t)in->request_vote.last_log_term;
        out.is_pre_vote = in->request_vote.pre_vote;
        out.is_transfer = in->request_vote.disrupt_leader;
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        /* The library answers a pre-vote with the candidate's term. A candidate with the longest
         * log but an old term would then never learn why it is refused. */
        if ((int64_t)in->request_vote_result.term > out.term)
            out.term = (int64_t)in->request_vote_result.term;
        out.is_pre_vote = in->request_vote_result.pre_vote;
        out.is_granted = in->request_vote_result.vote_granted;
        break;
    case RAFT_TIMEOUT_NOW:
        out.index = (int64_t)in->timeout_now.last_log_index;
        out.log_term = (int64_t)in->timeout_now.last_log_term;
        break;
    }

    n->send(n->context, to, &out);
    return 0;
}

/* ---- stepping -------------------------------------------------------------------------------- */

/** Stores the entries of an update, which are ours or else the empty entry of a new leader. */
static int
store_entries(struct raft_node *n, struct metadata_log_state *next,
    const struct raft_update *update, const struct payload *payload)
{
    int64_t index = (int64_t)update->entries.index;
    size_t count = update->entries.n;

    /* The leader is replacing a committed entry. Raft rules that out, unless a voter has forgotten
     * the entry in a rollback, and has then helped to elect a leader without it. Stop, and keep the
     * data, which may be the only copy. */
    if (payload->entries && index <= n->commit_index) {
        metadata_log_set_rollback(&n->log, ROLLBACK_OTHER);
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "the controller has another entry at index %" PRId64 ", which was committed", index);
    }

    next->last_index = index + (int64_t)count - 1;
    n->last_term = (int64_t)update->entries.batch[count - 1].term;
    /* The library skips the leading entries of a message that the log has already. */
    if (payload->entries)
        return metadata_log_write(
            &n->log, next, payload->entries + (index - payload->first_index), count, NULL);

    /* Without a payload, the entry is the library's own, from the start of a term. */
    MUST(count == 1 && update->entries.batch->type == RAFT_BARRIER);
    raft_free(update->entries.batch->buf.base);
    struct buf empty = {0};
    log_entry_encode(&(struct log_entry){.term = next->term, .type = LOG_ENTRY_EMPTY}, &empty);
    struct bytes bytes = log_bytes_of(&empty);
    int rc =
        buf_failed(&empty) ? err_no_memory() : metadata_log_write(&n->log, next, &bytes, 1, NULL);
    buf_fini(&empty);
    return rc;
}

static int
store_snapshot(struct raft_node *n, struct metadata_log_state *next, const struct bytes *bytes)
{
    struct log_snapshot snapshot;
    MUST(bytes && log_snapshot_decode(*bytes, &snapshot));

    next->commit_index = next->last_index = snapshot.index;
    next->first_index = snapshot.index + 1;
    int rc = metadata_log_write(&n->log, next, NULL, 0, bytes);
    if (rc < 0)
        return rc;

    n->snapshot_index = snapshot.index;
    n->last_term = n->snapshot_term = snapshot.term;
    n->membership = n->snapshot_membership = snapshot.membership;
    n->membership_index = snapshot.membership_index;
    return 0;
}

/*
 * Stores what a step has changed. A new commit index alone causes no write here; that is left to
 * raft_node_publish_commit().
 */
static int
store_update(struct raft_node *n, const struct raft_update *update, const struct payload *payload)
{
    struct metadata_log_state next = n->log.state;
    next.term = (int64_t)raft_current_term(&n->raft);
    next.vote = (int64_t)raft_voted_for(&n->raft);
    next.commit_index = (int64_t)raft_commit_index(&n->raft);
    if (next.commit_index < n->commit_index) /* the library's can fall */
        next.commit_index = n->commit_index;

    int rc = 0;
    if (update->flags & (RAFT_UPDATE_SNAPSHOT))
        rc = store_snapshot(n, &next, payload->snapshot);
    else if (update->flags & (RAFT_UPDATE_ENTRIES))
        rc = store_entries(n, &next, update, payload);
    else if (next.term != n->log.state.term || next.vote != n->log.state.vote)
        rc = metadata_log_write(&n->log, &next, NULL, 0, NULL);
    if (rc == 0)
        n->commit_index = next.commit_index;
    return rc;
}

/** Passes one event to the library, stores the changes, and then sends the messages. */
static int
step_once(struct raft_node *n, struct raft_event *event, const struct payload *payload,
    struct raft_update *update, bool answers_old_term)
{
    event->time = (raft_time)n->now_ms;
    int code = raft_step(&n->raft, event, update);
    if (code != 0) {
        update->flags = 0;
        return library_error(code);
    }

    int rc = store_update(n, update, payload);
    for (unsigned i = 0; rc == 0 && i < update->messages.n; i++)
        rc = send_message(n, &update->messages.batch[i], answers_old_term);
    return rc;
}

/** Reports the completed writes of an update to the library, and a membership once committed. */
static int
finish_step(struct raft_node *n, const struct raft_update *done)
{
    static const struct payload none;
    struct raft_update update;
    int rc = 0;
    if (done->flags & (RAFT_UPDATE_SNAPSHOT)) {
        struct raft_event event = {.type = RAFT_PERSISTED_SNAPSHOT,
            .persisted_snapshot = {.metadata = done->snapshot.metadata, .last = true}};
        rc = step_once(n, &event, &none, &update, false);
    } else if (done->flags & (RAFT_UPDATE_ENTRIES)) {
        struct raft_event event = {.type = RAFT_PERSISTED_ENTRIES,
            .persisted_entries.index = (raft_index)n->log.state.last_index};
        rc = step_once(n, &event, &none, &update, false);
    }

    /* The library accepts no further change of the membership until it gets this event. */
    raft_index pending = n->raft.configuration_uncommitted_index;
    if (rc == 0 && pending != 0 && (int64_t)pending <= n->commit_index) {
        struct raft_event event = {.type = RAFT_CONFIGURATION, .configuration.index = pending};
        rc = to_configuration(&n->membership, &event.configuration.conf);
        if (rc == 0)
            rc = step_once(n, &event, &none, &update, false);
    }
    return rc;
}

/** Handles an event that has no payload. */
static int
step(struct raft_node *n, struct raft_event *event)
{
    struct raft_update update;
    int rc = step_once(n, event, &(struct payload){0}, &update, false);
    return rc < 0 ? rc : finish_step(n, &update);
}

/** Gives a new leader an entry of its own term, which it needs to learn what is committed. */
static int
begin_term(struct raft_node *n)
{
    if (!raft_node_is_leader(n))
        n->term_start_index = 0;
    if (!raft_node_is_leader(n) || n->term_start_index > 0)
        return 0;

    memset(n->followers, 0, sizeof n->followers);
    int rc = 0;
    /* The library may have appended such an entry itself. */
    if (n->last_term != n->log.state.term)
        rc = raft_node_submit(n, &(struct log_entry){.type = LOG_ENTRY_EMPTY}, 1);
    n->term_start_index = n->log.state.last_index;
    return rc;
}

/* ---- starting -------------------------------------------------------------------------------- */

/** Reads the terms and the memberships of all stored entries. */
static int
load_entries(struct raft_node *n, struct raft_entry *entries, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        int64_t index = n->log.state.first_index + (int64_t)i;
        struct log_entry entry;
        int rc = metadata_log_read(&n->log, index, &entry);
        if (rc < 0)
            return rc;

        if (entry.term > n->log.state.term || (i > 0 && entry.term < n->last_term))
            return err_set(BUS_ERR_CORRUPT_MESSAGE,
                "entry %" PRId64 " of the metadata log has the wrong term", index);

        entries[i].term = (raft_term)entry.term;
        entries[i].type = RAFT_COMMAND;
        n->last_term = entry.term;

        /* A membership that the snapshot already includes stays an ordinary entry. */
        if (entry.type != LOG_ENTRY_MEMBERSHIP || index <= n->membership_index)
            continue;
        MUST(membership_decode(entry.data, &n->membership));
        n->membership_index = index;
        if ((rc = to_change_entry(&n->membership, &entries[i])) < 0)
            return rc;
    }
    return 0;
}

/**
 * The library lets the only voter resume its term after a restart. But a leader recognizes repeated
 * proposals by what it remembers of its term, and a restart loses that. So a voter whose standbys
 * could repeat a proposal begins a new term.
 */
static int
renew_term(struct raft_node *n)
{
    if (!is_only_voter(n) || n->membership.count == 1)
        return 0;

    struct metadata_log_state next = n->log.state;
    next.term++;
    next.vote = n->raft_id;
    return metadata_log_write(&n->log, &next, NULL, 0, NULL);
}

static int
start_library(struct raft_node *n, const struct log_snapshot *snapshot, struct raft_entry *entries,
    size_t count)
{
    char address[ADDRESS_BYTES];
    snprintf(address, sizeof address, "%" PRId32, n->node);
    memset(&n->raft, 0, sizeof n->raft);
    int code = raft_init(&n->raft, NULL, NULL, (raft_id)n->raft_id, address);
    if (code != 0)
        return library_error(code);
    n->is_running = true;

    raft_seed(&n->raft, n->seed++);
    raft_set_pre_vote(&n->raft, true);
    raft_set_max_inflight_entries(&n->raft, RAFT_BATCH_ENTRIES_MAX);
    /* The library would wait 30 s for the reply to a snapshot that was lost or was not sent. */
    raft_set_install_snapshot_timeout(&n->raft, SNAPSHOT_RESEND_MS);
    raft_node_set_timeouts(n, n->election_timeout_ms, n->heartbeat_ms);

    struct raft_snapshot_metadata metadata;
    struct raft_event event = {.type = RAFT_START,
        .start = {.term = (raft_term)n->log.state.term,
            .voted_for = (raft_id)n->log.state.vote,
            .metadata = snapshot->index > 0 ? &metadata : NULL,
            .start_index = (raft_index)n->log.state.first_index,
            .entries = entries,
            .n_entries = (unsigned)count}};
    int rc = snapshot->index > 0 ? to_metadata(snapshot, &metadata) : 0;
    if (rc < 0)
        return rc;

    struct raft_update update;
    event.time = (raft_time)n->now_ms;
    /* After a failure, which takes a lack of memory, the library may or may not have freed the
     * entries. The caller can neither free them nor go on. */
    MUST(raft_step(&n->raft, &event, &update) == 0);
    rc = store_update(n, &update, &(struct payload){0});
    return rc < 0 ? rc : finish_step(n, &(struct raft_update){0});
}

int
raft_node_start(struct raft_node *n)
{
    MUST(!n->is_running);
    struct log_snapshot snapshot = {0};
    int rc = metadata_log_load(&n->log);
    if (rc == 0 && n->log.state.snapshot_bytes > 0)
        rc = metadata_log_read_snapshot(&n->log, false, &snapshot);
    if (rc < 0)
        return rc;

    n->snapshot_index = snapshot.index;
    n->last_term = n->snapshot_term = snapshot.term;
    n->membership = n->snapshot_membership = snapshot.membership;
    n->membership_index = snapshot.membership_index;
    if (n->commit_index < n->log.state.commit_index)
        n->commit_index = n->log.state.commit_index;

    size_t count = (size_t)(n->log.state.last_index + 1 - n->log.state.first_index);
    struct raft_entry *entries = calloc(count + 1, sizeof *entries);
    if (!entries)
        return err_no_memory();
    rc = load_entries(n, entries, count);
    if (rc == 0)
        rc = renew_term(n);
    if (rc == 0)
        rc = start_library(n, &snapshot, entries, count);

    for (size_t i = 0; i < count; i++)
        raft_free(entries[i].buf.base);
    free(entries);
    return rc < 0 ? rc : begin_term(n);
}

void
raft_node_stop(struct raft_node *n)
{
    if (n->is_running)
        raft_close(&n->raft, NULL);
    n->is_running = false;
    n->term_start_index = 0;
}

int
raft_node_force(struct raft_node *n, int64_t term, const struct log_entry *entries, size_t count)
{
    MUST(n->is_running && term > n->log.state.term && count < RAFT_BATCH_ENTRIES_MAX);

    struct bytes encoded[RAFT_BATCH_ENTRIES_MAX];
    struct buf alone = {0}, data = {0};
    membership_encode(&(struct membership){1, {{n->raft_id, n->node, true}}}, &alone);
    const struct log_entry last = {.type = LOG_ENTRY_MEMBERSHIP, .data = log_bytes_of(&alone)};
    for (size_t i = 0; i <= count; i++) {
        struct log_entry entry = i < count ? entries[i] : last;
        size_t start = data.length;
        entry.term = term;
        log_entry_encode(&entry, &data);
        encoded[i].len = (int32_t)(data.length - start);
    }
    int rc = buf_failed(&alone) || buf_failed(&data) ? err_no_memory() : 0;
    for (size_t i = 0; rc == 0 && i <= count; i++)
        encoded[i].data = i == 0 ? data.data : encoded[i - 1].data + encoded[i - 1].len;

    /* One write stores and commits everything, so a crash cannot leave half a recovery. */
    struct metadata_log_state next = n->log.state;
    next.term = term;
    next.vote = n->raft_id;
    next.commit_index = next.last_index += (int64_t)count + 1;

    raft_node_stop(n);
    if (rc == 0)
        rc = metadata_log_write(&n->log, &next, encoded, count + 1, NULL);
    buf_fini(&alone);
    buf_fini(&data);
    return rc < 0 ? rc : raft_node_start(n);
}

/* ---- time ------------------------------------------------------------------------------------ */

void
raft_node_set_timeouts(struct raft_node *n, int64_t election_ms, int64_t heartbeat_ms)
{
    n->election_timeout_ms = election_ms;
    n->heartbeat_ms = heartbeat_ms;
    if (!n->is_running)
        return;

    raft_set_heartbeat_timeout(&n->raft, (unsigned)heartbeat_ms);
    if (n->raft.election_timeout != election_ms) /* the call draws another random delay */
        raft_set_election_timeout(&n->raft, (unsigned)election_ms);
}

int64_t
raft_node_deadline_ms(const struct raft_node *n)
{
    return n->is_running ? (int64_t)raft_timeout(&n->raft) : INT64_MAX;
}

int
raft_node_tick(struct raft_node *n, bool contact_all)
{
    if (!contact_all && n->now_ms < raft_node_deadline_ms(n))
        return 0;

    /* With a heartbeat timeout of 0, the library finds a message due for every follower. */
    if (contact_all)
        raft_set_heartbeat_timeout(&n->raft, 0);
    int rc = step(n, &(struct raft_event){.type = RAFT_TIMEOUT});
    raft_set_heartbeat_timeout(&n->raft, (unsigned)n->heartbeat_ms);
    return rc < 0 ? rc : begin_term(n);
}

/* ---- receiving ------------------------------------------------------------------------------- */

static int
ignore_invalid(const struct raft_message *message)
{
    trace(
        TRACE_WARNING, "ignoring an invalid Raft message from broker %s", message->server_address);
    return 0;
}

/**
 * Validates the entries of a message, and fills in `entries` for the library and `encoded` for the
 * store. Returns the index of the last membership among them, 0 if there is none, or -1 if the
 * message is invalid.
 */
static int64_t
decode_entries(const struct peer_raft *in, struct raft_entry *entries, struct bytes *encoded)
{
    int64_t term = in->log_term, membership_index = 0;
    if (in->index < 1 || term < 1 || in->entries_count > RAFT_BATCH_ENTRIES_MAX)
        return -1;

    for (int32_t i = 0; i < in->entries_count; i++) {
        struct log_entry entry;
        encoded[i] = in->entries[i].data;
        if (!log_entry_decode(encoded[i], &entry) || entry.term < term || entry.term > in->term)
            return -1;
        term = entry.term;
        entries[i] = (struct raft_entry){.term = (raft_term)term, .type = RAFT_COMMAND};
        if (entry.type == LOG_ENTRY_MEMBERSHIP)
            membership_index = in->index + 1 + i;
    }
    return membership_index;
}

/**
 * The library loses track of a membership that is not the first entry of its message, or that
 * arrives with the commit of the previous one. It restores them correctly from a log, so a follower
 * presents them as ordinary entries and starts again whenever its latest membership changes.
 */
static int
receive_entries(struct raft_node *n, const struct peer_raft *in, struct raft_message *message)
{
    struct raft_entry entries[RAFT_BATCH_ENTRIES_MAX];
    struct bytes encoded[RAFT_BATCH_ENTRIES_MAX];
    int64_t membership_index = decode_entries(in, entries, encoded);
    if (membership_index < 0)
        return ignore_invalid(message);

    /* The library frees the first entry's batch unless it requests that entries be stored. So that
     * batch must be a real allocation, although the library sees no data. */
    if (in->entries_count > 0 && !(entries[0].batch = raft_malloc(1)))
        return err_no_memory();
    message->append_entries = (struct raft_append_entries){.term = (raft_term)in->term,
        .prev_log_index = (raft_index)in->index,
        .prev_log_term = (raft_term)in->log_term,
        .leader_commit = (raft_index)in->commit_index,
        .entries = entries,
        .n_entries = (unsigned)in->entries_count};

    struct raft_event event = {.type = RAFT_RECEIVE, .receive.message = message};
    struct payload payload = {.entries = encoded, .first_index = in->index + 1};
    struct raft_update update;
    int rc = step_once(n, &event, &payload, &update, in->term < n->log.state.term);
    message->append_entries.entries = NULL;
    bool has_appended = update.flags & (RAFT_UPDATE_ENTRIES);
    if (has_appended)
        raft_free(entries[0].batch);

    if (rc == 0)
        rc = finish_step(n, &update);

    /* Start again if the appended entries include a membership, or have overwritten the latest
     * one. */
    if (rc < 0 || !has_appended ||
        ((int64_t)update.entries.index > membership_index &&
            (int64_t)update.entries.index > n->membership_index))
        return rc;
    raft_node_stop(n);
    return raft_node_start(n);
}

/**
 * Drops the entries of a message that the snapshot includes. They are committed, so they match the
 * leader's. The library would reject them for lack of the previous entry, and the leader would go
 * further back for ever, since its own snapshot may be older.
 */
static struct peer_raft
skip_compacted(const struct raft_node *n, struct peer_raft in)
{
    int64_t count = n->snapshot_index - in.index;
    if (count <= 0 || in.term < n->log.state.term)
        return in;

    in.index = n->snapshot_index;
    in.log_term = n->snapshot_term;
    in.entries_count = count < in.entries_count ? in.entries_count - (int32_t)count : 0;
    if (in.entries_count > 0)
        in.entries += count;
    return in;
}

static int
receive_snapshot(struct raft_node *n, const struct peer_raft *in, struct raft_message *message)
{
    struct log_snapshot snapshot;
    if (!log_snapshot_decode(in->snapshot, &snapshot) || snapshot.term > in->term)
        return ignore_invalid(message);

    const struct raft_member *self = membership_find(&snapshot.membership, n->node);
    if (self && self->raft_id != n->raft_id) /* it is meant for the broker that this one replaces */
        return 0;

    message->install_snapshot = (struct raft_install_snapshot){.term = (raft_term)in->term,
        .last_index = (raft_index)snapshot.index,
        .last_term = (raft_term)snapshot.term,
        .conf_index = (raft_index)snapshot.membership_index};
    int rc = to_configuration(&snapshot.membership, &message->install_snapshot.conf);
    if (rc < 0)
        return rc;

    struct raft_event event = {.type = RAFT_RECEIVE, .receive.message = message};
    struct payload payload = {.snapshot = &in->snapshot};
    struct raft_update update;
    rc = step_once(n, &event, &payload, &update, in->term < n->log.state.term);
    if (rc < 0 && update.flags & (RAFT_UPDATE_SNAPSHOT))
        raft_configuration_close(&update.snapshot.metadata.configuration);
    return rc < 0 ? rc : finish_step(n, &update);
}

/**
 * A standby must vote too (Ongaro's dissertation, section 4.1): the candidate's log may hold its
 * promotion, and with two voters neither could otherwise ever be elected. The library refuses, so
 * it is told for this step that the node is a voter.
 */
static int
receive_vote_request(
    struct raft_node *n, const struct peer_raft *in, struct raft_message *message, bool has_leader)
{
    const struct raft_member *self = membership_find(&n->membership, n->node);
    /* While the leader is alive, only an election that it has requested itself may replace it. */
    if (!self || (has_leader && !in->is_transfer))
        return 0;

    message->request_vote = (struct raft_request_vote){.version = MESSAGE_VERSION,
        .term = (raft_term)in->term,
        .candidate_id = (raft_id)in->raft_id,
        .last_log_index = (raft_index)in->index,
        .last_log_term = (raft_term)in->log_term,
        .disrupt_leader = true, /* the library would wait for its own timeout */
        .pre_vote = in->is_pre_vote};

    struct raft_server *server = &n->raft.configuration.servers[self - n->membership.members];
    MUST((int64_t)server->id == self->raft_id);
    int role = server->role;
    server->role = RAFT_VOTER;
    int rc = step(n, &(struct raft_event){.type = RAFT_RECEIVE, .receive.message = message});
    server->role = role;
    return rc;
}

static int
receive_other(struct raft_node *n, const struct peer_raft *in, struct raft_message *message)
{
    raft_term term = (raft_term)in->term;
    if (in->type == RAFT_APPEND_ENTRIES_RESULT) {
        message->append_entries_result = (struct raft_append_entries_result){
            MESSAGE_VERSION, term, (raft_index)in->rejected_index, (raft_index)in->index, 0, 0};
    } else if (in->type == RAFT_REQUEST_VOTE_RESULT) {
        if (n->raft.state != RAFT_CANDIDATE) /* the library would still read a candidate's state */
            return 0;
        message->request_vote_result = (struct raft_request_vote_result){
            MESSAGE_VERSION, term, in->is_granted, in->is_pre_vote, 0, 0};
    } else if (in->type == RAFT_TIMEOUT_NOW) {
        message->timeout_now =
            (struct raft_timeout_now){0, term, (raft_index)in->index, (raft_index)in->log_term};
    } else {
        return ignore_invalid(message);
    }
    return step(n, &(struct raft_event){.type = RAFT_RECEIVE, .receive.message = message});
}

static bool
is_in_range(int64_t value, int64_t low)
{
    return value >= low && value < INT64_MAX / 4;
}

/** Returns false if a number of the message is too low, or could overflow. */
static bool
has_valid_numbers(const struct peer_raft *in)
{
    bool has_valid_terms = is_in_range(in->term, 1) && is_in_range(in->log_term, 0);
    bool has_valid_indexes = is_in_range(in->index, 0) && is_in_range(in->commit_index, 0) &&
                             is_in_range(in->rejected_index, 0);
    return is_in_range(in->raft_id, 1) && has_valid_terms && has_valid_indexes;
}

static bool
is_valid_sender(const struct raft_node *n, int32_t from, const struct peer_raft *in)
{
    if (in->raft_id == n->raft_id)
        return false;

    /* A Raft id below the known one belongs to a broker that has been replaced. A higher one is
     * valid: it belongs to a replacement, which this node's log may not have yet. */
    const struct raft_member *sender = membership_find(&n->membership, from);
    if (sender && sender->raft_id > in->raft_id)
        return false;

    /* A term cannot have a second leader. */
    bool is_from_leader = in->type == RAFT_APPEND_ENTRIES || in->type == RAFT_INSTALL_SNAPSHOT;
    return !(is_from_leader && raft_node_is_leader(n) && in->term == n->log.state.term);
}

int
raft_node_receive(struct raft_node *n, int32_t from, const struct peer_raft *in, bool has_leader)
{
    char address[ADDRESS_BYTES];
    snprintf(address, sizeof address, "%" PRId32, from);
    struct raft_message message = {.type = (enum raft_message_type)in->type,
        .server_id = (raft_id)in->raft_id,
        .server_address = address};
    if (!has_valid_numbers(in) || !is_valid_sender(n, from, in))
        return ignore_invalid(&message);

    int rc;
    if (in->type == RAFT_APPEND_ENTRIES) {
        struct peer_raft rest = skip_compacted(n, *in);
        rc = receive_entries(n, &rest, &message);
    } else if (in->type == RAFT_INSTALL_SNAPSHOT) {
        rc = receive_snapshot(n, in, &message);
    } else if (in->type == RAFT_REQUEST_VOTE) {
        rc = receive_vote_request(n, in, &message, has_leader);
    } else {
        rc = receive_other(n, in, &message);
    }
    return rc < 0 ? rc : begin_term(n);
}

/* ---- leading --------------------------------------------------------------------------------- */

bool
raft_node_is_leader(const struct raft_node *n)
{
    return n->is_running && n->raft.state == RAFT_LEADER;
}

bool
raft_node_can_submit(const struct raft_node *n)
{
    return raft_node_is_leader(n) && raft_transferee(&n->raft) == 0;
}

int
raft_node_submit(struct raft_node *n, const struct log_entry *in, size_t count)
{
    MUST(raft_node_can_submit(n) && count > 0 && count <= RAFT_BATCH_ENTRIES_MAX);
    struct raft_entry entries[RAFT_BATCH_ENTRIES_MAX];
    struct bytes encoded[RAFT_BATCH_ENTRIES_MAX];
    struct buf data = {0};

    for (size_t i = 0; i < count; i++) {
        struct log_entry entry = in[i];
        size_t start = data.length;
        entry.term = n->log.state.term;
        log_entry_encode(&entry, &data);
        encoded[i].len = (int32_t)(data.length - start);
        entries[i] = (struct raft_entry){
            .term = (raft_term)entry.term, .type = RAFT_COMMAND, .batch = entries};
    }

    /* The buffer may move while it grows, so the pointers into it are set only now. */
    int rc = buf_failed(&data) ? err_no_memory() : 0;
    for (size_t i = 0; rc == 0 && i < count; i++)
        encoded[i].data = i == 0 ? data.data : encoded[i - 1].data + encoded[i - 1].len;

    /* In Raft, a membership takes effect when it is appended, and not when it is committed. */
    struct payload payload = {.entries = encoded, .first_index = n->log.state.last_index + 1};
    if (rc == 0 && in->type == LOG_ENTRY_MEMBERSHIP) {
        MUST(count == 1 && membership_decode(in->data, &n->membership));
        n->membership_index = payload.first_index;
        memset(n->followers, 0, sizeof n->followers); /* positions may have changed */
        rc = to_change_entry(&n->membership, entries);
    }

    struct raft_event event = {.type = RAFT_SUBMIT, .submit = {entries, (unsigned)count}};
    struct raft_update update;

    /* A follower that was once slow to reply would get new entries only with the next heartbeat. A
     * heartbeat timeout of 0 makes the library send them now. */
    raft_set_heartbeat_timeout(&n->raft, 0);
    if (rc == 0)
        rc = step_once(n, &event, &payload, &update, false);
    raft_set_heartbeat_timeout(&n->raft, (unsigned)n->heartbeat_ms);

    raft_free(entries[0].buf.base);
    buf_fini(&data);
    return rc < 0 ? rc : finish_step(n, &update);
}

int64_t
raft_node_match_index(const struct raft_node *n, const struct raft_member *member)
{
    raft_index index;
    MUST(raft_match_index(&n->raft, (raft_id)member->raft_id, &index) == 0);
    return (int64_t)index;
}

int
raft_node_transfer(struct raft_node *n, const struct raft_member *member)
{
    struct raft_event event = {
        .type = RAFT_TRANSFER, .transfer.server_id = (raft_id)member->raft_id};
    return step(n, &event);
}

int
raft_node_publish_commit(struct raft_node *n)
{
    /* The library would send the commit index only with its next heartbeat, and the followers would
     * apply every change that much later. So a leader sends an empty AppendEntries itself. */
    for (size_t i = 0; n->term_start_index > 0 && i < n->membership.count; i++) {
        const struct raft_member *member = &n->membership.members[i];
        int64_t index = raft_node_match_index(n, member);
        if (index > n->commit_index)
            index = n->commit_index;

        /* The message names the term of the entry at `index`, which is known without a read only
         * for the entries of this term. */
        if (member->node == n->node || index < n->term_start_index ||
            index <= n->followers[i].told_index)
            continue;

        n->followers[i].told_index = index;
        struct peer_raft message = {.raft_id = n->raft_id,
            .type = RAFT_APPEND_ENTRIES,
            .term = n->log.state.term,
            .index = index,
            .log_term = n->log.state.term,
            .commit_index = index};
        n->send(n->context, member->node, &message);
    }

    /* The only voter need not store the index, since it commits its whole log when it starts. */
    if (n->log.state.commit_index == n->commit_index || is_only_voter(n))
        return 0;
    struct metadata_log_state next = n->log.state;
    next.commit_index = n->commit_index;
    return metadata_log_write(&n->log, &next, NULL, 0, NULL);
}

int
raft_node_compact(struct raft_node *n, int64_t index, struct bytes data, unsigned trailing)
{
    MUST(index > n->snapshot_index && index >= n->membership_index && index <= n->commit_index);
    struct log_entry last;
    int rc = metadata_log_read(&n->log, index, &last);
    if (rc < 0)
        return rc;

    const struct log_snapshot snapshot = {
        index, last.term, n->membership_index, n->membership, data};
    struct metadata_log_state next = n->log.state;
    next.commit_index = n->commit_index;
    if (next.first_index <= index - trailing)
        next.first_index = index - trailing + 1;

    struct buf encoded = {.limit = INT32_MAX};
    log_snapshot_encode(&snapshot, &encoded);
    struct bytes bytes = log_bytes_of(&encoded);
    rc = buf_failed(&encoded) ? err_no_memory()
                              : metadata_log_write(&n->log, &next, NULL, 0, &bytes);
    buf_fini(&encoded);

    struct raft_event event = {.type = RAFT_SNAPSHOT, .snapshot.trailing = trailing};
    if (rc == 0)
        rc = to_metadata(&snapshot, &event.snapshot.metadata);
    if (rc < 0)
        return rc;

    n->snapshot_index = index;
    n->snapshot_term = last.term;
    n->snapshot_membership = n->membership;
    return step(n, &event);
}
