/* SPDX-License-Identifier: Apache-2.0
 * The supervisor of a command; see supervisor.h. It is a subreaper, so each descendant becomes its
 * child once the processes in between have ended.
 */
#include "busctl/records/supervisor.h"

#include "base/clock.h"
#include "base/math.h"

#include <dirent.h>
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

static _Noreturn void
exit_with(int control, struct supervisor_result result)
{
    (void)send(control, &result, sizeof result, MSG_NOSIGNAL);
    _exit(0);
}

static bool
has_child(idtype_t type, pid_t pid)
{
    siginfo_t info;
    return waitid(type, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT) == 0;
}

/**
 * Kills and reaps the current children, and returns true if there were any. Not every kernel lists
 * the children of a process in /proc, so this tests each process with waitid().
 */
static bool
kill_children(void)
{
    DIR *dir = has_child(P_ALL, 0) ? opendir("/proc") : NULL;
    if (!dir)
        return false;

    bool has_killed = false;
    for (const struct dirent *entry; (entry = readdir(dir));) {
        pid_t pid = (pid_t)strtol(entry->d_name, NULL, 10);
        if (pid > 0 && has_child(P_PID, pid) && kill(pid, SIGKILL) == 0)
            has_killed |= waitpid(pid, NULL, 0) == pid;
    }
    closedir(dir);
    return has_killed;
}

/*
 * Waits for the command to end. Cancels it if its time runs out, or if busctl closes `control`.
 * Each message from busctl sets a new time.
 */
static struct supervisor_result
await_command(pid_t command, int signals, int control, int lease_ms)
{
    struct pollfd fds[] = {{signals, POLLIN, 0}, {control, POLLIN, 0}};
    int64_t end_ms = clock_mono_ms() + lease_ms;
    while (poll(fds, 2, (int)max_i64(end_ms - clock_mono_ms(), 0)) != 0) {
        struct signalfd_siginfo info;
        int status;
        while (read(signals, &info, sizeof info) > 0)
            for (pid_t ended; (ended = waitpid(-1, &status, WNOHANG)) > 0;)
                if (ended == command)
                    return (struct supervisor_result){COMMAND_ENDED, status};

        if (!fds[1].revents)
            continue;
        if (recv(control, &lease_ms, sizeof lease_ms, 0) != (ssize_t)sizeof lease_ms)
            break;
        end_ms = clock_mono_ms() + lease_ms;
    }
    return (struct supervisor_result){COMMAND_CANCELLED, 0};
}

void
supervisor_run(char **command, int input, int output, int control, int lease_ms)
{
    /* The supervisor must outlive busctl in order to kill the command. So it blocks the signals
     * that the process group may get, and takes a name that a kill of every busctl does not
     * match. */
    sigset_t all, old;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, &old);
    signal(SIGCHLD, SIG_DFL);
    prctl(PR_SET_NAME, "job-supervisor");

    prctl(PR_SET_CHILD_SUBREAPER, 1L);
    int signals = signalfd(-1, &all, SFD_CLOEXEC | SFD_NONBLOCK);

    pid_t pid = signals < 0 ? -1 : fork();
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, (long)SIGKILL);
        signal(SIGPIPE, SIG_DFL); /* busctl ignores both */
        signal(SIGXFSZ, SIG_DFL);
        pthread_sigmask(SIG_SETMASK, &old, NULL);
        if (dup2(input, STDIN_FILENO) >= 0 && dup2(output, STDOUT_FILENO) >= 0)
            execvp(command[0], command);
    }

    /* Either the fork has failed, or this is the child and the command could not be executed. */
    if (pid <= 0)
        exit_with(control, (struct supervisor_result){COMMAND_NOT_STARTED, errno});

    struct supervisor_result result = await_command(pid, signals, control, lease_ms);

    /* Killing a child makes its children those of the supervisor, so repeat until none is left. */
    bool has_succeeded = result.kind == COMMAND_ENDED && result.value == 0;
    while (!has_succeeded && kill_children())
        continue;
    exit_with(control, result);
}
