/* SPDX-License-Identifier: Apache-2.0
 * DescribeUserScramCredentials and AlterUserScramCredentials. The client sends a salted password,
 * and busd keeps only the stored key and server key derived from it.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "protocol/wire.h"
#include "security/credentials.h"

#include <stdio.h>
#include <string.h>

/* ---- DescribeUserScramCredentials ----------------------------------------------------------- */

enum {
    MECHANISMS = 2,
    NAMED_MAX = 1000, /* per request; the duplicate check is quadratic */
};

static int
add_user(struct api_request *r, const char *name)
{
    struct describe_user_scram_credentials_response *out = r->response;
    struct describe_user_scram_credentials_response_result *entry =
        &out->results[out->results_count++];
    static const enum scram_mechanism all[MECHANISMS] = {SCRAM_SHA_256, SCRAM_SHA_512};
    entry->user = arena_string(&r->arena, name, strlen(name));
    entry->credential_infos = wire_array(
        &describe_user_scram_credentials_response_result_info_schema, &r->arena, MECHANISMS);
    if (!entry->user || !entry->credential_infos)
        return -BUS_ERR_NO_MEMORY;

    for (int i = 0; i < MECHANISMS; i++) {
        const struct user_credential *user =
            user_set_find(&request_cluster(r)->users, name, all[i]);
        if (user)
            entry->credential_infos[entry->credential_infos_count++] =
                (struct describe_user_scram_credentials_response_result_info){
                    (int8_t)all[i], user->credential.iterations};
    }

    if (entry->credential_infos_count > 0)
        return 0;
    int rc = err_set(BUS_ERR_RESOURCE_NOT_FOUND, "User:%.100s has no SCRAM credentials", name);
    entry->error_code = request_error_code(r, rc);
    entry->error_message = request_error_text(r);
    return 0;
}

static int
list_all(struct api_request *r)
{
    const struct user_set *users = &request_cluster(r)->users;
    struct describe_user_scram_credentials_response *out = r->response;
    out->results = wire_array(
        &describe_user_scram_credentials_response_result_schema, &r->arena, users->count);
    int rc = out->results ? 0 : -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; rc == 0 && i < users->count; i++)
        if (i == 0 || strcmp(users->entries[i - 1]->name, users->entries[i]->name) != 0)
            rc = add_user(r, users->entries[i]->name);
    return rc;
}

/** Returns true if `name` occurs in the request at an index from `first` up to `end`. */
static bool
is_named(const struct describe_user_scram_credentials_request *request, int32_t first, int32_t end,
    const char *name)
{
    for (int32_t i = first; i < end; i++)
        if (strcmp(request->users[i].name, name) == 0)
            return true;
    return false;
}

/** Adds one result per distinct name; a name that is repeated gets only an error. */
static int
add_named(struct api_request *r, int32_t index)
{
    const struct describe_user_scram_credentials_request *request = r->message;
    struct describe_user_scram_credentials_response *out = r->response;
    const char *name = request->users[index].name;
    if (is_named(request, 0, index, name))
        return 0;

    int rc = add_user(r, name);
    if (rc < 0 || !is_named(request, index + 1, request->users_count, name))
        return rc;

    struct describe_user_scram_credentials_response_result *entry =
        &out->results[out->results_count - 1];
    entry->error_code = BUS_ERR_DUPLICATE_RESOURCE;
    entry->error_message = "the request lists this user twice";
    entry->credential_infos_count = 0;
    return 0;
}

static int
list_named(struct api_request *r)
{
    const struct describe_user_scram_credentials_request *request = r->message;
    struct describe_user_scram_credentials_response *out = r->response;
    if (request->users_count > NAMED_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "the request lists %d users, but the maximum is %d; list none to describe all",
            request->users_count, NAMED_MAX);

    out->results = wire_array(&describe_user_scram_credentials_response_result_schema, &r->arena,
        (size_t)request->users_count);
    int rc = out->results ? 0 : -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; rc == 0 && i < request->users_count; i++)
        rc = add_named(r, i);
    return rc;
}

int
handle_describe_user_scram_credentials(struct api_request *r)
{
    const struct describe_user_scram_credentials_request *request = r->message;
    struct describe_user_scram_credentials_response *out = r->response;
    int rc = check_cluster_acl(r, ACL_DESCRIBE, "describe users", false);
    if (rc == 0)
        rc = request->users_count <= 0 ? list_all(r) : list_named(r);
    if (rc == -BUS_ERR_NO_MEMORY)
        return rc;
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return HANDLED_DONE;
}

/* ---- AlterUserScramCredentials -------------------------------------------------------------- */

