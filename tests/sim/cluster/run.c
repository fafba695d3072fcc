/* SPDX-License-Identifier: Apache-2.0
 * Gives each run a process and a directory. No static state of busd then passes from one seed to
 * the next, and a crash leaves no files.
 */
#include "sim/cluster/run.h"

#include "base/check.h"
#include "sim/cluster/machine/disk.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

enum { CPU_S_PER_1000_STEPS = 30 }; /* only an endless loop takes this long */

struct sim_cluster cluster;

static _Noreturn void
run_child(struct sim *sim, const char *dir, void (*run)(void))
{
    rlim_t cpu_s = (rlim_t)(sim->steps / 1000 + 2) * CPU_S_PER_1000_STEPS;
    struct rlimit files;
    setrlimit(RLIMIT_CPU, &(struct rlimit){cpu_s, cpu_s + 1});
    MUST(getrlimit(RLIMIT_NOFILE, &files) == 0);
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){files.rlim_max, files.rlim_max});

    signal(SIGABRT, SIG_DFL); /* the parent names the seed */
    cluster = (struct sim_cluster){.sim = sim, .dir = dir};
    run();

    if (sim->failed)
        _exit(0); /* the brokers are still open, which is no leak */
    cluster.sim = NULL;
    exit(0);
}

/** Returns the status of the child. A signal that would end this process ends the child first. */
static int
wait_for_child(pid_t child, const sigset_t *blocked)
{
    int status, received;
    while (waitpid(child, &status, WNOHANG) != child) {
        if ((received = sigwaitinfo(blocked, NULL)) < 0 || received == SIGCHLD)
            continue;

        kill(child, SIGKILL);
        MUST(waitpid(child, &status, 0) == child);
        raise(received); /* it stays pending until it is unblocked */
        break;
    }
    return status;
}

void
sim_run_in_child(struct sim *sim, void (*run)(void))
{
    char dir[] = "/dev/shm/cluster-sim-XXXXXX";
    sigset_t blocked, before;
    sigemptyset(&blocked);
    sigaddset(&blocked, SIGCHLD);
    sigaddset(&blocked, SIGHUP);
    sigaddset(&blocked, SIGINT);
    sigaddset(&blocked, SIGTERM);
    sigprocmask(SIG_BLOCK, &blocked, &before);

    /* The child returns its results through this shared copy. */
    struct sim *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    MUST(shared != MAP_FAILED && mkdtemp(dir));
    *shared = *sim;

    fflush(stdout);
    pid_t child = fork();
    MUST(child >= 0);
    if (child == 0) {
        sigprocmask(SIG_SETMASK, &before, NULL);
        run_child(shared, dir, run);
    }

    int status = wait_for_child(child, &blocked);
    *sim = *shared;
    munmap(shared, sizeof *shared);
    sim_remove_tree(dir);
    sigprocmask(SIG_SETMASK, &before, NULL);

    sim_must(sim, status == 0, "the run has ended with %s %d",
        WIFSIGNALED(status) ? "signal" : "status",
        WIFSIGNALED(status) ? WTERMSIG(status) : WEXITSTATUS(status));
}
