/* SPDX-License-Identifier: Apache-2.0
 * Internal to the health checks: one run of them, and the checks of each subject. A new subject is
 * a file health_SUBJECT.c, a prototype here, and a call in health_check().
 *
 * Thread: event loop.
 */
#ifndef API_STATUS_HEALTH_SURVEY_H
#define API_STATUS_HEALTH_SURVEY_H

#include "api/status/health.h"
#include "api/status/viewer.h"
#include "metadata/image.h"

struct quorum_status;

enum health_check_id {
#define X(ID, ...) CHECK_##ID,
#include "api/status/health.def"
#undef X
    HEALTH_CHECKS
};

/** Whether it is safe to stop the next broker while a check fails. */
enum health_stop_rule { STOP_SAFE, STOP_UNSAFE_IF_CRITICAL, STOP_UNSAFE };

enum {
    HEALTH_MESSAGE_BYTES = 2048, /* enough for the names of the subjects and an error text */
    SUBJECTS_NAMED_MAX = 3,      /* partitions or brokers that a message names */
    SUBJECT_BYTES = 320,         /* of each */
};

/** The partitions, brokers or groups that have one kind of problem. Empty when zeroed. */
struct subjects {
    int count;
    char names[SUBJECTS_NAMED_MAX * (SUBJECT_BYTES + 2) + 32];
};

/** One run of the checks. */
struct survey {
    const struct api *api;
    const struct metadata_image *image;
    /* NULL for a single broker, and if the viewer may not describe the cluster. */
    const struct quorum_status *quorum;
    struct viewer viewer;
    struct arena *arena;
    struct health_report *report;
    bool is_out_of_memory;
    struct subjects blocked[2]; /* partitions that lack space: on the disk, and in shared memory */
};

/**
 * Returns a broker (borrowed) whose problems this one reports, or else NULL. Those of a broker
 * without roles harm no other, so they are left to its own health.
 */
const struct node_info *survey_find_node(const struct survey *s, int32_t id);

/** Counts a partition or a broker, and names it if it is among the first. */
void subjects_add(struct subjects *subjects, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/** Returns "a, b, c and 4 more". Call it once, after the last subjects_add(). */
const char *subjects_text(struct subjects *subjects);

/** Returns a warning of a check, with all but its message. */
struct health_problem health_warning(enum health_check_id check);

/** Returns a critical problem of a check of the bus, with all but its message. */
struct health_problem health_critical(enum health_check_id check);

/**
 * Adds a finding; `kind` lacks only the message. If its check has found something already, the two
 * become one problem.
 */
void survey_add_problem(struct survey *s, struct health_problem kind, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/** Adds the problem "WHAT: SUBJECTS", unless there are no subjects. */
void survey_add_subjects(
    struct survey *s, struct subjects *subjects, const char *what, struct health_problem kind);

/**
 * If the brokers in `full` are receiving new replicas that the viewer may see, begins the hint of
 * `kind` with those moves and how to cancel them. Only moves into shared memory count, or unless
 * `in_memory`, those onto a disk.
 */
void health_name_moves(struct survey *s, struct health_problem *kind, const int32_t *full,
    int32_t full_count, bool in_memory);

/** Calls health_name_moves() for the brokers that have `fault`, if that is a lack of space. */
void health_name_moves_of_fault(
    struct survey *s, struct health_problem *kind, enum broker_fault fault);

/* ---- the checks ------------------------------------------------------------------------------ */

/** Checks the quorum and the other brokers. Requires s->quorum. */
void health_check_cluster(struct survey *s);

/** Checks this broker's listeners, and the addresses of the others. */
void health_check_addresses(struct survey *s);

/** Checks that the settings and ACLs which the viewer may see are in effect. */
void health_check_settings(struct survey *s);

/** Checks that the wall clocks of the brokers agree. Requires s->quorum. */
void health_check_clocks(struct survey *s);

/** Checks the partitions that the viewer may see, and their logs. Fills s->blocked. */
void health_check_partitions(struct survey *s);

/** Checks that those partitions commit, and that their leaders can be reached from this host. */
void health_check_progress(struct survey *s);

/** Checks that this broker's groups end their rebalances, advance, and keep up with retention. */
void health_check_groups(struct survey *s);

/** Checks the links of shmbus-forward whose groups this broker coordinates. */
void health_check_links(struct survey *s);

/**
 * Records the losses of all groups and links of which this broker has a copy, also those with
 * another coordinator. They then stay acknowledged if this broker takes over.
 */
void health_record_group_losses(struct api *api);

/** Records where the local logs of queues start, so that no earlier loss is reported again. */
void health_record_queue_starts(struct api *api);

/** Checks the share-partitions that this broker leads. */
void health_check_queues(struct survey *s);

/** Checks the transactions that this broker coordinates, and those in the partitions it leads. */
void health_check_transactions(struct survey *s);

/** Checks that this broker could load the groups and transactional ids that it coordinates. */
void health_check_unusable(struct survey *s);

/** Checks this broker's space, files and limits. Requires s->blocked. */
void health_check_resources(struct survey *s);

#endif
