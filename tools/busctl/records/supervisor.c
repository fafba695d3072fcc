/* SPDX-License-Identifier: Apache-2.0
 * The supervisor of a command; see supervisor.h. It is a subreaper, so each descendant becomes its
 * child once the processes in between have ended.
 */
#include "busctl/records/supervisor.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"

#include <dirent.h>
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { RENEWAL_MS_MAX = 100 };

/** A message from busctl. */
struct update {
    int64_t deadline_ms;   /* INT64_MAX: none */
    int64_t signal_number; /* for the command, or 0 */
};

static const char process_name[] = "job-supervisor";

/** The memory from which the kernel reads this process's command line. */
static struct {
    char *start;
    size_t size;
} command_line;

/* ---- the supervisor's process ---------------------------------------------------------------- */

/*
 * A forked process has the command line of its parent, so `pkill -9 -f` for busctl would kill the
 * supervisor too, and leave the descendants running. This destroys the program's arguments.
 */
static void
replace_command_line(void)
{
    if (command_line.size == 0)
        return;
    memset(command_line.start, 0, command_line.size);
    snprintf(command_line.start, command_line.size, "%s", process_name);
}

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

/**
 * Returns when no descendant is left. One that runs as another user, as under sudo, cannot be
 * killed. It is awaited, so that busctl keeps the lock for as long as it can.
 */
static void
end_descendants(void)
{
    while (kill_children() || wait(NULL) > 0)
        continue;
}

static int
time_left_ms(int64_t deadline_ms)
{
    if (deadline_ms == INT64_MAX)
        return -1;
    return (int)max_i64(deadline_ms - clock_mono_ms(), 0);
}

/*
 * Waits for the command to end. Cancels it if its lease runs out, or if busctl closes `control`.
 * Each message from busctl is a new lease, which replaces `*deadline_ms`.
 */
static struct supervisor_result
await_command(pid_t command, int signals, int control, int64_t *deadline_ms)
{
    struct pollfd fds[] = {{signals, POLLIN, 0}, {control, POLLIN, 0}};
    while (poll(fds, 2, time_left_ms(*deadline_ms)) != 0) {
        struct signalfd_siginfo info;
        int status;
        while (read(signals, &info, sizeof info) > 0)
            for (pid_t ended; (ended = waitpid(-1, &status, WNOHANG)) > 0;)
                if (ended == command)
                    return (struct supervisor_result){COMMAND_ENDED, status};

        if (!fds[1].revents)
            continue;
        struct update update;
        if (recv(control, &update, sizeof update, 0) != (ssize_t)sizeof update)
            break;
        *deadline_ms = update.deadline_ms;
        if (update.signal_number != 0)
            kill(command, (int)update.signal_number);
    }
    return (struct supervisor_result){COMMAND_CANCELLED, 0};
}

/*
 * Gives the descendants of a command that has ended with `status` some time to finish. They get no
 * signal, which would cut short a filter that is writing its last output. The lease and `control`
 * cancel the wait as in await_command().
 */
static struct supervisor_result
await_descendants(int status, int signals, int control, int64_t deadline_ms)
{
    int64_t grace_end_ms = clock_mono_ms() + DESCENDANT_GRACE_MS;
    struct pollfd fds[] = {{signals, POLLIN, 0}, {control, POLLIN, 0}};
    for (;;) {
        struct signalfd_siginfo info;
        while (read(signals, &info, sizeof info) > 0 || waitpid(-1, NULL, WNOHANG) > 0)
            continue;
        if (!has_child(P_ALL, 0))
            return (struct supervisor_result){COMMAND_ENDED, status};
        if (time_left_ms(grace_end_ms) == 0)
            return (struct supervisor_result){COMMAND_OUTLIVED, status};
        if (time_left_ms(deadline_ms) == 0)
            break;

        int timeout_ms = time_left_ms(min_i64(deadline_ms, grace_end_ms));
        if (poll(fds, 2, timeout_ms) <= 0 || !fds[1].revents)
            continue;
        struct update update;
        if (recv(control, &update, sizeof update, 0) != (ssize_t)sizeof update)
            break;
        deadline_ms = update.deadline_ms;
    }
    return (struct supervisor_result){COMMAND_CANCELLED, 0};
}

/* Waits for the command, and ends those of its descendants that must not outlive it. */
static struct supervisor_result
await_and_clean_up(const struct supervised_command *command, pid_t pid, int signals, int control,
    int64_t deadline_ms)
{
    struct supervisor_result result = await_command(pid, signals, control, &deadline_ms);
    if (command->lock_token && result.kind == COMMAND_ENDED)
        result = await_descendants(result.value, signals, control, deadline_ms);
    if (command->lock_token)
        end_descendants();

    /* Killing a child makes its children those of the supervisor, so repeat until none is left. */
    bool has_succeeded = result.kind == COMMAND_ENDED && result.value == 0;
    while ((!has_succeeded || command->other_ends) && kill_children())
        continue;
    return result;
}

/* Runs in the forked child, and restores the signal mask `mask`. Returns only after a failure. */
static void
exec_command(const struct supervised_command *command, const sigset_t *mask)
{
    prctl(PR_SET_PDEATHSIG, (long)SIGKILL);
    if (command->other_ends)
        setsid();

    signal(SIGPIPE, SIG_DFL); /* busctl ignores both */
    signal(SIGXFSZ, SIG_DFL);
    pthread_sigmask(SIG_SETMASK, mask, NULL);

    if (dup2(command->input, STDIN_FILENO) >= 0 && dup2(command->output, STDOUT_FILENO) >= 0)
        execvp(command->argv[0], command->argv);
}

