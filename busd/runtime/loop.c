/* SPDX-License-Identifier: Apache-2.0
 * The event loop, implemented with libuv.
 */
#include "runtime/loop.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"

#include <stdlib.h>
#include <uv.h>

struct loop {
    uv_loop_t uv;
};

/*
 * Each handle begins with the libuv handle, whose `data` points back to it. Freeing the handle sets
 * `data` to NULL, so that a callback that is still pending is dropped.
 */
struct loop_timer {
    uv_timer_t uv;
    void (*fire)(void *context);
    void *context;
};

struct loop_fd {
    uv_poll_t uv;
    void (*ready)(void *context, unsigned what);
    void *context;
};

struct loop_async {
    uv_async_t uv;
    void (*run)(void *context);
    void *context;
};

struct loop_signal {
    uv_signal_t uv;
    void (*run)(void *context);
    void *context;
};

static int
uv_error(int rc, const char *what)
{
    return rc == UV_ENOMEM ? err_no_memory() : err_sys(-rc, "%s", what);
}

int
loop_new(struct loop **loop)
{
    *loop = NULL;
    struct loop *l = calloc(1, sizeof *l);
    if (!l)
        return err_no_memory();

    int rc = uv_loop_init(&l->uv);
    if (rc < 0) {
        free(l);
        return uv_error(rc, "cannot create the event loop");
    }

    *loop = l;
    return 0;
}

void
loop_free(struct loop **loop)
{
    if (!*loop)
        return;
    /* libuv needs an iteration or two to finish closing the handles that were freed. */
    for (int i = 0; i < 8 && uv_run(&(*loop)->uv, UV_RUN_NOWAIT) != 0; i++)
        continue;
    MUST(uv_loop_close(&(*loop)->uv) == 0);
    free(*loop);
    *loop = NULL;
}

void
loop_run(struct loop *loop)
{
    uv_run(&loop->uv, UV_RUN_DEFAULT);
}

void
loop_stop(struct loop *loop)
{
    uv_stop(&loop->uv);
}

void
loop_run_once(struct loop *loop)
{
    uv_run(&loop->uv, UV_RUN_NOWAIT);
}

int64_t
loop_now_ms(const struct loop *loop)
{
    return (int64_t)uv_now(&loop->uv);
}

static void
on_closed(uv_handle_t *handle)
{
    free(handle);
}

/** Closes and frees a handle. The libuv handle is its first member, so both share one address. */
static void
close_handle(uv_handle_t *handle)
{
    handle->data = NULL;
    uv_close(handle, on_closed);
}

/* ---- timers --------------------------------------------------------------------------------- */

int
loop_timer_new(
    struct loop *loop, void (*fire)(void *context), void *context, struct loop_timer **timer)
{
    *timer = NULL;
    struct loop_timer *t = calloc(1, sizeof *t);
    if (!t)
        return err_no_memory();

    uv_timer_init(&loop->uv, &t->uv);
    t->uv.data = t;
    t->fire = fire;
    t->context = context;
    *timer = t;
    return 0;
}

static void
on_timer(uv_timer_t *uv)
{
    struct loop_timer *timer = uv->data;
    if (timer)
        timer->fire(timer->context);
}

void
loop_timer_start(struct loop_timer *timer, int64_t after_ms, int64_t repeat_ms)
{
    uint64_t after = after_ms > 0 ? (uint64_t)after_ms : 0;
    uint64_t repeat = repeat_ms > 0 ? (uint64_t)repeat_ms : 0;
    /* libuv measures from the start of the iteration, which may be a while ago. Compensate here
     * instead of updating its clock, so that loop_now_ms() stays constant within an iteration. */
    uint64_t now = uv_hrtime() / NS_PER_MS, loop_now = uv_now(timer->uv.loop);
    uv_timer_start(&timer->uv, on_timer, after + (now > loop_now ? now - loop_now : 0), repeat);
}

void
loop_timer_stop(struct loop_timer *timer)
{
    uv_timer_stop(&timer->uv);
}

