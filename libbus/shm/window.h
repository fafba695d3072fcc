/* SPDX-License-Identifier: Apache-2.0
 * The short append path. A window is the part of the active segment in which an append is only a
 * copy and a publication: no roll, prefault, request for space or pwrite() is due. The writer
 * encodes its batch there in place. Everything else is left to shm_append().
 */
#ifndef SHM_WINDOW_H
#define SHM_WINDOW_H

#include "base/bytes.h"
#include "record/batch_header.h"
#include "shm/append.h"
#include "shm/lock.h"

/** The largest batch in a window. Its CRC is computed while the append lock is held. */
enum { WINDOW_BATCH_BYTES_MAX = 1024 * 1024 };

/**
 * What shm_window_open() has validated or derived. It points into the mapping, so any other use of
 * the mapping closes the window.
 */
struct shm_window {
    struct shm_control *control;
    struct shm_slot *slot;
    struct shm_segment *segment;
    int64_t seq;
    int64_t base_offset; /* of the segment */
    uint32_t end;        /* the last position at which a batch may end */
    uint32_t batch_bytes_max;
    uint32_t flags; /* of the control page; the window closes when they change */
    uint32_t generation;
    const _Atomic uint32_t *ended_generation; /* never NULL */
    bool is_flushed;                          /* a batch is acknowledged only after a flush */
};

/** An append between shm_window_enter() and shm_window_commit(). */
struct window_append {
    uint8_t *bytes;                   /* where the caller writes the batch */
    uint64_t published;               /* private */
    struct robust_list_head *entered; /* private: the result of shm_bias_enter() */
};

/**
 * Opens a window at the tail of the log, for batches whose flush is not awaited yet. Returns false
 * if there is none. Open it again many times a second, since busd's flushes and preallocation move
 * its end. Thread: the mapping's user. Blocks: no.
 */
bool shm_window_open(struct shm_partition *mapping, bool acks_all, struct shm_window *window);

/** Takes the append lock for shm_window_enter(), if that needs no sleep. Returns true if so. */
bool shm_window_lock(struct shm_partition *mapping);

/**
 * Wakes the readers after the append of `bytes` at `batch`, or kicks busd if it waits to replicate
 * the log.
 */
void shm_window_announce(struct shm_partition *mapping, const struct shm_segment *segment,
    const uint8_t *batch, uint32_t bytes);

/** Returns true if busd has ended the shm generation through writers.lock. */
static inline bool
shm_window_has_ended(const struct shm_window *window)
{
    /* Seq_cst: as in has_ended() in append.c. With the bias, busd's barrier orders it. */
    return atomic_load_explicit(window->ended_generation, memory_order_seq_cst) >=
           window->generation;
}

/** Returns the offset of the batch that shm_window_begin() has found space for. */
static inline int64_t
shm_window_offset(const struct shm_window *window, const struct window_append *append)
{
    return window->base_offset + SHM_PUBLISHED_COUNT(append->published);
}

/** Releases the append lock that shm_window_enter() has taken or entered. */
static inline void
shm_window_unlock(const struct shm_window *window, const struct window_append *append)
{
    if (append->entered)
        shm_bias_leave(window->control, append->entered);
    else
        shm_unlock(&window->control->append_lock);
}

/**
 * Enters the append lock if it is biased to the mapping, or else takes it. Returns true if the
 * caller must call shm_window_begin(), and false if it must use shm_append(). Thread: the mapping's
 * user. Blocks: for microseconds.
 */
static inline bool
shm_window_enter(
    struct shm_partition *mapping, const struct shm_window *window, struct window_append *append)
{
    append->entered = mapping->bias ? shm_bias_enter(window->control, mapping->bias) : NULL;
    return __builtin_expect(append->entered != NULL, 1) || shm_window_lock(mapping);
}

/**
 * Returns true if another process has changed the slot's segment, the state of the shm generation
 * or the topic's flags since the window was opened. Append lock held.
 */
static inline __attribute__((always_inline)) bool
shm_window_is_stale(
    const struct shm_window *window, const struct shm_control *control, const struct shm_slot *slot)
{
    /* Relaxed: see the load of `published` in shm_window_begin(), which comes first. */
    return atomic_load_explicit(&slot->seq, memory_order_relaxed) != window->seq ||
           atomic_load_explicit(&control->state, memory_order_relaxed) != SHM_STATE_OPEN ||
           atomic_load_explicit(&control->flags, memory_order_relaxed) != window->flags;
}

/**
 * Finds space for a batch of `bytes`. Returns true if the caller must write it there, except for
 * the fields of batch_patch(), and call shm_window_commit(). Otherwise it has released the lock,
 * and the caller must use shm_append().
 */
