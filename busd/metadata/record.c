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

int64_t
metadata_record_limit(enum metadata_record_type type, const struct settings *settings)
{
    switch (type) {
    case METADATA_TOPIC_CREATE:
    case METADATA_TOPIC_ADD_PARTITIONS:
        return settings_int(settings, BROKER_PARTITIONS_MAX) + 1;
    case METADATA_ACL_ADD:
        return settings_int(settings, BROKER_ACLS_MAX) + 1;
    case METADATA_USER_SET:
        return settings_int(settings, BROKER_USERS_MAX) + 1;
    case METADATA_GROUP_ALTER:
        return settings_int(settings, BROKER_GROUPS_MAX) + 1;
    default:
        return 0;
    }
}

static bool
assignment_fits(const struct replica_assignment *assignment)
{
    return assignment->count >= 0 && assignment->count <= CLUSTER_REPLICAS_MAX;
}

static bool
lists_fit(const struct metadata_record *record)
{
    bool fits = assignment_fits(&record->replicas) &&
                record->setting_count <= METADATA_SETTINGS_MAX &&
                record->assignment_count <= METADATA_PARTITIONS_MAX &&
                record->partition_count <= METADATA_PARTITIONS_MAX &&
                record->report_count <= METADATA_PARTITIONS_MAX;
    for (size_t i = 0; fits && i < record->assignment_count; i++)
        fits = assignment_fits(&record->assignments[i]);
    for (size_t i = 0; fits && i < record->partition_count; i++)
        fits = assignment_fits(&record->partitions[i].isr);
    return fits;
}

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

/** Appends the assignments and the partition changes. */
static void
put_partitions(struct buf *out, const struct metadata_record *record)
{
    pack_i32(out, (int32_t)record->assignment_count);
    for (size_t i = 0; i < record->assignment_count; i++)
        pack_nodes(out, record->assignments[i].nodes, record->assignments[i].count);

    pack_i32(out, (int32_t)record->partition_count);
    for (size_t i = 0; i < record->partition_count; i++) {
        const struct partition_change *change = &record->partitions[i];
        buf_put(out, change->topic_id.b, sizeof change->topic_id.b);
        pack_i32(out, change->partition);
        pack_i32(out, change->partition_epoch);
        pack_i32(out, change->leader);
        pack_nodes(out, change->isr.nodes, change->isr.count);
        for (int32_t j = 0; j < change->isr.count; j++)
            pack_i32(out, change->node_epochs[j]);
    }
}

static void
put_reports(struct buf *out, const struct metadata_record *record)
{
    pack_i32(out, (int32_t)record->report_count);
    for (size_t i = 0; i < record->report_count; i++) {
        const struct replica_report *report = &record->reports[i];
        buf_put(out, report->topic_id.b, sizeof report->topic_id.b);
        pack_i32(out, report->partition);
        pack_i32(out, report->leader_epoch);
        pack_log_summary(out, &report->log);
        pack_u8(out, report->has_waited);
    }
}

static bool
has_invitation(const struct metadata_record *record)
{
    return record->type == METADATA_NODE_INVITE || record->type == METADATA_NODE_JOIN;
}

static void
put_node(struct buf *out, const struct metadata_record *record)
{
    pack_u8(out, record->addresses != NULL);
    if (record->addresses)
        pack_addresses(out, record->addresses);
    if (has_invitation(record)) {
        buf_put(out, record->invitation, sizeof record->invitation);
        pack_i64(out, record->time_ms);
    }
}

int
metadata_record_encode(const struct metadata_record *record, struct buf *out)
{
    if (!lists_fit(record) || !strings_fit(record))
        return err_set(BUS_ERR_INVALID_REQUEST,
            "metadata record is too large: at most %d settings, %d partitions and %d replicas are "
            "allowed",
            METADATA_SETTINGS_MAX, METADATA_PARTITIONS_MAX, CLUSTER_REPLICAS_MAX);

    size_t before = out->length;
    pack_u8(out, PACK_FORMAT_VERSION);
    pack_u8(out, record->type);
    pack_string(out, record->name);
    buf_put(out, record->id.b, sizeof record->id.b);
    pack_i32(out, record->node);
    pack_i32(out, record->argument);
    pack_i64(out, record->limit);
    pack_i32(out, record->factor);
    pack_nodes(out, record->replicas.nodes, record->replicas.count);

    put_partitions(out, record);
    put_node(out, record);
    put_settings(out, record);
    put_security(out, record);
    if (record->type == METADATA_REPLICA_REPORT)
        put_reports(out, record);
    if (record->addresses)
        pack_node_tags(out, record->addresses);

    if (buf_failed(out))
        return err_no_memory();
    if (out->length - before <= METADATA_RECORD_BYTES_MAX)
        return 0;
    out->length = before;
    return err_set(BUS_ERR_INVALID_REQUEST, "metadata record is larger than %d bytes",
        METADATA_RECORD_BYTES_MAX);
}

