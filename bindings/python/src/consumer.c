/* SPDX-License-Identifier: Apache-2.0
 * The native Consumer type. libbus allows one call at a time, and few calls from a callback. So a
 * thread becomes the consumer's owner for each call, and other threads wait for their turn.
 *
 * enter() moves the consumer from IDLE to IN_CALL, and leave() moves it back. While libbus runs a
 * callback, the state says which nested calls the owner may make; see enum state.
 *
 * A coroutine polls with NO_WAIT. If that poll would need busd, another thread calls poll_ahead(),
 * which only keeps the records for the next poll, so that a cancellation loses none.
 * See docs/design/bindings.md.
 */
#include "native.h"
#include "unhandled.h"

#include <fcntl.h>
#include <setjmp.h>
#include <unistd.h>

enum {
    RECORDS_MAX = 100000, /* the limit of bus_poll() */
    NO_WAIT = -1,         /* as the timeout of a poll: not even for busd or another thread */
    KEEP_MS = 500,        /* see consumer_expire_kept() */
    JOB_WAIT_MS = 20,     /* see consumer_poll_ahead() */
};

/* Where the owner is. A call that is allowed in one state is also allowed in the later ones. */
enum state {
    IN_CALL,            /* only a finalizer, or the reset callback, can be running Python code */
    IN_CALLBACK,        /* may commit, and ask for offsets */
    IN_ASSIGN_CALLBACK, /* may also seek */
    IDLE,
};

/* A call that may run callbacks. They all go to one function: listener(event, *arguments). */
struct dispatch {
    PyObject *listener;                 /* borrowed */
    PyObject *type, *value, *traceback; /* the first exception of the listener */
    jmp_buf leave_library;
};

struct consumer {
    PyObject ob_base;
    unsigned forks;
    PyObject *connection;
    struct bus_consumer *handle; /* NULL once closed */
    bool is_closing;
    bool is_stopped; /* unlike the flag of libbus, this outlasts the handle */
    bool is_worker;  /* from subscribe_shared() until it is closed */
    int zero_copy;
    enum state state;
    pthread_t owner;           /* unless IDLE */
    int waiters;               /* threads that wait for their turn */
    struct dispatch *dispatch; /* the owner's, or NULL */
    struct bus_record *records;
    int capacity; /* of `records` */
    struct unhandled unhandled;

    /* The first `records` that poll_ahead() has kept for the next poll. They are marked as
     * unhandled, so no position or commit includes them. */
    int kept_count;
    int64_t kept_until_ms;

    /* For consumers_close_at_exit(). */
    struct consumer *next;
    bool has_read;
    pthread_t reader; /* the thread that got the last records, if has_read */
};

static struct consumer *consumers; /* all objects of the type; protected by the GIL */

/*
 * Forgets the kept records. They are marked as unhandled, so a later poll reads them again. A
 * worker puts its jobs back, which does not count as a failed attempt.
 */
static void
drop_kept(struct consumer *self)
{
    for (int i = 0; self->is_worker && i < self->kept_count; i++)
        (void)bus_ack(self->handle, &self->records[i], BUS_PUT_BACK);
    self->kept_count = 0;
}

/* ---- turns ----------------------------------------------------------------------------------- */

static bool
is_owner(const struct consumer *self)
{
    return self->state != IDLE && pthread_equal(self->owner, pthread_self());
}

/* Waits until no other thread is in a call. Fails if a signal handler raises an exception. */
static bool
await_turn(struct consumer *self)
{
    /* Waiting threads check for their turn only at intervals. A thread that polls in a loop would
     * take each turn before they noticed, so it gives them some time first. */
    for (int i = 0; i < 10 && self->state == IDLE && self->waiters > 0; i++)
        yield_briefly();

    while (self->state != IDLE && !is_owner(self)) {
        /* Wake the owner's poll, unless the owner is freeing the handle. */
        if (!self->is_closing)
            bus_consumer_wakeup(self->handle);
        self->waiters++;
        yield_briefly();
        self->waiters--;
        if (PyErr_CheckSignals() < 0 || !check_not_inherited(self->forks))
            return false;
    }
    return true;
}

/* Implements enter(), after await_turn(). */
static bool
take_turn(struct consumer *self, enum state needed, enum state *outer)
{
    if (self->state == IDLE && !self->handle)
        return error_raise(BUS_ERR_WRONG_STATE, "the consumer is closed");
    if (self->state < needed)
        return error_raise(BUS_ERR_WRONG_STATE,
            "cannot call this method while the consumer runs a callback: rebalance and commit "
            "callbacks may only commit and ask for offsets, and on_assign may also seek");

    *outer = self->state;
    self->state = IN_CALL;
    self->owner = pthread_self();
    return true;
}

/* Begins a call that needs the state `needed` or a later one. Pass `*outer` to leave(). */
static bool
enter(struct consumer *self, enum state needed, enum state *outer)
{
    return check_not_inherited(self->forks) && await_turn(self) && take_turn(self, needed, outer);
}

/* Like enter(), for a call that may change which records come next. */
static bool
enter_to_move(struct consumer *self, enum state needed, enum state *outer)
{
    if (!enter(self, needed, outer))
        return false;
    drop_kept(self);
    return true;
}

