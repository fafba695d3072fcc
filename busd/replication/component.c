/* SPDX-License-Identifier: Apache-2.0
 * The clock of the replication component, and the lookups in its tables.
 */
#include "replication/component.h"

#include "replication/replica_state.h"
#include "runtime/clock_source.h"

int64_t
replication_now_ms(const struct replication *r)
{
    return clock_source_mono_ms(r->options.clock);
}

struct replica *
replication_find(const struct replication *r, const struct uuid *topic_id, int32_t partition)
{
    uint8_t key[PARTITION_KEY_BYTES];
    struct replica *replica;
    partition_key(topic_id->b, partition, key);
    HASH_FIND(hh, r->replicas, key, sizeof key, replica);
    return replica;
}

struct replication_peer *
replication_find_peer(struct replication *r, int32_t node)
{
    for (int i = 0; i < r->peer_count; i++)
        if (r->peers[i].node == node)
            return &r->peers[i];
    return NULL;
}
