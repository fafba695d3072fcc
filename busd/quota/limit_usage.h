/* SPDX-License-Identifier: Apache-2.0
 * The form in which components report the use of their limits to the health checks.
 */
#ifndef QUOTA_LIMIT_USAGE_H
#define QUOTA_LIMIT_USAGE_H

#include <stdint.h>

/** How much of one limit is in use. The strings are borrowed. */
struct limit_usage {
    unsigned setting;  /* the enum broker_setting from which `max` is derived */
    const char *unit;  /* plural: "connections" */
    const char *owner; /* a user, connection or group; NULL if the limit is shared */
    int64_t used, max;
};

/** Receives the usage of limits, whether or not they are exhausted. */
struct limit_visitor {
    void (*visit)(void *context, const struct limit_usage *usage);
    void *context;
};

#endif
