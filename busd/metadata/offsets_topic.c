/* SPDX-License-Identifier: Apache-2.0
 * Restricts the settings of __consumer_offsets.
 */
#include "metadata/offsets_topic.h"

#include "base/err.h"
#include "base/math.h"
#include "metadata/image.h"
#include "metadata/reassignment.h"
#include "metadata/record.h"

#include <string.h>

enum {
    BATCH_BYTES_MIN = 1 << 20,
    PREALLOCATE_BYTES_MAX = 1 << 20,
    REPLICATED_MIN_ISR = 2, /* allowed with any factor, since that grows with the cluster */
};

/**
 * Returns true if __consumer_offsets, with `factor` replicas, may have this value of setting `id`.
 */
static bool
is_allowed(const struct settings *settings, unsigned id, int32_t factor)
{
    switch (id) {
    case TOPIC_CLEANUP_POLICY:
        return strcmp(settings_text(settings, id), "compact") == 0;
    case TOPIC_STORAGE_TYPE:
        return settings_int(settings, id) == TOPIC_STORAGE_DISK;
    case TOPIC_MAX_MESSAGE_BYTES:
        return settings_int(settings, id) >= BATCH_BYTES_MIN;
    case TOPIC_SEGMENT_PREALLOCATE_BYTES:
        return settings_int(settings, id) <= PREALLOCATE_BYTES_MAX;
    case TOPIC_MIN_INSYNC_REPLICAS:
        return settings_int(settings, id) <= max_i64(factor, REPLICATED_MIN_ISR);
    case TOPIC_SEGMENT_BYTES:
    case TOPIC_FLUSH_ON_ACK:
    case TOPIC_UNCLEAN_LEADER_ELECTION_ENABLE:
    case TOPIC_LEADER_REPLICATION_THROTTLED_REPLICAS:
    case TOPIC_FOLLOWER_REPLICATION_THROTTLED_REPLICAS:
    case TOPIC_ACCESS_DIRECT:
    case TOPIC_ACCESS_WRITE:
    case TOPIC_ACCESS_READ:
        return true;
    default:
        return false;
    }
}

static int32_t
factor_of(const struct topic_image *topic)
{
    return reassignment_result(&topic->partitions[0]).count;
}

int
offsets_topic_fix_settings(struct topic_image *topic)
{
    struct settings *settings = &topic->settings;
    if (strcmp(topic->name, OFFSETS_TOPIC) != 0)
        return 0;

    for (unsigned id = 0; id < settings->table->count; id++)
        if (settings_is_set(settings, id) && !is_allowed(settings, id, factor_of(topic)))
            settings_unset(settings, id);

    int rc = settings_set(settings, TOPIC_CLEANUP_POLICY, "compact");
    return rc < 0 ? rc : settings_set(settings, TOPIC_STORAGE_TYPE, "disk");
}

/**
 * Tries a change on a scratch layer, and checks the result. `topic` is NULL before its creation.
 */
static int
check_change(const struct topic_image *topic, const struct setting_change *change)
{
    int id = settings_find(&setting_table_topic, change->name);
    if (id < 0 || change->op == SETTING_OP_DELETE)
        return id < 0 ? id : 0;

    struct settings changed;
    settings_init(
        &changed, &setting_table_topic, SETTING_FROM_TOPIC, topic ? &topic->settings : NULL);
    int rc = settings_alter(&changed, (unsigned)id, change->op, change->value);
    if (rc == 0 && !is_allowed(&changed, (unsigned)id, topic ? factor_of(topic) : 1))
        rc = err_set(BUS_ERR_INVALID_CONFIG,
            "cannot set %s=%.100s for " OFFSETS_TOPIC
            ", on which all groups depend: shmbus-kafka(7) lists the settings that it may have",
            change->name, change->value);
    settings_fini(&changed);
    return rc;
}

int
offsets_topic_check_record(const struct metadata_image *image, const struct metadata_record *record)
{
    const struct topic_image *topic = image_find_topic(image, OFFSETS_TOPIC);
    bool creates =
        record->type == METADATA_TOPIC_CREATE && strcmp(record->name, OFFSETS_TOPIC) == 0;
    bool alters =
        record->type == METADATA_TOPIC_ALTER && topic && uuid_equal(&record->id, &topic->id);

    int rc = 0;
    for (size_t i = 0; (creates || alters) && rc == 0 && i < record->setting_count; i++)
        rc = check_change(topic, &record->settings[i]);
    return rc;
}
