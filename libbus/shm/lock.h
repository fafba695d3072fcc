/* SPDX-License-Identifier: Apache-2.0
 * A lock in shared memory that survives the death of its holder.
 *
 * The lock word holds the owner's thread id, as the kernel's robust futex protocol requires. A
 * robust pthread mutex is unsafe here: it keeps list pointers in the shared page, and glibc writes
 * through them on unlock, so a hostile writer could make this process write to any address. Only
 * the kernel's half of the protocol is used. While a thread acquires, holds and releases the lock,
 * the `list_op_pending` field of its robust list head (in private memory) points to the word. If
 * the thread dies, the kernel sets FUTEX_OWNER_DIED in the word and wakes one waiter. A thread can
 * hold only one such lock at a time.
 *
 * All processes that share a lock must be in the same PID namespace. If the kernel cannot mark the
 * word (there is no robust list, or the thread used a robust pthread mutex while holding the lock),
 * a dead owner is indistinguishable from a stopped one, and busd evicts it.
 */
#ifndef SHM_LOCK_H
#define SHM_LOCK_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

/** Statuses of shm_lock(). */
enum shm_lock_status {
    SHM_LOCK_TAKEN = 0,
    SHM_LOCK_OWNER_DIED = 1, /* acquired; the dead owner's update may be incomplete */
    SHM_LOCK_TIMED_OUT = 2,
    SHM_LOCK_NESTED = 3, /* this thread already holds such a lock */
};

/**
 * Acquires the lock, spinning briefly and then sleeping. Returns by the deadline regardless of what
 * the word contains. Thread: any. Blocks: until `deadline_ns` (CLOCK_MONOTONIC).
 */
enum shm_lock_status shm_lock(_Atomic uint32_t *word, int64_t deadline_ns);

/** Tries to acquire the lock without waiting. Returns SHM_LOCK_TIMED_OUT if it is held. */
enum shm_lock_status shm_lock_try(_Atomic uint32_t *word);

/**
 * Takes the lock away from thread `owner`, which may still be running, so this is only for a lock
 * that saves work and protects nothing. Returns SHM_LOCK_TIMED_OUT if `owner` no longer holds the
 * lock. Thread: any. Blocks: no.
 */
enum shm_lock_status shm_lock_take_over(_Atomic uint32_t *word, uint32_t owner);

/** Releases the lock. Leaves the word unchanged if this thread no longer owns it. */
void shm_unlock(_Atomic uint32_t *word);

/** Returns the owner's thread id, or 0 if the lock is free. Used to report stalls. */
uint32_t shm_lock_owner(const _Atomic uint32_t *word);

#endif
