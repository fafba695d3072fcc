/* SPDX-License-Identifier: Apache-2.0
 * What each metadata.version allows. The lists describe released code, and must never change.
 */
#include "controller/version.h"

#include "base/err.h"
#include "base/programs.h"

#include <string.h>

/** The dynamic broker settings and topic settings of version 1, each between spaces. */
static const char first_settings[] =
    " "
    "access.direct access.read access.write acls.max allow.everyone.if.no.acl.found "
    "auto.create.topics.enable broker.restart.grace.ms broker.session.timeout.ms cleanup.policy "
    "client.max.attached client.max.bytes client.max.fds clients.max.bytes cluster.voters "
    "compression.gzip.level compression.lz4.level compression.type compression.zstd.level "
    "connection.failed.authentication.delay.ms connections.max.idle.ms connections.max.reauth.ms "
    "default.replication.factor delete.retention.ms delete.topic.enable failed.logins.per.minute "
    "fetch.max.wait.ms file.delete.delay.ms flush.interval.ms flush.messages flush.ms "
    "flush.on.ack follower.replication.throttled.replicas group.initial.rebalance.delay.ms "
    "group.max.session.timeout.ms group.max.size group.min.session.timeout.ms groups.max "
    "groups.max.bytes index.interval.bytes leader.imbalance.check.interval.ms "
    "leader.replication.throttled.replicas log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size "
    "log.cleaner.delete.retention.ms log.cleaner.io.busy.bytes.per.second "
    "log.cleaner.io.max.bytes.per.second log.cleaner.max.compaction.lag.ms "
    "log.cleaner.min.cleanable.ratio log.cleaner.min.compaction.lag.ms log.cleaner.threads "
    "log.cleanup.policy log.flush.interval.messages log.flush.interval.ms log.flush.on.ack "
    "log.index.interval.bytes log.index.size.max.bytes log.initial.task.delay.ms log.level "
    "log.message.timestamp.after.max.ms log.message.timestamp.before.max.ms "
    "log.message.timestamp.type log.preallocate log.retention.bytes "
    "log.retention.check.interval.ms log.retention.ms log.roll.jitter.ms log.roll.ms "
    "log.segment.bytes log.segment.delete.delay.ms log.segment.preallocate.bytes "
    "log.storage.type max.compaction.lag.ms max.connections max.connections.per.ip "
    "max.connections.per.user max.in.flight.requests.per.user max.message.bytes "
    "message.max.bytes message.timestamp.after.max.ms message.timestamp.before.max.ms "
    "message.timestamp.type min.cleanable.dirty.ratio min.compaction.lag.ms min.insync.replicas "
    "num.partitions offset.metadata.max.bytes offsets.commit.timeout.ms "
    "offsets.retention.check.interval.ms offsets.retention.minutes offsets.topic.num.partitions "
    "offsets.topic.segment.bytes partitions.max preallocate "
    "producer.id.expiration.check.interval.ms producer.id.expiration.ms queued.max.requests "
    "quota.consumer.default quota.producer.default quota.request.default replica.lag.time.max.ms "
    "request.arrival.timeout.ms request.timeout.ms response.send.timeout.ms retention.bytes "
    "retention.ms sasl.enabled.mechanisms segment.bytes segment.index.bytes segment.jitter.ms "
    "segment.ms segment.preallocate.bytes socket.request.max.bytes ssl.ca.location "
    "ssl.certificate.location ssl.key.location storage.type super.users topic.access.direct "
    "topic.access.read topic.access.write unclean.leader.election.enable users.max ";

/** The ranges of version 1, for the settings that now accept more. */
static const struct {
    const char *topic_name, *broker_name;
    int64_t min, max;
} first_ranges[] = {
    {"retention.bytes", "log.retention.bytes", -1, INT64_MAX},
    {"max.message.bytes", "message.max.bytes", 128, 1 << 30},
    {"min.insync.replicas", "min.insync.replicas", 1, 7},
};

int32_t
version_max(const struct metadata_image *image)
{
    int64_t limit = settings_int(&image->settings, BROKER_METADATA_VERSION_MAX);
    return limit > 0 && limit < METADATA_VERSION_NEWEST ? (int32_t)limit : METADATA_VERSION_NEWEST;
}

int
version_check_local(const struct metadata_image *image)
{
    if (image->version <= version_max(image))
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "metadata.version is %d and cannot be lowered: remove metadata.version.max=%d",
        image->version, version_max(image));
}

static bool
is_first_name(const char *name)
{
    size_t n = strlen(name);
    for (const char *at = first_settings; at[1] != '\0'; at = strchr(at + 1, ' '))
        if (strncmp(at + 1, name, n) == 0 && at[1 + n] == ' ')
            return true;
    return false;
}

static bool
is_in_range(const char *topic_name, const char *value, int64_t min, int64_t max)
{
    struct settings parsed;
    settings_init(&parsed, &setting_table_topic, SETTING_FROM_DYNAMIC, NULL);
    unsigned id = (unsigned)settings_find(&setting_table_topic, topic_name);
    /* Every version rejects a malformed value. */
    bool is_within = settings_set(&parsed, id, value) < 0 ||
                     (settings_int(&parsed, id) >= min && settings_int(&parsed, id) <= max);
    settings_fini(&parsed);
    return is_within;
}

static bool
is_first_setting(const struct setting_change *change)
{
    const char *name = change->name, *value = change->value;
    if (!is_first_name(name))
        return false;
    if (!value)
        return true;
    if (strcmp(name, "compression.type") == 0)
        return strcmp(value, "producer") == 0;
    if (strcmp(name, "cleanup.policy") == 0 || strcmp(name, "log.cleanup.policy") == 0)
        return change->op != SETTING_OP_SUBTRACT && value[strspn(value, " ,")] != '\0';
    for (size_t i = 0; i < sizeof first_ranges / sizeof first_ranges[0]; i++)
        if (strcmp(name, first_ranges[i].topic_name) == 0 ||
            strcmp(name, first_ranges[i].broker_name) == 0)
            return is_in_range(
                first_ranges[i].topic_name, value, first_ranges[i].min, first_ranges[i].max);
    return true;
}

/** Returns what version 1 lacks for a record, apart from settings, or NULL. */
static const char *
find_later_feature(const struct metadata_record *record)
{
    if (record->type >= METADATA_NODE_DRAIN && record->type != METADATA_UPGRADE)
        return "this operation";
    if (record->type == METADATA_NODE_INVITE && record->replicas.count > 0)
        return "replacing a broker";
    if (record->addresses && record->addresses->omitted_roles != 0)
        return "node.roles";
    return record->addresses && record->addresses->rack[0] != '\0' ? "broker.rack" : NULL;
}

int
version_check_record(const struct metadata_image *image, const struct metadata_record *record)
{
    if (image->version >= METADATA_VERSION_OPERATIONS)
        return 0;
    const char *feature = find_later_feature(record), *setting = NULL;
    for (size_t i = 0; !feature && i < record->setting_count; i++)
        if (!is_first_setting(&record->settings[i]))
            feature = setting = record->settings[i].name;
    if (!feature)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "%s%.100s needs metadata.version %d, but the cluster has %d: update busd on all brokers, "
        "and run `" BUSCTL " cluster upgrade`",
        setting ? "this change to " : "", feature, METADATA_VERSION_OPERATIONS, image->version);
}
