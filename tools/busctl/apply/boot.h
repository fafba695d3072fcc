/* SPDX-License-Identifier: Apache-2.0
 * What `apply --boot` needs in shmbus.service: the socket of the service, and a limit on its time.
 *
 * systemd starts no client, and does not restart a busd that has crashed, until the command has
 * ended. If it reached the unit's timeout, systemd would even stop a busd that works.
 */
#ifndef BUSCTL_APPLY_BOOT_H
#define BUSCTL_APPLY_BOOT_H

#include "busctl/cli/context.h"

#include <limits.h>
#include <pthread.h>

/** A thread that ends the process with status 1 at a deadline, or when it loses busd. */
struct boot_watchdog {
    const char *program; /* for its message; borrowed */
    pthread_t thread;
    _Atomic(const struct bus *) bus; /* NULL until the process has connected */
    _Atomic bool is_stopping;
};

/** Starts the watchdog, and with it the time limit. Returns 0 or an error. */
int boot_watchdog_start(struct boot_watchdog *watchdog, const char *program);

/** Makes the watchdog observe a connection, which is borrowed until boot_watchdog_stop(). */
void boot_watchdog_observe(struct boot_watchdog *watchdog, const struct bus *bus);

/** Stops a watchdog that has been started. Blocks: until its thread has ended. */
void boot_watchdog_stop(struct boot_watchdog *watchdog);

/**
 * Stores the path of the socket that the configuration of the system service names. Returns 0 or an
 * error. Blocks: while busd reads its configuration.
 */
int boot_find_socket(char path[PATH_MAX]);

#endif
