/* SPDX-License-Identifier: Apache-2.0
 * The output, the child processes and the signals of the demos.
 */
#include "demo/process.h"

#include "base/clock.h"

#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static volatile sig_atomic_t caught;

void
demo_step(const char *name)
{
    printf("  %-34s ", name);
    fflush(stdout);
}

static void
on_signal(int number)
{
    caught = number;
}

void
demo_catch_signals(void)
{
    static const int signals[] = {SIGHUP, SIGINT, SIGPIPE, SIGTERM};
    struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++)
        sigaction(signals[i], &action, NULL);
}

int
demo_signal(void)
{
    return caught;
}

pid_t
demo_fork(void)
{
    fflush(stdout);
    pid_t pid = fork();
    if (pid < 0)
        perror("demo: cannot start a process");
    if (pid == 0) {
        setpgid(0, 0);
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        signal(SIGTTOU, SIG_IGN); /* a background process may still report an error */
    }
    return pid;
}

bool
demo_wait_for(_Atomic int64_t *count, int64_t goal, _Atomic int *failed)
{
    struct timespec pause = {.tv_nsec = 200000};
    int64_t seen = -1, deadline_ms = 0;
    for (; !caught && !atomic_load(failed); nanosleep(&pause, NULL)) {
        int64_t value = atomic_load(count);
        if (value >= goal)
            return true;

        /* Any progress renews the deadline. */
        if (value != seen) {
            seen = value;
            deadline_ms = clock_mono_ms() + DEMO_TIMEOUT_MS;
        } else if (clock_mono_ms() > deadline_ms) {
            fprintf(stderr, "demo: timed out waiting for the producer and consumer\n");
            break;
        }
    }
    return false;
}

bool
demo_reap(pid_t pid, bool is_good)
{
    int status;
    if (pid < 0)
        return false;
    if (!is_good)
        kill(pid, SIGKILL);
    return waitpid(pid, &status, 0) == pid && WIFEXITED(status) && WEXITSTATUS(status) == 0 &&
           is_good;
}
