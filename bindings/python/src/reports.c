/* SPDX-License-Identifier: Apache-2.0
 * The results of a native Producer's records; see reports.h.
 */
#include "reports.h"

#include <inttypes.h>
#include <sys/eventfd.h>

struct report no_report;
_Thread_local struct report *expected_report;

struct report *
report_new(long long token)
{
    struct report *report = malloc(sizeof *report);
    if (!report) {
        PyErr_NoMemory();
        return NULL;
    }
    *report = (struct report){.token = token, .references = 2};
    sem_init(&report->is_ready, 0, 0);
    return report;
}

void
report_free(struct report *report)
{
    if (!report)
        return;
    sem_destroy(&report->is_ready);
    free(report->error_text);
    free(report);
}

void
report_release(struct report *report)
{
    /* Acq_rel: pairs with the other owner's call. */
    if (atomic_fetch_sub_explicit(&report->references, 1, memory_order_acq_rel) == 1)
        report_free(report);
}

static void
count_failure(struct producer *self, int error)
{
    pthread_mutex_lock(&self->lock);
    self->failures++;
    if (!self->is_error_new) {
        free(self->error_text);
        self->error = error;
        self->error_text = strdup(bus_error());
        self->is_error_new = true;
    }
    pthread_mutex_unlock(&self->lock);
}

static void
queue_report(struct producer *self, struct report *report)
{
    pthread_mutex_lock(&self->lock);
    /* A reader takes all reports at once, so only the first one needs to wake it. */
    if (!self->reports)
        sem_post(&self->has_reports);
    if (!self->reports && self->reports_fd >= 0)
        eventfd_write(self->reports_fd, 1);

    report->next = self->reports;
    self->reports = report;
    pthread_mutex_unlock(&self->lock);
}

void
reports_on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    struct producer *self = context;
    struct report *report = opaque;

    /* The flush of records that were reported earlier has failed; see `no_report`. They no longer
     * count as pending. */
    if (!report) {
        count_failure(self, delivery->error);
        return;
    }

    if (report != &no_report) {
        report->delivery = *delivery;
        report->error_text = delivery->error < 0 ? strdup(bus_error()) : NULL;
        if (report == expected_report) {
            expected_report = NULL;
        } else if (report->token != 0) {
            queue_report(self, report);
        } else {
            sem_post(&report->is_ready);
            report_release(report);
        }
    } else if (delivery->error < 0) {
        count_failure(self, delivery->error);
    }

    /* Release: pairs with producer_pending_count(), after which the report must be visible. */
    atomic_fetch_sub_explicit(&self->pending, 1, memory_order_release);
}

static PyObject *
failure_new(int error, const char *text)
{
    if (error >= 0)
        return new_reference(Py_None);
    return error_new(error, text ? text : bus_err_text(error));
}

/* Returns (token, error or None, partition, offset, timestamp). */
static PyObject *
report_to_tuple(const struct report *report)
{
    const struct bus_delivery *delivery = &report->delivery;
    return Py_BuildValue("LNiLL", report->token, failure_new(delivery->error, report->error_text),
        delivery->partition, (long long)delivery->offset, (long long)delivery->timestamp_ms);
}

/* Works like type.__new__(type). Unlike object_new(), that spares the instance a separate dict. */
static PyObject *
instance_new(PyTypeObject *type)
{
    newfunc create = (newfunc)PyType_GetSlot(type, Py_tp_new);
    PyObject *no_arguments = create ? PyTuple_New(0) : NULL;
    PyObject *instance = no_arguments ? create(type, no_arguments, NULL) : NULL;
    Py_XDECREF(no_arguments);
    return instance;
}

PyObject *
report_to_delivery(struct producer *self, const struct report *report, PyObject *type)
{
    const struct bus_delivery *delivery = &report->delivery;
    if (delivery->error < 0)
        return error_raise(delivery->error,
            report->error_text ? report->error_text : bus_err_text(delivery->error));

    /* Calling the class would take longer than the send. So do what the __init__() of a frozen
     * dataclass does: set the fields with object.__setattr__(). */
    const long long values[DELIVERY_FIELDS] = {
        delivery->partition, delivery->offset, delivery->timestamp_ms};
    PyObject *result = instance_new((PyTypeObject *)type);
    for (int i = 0; result && i < DELIVERY_FIELDS; i++) {
        PyObject *value = PyLong_FromLongLong(values[i]);
        if (!value || PyObject_GenericSetAttr(result, self->delivery_names[i], value) < 0)
            Py_CLEAR(result);
        Py_XDECREF(value);
    }
    return result;
}

