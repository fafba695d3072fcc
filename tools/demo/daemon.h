/* SPDX-License-Identifier: Apache-2.0
 * A private busd for the demo, running in a temporary directory.
 */
#ifndef DEMO_DAEMON_H
#define DEMO_DAEMON_H

#include <sys/types.h>

struct demo_daemon {
    const char *program; /* path of busd */
    char dir[64];        /* holds the data, the socket and the busd log */
    char socket[96];
    pid_t pid; /* 0 when it is not running */
};

/** Creates the temporary directory. Returns 0, or prints an error and returns -1. */
int demo_daemon_prepare(struct demo_daemon *daemon, const char *program);

/**
 * Starts busd, waits for READY=1 and stores the startup time in `ready_ms`. Returns 0, or prints an
 * error and returns -1.
 */
int demo_daemon_start(struct demo_daemon *daemon, double *ready_ms);

/** Sends `signal` to busd and waits for it to exit. */
void demo_daemon_stop(struct demo_daemon *daemon, int signal);

/** Removes the temporary directory. */
void demo_daemon_clean(struct demo_daemon *daemon);

#endif