static void
leave(struct consumer *self, enum state outer)
{
    self->state = outer;
}

/* ---- callbacks ------------------------------------------------------------------------------- */

/* Returns a list of (topic, partition, offset). */
static PyObject *
offsets_new(const struct bus_assignment *offsets, size_t count)
{
    PyObject *list = PyList_New(0);
    for (size_t i = 0; list && i < count; i++) {
        const struct bus_assignment *at = &offsets[i];
        if (!list_append_new(
                list, Py_BuildValue("siL", at->topic, at->partition, (long long)at->offset)))
            Py_CLEAR(list);
    }
    return list;
}

/* Calls the listener, drops `args`, and releases the GIL that the callback has acquired. */
static void
finish_callback(struct consumer *self, enum state state, PyObject *args, PyGILState_STATE gil)
{
    struct dispatch *dispatch = self->dispatch;
    self->state = state;
    PyObject *result = args ? PyObject_CallObject(dispatch->listener, args) : NULL;
    self->state = IN_CALL;

    /* An exception cannot pass through libbus. Keep the first for dispatch_call() to raise, and
     * print any further one. */
    if (!result && dispatch->type)
        PyErr_WriteUnraisable(dispatch->listener);
    else if (!result)
        PyErr_Fetch(&dispatch->type, &dispatch->value, &dispatch->traceback);
    Py_XDECREF(result);
    Py_XDECREF(args);

    bool has_forked = self->forks != fork_count;
    PyGILState_Release(gil);
    /* A child that the listener forked must not return to libbus, whose mappings it lacks. */
    if (has_forked)
        longjmp(dispatch->leave_library, 1);
}

static void
on_rebalance(void *context, struct bus_consumer *Py_UNUSED(handle), enum bus_rebalance event,
    const struct bus_assignment *assignments, size_t count)
{
    struct consumer *self = context;
    /* A finalizer closes the consumer without a listener. */
    if (!self->dispatch)
        return;

    const char *name = event == BUS_ASSIGNED ? "assign" : event == BUS_REVOKED ? "revoke" : "lost";
    PyGILState_STATE gil = PyGILState_Ensure();

    /* Another member may continue in these partitions, so no loop may return to them later. */
    for (size_t i = 0; i < count; i++)
        unhandled_forget(
            &self->unhandled, assignments[i].topic, assignments[i].partition, INT64_MAX);

    PyObject *args = Py_BuildValue("sN", name, offsets_new(assignments, count));
    finish_callback(self, event == BUS_ASSIGNED ? IN_ASSIGN_CALLBACK : IN_CALLBACK, args, gil);
}

static void
on_commit(void *context, struct bus_consumer *Py_UNUSED(handle), int rc,
    const struct bus_assignment *offsets, size_t count)
{
    struct consumer *self = context;
    if (!self->dispatch)
        return;

    PyGILState_STATE gil = PyGILState_Ensure();
    PyObject *error = rc < 0 ? error_new(rc, bus_error()) : new_reference(Py_None);
    PyObject *args =
        error ? Py_BuildValue("sNN", "commit", offsets_new(offsets, count), error) : NULL;
    finish_callback(self, IN_CALLBACK, args, gil);
}

static void
on_reset(void *context, const char *topic, int32_t partition, int64_t from, int64_t to)
{
    struct consumer *self = context;
    if (!self->dispatch)
        return;

    PyGILState_STATE gil = PyGILState_Ensure();
    PyObject *args = Py_BuildValue("s[(siL)(siL)]", "reset", topic, partition, (long long)from,
        topic, partition, (long long)to);
    finish_callback(self, IN_CALL, args, gil);
}

/* call_as_owner(function) runs a callback on this thread, while the owner's listener waits. */
static PyObject *
consumer_call_as_owner(struct consumer *self, PyObject *function)
{
    pthread_t owner = self->owner;
    self->owner = pthread_self();
    PyObject *result = PyObject_CallObject(function, NULL);
    self->owner = owner;
    return result;
}

static PyObject *
consumer_has_waiters(struct consumer *self, PyObject *Py_UNUSED(args))
{
    return PyBool_FromLong(self->waiters > 0);
}

/* A call of libbus that may run callbacks. */
struct call {
    enum { TRY_POLL, POLL, UNSUBSCRIBE, CLOSE } function;
    int max_records, timeout_ms;
};

/* Returns the result of the call, or 0 in a child that a callback forked. */
static int
run_call(struct consumer *self, const struct call *call)
{
    if (setjmp(self->dispatch->leave_library) != 0)
        return 0;
    if (call->function == TRY_POLL)
        return bus_try_poll(self->handle, self->records, call->max_records);
    if (call->function == POLL)
        return bus_poll(self->handle, self->records, call->max_records, call->timeout_ms);
    if (call->function == UNSUBSCRIBE)
        return bus_unsubscribe(self->handle);

    /* Callbacks still use self->handle, and other threads read it under the GIL. */
    struct bus_consumer *handle = self->handle;
    return bus_consumer_close(&handle, call->timeout_ms);
}

