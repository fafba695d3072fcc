/* SPDX-License-Identifier: Apache-2.0
 * --to: forwards topics to the remote cluster.
 */
#ifndef FORWARD_OUTBOUND_H
#define FORWARD_OUTBOUND_H

#include "forward/link.h"

/**
 * Forwards until a stop is requested, and returns 0. Logs and retries the failures of the link, and
 * returns an error only if retrying cannot help. Thread: the main thread.
 */
int outbound_run(const struct link *link);

#endif
