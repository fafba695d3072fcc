/* SPDX-License-Identifier: Apache-2.0
 * busd closes a take page before its servers can take what they must not. busd runs in this process
 * with a simulated clock, so each case repeats exactly.
 */
#include "base/check.h"
#include "base/trace.h"
#include "fuzz/take_fixture.h"

#include <stdio.h>
#include <stdlib.h>

enum { PERIOD_MS = 300, LOCKS_MAX = 150, ABORTED = 5 };

/* A server that never answers, and that fills a seat as soon as busd has freed it. */
static struct take_server greedy = {"limited", "greedy", .may_take = true};
static int greedy_takes;

static void
take_greedily(unsigned seat)
{
    uint64_t cursor = take_page_cursor(greedy.page);
    greedy_takes += !(cursor & TAKE_CLOSED) && take_page_take(greedy.page, cursor, seat);
}

__typeof__(take_page_free_seat) __real_take_page_free_seat, __wrap_take_page_free_seat;

bool
__wrap_take_page_free_seat(struct take_page *page, unsigned seat, int64_t offset)
{
    bool is_freed = __real_take_page_free_seat(page, seat, offset);
    if (is_freed && greedy.page)
        take_greedily(seat);
    return is_freed;
}

static void
test_limit_of_locks(void)
{
    char limit[16];
    snprintf(limit, sizeof limit, "%d", LOCKS_MAX);
    take_fixture_create(greedy.service);
    take_fixture_configure(greedy.service, "share.partition.max.record.locks", limit);
    MUST(take_server_fetch(&greedy) < 0 && greedy.row != 0);
    for (int i = 0; i < 2 * LOCKS_MAX; i++)
        take_fixture_call(greedy.service);

    for (unsigned i = 0; i < TAKE_ROW_SEATS; i++)
        take_greedily(greedy.row * TAKE_ROW_SEATS + i);
    for (int i = 0; i < LOCKS_MAX / TAKE_ROW_SEATS + 1; i++)
        take_fixture_advance(PERIOD_MS);

    MUST(take_page_cursor(greedy.page) & TAKE_CLOSED);
    MUST(greedy_takes > LOCKS_MAX - TAKE_ROW_SEATS && greedy_takes <= LOCKS_MAX);
    take_server_close(&greedy);
    puts("ok - a server that refills its seats at once stays within the limit of locks");
}

static void
test_overtaken_cursor(void)
{
    struct take_server taker = {"echo", "taker", .may_take = true};
    struct take_server fetcher = {"echo", "fetcher", .may_take = false};
    take_fixture_create("echo");
    take_fixture_configure("echo", "share.isolation.level", "read_committed");
    MUST(take_server_fetch(&taker) < 0 && taker.row != 0);

    /* The transaction ends before the periodic check of the page could find it open. */
    take_fixture_abort("echo", ABORTED);
    int64_t offset = take_fixture_call("echo");
    MUST(take_page_cursor(taker.page) == 0);

    /* The fetch moves the cursor by one request, but skips the whole batch. */
    MUST(take_server_fetch(&fetcher) == offset);
    MUST(take_page_cursor(taker.page) & TAKE_CLOSED);
    take_server_close(&taker);
    take_server_close(&fetcher);
    puts("ok - a fetch that skips an aborted batch beyond the cursor closes the page");
}

int
main(void)
{
    trace_open(TRACE_ERROR);
    take_fixture_init();
    atexit(take_fixture_fini);

    test_limit_of_locks();
    test_overtaken_cursor();
    return 0;
}
