/* SPDX-License-Identifier: Apache-2.0
 * Changes the ttl of a table. The records of expired keys stay in the log for a while, and a longer
 * ttl would make them valid again, so they are deleted first. Both functions block for busd.
 */
#ifndef BUSCTL_TABLE_TTL_H
#define BUSCTL_TABLE_TTL_H

#include <bus/admin.h>

/**
 * Sets a table's ttl, or removes it if `ttl_ms` is 0. Keys that have expired stay deleted. Returns
 * 0, INVALID_CONFIG if the topic is not a table, or an error of libbus.
 */
int table_set_ttl(struct bus *bus, const char *name, int64_t ttl_ms);

/** Like bus_topic_alter(), but if the topic is a table, keys that have expired stay deleted. */
int topic_alter_keeping_expiry(
    struct bus *bus, const char *name, const struct bus_setting *settings, size_t count);

#endif
