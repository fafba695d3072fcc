/* SPDX-License-Identifier: Apache-2.0
 * Torture scenario for the metadata image.
 */
#include "base/buf.h"
#include "base/err.h"
#include "lib/metadata_apply.h"
#include "metadata/image.h"
#include "protocol/arena.h"
#include "torture/scenarios.h"

#include <string.h>

static const struct setting_change setting = {"access.read", "user:anna", SETTING_OP_SET};

static int
load(void *copy, const struct image_entry *entry)
{
    return entry->value_bytes > 0 ? image_load_entry(copy, entry) : 0;
}

/** Applies a record and loads the resulting entry into `copy`. A failure must change neither. */
static int
apply(
    struct metadata_image *image, struct metadata_image *copy, const struct metadata_record *record)
{
    struct metadata_delta delta;
    size_t topics = image->topic_count, copies = copy->topic_count;
    int rc = image_prepare(image, record, &delta);
    if (rc < 0)
        return image->topic_count == topics ? rc : 1;

    rc = image_encode_delta(&delta, load, copy);
    if (rc < 0 && copy->topic_count != copies)
        rc = 2;
    if (rc == 0)
        image_commit(image, &delta);

    metadata_delta_fini(&delta);
    return rc;
}

/** Encodes and decodes a record. */
static int
round_trip(const struct metadata_record *record)
{
    struct metadata_record decoded;
    struct arena arena;
    struct buf bytes;
    buf_init(&bytes);
    arena_init(&arena, 1 << 20);

    int rc = metadata_record_encode(record, &bytes);
    if (rc == 0)
        rc = metadata_record_decode(bytes.data, bytes.length, &decoded, &arena);
    if (rc == 0 && decoded.setting_count != record->setting_count)
        rc = 3;

    arena_fini(&arena);
    buf_fini(&bytes);
    return rc;
}

static int
run_records(struct metadata_image *image, struct metadata_image *copy)
{
    const struct metadata_record records[] = {
        {.type = METADATA_NODE_REGISTER, .node = 1},
        {.type = METADATA_TOPIC_CREATE,
            .name = "a",
            .id = {{1}},
            .topic.partition_count = 3,
            .replicas = {{1}, 1},
            .settings = &setting,
            .setting_count = 1},
        {.type = METADATA_TOPIC_CREATE, .name = "b", .id = {{2}}, .topic.partition_count = 1},
        {.type = METADATA_NODE_INVITE, .invite.uses = 1},
    };

    int rc = 0;
    for (size_t i = 0; rc == 0 && i < sizeof records / sizeof records[0]; i++) {
        rc = round_trip(&records[i]);
        if (rc == 0)
            rc = apply(image, copy, &records[i]);
    }

    if (rc == 0 && (!image_find_topic(copy, "a") || image->partition_total != 4))
        rc = 4;
    return rc;
}

/** Adds partitions and alters settings. The copy already has the topic, so it is not updated. */
static int
alter_topic(struct metadata_image *image)
{
    struct metadata_delta delta;
    struct metadata_record add_partitions = {.type = METADATA_TOPIC_ADD_PARTITIONS,
        .id = {{1}},
        .topic.partition_count = 5,
        .replicas = {{1}, 1}};
    struct metadata_record alter = {
        .type = METADATA_TOPIC_ALTER, .id = {{1}}, .settings = &setting, .setting_count = 1};

    int rc = image_apply(image, &add_partitions, &delta);
    if (rc < 0)
        return image->partition_total == 4 ? rc : 5;
    metadata_delta_fini(&delta);

    rc = image_apply(image, &alter, &delta);
    if (rc == 0)
        metadata_delta_fini(&delta);
    return rc;
}

static int
alter_group(struct metadata_image *image)
{
    struct metadata_delta delta;
    struct setting_change change = {.name = "consumer.session.timeout.ms", .value = "1m"};
    struct metadata_record alter = {
        .type = METADATA_GROUP_ALTER, .name = "g", .settings = &change, .setting_count = 1};
    int rc = image_apply(image, &alter, &delta);
    if (rc == 0)
        metadata_delta_fini(&delta);
    return rc;
}

/** Exercises metadata records, stored entries and layered settings. */
int
scenario_metadata_image(void *unused)
{
    (void)unused;
    struct metadata_image image, copy;
    image_init(&image, NULL);
    image_init(&copy, NULL);

    int rc = run_records(&image, &copy);
    if (rc == 0)
        rc = alter_topic(&image);
    if (rc == 0)
        rc = alter_group(&image);

    if (rc == 0)
        rc = settings_alter(
            &image.cluster_settings, BROKER_TOPIC_ACCESS_READ, SETTING_OP_APPEND, "user:bert");
    if (rc == 0)
        rc = settings_alter(
            &image.cluster_settings, BROKER_TOPIC_ACCESS_READ, SETTING_OP_SUBTRACT, "user:bert");
    if (rc == 0)
        rc = settings_copy(&copy.cluster_settings, &image.cluster_settings);

    image_fini(&image);
    image_fini(&copy);
    return rc;
}
