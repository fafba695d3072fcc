/* SPDX-License-Identifier: Apache-2.0
 * Runs a command for a record; see handler.h.
 */
#include "busctl/records/handler.h"

#include "base/err.h"

#include <errno.h>
#include <signal.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { RENEW_NS = 250000000 };

static int
fill_input(int fd, const struct bus_record *record)
{
    for (size_t at = 0; at < record->value_size;) {
        ssize_t n =
            pwrite(fd, (const char *)record->value + at, record->value_size - at, (off_t)at);
        if (n < 0)
            return err_sys(errno, "cannot pass the record to the command");
        at += (size_t)n;
    }
    return 0;
}

static int
start_command(char **command, int input, int output, pid_t *pid)
{
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    sigset_t ignored; /* by busctl, which the command must not inherit */
    sigemptyset(&ignored);
    sigaddset(&ignored, SIGPIPE);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigdefault(&attributes, &ignored);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGDEF);
    posix_spawn_file_actions_init(&actions);
    int errnum = posix_spawn_file_actions_adddup2(&actions, input, STDIN_FILENO);
    if (errnum == 0)
        errnum = posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO);
    if (errnum == 0)
        errnum = posix_spawnp(pid, command[0], &actions, &attributes, command, environ);
    posix_spawn_file_actions_destroy(&actions);
    posix_spawnattr_destroy(&attributes);
    return errnum == 0 ? 0 : err_sys(errnum, "cannot run %s", command[0]);
}

/** Waits for the end of the command. Returns 0 if it has succeeded. */
static int
await_command(
    char **command, pid_t pid, struct bus_consumer *worker, const struct bus_record *record)
{
    sigset_t child, old;
    pid_t ended;
    int status;
    sigemptyset(&child);
    sigaddset(&child, SIGCHLD);
    pthread_sigmask(SIG_BLOCK, &child, &old);
    while ((ended = waitpid(pid, &status, WNOHANG)) == 0)
        if (sigtimedwait(&child, NULL, &(struct timespec){.tv_nsec = RENEW_NS}) < 0)
            (void)bus_ack(worker, record, BUS_RENEW); /* the last acknowledgement then fails too */
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    if (ended < 0)
        return err_sys(errno, "cannot wait for %s", command[0]);
    if (WIFSIGNALED(status))
        return err_set(
            BUS_ERR_REMOTE_ERROR, "%s was killed by signal %d", command[0], WTERMSIG(status));
    if (WEXITSTATUS(status) != 0)
        return err_set(
            BUS_ERR_REMOTE_ERROR, "%s has exited with status %d", command[0], WEXITSTATUS(status));
    return 0;
}

int
handler_run(
    char **command, struct bus_consumer *worker, const struct bus_record *record, int output)
{
    int input = memfd_create("record", MFD_CLOEXEC);
    if (input < 0)
        return err_sys(errno, "memfd_create");
    pid_t pid = -1;
    int rc = fill_input(input, record);
    if (rc == 0)
        rc = start_command(command, input, output, &pid);
    close(input);
    return rc < 0 ? rc : await_command(command, pid, worker, record);
}
