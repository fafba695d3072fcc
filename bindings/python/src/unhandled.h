/* SPDX-License-Identifier: Apache-2.0
 * The records that a program has got from a consumer, and may not have handled.
 *
 * Each loop over a consumer has one current record, which is handled when that loop requests the
 * next one. If the loop ends first, the consumer must return to the record. bus_mark_unhandled()
 * does not suffice for that, because the record need not be from the last poll: the body of the
 * loop may poll too, and Python may finalize an abandoned iterator only after later polls.
 *
 * The consumer returns to a record only at its next poll, or when it gives up its partitions. Until
 * then, a commit of the program still covers the record, as in `break` followed by commit().
 *
 * All functions need the GIL, and none releases it.
 */
#ifndef PYTHON_UNHANDLED_H
#define PYTHON_UNHANDLED_H

#include "native.h"

struct consumer;

/** Loops have positive ids. The records of the last poll outside a loop have this one. */
enum { NO_LOOP = 0 };

/** Empty when zeroed. */
struct unhandled {
    struct unhandled_range *ranges; /* owned */
    size_t count, capacity;
    struct repeat *repeats; /* owned; one for each partition in which a poll has gone back */
    size_t repeat_count;
    bool logged_repeats;
};

/** Frees the memory of `self`. */
void unhandled_fini(struct unhandled *self);

/** Makes space for one unhandled_add(), which after a poll must not fail. */
bool unhandled_reserve(struct unhandled *self);

/** Records that `loop` has got the `count` records of a poll, which must be at least one. */
void unhandled_add(
    struct unhandled *self, long long loop, const struct bus_record *records, int count);

/** Records that `loop` has handled its records. */
void unhandled_finish(struct unhandled *self, long long loop);

/** Records that `loop` has ended, so that its records must be repeated. */
void unhandled_abandon(struct unhandled *self, long long loop);

/**
 * Forgets the records of a partition, or of BUS_PARTITION_ALL, that are below the offset `end`.
 * After a seek or the loss of the partition, pass INT64_MAX.
 */
void unhandled_forget(struct unhandled *self, const char *topic, int32_t partition, int64_t end);

/** Forgets the records that a commit covers. NULL `offsets` stand for all positions. */
void unhandled_commit(struct unhandled *self, const struct bus_assignment *offsets, size_t count);

enum rewind_scope {
    REWIND_ABANDONED, /* for a poll */
    REWIND_LOOPS,     /* also the records of the loops that have not ended */
};

/**
 * Moves the consumer back to those records, and forgets them. Returns true if there were any. The
 * caller must have its turn. Logs one warning if polls keep returning to the same record.
 */
bool unhandled_rewind(struct consumer *consumer, enum rewind_scope scope);

#endif
