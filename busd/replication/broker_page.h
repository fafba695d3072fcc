/* SPDX-License-Identifier: Apache-2.0
 * The broker page, whose lease allows direct writers to append to replicated partitions.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_BROKER_PAGE_H
#define REPLICATION_BROKER_PAGE_H

struct replication;

/** Updates the broker page, and renews its lease if every replica allows that. */
void broker_page_publish(struct replication *r);

#endif
