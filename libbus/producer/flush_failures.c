/* SPDX-License-Identifier: Apache-2.0
 * The threads that have sent through a producer, and their counts; see flush_failures.h.
 */
#include "producer/flush_failures.h"

#include "base/hash.h"
#include "base/lock_check.h"
#include "process/bias.h"
#include "producer/producer.h"

#include <stdlib.h>

#define NOTHING_SENT UINT64_MAX

/* An entry stays until the close. The ids of ended threads are reused, so there are few. */
struct sending_thread {
    UT_hash_handle hh;
    uintptr_t id;      /* bias_thread_id() */
    uint64_t failures; /* the count at its first send since its last flush, or NOTHING_SENT */
};

static struct sending_thread *
find_own_entry(const struct producer_flushes *flushes)
{
    struct sending_thread *entry;
    uintptr_t id = bias_thread_id();
    HASH_FIND(hh, flushes->threads, &id, sizeof id, entry);
    return entry;
}

/* Makes this thread's next flush report all failures after the count `failures`. */
static int
track_failures_after(struct producer_flushes *flushes, uint64_t failures)
{
    struct sending_thread *entry = find_own_entry(flushes);
    if (entry) {
        if (failures < entry->failures)
            entry->failures = failures;
        return 0;
    }

    entry = malloc(sizeof *entry);
    if (!entry)
        return -BUS_ERR_NO_MEMORY;
    *entry = (struct sending_thread){.id = bias_thread_id(), .failures = failures};
    HASH_ADD(hh, flushes->threads, id, sizeof entry->id, entry);
    if (hash_added(&entry->hh))
        return 0;
    free(entry);
    return -BUS_ERR_NO_MEMORY;
}

int
flush_track_send(struct bus_producer *producer)
{
    MUST_HOLD(&producer->lock);

    /* The commit of a transaction reports its failures, which must not outlast its abort. */
    struct producer_flushes *flushes = &producer->flushes;
    return producer->txn.id ? 0 : track_failures_after(flushes, flushes->failures);
}

uint64_t
flush_begin_report(struct bus_producer *producer)
{
    pthread_mutex_lock(&producer->lock);
    uint64_t failures = producer->flushes.failures;
    struct sending_thread *entry = find_own_entry(&producer->flushes);
    if (entry && entry->failures != NOTHING_SENT) {
        failures = entry->failures;
        entry->failures = NOTHING_SENT;
    }
    pthread_mutex_unlock(&producer->lock);
    return failures;
}

int
flush_end_report(struct bus_producer *producer, uint64_t failures, int rc)
{
    struct producer_flushes *flushes = &producer->flushes;
    pthread_mutex_lock(&producer->lock);
    if (rc < 0 && !producer->txn.id) {
        /* The next call reports the failures. A thread that has sent has its entry already. */
        (void)track_failures_after(flushes, failures);
    } else if (rc == 0 && (flushes->is_error_new || flushes->failures != failures)) {
        rc = err_restore(flushes->error.rc, flushes->error.text);
        flushes->is_error_new = false;
    }
    pthread_mutex_unlock(&producer->lock);
    return rc;
}

void
flush_fini(struct producer_flushes *flushes)
{
    struct sending_thread *entry = flushes->threads;
    HASH_CLEAR(hh, flushes->threads);
    for (struct sending_thread *next; entry; entry = next) {
        next = entry->hh.next;
        free(entry);
    }
}
