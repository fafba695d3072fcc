/* SPDX-License-Identifier: Apache-2.0
 * Parses the selection of records.
 */
#include "busctl/recording/selection.h"

#include "base/clock.h"

#include <string.h>

/* A smaller Unix time (before March 1973) is probably an offset that was meant for -o. */
#define EPOCH_S_MIN INT64_C(100000000)

void
selection_parse_option(struct selection *selection, const struct opts *opts, int key)
{
    if (key == OPT_FROM)
        selection->from_text = opts->value;
    else if (key == OPT_TO)
        selection->to_text = opts->value;
    else if (key == 'o')
        selection->range_text = opts->value;
    else if (key == 'p')
        selection->partitions = opts->value;
    else if (key == OPT_UNCOMMITTED)
        selection->is_uncommitted = true;
}

/** Parses --from or --to: beginning, end, or a time with or without '@'. */
static int
parse_point(const struct opts *opts, const char *option, const char *text, struct start_spec *start)
{
    size_t digits = strspn(text, "0123456789");
    if (start_parse(text, clock_wall_ms(), start) == 0 &&
        (start->kind == START_BEGINNING || start->kind == START_END))
        return CTL_OK;

    start->kind = START_TIME;
    if (time_parse(text + (text[0] == '@'), clock_wall_ms(), &start->value) < 0)
        return ctl_usage(opts->ctl, "%s: %s", option, bus_error());
    if (digits > 0 && !text[digits] && start->value < EPOCH_S_MIN * 1000)
        return ctl_usage(opts->ctl, "invalid %s '%s': expected a time; use -o FROM:TO for offsets",
            option, text);
    return CTL_OK;
}

static int
parse_range(const struct opts *opts, struct selection *selection)
{
    struct ctl *ctl = opts->ctl;
    struct range_spec *spec = &selection->range;
    bool by_time = selection->from_text || selection->to_text;
    if (selection->range_text && by_time)
        return ctl_usage(ctl, "-o cannot be combined with --from or --to");
    if (selection->range_text) {
        if (range_parse(selection->range_text, clock_wall_ms(), spec) < 0)
            return ctl_usage(ctl, "-o: %s", bus_error());
        return CTL_OK;
    }

    int code = CTL_OK;
    if (selection->from_text)
        code = parse_point(opts, "--from", selection->from_text, &spec->from);
    spec->has_end = selection->to_text != NULL;
    if (code == CTL_OK && selection->to_text)
        code = parse_point(opts, "--to", selection->to_text, &spec->to);
    if (code == CTL_OK && range_check_order(spec, selection->from_text, selection->to_text) < 0)
        code = ctl_usage(ctl, "%s", bus_error());
    return code;
}

int
selection_finish(struct selection *selection, struct opts *opts)
{
    if (consume_topics_init(&selection->topics, opts_arguments(opts), false) < 0)
        return ctl_usage(opts->ctl, "%s", bus_error());
    if (selection->partitions && selection->topics.pattern_count > 0)
        return ctl_usage(opts->ctl, "-p cannot be used with a pattern: name the topics");
    int code = parse_range(opts, selection);
    selection->range.isolation_level =
        selection->is_uncommitted ? "read_uncommitted" : "read_committed";
    return code;
}
