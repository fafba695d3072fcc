/* SPDX-License-Identifier: Apache-2.0
 * --from: forwards topics from the remote cluster.
 */
#ifndef FORWARD_INBOUND_H
#define FORWARD_INBOUND_H

#include "forward/link.h"

/**
 * Forwards until a stop is requested, and returns 0. Logs and retries the failures of the link, and
 * returns an error only if retrying cannot help. Thread: the main thread.
 */
int inbound_run(const struct link *link);

#endif
