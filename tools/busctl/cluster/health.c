/* SPDX-License-Identifier: Apache-2.0
 * `health`: a monitoring plug-in. The exit code and the first line of the output give the result,
 * whatever happens to busd.
 */
#include "busctl/cluster/health.h"

#include "base/programs.h"
#include "busctl/cli/command.h"
#include "busctl/output/text.h"

#include <bus/cluster.h>
#include <stdlib.h>
#include <string.h>

/** The exit codes of the Monitoring Plugins Development Guidelines. */
enum state { STATE_OK, STATE_WARNING, STATE_CRITICAL, STATE_UNKNOWN };

enum { SUMMARY_BYTES = 4096, ALL_CLASSES = -1 };

struct arguments {
    int64_t timeout_s;
    int selected_class; /* an enum bus_problem_class, or ALL_CLASSES */
    bool acknowledges;
};

static const char *const names[] = {"ok", "warning", "critical", "unknown"};
static const char *const titles[] = {"OK", "WARNING", "CRITICAL", "UNKNOWN"};

static const struct opt_def options[] = {
    {'a', "acknowledge", NULL, "first end the reports of past losses, on all brokers", 0},
    {'c', "class", "CLASS", "show only the problems of one class: bus, application or loss", 0},
    {'t', "timeout", "SECONDS", "wait this long for each response of busd (default 4)", 0},
    {0},
};

