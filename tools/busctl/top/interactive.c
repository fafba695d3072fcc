/* SPDX-License-Identifier: Apache-2.0
 * The interactive loop of `top`: samples, redraws and handles keys.
 */
#include "base/clock.h"
#include "busctl/cli/interrupt.h"
#include "busctl/top/screen.h"
#include "busctl/top/top.h"

#include <string.h>

enum { PAGE_ROWS = 10 };

/* Must fit in 80 columns. */
static const char help[] =
    "q quit  sort: n name r records b bytes s size p parts l lag  g tables  arrows";

/** Shown if busd became unavailable before the first sample. */
static const struct top_sample empty_sample;

/** Draws the latest sample. Returns false if memory runs out. */
static bool
draw(struct top *top)
{
    const struct top_sample *now = top->now ? top->now : &empty_sample;
    bool has_rates = top->before && !top->error[0];
    struct top_view view;
    struct top_frame frame;
    struct top_frame_input input = {.view = &view,
        .readers = now->readers,
        .reader_count = now->reader_count,
        .health = top->error[0] ? NULL : now->health,
        .status = &now->status,
        .cluster = now->cluster_state.brokers > 1 ? &now->cluster_state : NULL,
        .disk_bytes = now->disk_bytes,
        .time_ms = now->time_ms,
        .error = top->error[0] ? top->error : NULL,
        .help = help,
        .sort = top->sort,
        .show = top->show,
        .scroll = top->scroll};
    top_screen_size(&input.width, &input.height);

    bool made = top_view_init(
        &view, &now->snapshot, has_rates ? &top->before->snapshot : NULL, top->sort, top->reversed);
    if (made) {
        made = top_frame_init(&frame, &input);
        if (made)
            top_screen_draw(&frame);
        top->scroll = frame.scroll;
        top_frame_fini(&frame);
    }
    top_view_fini(&view);
    return made;
}

/* Selects a sort order. Selecting the current one again reverses it. */
static void
sort_by(struct top *top, enum top_sort sort)
{
    top->reversed = top->sort == sort && !top->reversed;
    top->sort = sort;
}

static void
scroll_by(struct top *top, int rows)
{
    size_t up = (size_t)-rows;
    if (rows < 0)
        top->scroll -= top->scroll < up ? top->scroll : up;
    else
        top->scroll += (size_t)rows;
}

/** Handles a key that changes the sort order. Returns false for any other key. */
static bool
handle_sort_key(struct top *top, int key)
{
    static const char letters[] = "nrbspl";
    static const enum top_sort sorts[] = {TOP_BY_NAME, TOP_BY_RECORDS_PER_S, TOP_BY_BYTES_PER_S,
        TOP_BY_BYTES, TOP_BY_PARTITIONS, TOP_BY_LAG};
    const char *found = key > 0 && key < 128 ? strchr(letters, key) : NULL;
    if (found)
        sort_by(top, sorts[found - letters]);
    return found != NULL;
}

/** Handles a key. Returns false if `top` should exit. */
static bool
handle_key(struct top *top, int key, int64_t *next_ns)
{
    if (handle_sort_key(top, key))
        return true;
    switch (key) {
    case 'q':
    case 'Q':
    case TOP_KEY_HANGUP:
        return false;
    case 'g':
        top->show = (top->show + 1) % TOP_SHOW_COUNT;
        top->scroll = 0;
        break;
    case ' ':
        *next_ns = 0;
        break;
    case TOP_KEY_UP:
        scroll_by(top, -1);
        break;
    case TOP_KEY_DOWN:
        scroll_by(top, 1);
        break;
    case TOP_KEY_PAGE_UP:
        scroll_by(top, -PAGE_ROWS);
        break;
    case TOP_KEY_PAGE_DOWN:
        scroll_by(top, PAGE_ROWS);
        break;
    case TOP_KEY_HOME:
        top->scroll = 0;
        break;
    case TOP_KEY_END:
        top->scroll = SIZE_MAX / 2; /* top_frame_init() clamps it */
        break;
    default:
        break;
    }
    return true;
}

int
top_interact(struct ctl *ctl, struct top *top)
{
    int64_t delay_ns = (int64_t)(top->delay_s * 1e9), next_ns = 0;
    bool running = true, drawn = true;
    if (top_screen_open() < 0)
        return ctl_fail(ctl, "%s", bus_error());

    while (drawn && running && !interrupted()) {
        int64_t now_ns = clock_mono_ns();
        if (now_ns >= next_ns) {
            top_update(top);
            next_ns = now_ns + delay_ns;
        }
        drawn = draw(top);
        if (drawn)
            running = handle_key(top, top_screen_key(next_ns), &next_ns);
    }

    top_screen_close();
    return drawn ? CTL_OK : ctl_no_memory(ctl);
}
