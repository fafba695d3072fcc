/* SPDX-License-Identifier: Apache-2.0
 * One synchronous Fetch, for searches in a log that move no reader.
 */
#ifndef READER_FETCH_ONCE_H
#define READER_FETCH_ONCE_H

#include "reader/context.h"

/**
 * Fetches batches from `fetch->offset` into `fetch`, which has none. Fails as router_call_leader()
 * does, or with the leader's error. Thread: the context's. Blocks: until `deadline_ns`.
 */
int fetch_once(const struct fetch_source *source, const struct reader_context *context,
    int64_t deadline_ns, struct fetch_state *fetch);

#endif
