/* SPDX-License-Identifier: Apache-2.0
 * Tests of ACL validation, authorization and filters.
 */
#include "security/acl.h"

#include "base/err.h"
#include "unit/unit.h"

#include <bus/errors.h>
#include <stdio.h>
#include <string.h>

static struct acl_set set;

static void
add_binding(struct acl_binding binding)
{
    static uint8_t number;
    struct uuid id = {{++number, 1}};
    CU_ASSERT_EQUAL_FATAL(acl_check(&binding), 0);
    CU_ASSERT_EQUAL_FATAL(acl_set_reserve(&set), 0);
    acl_set_add(&set, acl_new(&id, &binding));
}

static void
add_topic_acl(enum acl_permission permission, const char *principal, enum acl_operation operation,
    enum acl_pattern pattern, const char *name)
{
    add_binding(
        (struct acl_binding){ACL_TOPIC, pattern, name, principal, "*", operation, permission});
}

static enum acl_result
authorize(const char *principal, enum acl_operation operation, const char *name)
{
    struct acl_action q = {principal, "10.0.0.1", operation, ACL_TOPIC, name};
    return acl_authorize(&set, &q);
}

static void
test_no_match(void)
{
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "t"), ACL_NO_MATCH);

    add_topic_acl(ACL_ALLOW, "User:anna", ACL_READ, ACL_LITERAL, "t");
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "t"), ACL_ALLOWED);
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_WRITE, "t"), ACL_DENIED);
    CU_ASSERT_EQUAL(authorize("User:bert", ACL_READ, "t"), ACL_DENIED);

    CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "tt"), ACL_NO_MATCH);
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, ""), ACL_NO_MATCH);
    struct acl_action group = {"User:anna", "::1", ACL_READ, ACL_GROUP, "t"};
    CU_ASSERT_EQUAL(acl_authorize(&set, &group), ACL_NO_MATCH);
    acl_set_fini(&set);
}

static void
test_deny_wins(void)
{
    add_topic_acl(ACL_ALLOW, "User:*", ACL_ALL, ACL_LITERAL, "*");
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_ALTER, "t"), ACL_ALLOWED);

    add_topic_acl(ACL_DENY, "User:anna", ACL_WRITE, ACL_PREFIXED, "or");
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_WRITE, "orders"), ACL_DENIED);
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "orders"), ACL_ALLOWED);

    /* Denying Write does not deny Describe. */
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_DESCRIBE, "orders"), ACL_ALLOWED);
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_WRITE, "o"), ACL_ALLOWED);
    CU_ASSERT_EQUAL(authorize("User:bert", ACL_WRITE, "orders"), ACL_ALLOWED);

    add_topic_acl(ACL_DENY, "User:bert", ACL_ALL, ACL_LITERAL, "*");
    CU_ASSERT_EQUAL(authorize("User:bert", ACL_DESCRIBE, "x"), ACL_DENIED);
    acl_set_fini(&set);
}

static void
test_implied(void)
{
    static const enum acl_operation describing[] = {ACL_READ, ACL_WRITE, ACL_DELETE, ACL_ALTER};
    for (size_t i = 0; i < 4; i++) {
        add_topic_acl(ACL_ALLOW, "User:anna", describing[i], ACL_LITERAL, "t");
        CU_ASSERT_EQUAL(authorize("User:anna", ACL_DESCRIBE, "t"), ACL_ALLOWED);
        CU_ASSERT_EQUAL(authorize("User:anna", ACL_DESCRIBE_CONFIGS, "t"), ACL_DENIED);
        acl_set_fini(&set);
    }

    add_topic_acl(ACL_ALLOW, "User:anna", ACL_ALTER_CONFIGS, ACL_LITERAL, "t");
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_DESCRIBE_CONFIGS, "t"), ACL_ALLOWED);
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_DESCRIBE, "t"), ACL_DENIED);
    acl_set_fini(&set);

    add_topic_acl(ACL_ALLOW, "User:anna", ACL_DESCRIBE, ACL_LITERAL, "t");
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "t"), ACL_DENIED);
    acl_set_fini(&set);
}

