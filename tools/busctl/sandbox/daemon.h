/* SPDX-License-Identifier: Apache-2.0
 * The busd of a sandbox: where the program is, how it is started, and why it has ended.
 */
#ifndef BUSCTL_SANDBOX_DAEMON_H
#define BUSCTL_SANDBOX_DAEMON_H

#include "busctl/cli/opt.h"
#include "busctl/sandbox/directory.h"

#include <limits.h>

struct sandbox_daemon {
    char program[PATH_MAX];
    struct sandbox_dir dir;
    char socket[SANDBOX_PATH_BYTES];
    char log[SANDBOX_PATH_BYTES];
    char kafka_address[sizeof "127.0.0.1:65535"]; /* empty without a listener */
    const struct opt_settings *settings;          /* those of the user; borrowed */
};

/** Stores the path of the busd that belongs to this program. Returns 0 or an error. */
int sandbox_daemon_find(char program[PATH_MAX]);

/**
 * Finds busd, and creates the directory. Unless the settings have an empty `listeners`, reserves a
 * port until this process and its forked children end. Returns 0, after which the caller removes
 * daemon->dir, or an error.
 */
int sandbox_daemon_prepare(struct sandbox_daemon *daemon, const struct opt_settings *settings);

/**
 * Replaces this process with busd, which reports its readiness to SANDBOX_NOTIFY_SOCKET. A failure
 * goes to the log. Thread: the only one of a forked child.
 */
_Noreturn void sandbox_daemon_exec(const struct sandbox_daemon *daemon);

/** Returns an error that says why busd has ended. `status` is that of waitpid(). */
int sandbox_daemon_exit_error(const struct sandbox_daemon *daemon, int status);

#endif
