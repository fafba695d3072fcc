/* SPDX-License-Identifier: Apache-2.0
 * A list of the positions in revoked partitions; see revoked.h.
 */
#include "consumer/revoked.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "consumer/consumer.h"
#include "consumer/rewind.h"
#include "reader/partition_reader.h"

#include <stdlib.h>

struct revoked_position {
    struct revoked_position *next;
    struct uuid topic_id;
    int32_t partition;
    int64_t offset;
};

static struct revoked_position *
find_position(const struct bus_consumer *consumer, const struct partition_reader *reader)
{
    for (struct revoked_position *at = consumer->whole_topics.revoked; at; at = at->next)
        if (at->partition == reader->partition && uuid_equal(&at->topic_id, &reader->topic_id))
            return at;
    return nullptr;
}

int
revoked_remember(struct bus_consumer *consumer, const struct partition_reader *reader)
{
    struct revoked_position *position = find_position(consumer, reader);
    if (!position) {
        if (!(position = calloc(1, sizeof *position)))
            return err_no_memory();
        LL_PREPEND(consumer->whole_topics.revoked, position);
    }

    position->topic_id = reader->topic_id;
    position->partition = reader->partition;
    position->offset = reader_handled_end(reader);
    return 0;
}

bool
revoked_resume(const struct bus_consumer *consumer, struct partition_reader *reader)
{
    const struct revoked_position *position = find_position(consumer, reader);
    if (position && position->offset > reader->position) {
        int rc = reader_seek(reader, &consumer->context, position->offset);
        MUST(rc == 0); /* only a relative offset can fail */
        rewind_set(reader);
    }
    return position != nullptr;
}

void
revoked_free(struct bus_consumer *consumer)
{
    for (struct revoked_position *at = consumer->whole_topics.revoked, *next; at; at = next) {
        next = at->next;
        free(at);
    }
}
