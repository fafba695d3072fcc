/* SPDX-License-Identifier: Apache-2.0
 * Fuzzes the take page. The input is a sequence of steps, in which servers write anything to their
 * pages, between calls, fetches, acknowledgements and crashes.
 *
 * busd must keep its invariants and answer each request. Afterwards, the service must deliver a new
 * request, and another service must be as it was.
 */
#include "base/bytes.h"
#include "base/check.h"
#include "base/trace.h"
#include "fuzz/take_fixture.h"
#include "fuzz/target.h"

#include <string.h>

enum { SERVERS = 3, STEPS_MAX = 200, SMALL = 32 };

enum action { CALL, FETCH, ACK, CRASH, WAIT, TAKE, SET_CURSOR, SET_SEAT, SET_WORD, FILL, ACTIONS };

struct step {
    uint8_t action, server, place[2], value[8];
};

/* Random words are almost never plausible, so some actions write only small offsets. */
static void
write_page(const struct take_server *server, enum action action, unsigned place, uint64_t value)
{
    struct take_page *page = server->page;
    unsigned seat = place % (SERVERS * TAKE_ROW_SEATS);

    if (action == TAKE)
        take_page_take(page, take_page_cursor(page), seat);
    else if (action == SET_CURSOR)
        page->cursor = value % (SMALL << TAKE_OFFSET_SHIFT);
    else if (action == SET_SEAT)
        page->seats[seat] = value % (4 * SMALL);
    else if (action == SET_WORD)
        memcpy((char *)page + place * sizeof value % sizeof *page, &value, sizeof value);
    else
        memset(page, (uint8_t)value, sizeof *page);
}

static void
run_step(struct take_server *server, const struct step *step)
{
    enum action action = step->action % ACTIONS;
    unsigned place = step->place[0] * 256U + step->place[1];
    uint64_t value = (uint64_t)bytes_get_i64(step->value);

    if (action == CALL)
        take_fixture_call(server->service);
    else if (action == FETCH)
        take_server_fetch(server);
    else if (action == ACK)
        take_server_ack(server, (int64_t)(value % SMALL), place % SHARE_ACK_RENEW);
    else if (action == CRASH)
        take_server_close(server);
    else if (action == WAIT)
        take_fixture_advance((int64_t)(value % 2000));
    else if (server->page)
        write_page(server, action, place, value);
}

static void
check_recovery(const char *service)
{
    struct take_server server = {service, "last", .may_take = false};
    take_fixture_advance(SHARE_GRACE_MS);

    int64_t last = take_fixture_call(service);
    for (int64_t offset = -1; offset != last;) {
        offset = take_server_fetch(&server);
        MUST(offset >= 0 && take_server_ack(&server, offset, SHARE_ACK_ACCEPT));
    }
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct take_server bystander = {"other", "bystander", .may_take = true};
    struct take_server servers[SERVERS] = {{"fuzzed", "a", .may_take = true},
        {"fuzzed", "b", .may_take = true}, {"fuzzed", "c", .may_take = false}};
    trace_open(TRACE_ERROR);
    take_fixture_init();
    take_fixture_create("fuzzed");
    take_fixture_create("other");
    take_server_fetch(&bystander);
    take_server_fetch(&servers[0]);
    MUST(bystander.page && servers[0].page);

    for (size_t i = 0; i < size / sizeof(struct step) && i < STEPS_MAX; i++) {
        struct step step;
        memcpy(&step, data + i * sizeof step, sizeof step);
        run_step(&servers[step.server % SERVERS], &step);
    }

    for (int i = 0; i < SERVERS; i++)
        take_server_close(&servers[i]);
    check_recovery("fuzzed");

    MUST(take_page_cursor(bystander.page) == 0);
    take_server_close(&bystander);
    take_fixture_fini();
    return 0;
}
