/* SPDX-License-Identifier: Apache-2.0
 * The pipes of a command that keeps running; see coprocess.h.
 */
#include "busctl/records/coprocess.h"

#include "base/check.h"
#include "base/err.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum { READ_END, WRITE_END, KEPT_QUEUE_BYTES_MAX = 1 << 20 };

/** Implements cookie_write_function_t. A failure stays in the buffer. */
static ssize_t
append_to_queue(void *queued, const char *bytes, size_t size)
{
    buf_put(queued, bytes, size);
    return (ssize_t)size;
}

static int
open_buffers(struct coprocess *process)
{
    process->json_stream =
        fopencookie(&process->queued, "w", (cookie_io_functions_t){.write = append_to_queue});
    if (!process->json_stream || !(process->json = out_json_open(process->json_stream)))
        return err_no_memory();
    return input_init(&process->output, -1, "\n", 1, NULL);
}

static void
close_if_open(int fd)
{
    if (fd >= 0)
        close(fd);
}

int
coprocess_start(struct coprocess *process, char **argv)
{
    *process = (struct coprocess){.name = argv[0], .input_fd = -1, .output.fd = -1};
    buf_init(&process->queued);
    int rc = open_buffers(process);
    if (rc < 0)
        return rc;

    /* Only busctl's end is non-blocking, because few programs expect that of their input. */
    int input[2] = {-1, -1}, output[2] = {-1, -1};
    if (pipe2(input, O_CLOEXEC) < 0 || pipe2(output, O_CLOEXEC) < 0 ||
        fcntl(input[WRITE_END], F_SETFL, O_NONBLOCK) < 0)
        rc = err_sys(errno, "cannot create the pipes for %s", argv[0]);
    process->input_fd = input[WRITE_END];
    process->output.fd = output[READ_END];

    const int other_ends[] = {input[WRITE_END], output[READ_END]};
    const struct supervised_command command = {
        argv, input[READ_END], output[WRITE_END], other_ends, NULL};
    if (rc == 0)
        rc = supervisor_start(&process->supervisor, &command, INT64_MAX);
    close_if_open(input[READ_END]);
    close_if_open(output[WRITE_END]);
    return rc;
}

/** Returns the number of bytes in a pipe, given either of its ends. */
static size_t
count_unread(int fd)
{
    int unread = 0;
    return ioctl(fd, FIONREAD, &unread) == 0 ? (size_t)unread : 0;
}

/* ---- the command's input --------------------------------------------------------------------- */

int
coprocess_queue(struct coprocess *process)
{
    out_flush(process->json);
    return process->json->failed || buf_failed(&process->queued) ? err_no_memory() : 0;
}

uint64_t
coprocess_queue_end(const struct coprocess *process)
{
    return process->queue_start + process->queued.length;
}

void
coprocess_write(struct coprocess *process)
{
    uint64_t end = coprocess_queue_end(process);
    if (process->input_fd < 0 || process->written == end)
        return;

    /* The caller's poll() reports a full pipe, and one that the command has closed. */
    const uint8_t *next = process->queued.data + (process->written - process->queue_start);
    ssize_t n = write(process->input_fd, next, (size_t)(end - process->written));
    if (n > 0)
        process->written += (uint64_t)n;
    if (process->written < end)
        return;

    process->queue_start = end;
    if (process->queued.capacity > KEPT_QUEUE_BYTES_MAX)
        buf_fini(&process->queued);
    else
        buf_clear(&process->queued);
}

uint64_t
coprocess_read_position(const struct coprocess *process)
{
    if (process->input_fd < 0)
        return process->last_read;
    return process->written - count_unread(process->input_fd);
}

void
coprocess_close_input(struct coprocess *process)
{
    process->last_read = coprocess_read_position(process);
    close_if_open(process->input_fd);
    process->input_fd = -1;
}

/* ---- the command's output -------------------------------------------------------------------- */

size_t
coprocess_unread_output(const struct coprocess *process)
{
    return count_unread(process->output.fd);
}

size_t
coprocess_partial_line_size(const struct coprocess *process)
{
    return process->output.used - process->output.at;
}

int
coprocess_read(struct coprocess *process)
{
    if (coprocess_partial_line_size(process) > (size_t)COPROCESS_LINE_MIB_MAX << 20)
        return err_set(BUS_ERR_MESSAGE_TOO_LARGE,
            "%s was killed, because it has written more than %d MiB without a newline",
            process->name, COPROCESS_LINE_MIB_MAX);
    return input_fill(&process->output);
}

/* ---- the end --------------------------------------------------------------------------------- */

struct supervisor_result
coprocess_finish(struct coprocess *process)
{
    struct supervisor_result result = supervisor_finish(&process->supervisor);
    coprocess_close_input(process);
    return result;
}

void
coprocess_fini(struct coprocess *process)
{
    MUST(process->supervisor.pid == 0);

    close_if_open(process->input_fd);
    close_if_open(process->output.fd);
    input_fini(&process->output);
    (void)out_close(&process->json); /* coprocess_queue() has reported any failure */
    if (process->json_stream)
        fclose(process->json_stream);
    buf_fini(&process->queued);
}
