/* SPDX-License-Identifier: Apache-2.0
 * `lock`: runs a command while it holds a lock. A supervisor kills the command before the lease
 * ends, even if this process is stopped or dead by then.
 */
#include "base/clock.h"
#include "base/math.h"
#include "busctl/cli/command.h"
#include "busctl/records/handler.h"
#include "busctl/records/supervisor.h"

#include <bus/lock.h>
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

enum { OPT_TTL = OPT_LONG, OPT_WAIT, OPT_CONFLICT_EXIT_CODE };

enum {
    TTL_MS_MAX = 1800000, /* as for session.timeout.ms */
    CHECK_MS = 100,
    MARGIN_MS_MAX = 1000,
    RELEASE_MS = 2000,
};

/* The exit statuses that a shell would have. */
enum { STATUS_NOT_EXECUTABLE = 126, STATUS_NOT_FOUND = 127, STATUS_SIGNAL_BASE = 128 };

struct holder {
    struct bus_config *config; /* owned */
    int64_t wait_ms;           /* -1: no limit */
    int64_t conflict_status;   /* the exit status if the lock has another holder */
    const char *name;
    char **command; /* NULL-terminated */
    struct bus_lock *lock;
    int margin_ms;        /* the last part of the lease, which is left for killing the command */
    bool was_interrupted; /* the command has died of SIGINT */
};

static const struct opt_def options[] = {
    {OPT_TTL, "ttl", "DURATION", "how long a silent holder keeps the lock; default: 10s",
        OPT_NOTHING},
    {OPT_WAIT, "wait", "DURATION", "fail if the lock is not free by then; default: no limit",
        OPT_NOTHING},
    {OPT_CONFLICT_EXIT_CODE, "conflict-exit-code", "NUMBER",
        "the exit status if the lock is not free in time; default: 1", OPT_NOTHING},
    {'X', "set", "NAME=VALUE", "set a client setting; may be repeated", OPT_CLIENT_SETTING},
    {0},
};

static const char *const examples[] = {
    "$0 lock planner -- ./planner",
    "$0 lock --wait 0 backup -- sh -c 'echo \"token $BUS_LOCK_TOKEN\"'",
    NULL,
};

static int
parse_ttl(struct opts *opts, struct bus_config *config)
{
    int64_t ttl_ms;
    int code = opts_duration(opts, "--ttl", 1, TTL_MS_MAX, &ttl_ms);
    if (code != CTL_OK)
        return code;

    char text[24];
    snprintf(text, sizeof text, "%lld", (long long)ttl_ms);
    return opts_config(opts, config, "session.timeout.ms", text);
}

static int
parse(struct opts *opts, struct holder *holder)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;) {
        if (key == OPT_TTL)
            code = parse_ttl(opts, holder->config);
        else if (key == OPT_WAIT)
            code = opts_duration(opts, "--wait", 0, INT32_MAX, &holder->wait_ms);
        else if (key == OPT_CONFLICT_EXIT_CODE)
            code = opts_number(opts, "--conflict-exit-code", 0, 255, &holder->conflict_status);
        else
            code = opts_config_pair(opts, holder->config);
    }
    if (code == CTL_OK)
        code = opts_expect(opts, 2, -1, "lock name or command");
    if (code != CTL_OK)
        return code;

    holder->name = opts_arguments(opts)[0];
    holder->command = opts_arguments(opts) + 1;
    return CTL_OK;
}

/** Returns the time until which the command may run. */
static int64_t
command_deadline_ms(const struct holder *holder)
{
    /* The clock comes first, so that a stop between the two calls cannot prolong the lease. */
    int64_t now_ms = clock_mono_ms();
    return now_ms + bus_lock_remaining_ms(holder->lock) - holder->margin_ms;
}

/**
 * Returns a descriptor for the signals that are meant for the command, which can then shut down
 * under the lock. Returns -1 if there is none; a signal then kills this process and the command.
 */
