/* SPDX-License-Identifier: Apache-2.0
 * Tests of ACLs and users in the metadata image: record encoding, stored entries, and validation.
 */
#include "metadata/image.h"

#include "base/buf.h"
#include "base/err.h"
#include "protocol/arena.h"
#include "unit/unit.h"

#include <string.h>

static const struct acl_binding binding = {
    ACL_GROUP, ACL_PREFIXED, "team-", "User:anna", "10.0.0.1", ACL_READ, ACL_DENY};
static const struct metadata_record add_acl = {
    .type = METADATA_ACL_ADD, .id = {{9}}, .acl = &binding};

static struct scram_credential
credential_of(enum scram_mechanism mechanism)
{
    struct scram_credential c = {.mechanism = mechanism, .iterations = 5000, .salt_bytes = 4};
    size_t n = crypto_bytes(scram_hash(mechanism));
    memcpy(c.salt, "salt", 4);
    memset(c.stored_key, 's', n);
    memset(c.server_key, 'S', n);
    return c;
}

static struct metadata_image image, copy;

/** Loads an entry into the image `context`. Every truncation of the entry must be rejected. */
static int
load_entry(void *context, const struct image_entry *entry)
{
    struct image_entry truncated = *entry;
    int rc = entry->value_bytes > 0 ? image_load_entry(context, entry) : 0;
    for (truncated.value_bytes = 0; truncated.value_bytes < entry->value_bytes;
         truncated.value_bytes++)
        CU_ASSERT(image_load_entry(context, &truncated) < 0);
    return rc;
}

/** Encodes, decodes and applies a record, and loads the resulting entry into `copy`. */
static int
run(const struct metadata_record *record)
{
    struct metadata_record decoded;
    struct metadata_delta delta;
    struct arena arena;
    struct buf bytes;
    buf_init(&bytes);
    arena_init(&arena, 1 << 20);

    CU_ASSERT_EQUAL_FATAL(metadata_record_encode(record, &bytes), 0);
    CU_ASSERT_EQUAL_FATAL(metadata_record_decode(bytes.data, bytes.length, &decoded, &arena), 0);
    for (size_t n = 0; n < bytes.length; n++) {
        struct metadata_record truncated;
        CU_ASSERT(metadata_record_decode(bytes.data, n, &truncated, &arena) < 0);
    }

    decoded.limit = metadata_record_limit(decoded.type, &image.settings);
    int rc = image_prepare(&image, &decoded, &delta);
    if (rc == 0) {
        CU_ASSERT_EQUAL(image_encode_delta(&delta, load_entry, &copy), 0);
        image_commit(&image, &delta);
        metadata_delta_fini(&delta);
    }

    arena_fini(&arena);
    buf_fini(&bytes);
    return rc;
}

static void
begin(void)
{
    image_init(&image, NULL);
    image_init(&copy, NULL);
}

static void
end(void)
{
    image_fini(&image);
    image_fini(&copy);
}

static void
test_acls(void)
{
    begin();

    CU_ASSERT_EQUAL(run(&add_acl), 0);
    CU_ASSERT_EQUAL_FATAL(copy.acls.count, 1);
    const struct acl *loaded = copy.acls.items[0];
    CU_ASSERT_EQUAL(loaded->id.b[0], 9);
    CU_ASSERT_PTR_EQUAL(acl_set_find(&copy.acls, &binding), loaded);

    /* The same ACL under a new id, then a different ACL under the same id. */
    struct metadata_record again = add_acl;
    again.id.b[0] = 10;
    CU_ASSERT_EQUAL(run(&again), -BUS_ERR_DUPLICATE_RESOURCE);
    struct acl_binding other = binding;
    other.operation = ACL_DESCRIBE;
    again = add_acl;
    again.acl = &other;
    CU_ASSERT_EQUAL(run(&again), -BUS_ERR_INVALID_REQUEST);

    again.id = (struct uuid){{0}};
    CU_ASSERT_EQUAL(run(&again), -BUS_ERR_INVALID_REQUEST);

    /* A delta that is prepared but not committed has no effect. */
    struct metadata_delta delta;
    struct metadata_record removal = {.type = METADATA_ACL_REMOVE, .id = {{9}}};
    CU_ASSERT_EQUAL(image_prepare(&image, &removal, &delta), 0);
    metadata_delta_fini(&delta);
    CU_ASSERT_EQUAL(image.acls.count, 1);

    CU_ASSERT_EQUAL(run(&removal), 0);
    CU_ASSERT_EQUAL(image.acls.count, 0);
    CU_ASSERT_EQUAL(run(&removal), -BUS_ERR_RESOURCE_NOT_FOUND);
    end();
}

