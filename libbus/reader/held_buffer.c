/* SPDX-License-Identifier: Apache-2.0
 * Reference counts of a reader's buffers; see held_buffer.h.
 */
#include "reader/held_buffer.h"

#include "base/err.h"
#include "process/checkers.h"

#include <stdatomic.h>
#include <stdlib.h>

struct held_buffer {
    _Atomic size_t references; /* the holds, and the reader until it gives the buffer up */
    void *data;
};

/* Returns true if that was the last reference. The memory is then the caller's. */
static bool
drop_reference(struct held_buffer *held)
{
    tsan_release(held);
    /* Acq_rel: the thread that drops the last reference sees all other threads' accesses. */
    if (atomic_fetch_sub_explicit(&held->references, 1, memory_order_acq_rel) > 1)
        return false;
    tsan_acquire(held);
    free(held);
    return true;
}

bool
held_buffer_give_up(struct held_buffer **held)
{
    struct held_buffer *old = *held;
    *held = NULL;
    return old && !drop_reference(old);
}

void
held_buffer_release(struct held_buffer *held)
{
    void *data = held ? held->data : NULL;
    if (held && drop_reference(held))
        free(data);
}

int
held_buffer_acquire(struct held_buffer **shared, void *data, struct held_buffer **held)
{
    if (!*shared) {
        *shared = malloc(sizeof **shared);
        if (!*shared)
            return err_no_memory();
        **shared = (struct held_buffer){.references = 1, .data = data};
    }

    /* Relaxed: the reader holds a reference. */
    atomic_fetch_add_explicit(&(*shared)->references, 1, memory_order_relaxed);
    *held = *shared;
    return 0;
}
