/* SPDX-License-Identifier: Apache-2.0
 * Validates the batches of a sole writer; see solo_batch.h.
 */
#include "shm/solo_batch.h"

#include "record/batch.h"
#include "record/batch_iter.h"
#include "text/user_header.h"

bool
record_names_other_user(const struct record *record, const char *user)
{
    size_t bytes = strlen(user);
    struct record_header_cursor cursor = {};
    struct record_header header;

    /* Check every occurrence of the header, because readers differ in which one they take. */
    while (record_header_next(record, &cursor, &header) > 0) {
        if (!user_header_matches(header.key, (size_t)header.key_bytes))
            continue;
        if (bytes == 0 || header.value_bytes != (int32_t)bytes ||
            memcmp(header.value, user, bytes) != 0)
            return true;
    }
    return false;
}

bool
solo_batch_is_valid(const uint8_t *copy, size_t size, const char *caller, unsigned flags)
{
    struct batch_header header;
    if (batch_header_read(copy, size, &header) != BATCH_OK || batch_bytes(&header) != size ||
        !batch_fits_solo(header.attributes))
        return false;

    struct batch_summary summary = {.prefix = ""};
    header.base_offset = 0; /* as in a Produce request */
    if (batch_verify_produced(copy, size, &header, nullptr, 0, flags, &summary) < 0)
        return false;

    struct batch_iter iter;
    struct record record;
    batch_iter_over(&iter, &header, copy + BATCH_HEADER_BYTES, size - BATCH_HEADER_BYTES);
    while (*caller && batch_iter_next(&iter, &record) > 0)
        if (record_names_other_user(&record, caller))
            return false;
    return true;
}
