/* SPDX-License-Identifier: Apache-2.0
 * The topic settings that the option --memory stands for.
 */
#ifndef BUSCTL_CLI_MEMORY_TOPIC_H
#define BUSCTL_CLI_MEMORY_TOPIC_H

#include "busctl/cli/opt.h"

enum { MEMORY_TOPIC_BYTES_MIN = 4 << 20 };

struct memory_topic {
    int64_t bytes; /* the bound of each partition; 0: not a memory topic */
    char segment_bytes[24], retention_bytes[24]; /* the added settings point here */
};

/** Returns the size of a segment for a bound of `bytes`, at least MEMORY_TOPIC_BYTES_MIN. */
int64_t memory_topic_segment_bytes(int64_t bytes);

/**
 * Adds the settings for memory->bytes to `list`, except those that it has already. `memory` must
 * outlive the list. Reports errors and returns an exit code.
 */
int memory_topic_add_settings(
    const struct ctl *ctl, struct memory_topic *memory, struct opt_settings *list);

#endif
