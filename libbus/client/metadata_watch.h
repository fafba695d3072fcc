/* SPDX-License-Identifier: Apache-2.0
 * Follows the metadata index of a busd whose socket is forwarded, in place of the broker page. One
 * AttachBroker request at a time waits in busd for the next change. A connection responds in order,
 * so the watch has one of its own.
 */
#ifndef CLIENT_METADATA_WATCH_H
#define CLIENT_METADATA_WATCH_H

#include "client/conn.h"

struct metadata_watch;

/** Starts a watch. Fails with NO_MEMORY or SYSTEM. Thread: any. Blocks: no. */
int metadata_watch_new(
    const struct conn *primary, const struct settings *settings, struct metadata_watch **watch);

/** Stops and frees a watch, which may be NULL. Thread: any. Blocks: until its thread has ended. */
void metadata_watch_free(struct metadata_watch *watch);

/** Returns busd's last index, or INT64_MAX before its first response. Thread: any. Blocks: no. */
int64_t metadata_watch_index(const struct metadata_watch *watch);

#endif
