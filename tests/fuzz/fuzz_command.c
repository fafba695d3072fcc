/* SPDX-License-Identifier: Apache-2.0
 * Fuzz target for metadata records and stored metadata entries.
 */
#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "fuzz/target.h"
#include "lib/metadata_apply.h"
#include "metadata/image.h"
#include "protocol/arena.h"

#include <string.h>

enum { ARENA_BYTES = 1 << 20 };

/** The encoding is canonical: re-encoding an accepted record must give the same bytes. */
static void
check_bytes(const struct metadata_record *record, const uint8_t *data, size_t size)
{
    struct buf bytes;
    buf_init(&bytes);
    MUST(metadata_record_encode(record, &bytes) == 0);
    MUST(bytes.length == size && memcmp(bytes.data, data, size) == 0);
    buf_fini(&bytes);
}

static int
load(void *copy, const struct image_entry *entry)
{
    return image_load_entry(copy, entry);
}

static int
ignore(void *context, const struct image_entry *entry)
{
    (void)context;
    MUST(entry->key_bytes > 0);
    return 0;
}

/** Applies the record. The resulting image must load into `copy`. */
static void
apply(
    struct metadata_image *image, struct metadata_image *copy, const struct metadata_record *record)
{
    struct metadata_delta delta;
    if (image_prepare(image, record, &delta) < 0) {
        MUST(err_text()[0] != '\0');
        return;
    }

    MUST(image_encode_delta(&delta, ignore, NULL) == 0);
    image_commit(image, &delta);
    metadata_delta_fini(&delta);

    MUST(image_encode(image, load, copy) == 0);
    MUST(image->topic_count <= 2);
}

static void
init(struct metadata_image *image)
{
    image_init(image, NULL);
    for (int32_t id = 1; id <= 3; id++) {
        struct metadata_record node = {.type = METADATA_NODE_REGISTER, .node = id, .id = {{1}}};
        struct metadata_delta delta;
        MUST(image_apply(image, &node, &delta) == 0);
        metadata_delta_fini(&delta);
    }
}

/** Treats the input as a metadata record, and applies it to an image with one topic. */
static void
try_record(const uint8_t *data, size_t size)
{
    static const struct metadata_record topic = {
        .type = METADATA_TOPIC_CREATE, .name = "t", .id = {{1}}, .topic.partition_count = 2};
    struct metadata_image image, copy;
    struct metadata_delta delta;
    struct metadata_record record;
    struct arena arena;
    arena_init(&arena, ARENA_BYTES);

    if (metadata_record_decode(data, size, &record, &arena) == 0) {
        check_bytes(&record, data, size);

        init(&image);
        image_init(&copy, NULL);
        MUST(image_apply(&image, &topic, &delta) == 0);
        metadata_delta_fini(&delta);

        apply(&image, &copy, &record);
        image_fini(&image);
        image_fini(&copy);
    }

    arena_fini(&arena);
}

/** Treats the input as a stored entry: a key followed by the value. */
static void
try_entry(const uint8_t *data, size_t size)
{
    struct metadata_image image;
    struct image_entry entry = {.key_bytes = size > 17 ? 17 : size};
    memcpy(entry.key, data, entry.key_bytes);
    if (size > 5 && data[0] == 'n')
        entry.key_bytes = 5;
    else if (size > 6 && data[0] == 'u')
        entry.key_bytes = 6;
    else if (size > 1 && data[0] != 't' && data[0] != 'a')
        entry.key_bytes = 1;
    entry.value = data + entry.key_bytes;
    entry.value_bytes = size - entry.key_bytes;

    init(&image);
    int rc = image_load_entry(&image, &entry);
    MUST(rc <= 0 && (rc == 0 || err_text()[0] != '\0'));
    image_fini(&image);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0)
        return 0;
    try_record(data, size);
    try_entry(data, size);
    return 0;
}
