/* SPDX-License-Identifier: Apache-2.0
 * The results of a native Producer's records. libbus reports each accepted record, possibly on
 * another thread. A report wakes the send() that waits for it, or is queued until the package
 * collects it for a callback. The failures of all other records are only counted.
 */
#ifndef PYTHON_REPORTS_H
#define PYTHON_REPORTS_H

#include "producer.h"

/** The status of a record that has a callback, or for which send() waits. */
struct report {
    struct report *next;
    long long token;        /* identifies the callback; 0 for send() */
    _Atomic int references; /* for send(): the caller, which may be interrupted, and libbus */
    sem_t is_ready;         /* for send(): posted when the following fields are set */
    struct bus_delivery delivery;
    char *error_text; /* owned; may be NULL */
};

/**
 * The `opaque` of a record without a report. The program does not await such a record, so it has
 * `defers_flush`, and libbus reports a failure of its flush with an `opaque` of NULL.
 */
extern struct report no_report;

/**
 * While this thread tries to queue a record without waiting: the report of that record. If libbus
 * reports the record within the send, the callback only clears this pointer. The sender then owns
 * the report, and needs neither the semaphore nor a turn of the event loop.
 */
extern _Thread_local struct report *expected_report;

/** Returns a report that has both references. */
struct report *report_new(long long token);

/** Frees a report that libbus does not have. Accepts NULL. */
void report_free(struct report *report);

/** Drops one of the two references to the report of a send(). Thread: any. */
void report_release(struct report *report);

/** The delivery callback. `context` is the producer. Thread: any, without the GIL. */
void reports_on_delivery(void *context, void *opaque, const struct bus_delivery *delivery);

/** Returns an instance of `type`, which is the package's Delivery, or raises the report's error. */
PyObject *report_to_delivery(struct producer *self, const struct report *report, PyObject *type);

/** reports(timeout_ms): takes the queued reports, and returns them with the newest first. */
PyObject *producer_reports(struct producer *self, PyObject *args);

/** Returns an eventfd that is written when there are reports. It lasts as long as the object. */
PyObject *producer_reports_fd(struct producer *self, PyObject *args);

/** Returns how often records without a report have failed. */
PyObject *producer_failures(struct producer *self, PyObject *args);

/**
 * take_error(failures): returns the error of records without a report if no call has returned it
 * yet, or if failures() has risen above the argument. Otherwise returns None.
 */
PyObject *producer_take_error(struct producer *self, PyObject *args);

/** Returns the number of records that are not reported yet, including the deferred ones. */
PyObject *producer_pending(struct producer *self, PyObject *args);

/** count_deferred(change): counts the records that wait for the worker thread of send_async(). */
PyObject *producer_count_deferred(struct producer *self, PyObject *args);

#endif
