/* SPDX-License-Identifier: Apache-2.0
 * Keeps track of the latest replays of a log; see replays.h.
 */
#include "partition/replays.h"

/* With default settings, a member commits when it leaves, and after COMMIT_MS. So it repeats
 * records only if it vanishes before then. One that leaves without a commit may be a script. */
enum {
    COMMIT_MS = 5000,
    BRIEF_MS = 500, /* the default time for which one fetch waits at the end of the log */
};

/** Returns the bit of a replay that `later` others have followed, or 0 if it is forgotten. */
static uint32_t
bit(uint32_t later)
{
    return later < UINT32_WIDTH ? UINT32_C(1) << later : 0;
}

struct replay
replays_begin(struct replays *replays, int64_t now_ms, int64_t end_offset)
{
    replays->suspects = replays->suspects << 1 | 1;
    replays->brief_suspects = replays->brief_suspects << 1 | 1;
    return (struct replay){now_ms, end_offset, ++replays->count, true};
}

void
replays_excuse(struct replays *replays, struct replay *replay, int64_t now_ms)
{
    uint32_t own = bit(replays->count - replay->number);
    if (now_ms - replay->start_ms >= BRIEF_MS)
        replays->brief_suspects &= ~own;
    if (now_ms - replay->start_ms >= COMMIT_MS) {
        replays->suspects &= ~own;
        replay->is_suspect = false;
    }
}

bool
replays_have_suspect(const struct replays *replays, uint32_t count, bool has_left)
{
    uint32_t later = bit(replays->count - count) - 1;
    return (has_left ? replays->brief_suspects : replays->suspects) & later;
}
