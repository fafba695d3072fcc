/* SPDX-License-Identifier: Apache-2.0
 * The coordinator's side of share-partitions: each is an entry of the state log, which its leader
 * loads and stores.
 *
 * A load gives the entry a new random token, and only a Store with that token and a higher serial
 * number than the last one is accepted. That fences earlier leaders, earlier loads by the same
 * leader, and late copies. A reset or a deletion clears the token.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef SHARE_ENTRY_H
#define SHARE_ENTRY_H

#include "replication/call.h"
#include "share/group.h"
#include "share/stats.h"

struct share_entry {
    UT_hash_handle hh; /* in share_topic.entries */
    struct share_topic *topic;
    int32_t partition;
    struct state_log_object *object;
    int64_t token;              /* 0 if no leader may store */
    int64_t serial;             /* of the last Store with it; 0 if there was none */
    int32_t leader_epoch;       /* the highest that has loaded it, or -1 */
    struct share_layers layers; /* owned */
    /* The first `separate_count` layers are entries of their own: all but a small last one. */
    int32_t separate_count;
    int32_t crcs[SHARE_LAYERS_MAX];
    uint32_t unstored_mask;    /* those entries that the next write must store or delete */
    bool is_deleted;           /* it remains only until that is stored */
    bool is_unreadable;        /* the stored value cannot be decoded, and must not be overwritten */
    bool is_awaited;           /* it counts in share_group.awaited_count */
    struct peer_caller caller; /* of the call that waits for the write; its id is 0 if none does */
    struct share_monitor monitor;
};

/** A group's entries for one topic. */
struct share_topic {
    UT_hash_handle hh; /* in share_group.topics */
    struct share_group *group;
    struct uuid id;
    int32_t first_count; /* of partitions at the first read; later ones start at their beginning */
    struct share_entry *entries; /* owned; hash table by partition; never empty */
};

/** The owner of all entries. */
struct share_entries {
    struct share_groups *groups;
    struct peer_calls *calls;
    struct state_log_owner owner;
};

/** Initializes `entries`, with borrowed arguments. The caller registers entries->owner, after the
 * owner of the groups. */
void share_entries_init(
    struct share_entries *entries, struct share_groups *groups, struct peer_calls *calls);

/** Frees all groups and their entries, without storing anything. */
void share_entries_fini(struct share_entries *entries);

/** Serves SHARE_CALL_LOAD. */
void share_entries_serve_load(struct share_entries *entries, struct peer_caller caller,
    const struct share_load_call *request);

/** Serves SHARE_CALL_STORE. */
void share_entries_serve_store(struct share_entries *entries, struct peer_caller caller,
    const struct share_store_call *request);

/** Deletes the entries of a topic that was deleted, in all groups. */
void share_entries_on_topic_deleted(struct share_entries *entries, const struct uuid *topic_id);

/**
 * Gives a state to each partition that was added to a topic after a group began to read it. Its
 * jobs are then counted before any worker has run. Call it when topics grow or groups are loaded.
 */
void share_entries_start_added(struct share_entries *entries);

/** Returns a group's entries for a topic (borrowed), or NULL. */
struct share_topic *share_topic_find(const struct share_group *group, const struct uuid *id);

/** Returns the entry of a partition (borrowed), or NULL. `topic` may be NULL. */
struct share_entry *share_entry_find(const struct share_topic *topic, int32_t partition);

/** Deletes a group's entries for a topic. share_wait_begin() waits until that is stored. */
void share_entries_delete(struct share_entries *entries, struct share_topic *topic);

/** Where an administrator makes a share-partition start. */
struct share_reset {
    struct uuid topic_id;
    int32_t partition; /* it exists */
    int64_t offset;    /* not negative */
    const char *user;  /* charged for a new entry */
};

/**
 * Replaces the state of a share-partition. share_wait_begin() waits until that is stored. Returns
 * 0, NO_MEMORY or INVALID_COMMIT_OFFSET_SIZE.
 */
int share_entries_reset(
    struct share_entries *entries, struct share_group *group, const struct share_reset *reset);

#endif