/* Sets `*count` to the records polled, even if a callback failed, or to -1 after WOULD_BLOCK. */
static bool
dispatch_call(struct consumer *self, PyObject *listener, const struct call *call, int *count)
{
    struct dispatch dispatch;
    dispatch.listener = listener;
    dispatch.type = dispatch.value = dispatch.traceback = NULL;
    self->dispatch = &dispatch;

    /* Each of these calls may commit the positions. Only a poll lets running loops continue. */
    unhandled_finish(&self->unhandled, NO_LOOP);
    bool is_poll = call->function == TRY_POLL || call->function == POLL;
    unhandled_rewind(&self->unhandled, self->handle, is_poll ? REWIND_ABANDONED : REWIND_LOOPS);
    drop_kept(self);

    /* Beside a thread that computes, getting the GIL back takes 5 ms. So a call keeps the GIL
     * unless it may wait, as a worker does for each job. */
    bool may_wait = call->function != TRY_POLL || self->is_worker;
    PyThreadState *thread = may_wait ? PyEval_SaveThread() : NULL;
    int rc = run_call(self, call);
    if (thread)
        PyEval_RestoreThread(thread);
    self->dispatch = NULL;

    *count = rc > 0 ? rc : 0;
    if (rc == -BUS_ERR_WOULD_BLOCK) {
        *count = -1;
        rc = 0;
    }

    if (dispatch.type)
        PyErr_Restore(dispatch.type, dispatch.value, dispatch.traceback);
    else if (rc < 0)
        error_raise(rc, bus_error());
    return !dispatch.type && rc >= 0 && check_not_inherited(self->forks);
}

/* ---- polling --------------------------------------------------------------------------------- */

static bool
reserve_records(struct consumer *self, int count)
{
    if (count <= self->capacity)
        return true;

    struct bus_record *records = realloc(self->records, (size_t)count * sizeof *records);
    if (!records)
        return PyErr_NoMemory();
    self->records = records;
    self->capacity = count;
    return true;
}

/* Returns how many of the kept records a poll gets. They no longer count as kept or marked. */
static int
take_kept(struct consumer *self, int max_records)
{
    if (self->kept_count == 0 || max_records < 1)
        return 0;

    /* The kept records are no longer the next ones if an abandoned loop has moved the consumer
     * back. Nor are they returned after stop() or their expiry. The poll that follows drops
     * them. */
    bool has_moved = unhandled_rewind(&self->unhandled, self->handle, REWIND_ABANDONED);
    if (has_moved || self->is_stopped || now_ms() >= self->kept_until_ms)
        return 0;

    int count = self->kept_count < max_records ? self->kept_count : max_records;
    self->kept_count -= count;
    (void)bus_mark_unhandled(self->handle, self->kept_count > 0 ? &self->records[count] : NULL);
    return count;
}

/* Fills `records` in the cheapest way that finds any. Returns like dispatch_call(). */
static bool
poll_records(struct consumer *self, PyObject *listener, int max_records, int timeout_ms, int *count)
{
    if (max_records > RECORDS_MAX)
        max_records = RECORDS_MAX;
    if (!reserve_records(self, max_records))
        return false;

    *count = take_kept(self, max_records);
    if (*count > 0)
        return true;

    /* Try first without waiting, which keeps the GIL. A worker releases the GIL in any case, so it
     * tries only if it must not wait. After WOULD_BLOCK, even a timeout of 0 needs the full poll,
     * which makes the request to busd. */
    if (timeout_ms == NO_WAIT || !self->is_worker) {
        if (!dispatch_call(self, listener, &(struct call){TRY_POLL, max_records, 0}, count))
            return false;
        if (*count > 0 || timeout_ms == NO_WAIT || (*count == 0 && timeout_ms == 0))
            return true;
    }
    return dispatch_call(self, listener, &(struct call){POLL, max_records, timeout_ms}, count);
}

/*
 * poll(listener, max_records, timeout_ms, loop): returns a list, which may be empty early. With
 * NO_WAIT, returns None if the caller must have another thread call poll_ahead().
 */
static PyObject *
consumer_poll(struct consumer *self, PyObject *args)
{
    PyObject *listener, *messages = NULL;
    int max_records, timeout_ms;
    long long loop;
    if (!PyArg_ParseTuple(args, "OiiL", &listener, &max_records, &timeout_ms, &loop))
        return NULL;

    /* By requesting the next record, the loop has finished its current one. */
    enum state outer;
    unhandled_finish(&self->unhandled, loop);

    /* An event loop must not wait for another thread's call. */
    if (timeout_ms == NO_WAIT && self->state != IDLE && !is_owner(self))
        return new_reference(Py_None);
    if (!enter(self, IDLE, &outer))
        return NULL;

    int count = 0;
    if (unhandled_reserve(&self->unhandled) &&
        poll_records(self, listener, max_records, timeout_ms, &count))
        messages = count < 0 ? new_reference(Py_None)
                             : messages_new(self->handle, self->records, count, self->zero_copy);
    if (self->is_worker && count > 0 && messages && !messages_keep_jobs(messages, self->records))
        Py_CLEAR(messages);

    if (count > 0 && !messages) { /* the application gets an exception instead of the records */
        (void)bus_mark_unhandled(self->handle, self->records);
        self->kept_count += count;
        drop_kept(self);
    } else if (count > 0) {
        self->has_read = true;
        self->reader = pthread_self();
        if (!self->is_worker)
            unhandled_add(&self->unhandled, loop, self->records, count);

        /* Move the records that are still kept to the start of the array. */
        memmove(
            self->records, self->records + count, (size_t)self->kept_count * sizeof *self->records);
    }
    leave(self, outer);
    return messages;
}

