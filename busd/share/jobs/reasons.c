/* SPDX-License-Identifier: Apache-2.0
 * The reasons for the failures of jobs; see reasons.h.
 */
#include "share/jobs/reasons.h"

#include "base/hash.h"
#include "base/utf8.h"
#include "protocol/share.h"
#include "share/partition.h"

#include <stdlib.h>
#include <string.h>

/* Of one share-partition, whose reasons the event loop scans for each write of letters. */
enum { REASONS_BYTES_MAX = 2 << 20 };

struct job_reason {
    UT_hash_handle hh;
    int64_t offset;
    int32_t delivery;
    char message[];
};

static size_t
reason_bytes(const char *message)
{
    return sizeof(struct job_reason) + strlen(message) + 1;
}

static struct job_reason *
find_reason(const struct job_reasons *reasons, int64_t offset)
{
    struct job_reason *reason;
    HASH_FIND(hh, reasons->by_offset, &offset, sizeof offset, reason);
    return reason;
}

static void
insert_reason(struct job_reasons *reasons, int64_t offset, int32_t delivery, const char *message)
{
    struct job_reason *reason = calloc(1, reason_bytes(message));
    if (!reason)
        return;
    reason->offset = offset;
    reason->delivery = delivery;
    memcpy(reason->message, message, strlen(message));

    HASH_ADD(hh, reasons->by_offset, offset, sizeof offset, reason);
    if (hash_added(&reason->hh))
        reasons->bytes += (int64_t)reason_bytes(message);
    else
        free(reason);
}

static void
delete_reason(struct job_reasons *reasons, struct job_reason *reason)
{
    reasons->bytes -= (int64_t)reason_bytes(reason->message);
    HASH_DEL(reasons->by_offset, reason);
    free(reason);
}

void
job_reasons_set(struct job_reasons *reasons, int64_t offset, int32_t delivery, const char *text)
{
    struct job_reason *old = find_reason(reasons, offset);
    if (old)
        delete_reason(reasons, old);
    if (!*text || reasons->bytes >= REASONS_BYTES_MAX)
        return;

    /* Operators print the message on terminals. */
    char message[SHARE_REASON_BYTES_MAX + 1];
    size_t size = strnlen(text, SHARE_REASON_BYTES_MAX);
    memcpy(message, text, size);
    message[utf8_replace_controls(message, size, ' ')] = '\0';

    insert_reason(reasons, offset, delivery, message);
}

const char *
job_reasons_find(const struct job_reasons *reasons, int64_t offset, int32_t delivery)
{
    const struct job_reason *reason = find_reason(reasons, offset);
    return reason && reason->delivery == delivery ? reason->message : "";
}

void
job_reasons_copy(struct job_reasons *to, const struct job_reasons *from, int64_t first, int64_t end)
{
    for (const struct job_reason *reason = from->by_offset; reason; reason = reason->hh.next)
        if (reason->offset >= first && reason->offset < end)
            insert_reason(to, reason->offset, reason->delivery, reason->message);
}

void
job_reasons_remove(struct job_reasons *reasons, int64_t first, int64_t end)
{
    for (struct job_reason *reason = reasons->by_offset, *next; reason; reason = next) {
        next = reason->hh.next;
        if (reason->offset >= first && reason->offset < end)
            delete_reason(reasons, reason);
    }
}

void
job_reasons_remove_finished(struct job_reasons *reasons, const struct share_partition *p)
{
    for (struct job_reason *reason = reasons->by_offset, *next; reason; reason = next) {
        next = reason->hh.next;
        if (!share_partition_find(p, reason->offset))
            delete_reason(reasons, reason);
    }
}

void
job_reasons_keep_newest(struct job_reasons *reasons, size_t count)
{
    while (HASH_COUNT(reasons->by_offset) > count)
        delete_reason(reasons, reasons->by_offset); /* NOLINT(*.Malloc): unlinks the reason */
}

void
job_reasons_clear(struct job_reasons *reasons)
{
    job_reasons_remove(reasons, 0, INT64_MAX);
}
