/* SPDX-License-Identifier: Apache-2.0
 * The daemon: starts all components in order and stops them in reverse order.
 */
#ifndef BUSD_DAEMON_H
#define BUSD_DAEMON_H

#include <stdint.h>

struct config;

/**
 * Runs busd until SIGTERM or SIGINT. Borrows `config`, which SIGHUP may modify. `start_ns` is the
 * start time of the process, from clock_mono_ns(). Returns 0 after a clean shutdown, or the error
 * that prevented start-up. Thread: main. Blocks.
 */
int daemon_run(struct config *config, int64_t start_ns);

#endif
