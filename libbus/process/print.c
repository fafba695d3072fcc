/* SPDX-License-Identifier: Apache-2.0
 * Printing to standard error without blocking; see print.h.
 */
#include "process/print.h"

#include "base/utf8.h"
#include "process/fd.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LINE_BYTES_MAX = 1200 }; /* below PIPE_BUF, so a pipe takes a line whole or not at all */

/*
 * Writes to a pipe or a terminal. Setting O_NONBLOCK would make the writes of the program fail, and
 * those of its shell, because they share the open file. So this opens the file once more.
 */
static ssize_t
write_to_stream(const char *line, size_t length)
{
    fd_begin();
    int fd = fd_adopt(open("/proc/self/fd/2", O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC));
    fd_end();
    if (fd >= 0) {
        ssize_t written = write(fd, line, length);
        int errnum = errno;
        fd_close(fd);
        errno = errnum;
        return written;
    }

    /* The file may belong to another user, or /proc may be missing. After a poll, the write blocks
     * only if another writer takes the last free space in between. */
    if (poll(&(struct pollfd){.fd = STDERR_FILENO, .events = POLLOUT}, 1, 0) == 1)
        return write(STDERR_FILENO, line, length);
    errno = EAGAIN;
    return -1;
}

/* Returns like write(), with EAGAIN instead of blocking. */
static ssize_t
write_line(const char *line, size_t length)
{
    struct stat status;
    if (fstat(STDERR_FILENO, &status) < 0)
        return -1;

    if (S_ISSOCK(status.st_mode))
        return send(STDERR_FILENO, line, length, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (S_ISFIFO(status.st_mode) || isatty(STDERR_FILENO))
        return write_to_stream(line, length);
    return write(STDERR_FILENO, line, length);
}

/* Discards a signal that a failed write has raised. The thread must have blocked it. */
static void
discard_signal(int number)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, number);
    (void)sigtimedwait(&set, NULL, &(struct timespec){0});
}

bool
print_without_blocking(const char *message)
{
    /* The message may quote other clients, which must not forge a line. */
    char line[LINE_BYTES_MAX];
    int printed = snprintf(line, sizeof line, "shmbus: %.*s", LINE_BYTES_MAX - 16, message);
    size_t length = utf8_replace_controls(line, (size_t)printed, '?');
    line[length++] = '\n';

    /* A pipe without a reader or a file at its size limit would kill the program, and a terminal
     * may stop one that runs in the background. */
    sigset_t signals, old_mask;
    sigemptyset(&signals);
    sigaddset(&signals, SIGPIPE);
    sigaddset(&signals, SIGXFSZ);
    sigaddset(&signals, SIGTTOU);
    pthread_sigmask(SIG_BLOCK, &signals, &old_mask);

    int errnum = write_line(line, length) < 0 ? errno : 0;
    if (errnum == EPIPE)
        discard_signal(SIGPIPE);
    else if (errnum == EFBIG)
        discard_signal(SIGXFSZ);

    pthread_sigmask(SIG_SETMASK, &old_mask, NULL);
    return errnum != EAGAIN;
}
