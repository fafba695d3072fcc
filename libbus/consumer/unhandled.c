/* SPDX-License-Identifier: Apache-2.0
 * The mark at the first unhandled record; see unhandled.h.
 */
#include "consumer/unhandled.h"

#include "base/hash.h"
#include "base/math.h"
#include "consumer/consumer.h"
#include "process/fork.h"
#include "reader/partition_reader.h"

#include <string.h>

enum { REPEATS_BEFORE_WARNING = 10, COUNT_BITS = 8, TALLIES = 256 };

/*
 * How often in a row the consumers of this process have given up a partition at one record. A word
 * has a hash of the record above COUNT_BITS bits for the count. It needs no lock, which a fork
 * could leave locked. A race, or two partitions with the same index, can only delay the warning.
 */
static _Atomic uint64_t tallies[TALLIES];

int
bus_mark_unhandled(struct bus_consumer *consumer, const struct bus_record *first)
{
    if (fork_is_inherited(consumer->fork_depth))
        return fork_error();

    /* Each reader has its own copy of the topic's name, so the pointer identifies the reader. */
    struct partition_reader *reader = consumer->last_read;
    if (consumer->worker || !reader || (first && first->topic != reader->topic))
        return 0;

    /* A mark must not undo a commit or a seek that the program has made since the poll. */
    int64_t offset = first ? first->offset : NO_UNHANDLED_OFFSET;
    if (consumer->unhandled_limit.poll == consumer->polls)
        offset = max_i64(offset, consumer->unhandled_limit.offset);
    reader->unhandled_offset = offset;

    /* The short path of bus_poll() does not check for a mark, and an event loop would not poll at
     * all. The notification makes the descriptor readable, and the next poll take the full path. */
    if (offset != NO_UNHANDLED_OFFSET && !consumer_is_notified(consumer))
        wait_word_wake(&consumer->group_word);
    return 0;
}

void
unhandled_on_commit(struct bus_consumer *consumer, struct partition_reader *reader, int64_t offset)
{
    if (reader != consumer->last_read)
        return;

    struct unhandled_limit *limit = &consumer->unhandled_limit;
    if (limit->poll != consumer->polls || limit->offset < offset)
        *limit = (struct unhandled_limit){.offset = offset, .poll = consumer->polls};
    reader->unhandled_offset = max_i64(reader->unhandled_offset, offset);
}

void
unhandled_on_seek(struct bus_consumer *consumer, struct partition_reader *reader)
{
    /* The highest possible limit removes the mark, and allows no other until the next poll. */
    unhandled_on_commit(consumer, reader, NO_UNHANDLED_OFFSET);
    reader->repeats = 0;
}

/*
 * A function that returns the first record from within its loop gets that record at every call. The
 * bindings cannot distinguish this from a loop that an error has ended, whose record must be
 * repeated. Each reader has its own count, because polls serve the partitions in turn.
 */
void
unhandled_on_repeat(struct bus_consumer *consumer, struct partition_reader *reader, int64_t offset)
{
    reader->repeats = offset == reader->repeated_offset ? reader->repeats + 1 : 1;
    reader->repeated_offset = offset;
    if (reader->repeats < REPEATS_BEFORE_WARNING || consumer->logged_repeats)
        return;

    consumer->logged_repeats = true;
    client_warn(consumer->bus,
        "%s-%d: polls keep returning the record at offset %lld, because the program leaves it "
        "unhandled, as by a return, a break or an error in its loop: let the loop move on from the "
        "record or, to take one record at a time, use records[0] instead of a loop",
        reader->topic, reader->partition, (long long)offset);
}

/* Counts that `group` gives up the reader's partition at `offset`. Returns true the tenth time. */
static bool
count_revocation(const char *group, const struct partition_reader *reader, int64_t offset)
{
    uint64_t hash = hash_bytes(group, strlen(group)) ^
                    hash_bytes(&reader->topic_id, sizeof reader->topic_id) ^
                    hash_bytes(&reader->partition, sizeof reader->partition);
    _Atomic uint64_t *tally = &tallies[hash % TALLIES];
    uint64_t record = (hash ^ hash_bytes(&offset, sizeof offset)) << COUNT_BITS;

    /* Relaxed: the word publishes no other data. Pairs with this function on other threads. */
    uint64_t old = atomic_load_explicit(tally, memory_order_relaxed);
    uint64_t count = old >> COUNT_BITS == record >> COUNT_BITS ? old - record : 0;
    return count < REPEATS_BEFORE_WARNING &&
           atomic_compare_exchange_strong_explicit(
               tally, &old, record + count + 1, memory_order_relaxed, memory_order_relaxed) &&
           count + 1 == REPEATS_BEFORE_WARNING;
}

/*
 * Such a function may also open a new consumer at every call, so that no poll ever goes back. The
 * sign is then that the last poll has returned records, but the position is still the first one.
 * This also holds in Python, which goes back with a seek. A program that has chosen its first
 * position, or that commits by itself, may well intend to stay there.
 */
void
unhandled_on_revoke(struct bus_consumer *consumer, const struct partition_reader *reader)
{
    const char *group = consumer->settings.group_id;
    int64_t offset = reader_handled_end(reader);
    bool is_stuck = reader == consumer->last_read && offset == reader->resumed_offset;
    if (!is_stuck || !consumer_autocommits(consumer) || !count_revocation(group, reader, offset))
        return;

    client_warn(consumer->bus,
        "%s-%d: new consumers of group %s keep getting the record at offset %lld, because the "
        "program closes each with that record unhandled, as after a return, a break or an error in "
        "its loop: let the loop move on from the record or, to take one record, use poll() in "
        "Python, or mark_handled() in C++ and Rust",
        reader->topic, reader->partition, group, (long long)offset);
}
