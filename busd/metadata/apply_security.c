/* SPDX-License-Identifier: Apache-2.0
 * The prepare and commit steps for ACL and SCRAM credential records.
 */
#include "metadata/apply_security.h"

#include "base/check.h"
#include "base/err.h"
#include "config/protection.h"
#include "config/settings.h"
#include "metadata/image.h"
#include "metadata/origin.h"
#include "metadata/record.h"
#include "protocol/schema.h"
#include "security/acl.h"
#include "security/credentials.h"

#include <inttypes.h>
#include <stdbool.h>
#include <string.h>

static int
check_count_limit(const struct metadata_record *record, enum broker_setting setting,
    const char *what, size_t count)
{
    if (record->limit == 0 || (int64_t)count + 1 < record->limit)
        return 0;
    return err_set(BUS_ERR_POLICY_VIOLATION, "there are already %zu %s, the maximum that %s allows",
        count, what, setting_table_broker.defs[setting].name);
}

int
security_prepare_acl(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    static const struct uuid zero_id;
    const struct acl_binding *binding = record->acl;
    MUST(binding);

    int rc = acl_check(binding);
    if (rc == 0)
        rc = check_count_limit(record, BROKER_ACLS_MAX, "rules", image->acls.count);
    if (rc < 0)
        return rc;

    if (acl_set_find(&image->acls, binding))
        return err_set(BUS_ERR_DUPLICATE_RESOURCE, "this ACL already exists");
    if (uuid_equal(&record->id, &zero_id) || acl_set_find_by_id(&image->acls, &record->id))
        return err_set(BUS_ERR_INVALID_REQUEST, "the id of the new ACL is zero or already in use");

    rc = acl_set_reserve(&image->acls);
    if (rc < 0)
        return rc;
    delta->acl = acl_new(&record->id, binding);
    return delta->acl ? 0 : err_no_memory();
}

int
security_find_acl(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    delta->acl = acl_set_find_by_id(&image->acls, &record->id);
    return delta->acl ? 0 : err_set(BUS_ERR_RESOURCE_NOT_FOUND, "no ACL has this id");
}

int
security_prepare_user(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    const struct scram_credential *credential = record->credential;
    MUST(credential);

    int rc = user_check_name(record->name);
    if (rc == 0)
        rc = scram_check(credential);
    if (rc == 0 && !user_set_find(&image->users, record->name, credential->mechanism))
        rc = check_count_limit(record, BROKER_USERS_MAX, "user credentials", image->users.count);
    if (rc == 0)
        rc = user_set_reserve(&image->users);
    if (rc < 0)
        return rc;

    delta->user = user_credential_new(record->name, credential);
    return delta->user ? 0 : err_no_memory();
}

int
security_find_user(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    enum scram_mechanism mechanism = (enum scram_mechanism)record->user.mechanism;
    delta->user = record->name ? user_set_find(&image->users, record->name, mechanism) : NULL;
    if (delta->user)
        return 0;

    return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "User:%.80s has no credential for %s",
        record->name ? record->name : "(null)",
        mechanism == SCRAM_SHA_256 || mechanism == SCRAM_SHA_512 ? scram_name(mechanism)
                                                                 : "this mechanism");
}

bool
security_setting_changes_rights(const char *name)
{
    /* T.dead inherits the rights of T only while it accepts dead letters; see origin.c. */
    return setting_controls_rights(name) ||
           strcmp(name, setting_table_topic.defs[TOPIC_DEAD_LETTER_ENABLE].name) == 0 ||
           strcmp(name, setting_table_broker.defs[BROKER_TOPIC_DEAD_LETTER_ENABLE].name) == 0;
}

bool
security_changes_rights(const struct metadata_image *image, const struct metadata_record *record)
{
    switch (record->type) {
    case METADATA_ACL_ADD: /* the first ACL of a resource denies what it does not allow */
    case METADATA_ACL_REMOVE:
    case METADATA_USER_REMOVE:
        return true;
    case METADATA_USER_SET:
        /* A new password ends the sessions that used the old one. A new user has none. */
        return user_set_find(&image->users, record->name, record->credential->mechanism) != NULL;
    case METADATA_TOPIC_CREATE:
        /* No client has rights on a new topic yet. But its access lists, and the ACLs on its name,
         * now restrict the existing topics that inherit from it. */
        return origin_has_dependents(image, record->name);
    default:
        for (size_t i = 0; i < record->setting_count; i++)
            if (security_setting_changes_rights(record->settings[i].name))
                return true;
        return false;
    }
}

void
security_commit(struct metadata_image *image, struct metadata_delta *delta)
{
    MUST(delta->acl || delta->user);
    switch (delta->type) {
    case METADATA_ACL_ADD:
        acl_set_add(&image->acls, delta->acl);
        break;
    case METADATA_ACL_REMOVE:
        acl_set_remove(&image->acls, delta->acl);
        break;
    case METADATA_USER_SET:
        delta->replaced = user_set_put(&image->users, delta->user);
        break;
    default:
        user_set_remove(&image->users, delta->user->name, delta->user->credential.mechanism);
        break;
    }
}

void
security_delta_fini(struct metadata_delta *delta)
{
    bool adds = delta->type == METADATA_ACL_ADD || delta->type == METADATA_USER_SET;
    user_credential_free(&delta->replaced);
    /* The delta owns an addition until the commit, and a removal after it. */
    if (adds != delta->committed) {
        acl_free(&delta->acl);
        user_credential_free(&delta->user);
    }
    delta->acl = NULL;
    delta->user = NULL;
}
