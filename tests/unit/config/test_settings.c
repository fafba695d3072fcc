/* SPDX-License-Identifier: Apache-2.0
 * Tests of the settings tables, value parsing, and layering.
 */
#include "config/settings.h"

#include "base/err.h"
#include "unit/unit.h"

#include <stdio.h>
#include <string.h>

static const struct setting_table *const tables[] = {&setting_table_topic, &setting_table_broker};

static void
test_defaults_are_canonical(void)
{
    for (size_t t = 0; t < 2; t++) {
        struct settings layer;
        settings_init(&layer, tables[t], SETTING_FROM_STATIC, NULL);

        for (unsigned i = 0; i < tables[t]->count; i++) {
            const struct setting_def *def = &tables[t]->defs[i];
            char buffer[SETTING_FORMAT_BYTES];
            CU_ASSERT_EQUAL(settings_source(&layer, i), SETTING_FROM_DEFAULT);
            CU_ASSERT_EQUAL(settings_set(&layer, i, def->default_value), 0);
            CU_ASSERT_STRING_EQUAL(settings_format(&layer, i, buffer), def->default_value);
            CU_ASSERT_EQUAL(settings_source(&layer, i), SETTING_FROM_STATIC);
            CU_ASSERT(strlen(def->description) > 10);
            CU_ASSERT_EQUAL(settings_find(tables[t], def->name), (int)i);
        }
        settings_fini(&layer);
    }
}

/** The defaults in Kafka's documentation, except for the partition count of __consumer_offsets. */
static void
test_documented_defaults(void)
{
    static const char *const documented[][2] = {
        {"offsets.topic.num.partitions", "8"},
        {"offsets.topic.segment.bytes", "104857600"},
        {"offsets.retention.minutes", "10080"},
        {"offsets.retention.check.interval.ms", "600000"},
        {"offset.metadata.max.bytes", "4096"},
        {"group.initial.rebalance.delay.ms", "3000"},
        {"group.min.session.timeout.ms", "6000"},
        {"group.max.session.timeout.ms", "1800000"},
        {"producer.id.expiration.ms", "86400000"},
        {"log.cleanup.policy", "delete"},
        {"log.retention.ms", "604800000"},
        {"log.retention.bytes", "-1"},
        {"log.retention.check.interval.ms", "300000"},
        {"log.segment.bytes", "1073741824"},
        {"log.roll.ms", "604800000"},
        {"log.cleaner.dedupe.buffer.size", "134217728"},
        {"log.cleaner.min.cleanable.ratio", "0.5"},
        {"log.cleaner.min.compaction.lag.ms", "0"},
        {"log.cleaner.max.compaction.lag.ms", "9223372036854775807"},
        {"log.cleaner.delete.retention.ms", "86400000"},
        {"message.max.bytes", "1048588"},
        {"log.preallocate", "false"},
        {"log.index.size.max.bytes", "10485760"},
        {"log.segment.delete.delay.ms", "60000"},
        {"compression.gzip.level", "-1"},
        {"compression.lz4.level", "9"},
        {"compression.zstd.level", "3"},
        {"leader.replication.throttled.replicas", ""},
        {"follower.replication.throttled.replicas", ""},
    };

    struct settings layer;
    char buffer[SETTING_FORMAT_BYTES];
    settings_init(&layer, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    for (size_t i = 0; i < sizeof documented / sizeof documented[0]; i++) {
        int id = settings_find(&setting_table_broker, documented[i][0]);
        CU_ASSERT_FATAL(id >= 0);
        CU_ASSERT_STRING_EQUAL(settings_format(&layer, (unsigned)id, buffer), documented[i][1]);
    }
    settings_fini(&layer);
}

static void
test_tables_agree(void)
{
    for (unsigned i = 0; i < TOPIC_SETTINGS; i++) {
        const struct setting_def *topic_def = &setting_table_topic.defs[i];
        const struct setting_def *broker_def =
            &setting_table_broker.defs[setting_table_topic.parent_first + i];
        CU_ASSERT_STRING_EQUAL(topic_def->default_value, broker_def->default_value);
        CU_ASSERT_EQUAL(topic_def->type, broker_def->type);
    }
    CU_ASSERT_EQUAL(setting_table_topic.parent_first, BROKER_TOPIC_CLEANUP_POLICY);

    for (unsigned i = 0; i < BROKER_SETTINGS; i++)
        for (unsigned j = 0; j < i; j++)
            CU_ASSERT_STRING_NOT_EQUAL(
                setting_table_broker.defs[i].name, setting_table_broker.defs[j].name);
}

/** Sets a setting to its limits and to the values just outside them. */
static void
try_limits(struct settings *layer, unsigned i)
{
    const struct setting_def *def = &layer->table->defs[i];
    const char *format = strcmp(def->unit, "octal") == 0 ? "%llo" : "%lld";
    char text[SETTING_FORMAT_BYTES];

    snprintf(text, sizeof text, format, (long long)def->min);
    CU_ASSERT_EQUAL(settings_set(layer, i, text), 0);
    CU_ASSERT_EQUAL(settings_int(layer, i), def->min);
    snprintf(text, sizeof text, format, (long long)def->max);
    CU_ASSERT_EQUAL(settings_set(layer, i, text), 0);
    CU_ASSERT_EQUAL(settings_int(layer, i), def->max);

    if (def->min > INT64_MIN) {
        snprintf(text, sizeof text, format, (long long)def->min - 1);
        CU_ASSERT_EQUAL(settings_set(layer, i, text), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), def->name));
    }
    if (def->max < INT64_MAX) {
        snprintf(text, sizeof text, format, (long long)def->max + 1);
        CU_ASSERT_EQUAL(settings_set(layer, i, text), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), text));
    }

    /* The rejected values have changed nothing. */
    CU_ASSERT_EQUAL(settings_int(layer, i), def->max);
}

