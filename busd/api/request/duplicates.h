/* SPDX-License-Identifier: Apache-2.0
 * Whether a request names something twice, which Kafka refuses. Requests may be long: no comparison
 * of each with each.
 */
#ifndef API_REQUEST_DUPLICATES_H
#define API_REQUEST_DUPLICATES_H

#include "base/err.h"
#include "protocol/arena.h"

#include <stdbool.h>
#include <stddef.h>

/** The names of a request, sorted. */
struct duplicates {
    const char **sorted; /* the arena's */
    size_t count;
};

/** Room for `most` names. 0 or NO_MEMORY. */
int duplicates_init(struct duplicates *duplicates, struct arena *arena, size_t max);

/** Adds a name, which is borrowed; NULL is left out. */
void duplicates_add(struct duplicates *duplicates, const char *name);

/** All names were added. */
void duplicates_sort(struct duplicates *duplicates);

/** Whether it was added more than once. */
bool duplicates_contain(const struct duplicates *duplicates, const char *name);

#endif
