/* SPDX-License-Identifier: Apache-2.0
 * The offset at which a group resumes. If the log has lost records below a committed offset, new
 * records reuse their offsets, and the group would skip those. It therefore resumes where the log
 * was truncated. Every report of a committed offset must use this module.
 *
 * Thread: event loop.
 */
#ifndef API_GROUP_COMMITTED_OFFSET_H
#define API_GROUP_COMMITTED_OFFSET_H

#include <stdint.h>

struct api_deps;
struct offsets_position;

/**
 * Lowers the offset and the leader epoch of `*position` if the log was truncated below that offset
 * after the commit. Returns like epoch_ends_find(); only with 0 is the position valid. Blocks: like
 * epoch_ends_find().
 */
int committed_offset_resolve(const struct api_deps *deps, const char *topic, int32_t partition,
    struct offsets_position *position);

#endif
