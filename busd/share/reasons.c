/* SPDX-License-Identifier: Apache-2.0
 * The reasons for rejections; see reasons.h.
 */
#include "share/reasons.h"

#include "base/hash.h"
#include "protocol/share.h"
#include "record/utf8.h"

#include <stdlib.h>
#include <string.h>

/* A reason follows these words, so a worker cannot imitate another message of busd. */
#define REJECTED "the record was rejected"

/* Of one share-partition, whose reasons the event loop scans for each write of letters. */
enum { REASONS_BYTES_MAX = 2 << 20 };

struct reject_reason {
    UT_hash_handle hh;
    int64_t offset;
    char message[];
};

static size_t
reason_bytes(const char *message)
{
    return sizeof(struct reject_reason) + strlen(message) + 1;
}

static struct reject_reason *
find_reason(const struct reject_reasons *reasons, int64_t offset)
{
    struct reject_reason *reason;
    HASH_FIND(hh, reasons->by_offset, &offset, sizeof offset, reason);
    return reason;
}

static void
insert_reason(struct reject_reasons *reasons, int64_t offset, const char *message)
{
    struct reject_reason *reason = calloc(1, reason_bytes(message));
    if (!reason)
        return;
    reason->offset = offset;
    memcpy(reason->message, message, strlen(message));

    HASH_ADD(hh, reasons->by_offset, offset, sizeof offset, reason);
    if (hash_added(&reason->hh))
        reasons->bytes += (int64_t)reason_bytes(message);
    else
        free(reason);
}

static void
delete_reason(struct reject_reasons *reasons, struct reject_reason *reason)
{
    reasons->bytes -= (int64_t)reason_bytes(reason->message);
    HASH_DEL(reasons->by_offset, reason);
    free(reason);
}

/* Returns true for the C0 and C1 controls and DEL. `character` is valid UTF-8. */
static bool
is_control(const uint8_t *character)
{
    return character[0] < ' ' || character[0] == 0x7f ||
           (character[0] == 0xc2 && character[1] < 0xa0);
}

void
reject_reasons_add(struct reject_reasons *reasons, int64_t offset, const char *text)
{
    if (!*text || reasons->bytes >= REASONS_BYTES_MAX || find_reason(reasons, offset))
        return;

    /* Operators print the message on terminals. A control character therefore becomes a space, and
     * invalid bytes are left out, such as the part of a character that truncation has left. */
    char message[sizeof REJECTED ": " + SHARE_REASON_BYTES_MAX] = REJECTED ": ";
    char *out = message + strlen(message);
    const uint8_t *at = (const uint8_t *)text, *end = at + strnlen(text, SHARE_REASON_BYTES_MAX);
    while (at < end) {
        size_t length = utf8_length(at, (size_t)(end - at));
        if (length > 0 && is_control(at))
            *out++ = ' ';
        else
            out = mempcpy(out, at, length);
        at += length > 0 ? length : 1;
    }

    insert_reason(reasons, offset, message);
}

const char *
reject_reasons_message(const struct reject_reasons *reasons, int64_t offset)
{
    const struct reject_reason *reason = find_reason(reasons, offset);
    return reason ? reason->message : REJECTED;
}

void
reject_reasons_copy(
    struct reject_reasons *to, const struct reject_reasons *from, int64_t first, int64_t end)
{
    for (const struct reject_reason *reason = from->by_offset; reason; reason = reason->hh.next)
        if (reason->offset >= first && reason->offset < end)
            insert_reason(to, reason->offset, reason->message);
}

void
reject_reasons_remove(struct reject_reasons *reasons, int64_t first, int64_t end)
{
    for (struct reject_reason *reason = reasons->by_offset, *next; reason; reason = next) {
        next = reason->hh.next;
        if (reason->offset >= first && reason->offset < end)
            delete_reason(reasons, reason);
    }
}

void
reject_reasons_clear(struct reject_reasons *reasons)
{
    reject_reasons_remove(reasons, 0, INT64_MAX);
}
