/* SPDX-License-Identifier: Apache-2.0
 * Graceful shutdown on SIGINT and SIGTERM, and on SIGHUP unless that is ignored, as by nohup(1).
 */
#ifndef BUSCTL_CLI_INTERRUPT_H
#define BUSCTL_CLI_INTERRUPT_H

#include <bus/consumer.h>
#include <stdbool.h>

/**
 * Installs handlers for the signals. A signal makes blocking system calls fail with EINTR and
 * wakes a bus_poll() on `consumer` (may be NULL; borrowed until interrupt_release()). A second
 * SIGINT or SIGTERM terminates the process. Thread: main.
 */
void interrupt_catch(struct bus_consumer *consumer);

/** Restores the default signal actions. Must be called before the consumer is closed. */
void interrupt_release(void);

/** Returns true if a signal was received. Thread: any. */
bool interrupted(void);

#endif
