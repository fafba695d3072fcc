/* SPDX-License-Identifier: Apache-2.0
 * Tests of hierarchical resource limits.
 */
#include "quota/resource_limit.h"

#include "base/err.h"
#include "unit/unit.h"

#include <string.h>

static void
test_limit(void)
{
    struct resource_limit limits;
    resource_limit_init(&limits, "the client", NULL);
    resource_limit_set(&limits, RESOURCE_FDS, 10, BROKER_CLIENT_MAX_FDS);

    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_FDS, 9), 0);
    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_FDS, 1), 0);
    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_FDS, 1), -BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "the client: using 10 of 10 file descriptors"));
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "client.max.fds"));
    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_FDS, 0), 0);
    CU_ASSERT_EQUAL(limits.used[RESOURCE_FDS], 10);

    resource_limit_release(&limits, RESOURCE_FDS, 10);
    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_FDS, 11), -BUS_ERR_LIMIT_REACHED);

    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_BYTES, INT64_MAX), 0);
    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_BYTES, 1), -BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_EQUAL(
        resource_limit_charge(&limits, RESOURCE_BYTES, INT64_MAX), -BUS_ERR_LIMIT_REACHED);
}

static void
test_parents(void)
{
    struct resource_limit all, one, two;
    resource_limit_init(&all, "the socket", NULL);
    resource_limit_init(&one, "one", &all);
    resource_limit_init(&two, "two", &all);
    resource_limit_set(&all, RESOURCE_BYTES, 100, BROKER_CLIENTS_MAX_BYTES);
    resource_limit_set(&one, RESOURCE_BYTES, 80, BROKER_CLIENTS_MAX_BYTES);

    CU_ASSERT_EQUAL(resource_limit_charge(&one, RESOURCE_BYTES, 80), 0);
    CU_ASSERT_EQUAL(resource_limit_charge(&two, RESOURCE_BYTES, 21), -BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "the socket"));
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "clients.max.bytes"));
    CU_ASSERT_EQUAL(two.used[RESOURCE_BYTES], 0);
    CU_ASSERT_EQUAL(all.used[RESOURCE_BYTES], 80);

    CU_ASSERT_EQUAL(resource_limit_charge(&two, RESOURCE_BYTES, 20), 0);
    resource_limit_release_all(&one);
    CU_ASSERT_EQUAL(all.used[RESOURCE_BYTES], 20);
    resource_limit_release_all(&two);
    CU_ASSERT_EQUAL(all.used[RESOURCE_BYTES], 0);
}

static void
test_lowered_limit(void)
{
    struct resource_limit limits;
    resource_limit_init(&limits, "the client", NULL);
    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_ATTACHMENTS, 5), 0);

    resource_limit_set(&limits, RESOURCE_ATTACHMENTS, 3, BROKER_CLIENT_MAX_ATTACHED);
    CU_ASSERT_EQUAL(
        resource_limit_charge(&limits, RESOURCE_ATTACHMENTS, 0), -BUS_ERR_LIMIT_REACHED);

    resource_limit_release(&limits, RESOURCE_ATTACHMENTS, 3);
    CU_ASSERT_EQUAL(resource_limit_charge(&limits, RESOURCE_ATTACHMENTS, 1), 0);
    CU_ASSERT_EQUAL(
        resource_limit_charge(&limits, RESOURCE_ATTACHMENTS, 1), -BUS_ERR_LIMIT_REACHED);
}

static const struct unit_case cases[] = {
    {"a charge over the limit is rejected and changes nothing", test_limit},
    {"a charge applies to all ancestors or to none", test_parents},
    {"lowering a limit keeps the current usage", test_lowered_limit},
    {NULL, NULL},
};

void
register_resource_limit(void)
{
    unit_register("resource_limit", cases);
}
