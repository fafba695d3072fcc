/* SPDX-License-Identifier: Apache-2.0
 * The socket and the time limit of `apply --boot`; see boot.h.
 */
#include "busctl/apply/boot.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "busctl/sandbox/daemon.h"
#include "process/thread.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

/* The manual promises 30 s, which includes starting and ending the process. */
enum { TIME_LIMIT_MS = 29000, CHECK_INTERVAL_MS = 10 };

/* ---- the watchdog ---------------------------------------------------------------------------- */

/** The main thread may hold the lock of stderr, or be in the middle of a request. */
static _Noreturn void
give_up(const struct boot_watchdog *watchdog, const char *reason)
{
    dprintf(STDERR_FILENO,
        "%s: apply: %s, so some definitions may not be applied: run '%s apply'\n",
        watchdog->program, reason, watchdog->program);
    _exit(CTL_FAILED);
}

static void *
watch(void *argument)
{
    struct boot_watchdog *watchdog = argument;
    int64_t deadline_ms = clock_mono_ms() + TIME_LIMIT_MS;

    /* Relaxed: the flag publishes nothing, and pthread_join() orders what follows it. */
    while (!atomic_load_explicit(&watchdog->is_stopping, memory_order_relaxed)) {
        /* Acquire: pairs with the release in boot_watchdog_observe(). */
        const struct bus *bus = atomic_load_explicit(&watchdog->bus, memory_order_acquire);
        if (bus && !bus_connected(bus))
            give_up(watchdog, "lost the connection to busd");
        if (clock_mono_ms() >= deadline_ms)
            give_up(watchdog, "reached the time limit of --boot");
        (void)poll(NULL, 0, CHECK_INTERVAL_MS);
    }
    return NULL;
}

int
boot_watchdog_start(struct boot_watchdog *watchdog, const char *program)
{
    *watchdog = (struct boot_watchdog){.program = program};
    int error = thread_start(&watchdog->thread, THREAD_STACK_DEFAULT, watch, watchdog);
    return error == 0 ? 0 : err_sys(error, "cannot start a thread");
}

void
boot_watchdog_observe(struct boot_watchdog *watchdog, const struct bus *bus)
{
    /* Release: pairs with the acquire in watch(). */
    atomic_store_explicit(&watchdog->bus, bus, memory_order_release);
}

void
boot_watchdog_stop(struct boot_watchdog *watchdog)
{
    /* Relaxed: see watch(). */
    atomic_store_explicit(&watchdog->is_stopping, true, memory_order_relaxed);
    pthread_join(watchdog->thread, NULL);
}

/* ---- the socket ------------------------------------------------------------------------------ */

/** Starts `busd --system --check-config`, with `output` as its standard output. */
static int
start_config_check(int output, pid_t *pid)
{
    char program[PATH_MAX], system[] = "--system", check[] = "--check-config";
    int rc = sandbox_daemon_find(program);
    if (rc < 0)
        return rc;

    posix_spawn_file_actions_t actions;
    if (posix_spawn_file_actions_init(&actions) != 0)
        return err_no_memory();
    int error = posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO);
    if (error == 0)
        error = posix_spawn(
            pid, program, &actions, NULL, (char *[]){program, system, check, NULL}, environ);
    posix_spawn_file_actions_destroy(&actions);
    return error == 0 ? 0 : err_sys(error, "cannot run %s", program);
}

static int
read_socket_line(FILE *report, char path[PATH_MAX])
{
    static const char label[] = "socket: ";
    char line[PATH_MAX];

    while (fgets(line, sizeof line, report)) {
        if (strncmp(line, label, strlen(label)) != 0)
            continue;
        line[strcspn(line, "\n")] = '\0';
        snprintf(path, PATH_MAX, "%s", line + strlen(label));
        return 0;
    }
    return err_set(BUS_ERR_INVALID_CONFIG,
        "cannot find the socket of the service: see '" BUSD " --system --check-config'");
}

/* The file, several variables and a default can each decide the path, so busd is queried for it. */
int
boot_find_socket(char path[PATH_MAX])
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) < 0)
        return err_sys(errno, "cannot create a pipe");

    pid_t pid = 0;
    int rc = start_config_check(ends[1], &pid);
    close(ends[1]);

    FILE *report = fdopen(ends[0], "r");
    if (rc == 0)
        rc = report ? read_socket_line(report, path) : err_no_memory();

    /* The checks that follow the line are not needed, and may wait for a name server. */
    if (pid > 0) {
        kill(pid, SIGKILL);
        (void)waitpid(pid, NULL, 0);
    }

    if (report)
        fclose(report);
    else
        close(ends[0]);
    return rc;
}
