/* SPDX-License-Identifier: Apache-2.0
 * The problems that this broker knows of, each with a hint. `busctl health`, `busctl status`
 * and the HTTP server all show this list. No other broker is asked, so it needs no quorum.
 *
 * Thread: event loop.
 */
#ifndef API_STATUS_HEALTH_H
#define API_STATUS_HEALTH_H

#include <stdbool.h>
#include <stddef.h>

struct api;
struct arena;
struct session;

/** The values are the exit codes of a monitoring plug-in, and are sent to clients. */
enum health_severity {
    HEALTH_OK = 0,
    HEALTH_WARNING = 1,  /* everything still works, but needs attention */
    HEALTH_CRITICAL = 2, /* some requests fail, or are about to */
};

/** What a problem is about, and how it ends. The values are those of enum bus_problem_class. */
enum health_class {
    HEALTH_BUS = 0,         /* ends with its cause */
    HEALTH_APPLICATION = 1, /* ends with its cause */
    HEALTH_LOSS = 2,        /* ends when it is acknowledged, or when its time is up */
};

struct health_problem {
    enum health_severity severity;
    enum health_class problem_class;
    bool is_unsafe_to_stop; /* the operator should not stop the next broker now */
    const char *check;      /* a stable name, such as "disk_space" */
    const char *message;    /* what is wrong, in one line without a final period */
    const char *hint;       /* what the operator should do, in the same form */
};

/** Each check reports at most one problem, for all its partitions or brokers. */
struct health_report {
    enum health_severity severity;   /* the highest of the problems */
    struct health_problem *problems; /* the most severe first */
    size_t count;
    bool is_partial; /* it covers only topics, because the user may not describe the cluster */
    bool has_queries; /* it has started queries, with whose results a later report may find more */
};

/**
 * Lists the problems that `session` may see, or all of them if it is NULL. The report lives in
 * `arena`. Returns 0 or NO_MEMORY. Blocks: for statfs(). It opens only the log of a partition
 * with unread records that a group has left without an owner.
 */
int health_check(
    struct api *api, struct session *session, struct arena *arena, struct health_report *report);

/** Returns the problem that a check has found, or NULL. */
const struct health_problem *health_find_problem(
    const struct health_report *report, const char *check);

/** Returns "bus", "application" or "loss". */
const char *health_class_name(enum health_class problem_class);

/** Returns "ok", "warning" or "critical". */
const char *health_severity_name(enum health_severity severity);

/**
 * Returns NULL if this broker can serve clients, and otherwise a static line that says why not and
 * names no resource. Problems of other brokers and of single partitions do not count.
 */
const char *health_why_not_ready(struct api *api);

#endif
