/* SPDX-License-Identifier: Apache-2.0
 * Runs a command for a record; see handler.h.
 */
#include "busctl/records/handler.h"

#include "base/err.h"
#include "base/math.h"
#include "busctl/cli/context.h"
#include "busctl/cli/interrupt.h"
#include "busctl/records/supervisor.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum { SHELL_NOT_EXECUTABLE = 126, SHELL_NOT_FOUND = 127 };
enum { OUTPUT_CHECK_MS = 10 }; /* a fast command writes some megabytes in that time */

#define OUTPUT_UNLIMITED SIZE_MAX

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

/** Returns for how long the command may continue. An error is a time in the past. */
static int
remaining_ms(struct bus_consumer *worker, const struct bus_record *record)
{
    if (worker)
        return bus_record_lock_ms(worker, record);
    return interrupted() ? -1 : LEASE_UNLIMITED;
}

static bool
is_larger(int fd, size_t bytes)
{
    struct stat status;
    return bytes != OUTPUT_UNLIMITED && fstat(fd, &status) == 0 && (size_t)status.st_size > bytes;
}

/**
 * Waits for the command to end, and meanwhile keeps its lease at the remaining time of the record's
 * lock. If this process is stopped, that time runs out, and the supervisor kills the command.
 * Returns earlier if the file `output` exceeds `output_max` bytes.
 */
static void
await_end(const struct supervisor *supervisor, struct bus_consumer *worker,
    const struct bus_record *record, int output, size_t output_max)
{
    struct pollfd fd = {.fd = supervisor->control, .events = POLLIN};
    int interval_ms_max = output_max == OUTPUT_UNLIMITED ? INT_MAX : OUTPUT_CHECK_MS;

    for (int wait_ms = 1; poll(&fd, 1, wait_ms) <= 0 && !is_larger(output, output_max);) {
        int lock_ms = remaining_ms(worker, record);
        (void)supervisor_set_lease(supervisor, lock_ms);
        wait_ms = lock_ms < 0 ? -1 : min_i32(supervisor_renewal_ms(lock_ms), interval_ms_max);
    }
}

static int
run_command(const struct supervised_command *command, struct bus_consumer *worker,
    const struct bus_record *record, size_t output_max)
{
    struct supervisor_result result = {COMMAND_CANCELLED, 0};
    int lock_ms = remaining_ms(worker, record);
    if (lock_ms >= 0) {
        struct supervisor supervisor;
        int rc = supervisor_start(&supervisor, command, supervisor_deadline_ms(lock_ms));
        if (rc < 0)
            return rc;
        await_end(&supervisor, worker, record, command->output, output_max);
        result = supervisor_finish(&supervisor);
    }

    const char *name = worker ? command->argv[0] : "the command";
    if (is_larger(command->output, output_max))
        return err_set(BUS_ERR_MESSAGE_TOO_LARGE, "the output of %s exceeds the limit of %zu bytes",
            name, output_max);

    /* A command without a worker is run by a shell, which has its own statuses for a program that
     * it cannot find or execute. */
    int status = result.kind == COMMAND_ENDED ? WEXITSTATUS(result.value) : 0;
    if (!worker && (status == SHELL_NOT_FOUND || status == SHELL_NOT_EXECUTABLE))
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "the shell cannot run the command: check its name");
    return supervisor_check_result(name, result);
}

static int
run_with_input(char **command, struct bus_consumer *worker, const struct bus_record *record,
    int output, size_t output_max)
{
    int input = memfd_create("record", MFD_CLOEXEC);
    if (input < 0)
        return err_sys(errno, "memfd_create");
    int rc = fill_input(input, record);
    if (rc == 0)
        rc = run_command(&(struct supervised_command){command, input, output, NULL, NULL}, worker,
            record, output_max);
    close(input);
    return rc;
}

int
handler_run(
    char **command, struct bus_consumer *worker, const struct bus_record *record, int output)
{
    return run_with_input(command, worker, record, output, OUTPUT_UNLIMITED);
}

static int
map_output(const char *name, int fd, size_t bytes_max, struct handler_output *output)
{
    off_t end = min_i64(lseek(fd, 0, SEEK_END), (int64_t)bytes_max);

    /* A descendant may outlive the command, and go on writing. It gets the same limit. */
    if (ftruncate(fd, (off_t)bytes_max) == 0)
        (void)fcntl(fd, F_ADD_SEALS, F_SEAL_GROW);

    const void *bytes = "";
    if (end > 0)
        bytes = mmap(NULL, (size_t)end, PROT_READ, MAP_PRIVATE, fd, 0);
    if (end < 0 || bytes == MAP_FAILED)
        return err_sys(errno, "cannot read the output of %s", name);

    *output = (struct handler_output){bytes, (uint32_t)end};
    return 0;
}

/* The input and the output are files in memory, because with pipes each process could block while
 * it waits for the other. The kernel cannot limit the output for us while the command runs: a seal
 * would also stop one that truncates it with >/dev/stdout, and RLIMIT_FSIZE applies to all files.
 */
int
handler_capture(char **command, struct bus_consumer *worker, const struct bus_record *record,
    size_t bytes_max, struct handler_output *output)
{
    int fd = memfd_create("output", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0)
        return err_sys(errno, "memfd_create");

    bytes_max = min_size(bytes_max, INT32_MAX);
    int rc = run_with_input(command, worker, record, fd, bytes_max);
    if (rc == 0)
        rc = map_output(command[0], fd, bytes_max, output);
    close(fd);
    return rc;
}

void
handler_output_fini(struct handler_output *output)
{
    if (output->size > 0)
        munmap((void *)output->bytes, output->size);
}

static const char *
base_name(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash ? slash + 1 : path;
}

void
handler_name_client(char **command, struct bus_config *config)
{
    if (!*command || *bus_config_get(config, "client.id"))
        return;

    /* Other users see the name, and an argument may be a secret. So only a file's name is added. */
    char **script = command + 1;
    struct stat status;
    while (*script && (stat(*script, &status) < 0 || !S_ISREG(status.st_mode)))
        script++;

    char name[2 * (NAME_MAX + 1)];
    snprintf(name, sizeof name, "%s%s%s", base_name(*command), *script ? " " : "",
        *script ? base_name(*script) : "");
    (void)bus_config_set(config, "client.id", name); /* if it is too long, the default stays */
}
