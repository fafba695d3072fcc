/* SPDX-License-Identifier: Apache-2.0
 * Queries the brokers for the readers of a topic (FindReaders).
 */
#ifndef REQREP_FIND_READERS_H
#define REQREP_FIND_READERS_H

#include "client/bus.h"

/**
 * Returns true if every live broker reports that none of its clients reads the topic, or that the
 * topic does not exist. Returns false after any failure. Thread: any. Blocks: until `deadline_ns`.
 */
bool topic_lacks_readers(struct bus *bus, const char *topic, int64_t deadline_ns);

#endif
