/* SPDX-License-Identifier: Apache-2.0
 * Reports the status of a link to busd, which shows it in its health checks and metrics.
 */
#ifndef FORWARD_STATUS_H
#define FORWARD_STATUS_H

#include "forward/link.h"
#include "text/link_status.h"

struct reporter {
    struct link_status last;
    int64_t offset;                  /* with which it was committed */
    int64_t started_ms, reported_ms; /* on the monotonic clock; the latter is 0 at first */
    bool is_loaded;
};

/**
 * Adopts the time of the last contact that an earlier process has reported. Does nothing once it
 * has succeeded. Fails as libbus does, or with INVALID_ARGUMENT for a newer format. Blocks: for
 * busd.
 */
int status_load(struct reporter *reporter, const struct link *link);

/** Reports the status if it is loaded and has changed. A failure is logged. Blocks: for busd. */
void status_report(struct reporter *reporter, const struct link *link);

#endif
