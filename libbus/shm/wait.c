/* SPDX-License-Identifier: Apache-2.0
 * Futex waits on one or more partitions. The doorbell flag lets a writer skip the wake-up system
 * call when no reader is sleeping.
 */
#include "shm/wait.h"

#include "base/check.h"
#include "base/clock.h"
#include "process/bias.h"
#include "process/checkers.h"
#include "shm/lock.h"

#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <stddef.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifndef SYS_futex_waitv
#define SYS_futex_waitv 449
#endif

#ifndef FUTEX_32 /* the headers are older than Linux 5.16 */
#define FUTEX_32 2
struct futex_waitv {
    uint64_t val, uaddr;
    uint32_t flags, reserved;
};
#endif

enum { FALLBACK_POLL_MS = 2 }; /* used if futex_waitv or membarrier() is unavailable */
enum { DOORBELL_WAKING = 2 };  /* readers store 1 */

void
wait_word_wake(_Atomic uint32_t *word)
{
    /* Release: pairs with the acquire loads in wait_begin() and shm_flush(). */
    atomic_fetch_add_explicit(word, 1, memory_order_release);
    syscall(SYS_futex, word, FUTEX_WAKE, INT_MAX, NULL, NULL, 0);
}

/* Wakes the sleepers of `word`, if their flag in the doorbell is set. */
static inline void
wake_if_flagged(const struct shm_partition *mapping, _Atomic uint32_t *flag, _Atomic uint32_t *word)
{
    /* Seq_cst: totally ordered with the preceding publish() or raise_durable(), and with a reader's
     * setting of the flag and its subsequent check. */
    if (atomic_load_explicit(flag, memory_order_seq_cst) == 0)
        return;

    /* The flag stays set until the wakeup is sent, so if this writer dies or is stopped first, the
     * next one sends it. Seq_cst: a reader's store in wait_begin() makes the exchange fail. */
    uint32_t waking = DOORBELL_WAKING;
    atomic_store_explicit(flag, waking, memory_order_seq_cst);
    wait_word_wake(word);

    /* No reader can set the flag of a private doorbell, so it must stay set. Relaxed: the system
     * call orders the load after the store above. */
    if (atomic_load_explicit(&mapping->has_private_doorbell, memory_order_relaxed))
        return;
    atomic_compare_exchange_strong_explicit(
        flag, &waking, 0, memory_order_seq_cst, memory_order_seq_cst);
}

void
shm_wake(struct shm_partition *mapping)
{
    wake_if_flagged(mapping, &mapping->doorbell->sleeping, &mapping->control->wake_seq);
}

void
shm_wake_channel(struct shm_partition *mapping, uint8_t channel)
{
    wake_if_flagged(mapping, &mapping->doorbell->channel_sleeping[channel],
        &mapping->control->channel_seqs[channel]);
}

void
wait_init(struct wait_set *set)
{
    set->count = 0;
    set->max_sleep_ms = SHM_SLEEP_MAX_MS;
    set->must_poll = false;
}

bool
wait_add(struct wait_set *set, const struct shm_partition *mapping)
{
    if (set->count >= WAIT_WORDS_MAX)
        return false;
    set->entries[set->count].word = &mapping->control->wake_seq;
    set->entries[set->count].mapping = mapping;
    set->entries[set->count].channel = -1;
    set->count++;
    return true;
}

bool
wait_add_channel(struct wait_set *set, const struct shm_partition *mapping, uint8_t channel)
{
    if (!wait_add(set, mapping))
        return false;
    set->entries[set->count - 1].word = &mapping->control->channel_seqs[channel];
    set->entries[set->count - 1].channel = channel;
    return true;
}

bool
wait_add_word(struct wait_set *set, const _Atomic uint32_t *word)
{
    if (set->count > WAIT_WORDS_MAX)
        return false;
    set->entries[set->count].word = word;
    set->entries[set->count].mapping = NULL;
    set->count++;
    return true;
}

void
wait_add_seen(struct wait_set *set, const _Atomic uint32_t *word, uint32_t seen)
{
    bool added = wait_add_word(set, word);
    MUST(added);
    set->entries[set->count - 1].seen = seen;
}

