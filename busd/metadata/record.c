/* SPDX-License-Identifier: Apache-2.0
 * Encoding and decoding of metadata records.
 */
#include "metadata/record.h"

#include "base/buf.h"
#include "base/err.h"
#include "metadata/pack.h"
#include "metadata/pack_security.h"
#include "protocol/arena.h"
#include "security/acl.h"
#include "security/credentials.h"

#include <inttypes.h>
#include <string.h>

enum { STRING_BYTES_MAX = 0xfffe };

static bool
strings_fit(const struct metadata_record *record)
{
    if (record->name && strlen(record->name) > STRING_BYTES_MAX)
        return false;
    for (size_t i = 0; i < record->setting_count; i++) {
        const struct setting_change *s = &record->settings[i];
        if (strlen(s->name) > STRING_BYTES_MAX || (s->value && strlen(s->value) > STRING_BYTES_MAX))
            return false;
    }
    return true;
}

static void
put_replicas(struct buf *out, const struct replica_assignment *replicas)
{
    pack_u8(out, (unsigned)replicas->count);
    for (int32_t i = 0; i < replicas->count; i++)
        pack_i32(out, replicas->nodes[i]);
}

static void
put_settings(struct buf *out, const struct metadata_record *record)
{
    pack_i32(out, (int32_t)record->setting_count);
    for (size_t i = 0; i < record->setting_count; i++) {
        pack_u8(out, record->settings[i].op);
        pack_string(out, record->settings[i].name);
        pack_string(out, record->settings[i].value);
    }
}

/** Appends the ACL or credential, for the record types that have one. */
static void
put_security(struct buf *out, const struct metadata_record *record)
{
    if (record->type == METADATA_ACL_ADD)
        pack_acl(out, record->acl);
    if (record->type == METADATA_USER_SET)
        pack_credential(out, record->credential);
}

int
metadata_record_encode(const struct metadata_record *record, struct buf *out)
{
    const struct replica_assignment *replicas = &record->replicas;
    if (record->setting_count > METADATA_SETTINGS_MAX || !strings_fit(record) ||
        replicas->count < 0 || replicas->count > CLUSTER_REPLICAS_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "metadata record is too large: at most %d settings and %d replicas are allowed",
            METADATA_SETTINGS_MAX, CLUSTER_REPLICAS_MAX);
    size_t before = out->length;
    pack_u8(out, PACK_FORMAT_VERSION);
    pack_u8(out, record->type);
    pack_string(out, record->name);
    buf_put(out, record->id.b, sizeof record->id.b);
    pack_i32(out, record->node);
    pack_i32(out, record->count);
    put_replicas(out, replicas);
    put_settings(out, record);
    put_security(out, record);
    if (buf_failed(out))
        return err_no_memory();
    if (out->length - before <= METADATA_RECORD_BYTES_MAX)
        return 0;
    out->length = before;
    return err_set(BUS_ERR_INVALID_REQUEST, "metadata record is larger than %d bytes",
        METADATA_RECORD_BYTES_MAX);
}

static void
get_replicas(struct unpack *in, struct replica_assignment *replicas)
{
    replicas->count = (int32_t)unpack_u8(in);
    if (replicas->count > CLUSTER_REPLICAS_MAX) {
        in->bad = true;
        replicas->count = 0;
    }
    for (int32_t i = 0; i < replicas->count; i++)
        replicas->nodes[i] = unpack_i32(in);
}

static void
get_settings(struct unpack *in, struct metadata_record *record, struct arena *arena)
{
    int32_t count = unpack_i32(in);
    if (in->bad || count < 0 || count > METADATA_SETTINGS_MAX) {
        in->bad = true;
        return;
    }
    struct setting_change *settings = arena_array(arena, (size_t)count, sizeof *settings);
    in->bad = !settings;
    for (int32_t i = 0; !in->bad && i < count; i++) {
        settings[i].op = (enum setting_op)unpack_u8(in);
        settings[i].name = unpack_string(in, arena);
        settings[i].value = unpack_string(in, arena);
        if (!settings[i].name || settings[i].op > SETTING_OP_SUBTRACT ||
            (!settings[i].value && settings[i].op != SETTING_OP_DELETE))
            in->bad = true;
    }
    record->settings = settings;
    record->setting_count = (size_t)count;
}

static void
get_security(struct unpack *in, struct metadata_record *record, struct arena *arena)
{
    if (in->bad || (record->type != METADATA_ACL_ADD && record->type != METADATA_USER_SET))
        return;
    struct acl_binding *acl = arena_alloc(arena, sizeof *acl);
    struct scram_credential *credential = arena_alloc(arena, sizeof *credential);
    in->bad = !acl || !credential;
    if (in->bad)
        return;
    if (record->type == METADATA_ACL_ADD) {
        unpack_acl(in, acl, arena);
        record->acl = acl;
    } else {
        unpack_credential(in, credential);
        record->credential = credential;
    }
}

int
metadata_record_decode(
    const uint8_t *bytes, size_t n, struct metadata_record *record, struct arena *arena)
{
    struct unpack in = {.at = bytes, .end = bytes + n};
    *record = (struct metadata_record){0};
    unsigned version = unpack_u8(&in);
    unsigned type = unpack_u8(&in);
    if (!in.bad && (version > PACK_FORMAT_VERSION || type > METADATA_TYPE_LAST))
        return err_set(BUS_ERR_DATA_VERSION,
            "metadata record with format version %u and type %u was written by a newer busd; start "
            "that version",
            version, type);
    record->type = (enum metadata_record_type)type;
    record->name = unpack_string(&in, arena);
    const uint8_t *id = unpack_bytes(&in, sizeof record->id.b);
    if (id)
        memcpy(record->id.b, id, sizeof record->id.b);
    record->node = unpack_i32(&in);
    record->count = unpack_i32(&in);
    get_replicas(&in, &record->replicas);
    get_settings(&in, record, arena);
    get_security(&in, record, arena);
    if (in.bad || in.at != in.end || version == 0 || type == 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt metadata record of %zu bytes", n);
    return 0;
}
