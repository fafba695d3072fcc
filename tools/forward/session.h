/* SPDX-License-Identifier: Apache-2.0
 * The main loop. A session lasts until the link as a whole fails. The next one has new clients, and
 * starts from the stored positions, as after a crash.
 */
#ifndef FORWARD_SESSION_H
#define FORWARD_SESSION_H

#include "forward/link.h"

/** Forwards until a stop is requested. Returns 0, or INVALID_ARGUMENT if retrying cannot help. */
int session_run_all(struct link *link);

#endif
