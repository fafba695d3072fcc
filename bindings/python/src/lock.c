/* SPDX-License-Identifier: Apache-2.0
 * The Lock type: one acquisition of a lock. shmbus/_lock.py makes one for each acquire().
 */
#include "native.h"

#include <bus/lock.h>

struct lock {
    PyObject ob_base;
    PyObject *connection;
    struct bus_lock *handle; /* NULL after the release, and while a thread waits with it */
};

/* Lock(connection, name, timeout_ms) */
static PyObject *
lock_new(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(keywords))
{
    struct connection *connection;
    const char *name;
    int timeout_ms;
    if (!PyArg_ParseTuple(args, "O!si", connection_type, &connection, &name, &timeout_ms))
        return NULL;

    struct lock *self = object_new((PyObject *)type);
    if (!self)
        return NULL;
    self->connection = new_reference(&connection->ob_base);

    int rc = bus_lock_begin(connection->bus, name, NULL, timeout_ms, &self->handle);
    if (rc == 0)
        return &self->ob_base;
    error_raise(rc, bus_error());
    Py_DECREF(&self->ob_base);
    return NULL;
}

/* Waits briefly. Returns the token, or None if the call must be repeated. */
static PyObject *
lock_wait(struct lock *self, PyObject *Py_UNUSED(args))
{
    struct bus_lock *handle = self->handle;
    if (!handle)
        return error_raise(BUS_ERR_WRONG_STATE, "the lock is released, or in use");

    self->handle = NULL;
    PyThreadState *thread = PyEval_SaveThread();
    int rc = bus_lock_wait(handle);
    PyEval_RestoreThread(thread);
    self->handle = handle;

    return rc > 0 ? PyLong_FromLongLong(bus_lock_token(handle)) : none_or_error(rc);
}

static PyObject *
lock_remaining_ms(struct lock *self, PyObject *Py_UNUSED(args))
{
    return PyLong_FromLong(bus_lock_remaining_ms(self->handle));
}

static PyObject *
lock_release(struct lock *self, PyObject *Py_UNUSED(args))
{
    struct bus_lock *handle = self->handle;
    self->handle = NULL;

    PyThreadState *thread = PyEval_SaveThread();
    int rc = bus_lock_release(&handle, -1);
    PyEval_RestoreThread(thread);
    return none_or_error(rc);
}

static void
lock_dealloc(struct lock *self)
{
    (void)bus_lock_release(&self->handle, 0);
    Py_DECREF(self->connection);
    object_free(self);
}

static PyMethodDef methods[] = {
    METHOD("release", lock_release, METH_NOARGS, NULL),
    METHOD("remaining_ms", lock_remaining_ms, METH_NOARGS, NULL),
    METHOD("wait", lock_wait, METH_NOARGS, NULL),
    {0},
};

static PyType_Slot slots[] = {
    SLOT(Py_tp_new, lock_new),
    SLOT(Py_tp_dealloc, lock_dealloc),
    SLOT(Py_tp_methods, methods),
    {0},
};

PyType_Spec lock_spec = {"shmbus._native.Lock", sizeof(struct lock), 0, Py_TPFLAGS_DEFAULT, slots};
