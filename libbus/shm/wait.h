/* SPDX-License-Identifier: Apache-2.0
 * Waiting for new records in partitions, and waking the waiters.
 */
#ifndef SHM_WAIT_H
#define SHM_WAIT_H

#include "shm/partition.h"

enum { WAIT_WORDS_MAX = 127 }; /* futex_waitv takes 128; one is reserved for a private word */

/**
 * Wakes any readers that are sleeping on the partition. The change that they wait for must have
 * been stored with seq_cst; otherwise a reader may be missed and sleep for SHM_SLEEP_MAX_MS.
 * Thread: any. Blocks: no.
 */
void shm_wake(struct shm_partition *mapping);

/** Like shm_wake(), for the readers that sleep on a channel; see channel.h. */
void shm_wake_channel(struct shm_partition *mapping, uint8_t channel);

/**
 * The futex words that one thread waits on. Checking after wait_begin() prevents lost wakeups:
 *
 *     for (;;) {
 *         wait_begin(&w);
 *         if (any cursor is ready)
 *             break;
 *         wait_sleep(&w, deadline_ns);
 *     }
 */
struct wait_set {
    struct {
        const _Atomic uint32_t *word;
        const struct shm_partition *mapping; /* NULL for a private word */
        uint32_t seen;
        int channel; /* of the mapping, or -1 for all of its records */
    } entries[WAIT_WORDS_MAX + 1];
    int count;
    int max_sleep_ms; /* SHM_SLEEP_MAX_MS, unless the caller changes it */
    bool must_poll;   /* a writer with the bias may not wake this thread */
};

/** Initializes an empty set. */
void wait_init(struct wait_set *set);

/**
 * Adds a partition. Returns false if the set is full, in which case new records in that partition
 * may go unnoticed for up to SHM_SLEEP_MAX_MS. The mapping must be valid during wait_begin().
 */
bool wait_add(struct wait_set *set, const struct shm_partition *mapping);

/** Like wait_add(), but of the new records, only those for `channel` need end the sleep. */
bool wait_add_channel(struct wait_set *set, const struct shm_partition *mapping, uint8_t channel);

/** Adds a private word, through which another thread of this process can interrupt the wait. */
bool wait_add_word(struct wait_set *set, const _Atomic uint32_t *word);

/** Adds a word with its last value, for a set that needs no wait_begin(). The set must have room.
 */
void wait_add_seen(struct wait_set *set, const _Atomic uint32_t *word, uint32_t seen);

/**
 * Sets a partition's doorbell flag again during a long wait, since any client can clear it.
 * Thread: any.
 */
void wait_renew(const struct shm_partition *mapping);

/** Sets the doorbell flag of every partition and records the current value of each word. */
void wait_begin(struct wait_set *set);

/**
 * Sleeps until a word changes, `deadline_ns` (CLOCK_MONOTONIC) passes, or `max_sleep_ms` elapses.
 * Wakeups may be spurious, so the caller must check again. Blocks: yes.
 */
void wait_sleep(struct wait_set *set, int64_t deadline_ns);

/** Increments a futex word and wakes all of its waiters. Thread: any. */
void wait_word_wake(_Atomic uint32_t *word);

#endif