/** Reads the length of a list and allocates the list. Returns NULL if it is empty or invalid. */
static void *
get_list(struct unpack *in, size_t item_bytes, size_t *count, struct arena *arena)
{
    /* Each item takes at least one byte, so a count above the remaining input is corrupt. */
    int32_t n = unpack_i32(in);
    in->bad = in->bad || n < 0 || n > METADATA_PARTITIONS_MAX || n > in->end - in->at;
    if (in->bad || n == 0)
        return NULL;

    void *items = arena_array(arena, (size_t)n, item_bytes);
    in->bad = !items;
    *count = items ? (size_t)n : 0;
    return items;
}

static void
get_partitions(struct unpack *in, struct metadata_record *record, struct arena *arena)
{
    struct replica_assignment *assignments =
        get_list(in, sizeof *assignments, &record->assignment_count, arena);
    for (size_t i = 0; i < record->assignment_count; i++)
        assignments[i].count = unpack_nodes(in, assignments[i].nodes);
    record->assignments = assignments;

    struct partition_change *changes =
        get_list(in, sizeof *changes, &record->partition_count, arena);
    for (size_t i = 0; i < record->partition_count; i++) {
        struct partition_change *change = &changes[i];
        unpack_copy(in, change->topic_id.b, sizeof change->topic_id.b);
        change->partition = unpack_i32(in);
        change->partition_epoch = unpack_i32(in);
        change->leader = unpack_i32(in);
        change->isr.count = unpack_nodes(in, change->isr.nodes);
        for (int32_t j = 0; j < change->isr.count; j++)
            change->node_epochs[j] = unpack_i32(in);
    }
    record->partitions = changes;
}

static void
get_reports(struct unpack *in, struct metadata_record *record, struct arena *arena)
{
    struct replica_report *reports = get_list(in, sizeof *reports, &record->report_count, arena);
    for (size_t i = 0; i < record->report_count; i++) {
        struct replica_report *report = &reports[i];
        unpack_copy(in, report->topic_id.b, sizeof report->topic_id.b);
        report->partition = unpack_i32(in);
        report->leader_epoch = unpack_i32(in);
        report->log = unpack_log_summary(in, record->node);
        unsigned has_waited = unpack_u8(in);
        in->bad = in->bad || has_waited > 1;
        report->has_waited = has_waited;
    }
    record->reports = reports;
}

/** Returns record->addresses, whose tagged fields follow at the end of the record. */
static struct node_addresses *
get_node(struct unpack *in, struct metadata_record *record, struct arena *arena)
{
    struct node_addresses *addresses = NULL;
    unsigned has_addresses = unpack_u8(in);
    if (has_addresses) {
        addresses = arena_alloc(arena, sizeof *addresses);
        if (addresses && has_addresses == 1)
            unpack_addresses(in, addresses, arena);
        else
            in->bad = true;
        record->addresses = addresses;
    }

    if (has_invitation(record)) {
        unpack_copy(in, record->invitation, sizeof record->invitation);
        record->time_ms = unpack_i64(in);
    }
    return addresses;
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
        struct setting_change *change = &settings[record->setting_count];
        change->op = (enum setting_op)unpack_u8(in);
        change->name = unpack_string(in, arena);
        change->value = unpack_string(in, arena);
        if (!change->name || change->op > SETTING_OP_SET_IMPLICIT ||
            (!change->value && change->op != SETTING_OP_DELETE))
            in->bad = true;
        else
            record->setting_count++;
    }
    record->settings = settings;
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
    unpack_copy(&in, record->id.b, sizeof record->id.b);
    record->node = unpack_i32(&in);
    record->argument = unpack_i32(&in);
    if (type == METADATA_UPGRADE && record->upgrade.version > METADATA_VERSION_NEWEST)
        return err_set(BUS_ERR_DATA_VERSION,
            "the cluster has been upgraded to metadata.version %" PRId32 "; start a newer busd",
            record->upgrade.version);

    record->limit = unpack_i64(&in);
    record->factor = unpack_i32(&in);
    record->replicas.count = unpack_nodes(&in, record->replicas.nodes);

    get_partitions(&in, record, arena);
    struct node_addresses *addresses = get_node(&in, record, arena);
    get_settings(&in, record, arena);
    get_security(&in, record, arena);
    if (type == METADATA_REPLICA_REPORT)
        get_reports(&in, record, arena);
    if (addresses)
        unpack_node_tags(&in, addresses);

    /* Newer versions and types were reported above. No older version is supported, the types start
     * at 1, and "no limit" is 0, so any other value is corruption. */
    if (in.bad || in.at != in.end || record->limit < 0 || version != PACK_FORMAT_VERSION ||
        type == 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "corrupt metadata record of %zu bytes", n);
    return 0;
}
