/* SPDX-License-Identifier: Apache-2.0
 * The backoff of repeated log lines; repeats.h has the rules.
 *
 * One hash table of fixed size has slots for four sorts of keys. The slots of an exact text and of
 * a kind apply a backoff. Those of a user at a call site, and of a whole call site, limit the rate
 * of new kinds. Each slot omits lines until its `due_ms`, and keeps the last of them with a count.
 */
#include "base/repeats.h"

#include "base/hash.h"
#include "base/math.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum {
    MINUTE_MS = 60000,
    INTERVAL_MS_MAX = 60 * MINUTE_MS,
    DOUBLINGS_MAX = 6,
    FORGET_MS = 2 * INTERVAL_MS_MAX, /* after the last occurrence; its count is logged by then */
    PROBES = 16,
};

/**
 * Hashes a line without its numbers. Numbers that continue a name or an address, as in "orders-3"
 * and "10.0.0.7", are kept.
 */
static uint64_t
hash_kind(const char *text)
{
    char kind[REPEATS_TEXT_BYTES] = "\n"; /* so that it differs from a line without numbers */
    size_t n = 1;
    bool is_in_name = false;
    for (const unsigned char *at = (const unsigned char *)text; *at; at++) {
        if (!isdigit(*at))
            is_in_name = isalpha(*at) || strchr("-._", *at);
        if (!isdigit(*at) || is_in_name)
            kind[n++] = (char)*at;
    }
    return hash_bytes(kind, n);
}

static void
drop_last(struct repeats *repeats, struct repeats_slot *slot)
{
    repeats->waiting -= slot->last != NULL;
    free(slot->last);
    slot->last = NULL;
}

static struct repeats_slot *
find_slot(struct repeats *repeats, int64_t now_ms, uint64_t key)
{
    for (unsigned i = 0; i < PROBES; i++) {
        struct repeats_slot *slot = &repeats->slots[(key + i) % REPEATS_SLOTS];
        if (slot->key == key && now_ms < slot->expires_ms) {
            slot->expires_ms = now_ms + FORGET_MS;
            return slot;
        }
    }
    return NULL;
}

/** Finds or creates the slot of a key. A new key replaces the least recently used one nearby. */
static struct repeats_slot *
get_slot(struct repeats *repeats, int64_t now_ms, uint64_t key)
{
    struct repeats_slot *slot = find_slot(repeats, now_ms, key);
    if (slot)
        return slot;

    for (unsigned i = 0; i < PROBES; i++) {
        struct repeats_slot *other = &repeats->slots[(key + i) % REPEATS_SLOTS];
        if (!slot || other->expires_ms < slot->expires_ms)
            slot = other;
    }

    drop_last(repeats, slot);
    *slot =
        (struct repeats_slot){.key = key, .expires_ms = now_ms + FORGET_MS, .due_ms = INT64_MIN};
    return slot;
}

/**
 * Returns true if the slot is due, and then moves its count of omitted lines to `line`. Otherwise
 * stores `line` as the slot's last omitted one.
 */
static bool
pass_slot(
    struct repeats *repeats, struct repeats_slot *slot, int64_t now_ms, struct repeats_line *line)
{
    line->omitted += slot->last ? slot->last->omitted + 1 : 0;
    if (now_ms >= slot->due_ms) {
        drop_last(repeats, slot);
        return true;
    }

    if (!slot->last && (slot->last = malloc(sizeof *line)))
        repeats->waiting++;
    if (slot->last)
        *slot->last = *line;
    return false;
}

/* Like pass_slot(). The first `burst` lines pass at once, and later ones at doubling intervals. */
static bool
pass_backoff(struct repeats *repeats, struct repeats_slot *slot, int64_t now_ms, int burst,
    struct repeats_line *line)
{
    if (!pass_slot(repeats, slot, now_ms, line))
        return false;

    slot->lines = min_i32(slot->lines + 1, burst + DOUBLINGS_MAX);
    if (slot->lines >= burst)
        slot->due_ms = now_ms + min_i32(MINUTE_MS << (slot->lines - burst), INTERVAL_MS_MAX);
    return true;
}

/** Like pass_slot(), with the limit on new kinds that `users` users have together. */
static bool
pass_rate(
    struct repeats *repeats, uint64_t key, int64_t now_ms, int users, struct repeats_line *line)
{
    struct repeats_slot *slot = get_slot(repeats, now_ms, key);
    int64_t interval_ms = MINUTE_MS / users;
    if (!pass_slot(repeats, slot, now_ms, line))
        return false;

    /* This is a token bucket. Each line moves `due_ms` forward by one interval, and `due_ms` may
     * lag the present by only as many intervals as a burst has lines. */
    int64_t unused_since_ms = now_ms - (users * REPEATS_USER_KINDS - 1) * interval_ms;
    slot->due_ms = max_i64(slot->due_ms, unused_since_ms) + interval_ms;
    return true;
}

bool
repeats_admit(struct repeats *repeats, int64_t now_ms, const void *site, const char *user,
    struct repeats_line *line)
{
    line->omitted = 0;
    line->time_ms = now_ms;

    /* A text that was logged before has its own backoff. */
    uint64_t text_key = hash_bytes(line->text, strlen(line->text));
    struct repeats_slot *slot = find_slot(repeats, now_ms, text_key);
    if (slot)
        return pass_backoff(repeats, slot, now_ms, 1, line);

    /* A line of a new kind must be within the limits of both its user and its call site. */
    uint64_t site_key = hash_bytes(&site, sizeof site);
    uint64_t user_key = site_key + hash_bytes(user, strlen(user));
    uint64_t kind_key = user_key + hash_kind(line->text);
    if (!find_slot(repeats, now_ms, kind_key) &&
        !(pass_rate(repeats, user_key, now_ms, 1, line) &&
            pass_rate(repeats, site_key, now_ms, REPEATS_USERS, line)))
        return false;

    slot = get_slot(repeats, now_ms, kind_key);
    if (!pass_backoff(repeats, slot, now_ms, REPEATS_VARIANTS, line))
        return false;

    /* Only the first variants of a kind get a slot for their exact text. All later ones share the
     * backoff of the kind. */
    return slot->lines > REPEATS_VARIANTS ||
           pass_backoff(repeats, get_slot(repeats, now_ms, text_key), now_ms, 1, line);
}

bool
repeats_take_overdue(struct repeats *repeats, int64_t now_ms, struct repeats_line *line)
{
    for (size_t i = 0; repeats->waiting > 0 && i < REPEATS_SLOTS; i++) {
        struct repeats_slot *slot = &repeats->slots[i];
        if (slot->last && slot->due_ms <= now_ms - MINUTE_MS) {
            *line = *slot->last;
            drop_last(repeats, slot);
            return true;
        }
    }
    return false;
}