enum { CHANGES_MAX = 1000 }; /* per request; the duplicate check is quadratic */

/** A deletion or an upsertion. */
struct credential_change {
    const char *name;
    enum scram_mechanism mechanism;
    const struct alter_user_scram_credentials_request_upsertion *upsertion; /* NULL: deletion */
};

static int32_t
count_changes(const struct alter_user_scram_credentials_request *request)
{
    return request->deletions_count + request->upsertions_count;
}

/** Returns change number `i`, counting deletions first. */
static struct credential_change
change_at(const struct alter_user_scram_credentials_request *request, int32_t i)
{
    if (i < request->deletions_count)
        return (struct credential_change){request->deletions[i].name,
            (enum scram_mechanism)request->deletions[i].mechanism, NULL};
    const struct alter_user_scram_credentials_request_upsertion *u =
        &request->upsertions[i - request->deletions_count];
    return (struct credential_change){u->name, (enum scram_mechanism)u->mechanism, u};
}

/** Returns true if the request has another change for the same user and mechanism. */
static bool
is_duplicate(const struct alter_user_scram_credentials_request *request, int32_t index)
{
    struct credential_change one = change_at(request, index);
    for (int32_t i = 0; i < count_changes(request); i++) {
        struct credential_change other = change_at(request, i);
        if (i != index && other.mechanism == one.mechanism && strcmp(other.name, one.name) == 0)
            return true;
    }
    return false;
}

/** Derives the stored credential from a salted password. */
static int
make_credential(const struct alter_user_scram_credentials_request_upsertion *requested,
    struct scram_credential *credential)
{
    *credential = (struct scram_credential){
        .mechanism = (enum scram_mechanism)requested->mechanism,
        .iterations = requested->iterations,
        .salt_bytes = (size_t)requested->salt.len,
    };
    int rc = scram_check(credential);
    if (rc < 0)
        return rc;

    size_t n = crypto_bytes(scram_hash(credential->mechanism));
    if ((size_t)requested->salted_password.len != n)
        return err_set(BUS_ERR_UNACCEPTABLE_CREDENTIAL,
            "a salted password for %s must be %zu bytes long, not %d",
            scram_name(credential->mechanism), n, requested->salted_password.len);

    memcpy(credential->salt, requested->salt.data, credential->salt_bytes);
    return scram_derive_keys(credential, requested->salted_password.data);
}

/** Makes the record for one change. It points to the credential in the iteration's context. */
static int
make_record(const struct api_request *r, int32_t index, struct metadata_record *record)
{
    struct credential_change change = change_at(r->message, index);
    struct scram_credential *credential = proposal_iter_context(r);
    if (!change.upsertion) {
        *record = (struct metadata_record){.type = METADATA_USER_REMOVE,
            .name = change.name,
            .user.mechanism = (int32_t)change.mechanism};
        return 0;
    }

    *record = (struct metadata_record){
        .type = METADATA_USER_SET, .name = change.name, .credential = credential};
    return make_credential(change.upsertion, credential);
}

/**
 * Checks that the client may change the credentials of a user. Setting the password of a super user
 * would make the client one, so the Alter permission is not enough for that.
 */
static int
check_user_change(const struct api_request *r, const char *name)
{
    int rc = check_cluster_admin(r, "change users");
    if (rc < 0 || request_is_admin(r) || !authorize_names_super_user(r->api, name))
        return rc;
    return deny_request(r, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
        "%s is not authorized to change User:%.100s, which is listed in super.users: only super "
        "users may",
        r->session->name, name);
}

/** Validates all changes for one user, so that none is applied if any is invalid. */
static int
check_user(const struct api_request *r, const char *name)
{
    const struct alter_user_scram_credentials_request *request = r->message;
    int rc = check_user_change(r, name);
    for (int32_t i = 0; rc == 0 && i < count_changes(request); i++) {
        struct metadata_record record;
        if (strcmp(change_at(request, i).name, name) != 0)
            continue;

        rc = make_record(r, i, &record);
        if (rc == 0 && is_duplicate(request, i))
            rc = err_set(BUS_ERR_DUPLICATE_RESOURCE,
                "the request lists User:%.80s twice with the same mechanism", name);
        if (rc == 0)
            rc = controller_check(r->api->deps.controller, &record);
    }
    return rc;
}

/** Returns the result for a user, or NULL before the user's first change has finished. */
static struct alter_user_scram_credentials_response_result *
find_result(const struct alter_user_scram_credentials_response *out, const char *name)
{
    for (int32_t i = 0; i < out->results_count; i++)
        if (strcmp(out->results[i].user, name) == 0)
            return &out->results[i];
    return NULL;
}

