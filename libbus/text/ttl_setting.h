/* SPDX-License-Identifier: Apache-2.0
 * The settings that hold a table's ttl. The records of expired keys stay in the log for a while,
 * and a longer ttl would make them valid again.
 */
#ifndef TEXT_TTL_SETTING_H
#define TEXT_TTL_SETTING_H

#include "text/units.h"

#include <string.h>

/** Returns true if a topic setting may make a key last longer than `ttl_ms`. NULL is its default.
 */
static inline bool
setting_may_extend_ttl(const char *name, const char *value, int64_t ttl_ms)
{
    int64_t ms = -1; /* also for "unlimited" */
    if (strcmp(name, "retention.ms") == 0)
        return !value || !units_parse(value, "ms", &ms) || ms <= 0 || ms > ttl_ms;
    return strcmp(name, "cleanup.policy") == 0 && !(value && strstr(value, "delete"));
}

#endif