static _Noreturn void
supervise(const struct supervised_command *command, int control, int64_t deadline_ms)
{
    /* The supervisor must outlive busctl in order to kill the command. So it blocks the signals
     * that the process group may get, and takes a name that a kill of every busctl does not
     * match. */
    sigset_t all, old;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, &old);
    signal(SIGCHLD, SIG_DFL);
    prctl(PR_SET_NAME, process_name);

    /* busctl may have been stopped since it has checked its lease. */
    if (time_left_ms(deadline_ms) == 0)
        exit_with(control, (struct supervisor_result){COMMAND_CANCELLED, 0});
    if (command->lock_token && setenv("BUS_LOCK_TOKEN", command->lock_token, 1) < 0)
        exit_with(control, (struct supervisor_result){COMMAND_NOT_STARTED, errno});

    prctl(PR_SET_CHILD_SUBREAPER, 1L);
    int signals = signalfd(-1, &all, SFD_CLOEXEC | SFD_NONBLOCK);

    pid_t pid = signals < 0 ? -1 : fork();
    if (pid == 0)
        exec_command(command, &old);

    /* Either the fork has failed, or this is the child and the command could not be executed. */
    if (pid <= 0)
        exit_with(control, (struct supervisor_result){COMMAND_NOT_STARTED, errno});

    replace_command_line();

    /* Neither side would notice that the other has closed a pipe while a copy is open here. */
    if (command->other_ends) {
        close(command->input);
        close(command->output);
        close(command->other_ends[0]);
        close(command->other_ends[1]);
    }

    /* SIGKILL and SIGSTOP cannot be blocked, so leave the process group that may get them. The
     * command stays in it, and so keeps the terminal. */
    if (command->lock_token)
        setpgid(0, 0);

    exit_with(control, await_and_clean_up(command, pid, signals, control, deadline_ms));
}

/* ---- busctl's side --------------------------------------------------------------------------- */

void
supervisor_init(int argc, char **argv)
{
    if (argc == 0)
        return;
    const char *end = strchr(argv[argc - 1], '\0') + 1;
    command_line.start = argv[0];
    command_line.size = (size_t)(end - argv[0]);
}

int64_t
supervisor_deadline_ms(int lease_ms)
{
    return lease_ms == LEASE_UNLIMITED ? INT64_MAX : clock_mono_ms() + lease_ms;
}

int
supervisor_start(
    struct supervisor *supervisor, const struct supervised_command *command, int64_t deadline_ms)
{
    int control[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, control) < 0)
        return err_sys(errno, "cannot run %s", command->argv[0]);

    /* If the supervisor itself is killed, the descendants become children of busctl. */
    if (command->lock_token)
        prctl(PR_SET_CHILD_SUBREAPER, 1L);

    pid_t pid = fork();
    if (pid == 0) {
        close(control[0]);
        supervise(command, control[1], deadline_ms);
    }

    int rc = pid < 0 ? err_sys(errno, "cannot run %s", command->argv[0]) : 0;
    close(control[1]);
    if (rc < 0)
        close(control[0]);
    else
        *supervisor = (struct supervisor){pid, control[0], command->lock_token != NULL};
    return rc;
}

bool
supervisor_set_lease(const struct supervisor *supervisor, int lease_ms)
{
    return supervisor_update(supervisor, supervisor_deadline_ms(lease_ms), 0);
}

bool
supervisor_update(const struct supervisor *supervisor, int64_t deadline_ms, int signal_number)
{
    const struct update update = {deadline_ms, signal_number};
    return send(supervisor->control, &update, sizeof update, MSG_NOSIGNAL | MSG_DONTWAIT) > 0;
}

int
supervisor_renewal_ms(int lease_ms)
{
    return min_i32(lease_ms / 4 + 1, RENEWAL_MS_MAX);
}

struct supervisor_result
supervisor_finish(struct supervisor *supervisor)
{
    shutdown(supervisor->control, SHUT_WR);

    /* If the supervisor exits with unread messages, recv() fails once with ECONNRESET before it
     * returns the result. If there is no result at all, the command counts as killed. */
    struct supervisor_result result = {COMMAND_ENDED, SIGKILL};
    while (recv(supervisor->control, &result, sizeof result, 0) < 0 &&
           (errno == ECONNRESET || errno == EINTR))
        continue;

    close(supervisor->control);
    int status = 0;
    while (waitpid(supervisor->pid, &status, 0) < 0 && errno == EINTR)
        continue;
    if (supervisor->is_under_lock && WIFSIGNALED(status))
        end_descendants();

    *supervisor = (struct supervisor){.control = -1};
    return result;
}

int
supervisor_check_result(const char *name, struct supervisor_result result)
{
    int status = result.value;
    if (result.kind == COMMAND_NOT_STARTED)
        return err_sys(result.value, "cannot run %s", name);
    if (result.kind == COMMAND_CANCELLED)
        return err_set(
            BUS_ERR_REMOTE_ERROR, "%s was killed, because the lock on its record was lost", name);
    if (WIFSIGNALED(status))
        return err_set(BUS_ERR_REMOTE_ERROR, "%s was killed by signal %d", name, WTERMSIG(status));
    if (WEXITSTATUS(status) != 0)
        return err_set(
            BUS_ERR_REMOTE_ERROR, "%s has exited with status %d", name, WEXITSTATUS(status));
    return 0;
}
