/* SPDX-License-Identifier: Apache-2.0
 * The process that runs the busd of a sandbox, restarts it on request, and removes the sandbox.
 *
 *     busctl sandbox --+-- the command
 *                      +-- the supervisor, in its own session --- busd
 *
 * The supervisor ends when its socket to busctl is closed, which the kernel does if busctl is
 * killed. Ctrl-C and a SIGKILL for the test's process group do not reach its session.
 */
#ifndef BUSCTL_SANDBOX_SUPERVISOR_H
#define BUSCTL_SANDBOX_SUPERVISOR_H

#include "busctl/sandbox/daemon.h"

#include <sys/types.h>

struct sandbox_supervisor {
    pid_t pid;
    int fd; /* the socket to the supervisor; close-on-exec */
};

/**
 * Forks the supervisor, and waits until busd accepts clients. Returns 0, after which the caller
 * must call sandbox_supervisor_stop(), or an error. Thread: the only one of the process.
 */
int sandbox_supervisor_start(
    struct sandbox_supervisor *supervisor, const struct ctl *ctl, struct sandbox_daemon *daemon);

/** Lets the supervisor kill busd and remove the sandbox, and waits until it has ended. */
void sandbox_supervisor_stop(struct sandbox_supervisor *supervisor);

/**
 * Restarts the busd that listens at `bus_socket`, from any process of the same user, and waits
 * until it accepts clients. Returns 0, or an error, also if that busd is not in a sandbox.
 */
int sandbox_request_restart(const char *bus_socket);

/** Works like fork(), but the kernel kills the child when the calling thread ends. */
pid_t sandbox_fork_dependent(void);

#endif
