/* SPDX-License-Identifier: Apache-2.0
 * Detects names that occur more than once in a request, which Kafka rejects. Sorts them, because
 * requests can be too long to compare all pairs.
 */
#ifndef API_REQUEST_DUPLICATES_H
#define API_REQUEST_DUPLICATES_H

#include <stdbool.h>
#include <stddef.h>

struct arena;

/** The names of a request, sorted. */
struct duplicates {
    const char **sorted; /* allocated from the arena */
    size_t count;
};

/** Allocates space for `max` names. Returns 0 or NO_MEMORY. */
int duplicates_init(struct duplicates *duplicates, struct arena *arena, size_t max);

/** Adds a name, which is borrowed. Ignores NULL. */
void duplicates_add(struct duplicates *duplicates, const char *name);

/** Sorts the names; call it after the last duplicates_add(). */
void duplicates_sort(struct duplicates *duplicates);

/** Returns true if `name` was added more than once. */
bool duplicates_contain(const struct duplicates *duplicates, const char *name);

#endif
