/* SPDX-License-Identifier: Apache-2.0
 * Validation of explicit commit offsets; see commit_filter.h.
 */
#include "consumer/commit_filter.h"

#include "base/err.h"
#include "client/reserved.h"
#include "consumer/consumer.h"
#include "consumer/reader_array.h"
#include "reader/partition_reader.h"

#include <stdlib.h>
#include <string.h>

/*
 * Returns 1 if the offset can be committed, 0 if there is nothing to commit, or a negative error. A
 * member may commit only for its own partitions. Offsets of a deleted topic are never committed,
 * because a new topic with that name has different records.
 */
static int
check_offset(const struct bus_consumer *consumer, const struct bus_assignment *entry)
{
    int rc = CHECK_RESERVED(entry);
    if (rc < 0)
        return rc;
    if (!entry->topic)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "an offset to commit has no topic");

    struct partition_reader *reader;
    rc = consumer_find_reader(consumer, entry->topic, entry->partition, &reader);
    if (rc == 0 && reader_is_deleted(reader))
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "%s-%d: the topic was deleted",
            entry->topic, entry->partition);

    /* The rebalance callback gets -1 for a partition without a position, and may pass its list on
     * to a commit. */
    if (rc == 0 && reader->lacks_position && entry->offset == -1)
        return 0;
    if (entry->offset < 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "%s-%d: cannot commit invalid offset %lld",
            entry->topic, entry->partition, (long long)entry->offset);

    /* `rc` is negative if the partition is not assigned, which matters only for a member. */
    return rc < 0 && consumer->membership ? rc : 1;
}

int
commit_filter(const struct bus_consumer *consumer, const struct bus_assignment *offsets,
    size_t count, struct filtered_offsets *filtered)
{
    *filtered = (struct filtered_offsets){.list = calloc(count + 1, sizeof *offsets)};
    int rc = filtered->list ? 0 : err_no_memory();
    for (size_t i = 0; rc >= 0 && i < count; i++) {
        rc = check_offset(consumer, &offsets[i]);
        if (rc == 1)
            filtered->list[filtered->count++] = offsets[i];

        /* A deleted topic must not prevent the commit of the others, so its error is only saved. */
        if (rc != -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
            continue;
        if (filtered->failure == 0)
            memcpy(filtered->text, err_text(), sizeof filtered->text);
        filtered->failure = rc;
        rc = 0;
    }

    if (rc >= 0)
        return 0;
    free(filtered->list);
    return rc;
}
