/* SPDX-License-Identifier: Apache-2.0
 * `health`: a monitoring plug-in. The exit code and the first line of the output give the result,
 * whatever happens to busd.
 */
#include "busctl/cluster/health.h"

#include "busctl/cli/command.h"
#include "busctl/output/text.h"

#include <stdlib.h>
#include <string.h>

/** The exit codes of the Monitoring Plugins Development Guidelines. */
enum state { STATE_OK, STATE_WARNING, STATE_CRITICAL, STATE_UNKNOWN };

enum { SUMMARY_BYTES = 4096 };

static const char *const names[] = {"ok", "warning", "critical", "unknown"};
static const char *const titles[] = {"OK", "WARNING", "CRITICAL", "UNKNOWN"};

static const struct opt_def options[] = {
    {'t', "timeout", "SECONDS", "wait this long for each response of busd (default 4)", 0},
    {0},
};

static const char *const examples[] = {
    "$0 health",
    "$0 health --timeout 30 --json",
    NULL,
};

/** Prints a line. Messages contain paths, and a monitor takes what follows a '|' for metrics. */
static void
print_line(const char *prefix, const char *title, const char *text)
{
    char *visible = text_visible(text, strlen(text));
    printf("%s%s: ", prefix, title);
    for (const char *c = visible ? visible : "out of memory"; *c; c++)
        putchar(*c == '|' ? '?' : *c);
    putchar('\n');
    free(visible);
}

static enum state
state_of(const struct bus_problem *problem)
{
    return problem->is_critical ? STATE_CRITICAL : STATE_WARNING;
}

static void
put_problem(struct out *out, const struct bus_problem *problem)
{
    out_object(out, NULL);
    out_text(out, "severity", names[state_of(problem)]);
    out_text(out, "check", problem->check);
    out_text(out, "message", problem->message);
    out_text(out, "hint", problem->hint);
    out_end(out);
}

void
health_put_problems(struct out *out, const struct bus_health *health)
{
    struct bus_problem problem;
    out_list(out, "problems");
    for (size_t i = 0; health && bus_health_get(health, i, &problem) == 0; i++)
        put_problem(out, &problem);
    out_end(out);
}

void
health_print_problems(const struct bus_health *health)
{
    struct bus_problem problem;
    for (size_t i = 0; health && bus_health_get(health, i, &problem) == 0; i++) {
        print_line("\n", names[state_of(&problem)], problem.message);
        print_line("  ", "hint", problem.hint);
    }
}

/** Prints the result and returns its exit code. `health` is NULL if busd has not responded. */
static int
conclude(struct ctl *ctl, enum state state, const char *summary, const struct bus_health *health)
{
    if (!ctl->json) {
        print_line("SHMBUS ", titles[state], summary);
        health_print_problems(health);
    } else {
        out_object(ctl->out, NULL);
        out_text(ctl->out, "status", names[state]);
        out_text(ctl->out, "summary", summary);
        health_put_problems(ctl->out, health);
        out_end(ctl->out);
    }
    return (int)state;
}

static int
conclude_from_health(struct ctl *ctl, const struct bus_health *health)
{
    struct bus_problem worst;
    if (bus_health_get(health, 0, &worst) < 0)
        return conclude(ctl, STATE_OK,
            bus_health_is_partial(health)
                ? "no problems in this user's topics; other checks need Describe on the cluster"
                : "no problems",
            health);
    char summary[SUMMARY_BYTES];
    size_t count = bus_health_count(health);
    if (count > 1)
        snprintf(summary, sizeof summary, "%s (1 of %zu problems)", worst.message, count);
    return conclude(ctl, state_of(&worst), count > 1 ? summary : worst.message, health);
}

static bool
is_timeout(int rc)
{
    return rc == -BUS_ERR_TIMED_OUT || rc == -BUS_ERR_REQUEST_TIMED_OUT;
}

const char *
health_hint(int rc)
{
    return is_timeout(rc) ? ": check whether busd is stopped, or waits for its disk" : "";
}

/** A busd that is down or hangs is critical. Other errors say nothing about its health. */
static int
conclude_from_error(struct ctl *ctl, int rc)
{
    char summary[SUMMARY_BYTES];
    bool is_down = rc == -BUS_ERR_DAEMON_UNAVAILABLE || rc == -BUS_ERR_NETWORK_EXCEPTION;
    snprintf(summary, sizeof summary, "%s%s", bus_error(), health_hint(rc));
    return conclude(ctl, is_timeout(rc) || is_down ? STATE_CRITICAL : STATE_UNKNOWN, summary, NULL);
}

int
health_connect(const struct ctl *ctl, int64_t timeout_s, struct bus **bus)
{
    struct bus_config *config = bus_config_new();
    if (!config)
        return -BUS_ERR_NO_MEMORY;
    char timeout_ms[24];
    snprintf(timeout_ms, sizeof timeout_ms, "%lld", (long long)timeout_s * 1000);
    int rc = bus_config_set(config, "request.timeout.ms", timeout_ms);
    if (rc == 0)
        rc = bus_config_set(config, "socket.connection.setup.timeout.ms", timeout_ms);
    if (rc == 0)
        rc = ctl_open_bus(ctl, config, bus);
    bus_config_free(&config);
    return rc;
}

static int
check(struct ctl *ctl, int64_t timeout_s)
{
    struct bus *bus = NULL;
    struct bus_health *health = NULL;
    int rc = health_connect(ctl, timeout_s, &bus);
    if (rc == 0)
        rc = bus_health_fetch(bus, &health);
    int code = rc < 0 ? conclude_from_error(ctl, rc) : conclude_from_health(ctl, health);
    bus_health_free(&health);
    bus_close(&bus);
    return code;
}

/* A monitor would take CTL_USAGE for a critical problem. */
static int
conclude_invalid(struct ctl *ctl)
{
    return conclude(ctl, STATE_UNKNOWN, "invalid command line", NULL);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    int64_t timeout_s = HEALTH_TIMEOUT_S;
    int code = CTL_OK;
    opts->on_invalid = conclude_invalid;
    while (code == CTL_OK && opts_next(opts) != OPTS_END)
        code = opts_quantity(opts, "timeout", "s", 1, HEALTH_TIMEOUT_S_MAX, &timeout_s);
    if (code == CTL_OK)
        code = opts_expect(opts, 0, 0, "");
    return code == CTL_OK ? check(ctl, timeout_s) : conclude_invalid(ctl);
}

const struct command command_health = {
    .name = "health",
    .arguments = "",
    .text = "Check busd for problems, with the exit codes of a monitoring plug-in.",
    .options = options,
    .examples = examples,
    .run = run,
};