static inline __attribute__((always_inline)) bool
shm_window_begin(const struct shm_window *window, uint32_t bytes, struct window_append *append)
{
    const struct shm_control *control = window->control;
    const struct shm_slot *slot = window->slot;

    /* Acquire: pairs with the fence in shm_slot_prepare(), which runs without the lock. If the word
     * belongs to the slot's next segment, the load of `seq` below sees that. The other loads are
     * relaxed: acquiring the lock or its bias ordered them after the last owner's stores. */
    uint64_t published = atomic_load_explicit(&slot->published, memory_order_acquire);
    uint64_t position = published >> 32; /* SHM_SEALED puts it past the end of every window */
    uint64_t end = position + bytes;

    /* The batch must fit into the window. Other processes may have changed the preallocated space
     * and the topic's size limit since the window was opened, so check those too. */
    bool exceeds_window = end > window->end || bytes > window->batch_bytes_max;
    if (__builtin_expect(
            exceeds_window ||
                (uint32_t)end > atomic_load_explicit(&slot->limit, memory_order_relaxed) ||
                shm_window_is_stale(window, control, slot) ||
                bytes > atomic_load_explicit(&control->max_message_bytes, memory_order_relaxed) ||
                shm_window_has_ended(window),
            0)) {
        shm_window_unlock(window, append);
        return false;
    }

    append->bytes = window->segment->bytes + position;
    append->published = published;
    bytes_put_i32(append->bytes + BATCH_AT_LEADER_EPOCH,
        atomic_load_explicit(&control->leader_epoch, memory_order_relaxed));
    return true;
}

/**
 * Replaces `seen` with `next` in the published end. Returns false if the word has another value.
 *
 * With the bias, x86 needs no lock prefix. The instruction is still atomic with respect to a stop,
 * so an evicted writer that continues cannot publish. It can overwrite a seal that another
 * processor sets at the same moment, which shm_fence() therefore sets twice.
 */
static inline bool
shm_window_publish(struct shm_slot *slot, uint64_t seen, uint64_t next, bool is_biased)
{
#if defined(__x86_64__) && !defined(__SANITIZE_THREAD__)
    if (is_biased) {
        bool is_equal;
        __asm__ volatile("cmpxchgq %3, %1"
                         : "=@ccz"(is_equal), "+m"(slot->published), "+a"(seen)
                         : "r"(next)
                         : "memory");
        return is_equal;
    }
#endif
    (void)is_biased;
    /* Seq_cst: as in publish() in append.c. */
    return atomic_compare_exchange_strong_explicit(
        &slot->published, &seen, next, memory_order_seq_cst, memory_order_acquire);
}

/**
 * Publishes a batch of `bytes` with one record, releases the lock, and wakes the readers. Returns
 * APPEND_DONE, APPEND_IN_DOUBT, or APPEND_FENCED if the batch did not reach the file.
 */
static inline __attribute__((always_inline)) enum append_status
shm_window_commit(struct shm_partition *mapping, const struct shm_window *window, uint32_t bytes,
    const struct window_append *append)
{
    /* A recycled file may have an old batch here, and the CRC does not cover the offset. If that
     * came first and the writer stopped, recovery would take the old batch for the next one.
     * Release: pairs with recovery's read of the file. */
    atomic_thread_fence(memory_order_release);
    bytes_put_i64(append->bytes + BATCH_AT_BASE_OFFSET, shm_window_offset(window, append));

    atomic_signal_fence(memory_order_seq_cst); /* the stores may have run the guard */
    if (__builtin_expect(window->segment->corrupt, 0)) {
        shm_window_unlock(window, append);
        return APPEND_FENCED;
    }

    bool is_published = shm_window_publish(window->slot, append->published,
        append->published + SHM_PUBLISHED(bytes, 1), append->entered != NULL);
    shm_window_unlock(window, append);

    /* The batch is complete in the file. If the generation has ended or its page is lost, busd may
     * scan the file, and may or may not find the batch. */
    if (__builtin_expect(!is_published || mapping->corrupt || shm_window_has_ended(window), 0))
        return APPEND_IN_DOUBT;

    /* Seq_cst: as in shm_wake(). With the bias, the barrier in wait_begin() orders it. */
    if (atomic_load_explicit(&mapping->doorbell->sleeping, memory_order_seq_cst) != 0 ||
        (window->flags & (SHM_FLAG_REPLICATED | SHM_FLAG_CHANNELS)))
        shm_window_announce(mapping, window->segment, append->bytes, bytes);
    return APPEND_DONE;
}

#endif
