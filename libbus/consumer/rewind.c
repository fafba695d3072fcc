/* SPDX-License-Identifier: Apache-2.0
 * Tracking and rewinding uncommitted records; see rewind.h.
 */
#include "consumer/rewind.h"

#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "consumer/consumer.h"
#include "reader/mapping_fault.h"
#include "reader/partition_reader.h"

static uint64_t
count_records(const struct bus_consumer *consumer)
{
    const struct reader_counters *counters = &consumer->context.counters;
    return counter_get(&counters->direct_records) + counter_get(&counters->broker_records);
}

void
rewind_set(struct partition_reader *reader)
{
    reader->rewind_offset = reader->position;
    reader->has_lost_records = false;
}

/*
 * A position also moves past markers and aborted records. So a reader that has moved counts only if
 * the consumer has returned some record since the last commit.
 */
bool
rewind_has_records(const struct bus_consumer *consumer, const struct partition_reader *reader)
{
    return (reader->position != reader->rewind_offset || reader->has_lost_records) &&
           count_records(consumer) != consumer->rewind.records && !reader_is_deleted(reader);
}

void
rewind_drop_readers(
    struct bus_consumer *consumer, struct partition_reader *const *readers, size_t count)
{
    for (size_t i = 0; i < count; i++)
        consumer->rewind.has_lost_partition |= rewind_has_records(consumer, readers[i]);
}

int
rewind_check_intact(struct bus_consumer *consumer, struct partition_reader *reader, int64_t offset)
{
    /* A commit need not make a system call for each idle partition. */
    if (offset == reader->rewind_offset)
        return 0;

    /* A commit below the position means that the application may still be using later records. */
    fd_watcher_lock(&consumer->watcher);
    if (!reader_find_fault(reader, offset < reader->position ? RECORDS_IN_USE : RECORDS_FINISHED)) {
        fd_watcher_unlock(&consumer->watcher);
        return 0;
    }

    /* An offset up to the fault may be committed. In either case, the next poll must report the
     * fault and go back to it. */
    int rc = offset > reader->fault_offset ? reader_fault_error(reader) : 0;
    reader->iter_state = ITER_CORRUPT;
    consumer_unpark(consumer, reader);
    consumer_unlock_changed(consumer);
    return rc;
}

int
rewind_check(struct bus_consumer *consumer)
{
    if (consumer->rewind.is_outdated)
        return err_set(BUS_ERR_TRANSACTION_ABORTABLE,
            "an earlier producer has committed offsets since the consumer fetched them");
    if (consumer->rewind.has_lost_partition)
        return err_set(BUS_ERR_TRANSACTION_ABORTABLE,
            "the consumer has lost a partition whose records it had returned");

    for (size_t i = 0; i < consumer->count; i++) {
        struct partition_reader *reader = consumer->readers[i];
        if (reader->has_lost_records || rewind_check_intact(consumer, reader, reader->position) < 0)
            return err_set(BUS_ERR_TRANSACTION_ABORTABLE,
                "%s-%d has lost records that the consumer had returned", reader->topic,
                reader->partition);
    }
    return 0;
}

void
rewind_committed(struct bus_consumer *consumer)
{
    /* The count covers all readers, so it advances only when none has uncommitted records. */
    for (size_t i = 0; i < consumer->count; i++)
        if (rewind_has_records(consumer, consumer->readers[i]))
            return;
    consumer->rewind.records = count_records(consumer);
}

void
rewind_readers(struct bus_consumer *consumer)
{
    fd_watcher_lock(&consumer->watcher);
    for (size_t i = 0; i < consumer->count; i++) {
        struct partition_reader *reader = consumer->readers[i];
        reader->has_lost_records = false;
        unhandled_on_seek(consumer, reader);
        int64_t end = reader->position;
        if (end == reader->rewind_offset)
            continue;

        /* Unlike a seek, this keeps the leader epoch, so a truncation is still detected. */
        reader_set_position(reader, reader->rewind_offset);

        /* The abort has discarded the records that were read as zeros. If the next poll reported
         * the fault, the next transaction would fail too. So clear it, and have the records
         * verified when they are read again. */
        if (reader->fault_offset != INT64_MAX) {
            reader->live_from = max_i64(reader->live_from, end);
            reader->fault_offset = INT64_MAX;
            reader->iter_state = ITER_BETWEEN_BATCHES;
        }

        consumer_unpark(consumer, reader);
    }
    consumer_unlock_changed(consumer);

    consumer->rewind = (struct consumer_rewind){.records = count_records(consumer)};
}

void
rewind_to_unhandled(struct bus_consumer *consumer)
{
    struct partition_reader *reader = consumer->last_read;
    int64_t offset = reader->unhandled_offset;
    MUST(offset != NO_UNHANDLED_OFFSET);

    reader->unhandled_offset = NO_UNHANDLED_OFFSET;
    if (offset >= reader->position)
        return;
    unhandled_on_repeat(consumer, reader, offset);

    /* Unlike a seek, this keeps the leader epoch, so a truncation is still detected. */
    fd_watcher_lock(&consumer->watcher);
    reader_set_position(reader, offset);
    consumer_unpark(consumer, reader);
    consumer_unlock_changed(consumer);
}
