/* SPDX-License-Identifier: Apache-2.0
 * Writes whole records to standard output. stdio alone cannot: it writes whenever its buffer is
 * full, and discards that buffer on EINTR or EAGAIN.
 *
 * `stdout` is replaced by a stream that appends to `output.buffer`, and `output.ends` lists where
 * the records in that buffer end. A record is first buffered, then written (the kernel has it), and
 * then delivered (it has left the pipe or socket). The first error ends all output.
 */
#include "busctl/output/stdout.h"

#include "base/array.h"
#include "base/backoff.h"
#include "base/buf.h"
#include "base/clock.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    BUFFER_BYTES = 64 * 1024,
    STOP_WAIT_MS = 1000,
    /* No event says that a pipe has become empty, so it is checked at growing intervals. */
    CHECK_NS_MIN = 10000,
    CHECK_NS_MAX = 200000000,
};

static struct {
    FILE *original;
    bool (*is_stopping)(void);
    mode_t mode;
    bool can_block; /* a pipe, socket or terminal */
    bool is_in_record;
    int error;
    int64_t stop_ms; /* when to stop waiting for the reader, or 0 */
    struct buf buffer;
    /* Positions in the output, in bytes. */
    uint64_t buffer_start, written, delivered;
    uint64_t *ends; /* of the records in the buffer */
    size_t end_count, end_capacity;
    size_t next; /* index of the first unwritten record */
} output;

static const int stop_signals[] = {SIGINT, SIGTERM};

enum { STOP_SIGNAL_COUNT = sizeof stop_signals / sizeof *stop_signals };

struct saved_signals {
    sigset_t mask;
    struct sigaction actions[STOP_SIGNAL_COUNT];
};

/* Shared with a signal handler on the writing thread, so relaxed accesses suffice. */
static _Atomic int deferred_signal;
static _Atomic int64_t force_ms; /* from when a further signal ends the process, or 0 */

static void
fail(int errnum)
{
    if (output.error == 0)
        output.error = errnum == ECONNRESET ? EPIPE : errnum;
}

/** Returns the events that have occurred, or 0. `timeout_ns` is less than a second. */
static int
poll_output(short events, int64_t timeout_ns)
{
    struct pollfd fd = {.fd = STDOUT_FILENO, .events = events};
    return ppoll(&fd, 1, &(struct timespec){.tv_nsec = timeout_ns}, NULL) > 0 ? fd.revents : 0;
}

/** Removes a partly written record from the end of a file, as on a full disk. */
static void
truncate_partial_record(uint64_t bytes)
{
    struct stat status;
    /* Truncate only if the file ends where this process has written. Any further bytes belong to
     * another writer, or to the file's earlier content. */
    if (bytes == 0 || fstat(STDOUT_FILENO, &status) < 0 || !S_ISREG(status.st_mode) ||
        lseek(STDOUT_FILENO, 0, SEEK_CUR) != status.st_size ||
        ftruncate(STDOUT_FILENO, status.st_size - (off_t)bytes) < 0)
        return;

    lseek(STDOUT_FILENO, 0, SEEK_END);
    output.written -= bytes;
}

/**
 * Records a request to stop. Returns true if the first one was at least STOP_WAIT_MS ago. A
 * repetition before then does not count, because timeout(1) sends its signal twice.
 */
static bool
record_stop_request(void)
{
    int64_t now_ms = clock_mono_ms();
    if (atomic_load_explicit(&force_ms, memory_order_relaxed) == 0)
        atomic_store_explicit(&force_ms, now_ms + STOP_WAIT_MS, memory_order_relaxed);
    return now_ms >= atomic_load_explicit(&force_ms, memory_order_relaxed);
}

static void
on_stop_signal(int number)
{
    atomic_store_explicit(&deferred_signal, number, memory_order_relaxed);
    if (record_stop_request()) {
        signal(number, SIG_DFL);
        raise(number);
    }
}

