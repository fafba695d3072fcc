/* SPDX-License-Identifier: Apache-2.0
 * `sandbox`: a temporary bus for a command or, with --hold, for the parent process.
 */
#include "base/err.h"
#include "busctl/cli/command.h"
#include "busctl/sandbox/supervisor.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

enum { OPT_HOLD = OPT_LONG, OPT_RESTART };

/* The exit statuses of a shell. */
enum { EXIT_CANNOT_RUN = 126, EXIT_NOT_FOUND = 127, EXIT_SIGNAL_BASE = 128 };

struct sandbox {
    struct opt_settings settings;
    bool holds, restarts;
    char **command; /* NULL-terminated; empty with --hold and --restart */
    pid_t parent;   /* of this process, when it started */
    struct sandbox_daemon daemon;
    sigset_t signals;     /* those that this process blocks and waits for */
    sigset_t old_mask;    /* the signal mask for the command */
    bool was_interrupted; /* SIGINT has killed the command */
};

static const struct opt_def options[] = {
    {'c', "config", "NAME=VALUE", "set a setting of busd; may be repeated", OPT_BUSD_SETTING},
    {OPT_HOLD, "hold", NULL,
        "run no command: print the addresses, and keep the bus until the standard input or the "
        "parent process ends",
        OPT_NOTHING},
    {OPT_RESTART, "restart", NULL, "within a sandbox: restart its busd", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 sandbox -- cargo test",
    "$0 sandbox -c num.partitions=4 -- ctest",
    "$0 sandbox -c listeners= -- python3 app.py",
    "$0 sandbox -- sh -c 'kcat -L -b $BUS_KAFKA_ADDRESS'",
    NULL,
};

static int
check_settings(const struct ctl *ctl, const struct opt_settings *settings)
{
    for (size_t i = 0; i < settings->count; i++) {
        const char *name = settings->items[i].name;
        if (strcmp(name, "data.dir") == 0 || strcmp(name, "socket.path") == 0)
            return ctl_usage(ctl, "cannot set %s, because the sandbox chooses it", name);
        if (strcmp(name, "listeners") == 0 && *settings->items[i].value)
            return ctl_usage(ctl, "cannot set listeners, because the sandbox chooses it; for none, "
                                  "use -c listeners=");
    }
    return CTL_OK;
}

static int
parse(struct ctl *ctl, struct opts *opts, struct sandbox *sandbox)
{
    /* The options after the command's name are its own, even without "--". */
    opts_init(opts, ctl, options, opts->argc, opts->argv, true);

    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == OPT_HOLD)
            sandbox->holds = true;
        else if (key == OPT_RESTART)
            sandbox->restarts = true;
        else
            code = opts_setting(opts, optarg, false, &sandbox->settings);
    }
    if (code != CTL_OK)
        return code;

    /* --restart creates no sandbox. It acts on a running one, which keeps its settings and which
     * --socket may name. */
    if (sandbox->restarts && (sandbox->holds || sandbox->settings.count > 0))
        return ctl_usage(ctl, "--restart cannot be combined with --hold or -c");
    if (!sandbox->restarts && ctl->socket)
        return ctl_usage(ctl, "cannot use --socket, because the sandbox chooses it");

    sandbox->command = opts_arguments(opts);
    if (sandbox->holds || sandbox->restarts)
        code = opts_expect(opts, 0, 0, "");
    else
        code = opts_expect(opts, 1, -1, "command");
    return code == CTL_OK ? check_settings(ctl, &sandbox->settings) : code;
}

static void
block_signals(struct sandbox *sandbox)
{
    static const int numbers[] = {SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

    sigemptyset(&sandbox->signals);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++)
        sigaddset(&sandbox->signals, numbers[i]);
    pthread_sigmask(SIG_BLOCK, &sandbox->signals, &sandbox->old_mask);
}

/* ---- with a command -------------------------------------------------------------------------- */

static _Noreturn void
exec_command(const struct ctl *ctl, const struct sandbox *sandbox)
{
    signal(SIGPIPE, SIG_DFL); /* busctl ignores both */
    signal(SIGXFSZ, SIG_DFL);
    pthread_sigmask(SIG_SETMASK, &sandbox->old_mask, NULL);

    /* Without a listener, the command must not inherit the address of another bus. */
    const char *address = sandbox->daemon.kafka_address;
    int rc = *address ? setenv("BUS_KAFKA_ADDRESS", address, 1) : unsetenv("BUS_KAFKA_ADDRESS");
    if (rc == 0 && setenv("BUS_SOCKET", sandbox->daemon.socket, 1) == 0)
        execvp(sandbox->command[0], sandbox->command);

    int error = errno;
    ctl_fail(ctl, "cannot run %s: %s", sandbox->command[0], strerror(error));
    _exit(error == ENOENT ? EXIT_NOT_FOUND : EXIT_CANNOT_RUN);
}

/**
 * A terminal sends Ctrl-C to the whole process group. The command must not get it a second time,
 * which would interrupt its own cleanup.
 */
static bool
has_reached_command(const siginfo_t *info, pid_t command)
{
    bool is_key = info->si_signo == SIGINT || info->si_signo == SIGQUIT;

    return is_key && info->si_code == SI_KERNEL && getpgid(command) == getpgrp();
}