static void
test_numbers_at_their_limits(void)
{
    for (size_t t = 0; t < 2; t++) {
        struct settings layer;
        settings_init(&layer, tables[t], SETTING_FROM_STATIC, NULL);
        for (unsigned i = 0; i < tables[t]->count; i++)
            if (tables[t]->defs[i].type == SETTING_INT || tables[t]->defs[i].type == SETTING_LONG)
                try_limits(&layer, i);
        settings_fini(&layer);
    }
}

static void
test_units(void)
{
    static const struct {
        unsigned id;
        const char *text;
        int64_t value;
    } good[] = {
        {TOPIC_SEGMENT_BYTES, "64m", 67108864},
        {TOPIC_SEGMENT_BYTES, "1G", 1073741824},
        {TOPIC_RETENTION_BYTES, "1t", INT64_C(1099511627776)},
        {TOPIC_MAX_MESSAGE_BYTES, "64k", 65536},
        {TOPIC_RETENTION_MS, "10ms", 10},
        {TOPIC_RETENTION_MS, "5s", 5000},
        {TOPIC_RETENTION_MS, "2m", 120000},
        {TOPIC_RETENTION_MS, "1h", 3600000},
        {TOPIC_RETENTION_MS, "7d", 604800000},
        {TOPIC_RETENTION_MS, "-1", -1},
        {TOPIC_RETENTION_BYTES, "1GB", 1000000000},
        {TOPIC_RETENTION_BYTES, "1GiB", 1073741824},
        {TOPIC_RETENTION_BYTES, "2tb", INT64_C(2000000000000)},
        {TOPIC_RETENTION_BYTES, "512B", 512},
        {TOPIC_RETENTION_MS, "1w", 604800000},
        {TOPIC_RETENTION_MS, "1h30m", 5400000},
        {TOPIC_RETENTION_MS, "2000us", 2},
        {TOPIC_RETENTION_MS, "1.5h", 5400000},
        {TOPIC_RETENTION_MS, "0.1 s", 100},
        {TOPIC_RETENTION_MS, "1 h 30 min", 5400000},
        {TOPIC_RETENTION_MS, "500MS", 500},
        {TOPIC_RETENTION_MS, "2 Min", 120000},
        {TOPIC_RETENTION_MS, "9223372036854775807ms", INT64_MAX},
        {TOPIC_RETENTION_BYTES, "1M", 1048576},
        {TOPIC_RETENTION_BYTES, "10 MB", 10000000},
        {TOPIC_RETENTION_BYTES, "1.5g", 1610612736},
        {TOPIC_RETENTION_BYTES, "0.25 GB", 250000000},
        {TOPIC_RETENTION_BYTES, "1.1k", 1126},
        {TOPIC_RETENTION_BYTES, "+1k", 1024},
        {TOPIC_RETENTION_BYTES, "-1B", -1},
        {TOPIC_RETENTION_MS, "unlimited", -1},
        {TOPIC_FLUSH_MESSAGES, "unlimited", INT64_MAX},
    };

    struct settings layer;
    settings_init(&layer, &setting_table_topic, SETTING_FROM_TOPIC, NULL);
    for (size_t i = 0; i < sizeof good / sizeof good[0]; i++) {
        CU_ASSERT_EQUAL(settings_set(&layer, good[i].id, good[i].text), 0);
        CU_ASSERT_EQUAL(settings_int(&layer, good[i].id), good[i].value);
    }
    settings_fini(&layer);
}