void
wait_renew(const struct shm_partition *mapping)
{
    /* Relaxed: the caller checks the log periodically, so a late store only delays one wakeup. */
    atomic_store_explicit(&mapping->doorbell->sleeping, 1, memory_order_relaxed);
}

void
wait_begin(struct wait_set *set)
{
    bool is_biased = false;
    set->must_poll = false;
    for (int i = 0; i < set->count; i++) {
        const struct shm_partition *mapping = set->entries[i].mapping;
        /* Acquire: pairs with wait_word_wake(). Read before setting the flag, so that any wakeup
         * caused by the flag changes the value. */
        set->entries[i].seen = atomic_load_explicit(set->entries[i].word, memory_order_acquire);
        if (!mapping)
            continue;

        int channel = set->entries[i].channel;
        struct shm_doorbell *doorbell = mapping->doorbell;
        /* Seq_cst: pairs with wake_if_flagged(). The caller checks the log afterwards. */
        atomic_store_explicit(
            channel < 0 ? &doorbell->sleeping : &doorbell->channel_sleeping[channel], 1,
            memory_order_seq_cst);
        is_biased |= shm_is_biased(mapping->control);
    }

    /* The caller's loads are only acquire loads, so a fence must order them after the flag. */
    atomic_thread_fence(memory_order_seq_cst);
    /* A writer with the bias has no fence between publishing and its load of the flag, so each side
     * could miss the other's store. The barrier supplies that fence. If it is not available, sleep
     * only briefly. */
    if (is_biased && !bias_barrier())
        set->must_poll = true;
}

static struct timespec
timespec_of(int64_t ns)
{
    return (struct timespec){.tv_sec = ns / 1000000000, .tv_nsec = ns % 1000000000};
}

static void
sleep_on_one(const struct wait_set *set, int64_t until_ns)
{
    struct timespec until = timespec_of(until_ns);
    /* FUTEX_WAIT_BITSET takes an absolute time, and works on read-only mappings. */
    syscall(SYS_futex, set->entries[0].word, FUTEX_WAIT_BITSET, set->entries[0].seen, &until, NULL,
        FUTEX_BITSET_MATCH_ANY);
}

static long
sleep_on_all(const struct wait_set *set, int64_t until_ns)
{
    struct futex_waitv waiters[WAIT_WORDS_MAX + 1];
    struct timespec until = timespec_of(until_ns);
    for (int i = 0; i < set->count; i++)
        waiters[i] = (struct futex_waitv){.val = set->entries[i].seen,
            .uaddr = (uintptr_t)set->entries[i].word,
            .flags = FUTEX_32};
    return syscall(SYS_futex_waitv, waiters, (unsigned)set->count, 0, &until, CLOCK_MONOTONIC);
}

void
wait_sleep(struct wait_set *set, int64_t deadline_ns)
{
    int64_t now_ns = clock_mono_ns();
    /* If a writer may fail to wake this thread, only a short sleep limits the delay of its
     * records. */
    bool polls = set->must_poll && set->max_sleep_ms > FALLBACK_POLL_MS;
    int64_t bound_ns = now_ns + (polls ? FALLBACK_POLL_MS : set->max_sleep_ms) * NS_PER_MS;
    int64_t until_ns = deadline_ns < bound_ns ? deadline_ns : bound_ns;
    if (until_ns <= now_ns)
        return;

    /* One word needs only the plain futex call, which every kernel has. For several, EAGAIN (a word
     * has changed), EINTR and ETIMEDOUT are the normal ends of a sleep. */
    if (set->count == 0) {
        struct timespec until = timespec_of(until_ns);
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL);
    } else if (set->count == 1) {
        sleep_on_one(set, until_ns);
    } else if (is_under_valgrind || (sleep_on_all(set, until_ns) < 0 && errno != EAGAIN &&
                                        errno != EINTR && errno != ETIMEDOUT)) {
        /* The kernel is older than 5.16, or a sandbox or valgrind rejects futex_waitv. Wait on the
         * first word only, with a short timeout. */
        bound_ns = now_ns + FALLBACK_POLL_MS * NS_PER_MS;
        sleep_on_one(set, until_ns < bound_ns ? until_ns : bound_ns);
    }
}
