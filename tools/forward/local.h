/* SPDX-License-Identifier: Apache-2.0
 * The local cluster: its topics (local_cluster in ends.h), and writing a record to it.
 */
#ifndef FORWARD_LOCAL_H
#define FORWARD_LOCAL_H

#include "forward/ends.h"

/**
 * Like bus_send_async(), for `message` with the key, the value and the headers of `record`. Before
 * those headers go `extra`: pairs of a name and a value, which end with NULL.
 */
int local_send(struct bus_topic *topic, struct bus_message message,
    const struct queued_record *record, const char *const *extra);

#endif
