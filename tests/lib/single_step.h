/* SPDX-License-Identifier: Apache-2.0
 * Makes a process stop itself after a number of instructions, on x86-64.
 *
 * The processor's trap flag sends the process a signal after each instruction. This is ten times
 * faster than single-stepping with ptrace().
 */
#ifndef TESTS_SINGLE_STEP_H
#define TESTS_SINGLE_STEP_H
#ifdef __x86_64__

#include <signal.h>
#include <stdint.h>
#include <ucontext.h>

enum { TRAP_FLAG = 0x100 }; /* in EFLAGS */

static volatile int64_t steps_left; /* instructions until the victim stops */

/** Handles SIGTRAP. */
static void
on_step(int signal, siginfo_t *info, void *context)
{
    (void)signal;
    (void)info;
    if (steps_left-- > 0)
        return;
    ((ucontext_t *)context)->uc_mcontext.gregs[REG_EFL] &= ~TRAP_FLAG;
    raise(SIGSTOP);
}

/** Starts to count. The first signal arrives after the next instruction. */
static void
begin_steps(void)
{
    struct sigaction action = {.sa_sigaction = on_step, .sa_flags = SA_SIGINFO};
    sigaction(SIGTRAP, &action, NULL);
    __builtin_ia32_writeeflags_u64(__builtin_ia32_readeflags_u64() | TRAP_FLAG);
}

/** Stops counting. */
static void
end_steps(void)
{
    __builtin_ia32_writeeflags_u64(__builtin_ia32_readeflags_u64() & ~(uint64_t)TRAP_FLAG);
}

#endif
#endif
