/* SPDX-License-Identifier: Apache-2.0
 * Tests the filters and prefixes in the options of the plug-in for Mosquitto.
 */
#include "mosquitto/options.h"

#include "base/err.h"
#include "mosquitto/api.h"
#include "unit/unit.h"

#include <string.h>

#define LINE(key, value) ((struct mosquitto_opt){(char *)(key), (char *)(value)})

static bool
is_stored(const char *value, const char *mqtt_topic)
{
    struct options options;
    CU_ASSERT_EQUAL_FATAL(options_parse(&options, &LINE("store", value), 1), 0);

    bool matches = rule_matches(options.stores, mqtt_topic);
    options_fini(&options);
    return matches;
}

static bool
is_rejected(const char *key, const char *value, const char *reason)
{
    struct options options;
    int rc = options_parse(&options, &LINE(key, value), 1);

    options_fini(&options);
    return rc == -BUS_ERR_INVALID_CONFIG && strstr(err_text(), reason);
}

static void
test_wildcards(void)
{
    CU_ASSERT_TRUE(is_stored("a/+/c t", "a/b/c"));
    CU_ASSERT_FALSE(is_stored("a/+/c t", "a/b/b/c"));

    CU_ASSERT_TRUE(is_stored("a/# t", "a"));
    CU_ASSERT_TRUE(is_stored("a/# t", "a/b/c"));
    CU_ASSERT_FALSE(is_stored("a/# t", "ab"));
    CU_ASSERT_FALSE(is_stored("# t", "$internal/a"));
}

static void
test_rules(void)
{
    const struct mosquitto_opt lines[] = {LINE("store", "a t"), LINE("store", "c u"),
        LINE("store", "b\tt"), LINE("publish", "t d/"), LINE("publish", "t d/")};
    struct options options;
    CU_ASSERT_EQUAL_FATAL(options_parse(&options, lines, sizeof lines / sizeof *lines), 0);

    const struct rule *t = options.stores, *u = t->next;
    CU_ASSERT_FATAL(u && !u->next);
    CU_ASSERT(rule_matches(t, "a") && rule_matches(t, "b") && !rule_matches(t, "c"));
    CU_ASSERT(rule_matches(u, "c") && !rule_matches(u, "a"));
    CU_ASSERT_PTR_NULL(options.publishes->patterns->next);
    options_fini(&options);
}

static void
test_mistakes(void)
{
    CU_ASSERT_TRUE(is_rejected("store", "a", "filter and a topic"));
    CU_ASSERT_TRUE(is_rejected("store", "a b t", "filter and a topic"));
    CU_ASSERT_TRUE(is_rejected("store", "a/#/b t", "invalid filter"));
    CU_ASSERT_TRUE(is_rejected("store", "a+ t", "invalid filter"));
    CU_ASSERT_TRUE(is_rejected("store", "$SYS/# t", "no such messages"));
    CU_ASSERT_TRUE(is_rejected("store", "$share/g/a t", "no such messages"));
    CU_ASSERT_TRUE(is_rejected("store", "\xff t", "UTF-8"));
    CU_ASSERT_TRUE(is_rejected("store", "t a/#", "invalid name"));
    CU_ASSERT_TRUE(is_rejected("publish", "t d/+/", "invalid prefix"));
}

static const struct unit_case cases[] = {
    {"wildcards match as in a subscription", test_wildcards},
    {"the lines of one topic form one rule, so that no message is repeated", test_rules},
    {"a filter that could never match is rejected", test_mistakes},
    {NULL, NULL},
};

void
register_mqtt_filters(void)
{
    unit_register("mqtt_filters", cases);
}
