/* SPDX-License-Identifier: Apache-2.0
 * The delivery callback shared by `produce` and `replay`.
 */
#include "busctl/records/delivery_count.h"

void
delivery_count_update(void *context, void *opaque, const struct bus_delivery *delivery)
{
    struct delivery_count *deliveries = context;
    (void)opaque;
    /* Relaxed: only a counter and a stop flag. bus_flush() orders the final read. */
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
    return atomic_load_explicit(&deliveries->count, memory_order_relaxed);
}
