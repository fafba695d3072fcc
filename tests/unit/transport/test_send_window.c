/* SPDX-License-Identifier: Apache-2.0
 * The window of a connection, with senders that always have data, on a simulated link.
 */
#include "transport/send_window.h"

#include "base/check.h"
#include "base/math.h"
#include "unit/unit.h"

enum { SENDERS_MAX = 2, PHASE_MS = 10000 };

struct test_link {
    int64_t bytes_per_ms, round_trip_ms;
    int64_t now_ms;
    int64_t free_us;      /* when the link has passed on all that was sent */
    int64_t delay_max_ms; /* that a new message would have waited, in the last phase */
    int sender_count;
    struct test_sender {
        struct send_window window;
        int64_t echo_ms[SEND_WINDOW_PROBES_MAX]; /* indexed like window.probes */
        int64_t bytes;                           /* in the last phase */
    } senders[SENDERS_MAX];
};

static void
probe_if_due(struct test_link *link, struct test_sender *sender)
{
    int64_t slot = sender->window.probe_count % SEND_WINDOW_PROBES_MAX;
    if (send_window_take_probe(&sender->window, link->now_ms))
        sender->echo_ms[slot] = link->free_us / 1000 + link->round_trip_ms;
}

static void
step_sender(struct test_link *link, struct test_sender *sender)
{
    struct send_window *window = &sender->window;
    probe_if_due(link, sender);

    while (window->echo_count < window->probe_count &&
           sender->echo_ms[window->echo_count % SEND_WINDOW_PROBES_MAX] <= link->now_ms) {
        MUST(send_window_on_echo(window, link->now_ms));
        probe_if_due(link, sender);
    }

    while (send_window_is_open(window)) {
        int64_t bytes = min_i64(send_window_bytes(window) / 2, 512 << 10);
        link->free_us += bytes * 1000 / link->bytes_per_ms;
        sender->bytes += bytes;
        send_window_add(window, bytes);
        probe_if_due(link, sender);
    }
}

/** Runs the link until the windows are steady, and then for one more phase. */
static void
run_link(struct test_link *link)
{
    for (int phase = 0; phase < 3; phase++) {
        link->delay_max_ms = link->senders[0].bytes = link->senders[1].bytes = 0;
        for (int64_t end_ms = link->now_ms + PHASE_MS; link->now_ms < end_ms; link->now_ms++) {
            link->free_us = max_i64(link->free_us, link->now_ms * 1000);
            for (int i = 0; i < link->sender_count; i++)
                step_sender(link, &link->senders[i]);
            link->delay_max_ms = max_i64(link->delay_max_ms, link->free_us / 1000 - link->now_ms);
        }
    }
}

static void
test_delay_and_rate(void)
{
    static const int64_t links[][2] = {
        {1000, 1}, {1000, 50}, {12000, 2}, {12000, 100}, {5000, 300}, {120000, 1}};
    for (size_t i = 0; i < sizeof links / sizeof links[0]; i++) {
        struct test_link link = {
            .bytes_per_ms = links[i][0], .round_trip_ms = links[i][1], .sender_count = 1};
        run_link(&link);
        CU_ASSERT(link.delay_max_ms <= 3 * (SEND_WINDOW_DELAY_MS + link.round_trip_ms));
        CU_ASSERT(link.senders[0].bytes >= link.bytes_per_ms * PHASE_MS * 95 / 100);
    }
}

static void
test_slower_link(void)
{
    struct test_link link = {.bytes_per_ms = 120000, .round_trip_ms = 1, .sender_count = 1};
    run_link(&link);
    CU_ASSERT_EQUAL(send_window_bytes(&link.senders[0].window), SEND_WINDOW_BYTES_MAX);

    link.bytes_per_ms = 1000;
    run_link(&link);
    CU_ASSERT(link.delay_max_ms <= 3 * SEND_WINDOW_DELAY_MS);
}

static void
test_shared_link(void)
{
    struct test_link link = {.bytes_per_ms = 12000, .round_trip_ms = 2, .sender_count = 1};
    /* The second sender has measured the round trip while the link was idle. */
    probe_if_due(&link, &link.senders[1]);
    MUST(send_window_on_echo(&link.senders[1].window, link.round_trip_ms));
    run_link(&link);

    link.sender_count = 2;
    run_link(&link);
    CU_ASSERT(link.senders[0].bytes < 2 * link.senders[1].bytes);
    CU_ASSERT(link.senders[1].bytes < 2 * link.senders[0].bytes);
}

static void
test_little_traffic(void)
{
    struct send_window window = {0};
    for (int64_t now_ms = 0; now_ms < 100000; now_ms += 10) {
        if (send_window_take_probe(&window, now_ms))
            MUST(send_window_on_echo(&window, now_ms + 1));
        send_window_add(&window, 100);
    }

    CU_ASSERT(send_window_bytes(&window) < SEND_WINDOW_BYTES_MIN + 2000);
    CU_ASSERT(window.probe_count < 100);
    CU_ASSERT_FALSE(send_window_on_echo(&window, 100000));
}

static const struct unit_case cases[] = {
    {"a link is fully used, and its queue stays short", test_delay_and_rate},
    {"the window shrinks when the link becomes slower", test_slower_link},
    {"a second sender gets its part of a link", test_shared_link},
    {"small messages need few probes, and do not widen the window", test_little_traffic},
    {NULL, NULL},
};

void
register_send_window(void)
{
    unit_register("send_window", cases);
}