static void
test_invalid_values(void)
{
    static const struct {
        unsigned id;
        const char *text;
    } bad[] = {
        {TOPIC_SEGMENT_BYTES, ""},
        {TOPIC_SEGMENT_BYTES, " "},
        {TOPIC_SEGMENT_BYTES, "+-67108864"},
        {TOPIC_SEGMENT_BYTES, "6 4m"},
        {TOPIC_SEGMENT_BYTES, "64s"},
        {TOPIC_SEGMENT_BYTES, "64mm"},
        {TOPIC_SEGMENT_BYTES, "0x4000000"},
        {TOPIC_RETENTION_MS, "9223372036854775808"},
        {TOPIC_RETENTION_MS, "9223372036854775807d"},
        {TOPIC_RETENTION_MS, "h"},
        {TOPIC_RETENTION_MS, "1h30"},
        {TOPIC_RETENTION_MS, "1h-30m"},
        {TOPIC_RETENTION_MS, "1500us"},
        {TOPIC_RETENTION_MS, "1GB"},
        {TOPIC_RETENTION_MS, "9223372036854775807ms1ms"},
        {TOPIC_RETENTION_BYTES, "1,5GB"},
        {TOPIC_RETENTION_BYTES, "1.5"},
        {TOPIC_RETENTION_BYTES, "1.5B"},
        {TOPIC_RETENTION_BYTES, "1.g"},
        {TOPIC_RETENTION_BYTES, "1.2.3g"},
        {TOPIC_RETENTION_BYTES, "0.0001k"},
        {TOPIC_RETENTION_BYTES, "1g 1m"},
        {TOPIC_RETENTION_BYTES, "8388608t"},
        {TOPIC_RETENTION_BYTES, "1.0000001g"},
        {TOPIC_RETENTION_MS, "1M"},
        {TOPIC_RETENTION_MS, "1 M"},
        {TOPIC_RETENTION_MS, "1.5M"},
        {TOPIC_RETENTION_MS, "1M2d"},
        {TOPIC_RETENTION_MS, "1h30M"},
        {TOPIC_RETENTION_MS, "1.5"},
        {TOPIC_RETENTION_MS, "1.5ms"},
        {TOPIC_RETENTION_MS, "1 30m"},
        {TOPIC_RETENTION_MS, "1h 30"},
        {TOPIC_RETENTION_MS, "-1.5h"},
        {TOPIC_RETENTION_BYTES, "1w"},
        {TOPIC_RETENTION_BYTES, "9999999TiB"},
        {TOPIC_SEGMENT_BYTES, "unlimited"},
        {TOPIC_FLUSH_MESSAGES, "1k"},
        {TOPIC_MIN_CLEANABLE_DIRTY_RATIO, "nan"},
        {TOPIC_MIN_CLEANABLE_DIRTY_RATIO, "1.01"},
        {TOPIC_MIN_CLEANABLE_DIRTY_RATIO, "-0.01"},
        {TOPIC_MIN_CLEANABLE_DIRTY_RATIO, "0.5x"},
        {TOPIC_FLUSH_ON_ACK, "yes"},
        {TOPIC_FLUSH_ON_ACK, ""},
        {TOPIC_STORAGE_TYPE, "disk|memory"},
        {TOPIC_STORAGE_TYPE, ""},
        {TOPIC_CLEANUP_POLICY, "shred"},
        {TOPIC_ACCESS_READ, "user:"},
        {TOPIC_ACCESS_READ, "anna"},
        {TOPIC_ACCESS_READ, "group:a b"},
        {TOPIC_LEADER_REPLICATION_THROTTLED_REPLICAS, "0"},
        {TOPIC_LEADER_REPLICATION_THROTTLED_REPLICAS, "0:"},
        {TOPIC_LEADER_REPLICATION_THROTTLED_REPLICAS, "0:1:2"},
        {TOPIC_LEADER_REPLICATION_THROTTLED_REPLICAS, "0:1,**"},
    };

    struct settings layer;
    settings_init(&layer, &setting_table_topic, SETTING_FROM_TOPIC, NULL);
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        CU_ASSERT_EQUAL(settings_set(&layer, bad[i].id, bad[i].text), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(settings_set(&layer, 0, NULL), -BUS_ERR_INVALID_CONFIG);
    settings_fini(&layer);
}

static void
test_words_and_reals(void)
{
    char buffer[SETTING_FORMAT_BYTES];
    struct settings layer;
    settings_init(&layer, &setting_table_topic, SETTING_FROM_TOPIC, NULL);

    CU_ASSERT_EQUAL(settings_set(&layer, TOPIC_MESSAGE_TIMESTAMP_TYPE, "logappendtime"), 0);
    CU_ASSERT_EQUAL(settings_int(&layer, TOPIC_MESSAGE_TIMESTAMP_TYPE), TOPIC_LOG_APPEND_TIME);
    CU_ASSERT_STRING_EQUAL(
        settings_format(&layer, TOPIC_MESSAGE_TIMESTAMP_TYPE, buffer), "LogAppendTime");

    CU_ASSERT_EQUAL(settings_set(&layer, TOPIC_FLUSH_ON_ACK, "FALSE"), 0);
    CU_ASSERT_FALSE(settings_bool(&layer, TOPIC_FLUSH_ON_ACK));

    CU_ASSERT_EQUAL(settings_set(&layer, TOPIC_MIN_CLEANABLE_DIRTY_RATIO, "0.10"), 0);
    CU_ASSERT_DOUBLE_EQUAL(settings_real(&layer, TOPIC_MIN_CLEANABLE_DIRTY_RATIO), 0.1, 1e-12);
    CU_ASSERT_STRING_EQUAL(settings_format(&layer, TOPIC_MIN_CLEANABLE_DIRTY_RATIO, buffer), "0.1");

    CU_ASSERT_EQUAL(settings_set(&layer, TOPIC_COMPRESSION_TYPE, "zstd"), 0);
    CU_ASSERT_EQUAL(settings_set(&layer, TOPIC_COMPRESSION_TYPE, "xz"), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "stored as received"));

    settings_unset(&layer, TOPIC_MIN_CLEANABLE_DIRTY_RATIO);
    CU_ASSERT_DOUBLE_EQUAL(settings_real(&layer, TOPIC_MIN_CLEANABLE_DIRTY_RATIO), 0.5, 1e-12);
    settings_fini(&layer);
}