/** Looks for the prefixes of "abcdef" among other patterns that sort between them. */
static void
test_prefixes(void)
{
    static const char *const others[] = {
        "aa", "abb", "abca", "abcdea", "abcdefg", "abcdf", "b", "Z"};
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++)
        add_topic_acl(ACL_ALLOW, "User:x", ACL_READ, ACL_PREFIXED, others[i]);
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "abcdef"), ACL_NO_MATCH);

    for (int length = 1; length <= 6; length++) {
        char prefix[8] = "";
        memcpy(prefix, "abcdef", (size_t)length);
        add_topic_acl(ACL_ALLOW, "User:anna", ACL_READ, ACL_PREFIXED, prefix);
        CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "abcdef"), ACL_ALLOWED);
        CU_ASSERT_EQUAL(authorize("User:bert", ACL_READ, "abcdef"), ACL_DENIED);

        struct acl_binding same = {
            ACL_TOPIC, ACL_PREFIXED, prefix, "User:anna", "*", ACL_READ, ACL_ALLOW};
        struct acl *found = acl_set_find(&set, &same);
        CU_ASSERT_PTR_NOT_NULL_FATAL(found);
        acl_set_remove(&set, found);
        acl_free(&found);
        CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "abcdef"), ACL_NO_MATCH);
    }
    acl_set_fini(&set);

    /* An asterisk in a prefix is not a wildcard. */
    add_topic_acl(ACL_ALLOW, "User:anna", ACL_READ, ACL_PREFIXED, "*");
    CU_ASSERT_EQUAL(authorize("User:anna", ACL_READ, "abc"), ACL_NO_MATCH);
    acl_set_fini(&set);
}

static void
test_hosts(void)
{
    struct acl_binding here = {
        ACL_TOPIC, ACL_LITERAL, "t", "User:*", "10.0.0.1", ACL_READ, ACL_ALLOW};
    add_binding(here);
    struct acl_action q = {"User:anna", "10.0.0.1", ACL_READ, ACL_TOPIC, "t"};
    CU_ASSERT_EQUAL(acl_authorize(&set, &q), ACL_ALLOWED);

    q.host = "10.0.0.11";
    CU_ASSERT_EQUAL(acl_authorize(&set, &q), ACL_DENIED);
    acl_set_fini(&set);
}

static void
test_any(void)
{
    struct acl_action q = {"User:anna", "::1", ACL_WRITE, ACL_TOPIC, ""};
    CU_ASSERT_FALSE(acl_authorize_any(&set, &q));
    add_topic_acl(ACL_ALLOW, "User:anna", ACL_READ, ACL_LITERAL, "a");
    CU_ASSERT_FALSE(acl_authorize_any(&set, &q));

    add_topic_acl(ACL_ALLOW, "User:anna", ACL_WRITE, ACL_PREFIXED, "orders-");
    CU_ASSERT(acl_authorize_any(&set, &q));
    add_topic_acl(ACL_DENY, "User:anna", ACL_WRITE, ACL_LITERAL, "orders-1");
    CU_ASSERT(acl_authorize_any(&set, &q));

    /* This prefix denies every name that the allowed prefix covers. */
    add_topic_acl(ACL_DENY, "User:anna", ACL_WRITE, ACL_PREFIXED, "or");
    CU_ASSERT_FALSE(acl_authorize_any(&set, &q));

    add_topic_acl(ACL_ALLOW, "User:*", ACL_ALL, ACL_LITERAL, "*");
    CU_ASSERT(acl_authorize_any(&set, &q));
    add_topic_acl(ACL_DENY, "User:*", ACL_WRITE, ACL_LITERAL, "*");
    CU_ASSERT_FALSE(acl_authorize_any(&set, &q));
    acl_set_fini(&set);
}

static const struct acl_binding everything = {
    ACL_RESOURCE_ANY, ACL_PATTERN_ANY, NULL, NULL, NULL, ACL_OPERATION_ANY, ACL_PERMISSION_ANY};

