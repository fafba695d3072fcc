/* SPDX-License-Identifier: Apache-2.0
 * Forwards the warnings of a program that makes no further call, because it hangs or sleeps.
 *
 * The thread that logs a warning may hold locks of libbus, so it must not wait for the GIL. It
 * starts a short-lived thread, which forwards whatever the program's own calls have left by then.
 */
#include "native.h"

#include <time.h>
#include <unistd.h>

enum { DELAY_S = 2, EXIT_WAIT_S = 2 };

static struct connection *connections; /* those of this process; protected by the GIL */
static _Atomic bool is_scheduled;      /* a thread has started, and not yet read the queues */
static _Atomic bool has_ended;         /* the interpreter is about to finalize */

/* Held while a thread uses the interpreter, so that the exit can wait for it. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void
forward_all(void)
{
    PyGILState_STATE gil = PyGILState_Ensure();

    /* Take references first, because a handler of the logger may close any client. */
    PyObject *list = PyList_New(0);
    for (struct connection *each = connections; list && each; each = each->next)
        if (connection_has_logs(&each->ob_base) && PyList_Append(list, &each->ob_base) < 0)
            Py_CLEAR(list);

    bool has_logs = list && PyList_Size(list) > 0;
    PyObject *function = has_logs ? package_find("shmbus._client", "forward_late_logs") : NULL;
    if (function) {
        Py_INCREF(function);
        PyObject *result = PyObject_CallFunctionObjArgs(function, list, NULL);
        Py_XDECREF(result);
        Py_DECREF(function);
    }

    if (PyErr_Occurred())
        PyErr_WriteUnraisable(NULL);
    Py_XDECREF(list);
    PyGILState_Release(gil);
}

static void *
late_logs_main(void *Py_UNUSED(argument))
{
    sleep(DELAY_S);
    pthread_mutex_lock(&lock);

    /* Acquire: pairs with late_logs_schedule(), whose message must be visible in its queue. */
    (void)atomic_exchange_explicit(&is_scheduled, false, memory_order_acquire);
    /* Relaxed: the lock orders it with late_logs_end(). That is never called if the package was
     * imported by an exit handler. */
    if (!atomic_load_explicit(&has_ended, memory_order_relaxed) && Py_IsInitialized())
        forward_all();

    pthread_mutex_unlock(&lock);
    return NULL;
}

void
late_logs_schedule(void)
{
    /* Release: pairs with late_logs_main(). Without a thread, the next warning tries again. */
    if (!atomic_exchange_explicit(&is_scheduled, true, memory_order_release) &&
        !thread_start(late_logs_main, NULL))
        atomic_store_explicit(&is_scheduled, false, memory_order_relaxed);
}

void
late_logs_add(struct connection *connection)
{
    connection->next = connections;
    connections = connection;
}

void
late_logs_remove(struct connection *connection)
{
    struct connection **link = &connections;
    while (*link != connection)
        link = &(*link)->next;
    *link = connection->next;
}

PyObject *
late_logs_end(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(args))
{
    /* Relaxed: see late_logs_main(). */
    atomic_store_explicit(&has_ended, true, memory_order_relaxed);

    /* A handler that is blocked must not keep the process from ending. */
    PyThreadState *thread = PyEval_SaveThread();
    if (pthread_mutex_timedlock(&lock, &(struct timespec){.tv_sec = time(NULL) + EXIT_WAIT_S}) == 0)
        pthread_mutex_unlock(&lock);
    PyEval_RestoreThread(thread);
    return new_reference(Py_None);
}

void
late_logs_reset_in_child(void)
{
    connections = NULL;
    atomic_store_explicit(&is_scheduled, false, memory_order_relaxed);
    pthread_mutex_init(&lock, NULL);
}
