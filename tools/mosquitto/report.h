/* SPDX-License-Identifier: Apache-2.0
 * What the plug-in reports, in Mosquitto's log and in its status. Each subject has a notice, which
 * holds its latest line until Mosquitto's thread logs it. That bounds the memory and the rate.
 *
 * Thread: any, unless stated otherwise. No other lock is taken while the report's is held.
 */
#ifndef MOSQUITTO_REPORT_H
#define MOSQUITTO_REPORT_H

#include "text/link_status.h"

#include <pthread.h>

enum notice_kind {
    NOTICE_OK,      /* a state, which is logged when it changes */
    NOTICE_WARNING, /* such a state, which is logged as a warning */
    NOTICE_PROBLEM, /* such a state, which is also part of the status while it lasts */
    NOTICE_EVENT,   /* an event, which is logged with the number of its occurrences */
    NOTICE_LOSS,    /* such an event, which the status also counts as a lost message */
};

/** Private to report.c. It starts zeroed, and must exist as long as the report is used. */
struct notice {
    struct notice *next;
    enum notice_kind kind;
    bool is_unlogged;
    int64_t count;
    int64_t allowed_ms; /* the earliest time of the next line, on the monotonic clock */
    char text[LINK_PROBLEM_BYTES];
};

struct report {
    pthread_mutex_t lock;
    struct notice *notices; /* those that have a text */
    int unlogged;
    int64_t lost;
    const struct notice *last_loss;
};

/** Replaces the line of a notice. A notice is used either for states or for one kind of event. */
void report_set(struct report *report, struct notice *notice, enum notice_kind kind,
    const char *format, ...) __attribute__((format(printf, 4, 5)));

/** Ends a NOTICE_PROBLEM, if the notice has one, with this line. Only one thread may set it. */
void report_resolve(struct report *report, struct notice *notice, const char *text);

/** Adds to the count of a NOTICE_LOSS whose next event stands for more than one message. */
void report_add_losses(struct report *report, struct notice *notice, int64_t count);

/** Logs the lines that are due or, if `is_final`, all unlogged ones. Thread: Mosquitto's. */
void report_log(struct report *report, bool is_final);

/** Returns a status with the current problems, and the losses since Mosquitto's start. */
struct link_status report_status(struct report *report);

#endif
