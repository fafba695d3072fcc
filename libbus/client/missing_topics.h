/* SPDX-License-Identifier: Apache-2.0
 * A consumer may wait for topics that another program has yet to create. A misspelt name looks just
 * the same, so the consumer says once what it is waiting for.
 */
#ifndef CLIENT_MISSING_TOPICS_H
#define CLIENT_MISSING_TOPICS_H

#include "client/bus.h"

/** A check of the names and patterns of one subscription or assignment. */
struct missing_topics {
    struct bus *bus;
    int64_t deadline_ns;
    struct conn_response *all; /* owned; the metadata of all topics, once a pattern needs it */
};

/** Begins a check, which missing_topics_end() must end. Thread: any. Blocks: no. */
struct missing_topics missing_topics_begin(struct bus *bus);

/**
 * Logs a warning if no topic has the name, or matches the pattern. With `create`, busd may create
 * the topic instead. Logs nothing if busd does not respond. Returns true if no topic has the
 * name. Blocks: up to 2 s for the whole check.
 */
bool missing_topics_check(struct missing_topics *check, const char *name_or_pattern, bool create);

/** Frees what the check owns. Blocks: no. */
void missing_topics_end(struct missing_topics *check);

#endif
