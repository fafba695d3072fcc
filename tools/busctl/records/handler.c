/* SPDX-License-Identifier: Apache-2.0
 * Runs a command for a record; see handler.h.
 */
#include "busctl/records/handler.h"

#include "base/err.h"
#include "base/math.h"
#include "busctl/cli/context.h"
#include "busctl/records/supervisor.h"

#include <errno.h>
#include <poll.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { LOCK_CHECK_MS = 100 };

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

/**
 * Waits for the supervisor's result, and meanwhile keeps sending it the remaining time of the
 * record's lock. If this process is stopped, that time runs out, and the supervisor kills the
 * command.
 */
static struct supervisor_result
await_result(int control, struct bus_consumer *worker, const struct bus_record *record)
{
    struct pollfd fd = {.fd = control, .events = POLLIN};
    for (int lock_ms = 0;
         poll(&fd, 1, lock_ms < 0 ? -1 : min_i32(lock_ms / 4 + 1, LOCK_CHECK_MS)) <= 0;) {
        lock_ms = bus_record_lock_ms(worker, record); /* an error is a time in the past */
        (void)send(control, &lock_ms, sizeof lock_ms, MSG_NOSIGNAL | MSG_DONTWAIT);
    }

    /* If the supervisor exits with unread messages, recv() fails once with ECONNRESET before it
     * returns the result. If there is no result at all, the command counts as killed. */
    struct supervisor_result result = {COMMAND_ENDED, SIGKILL};
    while (recv(control, &result, sizeof result, 0) < 0 && (errno == ECONNRESET || errno == EINTR))
        continue;
    return result;
}

static struct supervisor_result
run_command(char **command, struct bus_consumer *worker, const struct bus_record *record, int input,
    int output)
{
    int control[2], lock_ms = bus_record_lock_ms(worker, record);
    if (lock_ms < 0)
        return (struct supervisor_result){COMMAND_CANCELLED, 0};

    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, control) < 0)
        return (struct supervisor_result){COMMAND_NOT_STARTED, errno};

    pid_t pid = fork();
    struct supervisor_result result = {COMMAND_NOT_STARTED, errno};
    close(control[pid == 0 ? 0 : 1]);
    if (pid == 0)
        supervisor_run(command, input, output, control[1], lock_ms);

    if (pid > 0)
        result = await_result(control[0], worker, record);
    close(control[0]);
    while (pid > 0 && waitpid(pid, NULL, 0) < 0 && errno == EINTR)
        continue;
    return result;
}

/** Returns 0 if the command has succeeded. */
static int
check_result(char **command, struct supervisor_result result)
{
    int status = result.value;
    if (result.kind == COMMAND_NOT_STARTED)
        return err_sys(result.value, "cannot run %s", command[0]);
    if (result.kind == COMMAND_CANCELLED)
        return err_set(BUS_ERR_REMOTE_ERROR,
            "%s was killed, because the lock on its record was lost", command[0]);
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
    int rc = fill_input(input, record);
    if (rc == 0)
        rc = check_result(command, run_command(command, worker, record, input, output));
    close(input);
    return rc;
}
