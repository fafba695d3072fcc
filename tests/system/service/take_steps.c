/* SPDX-License-Identifier: Apache-2.0
 * A server is killed or stopped at every instruction of a take and of its acceptance. busd runs in
 * this process, and the victim is a child that shares the page.
 *
 * While the victim is stopped, one of the rivals below acts. The victim is then killed, or it
 * continues. Each request must be answered, and twice only if the victim was killed between its
 * answer and the end of its acceptance.
 */
#include "base/check.h"
#include "base/trace.h"
#include "fuzz/take_fixture.h"
#include "lib/single_step.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#ifdef __x86_64__

enum { REQUESTS = 2, PERIOD_MS = 300 };
enum rival { NO_RIVAL, TAKES, FETCHES, ABSORBS, CLOSES, RIVALS };

static struct take_server victim = {"echo", "victim", .may_take = true};
static struct take_server taker = {"echo", "taker", .may_take = true};
static struct take_server fetcher = {"echo", "fetcher", .may_take = false};

/* What a server has done. That of the victim is in shared memory. */
static volatile struct progress {
    int64_t answered; /* the offset, or -1 */
    bool has_accepted, has_finished;
} * victim_progress;

static int64_t first_offset;
static int answers[REQUESTS];

static void
take_and_accept(const struct take_server *server, volatile struct progress *progress)
{
    uint64_t cursor = take_page_cursor(server->page);
    unsigned seat = server->row * TAKE_ROW_SEATS;
    if ((cursor & TAKE_CLOSED) || !take_page_take(server->page, cursor, seat))
        return;

    progress->answered = take_cursor_offset(cursor);
    progress->has_accepted = take_page_free_seat(server->page, seat, progress->answered);
}

static void
count_answer(int64_t offset)
{
    MUST(offset >= first_offset && offset < first_offset + REQUESTS);
    answers[offset - first_offset]++;
}

static bool
fetch_and_accept(void)
{
    int64_t offset = take_server_fetch(&fetcher);
    if (offset < 0)
        return false;

    count_answer(offset);
    MUST(take_server_ack(&fetcher, offset, SHARE_ACK_ACCEPT));
    return true;
}

static void
run_rival(enum rival rival)
{
    if (rival == TAKES) {
        struct progress progress = {.answered = -1};
        take_and_accept(&taker, &progress);
        MUST(progress.has_accepted);
        count_answer(progress.answered);
    } else if (rival == FETCHES) {
        MUST(fetch_and_accept());
    } else if (rival == ABSORBS) {
        take_fixture_advance(PERIOD_MS);
    } else if (rival == CLOSES) {
        take_server_close(&taker);
    }
}

/* Starts a victim that stops after `steps` instructions, or else at its end. */
static pid_t
start_victim(int64_t steps)
{
    *victim_progress = (struct progress){.answered = -1};
    MUST(madvise(victim.page, sizeof *victim.page, MADV_DOFORK) == 0);

    pid_t pid = fork();
    if (pid == 0) {
        steps_left = steps;
        begin_steps();
        take_and_accept(&victim, victim_progress);
        end_steps();
        victim_progress->has_finished = true;
        if (steps_left >= 0)
            raise(SIGSTOP);
        _exit(0);
    }

    int status;
    MUST(pid > 0 && waitpid(pid, &status, WUNTRACED) == pid && WIFSTOPPED(status));
    return pid;
}

/* Ends the victim with SIGKILL or SIGCONT. Returns true if it had run all its instructions. */
static bool
run_once(enum rival rival, int signal_number, int64_t steps)
{
    MUST(take_server_fetch(&victim) < 0 && take_server_fetch(&taker) < 0);
    MUST(victim.row != 0 && taker.row != 0);
    for (int i = 0; i < REQUESTS; i++) {
        first_offset = take_fixture_call("echo") - i;
        answers[i] = 0;
    }

    pid_t pid = start_victim(steps);
    bool had_finished = victim_progress->has_finished;
    run_rival(rival);
    MUST(kill(pid, signal_number) == 0 && waitpid(pid, NULL, 0) == pid);

    /* If busd has turned its seat into a lock, a living server accepts through the socket. */
    int64_t unaccepted = victim_progress->has_accepted ? -1 : victim_progress->answered;
    if (victim_progress->answered >= 0)
        count_answer(victim_progress->answered);
    if (signal_number == SIGKILL)
        take_server_close(&victim);
    else if (unaccepted >= 0)
        MUST(take_server_ack(&victim, unaccepted, SHARE_ACK_ACCEPT));
    while (fetch_and_accept())
        continue;

    for (int i = 0; i < REQUESTS; i++) {
        bool may_repeat = signal_number == SIGKILL && first_offset + i == unaccepted;
        if (answers[i] < 1 || answers[i] > 1 + may_repeat) {
            printf("not ok - a request has %d answers: rival %d, signal %d, instruction %lld\n",
                answers[i], rival, signal_number, (long long)steps);
            exit(1);
        }
    }
    return had_finished;
}

int
main(void)
{
    static const char *const rivals[RIVALS] = {"nothing else happens", "another takes",
        "another fetches", "busd absorbs the page", "busd closes the page"};
    victim_progress = mmap(
        NULL, sizeof *victim_progress, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    MUST(victim_progress != MAP_FAILED);
    trace_open(TRACE_ERROR);

    take_fixture_init();
    atexit(take_fixture_fini);
    take_fixture_create("echo");

    for (enum rival rival = 0; rival < RIVALS; rival++) {
        int64_t steps = 0;
        for (bool is_done = false; !is_done; steps++) {
            is_done = run_once(rival, SIGKILL, steps);
            is_done &= run_once(rival, SIGCONT, steps);
        }
        printf("ok - a server is killed and stopped at each of %lld instructions, while %s\n",
            (long long)steps, rivals[rival]);
    }
    return 0;
}

#else

int
main(void)
{
    puts("setting the trap flag requires x86-64");
    return 77;
}

#endif
