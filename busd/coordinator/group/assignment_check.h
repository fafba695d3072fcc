/* SPDX-License-Identifier: Apache-2.0
 * Whether the members of a group have what they read: all partitions of it, and nothing else. A
 * static member that comes back gets what it had without a new generation, and that need not be so
 * any more: it may read other topics now, a topic may have grown, or a partition that it was to
 * give up may have gone with it.
 */
#ifndef COORDINATOR_GROUP_ASSIGNMENT_CHECK_H
#define COORDINATOR_GROUP_ASSIGNMENT_CHECK_H

#include "coordinator/group/group.h"

/**
 * `partitions` tells how many a topic has (`n` bytes of name, no NUL); 0: it is not there. True
 * also where it cannot be told, as of groups that are none of consumers. Thread: any. Blocks: no.
 */
bool assignment_is_complete(const struct group *group,
    int32_t (*partitions)(void *context, const char *topic, size_t n), void *context);

#endif
