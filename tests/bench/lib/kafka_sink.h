/* SPDX-License-Identifier: Apache-2.0
 * A broker that throws away what is produced: what a producer reaches with it is all that it can.
 */
#ifndef BENCH_LIB_KAFKA_SINK_H
#define BENCH_LIB_KAFKA_SINK_H

#include <stdint.h>
#include <sys/types.h>

/**
 * Starts a process that accepts Produce for partition 0 of `topic` on loopback, reads the bytes and
 * says that they are written. Fills `*port`. Returns its id, which the caller ends and waits for;
 * -1 with errno set. Thread: the only one of its process. Blocks: no.
 */
pid_t kafka_sink_start(const char *topic, uint16_t *port);

#endif
