/* SPDX-License-Identifier: Apache-2.0
 * The options and arguments that select the records for `export` and `replay`.
 */
#ifndef BUSCTL_RECORDING_SELECTION_H
#define BUSCTL_RECORDING_SELECTION_H

#include "busctl/cli/opt.h"
#include "busctl/records/consume.h"

enum { OPT_FROM = OPT_LONG, OPT_TO, OPT_UNCOMMITTED, OPT_AFTER_SELECTION };

/* clang-format off */
#define SELECTION_OPTIONS                                                                          \
    {OPT_FROM, "from", "TIME",                                                                     \
        "only records from this time on, such as 14:00, -1h or 2026-08-01T14:00:00Z; default: "    \
        "the oldest record", OPT_NOTHING},                                                         \
    {OPT_TO, "to", "TIME", "only records before this time; default: the current end", OPT_NOTHING},\
    {'o', "offset", "START|FROM:TO",                                                               \
        "the range in the syntax of 'consume -o', instead of --from and --to", OPT_NOTHING},       \
    {'p', "partition", "LIST", "only these partitions, as in 0,2-5; default: all", OPT_NOTHING},   \
    {OPT_UNCOMMITTED, "uncommitted", NULL,                                                         \
        "include the records of aborted and open transactions", OPT_NOTHING}
/* clang-format on */

/** Starts zeroed. The strings are borrowed, and NULL if the option is absent. */
struct selection {
    const char *from_text, *to_text, *range_text;
    const char *partitions;
    bool is_uncommitted;
    struct range_spec range;
    struct consume_topics topics; /* the owner calls consume_topics_fini() */
};

/** Stores one of the SELECTION_OPTIONS, which opts_next() has returned. */
void selection_parse_option(struct selection *selection, const struct opts *opts, int key);

/** Sets `range` and `topics` after the last option. Reports errors and returns an exit code. */
int selection_finish(struct selection *selection, struct opts *opts);

#endif
