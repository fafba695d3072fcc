/* SPDX-License-Identifier: Apache-2.0 */
#include "consumer/commit_filter.h"

#include <stdlib.h>
#include <string.h>

/* A member speaks for its own partitions only; nobody for those of a deleted topic, since a new one
 * of its name has other records. 1: it can be committed; 0: there is nothing to commit. */
static int
check(const struct bus_consumer *consumer, const struct bus_assignment *one)
{
    struct part *part;
    int rc = consumer_find_part(consumer, one->topic, one->partition, &part);
    if (rc == 0 && part_is_deleted(part))
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "%s-%d: the topic was deleted",
            one->topic, one->partition);
    if (rc == 0 && part->lacks_position && one->offset == -1)
        return 0;
    if (one->offset < 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "%s-%d: %lld is not an offset to commit",
            one->topic, one->partition, (long long)one->offset);
    return rc < 0 && consumer->membership ? rc : 1;
}

int
commit_choose(const struct bus_consumer *consumer, const struct bus_assignment *offsets,
    size_t count, struct commit_choice *choice)
{
    *choice = (struct commit_choice){.list = calloc(count + 1, sizeof *offsets)};
    int rc = choice->list ? 0 : err_no_memory();
    for (size_t i = 0; rc >= 0 && i < count; i++) {
        rc = check(consumer, &offsets[i]);
        if (rc == 1)
            choice->list[choice->count++] = offsets[i];
        if (rc != -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
            continue;
        if (choice->failure == 0)
            memcpy(choice->text, err_text(), sizeof choice->text);
        choice->failure = rc;
        rc = 0;
    }
    if (rc >= 0)
        return 0;
    free(choice->list);
    return rc;
}
