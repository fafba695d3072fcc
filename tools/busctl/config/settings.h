/* SPDX-License-Identifier: Apache-2.0
 * The catalog of topic, group, busd and client settings. The tables are compiled in, so that
 * settings can be explained without a running busd.
 */
#ifndef BUSCTL_CONFIG_SETTINGS_H
#define BUSCTL_CONFIG_SETTINGS_H

#include <stdbool.h>
#include <stddef.h>

enum { SETTING_RANGE_BYTES = 64 };

struct setting {
    const char *name;
    const char *scope; /* "topic", "group", "busd", "client", "producer", "consumer" */
    const char *type;  /* "int", "long", "bool", "enum", "list", "double", "string" */
    const char *default_value;
    char range[SETTING_RANGE_BYTES]; /* "0..3600000", "a|b|c" or "" */
    const char *unit;                /* "bytes", "ms", "" */
    const char *text;                /* a sentence */
    /* For a topic or group setting, the busd setting that provides its default; for a busd setting,
     * when a change takes effect; otherwise NULL. */
    const char *remark;
    const char *default_of; /* the topic or group setting whose default this is, or NULL */
};

/** Describes setting number `index`. Returns false past the last one. The strings are static. */
bool settings_at(size_t index, struct setting *setting);

#endif
