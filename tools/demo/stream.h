/* SPDX-License-Identifier: Apache-2.0
 * The producer and consumer of the cluster demo. Record n goes to partition n % DEMO_PARTITIONS,
 * so its offset is known in advance, and a lost, duplicated or reordered record is detected.
 */
#ifndef DEMO_STREAM_H
#define DEMO_STREAM_H

#include "demo/clients.h"

/** The number of records that the producer sends before it waits for their acknowledgment. */
enum { DEMO_WINDOW = 16 * DEMO_PARTITIONS };

/** The progress of a client. */
struct demo_progress {
    _Atomic int64_t records;  /* acknowledged, or verified; a new client continues from here */
    _Atomic int64_t pause_ns; /* the longest time without progress; the demo resets it */
};

/** State shared by the processes of the cluster demo. */
struct demo_stream {
    struct demo_progress sent, read;
    _Atomic int64_t end; /* the consumer exits after this many records */
    _Atomic int stop;    /* the producer exits after the current window */
    _Atomic int failed;  /* a client failed and printed the reason on stderr */
};

/** Sends the stanzas repeatedly with acks=all until `stop` is set. Returns an exit status. */
int demo_stream_produce(
    const char *socket, const struct stanzas *stanzas, struct demo_stream *stream);

/** Verifies the records up to `end`. Returns an exit status. */
int demo_stream_consume(
    const char *socket, const struct stanzas *stanzas, struct demo_stream *stream);

#endif
