/* SPDX-License-Identifier: Apache-2.0
 * The topic, group or broker that the options of a `config` command select.
 */
#ifndef BUSCTL_CONFIG_RESOURCE_H
#define BUSCTL_CONFIG_RESOURCE_H

#include "busctl/cli/command.h"

/** The keys of the options that select a resource. A zeroed resource is busd. */
enum resource_kind {
    RESOURCE_BUSD = 0,
    RESOURCE_TOPIC = 't',
    RESOURCE_GROUP = 'g',
    RESOURCE_BROKER = OPT_LONG
};

struct resource {
    enum resource_kind kind;
    const char *name; /* borrowed; NULL for busd */
    int32_t node;     /* RESOURCE_BROKER only */
};

/** Takes the current option, whose key is `kind`. Reports errors and returns an exit code. */
int resource_parse(const struct opts *opts, int kind, struct resource *resource);

/** Fetches the effective settings. Reports errors and returns an exit code. Blocks. */
int resource_fetch(struct ctl *ctl, struct bus *bus, const struct resource *resource,
    struct bus_settings **settings);

/** Changes settings, and confirms that. Reports errors and returns an exit code. Blocks. */
int resource_alter(struct ctl *ctl, struct bus *bus, const struct resource *resource,
    const struct opt_settings *settings);

#endif