/** Makes signals wait for resume_signals(), except a repeated request to stop. */
static void
defer_signals(struct saved_signals *saved)
{
    if (output.is_stopping())
        (void)record_stop_request();

    /* Job control only pauses the process, and so cannot split a record. */
    sigset_t blocked;
    sigfillset(&blocked);
    sigdelset(&blocked, SIGTSTP);
    sigdelset(&blocked, SIGTTOU);

    /* A write to a stalled reader may never finish, and the user must still be able to end the
     * process. So the stop signals are not blocked but go to on_stop_signal(), unless they were
     * ignored before. */
    const struct sigaction action = {.sa_handler = on_stop_signal};
    for (int i = 0; output.can_block && i < STOP_SIGNAL_COUNT; i++) {
        sigaction(stop_signals[i], &action, &saved->actions[i]);
        if (saved->actions[i].sa_handler != SIG_IGN)
            sigdelset(&blocked, stop_signals[i]);
    }

    pthread_sigmask(SIG_BLOCK, &blocked, &saved->mask);
}

static void
resume_signals(const struct saved_signals *saved)
{
    for (int i = 0; output.can_block && i < STOP_SIGNAL_COUNT; i++)
        sigaction(stop_signals[i], &saved->actions[i], NULL);
    pthread_sigmask(SIG_SETMASK, &saved->mask, NULL);

    int number = atomic_exchange_explicit(&deferred_signal, 0, memory_order_relaxed);
    if (number != 0)
        kill(getpid(), number);
}

/** Writes one record, or as many as fit in one write(). */
static void
write_records(void)
{
    /* A pipe that polls as writable takes PIPE_BUF bytes without blocking. Only a single larger
     * record exceeds that limit. */
    uint64_t max = output.can_block ? PIPE_BUF : BUFFER_BYTES;
    uint64_t whole = output.written, end = output.ends[output.next];
    for (size_t i = output.next; i < output.end_count && output.ends[i] - whole <= max; i++)
        end = output.ends[i];

    /* A write of up to PIPE_BUF bytes to a pipe is atomic: not even SIGKILL splits it. A signal
     * during any other write could leave half a record, so signals are deferred. */
    bool is_atomic = S_ISFIFO(output.mode) && end - whole <= PIPE_BUF;
    struct saved_signals saved;
    if (!is_atomic)
        defer_signals(&saved);

    while (output.written < end && output.error == 0) {
        const uint8_t *bytes = output.buffer.data + (output.written - output.buffer_start);
        ssize_t n = write(STDOUT_FILENO, bytes, (size_t)(end - output.written));
        /* The inherited descriptor may be non-blocking, so wait and finish the record. A result of
         * 0 sets no errno, and retrying it could loop for ever. */
        if (n > 0)
            output.written += (uint64_t)n;
        else if (n < 0 && (errno == EAGAIN || errno == EINTR))
            poll_output(POLLOUT, CHECK_NS_MAX);
        else
            fail(n < 0 ? errno : EIO);
    }

    /* After an error, the output may end within a record. */
    while (output.next < output.end_count && output.ends[output.next] <= output.written)
        whole = output.ends[output.next++];
    truncate_partial_record(output.written - whole);
    if (!is_atomic)
        resume_signals(&saved);
}

/** Empties the buffer once all records are written. It keeps an incomplete line. */
static void
drop_written(void)
{
    if (output.next < output.end_count)
        return;

    size_t bytes = (size_t)(output.written - output.buffer_start);
    output.buffer.length -= bytes;
    if (output.buffer.length > 0)
        memmove(output.buffer.data, output.buffer.data + bytes, output.buffer.length);
    output.buffer_start = output.written;
    output.next = output.end_count = 0;
}

uint64_t
stdout_delivered(void)
{
    /* Other writers, and the overhead of a socket, can only make the result too low. */
    int unread = 0;
    if (S_ISFIFO(output.mode))
        ioctl(STDOUT_FILENO, FIONREAD, &unread);
    if (S_ISSOCK(output.mode)) {
        ioctl(STDOUT_FILENO, TIOCOUTQ, &unread);
        /* A reader that closes a socket discards the unread bytes, which raises an error here. The
         * queue is then empty, but its bytes must not count as delivered. */
        if (output.error == EPIPE || (poll_output(0, 0) & POLLERR))
            return output.delivered;
    }

    if (output.delivered + (uint64_t)unread < output.written)
        output.delivered = output.written - (uint64_t)unread;
    return output.delivered;
}

bool
stdout_is_closed(void)
{
    if (poll_output(0, 0) & (POLLERR | POLLHUP)) {
        (void)stdout_delivered();
        fail(EPIPE);
    }
    return output.error != 0;
}

