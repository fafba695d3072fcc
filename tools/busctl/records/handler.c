/* SPDX-License-Identifier: Apache-2.0
 * Runs a command for a record; see handler.h.
 */
#include "busctl/records/handler.h"

#include "base/err.h"
#include "busctl/cli/context.h"
#include "busctl/cli/interrupt.h"
#include "busctl/records/supervisor.h"

#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum { SHELL_NOT_EXECUTABLE = 126, SHELL_NOT_FOUND = 127 };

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

/**
 * Waits for the command to end, and meanwhile keeps its lease at the remaining time of the record's
 * lock. If this process is stopped, that time runs out, and the supervisor kills the command.
 */
static void
await_end(const struct supervisor *supervisor, struct bus_consumer *worker,
    const struct bus_record *record)
{
    struct pollfd fd = {.fd = supervisor->control, .events = POLLIN};
    for (int lock_ms = 0; poll(&fd, 1, lock_ms < 0 ? -1 : supervisor_renewal_ms(lock_ms)) <= 0;) {
        lock_ms = remaining_ms(worker, record);
        (void)supervisor_set_lease(supervisor, lock_ms);
    }
}

static int
run_command(const struct supervised_command *command, struct bus_consumer *worker,
    const struct bus_record *record)
{
    struct supervisor_result result = {COMMAND_CANCELLED, 0};
    int lock_ms = remaining_ms(worker, record);
    if (lock_ms >= 0) {
        struct supervisor supervisor;
        int rc = supervisor_start(&supervisor, command, supervisor_deadline_ms(lock_ms));
        if (rc < 0)
            return rc;
        await_end(&supervisor, worker, record);
        result = supervisor_finish(&supervisor);
    }

    /* A command without a worker is run by a shell, which has its own statuses for a program that
     * it cannot find or execute. */
    int status = result.kind == COMMAND_ENDED ? WEXITSTATUS(result.value) : 0;
    if (!worker && (status == SHELL_NOT_FOUND || status == SHELL_NOT_EXECUTABLE))
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "the shell cannot run the command: check its name");
    return supervisor_check_result(worker ? command->argv[0] : "the command", result);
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
        rc = run_command(
            &(struct supervised_command){command, input, output, NULL, NULL}, worker, record);
    close(input);
    return rc;
}

static int
map_output(const char *name, int fd, struct handler_output *output)
{
    off_t end = lseek(fd, 0, SEEK_END);
    if (end > INT32_MAX)
        return err_set(BUS_ERR_MESSAGE_TOO_LARGE, "the output of %s is larger than 2 GiB", name);

    const void *bytes = "";
    if (end > 0)
        bytes = mmap(NULL, (size_t)end, PROT_READ, MAP_PRIVATE, fd, 0);
    if (end < 0 || bytes == MAP_FAILED)
        return err_sys(errno, "cannot read the output of %s", name);

    *output = (struct handler_output){bytes, (uint32_t)end};
    return 0;
}

/* The input and the output are files in memory, because with pipes each process could block while
 * it waits for the other. */
int
handler_capture(char **command, struct bus_consumer *worker, const struct bus_record *record,
    struct handler_output *output)
{
    int fd = memfd_create("output", MFD_CLOEXEC);
    if (fd < 0)
        return err_sys(errno, "memfd_create");

    int rc = handler_run(command, worker, record, fd);
    if (rc == 0)
        rc = map_output(command[0], fd, output);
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
