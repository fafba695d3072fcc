/* SPDX-License-Identifier: Apache-2.0
 * The delivery callback shared by `produce` and `replay`.
 */
#include "busctl/records/delivery_count.h"

void
delivery_count_prepare(struct bus_message *message)
{
    static char is_record; /* distinguishes its report from that of a failed flush */
    message->opaque = &is_record;
    message->defers_flush = true;
}

void
delivery_count_update(void *context, void *opaque, const struct bus_delivery *delivery)
{
    struct delivery_count *deliveries = context;

    /* Relaxed: only a counter and flags. bus_flush() orders the final read. */
    if (!opaque)
        atomic_store_explicit(&deliveries->is_unflushed, true, memory_order_relaxed);
    if (delivery->error == 0)
        atomic_fetch_add_explicit(&deliveries->count, 1, memory_order_relaxed);
    else
        atomic_store_explicit(&deliveries->failed, true, memory_order_relaxed);
}

bool
delivery_count_failed(const struct delivery_count *deliveries)
{
    return atomic_load_explicit(&deliveries->failed, memory_order_relaxed);
}

int64_t
delivery_count_get(const struct delivery_count *deliveries)
{
    if (atomic_load_explicit(&deliveries->is_unflushed, memory_order_relaxed))
        return 0;
    return atomic_load_explicit(&deliveries->count, memory_order_relaxed);
}