/** Runs the command, and forwards signals to it. Returns its exit status, as a shell would. */
static int
run_command(const struct ctl *ctl, struct sandbox *sandbox)
{
    pid_t command = sandbox_fork_dependent();
    if (command < 0)
        return ctl_fail(ctl, "cannot run %s: %s", sandbox->command[0], strerror(errno));
    if (command == 0)
        exec_command(ctl, sandbox);

    int status;
    while (waitpid(command, &status, WNOHANG) != command) {
        siginfo_t info;
        int number = sigwaitinfo(&sandbox->signals, &info);
        if (number > 0 && number != SIGCHLD && !has_reached_command(&info, command))
            kill(command, number);
    }

    if (WIFEXITED(status))
        return WEXITSTATUS(status);
    sandbox->was_interrupted = WTERMSIG(status) == SIGINT;
    return EXIT_SIGNAL_BASE + WTERMSIG(status);
}

/* ---- --hold ---------------------------------------------------------------------------------- */

/** Returns when the standard input or the parent has ended, or after a signal. */
static void
await_release(const struct sandbox *sandbox, int signal_fd)
{
    struct pollfd fds[] = {{STDIN_FILENO, POLLIN, 0}, {signal_fd, POLLIN, 0}};

    /* The forked children of a killed test keep the input open, so watch the parent too. The kernel
     * also sends this signal if only the parent's thread ends, so it merely causes a check. */
    prctl(PR_SET_PDEATHSIG, (long)SIGCHLD);

    while (getppid() == sandbox->parent) {
        struct signalfd_siginfo info;
        char input[256];

        if (poll(fds, sizeof fds / sizeof fds[0], -1) < 0)
            continue;
        if (fds[0].revents && read(STDIN_FILENO, input, sizeof input) <= 0)
            return;
        if (read(signal_fd, &info, sizeof info) > 0 && info.ssi_signo != SIGCHLD)
            return;
    }
}

static int
hold(const struct ctl *ctl, const struct sandbox *sandbox)
{
    int signal_fd = signalfd(-1, &sandbox->signals, SFD_CLOEXEC | SFD_NONBLOCK);
    if (signal_fd < 0)
        return ctl_fail(ctl, "cannot create a signalfd: %s", strerror(errno));

    out_object(ctl->out, NULL);
    out_text(ctl->out, "socket", sandbox->daemon.socket);
    out_text(ctl->out, "kafka_address", sandbox->daemon.kafka_address);
    out_text(ctl->out, "log", sandbox->daemon.log);
    out_end(ctl->out);
    out_flush(ctl->out);

    int code = ctl_flush(ctl);
    if (code == CTL_OK)
        await_release(sandbox, signal_fd);
    close(signal_fd);
    return code;
}

/* ---- the entry point ------------------------------------------------------------------------- */

static int
run_with_bus(const struct ctl *ctl, struct sandbox *sandbox)
{
    struct sandbox_supervisor supervisor;
    int code;

    signal(SIGCHLD, SIG_DFL); /* if the parent ignored it, the children would leave no status */
    if (sandbox_daemon_prepare(&sandbox->daemon, &sandbox->settings) < 0)
        return ctl_fail(ctl, "%s", err_text());

    if (sandbox_supervisor_start(&supervisor, ctl, &sandbox->daemon) == 0) {
        block_signals(sandbox);
        code = sandbox->holds ? hold(ctl, sandbox) : run_command(ctl, sandbox);
        sandbox_supervisor_stop(&supervisor);
    } else {
        code = ctl_fail(ctl, "%s", err_text());
    }

    /* The supervisor has done this, unless it was killed. */
    if (sandbox_dir_remove(&sandbox->daemon.dir) < 0)
        ctl_note(ctl, "%s", err_text());
    return code;
}

static int
restart(const struct ctl *ctl)
{
    const char *socket = ctl->socket ? ctl->socket : getenv("BUS_SOCKET");

    if (!socket || !*socket)
        return ctl_usage(ctl, "--restart must run within a sandbox, or needs its --socket");
    if (sandbox_request_restart(socket) < 0)
        return ctl_fail(ctl, "cannot restart the bus: %s", err_text());
    return CTL_OK;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct sandbox sandbox = {.parent = getppid()};

    int code = parse(ctl, opts, &sandbox);
    if (code == CTL_OK)
        code = sandbox.restarts ? restart(ctl) : run_with_bus(ctl, &sandbox);
    opts_settings_fini(&sandbox.settings);

    /* After Ctrl-C, a shell ends its script or loop only if its child has died of the signal. */
    if (sandbox.was_interrupted) {
        raise(SIGINT);
        pthread_sigmask(SIG_SETMASK, &sandbox.old_mask, NULL);
    }
    return code;
}

const struct command command_sandbox = {
    .name = "sandbox",
    .arguments = "-- COMMAND [ARGUMENT]...",
    .text = "Run a test or an application with a temporary bus of its own.",
    .options = options,
    .examples = examples,
    .first = OPT_FILE,
    .others = OPT_FILE,
    .run = run,
};
