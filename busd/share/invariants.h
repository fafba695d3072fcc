/* SPDX-License-Identifier: Apache-2.0
 * Checks the invariants of the share-partitions that a broker leads. The check passes over all
 * ranges and handles, so busd does not call it; the simulator does, at each step.
 */
#ifndef SHARE_INVARIANTS_H
#define SHARE_INVARIANTS_H

struct share_leaders;

/**
 * Aborts if a share-partition or one of its handles is inconsistent. Thread: event loop, between
 * two tasks or requests. Does not block.
 */
void share_leaders_check_invariants(const struct share_leaders *leaders);

#endif
