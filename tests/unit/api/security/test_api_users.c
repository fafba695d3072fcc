/* SPDX-License-Identifier: Apache-2.0
 * SCRAM users through the API. Client 0 is busd's own user and client 1 is unprivileged.
 */
#include "base/err.h"
#include "unit/fixture/api.h"

static struct api_fixture f;

static const uint8_t salted[64] = "0123456789012345678901234567890123456789";

static int16_t
set_user(int client, const char *name, int8_t mechanism, int32_t iterations, int32_t bytes)
{
    struct alter_user_scram_credentials_request_upsertion u = {
        name, mechanism, iterations, {(const uint8_t *)"salt", 4}, {salted, bytes}};
    struct alter_user_scram_credentials_request request = {.upsertions = &u, .upsertions_count = 1};
    const struct alter_user_scram_credentials_response *a =
        api_fixture_call(&f, client, API_ALTER_USER_SCRAM_CREDENTIALS, 0, &request);
    CU_ASSERT_EQUAL_FATAL(a->results_count, 1);
    CU_ASSERT_STRING_EQUAL(a->results[0].user, name);
    return a->results[0].error_code;
}

static const struct describe_user_scram_credentials_response *
users(int client, const char *name)
{
    struct describe_user_scram_credentials_request_user user = {name};
    struct describe_user_scram_credentials_request request = {&user, name ? 1 : -1};
    return api_fixture_call(&f, client, API_DESCRIBE_USER_SCRAM_CREDENTIALS, 0, &request);
}

static void
test_users(void)
{
    api_fixture_init(&f);
    CU_ASSERT_EQUAL(set_user(0, "anna", SCRAM_SHA_256, 4096, 32), 0);
    CU_ASSERT_EQUAL(set_user(0, "anna", SCRAM_SHA_512, 8192, 64), 0);
    CU_ASSERT_EQUAL(set_user(0, "bert", SCRAM_SHA_512, 8192, 64), 0);

    CU_ASSERT_EQUAL(set_user(0, "x", SCRAM_SHA_512, 8192, 32), BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    CU_ASSERT_EQUAL(set_user(0, "x", SCRAM_SHA_256, 4095, 32), BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    CU_ASSERT_EQUAL(set_user(0, "", SCRAM_SHA_256, 4096, 32), BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    CU_ASSERT_EQUAL(set_user(0, "x", 3, 4096, 32), BUS_ERR_UNSUPPORTED_SASL_MECHANISM);
    CU_ASSERT_EQUAL(
        set_user(1, "x", SCRAM_SHA_256, 4096, 32), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);

    api_fixture_restart(&f);
    const struct describe_user_scram_credentials_response *a = users(0, NULL);
    CU_ASSERT_EQUAL_FATAL(a->results_count, 2);
    CU_ASSERT_STRING_EQUAL(a->results[0].user, "anna");
    CU_ASSERT_EQUAL_FATAL(a->results[0].credential_infos_count, 2);
    CU_ASSERT_EQUAL(a->results[0].credential_infos[0].mechanism, SCRAM_SHA_256);
    CU_ASSERT_EQUAL(a->results[0].credential_infos[0].iterations, 4096);

    CU_ASSERT_EQUAL(users(0, "x")->results[0].error_code, BUS_ERR_RESOURCE_NOT_FOUND);
    CU_ASSERT_EQUAL(users(1, NULL)->error_code, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    api_fixture_fini(&f);
}

/** An invalid change fails all changes to that user, but not those to other users. */
static void
test_several_users(void)
{
    api_fixture_init(&f);
    CU_ASSERT_EQUAL(set_user(0, "anna", SCRAM_SHA_256, 4096, 32), 0);
    struct alter_user_scram_credentials_request_deletion d[] = {
        {"anna", SCRAM_SHA_256}, {"nobody", SCRAM_SHA_256}};
    struct alter_user_scram_credentials_request_upsertion u[] = {
        {"bert", SCRAM_SHA_256, 4096, {salted, 4}, {salted, 32}},
        {"carl", SCRAM_SHA_256, 4096, {salted, 4}, {salted, 32}},
        {"carl", SCRAM_SHA_256, 5000, {salted, 4}, {salted, 32}},
        {"anna", SCRAM_SHA_512, 1, {salted, 4}, {salted, 64}}};
    struct alter_user_scram_credentials_request request = {d, 2, u, 4};

    const struct alter_user_scram_credentials_response *a =
        api_fixture_call(&f, 0, API_ALTER_USER_SCRAM_CREDENTIALS, 0, &request);

    static const struct {
        const char *name;
        int16_t code;
    } requested[] = {{"anna", BUS_ERR_UNACCEPTABLE_CREDENTIAL},
        {"nobody", BUS_ERR_RESOURCE_NOT_FOUND}, {"bert", 0}, {"carl", BUS_ERR_DUPLICATE_RESOURCE}};
    CU_ASSERT_EQUAL_FATAL(a->results_count, 4);
    for (int i = 0; i < 4; i++) {
        CU_ASSERT_STRING_EQUAL(a->results[i].user, requested[i].name);
        CU_ASSERT_EQUAL(a->results[i].error_code, requested[i].code);
    }

    const struct describe_user_scram_credentials_response *left = users(0, NULL);
    CU_ASSERT_EQUAL_FATAL(left->results_count, 2);
    CU_ASSERT_STRING_EQUAL(left->results[0].user, "anna");
    CU_ASSERT_STRING_EQUAL(left->results[1].user, "bert");
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"users are created, listed and persisted", test_users},
    {"each user in a request succeeds or fails independently", test_several_users},
    {NULL, NULL},
};

void
register_api_users(void)
{
    unit_register("api_users", cases);
}
