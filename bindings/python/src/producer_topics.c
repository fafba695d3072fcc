/* SPDX-License-Identifier: Apache-2.0
 * The methods of the native Producer that query or close its topics.
 */
#include "producer.h"

#include <string.h>

bool
recent_topics_load(PyObject *bytes, struct bus_recent_topics *list)
{
    if (!PyByteArray_Check(bytes)) {
        PyErr_SetString(PyExc_TypeError, "the list of topics must be a bytearray");
        return false;
    }

    if (PyByteArray_Size(bytes) == sizeof *list)
        memcpy(list, PyByteArray_AsString(bytes), sizeof *list);
    else
        *list = (struct bus_recent_topics){0};
    return true;
}

PyObject *
producer_has_topic(struct producer *self, PyObject *name)
{
    return PyBool_FromLong(producer_find_topic(self, name) != NULL);
}

PyObject *
producer_record_send(struct producer *self, PyObject *const *args, Py_ssize_t count)
{
    struct bus_recent_topics list;
    if (!check_argument_count(count, 2, 2) || !recent_topics_load(args[1], &list) ||
        PyByteArray_Resize(args[1], sizeof list) < 0)
        return NULL;

    const struct bus_topic *topic = producer_find_topic(self, args[0]);
    if (topic)
        bus_recent_topics_add(&list, topic);
    memcpy(PyByteArray_AsString(args[1]), &list, sizeof list);
    return new_reference(Py_None);
}

PyObject *
producer_partitions(struct producer *self, PyObject *name)
{
    struct bus_topic *topic = producer_enter_topic(self, name);
    if (!topic)
        return NULL;
    int32_t count = bus_topic_partitions(topic);
    producer_leave(self);
    return PyLong_FromLong(count);
}

PyObject *
producer_has_readers(struct producer *self, PyObject *name)
{
    struct bus_topic *topic = producer_enter_topic(self, name);
    if (!topic)
        return NULL;

    PyThreadState *thread = PyEval_SaveThread();
    bool has_readers = bus_topic_has_readers(topic);
    producer_leave(self);
    PyEval_RestoreThread(thread);
    return PyBool_FromLong(has_readers);
}

PyObject *
producer_wait_readers(struct producer *self, PyObject *args)
{
    PyObject *name;
    int count, timeout_ms;
    struct bus_topic *topic;
    if (!PyArg_ParseTuple(args, "Uii", &name, &count, &timeout_ms) ||
        !(topic = producer_enter_topic(self, name)))
        return NULL;

    PyThreadState *thread = PyEval_SaveThread();
    int rc = bus_topic_wait_readers(topic, count, timeout_ms);
    producer_leave(self);
    PyEval_RestoreThread(thread);
    return rc < 0 && rc != -BUS_ERR_TIMED_OUT ? none_or_error(rc) : PyBool_FromLong(rc == 0);
}

PyObject *
producer_path(struct producer *self, PyObject *args)
{
    PyObject *name;
    int partition;
    const char *reason;
    struct bus_topic *topic;
    if (!PyArg_ParseTuple(args, "Ui", &name, &partition) ||
        !(topic = producer_enter_topic(self, name)))
        return NULL;

    PyThreadState *thread = PyEval_SaveThread();
    int rc = bus_topic_path(topic, partition, &reason);
    producer_leave(self);
    PyEval_RestoreThread(thread);
    return rc < 0 ? none_or_error(rc) : Py_BuildValue("is", rc, reason);
}

/* Returns true if no call is using any topic. None can then begin while this thread has the GIL. */
static bool
is_idle(struct producer *self)
{
    /* Acquire: pairs with producer_leave(), so each flusher that is read is also among `users`. */
    int users = atomic_load_explicit(&self->users, memory_order_acquire);
    return !self->loan && users <= atomic_load_explicit(&self->flushers, memory_order_relaxed);
}

static bool
await_idle(struct producer *self)
{
    while (producer_enter(self)) {
        producer_leave(self);
        if (is_idle(self))
            return true;
        yield_briefly();
        if (PyErr_CheckSignals() < 0)
            break;
    }
    return false;
}

PyObject *
producer_topics(struct producer *self, PyObject *Py_UNUSED(args))
{
    return PyDict_Keys(self->topics);
}

PyObject *
producer_close_topics(struct producer *self, PyObject *args)
{
    PyObject *names;
    int may_wait;
    if (!PyArg_ParseTuple(args, "O!p", &PyTuple_Type, &names, &may_wait))
        return NULL;
    if (!may_wait && !is_idle(self))
        return PyBool_FromLong(false);
    if (!await_idle(self))
        return NULL;

    for (Py_ssize_t i = 0; i < PyTuple_Size(names); i++) {
        /* A subclass of str could run Python code in the lookup. */
        PyObject *exact = PyUnicode_FromObject(PyTuple_GetItem(names, i));
        if (!exact)
            return NULL;

        PyObject *address = PyDict_GetItem(self->topics, exact);
        if (address) {
            struct bus_topic *topic = PyLong_AsVoidPtr(address);
            PyDict_DelItem(self->topics, exact);
            bus_topic_close(&topic);
        }
        Py_DECREF(exact);
    }
    return PyBool_FromLong(true);
}
