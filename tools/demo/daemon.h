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
    pid_t pid;      /* 0 when it is not running */
    int port;       /* of its cluster.listener on 127.0.0.1; 0 if it has none */
    int http_port;  /* likewise for its http.listener */
    char token[96]; /* the file for --join, or "" */
};

/** Creates the temporary directory. Returns 0, or prints an error and returns -1. */
int demo_daemon_prepare(struct demo_daemon *daemon, const char *program);

/**
 * Finds a free port for a listener of busd. It stays reserved until the demo exits. Returns 0, or
 * prints an error and returns -1.
 */
int demo_reserve_port(int *port);

/** Saves the token with which busd joins a cluster. Returns 0, or prints an error and returns -1.
 */
int demo_daemon_save_token(struct demo_daemon *daemon, const char *token);

/**
 * Starts busd, waits for READY=1 and stores the startup time in `ready_ms`. Returns 0, or prints an
 * error and returns -1.
 */
int demo_daemon_start(struct demo_daemon *daemon, double *ready_ms);

/** Sends `signal` to busd and waits for it to exit. */
void demo_daemon_stop(struct demo_daemon *daemon, int signal);

/** Removes the temporary directory, and any shared memory that a killed busd has left. */
void demo_daemon_clean(struct demo_daemon *daemon);

#endif
