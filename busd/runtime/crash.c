/* SPDX-License-Identifier: Apache-2.0
 * The handler of the signals that report a crash.
 */
#include "config.h"

#include "runtime/crash.h"

#include "base/trace.h"

#include <execinfo.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <unistd.h>

enum {
    STACK_BYTES = 128 * 1024,
    FRAMES_MAX = 32,
    REPORT_TIMEOUT_S = 1,
    THREAD_NAME_BYTES = 16,
};

/* The signal of the first crash, or 0. It publishes no other data, so relaxed ordering suffices. */
static _Atomic int fatal_signal;

static void
unblock_signal(int number, void (*handler)(int))
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, number);
    signal(number, handler);
    pthread_sigmask(SIG_UNBLOCK, &set, NULL);
}

static _Noreturn void
end_process(int number)
{
    unblock_signal(number, SIG_DFL);
    raise(number);
    _exit(128 + number); /* the first process of a container cannot signal itself */
}

static void
on_timeout(int number)
{
    (void)number;
    end_process(atomic_load_explicit(&fatal_signal, memory_order_relaxed));
}

static void
on_crash(int number)
{
    /* Only the first thread that crashes writes a report. Any other waits for the process to
     * end. */
    int none = 0;
    if (!atomic_compare_exchange_strong_explicit(
            &fatal_signal, &none, number, memory_order_relaxed, memory_order_relaxed))
        for (;;)
            pause();

    /* The report can block on a full pipe, or on a lock of libc that this thread holds. The process
     * must end nevertheless, so that it is restarted. */
    unblock_signal(SIGALRM, on_timeout);
    alarm(REPORT_TIMEOUT_S);

    char thread[THREAD_NAME_BYTES] = "";
    void *frames[FRAMES_MAX];
    prctl(PR_GET_NAME, thread);
    trace_open(TRACE_ERROR); /* the configuration may not be loaded yet */
    trace(TRACE_ERROR,
        "busd " PACKAGE_VERSION " crashed with SIG%s (%s) in thread %s: start it again, and report "
        "this with the lines around this one",
        sigabbrev_np(number), sigdescr_np(number), thread);
    backtrace_symbols_fd(frames, backtrace(frames, FRAMES_MAX), STDERR_FILENO);
    end_process(number);
}

void
crash_install_handlers(void)
{
    static const int signals[] = {SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
    const struct sigaction action = {.sa_handler = on_crash, .sa_flags = SA_ONSTACK};
    void *frame;
    backtrace(&frame, 1); /* the first call allocates memory, which the handler must not do */
    crash_stack_new();

    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++) {
        struct sigaction previous;
        sigaction(signals[i], NULL, &previous);
        if (previous.sa_handler == SIG_DFL || previous.sa_handler == SIG_IGN)
            sigaction(signals[i], &action, NULL);
    }
}

void *
crash_stack_new(void)
{
    stack_t current;
    if (sigaltstack(NULL, &current) < 0 || !(current.ss_flags & SS_DISABLE))
        return NULL;

    void *stack = mmap(
        NULL, STACK_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK, -1, 0);
    if (stack == MAP_FAILED)
        return NULL;
    sigaltstack(&(stack_t){.ss_sp = stack, .ss_size = STACK_BYTES}, NULL);
    return stack;
}

void
crash_stack_free(void *stack)
{
    if (!stack)
        return;
    sigaltstack(&(stack_t){.ss_flags = SS_DISABLE}, NULL);
    munmap(stack, STACK_BYTES);
}
