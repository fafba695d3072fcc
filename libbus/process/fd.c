/* SPDX-License-Identifier: Apache-2.0
 * The set of adopted descriptors, and the placeholders for descriptors 0 to 2.
 */
#include "process/fd.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <poll.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/vfs.h>
#include <unistd.h>

enum {
    STANDARD_FDS = 3,
    TRACKED_FDS = 1 << 20, /* the kernel's default limit; a child keeps higher descriptors */
};

/* The mutex protects all of these. It is a leaf lock. */
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static uint64_t adopted[TRACKED_FDS / 64]; /* a bitmap */
static int adopted_end;                    /* one past the highest descriptor ever adopted */
static bool is_placeholder[STANDARD_FDS];
static int saved_cancel_state; /* of the thread that holds the mutex */

static uint64_t
bit_of(int fd)
{
    return UINT64_C(1) << (fd % 64);
}

/* A thread that was cancelled with the mutex held would block every later fork() in the program. */
static void
lock_fds(void)
{
    pthread_mutex_lock(&mutex);
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &saved_cancel_state);
}

static void
unlock_fds(void)
{
    int state = saved_cancel_state;
    pthread_mutex_unlock(&mutex);
    pthread_setcancelstate(state, &state);
}

static void
close_in_child(void)
{
    int saved_errno = errno;
    for (int fd = 0; fd < adopted_end; fd++) {
        if (adopted[fd / 64] & bit_of(fd)) {
            adopted[fd / 64] &= ~bit_of(fd);
            close(fd);
        }
    }
    errno = saved_errno;
    unlock_fds();
}

__attribute__((constructor)) static void
register_fork_handlers(void)
{
    pthread_atfork(lock_fds, unlock_fds, close_in_child);
}

static bool
standard_fds_are_open(void)
{
    struct pollfd polled[STANDARD_FDS] = {{.fd = 0}, {.fd = 1}, {.fd = 2}};
    return poll(polled, STANDARD_FDS, 0) >= 0 &&
           !((polled[0].revents | polled[1].revents | polled[2].revents) & POLLNVAL);
}

/*
 * Moving a descriptor after it was created is not enough: another thread could write to it in
 * between. Reading or writing an O_PATH descriptor fails with EBADF, as if it were closed.
 */
void
fd_begin(void)
{
    lock_fds();
    if (standard_fds_are_open())
        return;

    int fd;
    while ((fd = open("/", O_PATH | O_CLOEXEC)) >= 0 && fd < STANDARD_FDS)
        is_placeholder[fd] = true;
    if (fd >= 0)
        close(fd);
}

int
fd_adopt(int fd)
{
    /* The program may have closed a standard descriptor after fd_begin(). */
    if (fd >= 0 && fd < STANDARD_FDS) {
        int low = fd;
        fd = fcntl(low, F_DUPFD_CLOEXEC, STANDARD_FDS);
        close(low);
        if (fd < 0)
            errno = EMFILE;
    }

    if (fd < 0 || fd >= TRACKED_FDS)
        return fd;
    adopted[fd / 64] |= bit_of(fd);
    if (fd >= adopted_end)
        adopted_end = fd + 1;
    return fd;
}

void
fd_end(void)
{
    int saved_errno = errno;
    for (int fd = 0; fd < STANDARD_FDS; fd++) {
        /* The program may have replaced the placeholder with dup2(). */
        int flags = is_placeholder[fd] ? fcntl(fd, F_GETFL) : -1;
        if (flags >= 0 && (flags & O_PATH))
            close(fd);
        is_placeholder[fd] = false;
    }

    unlock_fds();
    errno = saved_errno;
}

int
fd_eventfd(void)
{
    fd_begin();
    int fd = fd_adopt(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK));
    fd_end();
    return fd;
}

void
fd_close(int fd)
{
    if (fd < 0)
        return;
    lock_fds();
    if (fd < adopted_end)
        adopted[fd / 64] &= ~bit_of(fd);
    close(fd);
    unlock_fds();
}

/* The kernel allocates the lowest free number, so all descriptors below `fd` were in use. */
bool
fd_is_scarce(int fd)
{
    struct rlimit limit;
    struct statfs system;
    if (getrlimit(RLIMIT_NOFILE, &limit) < 0 || (rlim_t)fd < limit.rlim_cur / 2)
        return false;

    /* On overlayfs, a mapping refers to the underlying file. Without the descriptor, its flock
     * would end, and busd would take a deleted segment for unused and truncate it. */
    return fstatfs(fd, &system) == 0 && system.f_type != OVERLAYFS_SUPER_MAGIC;
}

void
fd_reserve_standard(void)
{
    for (int fd = 0; fd < STANDARD_FDS; fd++) {
        /* open() returns the lowest free descriptor, which is `fd`. */
        if (fcntl(fd, F_GETFD) < 0 &&
            open("/dev/null", fd == STDIN_FILENO ? O_WRONLY : O_RDONLY) < 0)
            (void)open("/", O_PATH);
    }
}
