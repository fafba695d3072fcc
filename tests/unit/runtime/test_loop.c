/* SPDX-License-Identifier: Apache-2.0
 * The event loop: timers, file descriptors, async handles and signals.
 */
#include "runtime/loop.h"

#include "unit/unit.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

struct loop_fixture {
    struct loop *loop;
    struct loop_timer *timer, *other;
    struct loop_fd *watch;
    struct loop_async *async;
    struct loop_signal *signal;
    int count;
    unsigned what;
};

static void
set_up(struct loop_fixture *fixture)
{
    *fixture = (struct loop_fixture){0};
    CU_ASSERT_EQUAL_FATAL(loop_new(&fixture->loop), 0);
}

static void
tear_down(struct loop_fixture *fixture)
{
    loop_timer_free(&fixture->timer);
    loop_timer_free(&fixture->other);
    loop_fd_free(&fixture->watch);
    loop_async_free(&fixture->async);
    loop_signal_free(&fixture->signal);
    loop_free(&fixture->loop);
    CU_ASSERT_PTR_NULL(fixture->loop);
}

static void
count_to_three(void *context)
{
    struct loop_fixture *fixture = context;
    if (++fixture->count == 3)
        loop_stop(fixture->loop);
}

static void
free_both(void *context)
{
    struct loop_fixture *fixture = context;
    fixture->count++;
    loop_timer_free(&fixture->timer);
    loop_timer_free(&fixture->other);
    loop_stop(fixture->loop);
}

static void
stop_loop(void *context)
{
    struct loop_fixture *fixture = context;
    fixture->count++;
    loop_stop(fixture->loop);
}

static void
test_timers(void)
{
    struct loop_fixture fixture;
    set_up(&fixture);
    CU_ASSERT_EQUAL_FATAL(
        loop_timer_new(fixture.loop, count_to_three, &fixture, &fixture.timer), 0);

    loop_timer_start(fixture.timer, 0, 1);
    loop_run(fixture.loop);
    CU_ASSERT_EQUAL(fixture.count, 3);

    /* Run until a later timer fires, so that the stopped one would have been due. */
    loop_timer_stop(fixture.timer);
    CU_ASSERT_EQUAL_FATAL(loop_timer_new(fixture.loop, stop_loop, &fixture, &fixture.other), 0);
    loop_timer_start(fixture.other, 5, 0);
    loop_run(fixture.loop);
    CU_ASSERT_EQUAL(fixture.count, 4);
    tear_down(&fixture);
}

/** Two timers are due in the same iteration, and the first frees both. */
static void
test_free_inside(void)
{
    struct loop_fixture fixture;
    set_up(&fixture);
    CU_ASSERT_EQUAL_FATAL(loop_timer_new(fixture.loop, free_both, &fixture, &fixture.timer), 0);
    CU_ASSERT_EQUAL_FATAL(loop_timer_new(fixture.loop, free_both, &fixture, &fixture.other), 0);

    loop_timer_start(fixture.timer, -5, 0);
    loop_timer_start(fixture.other, -5, 0);
    loop_run(fixture.loop);
    CU_ASSERT_EQUAL(fixture.count, 1);
    tear_down(&fixture);
}

static void
on_ready(void *context, unsigned what)
{
    struct loop_fixture *fixture = context;
    fixture->what = what;
    fixture->count++;
    loop_stop(fixture->loop);
}

static void
test_file_descriptors(void)
{
    struct loop_fixture fixture;
    int pair[2];
    set_up(&fixture);
    CU_ASSERT_EQUAL_FATAL(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
    CU_ASSERT_EQUAL_FATAL(
        loop_fd_new(fixture.loop, pair[0], on_ready, &fixture, &fixture.watch), 0);

    loop_fd_set_events(fixture.watch, LOOP_WRITABLE);
    loop_run(fixture.loop);
    CU_ASSERT_EQUAL(fixture.what, LOOP_WRITABLE);

    CU_ASSERT_EQUAL(write(pair[1], "x", 1), 1);
    loop_fd_set_events(fixture.watch, LOOP_READABLE);
    loop_run(fixture.loop);
    CU_ASSERT_EQUAL(fixture.what, LOOP_READABLE);

    loop_fd_set_events(fixture.watch, LOOP_BROKEN);
    fixture.count = 0;
    loop_run_once(fixture.loop);
    CU_ASSERT_EQUAL(fixture.count, 0); /* still readable, but not polled for that */

    close(pair[1]);
    loop_run(fixture.loop);
    CU_ASSERT(fixture.what & LOOP_BROKEN);

    loop_fd_set_events(fixture.watch, 0);
    fixture.count = 0;
    loop_run_once(fixture.loop);
    CU_ASSERT_EQUAL(fixture.count, 0);

    tear_down(&fixture);
    close(pair[0]);
}

static void *
send_async(void *arg)
{
    loop_async_send(arg);
    return NULL;
}

static void
test_async(void)
{
    struct loop_fixture fixture;
    pthread_t thread;
    set_up(&fixture);
    CU_ASSERT_EQUAL_FATAL(loop_async_new(fixture.loop, stop_loop, &fixture, &fixture.async), 0);

    CU_ASSERT_EQUAL_FATAL(pthread_create(&thread, NULL, send_async, fixture.async), 0);
    loop_run(fixture.loop);
    pthread_join(thread, NULL);
    CU_ASSERT_EQUAL(fixture.count, 1);
    tear_down(&fixture);
}

static void
test_signals(void)
{
    struct loop_fixture fixture;
    set_up(&fixture);
    CU_ASSERT_EQUAL_FATAL(
        loop_signal_new(fixture.loop, SIGUSR1, stop_loop, &fixture, &fixture.signal), 0);

    CU_ASSERT_EQUAL(raise(SIGUSR1), 0);
    loop_run(fixture.loop);
    CU_ASSERT_EQUAL(fixture.count, 1);
    CU_ASSERT_PTR_NOT_NULL(fixture.signal);

    struct loop_signal *none;
    CU_ASSERT(loop_signal_new(fixture.loop, SIGKILL, stop_loop, &fixture, &none) < 0);
    tear_down(&fixture);
}

static const struct unit_case cases[] = {
    {"timers fire, repeat and stop", test_timers},
    {"a callback frees its own and another due timer", test_free_inside},
    {"file descriptors report the requested events", test_file_descriptors},
    {"another thread can wake the loop", test_async},
    {"a signal reaches the loop", test_signals},
    {NULL, NULL},
};

void
register_loop(void)
{
    unit_register("loop", cases);
}
