/* SPDX-License-Identifier: Apache-2.0
 * The lock NAME is the consumer group "lock.NAME", subscribed to the table "locks". busd recognizes
 * a lock by these names. See docs/design/libbus.md.
 */
#ifndef TEXT_LOCK_NAMES_H
#define TEXT_LOCK_NAMES_H

#include <bus/admin.h>

#define LOCK_GROUP_PREFIX "lock."
#define LOCK_TABLE "locks"

/* Tokens would repeat after a power cut if the table took weaker defaults from the broker. */
static const struct bus_setting lock_table_settings[] = {
    {"storage.type", "disk"}, {"flush.on.ack", "true"}};

enum { LOCK_NAME_BYTES_MAX = 200 }; /* excluding the NUL */

#endif
