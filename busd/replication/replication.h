/* SPDX-License-Identifier: Apache-2.0
 * The replication component of a broker. It owns the broker page.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_REPLICATION_H
#define REPLICATION_REPLICATION_H

struct clock_source;
struct controller;
struct log_cache;
struct replication;
struct task_queue;

/** What replication uses. Everything is borrowed and must outlive it. */
struct replication_options {
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct log_cache *cache;
};

/** Creates the component in *replication. Returns 0 or -BUS_ERR_NO_MEMORY. */
int replication_new(const struct replication_options *options, struct replication **replication);

/** Frees the component and sets the pointer, which may be NULL, to NULL. */
void replication_free(struct replication **replication);

/** Returns the descriptor of the broker page (borrowed), creating it on first use, or an error. */
int replication_broker_page_fd(struct replication *replication);

#endif
