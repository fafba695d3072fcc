/* SPDX-License-Identifier: Apache-2.0
 * The handler for SIGINT, SIGTERM and SIGHUP.
 */
#include "busctl/cli/interrupt.h"

#include <errno.h>
#include <signal.h>
#include <stddef.h>

static volatile sig_atomic_t signal_received;
static struct bus_consumer *volatile polling_consumer;

static void
on_signal(int signal_number)
{
    (void)signal_number;
    int saved = errno;
    signal_received = 1;
    struct bus_consumer *consumer = polling_consumer;
    if (consumer)
        bus_consumer_wakeup(consumer);
    errno = saved;
}

/* The handler is not reset, because both the shell and the kernel may report one hangup. */
static void
set_hangup_handler(void (*handler)(int))
{
    struct sigaction old;
    if (sigaction(SIGHUP, NULL, &old) == 0 && old.sa_handler != SIG_IGN)
        sigaction(SIGHUP, &(struct sigaction){.sa_handler = handler}, NULL);
}

void
interrupt_catch(struct bus_consumer *consumer)
{
    struct sigaction action = {.sa_handler = on_signal};
    action.sa_flags = (int)SA_RESETHAND;
    polling_consumer = consumer;
    sigemptyset(&action.sa_mask);
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    set_hangup_handler(on_signal);
}

void
interrupt_release(void)
{
    signal(SIGINT, SIG_DFL);
    signal(SIGTERM, SIG_DFL);
    set_hangup_handler(SIG_DFL);
    polling_consumer = NULL;
}

bool
interrupted(void)
{
    return signal_received != 0;
}