static void
test_lists(void)
{
    struct settings layer;
    settings_init(&layer, &setting_table_topic, SETTING_FROM_TOPIC, NULL);

    CU_ASSERT_EQUAL(settings_set(&layer, TOPIC_CLEANUP_POLICY, " compact , delete,compact,"), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&layer, TOPIC_CLEANUP_POLICY), "compact,delete");
    CU_ASSERT(settings_list_has(&layer, TOPIC_CLEANUP_POLICY, "delete"));
    CU_ASSERT_FALSE(settings_list_has(&layer, TOPIC_CLEANUP_POLICY, "del"));

    CU_ASSERT_EQUAL(settings_alter(&layer, TOPIC_CLEANUP_POLICY, SETTING_OP_SUBTRACT, "delete"), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&layer, TOPIC_CLEANUP_POLICY), "compact");
    CU_ASSERT_EQUAL(
        settings_alter(&layer, TOPIC_CLEANUP_POLICY, SETTING_OP_SUBTRACT, "compact"), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&layer, TOPIC_CLEANUP_POLICY), "");

    CU_ASSERT_EQUAL(settings_alter(&layer, TOPIC_CLEANUP_POLICY, SETTING_OP_APPEND, "COMPACT"), 0);
    CU_ASSERT_EQUAL(settings_alter(&layer, TOPIC_CLEANUP_POLICY, SETTING_OP_APPEND, "delete"), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&layer, TOPIC_CLEANUP_POLICY), "compact,delete");

    CU_ASSERT_EQUAL(settings_alter(&layer, TOPIC_CLEANUP_POLICY, SETTING_OP_DELETE, NULL), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&layer, TOPIC_CLEANUP_POLICY), "delete");
    CU_ASSERT_FALSE(settings_is_set(&layer, TOPIC_CLEANUP_POLICY));

    CU_ASSERT_EQUAL(
        settings_alter(&layer, TOPIC_SEGMENT_MS, SETTING_OP_APPEND, "1"), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(settings_alter(&layer, TOPIC_SEGMENT_MS, (enum setting_op)9, "1"),
        -BUS_ERR_INVALID_REQUEST);

    CU_ASSERT_EQUAL(settings_set(&layer, TOPIC_ACCESS_DIRECT, ""), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&layer, TOPIC_ACCESS_DIRECT), "");

    unsigned throttled = TOPIC_FOLLOWER_REPLICATION_THROTTLED_REPLICAS;
    CU_ASSERT_EQUAL(settings_set(&layer, throttled, "*"), 0);
    CU_ASSERT_EQUAL(settings_set(&layer, throttled, "0:1, 12:101"), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&layer, throttled), "0:1,12:101");
    settings_fini(&layer);
}

