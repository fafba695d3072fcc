/* SPDX-License-Identifier: Apache-2.0
 * Limits the bytes that are on their way to a peer, so that a new message waits only briefly behind
 * them. TCP alone would fill the socket's buffer, which takes seconds to drain on a slow link.
 *
 * The sender puts probes between its messages, and the peer echoes each one as it arrives. The
 * window is SEND_WINDOW_BYTES_MIN plus what the peer has received in about the last
 * SEND_WINDOW_DELAY_MS and two round trips. Times are monotonic milliseconds.
 *
 * A window starts zeroed. Thread: one at a time. No function blocks.
 */
#ifndef TRANSPORT_SEND_WINDOW_H
#define TRANSPORT_SEND_WINDOW_H

#include <stdbool.h>
#include <stdint.h>

enum {
    SEND_WINDOW_BYTES_MIN = 64 << 10,
    SEND_WINDOW_BYTES_MAX = 4 << 20,
    SEND_WINDOW_DELAY_MS = 100,
    SEND_WINDOW_PROBES_MAX = 8,
};

struct send_window {
    int64_t sent_bytes, probed_bytes, received_bytes; /* since the start of the connection */
    int64_t recent_bytes;                             /* received, and decaying with time */
    int64_t echo_ms;                                  /* of the last echo */
    int64_t round_trip_ms;                            /* the shortest so far */
    int64_t probe_count, echo_count;
    struct send_probe {
        int64_t sent_bytes, sent_ms;
    } probes[SEND_WINDOW_PROBES_MAX]; /* a ring of those without an echo */
};

/** Returns the size of the window. */
int64_t send_window_bytes(const struct send_window *window);

/** Returns true if less than the window is on its way. */
bool send_window_is_open(const struct send_window *window);

/** Counts a message that was queued. */
void send_window_add(struct send_window *window, int64_t bytes);

/**
 * Returns true if the caller must now queue a probe. Call it when the connection is established,
 * and after each message and each echo.
 */
bool send_window_take_probe(struct send_window *window, int64_t now_ms);

/** Handles the echo of the oldest probe. Returns false if there is no such probe. */
bool send_window_on_echo(struct send_window *window, int64_t now_ms);

#endif