static void
test_filters(void)
{
    struct acl_binding literal = {
        ACL_TOPIC, ACL_LITERAL, "orders-1", "User:anna", "*", ACL_READ, ACL_ALLOW};
    struct acl_binding prefix = literal, star = literal, filter = everything;
    prefix.pattern = ACL_PREFIXED;
    prefix.name = "orders-";
    star.name = "*";
    CU_ASSERT(acl_matches(&filter, &literal));

    filter.name = "orders-1";
    CU_ASSERT(acl_matches(&filter, &literal));
    CU_ASSERT_FALSE(acl_matches(&filter, &prefix));
    CU_ASSERT_FALSE(acl_matches(&filter, &star));

    filter.pattern = ACL_PATTERN_MATCH;
    CU_ASSERT(acl_matches(&filter, &literal));
    CU_ASSERT(acl_matches(&filter, &prefix));
    CU_ASSERT(acl_matches(&filter, &star));
    filter.name = "order";
    CU_ASSERT_FALSE(acl_matches(&filter, &prefix));

    filter.pattern = ACL_PREFIXED;
    filter.name = NULL;
    CU_ASSERT(acl_matches(&filter, &prefix));
    CU_ASSERT_FALSE(acl_matches(&filter, &literal));

    /* Each of the other fields can prevent a match by itself. */
    filter = everything;
    filter.principal = "User:bert";
    CU_ASSERT_FALSE(acl_matches(&filter, &literal));
    filter = everything;
    filter.host = "::1";
    CU_ASSERT_FALSE(acl_matches(&filter, &literal));
    filter = everything;
    filter.operation = ACL_ALL;
    CU_ASSERT_FALSE(acl_matches(&filter, &literal));
    filter = everything;
    filter.permission = ACL_DENY;
    CU_ASSERT_FALSE(acl_matches(&filter, &literal));
    filter = everything;
    filter.resource = ACL_GROUP;
    CU_ASSERT_FALSE(acl_matches(&filter, &literal));
}

static int
check_name(size_t n)
{
    char name[ACL_NAME_BYTES_MAX + 2] = "";
    memset(name, 'n', n);
    struct acl_binding r = {ACL_GROUP, ACL_LITERAL, name, "User:a", "*", ACL_READ, ACL_ALLOW};
    return acl_check(&r);
}

static void
test_checks(void)
{
    const struct acl_binding good = {
        ACL_CLUSTER, ACL_LITERAL, ACL_CLUSTER_NAME, "User:a", "*", ACL_ALTER, ACL_ALLOW};
    struct acl_binding r = good;
    CU_ASSERT_EQUAL(acl_check(&r), 0);
    r.name = "other";
    CU_ASSERT_EQUAL(acl_check(&r), -BUS_ERR_INVALID_REQUEST);

    static const char *const principals[] = {"anna", ":anna", "User:", "", NULL};
    for (size_t i = 0; i < 5; i++) {
        r = good;
        r.principal = principals[i];
        CU_ASSERT_EQUAL(acl_check(&r), -BUS_ERR_INVALID_REQUEST);
    }

    /* The valid ranges are those of Kafka's wire values. */
    for (int value = 0; value <= 20; value++) {
        r = good;
        r.operation = (enum acl_operation)value;
        CU_ASSERT_EQUAL(acl_check(&r) == 0, value >= 2 && value <= 12);
        r = good;
        r.permission = (enum acl_permission)value;
        CU_ASSERT_EQUAL(acl_check(&r) == 0, value == 2 || value == 3);
        r = good;
        r.pattern = (enum acl_pattern)value;
        CU_ASSERT_EQUAL(acl_check(&r) == 0, value == 3 || value == 4);
        r = everything;
        r.resource = (enum acl_resource)value;
        CU_ASSERT_EQUAL(acl_check_filter(&r) == 0, value >= 1 && value <= 5);
    }

    CU_ASSERT_EQUAL(check_name(ACL_NAME_BYTES_MAX), 0);
    CU_ASSERT_EQUAL(check_name(ACL_NAME_BYTES_MAX + 1), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(check_name(0), -BUS_ERR_INVALID_REQUEST);
}

static void
test_host_checks(void)
{
    static const char *const good[] = {"*", "10.0.0.1", "::1", "fe80::1:2"};
    static const char *const bad[] = {
        "", "localhost", "10.0.0", "0:0:0:0:0:0:0:1", "FE80::1", "::1 "};
    for (size_t i = 0; i < sizeof good / sizeof *good; i++)
        CU_ASSERT_EQUAL(acl_check_host(good[i]), 0);
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++)
        CU_ASSERT_EQUAL(acl_check_host(bad[i]), -BUS_ERR_INVALID_REQUEST);

    (void)acl_check_host("FE80::1");
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "as fe80::1"));
}

static const struct unit_case cases[] = {
    {"a resource without ACLs has no match; one with ACLs is denied unless allowed", test_no_match},
    {"Deny overrides Allow", test_deny_wins},
    {"implied operations are allowed", test_implied},
    {"every prefix of a name is found", test_prefixes},
    {"hosts are distinguished", test_hosts},
    {"an action can be authorized for any resource of a type", test_any},
    {"filters match the right ACLs", test_filters},
    {"bindings and filters are validated", test_checks},
    {"hosts that could never match a client are rejected", test_host_checks},
    {NULL, NULL},
};

void
register_acl(void)
{
    unit_register("acl", cases);
}