static const char *const examples[] = {
    "$0 health",
    "$0 health --class bus",
    "$0 health --acknowledge",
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

const char *
health_class_text(enum bus_problem_class problem_class)
{
    static const char *const texts[] = {"bus", "application", "loss"};
    return texts[problem_class];
}

static bool
is_selected(const struct bus_problem *problem, int selected_class)
{
    return selected_class == ALL_CLASSES || (int)problem->problem_class == selected_class;
}

static void
put_problem(struct out *out, const struct bus_problem *problem)
{
    out_object(out, NULL);
    out_text(out, "severity", names[state_of(problem)]);
    out_text(out, "check", problem->check);
    out_text(out, "class", health_class_text(problem->problem_class));
    out_text(out, "message", problem->message);
    out_text(out, "hint", problem->hint);
    out_end(out);
}

static void
put_problems(struct out *out, const struct bus_health *health, int selected_class)
{
    struct bus_problem problem;
    out_list(out, "problems");
    for (size_t i = 0; health && bus_health_get(health, i, &problem) == 0; i++)
        if (is_selected(&problem, selected_class))
            put_problem(out, &problem);
    out_end(out);
}

/**
 * Prints each problem with its hint. It omits a message that equals `summary`, if that is given.
 */
static void
print_problems(const struct bus_health *health, int selected_class, const char *summary)
{
    struct bus_problem problem;
    for (size_t i = 0; health && bus_health_get(health, i, &problem) == 0; i++) {
        if (!is_selected(&problem, selected_class))
            continue;

        if (!summary || strcmp(summary, problem.message) != 0)
            print_line("\n", names[state_of(&problem)], problem.message);
        print_line("  ", "hint", problem.hint);
        if (problem.problem_class == BUS_PROBLEM_LOSS)
            print_line("  ", "past loss", "'" BUSCTL " health --acknowledge' ends this report");
    }
}

void
health_put_problems(struct out *out, const struct bus_health *health)
{
    put_problems(out, health, ALL_CLASSES);
}

void
health_print_problems(const struct bus_health *health)
{
    print_problems(health, ALL_CLASSES, NULL);
}

/** Prints the result and returns its exit code. `health` is NULL if busd has not responded. */
static int
conclude(struct ctl *ctl, enum state state, const char *summary, const struct bus_health *health,
    int selected_class)
{
    bool is_partial = health && bus_health_is_partial(health);

    if (!ctl->json) {
        print_line("SHMBUS ", titles[state], summary);
        print_problems(health, selected_class, summary);
        if (is_partial)
            print_line("\n", "note",
                "some topics or checks are hidden from this user; a member of the group "
                "shmbus-monitor sees all");
    } else {
        out_object(ctl->out, NULL);
        out_text(ctl->out, "status", names[state]);
        out_text(ctl->out, "summary", summary);
        out_boolean(ctl->out, "is_partial", is_partial);
        put_problems(ctl->out, health, selected_class);
        out_end(ctl->out);
    }
    return (int)state;
}

static int
conclude_from_health(struct ctl *ctl, const struct bus_health *health, int selected_class)
{
    struct bus_problem problem, worst = {0};
    size_t count = 0;
    for (size_t i = 0; bus_health_get(health, i, &problem) == 0; i++)
        if (is_selected(&problem, selected_class) && count++ == 0)
            worst = problem;

    if (count == 0)
        return conclude(ctl, STATE_OK,
            bus_health_is_partial(health) ? "no problems that this user may see" : "no problems",
            health, selected_class);

    char summary[SUMMARY_BYTES];
    if (count > 1)
        snprintf(summary, sizeof summary, "%s (1 of %zu problems)", worst.message, count);
    return conclude(
        ctl, state_of(&worst), count > 1 ? summary : worst.message, health, selected_class);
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
    return conclude(ctl, is_timeout(rc) || is_down ? STATE_CRITICAL : STATE_UNKNOWN, summary, NULL,
        ALL_CLASSES);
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

/**
 * Acknowledges the past losses on every broker that is up, since each keeps its own reports. A
 * broker that is down still has its reports when it returns.
 */
static int
acknowledge_losses(struct bus *bus)
{
    struct bus_cluster *cluster = NULL;
    struct bus_cluster_state state;
    struct bus_broker_state broker;
    int rc = bus_cluster_fetch(bus, &cluster);
    if (rc < 0)
        return rc;

    bus_cluster_summary(cluster, &state);
    rc = bus_health_acknowledge(bus, state.node_id);
    for (size_t i = 0; rc == 0 && bus_cluster_get(cluster, i, &broker) == 0; i++)
        if (broker.id != state.node_id && broker.is_reachable && !broker.is_fenced)
            rc = bus_health_acknowledge(bus, broker.id);
    bus_cluster_free(&cluster);
    return rc;
}

static int
check(struct ctl *ctl, const struct arguments *arguments)
{
    struct bus *bus = NULL;
    struct bus_health *health = NULL;
    int rc = health_connect(ctl, arguments->timeout_s, &bus);
    if (rc == 0 && arguments->acknowledges)
        rc = acknowledge_losses(bus);
    if (rc == 0)
        rc = bus_health_fetch(bus, &health);

    int code = rc < 0 ? conclude_from_error(ctl, rc)
                      : conclude_from_health(ctl, health, arguments->selected_class);
    bus_health_free(&health);
    bus_close(&bus);
    return code;
}

/* Reports a usage error as UNKNOWN, because the exit code CTL_USAGE means CRITICAL to a monitor. */
static int
conclude_invalid(struct ctl *ctl)
{
    return conclude(ctl, STATE_UNKNOWN, "invalid command line", NULL, ALL_CLASSES);
}

static int
parse_class(struct ctl *ctl, const char *text, int *selected_class)
{
    for (int i = BUS_PROBLEM_BUS; i <= BUS_PROBLEM_LOSS; i++) {
        if (strcmp(text, health_class_text((enum bus_problem_class)i)) == 0) {
            *selected_class = i;
            return CTL_OK;
        }
    }
    return ctl_fail(ctl, "invalid class '%s': expected bus, application or loss", text);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct arguments arguments = {.timeout_s = HEALTH_TIMEOUT_S, .selected_class = ALL_CLASSES};
    int key, code = CTL_OK;
    opts->on_invalid = conclude_invalid;
    while (code == CTL_OK && (key = opts_next(opts)) != OPTS_END) {
        if (key == 'a')
            arguments.acknowledges = true;
        else if (key == 'c')
            code = parse_class(ctl, opts->value, &arguments.selected_class);
        else
            code =
                opts_quantity(opts, "timeout", "s", 1, HEALTH_TIMEOUT_S_MAX, &arguments.timeout_s);
    }

    if (code == CTL_OK)
        code = opts_expect(opts, 0, 0, "");
    return code == CTL_OK ? check(ctl, &arguments) : conclude_invalid(ctl);
}

const struct command command_health = {
    .name = "health",
    .arguments = "",
    .text = "Check busd for problems, with the exit codes of a monitoring plug-in.",
    .options = options,
    .examples = examples,
    .run = run,
};
