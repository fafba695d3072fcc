/* SPDX-License-Identifier: Apache-2.0
 * The event loop: a thin wrapper that keeps libuv out of all other layers.
 *
 * Every function except loop_async_send() must be called on the event loop thread. A callback may
 * stop or free its own handle. The free functions take the address of the handle and set it to
 * NULL; the memory is released once libuv has closed the handle.
 */
#ifndef RUNTIME_LOOP_H
#define RUNTIME_LOOP_H

#include <stdbool.h>
#include <stdint.h>

struct loop;

/** Creates an event loop in `*loop`. Returns 0 or a negative error. */
int loop_new(struct loop **loop);

/** Finishes pending closes and frees the loop. All of its handles must have been freed. */
void loop_free(struct loop **loop);

/** Runs the loop until loop_stop() is called. Blocks. */
void loop_run(struct loop *loop);

/** Makes loop_run() return after the current iteration. */
void loop_stop(struct loop *loop);

/** Runs one iteration of the loop without waiting for events. */
void loop_run_once(struct loop *loop);

/** Returns CLOCK_MONOTONIC as of the start of the current iteration, in milliseconds. */
int64_t loop_now_ms(const struct loop *loop);

struct loop_timer;

/** Creates a stopped timer in `*timer`. Returns 0 or NO_MEMORY. */
int loop_timer_new(
    struct loop *loop, void (*fire)(void *context), void *context, struct loop_timer **timer);

/**
 * Arms the timer to fire after at least `after_ms` and then every `repeat_ms` (0: only once).
 * Restarts a timer that is already armed.
 */
void loop_timer_start(struct loop_timer *timer, int64_t after_ms, int64_t repeat_ms);

/** Disarms the timer. */
void loop_timer_stop(struct loop_timer *timer);

/** Stops and frees the timer. */
void loop_timer_free(struct loop_timer **timer);

/** Poll events of a file descriptor; a bit mask. */
enum loop_ready {
    LOOP_READABLE = 1,
    LOOP_WRITABLE = 2,
    LOOP_BROKEN = 4, /* the other end hung up, or polling failed */
};

struct loop_fd;

/**
 * Creates a watch on `fd`. The caller still owns the fd and must keep it open until loop_fd_free().
 * Returns 0 or a negative error.
 */
int loop_fd_new(struct loop *loop, int fd, void (*ready)(void *context, unsigned what),
    void *context, struct loop_fd **watch);

/** Sets the events to poll for, as a mask of enum loop_ready; 0 stops polling. */
void loop_fd_set_events(struct loop_fd *watch, unsigned mask);

/** Stops and frees the watch; the file descriptor may be closed afterwards. */
void loop_fd_free(struct loop_fd **watch);

struct loop_async;

/** Creates a handle through which other threads schedule `run` on the event loop. */
int loop_async_new(
    struct loop *loop, void (*run)(void *context), void *context, struct loop_async **async);

/** Schedules the handle's callback; several sends may be coalesced. Thread: any. Blocks: no. */
void loop_async_send(struct loop_async *async);

/** Stops and frees the handle. No other thread may still send to it. */
void loop_async_free(struct loop_async **async);

struct loop_signal;

/** Arranges for `run` to be called on the event loop when the process receives the signal. */
int loop_signal_new(struct loop *loop, int number, void (*run)(void *context), void *context,
    struct loop_signal **watch);

/** Stops and frees the signal watch. */
void loop_signal_free(struct loop_signal **watch);

#endif
