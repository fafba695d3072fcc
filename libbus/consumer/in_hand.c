/* SPDX-License-Identifier: Apache-2.0
 * Builds the tag Positions of a heartbeat; see in_hand.h.
 */
#include "consumer/in_hand.h"

#include "base/math.h"
#include "protocol/arena.h"

void
in_hand_disown(const struct in_hand *in_hand, struct positions *positions)
{
    pthread_mutex_lock(&positions->lock);
    /* Relaxed: these publish no other data. They pair with open_reader() in rebalance.c. */
    for (struct position_entry *e = positions->entries; e; e = e->next)
        if (atomic_load_explicit(&e->member, memory_order_relaxed) == in_hand)
            positions->has_changed |=
                atomic_exchange_explicit(&e->needs_all, false, memory_order_relaxed);
    pthread_mutex_unlock(&positions->lock);
}

void
in_hand_put_positions(const struct in_hand *in_hand, struct positions *positions,
    struct arena *arena, struct consumer_group_heartbeat_request *request)
{
    /* Relaxed, like the loads below: they pair with in_hand.h and position_publish(). */
    const struct position_entry *reader =
        atomic_load_explicit(&in_hand->reader, memory_order_relaxed);
    int64_t first = atomic_load_explicit(&in_hand->first_offset, memory_order_relaxed);
    int64_t last = atomic_load_explicit(&in_hand->last_offset, memory_order_relaxed);

    pthread_mutex_lock(&positions->lock);
    struct consumer_group_heartbeat_request_position *items =
        arena_array(arena, positions->count, sizeof *items);
    int32_t count = 0;
    for (const struct position_entry *e = positions->entries; e && items; e = e->next) {
        int64_t next = atomic_load_explicit(&e->position, memory_order_relaxed);
        if (next < 0 || atomic_load_explicit(&e->member, memory_order_relaxed) != in_hand)
            continue;

        /* A seek back returns the records from there on. */
        int64_t offset = e == reader ? min_i64(first, next) : next;
        int64_t end = e == reader ? min_i64(last + 1, next) : next;
        items[count++] = (struct consumer_group_heartbeat_request_position){.topic_id = e->topic_id,
            .partition = e->partition,
            .offset = offset,
            .in_hand = end - offset};
    }
    pthread_mutex_unlock(&positions->lock);

    request->positions_count = count;
    request->positions = items;
}

void
in_hand_keep(struct in_hand *in_hand, const struct position_entry *reader)
{
    /* Relaxed: only this thread stores these. */
    if (reader != atomic_load_explicit(&in_hand->reader, memory_order_relaxed))
        return;
    int64_t first = atomic_load_explicit(&in_hand->first_offset, memory_order_relaxed);
    int64_t last = atomic_load_explicit(&in_hand->last_offset, memory_order_relaxed);
    in_hand->kept = (struct consumer_group_heartbeat_request_position){.topic_id = reader->topic_id,
        .partition = reader->partition,
        .offset = first,
        .in_hand = last + 1 - first};
}

void
in_hand_put_last_poll(struct in_hand *in_hand, struct consumer_group_heartbeat_request *request)
{
    request->positions_count = in_hand->kept.in_hand > 0;
    request->positions = &in_hand->kept;
}
