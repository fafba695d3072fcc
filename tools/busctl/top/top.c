/* SPDX-License-Identifier: Apache-2.0
 * `top`: option parsing and sampling.
 */
#include "busctl/top/top.h"

#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/cli/number.h"
#include "text/units.h"

#include <float.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* An unresponsive busd must not block keyboard input for long. */
#define REQUEST_TIMEOUT_TEXT "3000"
#define RECONNECT_MAX_TEXT "100"

static const double delay_min_s = 0.1, delay_max_s = 3600;

static const struct opt_def options[] = {
    {'d', "delay", "SECONDS", "refresh interval, 0.1 to 3600, or as in 500ms; default: 1",
        OPT_NOTHING},
    {'s', "sort", "name|records|bytes|size|partitions|lag",
        "sort by name, or descending by records/s, bytes/s, size, partitions or lag; default: "
        "records, and with -b name",
        OPT_NOTHING},
    {'r', "reverse", NULL, "reverse the sort order", OPT_NOTHING},
    {'b', "batch", NULL, "print frames one after another; no terminal is needed", OPT_NOTHING},
    {'n', "count", "COUNT", "with -b, exit after COUNT frames", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 top",
    "$0 top -d 0.5 -s name",
    "$0 top -b -n 1",
    "$0 top -b -n 60 --json >minute.json",
    NULL,
};

static const char *const sorts[] = {
    [TOP_BY_NAME] = "name",
    [TOP_BY_RECORDS_PER_S] = "records",
    [TOP_BY_BYTES_PER_S] = "bytes",
    [TOP_BY_BYTES] = "size",
    [TOP_BY_PARTITIONS] = "partitions",
    [TOP_BY_LAG] = "lag",
};

static int
parse_sort(const struct opts *opts, struct top *top)
{
    for (size_t i = 0; i < sizeof sorts / sizeof sorts[0]; i++)
        if (strcmp(opts->value, sorts[i]) == 0) {
            top->sort = (enum top_sort)i;
            top->has_sort = true;
            return CTL_OK;
        }
    return ctl_usage(opts->ctl,
        "invalid --sort '%s': expected name, records, bytes, size, partitions or lag", opts->value);
}

/** Parses seconds, which may have a fraction, or a duration such as 500ms. */
static int
parse_delay(const struct opts *opts, struct top *top)
{
    int64_t ms;
    if (decimal_parse(opts->value, 0, DBL_MAX, &top->delay_s) < 0)
        top->delay_s = units_parse(opts->value, "ms", &ms) ? (double)ms / 1000 : 0;
    if (top->delay_s < delay_min_s || top->delay_s > delay_max_s)
        return ctl_usage(opts->ctl,
            "invalid --delay '%s': expected 0.1 to 3600 seconds, as in 0.5, 500ms or 1m",
            opts->value);
    return CTL_OK;
}

static int
parse_option(struct opts *opts, struct top *top, int key)
{
    switch (key) {
    case 'd':
        return parse_delay(opts, top);
    case 's':
        return parse_sort(opts, top);
    case 'r':
        top->reversed = true;
        return CTL_OK;
    case 'n':
        return opts_number(opts, "--count", 1, INT64_MAX, &top->count);
    default:
        top->batch = true;
        return CTL_OK;
    }
}

static int
parse(struct opts *opts, struct top *top)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;)
        code = parse_option(opts, top, key);
    if (code == CTL_OK)
        code = opts_expect(opts, 0, 0, "");
    if (code != CTL_OK || top->batch)
        return code;

    /* A window may not have room for all topics, so the busiest come first. */
    if (!top->has_sort)
        top->sort = TOP_BY_RECORDS_PER_S;

    if (opts->ctl->json)
        return ctl_usage(opts->ctl, "--json requires batch mode (-b)");
    if (top->count > 0)
        return ctl_usage(opts->ctl, "--count requires batch mode (-b)");
    if (!isatty(STDIN_FILENO) || !isatty(STDOUT_FILENO))
        return ctl_usage(
            opts->ctl, "standard input or output is not a terminal: use -b for batch mode");
    return CTL_OK;
}

void
top_update(struct top *top)
{
    struct top_sample *sample = NULL;
    /* Requests would block while disconnected. libbus reconnects in the background. */
    if (bus_connected(top->bus)) {
        sample = top_sample_take(top->bus);
        snprintf(top->error, sizeof top->error, "%s", sample ? "" : bus_error());
    } else {
        snprintf(top->error, sizeof top->error, "busd is unavailable; reconnecting");
    }
    if (!sample)
        return;

    top_sample_free(&top->before);
    top->before = top->now;
    top->now = sample;
}

/** Frees the samples. */
static void
top_fini(struct top *top)
{
    top_sample_free(&top->now);
    top_sample_free(&top->before);
}

static int
connect_with_short_timeout(struct ctl *ctl, struct bus **bus)
{
    struct bus_config *config = bus_config_new();
    if (!config)
        return ctl_no_memory(ctl);
    bus_config_set(config, "request.timeout.ms", REQUEST_TIMEOUT_TEXT);
    bus_config_set(config, "reconnect.backoff.max.ms", RECONNECT_MAX_TEXT);
    int code = ctl_connect_with(ctl, config, bus);
    if (code == CTL_OK) /* a message would garble the screen, which shows an outage itself */
        bus_on_log(*bus, NULL, NULL);
    bus_config_free(&config);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct top top = {.delay_s = 1, .count = -1};
    int code = parse(opts, &top);
    if (code == CTL_OK)
        code = connect_with_short_timeout(ctl, &top.bus);
    if (code == CTL_OK) {
        interrupt_catch(NULL);
        code = top.batch ? top_batch(ctl, &top) : top_interact(ctl, &top);
        interrupt_release();
        top_fini(&top);
        bus_close(&top.bus);
    }
    return code;
}

const struct command command_top = {
    .name = "top",
    .arguments = "",
    .text = "Monitor topic sizes, record rates and consumer lag.",
    .options = options,
    .examples = examples,
    .run = run,
};
