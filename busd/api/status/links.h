/* SPDX-License-Identifier: Apache-2.0
 * The links of shmbus-forward whose groups this broker coordinates, for health, metrics and the
 * console.
 *
 * Thread: event loop.
 */
#ifndef API_STATUS_LINKS_H
#define API_STATUS_LINKS_H

#include "api/status/viewer.h"
#include "text/link_status.h"

struct link_view {
    struct link_status status; /* the last report, as far as the viewer may see it */
    bool is_running;
    const char *state;  /* "connected", "disconnected" or "stopped" */
    int64_t silence_ms; /* since the last contact; 0 while connected, -1 if there was none */
};

/** Returns true, and fills `*link`, if `group` is a link's. The caller authorizes the group. */
bool links_find(const struct viewer *viewer, const char *group, struct link_view *link);

/** Records the last loss in a link's status. Returns true if there is one to report. */
bool links_observe_loss(const struct api *api, const char *group, const struct link_status *status);

#endif