static void
test_long_values(void)
{
    char text[SETTING_TEXT_BYTES_MAX + 1];
    struct settings layer;
    settings_init(&layer, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    memset(text, 'x', sizeof text);

    text[200] = '\0';
    CU_ASSERT_EQUAL(settings_set(&layer, BROKER_DATA_DIR, text), 0);

    text[200] = 'x';
    text[201] = '\0';
    CU_ASSERT_EQUAL(settings_set(&layer, BROKER_DATA_DIR, text), -BUS_ERR_INVALID_CONFIG);

    text[201] = 'x';
    text[SETTING_TEXT_BYTES_MAX] = '\0';
    CU_ASSERT_EQUAL(settings_set(&layer, BROKER_DATA_DIR, text), -BUS_ERR_INVALID_CONFIG);

    CU_ASSERT_EQUAL(strlen(settings_text(&layer, BROKER_DATA_DIR)), 200);
    settings_fini(&layer);
}

static void
test_layers(void)
{
    struct settings static_layer, dynamic, topic;
    settings_init(&static_layer, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    settings_init(&dynamic, &setting_table_broker, SETTING_FROM_DYNAMIC, &static_layer);
    settings_init(&topic, &setting_table_topic, SETTING_FROM_TOPIC, &dynamic);
    CU_ASSERT_EQUAL(settings_int(&topic, TOPIC_SEGMENT_BYTES), 1073741824);

    CU_ASSERT_EQUAL(settings_set_named(&static_layer, "log.segment.bytes", "2m"), 0);
    CU_ASSERT_EQUAL(settings_int(&topic, TOPIC_SEGMENT_BYTES), 2 << 20);
    CU_ASSERT_EQUAL(settings_source(&topic, TOPIC_SEGMENT_BYTES), SETTING_FROM_STATIC);

    CU_ASSERT_EQUAL(settings_set(&dynamic, BROKER_TOPIC_SEGMENT_BYTES, "3m"), 0);
    CU_ASSERT_EQUAL(settings_int(&topic, TOPIC_SEGMENT_BYTES), 3 << 20);
    CU_ASSERT_EQUAL(settings_source(&topic, TOPIC_SEGMENT_BYTES), SETTING_FROM_DYNAMIC);

    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_SEGMENT_BYTES, "4m"), 0);
    CU_ASSERT_EQUAL(settings_int(&topic, TOPIC_SEGMENT_BYTES), 4 << 20);
    CU_ASSERT_EQUAL(settings_source(&topic, TOPIC_SEGMENT_BYTES), SETTING_FROM_TOPIC);

    CU_ASSERT_EQUAL(settings_set(&dynamic, BROKER_TOPIC_ACCESS_READ, "self"), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&topic, TOPIC_ACCESS_READ), "self");

    settings_fini(&topic);
    settings_fini(&dynamic);
    settings_fini(&static_layer);
}

