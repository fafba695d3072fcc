/* SPDX-License-Identifier: Apache-2.0
 * Hints that lead from an error to the definitions of the system service. An ordinary user of that
 * can neither create a topic nor grant a right, so the usual commands do not help. Thread: any.
 */
#ifndef CLIENT_HINTS_H
#define CLIENT_HINTS_H

struct bus;

/** If `rc` is a denial for a topic or a group, appends a hint to the error text. Returns `rc`. */
int hint_at_roles(int rc);

/**
 * Appends a hint to the text of an error about a missing topic, if `bus` uses the socket of the
 * system service. Returns `rc`, which may also be a success.
 */
int hint_at_definitions(const struct bus *bus, int rc);

/**
 * If `rc` is a denial for a topic, appends a section that defines the topic for this user. `size`
 * is that of a memory topic, or NULL for one on disk. Returns `rc`.
 */
int hint_at_topic_section(int rc, const char *topic, const char *size);

#endif
