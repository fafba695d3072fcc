/* SPDX-License-Identifier: Apache-2.0
 * Tests of the access.* settings of a topic.
 */
#include "security/topic_access.h"

#include "config/setting_value.h"
#include "unit/unit.h"

#include <string.h>

static bool
uid_of(void *context, const char *name, int64_t since_ms, uint32_t *uid)
{
    (void)context;
    (void)since_ms;
    *uid = 1000;
    return strcmp(name, "anna") == 0;
}

static bool
gid_of(void *context, const char *name, int64_t since_ms, uint32_t *gid)
{
    (void)context;
    (void)since_ms;
    *gid = strcmp(name, "staff") == 0 ? 50 : 60;
    return strcmp(name, "staff") == 0 || strcmp(name, "shmbus-direct") == 0;
}

static const struct user_resolver resolver = {.uid_of = uid_of, .gid_of = gid_of};

/** Returns the client's rights as "rwd", with '-' for each right that it lacks. */
static const char *
access_text(const struct settings *topic, const struct access_client *client)
{
    static char text[4];
    struct topic_access access = topic_access_get(topic, client, &resolver);
    text[0] = access.read ? 'r' : '-';
    text[1] = access.via_broker ? 'w' : '-';
    text[2] = access.direct ? 'd' : '-';
    return text;
}

static const uint32_t no_groups[] = {7};
static const uint32_t direct_group[] = {7, 60};
static const uint32_t staff_group[] = {50};
static const struct access_client self = {
    .uid = 0, .gids = no_groups, .gid_count = 1, .is_self = true};
static const struct access_client anna = {.uid = 1000, .gids = no_groups, .gid_count = 1};
static const struct access_client trusted = {.uid = 1001, .gids = direct_group, .gid_count = 2};
static const struct access_client staff = {.uid = 1002, .gids = staff_group, .gid_count = 1};
static const struct access_client other_user = {.uid = 1003};

static void
test_default(void)
{
    struct settings topic;
    settings_init(&topic, &setting_table_topic, SETTING_FROM_TOPIC, NULL);
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &self), "rwd");
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &trusted), "rwd");
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &anna), "rw-");
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &other_user), "rw-");
}

static void
test_lists(void)
{
    struct settings topic;
    settings_init(&topic, &setting_table_topic, SETTING_FROM_TOPIC, NULL);
    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_ACCESS_DIRECT, "user:nobody,user:anna"), 0);
    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_ACCESS_WRITE, "group:staff,group:none"), 0);
    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_ACCESS_READ, "self"), 0);

    CU_ASSERT_STRING_EQUAL(access_text(&topic, &anna), "rwd");
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &staff), "-w-");
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &self), "r--");
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &other_user), "---");

    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_ACCESS_DIRECT, "*"), 0);
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &other_user), "rwd");

    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_ACCESS_DIRECT, ""), 0);
    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_ACCESS_WRITE, ""), 0);
    CU_ASSERT_EQUAL(settings_set(&topic, TOPIC_ACCESS_READ, ""), 0);
    CU_ASSERT_STRING_EQUAL(access_text(&topic, &self), "---");
    settings_fini(&topic);
}

static void
test_words(void)
{
    char name[80];
    memcpy(name, "user:", 5);
    memset(name + 5, 'n', sizeof name - 5);
    CU_ASSERT(topic_access_item_is_valid(name, 5 + 64));
    CU_ASSERT_FALSE(topic_access_item_is_valid(name, 5 + 65));
    CU_ASSERT_FALSE(topic_access_item_is_valid(name, 5));

    CU_ASSERT(topic_access_item_is_valid("*", 1));
    CU_ASSERT(topic_access_item_is_valid("self", 4));
    CU_ASSERT(topic_access_item_is_valid("group:x", 7));
    CU_ASSERT_FALSE(topic_access_item_is_valid("selfish", 7));
    CU_ASSERT_FALSE(topic_access_item_is_valid("user:a:b", 8));
    CU_ASSERT_FALSE(topic_access_item_is_valid("", 0));
}

static const struct unit_case cases[] = {
    {"by default all users read and write, and trusted users append directly", test_default},
    {"access lists admit the users and groups they name", test_lists},
    {"items of access lists are validated", test_words},
    {NULL, NULL},
};

void
register_topic_access(void)
{
    unit_register("topic_access", cases);
}
