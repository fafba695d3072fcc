/* SPDX-License-Identifier: Apache-2.0
 * A process between busctl and a command, which kills the command and all its descendants if busctl
 * dies, is stopped or loses its lock. A process group would miss the children that leave it, and
 * would take the terminal from the command.
 */
#ifndef BUSCTL_RECORDS_SUPERVISOR_H
#define BUSCTL_RECORDS_SUPERVISOR_H

/** The only message of a supervisor. */
struct supervisor_result {
    enum { COMMAND_ENDED, COMMAND_NOT_STARTED, COMMAND_CANCELLED } kind;
    int value; /* the status from waitpid(), or errno */
};

/**
 * Runs `command`, which ends with NULL, and exits. Each message on the socket `control` is an int:
 * the milliseconds for which the command may continue, like `lease_ms` at first. Descendants
 * outlive only a command that succeeds. Thread: the only one of a forked child.
 */
_Noreturn void supervisor_run(char **command, int input, int output, int control, int lease_ms);

#endif
