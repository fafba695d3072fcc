/* SPDX-License-Identifier: Apache-2.0
 * The ttl of a table. All functions block for busd.
 */
#ifndef BUSCTL_CLI_TTL_H
#define BUSCTL_CLI_TTL_H

#include <bus/admin.h>

/**
 * Gets a table's ttl, or 0, by the rule of libbus/table/definition.c. Returns 1, 0 if the topic is
 * not a table, or an error of libbus.
 */
int table_fetch_ttl(struct bus *bus, const char *name, int64_t *ttl_ms);

/**
 * Sets a table's ttl, or removes it if `ttl_ms` is 0. Keys that have expired stay deleted. Returns
 * 0, INVALID_CONFIG if the topic is not a table, or an error of libbus.
 */
int table_set_ttl(struct bus *bus, const char *name, int64_t ttl_ms);

#endif