static void
test_limits(void)
{
    begin();
    struct setting_change none[] = {
        {"acls.max", "1", SETTING_OP_SET}, {"users.max", "1", SETTING_OP_SET}};
    struct metadata_record limit = {
        .type = METADATA_BROKER_ALTER, .node = -1, .settings = none, .setting_count = 2};
    struct scram_credential credential = credential_of(SCRAM_SHA_256);
    CU_ASSERT_EQUAL(run(&limit), 0);

    CU_ASSERT_EQUAL(run(&add_acl), 0);
    struct acl_binding other = binding;
    other.name = "x";
    struct metadata_record more = {.type = METADATA_ACL_ADD, .id = {{1}}, .acl = &other};
    CU_ASSERT_EQUAL(run(&more), -BUS_ERR_POLICY_VIOLATION);

    struct metadata_record user = {
        .type = METADATA_USER_SET, .name = "anna", .credential = &credential};
    CU_ASSERT_EQUAL(run(&user), 0);
    CU_ASSERT_EQUAL(run(&user), 0);
    user.name = "bert";
    CU_ASSERT_EQUAL(run(&user), -BUS_ERR_POLICY_VIOLATION);
    end();
}

static void
test_users(void)
{
    begin();
    struct scram_credential credential = credential_of(SCRAM_SHA_512);
    struct metadata_record set = {
        .type = METADATA_USER_SET, .name = "anna", .credential = &credential};

    CU_ASSERT_EQUAL(run(&set), 0);
    const struct user_credential *entry = user_set_find(&copy.users, "anna", SCRAM_SHA_512);
    CU_ASSERT_PTR_NOT_NULL_FATAL(entry);
    CU_ASSERT_EQUAL(memcmp(&entry->credential, &credential, sizeof credential), 0);
    CU_ASSERT_PTR_NULL(user_set_find(&copy.users, "anna", SCRAM_SHA_256));

    /* A credential replaces one of the same mechanism, and coexists with one of another. */
    credential.iterations = 4096;
    CU_ASSERT_EQUAL(run(&set), 0);
    CU_ASSERT_EQUAL(image.users.count, 1);
    CU_ASSERT_EQUAL(image.users.entries[0]->credential.iterations, 4096);
    credential = credential_of(SCRAM_SHA_256);
    CU_ASSERT_EQUAL(run(&set), 0);
    CU_ASSERT_EQUAL(image.users.count, 2);
    CU_ASSERT_EQUAL(copy.users.count, 2);

    struct metadata_record remove = {
        .type = METADATA_USER_REMOVE, .name = "anna", .user.mechanism = SCRAM_SHA_512};
    CU_ASSERT_EQUAL(run(&remove), 0);
    CU_ASSERT_EQUAL(run(&remove), -BUS_ERR_RESOURCE_NOT_FOUND);
    CU_ASSERT_EQUAL(image.users.count, 1);

    remove.name = NULL;
    CU_ASSERT_EQUAL(run(&remove), -BUS_ERR_RESOURCE_NOT_FOUND);
    end();
}

static void
test_long_names(void)
{
    char name[USER_NAME_BYTES_MAX + 2] = "";
    struct scram_credential credential = credential_of(SCRAM_SHA_256);
    struct metadata_record set = {
        .type = METADATA_USER_SET, .name = name, .credential = &credential};
    begin();

    CU_ASSERT_EQUAL(run(&set), -BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    memset(name, 'n', USER_NAME_BYTES_MAX + 1);
    CU_ASSERT_EQUAL(run(&set), -BUS_ERR_UNACCEPTABLE_CREDENTIAL);

    name[USER_NAME_BYTES_MAX] = '\0';
    CU_ASSERT_EQUAL(run(&set), 0);
    CU_ASSERT_PTR_NOT_NULL(user_set_find(&copy.users, name, SCRAM_SHA_256));
    end();
}

static const struct unit_case cases[] = {
    {"ACLs are added, stored and removed", test_acls},
    {"acls.max and users.max are enforced", test_limits},
    {"credentials are added, replaced and removed", test_users},
    {"user names are checked at their limits", test_long_names},
    {NULL, NULL},
};

void
register_apply_security(void)
{
    unit_register("apply_security", cases);
}
