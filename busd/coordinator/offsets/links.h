/* SPDX-License-Identifier: Apache-2.0
 * The links of shmbus-forward, whose status is stored with the offsets; see text/link_status.h.
 *
 * Thread: event loop.
 */
#ifndef COORDINATOR_OFFSETS_LINKS_H
#define COORDINATOR_OFFSETS_LINKS_H

#include "coordinator/offsets/offsets.h"
#include "text/link_status.h"

/** Returns true, and fills `*status`, if a group is a link's and has reported its status. */
static inline bool
offsets_find_link(const struct offsets *offsets, const char *group, struct link_status *status)
{
    struct offsets_position position;
    return link_is_name(group) && offsets_find(offsets, group, group, 0, &position) &&
           link_status_parse(position.metadata, status);
}

#endif
