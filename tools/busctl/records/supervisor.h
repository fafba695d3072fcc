/* SPDX-License-Identifier: Apache-2.0
 * A process between busctl and a command, which kills the command and all its descendants if busctl
 * dies, is stopped or loses its lock. A process group would miss the children that leave it, and
 * would take the terminal from the command.
 *
 * The command has a lease: the time for which it may continue, unless busctl sets a new one.
 * The supervisor gets it as a deadline of clock_mono_ms(), which a late message cannot prolong.
 *
 * Thread: main.
 */
#ifndef BUSCTL_RECORDS_SUPERVISOR_H
#define BUSCTL_RECORDS_SUPERVISOR_H

#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

enum { LEASE_UNLIMITED = INT_MAX };

/* For how long the descendants of a command under a lock may outlive it. */
enum { DESCENDANT_GRACE_MS = 5000 };

struct supervised_command {
    char **argv;       /* NULL-terminated */
    int input, output; /* its standard input and output; borrowed */
    /* If those are pipes: busctl's ends of both. Otherwise NULL. Such a command handles many
     * records, and busctl decides when it stops. So it gets no signals from the terminal, and its
     * descendants never outlive it. Those of any other command do if it succeeds. */
    const int *other_ends;
    /* For a command under a lock: the value of BUS_LOCK_TOKEN. Otherwise NULL. Such a command has
     * ended only when all its descendants have. */
    const char *lock_token;
};

struct supervisor {
    pid_t pid;
    int control; /* a socket, which becomes readable when the command has ended */
    bool is_under_lock;
};

/** The only message of a supervisor. */
struct supervisor_result {
    enum {
        COMMAND_ENDED,
        COMMAND_OUTLIVED, /* only under a lock: it has ended, but descendants had to be killed */
        COMMAND_NOT_STARTED,
        COMMAND_CANCELLED,
    } kind;
    int value; /* the status from waitpid(), or errno */
};

/** Records the arguments of main(), which a supervisor overwrites. Call it before parsing them. */
void supervisor_init(int argc, char **argv);

/** Returns the deadline of a lease that begins now. */
int64_t supervisor_deadline_ms(int lease_ms);

/** Starts a supervisor, which runs the command. Returns 0 or the error of a system call. */
int supervisor_start(
    struct supervisor *supervisor, const struct supervised_command *command, int64_t deadline_ms);

/**
 * Replaces the lease. A negative one has run out. Returns false if the supervisor cannot take the
 * message now. Blocks: no.
 */
bool supervisor_set_lease(const struct supervisor *supervisor, int lease_ms);

/** Like supervisor_set_lease(), and also sends `signal_number` to the command unless it is 0. */
bool supervisor_update(const struct supervisor *supervisor, int64_t deadline_ms, int signal_number);

/** Returns how soon to replace a lease that is not negative, in milliseconds. */
int supervisor_renewal_ms(int lease_ms);

/** Cancels the command unless it has ended, and returns its result. Blocks: until it is dead. */
struct supervisor_result supervisor_finish(struct supervisor *supervisor);

/**
 * Returns 0 if the command `name` has exited with status 0, REMOTE_ERROR if it has ended otherwise,
 * or another error if it could not run.
 */
int supervisor_check_result(const char *name, struct supervisor_result result);

#endif
