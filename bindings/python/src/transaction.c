/* SPDX-License-Identifier: Apache-2.0
 * The transactions of the native Producer type. The package repeats a call that has timed out.
 */
#include "producer.h"

PyObject *
producer_init_transactions(struct producer *producer, PyObject *args)
{
    int timeout_ms;
    if (!PyArg_ParseTuple(args, "i", &timeout_ms) || !producer_enter(producer))
        return NULL;

    PyThreadState *thread = PyEval_SaveThread();
    int rc = bus_transaction_init(producer->handle, timeout_ms);
    producer_leave(producer);
    PyEval_RestoreThread(thread);
    return none_or_error(rc);
}

PyObject *
producer_begin_transaction(struct producer *producer, PyObject *Py_UNUSED(args))
{
    if (!producer_enter(producer))
        return NULL;
    int rc = bus_transaction_begin(producer->handle);
    producer_leave(producer);
    return none_or_error(rc);
}

PyObject *
producer_end_transaction(struct producer *producer, PyObject *args)
{
    PyObject *consumer, *offsets;
    int commits, timeout_ms;
    if (!PyArg_ParseTuple(args, "pOOi", &commits, &consumer, &offsets, &timeout_ms))
        return NULL;
    if (consumer != Py_None && (PyObject *)Py_TYPE(consumer) != consumer_type)
        return PyErr_Format(PyExc_TypeError, "expected a Consumer");

    if (!producer_enter(producer))
        return NULL;
    if (consumer != Py_None) {
        PyObject *result =
            consumer_end_transaction(consumer, producer->handle, commits, offsets, timeout_ms);
        producer_leave(producer);
        return result;
    }

    PyThreadState *thread = PyEval_SaveThread();
    int rc = commits ? bus_transaction_commit(producer->handle, NULL, timeout_ms)
                     : bus_transaction_abort(producer->handle, NULL, timeout_ms);
    producer_leave(producer);
    PyEval_RestoreThread(thread);
    return none_or_error(rc);
}