static int
prepare_change(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const char *name = change_at(r->message, index).name;
    const struct alter_user_scram_credentials_response_result *result =
        find_result(r->response, name);

    /* A user's first change validates all of them, and after a failure the others are skipped. */
    if (result && result->error_code != 0)
        return PROPOSAL_NONE;
    int rc = result ? 0 : check_user(r, name);
    return rc < 0 ? rc : make_record(r, index, record);
}

/**
 * Logs the rights that remain with the name of a deleted user. They are not removed, because the
 * name may also be that of a Unix user or of a certificate.
 */
static void
trace_remaining_rights(const struct metadata_image *image, const char *name)
{
    char principal[API_PRINCIPAL_BYTES];
    size_t acls = 0, topics = 0;
    if (user_set_find(&image->users, name, SCRAM_SHA_256) ||
        user_set_find(&image->users, name, SCRAM_SHA_512))
        return;

    snprintf(principal, sizeof principal, "User:%s", name);
    for (size_t i = 0; i < image->acls.count; i++)
        acls += strcmp(image->acls.items[i]->binding.principal, principal) == 0;
    for (size_t i = 0; i < image->topic_count; i++)
        topics += topic_access_names_user(&image_topic_at(image, i)->settings, name);
    bool is_super =
        acl_lists_principal(settings_text(&image->settings, BROKER_SUPER_USERS), principal);

    if (acls > 0 || topics > 0 || is_super)
        trace(TRACE_WARNING,
            "%.105s was deleted, but is still named in %zu ACL%s%s and in the access settings of "
            "%zu topic%s, which may be meant for a Unix user or a certificate: remove these, or a "
            "new user of that name gets the same rights",
            principal, acls, acls == 1 ? "" : "s", is_super ? ", in super.users" : "", topics,
            topics == 1 ? "" : "s");
}

static int
finish_change(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    struct alter_user_scram_credentials_response *out = r->response;
    struct credential_change change = change_at(r->message, index);
    struct alter_user_scram_credentials_response_result *result = find_result(out, change.name);
    crypto_wipe(proposal_iter_context(r), sizeof(struct scram_credential));

    if (delta)
        trace(TRACE_NOTICE, "%s (%s) %s the %s password of User:%.100s", r->session->name,
            authorize_principal(r->api, r->session), change.upsertion ? "set" : "removed",
            scram_name(change.mechanism), change.name);
    if (delta && !change.upsertion)
        trace_remaining_rights(request_cluster(r), change.name);

    /* A client that changes its own password has just invalidated its login. It must still get this
     * response. A session without a credential has not logged in with a password. */
    if (delta && r->session->credential &&
        strcmp(r->session->principal + strlen("User:"), change.name) == 0)
        r->outlives_login = true;

    /* The response has one result for each user, which keeps the first error. */
    if (!result)
        result = &out->results[out->results_count++];
    if (result->error_code == 0)
        *result = (struct alter_user_scram_credentials_response_result){
            change.name, request_error_code(r, rc), rc < 0 ? request_error_text(r) : NULL};
    return 0;
}

/** Copies the byte fields into the arena, because a parked request outlives its frame. */
static int
copy_request_bytes(struct api_request *r)
{
    const struct alter_user_scram_credentials_request *request = r->message;
    for (int32_t i = 0; i < request->upsertions_count; i++) {
        struct bytes *both[] = {
            &request->upsertions[i].salt, &request->upsertions[i].salted_password};
        for (int j = 0; j < 2; j++) {
            uint8_t *copy = arena_alloc(&r->arena, (size_t)both[j]->len);
            if (!copy)
                return -BUS_ERR_NO_MEMORY;
            if (both[j]->len > 0)
                memcpy(copy, both[j]->data, (size_t)both[j]->len);
            both[j]->data = copy;
        }
    }
    return 0;
}

int
handle_alter_user_scram_credentials(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_change, .finish = finish_change};
    const struct alter_user_scram_credentials_request *request = r->message;
    struct alter_user_scram_credentials_response *out = r->response;
    if (count_changes(request) > CHANGES_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "too many credential changes in one request: %d, the maximum is %d",
            count_changes(request), CHANGES_MAX);

    const struct proposal_iter iter = {.ops = &ops,
        .count = count_changes(request),
        .context = arena_alloc(&r->arena, sizeof(struct scram_credential))};
    out->results = wire_array(&alter_user_scram_credentials_response_result_schema, &r->arena,
        (size_t)count_changes(request));
    if (!iter.context || !out->results || copy_request_bytes(r) < 0)
        return -BUS_ERR_NO_MEMORY;
    return proposal_iter_run(r, &iter);
}
