/* SPDX-License-Identifier: Apache-2.0
 * Tests for the client settings: parsing, ranges and definitions.
 */
#include "client/settings.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <string.h>

static void
expect(const char *name, const char *value, const char *then)
{
    struct bus_config *config = bus_config_new();
    CU_ASSERT_PTR_NOT_NULL_FATAL(config);
    CU_ASSERT_EQUAL(bus_config_set(config, name, value), 0);
    CU_ASSERT_STRING_EQUAL(bus_config_get(config, name), then);
    bus_config_free(&config);
    CU_ASSERT_PTR_NULL(config);
}

static void
expect_rejected(const char *name, const char *value)
{
    struct bus_config *config = bus_config_new();
    CU_ASSERT_PTR_NOT_NULL_FATAL(config);
    const char *before = bus_config_get(config, name);
    char copy[SETTINGS_STRING_BYTES_MAX] = "";
    if (before)
        memcpy(copy, before, strlen(before) + 1);

    CU_ASSERT_EQUAL(bus_config_set(config, name, value), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), name));
    if (before)
        CU_ASSERT_STRING_EQUAL(bus_config_get(config, name), copy);
    bus_config_free(&config);
}

static void
test_numbers(void)
{
    expect("batch.size", "65536", "65536");
    expect("batch.size", "64k", "65536");
    expect("batch.size", "1M", "1048576");
    expect("buffer.memory", "1g", "1073741824");
    expect("buffer.memory", "1GiB", "1073741824");
    expect("buffer.memory", "1GB", "1000000000");

    expect("delivery.timeout.ms", "1w", "604800000");
    expect("spin.us", "1s", "1000000");
    expect("linger.ms", "5", "5");
    expect("linger.ms", "2s", "2000");
    expect("max.block.ms", "1m", "60000");
    expect("compression.level", "-5", "-5");
}

static void
test_number_limits(void)
{
    expect("linger.ms", "0", "0");
    expect("linger.ms", "900000", "900000");
    expect_rejected("linger.ms", "900001");
    expect_rejected("linger.ms", "-2");
    expect("batch.size", "128", "128");
    expect_rejected("batch.size", "127");

    expect_rejected("batch.size", "");
    expect_rejected("batch.size", "x");
    expect_rejected("batch.size", "10q");
    expect_rejected("batch.size", " 200");
    expect_rejected("batch.size", "0x200");
    expect_rejected("batch.size", "99999999999999999999");
    expect_rejected("batch.size", "9223372036854775807k");
    expect_rejected("linger.ms", "5k");
}

static void
test_choices(void)
{
    expect("acks", "0", "0");
    expect("acks", "1", "1");
    expect("acks", "all", "all");
    expect("acks", "-1", "all");
    expect("compression.type", "ZSTD", "zstd");
    expect("auto.offset.reset", "earliest", "earliest");

    expect_rejected("acks", "2");
    expect_rejected("acks", "al");
    expect_rejected("compression.type", "brotli");

    expect("isolation.level", "read_committed", "read_committed");
    expect_rejected("isolation.level", "serializable");

    expect("allow.auto.create.topics", "FALSE", "false");
    expect_rejected("allow.auto.create.topics", "1");
}

static void
test_strings(void)
{
    char path[200];
    memset(path, 'p', sizeof path);
    /* The path of a Unix socket has at most 107 bytes. */
    path[107] = '\0';
    expect("socket.path", path, path);

    path[107] = 'p';
    path[108] = '\0';
    expect_rejected("socket.path", path);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "use a shorter one"));

    expect_rejected("no.such.thing", "1");
}

static void
test_definitions(void)
{
    struct bus_config *config = bus_config_new();
    struct bus_config_info def;
    size_t count = 0;

    for (; bus_config_info_get(count, &def) == 0; count++) {
        CU_ASSERT(strlen(def.description) > 10);
        CU_ASSERT_STRING_EQUAL(bus_config_get(config, def.name), def.default_value);
        CU_ASSERT_EQUAL(bus_config_set(config, def.name, def.default_value), 0);
        CU_ASSERT(strcmp(def.type, "string") == 0 || *def.range);
    }
    CU_ASSERT(count > 20);

    CU_ASSERT_EQUAL(bus_config_info_get(count, &def), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_PTR_NULL(bus_config_get(config, "no.such.thing"));

    bus_config_free(&config);
    bus_config_free(&config);
}

/** The defaults in Kafka's documentation, except that Kafka's auto.offset.reset is "latest". */
static void
test_promised_defaults(void)
{
    static const char *const promised[][2] = {
        {"acks", "all"},
        {"delivery.timeout.ms", "120000"},
        {"max.in.flight.requests.per.connection", "5"},
        {"retries", "2147483647"},
        {"auto.offset.reset", "earliest"},
        {"enable.auto.commit", "true"},
        {"auto.commit.interval.ms", "5000"},
        {"session.timeout.ms", "45000"},
        {"max.poll.interval.ms", "300000"},
        {"group.remote.assignor", ""},
        {"fetch.max.bytes", "52428800"},
        {"max.partition.fetch.bytes", "1048576"},
    };

    struct bus_config *config = bus_config_new();
    for (size_t i = 0; i < sizeof promised / sizeof promised[0]; i++) {
        const char *value = bus_config_get(config, promised[i][0]);
        CU_ASSERT_PTR_NOT_NULL_FATAL(value);
        CU_ASSERT_STRING_EQUAL(value, promised[i][1]);
    }
    bus_config_free(&config);
}

static void
test_parsed(void)
{
    struct bus_config *config = bus_config_new();
    struct settings settings;

    settings_from_config(NULL, &settings);
    CU_ASSERT_EQUAL(settings.acks, SETTING_ACKS_ALL);
    CU_ASSERT_EQUAL(settings.linger_ms, -1);

    CU_ASSERT_EQUAL(bus_config_set(config, "acks", "1"), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "isolation.level", "read_durable"), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "socket.path", "/a/b"), 0);
    settings_from_config(config, &settings);

    CU_ASSERT_EQUAL(settings.acks, SETTING_ACKS_LEADER);
    CU_ASSERT_EQUAL(settings.isolation_level, SETTING_READ_DURABLE);
    CU_ASSERT_STRING_EQUAL(settings.socket_path, "/a/b");
    bus_config_free(&config);
}

static const struct unit_case cases[] = {
    {"parses numbers with units", test_numbers},
    {"rejects malformed and out-of-range numbers", test_number_limits},
    {"accepts only the listed choices", test_choices},
    {"limits the length of strings", test_strings},
    {"lists the setting definitions", test_definitions},
    {"has Kafka's defaults", test_promised_defaults},
    {"exposes the parsed values", test_parsed},
    {NULL, NULL},
};

void
register_client_settings(void)
{
    unit_register("client_settings", cases);
}
