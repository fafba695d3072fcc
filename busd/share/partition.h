/* SPDX-License-Identifier: Apache-2.0
 * A share-partition: the state of one share group in one partition (KIP-932). This is a pure state
 * machine, without I/O, clock or randomness.
 *
 * It keeps `next`, the first offset that was never acquired, and the unfinished records below that.
 * All other offsets below `next` are finished.
 *
 *     available --acquire--> acquired --accept or gap--> finished
 *         ^                   |   |                         ^
 *         +---- delayed <-----+   +--> dead --dead letter---+
 *                  release, lock       reject, or a release
 *                  expired, or         at the delivery limit
 *                  session closed
 *
 * A cancellation finishes an available or a delayed record directly.
 *
 * Every offset counts as a record, since batch headers do not say which ones compaction removed.
 * Functions that return an int return 0 or a negative error, after which nothing has changed.
 * Thread: event loop. No function blocks.
 */
#ifndef SHARE_PARTITION_H
#define SHARE_PARTITION_H

#include "protocol/share.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** These values are stored on disk. */
enum share_state {
    SHARE_AVAILABLE = 0,
    SHARE_ACQUIRED = 1, /* is stored as available */
    SHARE_DELAYED = 2,
    SHARE_REJECTED = 3,  /* dead */
    SHARE_EXHAUSTED = 4, /* dead, because it has reached the delivery limit */
    SHARE_STATES
};

/** Consecutive unfinished records that have the same state. */
struct share_range {
    int64_t first, end;  /* `end` is exclusive */
    int64_t deadline_ms; /* the end of the lock or of the delay; otherwise 0 */
    uint64_t holder;     /* of acquired records; otherwise 0 */
    int32_t deliveries;
    uint8_t state; /* enum share_state */
    /* The number of stored layers that it takes to describe these records and the finished offsets
     * directly before them, or 0 if either have changed; see layers.h. */
    uint8_t layer;
    bool is_restored : 1;   /* the delay began before the load */
    bool has_timed_out : 1; /* a last delivery has ended by the expiry of its lock; not stored */
    uint8_t deaths;         /* deliveries whose holder has died; saturates */
};

/** The settings of the group. They may change between two calls. */
struct share_config {
    int64_t acquired_max, unfinished_max; /* records */
    int32_t deliveries_max;
    int64_t lock_ms;
    int64_t backoff_ms, backoff_max_ms;
    int32_t jitter_percent; /* by which a backoff may be longer */
    bool keeps_dead;        /* there is a dead-letter topic; otherwise dead records are dropped */
};

enum { SHARE_EPOCHS_MAX = 4 };

/** Where the records of a leader epoch start. */
struct share_epoch {
    int32_t epoch;
    int64_t start_offset;
};

/** A zeroed share-partition starts at offset 0. Callers may read all members. */
struct share_partition {
    int64_t next;
    struct share_range *ranges; /* owned; ascending */
    size_t range_count, range_capacity;
    size_t first_available;       /* the index of the first available range, if there is one */
    int64_t counts[SHARE_STATES]; /* of records */
    /* The last epochs with records below `next`, newest first; see epochs.h. */
    struct share_epoch epochs[SHARE_EPOCHS_MAX];
    int32_t epoch_count;
    /* See layers.h. */
    int32_t layer_count;
    int32_t workers;     /* that may claim records after a load; the caller maintains it */
    bool had_workers;    /* when the decoded state was stored, even if a reboot has ended them */
    uint32_t worker_sum; /* of their member_crc, which identifies them as a set */
    bool has_forwarded_worker;      /* among `workers` */
    int64_t origin_ms;              /* when the first layer was encoded */
    int64_t restored_age_offset_ms; /* the age clock minus ours, if it may still leap; or 0 */
    /* The caller resets these when it has acted on them. */
    bool has_changed; /* in a way that should be stored */
    int64_t dropped;  /* dead records that were finished without a dead letter */
    int64_t expired;  /* records that the log deleted before they were finished */
};

/** Frees the ranges, and zeroes the share-partition. */
void share_partition_fini(struct share_partition *p);

/** Returns the lowest offset that is not finished: Kafka's share-partition start offset. */
int64_t share_partition_start(const struct share_partition *p);

/** Returns the number of unfinished records below `next`. */
int64_t share_partition_unfinished(const struct share_partition *p);

/** Returns the range of an unfinished offset below `next` (borrowed), and otherwise NULL. */
const struct share_range *share_partition_find(const struct share_partition *p, int64_t offset);

/** Returns true if the records of a range wait for their dead letters. */
bool share_range_is_dead(const struct share_range *range);

/* ---- acquiring ------------------------------------------------------------------------------- */

/** Consecutive records that were acquired with the same delivery count. */
struct share_delivery {
    int64_t first, end;
    int32_t deliveries;
};

/** What one request acquires, from any number of share-partitions. */
struct share_acquisition {
    /* The caller sets these, and zeroes the rest. */
    uint64_t holder; /* not 0 */
    int64_t now_ms;
    int64_t remaining; /* records; the acquisition is complete once this is not positive */
    enum share_acquire_mode mode;

