/* SPDX-License-Identifier: Apache-2.0
 * Admin API: users and their SCRAM credentials.
 */
#include "base/err.h"
#include "client/bus.h"
#include "client/reserved.h"

#include <bus/security.h>
#include <stdlib.h>

enum { MECHANISMS = 2 };

struct bus_users {
    struct conn_response *response; /* owned */
};

/* Sends the request. Returns the error of the first user that was rejected, or 0. */
static int
alter_credentials(struct bus *bus, const struct alter_user_scram_credentials_request *request)
{
    struct conn_response *response;
    /* Upserts are idempotent, but a repeated deletion could fail because the first succeeded. */
    unsigned flags =
        CONN_WAIT_RESTART | (request->deletions_count > 0 ? CONN_NOT_IDEMPOTENT : CONN_RETRY);
    int rc = conn_call(bus->conn, API_ALTER_USER_SCRAM_CREDENTIALS, request, flags,
        bus_request_deadline_ns(bus), &response);
    if (rc < 0)
        return rc;

    const struct alter_user_scram_credentials_response *body = response->message;
    for (int32_t i = 0; rc == 0 && i < body->results_count; i++)
        rc = conn_server_error(body->results[i].error_code, body->results[i].error_message);
    conn_response_free(&response);
    return rc;
}

int
bus_user_set(struct bus *bus, const char *user, const struct bus_password *passwords, size_t count)
{
    struct alter_user_scram_credentials_request_upsertion items[MECHANISMS];
    if (count == 0 || count > MECHANISMS)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%zu passwords given for user %.100s: expected one or two, one per mechanism", count,
            user);

    for (size_t i = 0; i < count; i++) {
        const struct bus_password *p = &passwords[i];
        int rc = CHECK_RESERVED(p);
        if (rc < 0)
            return rc;
        if (p->salt_size > INT16_MAX || p->salted_size > INT16_MAX)
            return err_set(BUS_ERR_INVALID_ARGUMENT, "the salted password is too long");
        items[i] = (struct alter_user_scram_credentials_request_upsertion){.name = user,
            .mechanism = (int8_t)p->mechanism,
            .iterations = p->iterations,
            .salt = {p->salt, (int32_t)p->salt_size},
            .salted_password = {p->salted, (int32_t)p->salted_size}};
    }

    struct alter_user_scram_credentials_request request = {
        .upsertions = items, .upsertions_count = (int32_t)count};
    return err_prefix(alter_credentials(bus, &request), "user %.100s", user);
}

int
bus_user_remove(struct bus *bus, const char *user, enum bus_mechanism mechanism)
{
    struct alter_user_scram_credentials_request_deletion info = {user, (int8_t)mechanism};
    struct alter_user_scram_credentials_request request = {
        .deletions = &info, .deletions_count = 1};
    return err_prefix(alter_credentials(bus, &request), "user %.100s", user);
}

/* A user that does not exist yields an empty list, not an error. */
static int
check_response(const struct describe_user_scram_credentials_response *response)
{
    int rc = conn_server_error(response->error_code, response->error_message);
    for (int32_t i = 0; rc == 0 && i < response->results_count; i++)
        if (response->results[i].error_code != BUS_ERR_RESOURCE_NOT_FOUND)
            rc = conn_server_error(
                response->results[i].error_code, response->results[i].error_message);
    return rc;
}

int
bus_users_fetch(struct bus *bus, const char *user, struct bus_users **users)
{
    struct describe_user_scram_credentials_request_user info = {user};
    struct describe_user_scram_credentials_request request = {&info, user ? 1 : -1};
    *users = NULL;
    struct bus_users *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();

    int rc = conn_call(bus->conn, API_DESCRIBE_USER_SCRAM_CREDENTIALS, &request,
        CONN_WAIT_RESTART | CONN_RETRY, bus_request_deadline_ns(bus), &snapshot->response);
    if (rc == 0)
        rc = check_response(snapshot->response->message);
    if (rc == 0)
        *users = snapshot;
    else
        bus_users_free(&snapshot);
    return rc;
}

void
bus_users_free(struct bus_users **users)
{
    struct bus_users *old = *users;
    *users = NULL;
    if (old && old->response)
        conn_response_free(&old->response);
    free(old);
}

int
bus_users_get(const struct bus_users *users, size_t index, struct bus_user *user)
{
    const struct describe_user_scram_credentials_response *response = users->response->message;
    size_t at = 0;
    for (int32_t i = 0; i < response->results_count; i++) {
        const struct describe_user_scram_credentials_response_result *info = &response->results[i];
        for (int32_t j = 0; j < info->credential_infos_count; j++)
            if (at++ == index) {
                *user = (struct bus_user){.name = info->user,
                    .mechanism = (enum bus_mechanism)info->credential_infos[j].mechanism,
                    .iterations = info->credential_infos[j].iterations};
                return 0;
            }
    }
    return err_set(BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %zu credentials", at);
}
