/* SPDX-License-Identifier: Apache-2.0
 * Builds and publishes forged batches; see forgery.h.
 */
#include "lib/forgery.h"

#include "base/check.h"
#include "record/batch_header.h"
#include "record/builder.h"
#include "text/user_header.h"

#include <string.h>
#include <unistd.h>

enum { RECORDS_MAX = 3, BATCH_BYTES_MAX = 256 };
enum miscount { ONE_MORE_OFFSET = 1, NO_OFFSET, MANY_OFFSETS, ONE_MORE_BYTE, ONE_BYTE_LESS };

/** Stores the batch in `batch`, and returns its size. */
static uint32_t
build_batch(const struct forgery *forgery, uint32_t count, int64_t base_offset,
    int64_t timestamp_ms, const char *user, uint8_t batch[BATCH_BYTES_MAX])
{
    const struct builder_header name = {
        USER_HEADER, sizeof USER_HEADER - 1, user, user ? (int32_t)strlen(user) : 0};
    const struct builder_record record = {.ts = timestamp_ms,
        .key = "key",
        .key_bytes = 3,
        .value = "forged",
        .value_bytes = 6,
        .headers = &name,
        .header_count = user != nullptr};
    struct batch_builder builder;
    const void *built;
    size_t size;
    MUST(builder_init(&builder, BATCH_BYTES_MAX, BATCH_BYTES_MAX) == 0);
    for (uint32_t i = 0; i < count; i++)
        MUST(builder_append(&builder, &record) == 0);
    MUST(builder_finish(&builder, &built, &size) == 0);
    memcpy(batch, built, size);
    builder_fini(&builder);

    batch_patch(batch, base_offset, 0);
    for (int i = 0; i < forgery->edit_count % 4; i++)
        batch[forgery->edits[i].position % size] ^= forgery->edits[i].mask;
    batch_seal(batch, size);
    return (uint32_t)size;
}

bool
forgery_append(
    struct shm_control *control, int fd, const struct forgery *forgery, int64_t timestamp_ms)
{
    return forgery_append_request(control, fd, forgery, timestamp_ms, nullptr);
}

bool
forgery_append_request(struct shm_control *control, int fd, const struct forgery *forgery,
    int64_t timestamp_ms, const char *user)
{
    struct shm_slot *slot = &control->slots[(uint64_t)control->active_seq % SHM_SLOTS];
    uint64_t published = atomic_load(&slot->published);
    uint32_t position = SHM_PUBLISHED_POSITION(published), offsets = SHM_PUBLISHED_COUNT(published);
    if ((published & SHM_SEALED) || position + BATCH_BYTES_MAX > slot->limit)
        return false;

    uint8_t batch[BATCH_BYTES_MAX];
    uint32_t count = 1 + forgery->more_records % RECORDS_MAX;
    uint32_t size =
        build_batch(forgery, count, slot->base_offset + offsets, timestamp_ms, user, batch);
    if (pwrite(fd, batch, size, position) != (ssize_t)size)
        return false;

    switch (forgery->miscount % 32) {
    case ONE_MORE_OFFSET:
        count++;
        break;
    case NO_OFFSET:
        count = 0;
        break;
    case MANY_OFFSETS:
        count = 1 << 20;
        break;
    case ONE_MORE_BYTE:
        size++;
        break;
    case ONE_BYTE_LESS:
        size--;
        break;
    default:
        break;
    }
    return atomic_compare_exchange_strong(
        &slot->published, &published, SHM_PUBLISHED(position + size, offsets + count));
}