/*
 * poll_ahead(listener, max_records): waits for busd in place of a coroutine. The coroutine may be
 * cancelled meanwhile, so the records are only kept for the next poll. Returns whether there are
 * any.
 */
static PyObject *
consumer_poll_ahead(struct consumer *self, PyObject *args)
{
    PyObject *listener;
    int max_records, count = 0;
    enum state outer;
    if (!PyArg_ParseTuple(args, "Oi", &listener, &max_records) || !enter(self, IDLE, &outer))
        return NULL;

    /* If this thread has started late, libbus has released the jobs and must request them again. */
    int timeout_ms = self->is_worker ? JOB_WAIT_MS : 0;
    bool is_done = poll_records(self, listener, max_records, timeout_ms, &count);
    if (count > 0) {
        (void)bus_mark_unhandled(self->handle, self->records);
        self->kept_count += count;
        self->kept_until_ms = INT64_MAX;
    }
    if (!is_done)
        drop_kept(self);

    leave(self, outer);
    return is_done ? PyBool_FromLong(count > 0) : NULL;
}

/*
 * expire_kept() follows a poll_ahead() whose coroutine has stopped waiting. The next poll may be
 * hours away. Jobs therefore go to other workers at once. Records stay only for a prompt poll,
 * since by a later one they may be superseded, or belong to another member.
 */
static PyObject *
consumer_expire_kept(struct consumer *self, PyObject *Py_UNUSED(args))
{
    enum state outer;
    if (!enter(self, IDLE, &outer))
        return NULL;

    self->kept_until_ms = now_ms() + KEEP_MS;
    if (self->is_worker)
        drop_kept(self);

    leave(self, outer);
    return new_reference(Py_None);
}

/* finish(loop) and abandon(loop) need no turn, so a finalizer may call them at any time. */
static PyObject *
consumer_finish(struct consumer *self, PyObject *args)
{
    long long loop;
    if (!PyArg_ParseTuple(args, "L", &loop))
        return NULL;
    unhandled_finish(&self->unhandled, loop);
    return new_reference(Py_None);
}

static PyObject *
consumer_abandon(struct consumer *self, PyObject *args)
{
    long long loop;
    if (!PyArg_ParseTuple(args, "L", &loop))
        return NULL;
    unhandled_abandon(&self->unhandled, loop);
    return new_reference(Py_None);
}

/* stop() needs no turn. It keeps the GIL, so no close can begin meanwhile. */
static PyObject *
consumer_stop(struct consumer *self, PyObject *Py_UNUSED(args))
{
    self->is_stopped = true;
    if (!self->is_closing && self->forks == fork_count)
        bus_consumer_stop(self->handle);
    return new_reference(Py_None);
}

static PyObject *
consumer_is_stopped(struct consumer *self, PyObject *Py_UNUSED(args))
{
    return PyBool_FromLong(self->is_stopped);
}

static PyObject *
consumer_set_concurrency(struct consumer *self, PyObject *args)
{
    int concurrency;
    enum state outer;
    if (!PyArg_ParseTuple(args, "i", &concurrency) || !enter(self, IDLE, &outer))
        return NULL;
    int rc = bus_consumer_set_concurrency(self->handle, concurrency);
    leave(self, outer);
    return none_or_error(rc);
}

static PyObject *
consumer_fileno(struct consumer *self, PyObject *Py_UNUSED(args))
{
    enum state outer;
    if (!enter(self, IDLE, &outer))
        return NULL;
    int fd = bus_consumer_fd(self->handle);
    leave(self, outer);
    return fd < 0 ? none_or_error(fd) : PyLong_FromLong(fd);
}

