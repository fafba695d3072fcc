/* SPDX-License-Identifier: Apache-2.0
 * The rejected idempotent batches of a connection.
 */
#include "api/data/rejected_batches.h"

#include "api/request/session.h"
#include "base/hash.h"
#include "partition/producer_state.h"

#include <stdlib.h>
#include <string.h>

enum { REJECTED_BATCHES_MAX = 4096 }; /* per connection */

struct rejected_key {
    uint64_t topic_hash; /* of the name, since this broker may not know the topic yet */
    int64_t producer_id;
    int32_t partition, epoch;
};

struct rejected_batch {
    UT_hash_handle hh; /* in session.rejected_batches, oldest first */
    struct rejected_key key;
    int32_t first_sequence, next_sequence; /* of one or more consecutive batches */
};

static struct rejected_key
key_of(const char *topic, int32_t partition, const struct batch_metadata *batch)
{
    return (struct rejected_key){
        hash_bytes(topic, strlen(topic)), batch->producer_id, partition, batch->epoch};
}

static void
remove_batch(struct session *session, struct rejected_batch *rejected)
{
    HASH_DEL(session->rejected_batches, rejected);
    free(rejected);
}

static struct rejected_batch *
find_batch(const struct session *session, const char *topic, int32_t partition,
    const struct batch_metadata *batch)
{
    if (!session->rejected_batches)
        return NULL;
    struct rejected_key key = key_of(topic, partition, batch);
    struct rejected_batch *rejected;
    HASH_FIND(hh, session->rejected_batches, &key, sizeof key, rejected);
    return rejected;
}

static struct rejected_batch *
insert_batch(struct session *session, struct rejected_key key)
{
    if (HASH_COUNT(session->rejected_batches) >= REJECTED_BATCHES_MAX)
        remove_batch(session, session->rejected_batches);

    struct rejected_batch *rejected = calloc(1, sizeof *rejected);
    if (!rejected)
        return NULL;

    rejected->key = key;
    HASH_ADD(hh, session->rejected_batches, key, sizeof key, rejected);
    if (hash_added(&rejected->hh))
        return rejected;
    free(rejected);
    return NULL;
}

void
rejected_batches_add(struct session *session, const char *topic, int32_t partition,
    const struct batch_metadata *batch)
{
    struct rejected_batch *rejected = find_batch(session, topic, partition, batch);
    bool is_next = rejected && batch->first_sequence == rejected->next_sequence;
    if (!rejected && !(rejected = insert_batch(session, key_of(topic, partition, batch))))
        return;

    if (!is_next)
        rejected->first_sequence = batch->first_sequence;
    rejected->next_sequence =
        sequence_add(sequence_add(batch->first_sequence, batch->last_delta), 1);
}

enum rejected_relation
rejected_batches_find(const struct session *session, const char *topic, int32_t partition,
    const struct batch_metadata *batch)
{
    const struct rejected_batch *rejected = find_batch(session, topic, partition, batch);
    if (rejected && batch->first_sequence == rejected->first_sequence)
        return REJECTED_FIRST;
    if (rejected && batch->first_sequence == rejected->next_sequence)
        return REJECTED_NEXT;
    return REJECTED_UNRELATED;
}

void
rejected_batches_remove(struct session *session, const char *topic, int32_t partition,
    const struct batch_metadata *batch)
{
    struct rejected_batch *rejected = find_batch(session, topic, partition, batch);
    if (rejected)
        remove_batch(session, rejected);
}

void
rejected_batches_clear(struct session *session)
{
    while (session->rejected_batches)
        remove_batch(session, session->rejected_batches);
}
