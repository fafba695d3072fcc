/* SPDX-License-Identifier: Apache-2.0
 * Keeps the contents of a table equal to its log. Thread: the table's owner.
 */
#ifndef TABLE_FOLLOW_H
#define TABLE_FOLLOW_H

#include "table/handle.h"

/** Reads the table for the first time. Fails and blocks as bus_table_open() does. */
int table_follow_start(struct bus_table *table);

/**
 * Applies what has arrived and what has expired. Returns 0 if the contents may be served. Fails and
 * blocks as <bus/table.h> says of any read, except that it does not wait for the handle's writes.
 */
int table_update(struct bus_table *table);

/** Like table_update(), but the contents then also have the acknowledged writes of the handle. */
int table_update_with_own_writes(struct bus_table *table);

/**
 * Polls for up to `timeout_ms`, and applies the records. A poll that finds none rearms the
 * descriptor. Returns 0, or WOULD_BLOCK with `no_wait`; table_update() reports other failures.
 */
int table_await_records(struct bus_table *table, int timeout_ms);

/** Returns the milliseconds after which table_update() is due, even if no record arrives. */
int table_next_update_ms(const struct bus_table *table);

/** Implements bus_table_connected(). Thread: any. */
bool table_is_connected(const struct bus_table *table);

/** Implements bus_table_sync(). */
int table_sync(struct bus_table *table, int timeout_ms);

/**
 * Takes one step of a sync, which reads up to the offset `*goal`, or up to the leader's end if that
 * is lower. Keep `*goal` between the steps. Returns 1 if the handle is following and has got there,
 * 0 with the reason in err_text() if another step is needed, or an error that lasts.
 */
int table_sync_step(struct bus_table *table, int64_t *goal);

/** Makes the next read or sync load the whole topic again. */
void table_require_load(struct bus_table *table);

#endif
