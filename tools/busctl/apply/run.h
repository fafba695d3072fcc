/* SPDX-License-Identifier: Apache-2.0
 * One run of `apply`: its options, the section that it has reached, and its messages.
 */
#ifndef BUSCTL_APPLY_RUN_H
#define BUSCTL_APPLY_RUN_H

#include "busctl/apply/definition.h"
#include "busctl/cli/context.h"

struct definition_files;

struct apply_run {
    struct ctl *ctl;
    bool is_dry;        /* --dry-run */
    bool forces;        /* --force */
    bool only_compares; /* a dry run in which each difference is an error */

    const struct definition_files *files; /* all of this run; borrowed */
    const char *path;                     /* of the current file; borrowed */
    const struct definition *definition;  /* the current one; borrowed */
    const struct section *topic_section;  /* of its foreign topic, or NULL; borrowed */
    bool has_set_rights;                  /* for that, a topic was created or its lists changed */
    bool only_revokes;                    /* for that, no user may get a new right */

    bool has_failed;    /* an error was reported, so the bus does not match the files */
    bool has_lost_busd; /* further requests would only wait for their timeouts */
    bool logged_replicas; /* see apply_get_replicas() */
};

/**
 * Returns the replicas of the current definition, or 0 if it names none. A sandbox checks the files
 * of a cluster with its single broker, so there the result is at most 1, with a note.
 */
int32_t apply_get_replicas(struct apply_run *run);

/** Reports a negative `rc` with the current error text, as an error in `line` of the file. */
void apply_report_error(struct apply_run *run, unsigned line, int rc);

/** Prints the change `text` of a topic of the current definition. */
void apply_report_change(struct apply_run *run, const char *topic, const char *text);

/** Warns of each user and group in the current definition's roles that is unknown. Blocks. */
void apply_warn_of_unknown_names(const struct apply_run *run);

#endif
