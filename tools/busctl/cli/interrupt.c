/* SPDX-License-Identifier: Apache-2.0
 * The handler for SIGINT and SIGTERM.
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
        bus_wakeup(consumer);
    errno = saved;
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
}

void
interrupt_release(void)
{
    signal(SIGINT, SIG_DFL);
    signal(SIGTERM, SIG_DFL);
    polling_consumer = NULL;
}

bool
interrupted(void)
{
    return signal_received != 0;
}
