/* SPDX-License-Identifier: Apache-2.0
 * Terminal handling for `top`: draws frames and reads keys. Only one screen can be open.
 */
#ifndef BUSCTL_TOP_SCREEN_H
#define BUSCTL_TOP_SCREEN_H

#include "busctl/top/frame.h"

/** The values that top_screen_key() returns other than characters. */
enum top_key {
    TOP_KEY_NONE = 0x10000, /* timeout or signal */
    TOP_KEY_RESIZE,
    TOP_KEY_UP,
    TOP_KEY_DOWN,
    TOP_KEY_PAGE_UP,
    TOP_KEY_PAGE_DOWN,
    TOP_KEY_HOME,
    TOP_KEY_END,
    TOP_KEY_HANGUP, /* the terminal was closed */
};

/** Returns true if the terminal type in TERM is known and supports cursor addressing. */
bool top_screen_is_supported(void);

/**
 * Takes over the terminal. Returns 0, or -BUS_ERR_UNSUPPORTED_VERSION for an unsupported terminal.
 */
int top_screen_open(void);

/** Restores the terminal. Does nothing if the screen is not open. */
void top_screen_close(void);

/** Gets the current size of the window. */
void top_screen_size(int *width, int *height);

/** Draws a frame. */
void top_screen_draw(const struct top_frame *frame);

/** Waits for a key until `until_ns` (monotonic). Returns a character or an enum top_key. */
int top_screen_key(int64_t until_ns);

#endif
