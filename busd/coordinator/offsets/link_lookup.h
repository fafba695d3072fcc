/* SPDX-License-Identifier: Apache-2.0
 * The links of shmbus-forward, whose status is stored with the offsets; see text/link_status.h.
 *
 * Thread: event loop.
 */
#ifndef COORDINATOR_OFFSETS_LINK_LOOKUP_H
#define COORDINATOR_OFFSETS_LINK_LOOKUP_H

#include "coordinator/offsets/offsets.h"
#include "text/link_status.h"

#include <bus/errors.h>
#include <stdio.h>

/** Returns true, and fills `*status`, if a group is a link's and has reported its status. */
static inline bool
offsets_find_link(const struct offsets *offsets, const char *group, struct link_status *status)
{
    struct offsets_position position;
    if (!link_is_name(group) || !offsets_find(offsets, group, group, 0, &position))
        return false;

    int rc = link_status_parse(position.metadata, status);
    if (rc != -BUS_ERR_DATA_VERSION)
        return rc == 0;

    /* A newer program has written the status. As an ordinary group, the link would expire, and
     * health would be silent about it. So it stays a link, with this as its problem. */
    snprintf(status->problems[LINK_STUCK], LINK_PROBLEM_BYTES,
        "its status has a newer format than this busd can read: upgrade busd");
    return true;
}

#endif
