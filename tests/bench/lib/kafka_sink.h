/* SPDX-License-Identifier: Apache-2.0
 * A broker that discards all produced records, to measure the upper bound for a producer.
 */
#ifndef BENCH_LIB_KAFKA_SINK_H
#define BENCH_LIB_KAFKA_SINK_H

#include <stdint.h>
#include <sys/types.h>

/**
 * Starts a process that listens on loopback, reads Produce requests for partition 0 of `topic` and
 * acknowledges them. Stores the port in `*port`. Returns the pid, which the caller kills and waits
 * for, or -1 with errno set. Thread: the process must be single-threaded. Blocks: no.
 */
pid_t kafka_sink_start(const char *topic, uint16_t *port);

#endif
