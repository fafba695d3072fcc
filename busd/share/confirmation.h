/* SPDX-License-Identifier: Apache-2.0
 * Confirming to workers of libbus that their acknowledgements are stored.
 *
 * Such a worker does not wait for the Store. If its session then ends, it must assume that its jobs
 * may run again, and report that to the program. To keep that from being a false alarm, each
 * response states whether all acknowledgements are stored, and a stopping broker waits until the
 * workers have had such a response.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef SHARE_CONFIRMATION_H
#define SHARE_CONFIRMATION_H

#include "share/leader.h"

/** Returns true if no acknowledgement of the handle is unstored, or lost and not yet reported. */
bool share_acks_are_stored(const struct share_handle *handle);

/** Records that a response confirms all acknowledgements of the handle. */
void share_set_confirmed(struct share_handle *handle);

/** Returns true if every worker of libbus knows that its acknowledgements are stored. */
bool share_leaders_have_confirmed(const struct share_leaders *leaders);

#endif