static bool
is_reached(enum stdout_goal goal)
{
    if (output.end_count > 0)
        return goal == STDOUT_HAS_ROOM && output.buffer.length < BUFFER_BYTES &&
               output.end_count < BUFFER_BYTES;
    return goal != STDOUT_DELIVERED || stdout_delivered() == output.written;
}

bool
stdout_wait(enum stdout_goal goal, int timeout_ms)
{
    int64_t start_ms = -1, pause_ns = 0;
    while (output.error == 0 && !is_reached(goal)) {
        bool must_write = output.end_count > 0;
        if (must_write && (!output.can_block || poll_output(POLLOUT, 0))) {
            write_records();
            drop_written();
            continue;
        }

        /* The reader must take some bytes first. */
        int64_t now_ms = clock_mono_ms();
        if (start_ms < 0)
            start_ms = now_ms;
        if (timeout_ms >= 0 && now_ms - start_ms >= timeout_ms)
            return false;

        /* Once the command is stopping, a stalled reader may delay it only for STOP_WAIT_MS. */
        if (output.stop_ms == 0 && output.is_stopping())
            output.stop_ms = now_ms + STOP_WAIT_MS;

        /* If all is written, the poll is only a pause, which ends early if the reader closes the
         * output. That is no failure if the reader has taken everything first. */
        pause_ns = backoff_next(pause_ns, CHECK_NS_MIN, CHECK_NS_MAX);
        if (output.stop_ms != 0 && now_ms >= output.stop_ms)
            fail(ECANCELED);
        else if (must_write)
            poll_output(POLLOUT, CHECK_NS_MAX);
        else if (poll_output(0, pause_ns) && !is_reached(goal))
            fail(EPIPE);
    }
    return output.error == 0;
}

/** Ends a record after the first `length` bytes of the buffer, and returns that position. */
static uint64_t
mark_end(size_t length)
{
    if (output.error == 0 && !ARRAY_RESERVE(output.ends, output.end_capacity, output.end_count + 1))
        fail(ENOMEM);
    if (output.error != 0)
        return UINT64_MAX;
    return output.ends[output.end_count++] = output.buffer_start + length;
}

/** Implements cookie_write_function_t. */
static ssize_t
on_print(void *cookie, const char *bytes, size_t size)
{
    (void)cookie;
    size_t before = output.buffer.length;
    if (output.error == 0)
        buf_put(&output.buffer, bytes, size);
    if (buf_failed(&output.buffer))
        fail(ENOMEM);

    /* Outside an explicit record, each complete line is a record, and is written at once. */
    if (!output.is_in_record) {
        for (size_t i = 0; i < size; i++)
            if (bytes[i] == '\n')
                mark_end(before + i + 1);
        stdout_wait(STDOUT_WRITTEN, -1);
    }
    return output.error == 0 ? (ssize_t)size : 0;
}

void
stdout_begin_record(void)
{
    flockfile(stdout);
    output.is_in_record = true;
}

uint64_t
stdout_end_record(void)
{
    fflush_unlocked(stdout);
    output.is_in_record = false;
    funlockfile(stdout);
    return mark_end(output.buffer.length);
}

bool
stdout_flush(void)
{
    fflush(stdout);
    if (output.buffer.length > 0)
        mark_end(output.buffer.length);
    return stdout_wait(STDOUT_WRITTEN, -1);
}

int
stdout_error(void)
{
    return output.error;
}

FILE *
stdout_original(void)
{
    return output.original ? output.original : stdout;
}

bool
stdout_init(bool (*is_stopping)(void))
{
    FILE *stream = fopencookie(NULL, "w", (cookie_io_functions_t){.write = on_print});
    if (!stream)
        return false;

    struct stat status;
    /* A read-only descriptor never becomes writable; write() reports the error. */
    if (fstat(STDOUT_FILENO, &status) == 0 &&
        (fcntl(STDOUT_FILENO, F_GETFL) & O_ACCMODE) != O_RDONLY)
        output.mode = status.st_mode;
    output.can_block = S_ISFIFO(output.mode) || S_ISSOCK(output.mode) || isatty(STDOUT_FILENO);

    output.is_stopping = is_stopping;
    output.original = stdout;
    stdout = stream;
    return true;
}