/* Like os.dup(fileno()), except that no other thread can close the consumer in between. */
static PyObject *
consumer_duplicate_fd(struct consumer *self, PyObject *Py_UNUSED(args))
{
    enum state outer;
    if (!enter(self, IDLE, &outer))
        return NULL;
    int fd = bus_consumer_fd(self->handle);
    leave(self, outer);
    if (fd < 0)
        return none_or_error(fd);
    fd = fcntl(fd, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    return fd < 0 ? PyErr_SetFromErrno(PyExc_OSError) : PyLong_FromLong(fd);
}

/* ---- assignments and commits ----------------------------------------------------------------- */

/* Converts a tuple of (topic, partition, offset), which owns the names. The caller frees it. */
static struct bus_assignment *
offsets_parse(PyObject *tuple, size_t *count)
{
    Py_ssize_t size = PyTuple_Size(tuple);
    if (size < 0)
        return NULL;

    struct bus_assignment *offsets = calloc((size_t)size + 1, sizeof *offsets);
    if (!offsets)
        PyErr_NoMemory();
    for (Py_ssize_t i = 0; offsets && i < size; i++) {
        long long offset;
        if (!PyArg_ParseTuple(PyTuple_GetItem(tuple, i), "siL:TopicPartition", &offsets[i].topic,
                &offsets[i].partition, &offset)) {
            free(offsets);
            return NULL;
        }
        offsets[i].offset = offset;
    }

    *count = (size_t)size;
    return offsets;
}

static PyObject *
consumer_assign(struct consumer *self, PyObject *tuple)
{
    size_t count;
    enum state outer;
    PyObject *result = NULL;
    struct bus_assignment *assignments = offsets_parse(tuple, &count);
    if (assignments && enter_to_move(self, IDLE, &outer)) {
        /* The call may commit the positions, so return to the current records of all loops first.
         * The records of a poll outside a loop count as handled only after a success, because the
         * exception of a failure may still abandon them. */
        unhandled_rewind(&self->unhandled, self->handle, REWIND_LOOPS);
        PyThreadState *thread = PyEval_SaveThread();
        int rc = bus_assign(self->handle, assignments, count);
        PyEval_RestoreThread(thread);
        if (rc == 0)
            unhandled_finish(&self->unhandled, NO_LOOP);
        leave(self, outer);
        result = none_or_error(rc);
    }
    free(assignments);
    return result;
}

static PyObject *
subscribe(struct consumer *self, PyObject *tuple,
    int (*function)(struct bus_consumer *, const char *const *, size_t))
{
    Py_ssize_t count = PyTuple_Size(tuple), parsed = 0;
    if (count < 0)
        return NULL;
    const char **topics = calloc((size_t)count + 1, sizeof *topics);
    if (!topics)
        return PyErr_NoMemory();
    while (parsed < count && PyArg_Parse(PyTuple_GetItem(tuple, parsed), "s", &topics[parsed]))
        parsed++;

    enum state outer;
    PyObject *result = NULL;
    if (parsed == count && enter_to_move(self, IDLE, &outer)) {
        PyThreadState *thread = PyEval_SaveThread();
        int rc = function(self->handle, topics, (size_t)count);
        PyEval_RestoreThread(thread);
        leave(self, outer);
        result = none_or_error(rc);
    }
    free(topics);
    return result;
}

static PyObject *
consumer_subscribe(struct consumer *self, PyObject *tuple)
{
    return subscribe(self, tuple, bus_subscribe);
}

static PyObject *
consumer_subscribe_shared(struct consumer *self, PyObject *tuple)
{
    self->is_worker = true;
    return subscribe(self, tuple, bus_subscribe_shared);
}

/* ack(message, type, delay_ms, reason) needs no turn, like stop(). */
static PyObject *
consumer_ack(struct consumer *self, PyObject *args)
{
    PyObject *message;
    int type, delay_ms;
    const char *reason;
    if (!PyArg_ParseTuple(args, "O!iiz", message_type, &message, &type, &delay_ms, &reason) ||
        !check_not_inherited(self->forks))
        return NULL;
    const struct bus_record *job = message_job(message);
    if (!job)
        return PyErr_Format(PyExc_ValueError, "the message is not a job");
    if (self->is_closing)
        return error_raise(BUS_ERR_WRONG_STATE, "the queue is closed");

    if (type == BUS_RELEASE)
        return none_or_error(bus_retry(self->handle, job, delay_ms));
    if (type == BUS_REJECT)
        return none_or_error(bus_reject(self->handle, job, reason));
    return none_or_error(bus_ack(self->handle, job, (enum bus_ack_type)type));
}

/* is_locked(message) needs no turn either. */
static PyObject *
consumer_is_locked(struct consumer *self, PyObject *args)
{
    PyObject *message;
    if (!PyArg_ParseTuple(args, "O!", message_type, &message) || !check_not_inherited(self->forks))
        return NULL;
    const struct bus_record *job = message_job(message);
    return PyBool_FromLong(job && !self->is_closing && bus_record_lock_ms(self->handle, job) > 0);
}

static PyObject *
consumer_unsubscribe(struct consumer *self, PyObject *listener)
{
    enum state outer;
    int count;
    if (!enter(self, IDLE, &outer))
        return NULL;
    bool done = dispatch_call(self, listener, &(struct call){.function = UNSUBSCRIBE}, &count);
    leave(self, outer);
    return done ? new_reference(Py_None) : NULL;
}

static int
commit_sync(
    struct consumer *self, const struct bus_assignment *offsets, size_t count, int timeout_ms)
{
    PyThreadState *thread = PyEval_SaveThread();
    int rc = offsets ? bus_commit_offsets(self->handle, offsets, count, timeout_ms)
                     : bus_commit_sync(self->handle, timeout_ms);
    PyEval_RestoreThread(thread);
    return rc;
}

/* commit(offsets or None, asynchronous, has_callback, timeout_ms) */
static PyObject *
consumer_commit(struct consumer *self, PyObject *args)
{
    PyObject *tuple, *result = NULL;
    int is_async, has_callback, timeout_ms;
    size_t count = 0;
    struct bus_assignment *offsets = NULL;
    if (!PyArg_ParseTuple(args, "Oppi", &tuple, &is_async, &has_callback, &timeout_ms) ||
        (tuple != Py_None && !(offsets = offsets_parse(tuple, &count))))
        return NULL;

    enum state outer;
    if (enter(self, IN_CALLBACK, &outer)) {
        /* libbus allows no asynchronous commit from a callback. */
        is_async = is_async && outer == IDLE;
        bus_commit_callback *callback = has_callback ? on_commit : NULL;
        int rc = is_async ? bus_commit_async(self->handle, offsets, count, callback, self)
                          : commit_sync(self, offsets, count, timeout_ms);
        if (rc == 0)
            unhandled_commit(&self->unhandled, offsets, count);
        leave(self, outer);
        result = none_or_error(rc);
    }
    free(offsets);
    return result;
}

PyObject *
consumer_end_transaction(PyObject *consumer, struct bus_producer *producer, bool commits,
    PyObject *offsets, int timeout_ms)
{
    struct consumer *self = (struct consumer *)consumer;
    PyObject *result = NULL;
    size_t count = 0;
    struct bus_assignment *list = NULL;
    enum state outer;
    if (offsets != Py_None && !(list = offsets_parse(offsets, &count)))
        return NULL;

    if (enter_to_move(self, IN_CALLBACK, &outer)) {
        /* If the commit fails, the abort returns to all uncommitted records. */
        unhandled_commit(&self->unhandled, list, count);
        PyThreadState *thread = PyEval_SaveThread();
        int rc = commits ? bus_transaction_commit_offsets(
                               producer, self->handle, list, count, timeout_ms)
                         : bus_transaction_abort(producer, self->handle, timeout_ms);
        PyEval_RestoreThread(thread);
        leave(self, outer);
        result = none_or_error(rc);
    }
    free(list);
    return result;
}

/* ---- calls for one partition ----------------------------------------------------------------- */

/* Calls a function with (topic, partition, offset or time). */
static PyObject *
set_offset(struct consumer *self, PyObject *args,
    int (*function)(struct bus_consumer *, const char *, int32_t, int64_t))
{
    const char *topic;
    int partition;
    long long offset;
    enum state outer;
    if (!PyArg_ParseTuple(args, "siL", &topic, &partition, &offset) ||
        !enter_to_move(self, IN_ASSIGN_CALLBACK, &outer))
        return NULL;

    PyThreadState *thread = PyEval_SaveThread();
    int rc = function(self->handle, topic, partition, offset);
    PyEval_RestoreThread(thread);
    if (rc == 0)
        unhandled_forget(&self->unhandled, topic, partition, INT64_MAX);
    leave(self, outer);
    return none_or_error(rc);
}

/* Calls a function with (topic, partition), and returns the offset that it gets. */
static PyObject *
get_offset(struct consumer *self, PyObject *args,
    int (*function)(struct bus_consumer *, const char *, int32_t, int64_t *))
{
    const char *topic;
    int partition;
    int64_t offset;
    enum state outer;
    if (!PyArg_ParseTuple(args, "si", &topic, &partition) || !enter(self, IN_CALLBACK, &outer))
        return NULL;

    bool may_wait = function != bus_position;
    PyThreadState *thread = may_wait ? PyEval_SaveThread() : NULL;
    int rc = function(self->handle, topic, partition, &offset);
    if (thread)
        PyEval_RestoreThread(thread);
    leave(self, outer);
    return rc < 0 ? none_or_error(rc) : PyLong_FromLongLong(offset);
}

static PyObject *
consumer_seek(struct consumer *self, PyObject *args)
{
    return set_offset(self, args, bus_seek);
}

static PyObject *
consumer_seek_time(struct consumer *self, PyObject *args)
{
    return set_offset(self, args, bus_seek_time);
}

static PyObject *
consumer_position(struct consumer *self, PyObject *args)
{
    return get_offset(self, args, bus_position);
}

static PyObject *
consumer_save_position(struct consumer *self, PyObject *args)
{
    const char *topic;
    char text[BUS_POSITION_BYTES];
    int partition;
    enum state outer;
    if (!PyArg_ParseTuple(args, "si", &topic, &partition) || !enter(self, IN_CALLBACK, &outer))
        return NULL;
    int rc = bus_position_save(self->handle, topic, partition, text);
    leave(self, outer);
    return rc < 0 ? none_or_error(rc) : PyUnicode_FromString(text);
}

static PyObject *
consumer_flush_position(struct consumer *self, PyObject *args)
{
    const char *topic;
    int partition;
    enum state outer;
    if (!PyArg_ParseTuple(args, "si", &topic, &partition) || !enter(self, IN_CALLBACK, &outer))
        return NULL;

    PyThreadState *thread = PyEval_SaveThread();
    int rc = bus_position_flush(self->handle, topic, partition);
    PyEval_RestoreThread(thread);
    leave(self, outer);
    return none_or_error(rc);
}

static PyObject *
consumer_restore_position(struct consumer *self, PyObject *args)
{
    const char *topic, *text;
    int partition;
    enum state outer;
    if (!PyArg_ParseTuple(args, "sis", &topic, &partition, &text) ||
        !enter_to_move(self, IN_ASSIGN_CALLBACK, &outer))
        return NULL;

    PyThreadState *thread = PyEval_SaveThread();
    int rc = bus_position_restore(self->handle, topic, partition, text);
    PyEval_RestoreThread(thread);
    if (rc == 0)
        unhandled_forget(&self->unhandled, topic, partition, INT64_MAX);
    leave(self, outer);
    return none_or_error(rc);
}

static PyObject *
consumer_committed(struct consumer *self, PyObject *args)
{
    return get_offset(self, args, bus_committed);
}

static PyObject *
consumer_set_paused(struct consumer *self, PyObject *args)
{
    const char *topic;
    int partition, paused;
    enum state outer;
    if (!PyArg_ParseTuple(args, "sip", &topic, &partition, &paused) ||
        !enter_to_move(self, IDLE, &outer))
        return NULL;
    int rc = (paused ? bus_pause : bus_resume)(self->handle, topic, partition);
    leave(self, outer);
    return none_or_error(rc);
}

static PyObject *
consumer_path(struct consumer *self, PyObject *args)
{
    const char *topic, *reason;
    int partition;
    enum state outer;
    if (!PyArg_ParseTuple(args, "si", &topic, &partition) || !enter(self, IDLE, &outer))
        return NULL;
    int rc = bus_consumer_path(self->handle, topic, partition, &reason);
    leave(self, outer);
    return rc < 0 ? none_or_error(rc) : Py_BuildValue("is", rc, reason);
}

static PyObject *
consumer_counters(struct consumer *self, PyObject *Py_UNUSED(args))
{
    struct bus_consumer_counters counters;
    enum state outer;
    if (!enter(self, IN_CALLBACK, &outer))
        return NULL;
    bus_consumer_get_counters(self->handle, &counters);
    leave(self, outer);
#define COUNTER(name) #name, (unsigned long long)counters.name
    return Py_BuildValue("{sKsKsKsKsKsKsKsKsKsKsKsK}", COUNTER(records), COUNTER(bytes),
        COUNTER(direct_records), COUNTER(broker_records), COUNTER(copied_values),
        COUNTER(offset_resets), COUNTER(skipped_records), COUNTER(rebalances),
        COUNTER(lost_partitions), COUNTER(commits), COUNTER(failed_commits),
        COUNTER(superseded_records));
#undef COUNTER
}

/* ---- the object ------------------------------------------------------------------------------ */

static PyObject *
consumer_in_callback(struct consumer *self, PyObject *Py_UNUSED(args))
{
    return PyBool_FromLong(is_owner(self));
}

static PyObject *
consumer_is_closed(struct consumer *self, PyObject *Py_UNUSED(args))
{
    return PyBool_FromLong(self->is_closing);
}

/* close(listener, timeout_ms) */
static PyObject *
consumer_close(struct consumer *self, PyObject *args)
{
    PyObject *listener;
    struct call call = {.function = CLOSE};
    enum state outer;
    int count;
    if (!PyArg_ParseTuple(args, "Oi", &listener, &call.timeout_ms))
        return NULL;

    if (self->forks != fork_count)
        return new_reference(Py_None);

    /* Another thread may close the consumer while this one waits for its turn. */
    if (!await_turn(self))
        return NULL;
    if (!self->handle)
        return new_reference(Py_None);
    if (!take_turn(self, IDLE, &outer))
        return NULL;

    self->is_closing = true;
    bool done = dispatch_call(self, listener, &call, &count);
    self->handle = NULL;
    leave(self, outer);
    Py_CLEAR(self->connection);
    return done ? new_reference(Py_None) : NULL;
}

static PyObject *
consumer_new(PyTypeObject *type, PyObject *args, PyObject *Py_UNUSED(keywords))
{
    struct connection *connection;
    int zero_copy;
    if (!PyArg_ParseTuple(args, "O!p", connection_type, &connection, &zero_copy))
        return NULL;

    struct consumer *self = object_new((PyObject *)type);
    if (!self)
        return NULL;
    self->forks = fork_count;
    self->connection = new_reference(&connection->ob_base);
    self->zero_copy = zero_copy;
    self->state = IDLE;
    self->next = consumers;
    consumers = self;

    int rc = bus_consumer_open(connection->bus, connection->config, &self->handle);
    if (rc < 0) {
        error_raise(rc, bus_error());
        Py_DECREF(&self->ob_base);
        return NULL;
    }
    bus_consumer_on_rebalance(self->handle, on_rebalance, self);
    bus_consumer_on_reset(self->handle, on_reset, self);
    return &self->ob_base;
}

/* The program may be ending with an exception, so even its last poll counts as unhandled. */
static void
rewind_unclosed(struct consumer *self)
{
    unhandled_abandon(&self->unhandled, NO_LOOP);
    unhandled_rewind(&self->unhandled, self->handle, REWIND_LOOPS);
}

/* Returns the group for which an open consumer commits automatically, or NULL. */
static const char *
autocommit_group(const struct consumer *self)
{
    const struct bus_config *config = ((struct connection *)self->connection)->config;
    const char *group = bus_config_get(config, "group.id");
    bool is_enabled = strcmp(bus_config_get(config, "enable.auto.commit"), "true") == 0;
    return is_enabled && !self->is_worker && group && *group ? group : NULL;
}

static void
close_at_exit(struct consumer *self, int timeout_ms)
{
    const char *group = autocommit_group(self);
    if (!group && !self->is_worker)
        return;

    /* A daemon thread may still be in libbus. Even between its calls, it was stopped at an
     * arbitrary point, perhaps with records that it had only queued for the main thread. */
    if (self->state != IDLE || !pthread_equal(self->reader, pthread_self())) {
        if (group)
            fprintf(stderr,
                "shmbus: group %s may get its last records again, because another thread's "
                "consumer was not closed; close it before the process ends\n",
                group);
        return;
    }

    rewind_unclosed(self);
    if (bus_consumer_close(&self->handle, timeout_ms) < 0)
        fprintf(stderr, "shmbus: the last records of an unclosed consumer may be repeated: %s\n",
            bus_error());
}

void
consumers_close_at_exit(int timeout_ms)
{
    int64_t until_ms = now_ms() + timeout_ms;
    for (struct consumer *each = consumers; each; each = each->next) {
        int64_t remaining_ms = until_ms - now_ms();
        if (each->handle && each->has_read && each->forks == fork_count)
            close_at_exit(each, remaining_ms > 0 ? (int)remaining_ms : 0);
    }
}

static void
consumer_dealloc(struct consumer *self)
{
    struct consumer **link = &consumers;
    while (*link != self)
        link = &(*link)->next;
    *link = self->next;

    if (self->handle && self->forks == fork_count) {
        rewind_unclosed(self);
        PyThreadState *thread = PyEval_SaveThread();
        (void)bus_consumer_close(&self->handle, -1);
        PyEval_RestoreThread(thread);
    }

    Py_XDECREF(self->connection);
    free(self->unhandled.ranges);
    free(self->records);
    object_free(self);
}

static PyMethodDef methods[] = {
    METHOD("poll", consumer_poll, METH_VARARGS, NULL),
    METHOD("poll_ahead", consumer_poll_ahead, METH_VARARGS, NULL),
    METHOD("expire_kept", consumer_expire_kept, METH_NOARGS, NULL),
    METHOD("call_as_owner", consumer_call_as_owner, METH_O, NULL),
    METHOD("has_waiters", consumer_has_waiters, METH_NOARGS, NULL),
    METHOD("finish", consumer_finish, METH_VARARGS, NULL),
    METHOD("abandon", consumer_abandon, METH_VARARGS, NULL),
    METHOD("stop", consumer_stop, METH_NOARGS, NULL),
    METHOD("is_stopped", consumer_is_stopped, METH_NOARGS, NULL),
    METHOD("set_concurrency", consumer_set_concurrency, METH_VARARGS, NULL),
    METHOD("fileno", consumer_fileno, METH_NOARGS, NULL),
    METHOD("duplicate_fd", consumer_duplicate_fd, METH_NOARGS, NULL),
    METHOD("assign", consumer_assign, METH_O, NULL),
    METHOD("subscribe", consumer_subscribe, METH_O, NULL),
    METHOD("subscribe_shared", consumer_subscribe_shared, METH_O, NULL),
    METHOD("ack", consumer_ack, METH_VARARGS, NULL),
    METHOD("is_locked", consumer_is_locked, METH_VARARGS, NULL),
    METHOD("unsubscribe", consumer_unsubscribe, METH_O, NULL),
    METHOD("commit", consumer_commit, METH_VARARGS, NULL),
    METHOD("seek", consumer_seek, METH_VARARGS, NULL),
    METHOD("seek_time", consumer_seek_time, METH_VARARGS, NULL),
    METHOD("position", consumer_position, METH_VARARGS, NULL),
    METHOD("save_position", consumer_save_position, METH_VARARGS, NULL),
    METHOD("flush_position", consumer_flush_position, METH_VARARGS, NULL),
    METHOD("restore_position", consumer_restore_position, METH_VARARGS, NULL),
    METHOD("committed", consumer_committed, METH_VARARGS, NULL),
    METHOD("set_paused", consumer_set_paused, METH_VARARGS, NULL),
    METHOD("path", consumer_path, METH_VARARGS, NULL),
    METHOD("counters", consumer_counters, METH_NOARGS, NULL),
    METHOD("in_callback", consumer_in_callback, METH_NOARGS, NULL),
    METHOD("is_closed", consumer_is_closed, METH_NOARGS, NULL),
    METHOD("close", consumer_close, METH_VARARGS, NULL),
    {0},
};

static PyType_Slot slots[] = {
    SLOT(Py_tp_new, consumer_new),
    SLOT(Py_tp_dealloc, consumer_dealloc),
    SLOT(Py_tp_methods, methods),
    {0},
};

PyType_Spec consumer_spec = {
    "shmbus._native.Consumer", sizeof(struct consumer), 0, Py_TPFLAGS_DEFAULT, slots};