    int64_t record_count;
    bool runs_alone;    /* holders of its only record have died, so no other should run beside it */
    bool is_near_limit; /* the last partition has used half of a limit of its group */
    struct share_delivery *items; /* the caller frees them, and may reset `item_count` */
    size_t item_count, item_capacity;
};

/**
 * Returns the offset that would be acquired first, whether or not the log has it yet. Returns
 * INT64_MAX if a limit permits no acquisition.
 */
int64_t share_partition_peek(const struct share_partition *p, const struct share_config *config);

/**
 * Acquires records of the batch with the offsets [first, end). That must be the batch that contains
 * the result of share_partition_peek(), or else the next one in the log; the offsets before it are
 * finished. For a batch without records to deliver, pass its end as both `first` and `end`.
 *
 * A record that has failed twice, or that has one delivery left, is acquired alone. Otherwise one
 * record that crashes its worker would take its neighbours to the dead-letter topic.
 *
 * Returns 0, or NO_MEMORY with some of the records acquired.
 */
int share_partition_acquire(struct share_partition *p, const struct share_config *config,
    struct share_acquisition *acquisition, int64_t first, int64_t end);

/** Reserves the memory for `count` calls of share_partition_lock_taken(). Fails with NO_MEMORY. */
int share_partition_reserve(struct share_partition *p, size_t count);

/**
 * Locks an offset from `next` on that `holder` has taken by itself, as its first delivery and
 * regardless of the limits. The offsets between `next` and it are finished.
 */
void share_partition_lock_taken(
    struct share_partition *p, int64_t offset, uint64_t holder, int64_t deadline_ms);

/** Makes the offsets from `next` to `end`, which is above it, available. Fails with NO_MEMORY. */
int share_partition_add_available(struct share_partition *p, int64_t end);

/** A record that a worker still has, although its lock has ended with a session or a load. */
struct share_claim {
    int64_t offset;
    int32_t deliveries;
    uint64_t holder;
    bool may_reopen; /* the record may count as finished only because the state began after it */
};

/**
 * Locks a record again, without counting a delivery. Returns false if it is finished, dead or held
 * by another worker, if it was delivered since, or for lack of room. The log must have the record.
 */
bool share_partition_claim(struct share_partition *p, const struct share_config *config,
    int64_t now_ms, const struct share_claim *claim);

/* ---- acknowledging --------------------------------------------------------------------------- */

/** The acknowledgement of the offsets [first, end). */
struct share_ack {
    int64_t first, end;
    enum share_ack_type type;
    int32_t delay_ms;   /* of a release; 0 for the backoff of the group */
    bool is_unseen;     /* a release that does not count as a delivery */
    const char *reason; /* why `first` has failed, or NULL; borrowed, and not validated */
};

/** The acknowledgements of one request. They are not empty, ascend, and do not overlap. */
struct share_acks {
    struct share_ack *items;
    size_t count;
    uint64_t holder;
    int64_t log_start_offset; /* acknowledgements below it succeed even if the lock has ended */
};

/**
 * Applies all acknowledgements or none. Fails with INVALID_RECORD_STATE if the holder does not hold
 * one of the records, INVALID_REQUEST if one was never acquired, or NO_MEMORY.
 */
int share_partition_acknowledge(struct share_partition *p, const struct share_config *config,
    int64_t now_ms, const struct share_acks *acks);

/**
 * Finishes a record that is available, delayed or was never acquired. The log must have the record.
 * Fails with INVALID_RECORD_STATE if it is acquired, dead or finished; with LIMIT_REACHED if too
 * many records before it were never acquired; or with NO_MEMORY.
 */
int share_partition_cancel(
    struct share_partition *p, const struct share_config *config, int64_t offset);

/** Lets any holder claim the records of `holder`, whose locks end at `end_ms` at the latest. */
void share_partition_await_claims(struct share_partition *p, uint64_t holder, int64_t end_ms);

/** Releases all records of a holder. */
void share_partition_release(
    struct share_partition *p, const struct share_config *config, int64_t now_ms, uint64_t holder);

/** Returns true if a holder has acquired records. */
bool share_partition_is_held(const struct share_partition *p, uint64_t holder);

/** Finishes the offsets [first, end), whose dead letters are committed. Fails with NO_MEMORY. */
int share_partition_finish_dead(struct share_partition *p, int64_t first, int64_t end);

/* ---- time, and the ends of the log ----------------------------------------------------------- */

/** Returns when share_partition_tick() is next due, or INT64_MAX. */
int64_t share_partition_deadline_ms(const struct share_partition *p);

/** Ends the locks and delays that are due. Drops the dead records unless the group keeps them. */
void share_partition_tick(
    struct share_partition *p, const struct share_config *config, int64_t now_ms);

/** Adds `shift_ms` to the deadlines of the restored delays, and ends those that are due. */
void share_partition_shift_delays(struct share_partition *p, int64_t shift_ms, int64_t now_ms);

/** Finishes the records below the start of the log, except for dead ones. */
void share_partition_trim(struct share_partition *p, int64_t log_start_offset);

/**
 * Finishes the available records below `end`, which the log has lost, and counts them as expired.
 */
void share_partition_expire(struct share_partition *p, int64_t end);

/** Forgets all offsets from `offset` on, at which the log may now have other records. */
void share_partition_truncate(struct share_partition *p, int64_t offset);

#endif
