/* SPDX-License-Identifier: Apache-2.0
 * What the files of the native Consumer type share.
 */
#ifndef PYTHON_CONSUMER_H
#define PYTHON_CONSUMER_H

#include "native.h"
#include "unhandled.h"

struct dispatch;

/** Where the owner is. A call that is allowed in one state is also allowed in the later ones. */
enum state {
    IN_CALL,            /* only a finalizer, or the reset callback, can be running Python code */
    IN_CALLBACK,        /* may commit, and ask for offsets */
    IN_ASSIGN_CALLBACK, /* may also seek */
    IDLE,
};

struct consumer {
    PyObject ob_base;
    unsigned forks;
    PyObject *connection;
    struct bus_consumer *handle; /* NULL once closed */
    bool is_closing;
    bool is_stopped; /* unlike the flag of libbus, this outlasts the handle */
    bool has_failed; /* see bus_consumer_mark_failed() */
    bool handles_loss; /* the program has on_lost or on_revoke */
    bool is_worker;  /* from subscribe_shared() until it is closed */
    int zero_copy;
    enum state state;
    pthread_t owner;           /* unless IDLE */
    int waiters;               /* threads that wait for their turn */
    struct dispatch *dispatch; /* the owner's, or NULL */
    struct bus_record *records;
    int capacity;         /* of `records` */
    PyObject *last_topic; /* the name in the last Message, or NULL */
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

/* ---- consumer_call.c ------------------------------------------------------------------------- */

/** A call of libbus that may run callbacks. */
struct call {
    enum { TRY_POLL, POLL, UNSUBSCRIBE, CLOSE } function;
    int max_records, timeout_ms;
};

/**
 * Forgets the kept records. They are marked as unhandled, so a later poll reads them again. A
 * worker puts its jobs back, which does not count as a failed attempt.
 */
void consumer_drop_kept(struct consumer *self);

/** Returns true if this thread is in a call of the consumer, such as in one of its callbacks. */
bool turn_is_owner(const struct consumer *self);

/** Waits until no other thread is in a call. Fails if a signal handler raises an exception. */
bool turn_await(struct consumer *self);

/** Implements turn_enter(), after turn_await(). */
bool turn_take(struct consumer *self, enum state needed, enum state *outer);

/** Begins a call that needs the state `needed` or a later one. Pass `*outer` to turn_leave(). */
bool turn_enter(struct consumer *self, enum state needed, enum state *outer);

/** Like turn_enter(), for a call that may change which records come next. */
bool turn_enter_to_move(struct consumer *self, enum state needed, enum state *outer);

/** Ends the call that turn_enter() has begun. */
void turn_leave(struct consumer *self, enum state outer);

/**
 * Makes a call of libbus during a turn, and passes its callbacks to `listener`. Sets `*count` to
 * the records polled, even if a callback failed, or to -1 after WOULD_BLOCK.
 */
bool dispatch_call(struct consumer *self, PyObject *listener, const struct call *call, int *count);

/** The rebalance callback for libbus. `context` is the consumer. Acquires the GIL. */
void dispatch_rebalance(void *context, struct bus_consumer *handle, enum bus_rebalance event,
    const struct bus_assignment *assignments, size_t count);

/** The commit callback for libbus. `context` is the consumer. Acquires the GIL. */
void dispatch_commit(void *context, struct bus_consumer *handle, int rc,
    const struct bus_assignment *offsets, size_t count);

/** The reset callback for libbus. `context` is the consumer. Acquires the GIL. */
void dispatch_reset(void *context, const char *topic, int32_t partition, int64_t from, int64_t to);

/* ---- consumer_poll.c ------------------------------------------------------------------------- */

/**
 * poll(listener, max_records, timeout_ms, loop): returns a list, which may be empty early. With
 * NO_WAIT, returns None if the caller must have another thread call poll_ahead().
 */
PyObject *consumer_poll(struct consumer *self, PyObject *args);

/**
 * next_message(listener, loop) makes one turn of a loop: it forwards the log messages, and waits up
 * to WAIT_SLICE_MS for a Message. Returns None if there is none.
 */
PyObject *consumer_next_message(struct consumer *self, PyObject *const *args, Py_ssize_t count);

/**
 * poll_ahead(listener, max_records): waits for busd in place of a coroutine. The coroutine may be
 * cancelled meanwhile, so the records are only kept for the next poll. Returns whether there are
 * any.
 */
PyObject *consumer_poll_ahead(struct consumer *self, PyObject *args);

/**
 * expire_kept() follows a poll_ahead() whose coroutine has stopped waiting. The next poll may be
 * hours away. Jobs therefore go to other workers at once. Records stay only for a prompt poll,
 * since by a later one they may be superseded, or belong to another member.
 */
PyObject *consumer_expire_kept(struct consumer *self, PyObject *args);

#endif