static int
catch_signals(void)
{
    static const int passed_on[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
    sigset_t set;
    sigemptyset(&set);
    for (size_t i = 0; i < sizeof passed_on / sizeof passed_on[0]; i++)
        sigaddset(&set, passed_on[i]);

    int fd = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    if (fd >= 0)
        pthread_sigmask(SIG_BLOCK, &set, NULL);
    return fd;
}

/** Returns the next signal to pass on, or 0. */
static int
take_signal(int signals)
{
    struct signalfd_siginfo info;
    if (signals < 0 || read(signals, &info, sizeof info) != (ssize_t)sizeof info)
        return 0;

    /* The terminal has sent the signal of a key such as Ctrl-C to the command too. */
    bool is_from_key = info.ssi_code == SI_KERNEL && info.ssi_signo != SIGHUP;
    return is_from_key ? 0 : (int)info.ssi_signo;
}

/** Keeps the supervisor's deadline up to date until the command and its descendants have ended. */
static void
await_end(const struct holder *holder, const struct supervisor *supervisor)
{
    int signals = catch_signals();
    struct pollfd fds[] = {{supervisor->control, POLLIN, 0}, {signals, POLLIN, 0}};
    while (poll(fds, 2, CHECK_MS) <= 0 || !fds[0].revents)
        (void)supervisor_update(supervisor, command_deadline_ms(holder), take_signal(signals));

    if (signals >= 0)
        close(signals);
}

static struct supervisor_result
run_command(struct holder *holder)
{
    char token[24];
    snprintf(token, sizeof token, "%lld", (long long)bus_lock_token(holder->lock));
    const struct supervised_command command = {.argv = holder->command,
        .input = STDIN_FILENO,
        .output = STDOUT_FILENO,
        .lock_token = token};

    struct supervisor supervisor;
    holder->margin_ms = min_i32(bus_lock_remaining_ms(holder->lock) / 10, MARGIN_MS_MAX);
    if (supervisor_start(&supervisor, &command, command_deadline_ms(holder)) < 0)
        return (struct supervisor_result){COMMAND_NOT_STARTED, errno};

    await_end(holder, &supervisor);
    return supervisor_finish(&supervisor);
}

static int
run_and_release(const struct ctl *ctl, struct holder *holder)
{
    struct supervisor_result result = run_command(holder);
    int rc = bus_lock_release(&holder->lock, RELEASE_MS);
    const char *program = holder->command[0];

    if (result.kind == COMMAND_NOT_STARTED) {
        ctl_fail_bus(ctl, supervisor_check_result(program, result), NULL);
        return result.value == ENOENT ? STATUS_NOT_FOUND : STATUS_NOT_EXECUTABLE;
    }
    if (result.kind == COMMAND_CANCELLED && rc < 0)
        return ctl_fail(ctl, "%s was killed: %s", program, bus_error());
    if (result.kind == COMMAND_CANCELLED)
        return ctl_fail(ctl,
            "%s was killed: lock %s was lost, because it could not be renewed in time: check that "
            "busd is reachable and responds, or raise --ttl",
            program, holder->name);

    if (result.kind == COMMAND_OUTLIVED)
        ctl_note(ctl,
            "processes that %s had started were killed, because they still ran %d seconds after "
            "its end: make it wait for them, or start the program with exec",
            program, DESCENDANT_GRACE_MS / 1000);

    int status = result.value;
    holder->was_interrupted = WIFSIGNALED(status) && WTERMSIG(status) == SIGINT;
    return WIFSIGNALED(status) ? STATUS_SIGNAL_BASE + WTERMSIG(status) : WEXITSTATUS(status);
}

static int
acquire_and_run(struct ctl *ctl, struct holder *holder)
{
    struct bus *bus;
    handler_name_client(holder->command, holder->config);
    int code = ctl_connect_with(ctl, holder->config, &bus);
    if (code != CTL_OK)
        return code;
    bus_on_log(bus, ctl_print_warning, ctl);

    int rc = bus_lock_acquire(bus, holder->name, NULL, (int)holder->wait_ms, &holder->lock);
    if (rc >= 0)
        code = run_and_release(ctl, holder);

    /* With the status 0, another holder is no failure, and cron would mail any message. */
    bool is_conflict = rc == -BUS_ERR_TIMED_OUT;
    if (rc < 0 && !(is_conflict && holder->conflict_status == 0))
        code = ctl_fail(ctl, "%s", bus_error());
    if (is_conflict)
        code = (int)holder->conflict_status;

    bus_close(&bus);
    return code;
}

/** After Ctrl-C, a shell ends its script or loop only if its child has died of the signal. */
static void
raise_interrupt(void)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGINT);
    pthread_sigmask(SIG_UNBLOCK, &set, NULL);
    raise(SIGINT);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct holder holder = {
        .config = bus_config_new(), .wait_ms = -1, .conflict_status = CTL_FAILED};
    if (!holder.config)
        return ctl_no_memory(ctl);

    int code = parse(opts, &holder);
    if (code == CTL_OK)
        code = acquire_and_run(ctl, &holder);
    bus_config_free(&holder.config);

    if (holder.was_interrupted)
        raise_interrupt();
    return code;
}

const struct command command_lock = {
    .name = "lock",
    .arguments = "NAME -- COMMAND [ARGUMENT]...",
    .text = "Wait for a lock, and run a command while holding it.",
    .options = options,
    .examples = examples,
    .others = OPT_FILE,
    .run = run,
};
