/* SPDX-License-Identifier: Apache-2.0
 * Share groups (KIP-932): the component that creates the modules of this directory, and connects
 * them to the state log and to the other brokers. docs/design/queues.md has the design.
 *
 * Thread: event loop.
 */
#ifndef SHARE_SHARE_H
#define SHARE_SHARE_H

#include "share/append.h"
#include "share/entry.h"
#include "share/leader.h"
#include "share/retention.h"

struct shares {
    struct share_deps deps;
    struct share_groups groups; /* as the coordinator */
    struct share_entries entries;
    struct share_monitors monitors;
    struct share_leaders leaders; /* as the leader of partitions */
    struct share_retention retention;
    struct share_appends appends;
};

/** Creates the component in `*shares`, and loads the stored groups. Returns 0 or a negative error.
 */
int shares_new(const struct share_deps *deps, struct shares **shares);

/** Frees `*shares`, which may be NULL, without storing anything. All sessions must have ended. */
void shares_free(struct shares **shares);

#endif