PyObject *
producer_reports(struct producer *self, PyObject *args)
{
    int timeout_ms;
    if (!PyArg_ParseTuple(args, "i", &timeout_ms) || !check_not_inherited(self->forks))
        return NULL;

    if (timeout_ms > 0)
        semaphore_wait(&self->has_reports, timeout_ms);

    pthread_mutex_lock(&self->lock);
    struct report *report = self->reports;
    self->reports = NULL;
    sem_trywait(&self->has_reports);
    pthread_mutex_unlock(&self->lock);

    PyObject *list = PyList_New(0);
    for (struct report *next; report; report = next) {
        next = report->next;
        if (list && !list_append_new(list, report_to_tuple(report)))
            Py_CLEAR(list);
        report_free(report);
    }
    return list;
}

PyObject *
producer_reports_fd(struct producer *self, PyObject *Py_UNUSED(args))
{
    if (!check_not_inherited(self->forks))
        return NULL;

    pthread_mutex_lock(&self->lock);
    if (self->reports_fd < 0)
        self->reports_fd = eventfd(1, EFD_CLOEXEC | EFD_NONBLOCK); /* there may be some already */
    int fd = self->reports_fd;
    pthread_mutex_unlock(&self->lock);
    return fd < 0 ? PyErr_SetFromErrno(PyExc_OSError) : PyLong_FromLong(fd);
}

PyObject *
producer_failures(struct producer *self, PyObject *Py_UNUSED(args))
{
    if (!check_not_inherited(self->forks))
        return NULL;

    pthread_mutex_lock(&self->lock);
    long long failures = self->failures;
    pthread_mutex_unlock(&self->lock);
    return PyLong_FromLongLong(failures);
}

PyObject *
producer_take_error(struct producer *self, PyObject *args)
{
    long long failures;
    if (!PyArg_ParseTuple(args, "L", &failures) || !check_not_inherited(self->forks))
        return NULL;

    pthread_mutex_lock(&self->lock);
    int error = self->is_error_new || self->failures > failures ? self->error : 0;
    char *text = error != 0 && self->error_text ? strdup(self->error_text) : NULL;
    self->is_error_new = false;
    pthread_mutex_unlock(&self->lock);

    PyObject *failure = failure_new(error, text);
    free(text);
    return failure;
}

int64_t
producer_pending_count(struct producer *producer)
{
    /* Acquire: pairs with reports_on_delivery(). */
    return atomic_load_explicit(&producer->pending, memory_order_acquire);
}

static int
deferred_count(struct producer *self)
{
    /* Relaxed: pairs with producer_count_deferred(). It is only a count. */
    return atomic_load_explicit(&self->deferred, memory_order_relaxed);
}

PyObject *
producer_pending(struct producer *self, PyObject *Py_UNUSED(args))
{
    return PyLong_FromLongLong(producer_pending_count(self) + deferred_count(self));
}

PyObject *
producer_count_deferred(struct producer *self, PyObject *args)
{
    int change;
    if (!PyArg_ParseTuple(args, "i", &change))
        return NULL;
    /* Relaxed: pairs with deferred_count(). */
    atomic_fetch_add_explicit(&self->deferred, change, memory_order_relaxed);
    return new_reference(Py_None);
}

bool
producer_report_losses(struct producer *producer)
{
    int64_t pending = producer_pending_count(producer);
    if (pending > 0)
        fprintf(stderr,
            "shmbus: a producer that was not closed may have lost records: %" PRId64
            " were not acknowledged within %d s; check that busd is running\n",
            pending, UNCLOSED_TIMEOUT_MS / 1000);
    /* Acquire: pairs with set_unflushed() in exit.c. */
    else if (atomic_load_explicit(&producer->is_unflushed, memory_order_acquire))
        fprintf(stderr,
            "shmbus: a producer that was not closed could not flush its records within %d s, so a "
            "power failure may lose them; check the disk, and that no loan stays open\n",
            UNCLOSED_TIMEOUT_MS / 1000);

    int deferred = deferred_count(producer);
    if (deferred > 0)
        fprintf(stderr,
            "shmbus: a producer that was not closed may have lost records: %d of send_async() were "
            "not queued yet; await close_async() before the process ends\n",
            deferred);

    /* Report one failure that the program has not collected, from a record with or without a
     * callback. */
    pthread_mutex_lock(&producer->lock);
    int error = producer->is_error_new ? producer->error : 0;
    const char *text = producer->error_text;
    for (struct report *report = producer->reports; report && error == 0; report = report->next) {
        error = report->delivery.error;
        text = report->error_text;
    }

    if (error < 0)
        fprintf(stderr, "shmbus: a producer has lost records, and was not flushed afterwards: %s\n",
            text ? text : bus_err_text(error));
    pthread_mutex_unlock(&producer->lock);

    return pending > 0 || deferred > 0 || error != 0;
}