static void
test_copy_and_swap(void)
{
    struct settings a, b;
    settings_init(&a, &setting_table_topic, SETTING_FROM_TOPIC, NULL);
    settings_init(&b, &setting_table_topic, SETTING_FROM_TOPIC, NULL);
    CU_ASSERT_EQUAL(settings_set(&a, TOPIC_ACCESS_READ, "user:anna"), 0);

    CU_ASSERT_EQUAL(settings_copy(&b, &a), 0);
    CU_ASSERT_EQUAL(settings_set(&a, TOPIC_ACCESS_READ, "*"), 0);
    CU_ASSERT_STRING_EQUAL(settings_text(&b, TOPIC_ACCESS_READ), "user:anna");

    settings_swap(&a, &b);
    CU_ASSERT_STRING_EQUAL(settings_text(&a, TOPIC_ACCESS_READ), "user:anna");
    CU_ASSERT_STRING_EQUAL(settings_text(&b, TOPIC_ACCESS_READ), "*");

    settings_fini(&b);
    CU_ASSERT_EQUAL(settings_copy(&a, &b), 0);
    CU_ASSERT_FALSE(settings_is_set(&a, TOPIC_ACCESS_READ));
    settings_fini(&a);
}

static void
test_unknown_names(void)
{
    CU_ASSERT_EQUAL(settings_find(&setting_table_topic, "retention.msec"), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "did you mean retention.ms?"));
    CU_ASSERT_EQUAL(settings_find(&setting_table_broker, "numpartitions"), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "did you mean num.partitions?"));

    CU_ASSERT_EQUAL(settings_find(&setting_table_topic, "zzzzzzzz"), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "busctl config list"));
    CU_ASSERT_EQUAL(settings_find(&setting_table_topic, ""), -BUS_ERR_INVALID_CONFIG);

    char name[300];
    memset(name, 'a', sizeof name - 1);
    name[sizeof name - 1] = '\0';
    CU_ASSERT_EQUAL(settings_find(&setting_table_topic, name), -BUS_ERR_INVALID_CONFIG);
}

static void
test_topic_consistency(void)
{
    struct settings topic;
    settings_init(&topic, &setting_table_topic, SETTING_FROM_TOPIC, NULL);
    CU_ASSERT_EQUAL(settings_check_topic(&topic), 0);

    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_MIN_COMPACTION_LAG_MS, "10"), 0);
    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_MAX_COMPACTION_LAG_MS, "10"), 0);
    CU_ASSERT_EQUAL(settings_check_topic(&topic), 0);

    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_MAX_COMPACTION_LAG_MS, "9"), 0);
    CU_ASSERT_EQUAL(settings_check_topic(&topic), -BUS_ERR_INVALID_CONFIG);
    settings_fini(&topic);
}

static const struct unit_case cases[] = {
    {"every default is in canonical form", test_defaults_are_canonical},
    {"defaults match the documented values", test_documented_defaults},
    {"the topic and broker tables agree", test_tables_agree},
    {"numbers are checked at their limits", test_numbers_at_their_limits},
    {"size and duration suffixes are parsed", test_units},
    {"invalid values are rejected", test_invalid_values},
    {"enums, booleans and doubles are parsed", test_words_and_reals},
    {"lists are normalized and support append and subtract", test_lists},
    {"overlong values are rejected", test_long_values},
    {"a topic inherits dynamic, then static, then default values", test_layers},
    {"layers are copied and swapped", test_copy_and_swap},
    {"the error for an unknown name suggests the closest one", test_unknown_names},
    {"the settings of a topic must be consistent", test_topic_consistency},
    {NULL, NULL},
};

void
register_settings(void)
{
    unit_register("settings", cases);
}