void
loop_timer_free(struct loop_timer **timer)
{
    if (*timer)
        close_handle((uv_handle_t *)&(*timer)->uv);
    *timer = NULL;
}

/* ---- file descriptors ----------------------------------------------------------------------- */

int
loop_fd_new(struct loop *loop, int fd, void (*ready)(void *context, unsigned what), void *context,
    struct loop_fd **watch)
{
    *watch = NULL;
    struct loop_fd *w = calloc(1, sizeof *w);
    if (!w)
        return err_no_memory();

    int rc = uv_poll_init(&loop->uv, &w->uv, fd);
    if (rc < 0) {
        free(w);
        return uv_error(rc, "cannot poll a file descriptor");
    }

    w->uv.data = w;
    w->ready = ready;
    w->context = context;
    *watch = w;
    return 0;
}

static void
on_poll(uv_poll_t *uv, int status, int events)
{
    struct loop_fd *watch = uv->data;
    if (!watch)
        return;

    unsigned what = status < 0 || (events & UV_DISCONNECT) ? LOOP_BROKEN : 0;
    if (events & UV_READABLE)
        what |= LOOP_READABLE;
    if (events & UV_WRITABLE)
        what |= LOOP_WRITABLE;
    watch->ready(watch->context, what);
}

void
loop_fd_set_events(struct loop_fd *watch, unsigned mask)
{
    int events = 0;
    if (mask & LOOP_READABLE)
        events |= UV_READABLE;
    if (mask & LOOP_WRITABLE)
        events |= UV_WRITABLE;
    if (mask & LOOP_BROKEN)
        events |= UV_DISCONNECT;

    if (events == 0)
        uv_poll_stop(&watch->uv);
    else
        MUST(uv_poll_start(&watch->uv, events, on_poll) == 0);
}

void
loop_fd_free(struct loop_fd **watch)
{
    if (*watch)
        close_handle((uv_handle_t *)&(*watch)->uv);
    *watch = NULL;
}

/* ---- async handles and signals --------------------------------------------------------------- */

static void
on_async(uv_async_t *uv)
{
    struct loop_async *async = uv->data;
    if (async)
        async->run(async->context);
}

int
loop_async_new(
    struct loop *loop, void (*run)(void *context), void *context, struct loop_async **async)
{
    *async = NULL;
    struct loop_async *p = calloc(1, sizeof *p);
    if (!p)
        return err_no_memory();

    int rc = uv_async_init(&loop->uv, &p->uv, on_async);
    if (rc < 0) {
        free(p);
        return uv_error(rc, "cannot create a wake-up handle for the event loop");
    }

    p->uv.data = p;
    p->run = run;
    p->context = context;
    *async = p;
    return 0;
}

void
loop_async_send(struct loop_async *async)
{
    uv_async_send(&async->uv);
}

void
loop_async_free(struct loop_async **async)
{
    if (*async)
        close_handle((uv_handle_t *)&(*async)->uv);
    *async = NULL;
}

static void
on_signal(uv_signal_t *uv, int number)
{
    (void)number;
    struct loop_signal *watch = uv->data;
    if (watch)
        watch->run(watch->context);
}

int
loop_signal_new(struct loop *loop, int number, void (*run)(void *context), void *context,
    struct loop_signal **watch)
{
    *watch = NULL;
    struct loop_signal *w = calloc(1, sizeof *w);
    if (!w)
        return err_no_memory();

    int rc = uv_signal_init(&loop->uv, &w->uv);
    if (rc < 0) {
        free(w);
        return uv_error(rc, "cannot create a signal handle");
    }

    w->uv.data = w;
    w->run = run;
    w->context = context;
    rc = uv_signal_start(&w->uv, on_signal, number);
    if (rc < 0) {
        close_handle((uv_handle_t *)&w->uv);
        return uv_error(rc, "cannot install a signal handler");
    }

    *watch = w;
    return 0;
}

void
loop_signal_free(struct loop_signal **watch)
{
    if (*watch)
        close_handle((uv_handle_t *)&(*watch)->uv);
    *watch = NULL;
}
