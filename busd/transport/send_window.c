/* SPDX-License-Identifier: Apache-2.0
 * The window of a connection; see send_window.h.
 */
#include "transport/send_window.h"

#include "base/math.h"

enum { PROBES_PER_WINDOW = 4 };

/* The constant part makes connections that share a link converge on equal windows. */
int64_t
send_window_bytes(const struct send_window *window)
{
    return min_i64(SEND_WINDOW_BYTES_MIN + window->recent_bytes, SEND_WINDOW_BYTES_MAX);
}

bool
send_window_is_open(const struct send_window *window)
{
    return window->sent_bytes - window->received_bytes < send_window_bytes(window);
}

void
send_window_add(struct send_window *window, int64_t bytes)
{
    window->sent_bytes += bytes;
}

/* The first probe measures the round trip while the connection is empty. */
bool
send_window_take_probe(struct send_window *window, int64_t now_ms)
{
    int64_t unprobed_bytes = window->sent_bytes - window->probed_bytes;
    bool is_due =
        window->probe_count == 0 || unprobed_bytes >= send_window_bytes(window) / PROBES_PER_WINDOW;
    if (!is_due || window->probe_count - window->echo_count == SEND_WINDOW_PROBES_MAX)
        return false;

    window->probed_bytes = window->sent_bytes;
    window->probes[window->probe_count++ % SEND_WINDOW_PROBES_MAX] =
        (struct send_probe){.sent_bytes = window->sent_bytes, .sent_ms = now_ms};
    return true;
}

bool
send_window_on_echo(struct send_window *window, int64_t now_ms)
{
    if (window->echo_count == window->probe_count)
        return false;

    struct send_probe probe = window->probes[window->echo_count % SEND_WINDOW_PROBES_MAX];
    if (window->echo_count++ == 0 || now_ms - probe.sent_ms < window->round_trip_ms)
        window->round_trip_ms = now_ms - probe.sent_ms;

    /* At a steady rate, this converges on the bytes that arrive in `period_ms`. */
    int64_t period_ms = SEND_WINDOW_DELAY_MS + 2 * window->round_trip_ms;
    int64_t bytes = window->recent_bytes + probe.sent_bytes - window->received_bytes;
    window->recent_bytes = bytes * period_ms / (period_ms + now_ms - window->echo_ms);
    window->received_bytes = probe.sent_bytes;
    window->echo_ms = now_ms;
    return true;
}
