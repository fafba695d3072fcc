/* SPDX-License-Identifier: Apache-2.0
 * Describes metadata records for people: first the event, and then each partition that it changed.
 * Credentials and the keys of invitations are never mentioned.
 */
#include "base/buf.h"
#include "base/utf8.h"
#include "controller/history.h"
#include "metadata/image.h"

#include <string.h>

enum { PARTITION_LINES_MAX = 100, ACL_TEXT_BYTES = 2048 };

static const char *const type_names[METADATA_TYPE_LAST + 1] = {
#define NAME(type) [METADATA_##type] = #type
    NAME(TOPIC_CREATE),
    NAME(TOPIC_DELETE),
    NAME(TOPIC_ADD_PARTITIONS),
    NAME(TOPIC_ALTER),
    NAME(BROKER_ALTER),
    NAME(NODE_REGISTER),
    NAME(ACL_ADD),
    NAME(ACL_REMOVE),
    NAME(USER_SET),
    NAME(USER_REMOVE),
    NAME(NODE_INVITE),
    NAME(NODE_JOIN),
    NAME(NODE_FENCE),
    NAME(NODE_UNFENCE),
    NAME(NODE_FAULT),
    NAME(NODE_DEPOSE),
    NAME(PARTITION_CHANGE),
    NAME(REPLICA_LOST),
    NAME(NODE_DRAIN),
    NAME(NODE_REMOVE),
    NAME(NODE_LOST),
    NAME(PARTITION_REASSIGN),
    NAME(PARTITION_ELECT),
    NAME(NODE_BALANCED),
    NAME(UPGRADE),
    NAME(TOKEN_REVOKE),
    NAME(REPLICA_REPORT),
    NAME(GROUP_ALTER),
#undef NAME
};

static void
put_settings(struct buf *text, const struct metadata_record *record)
{
    for (size_t i = 0; i < record->setting_count; i++) {
        const struct setting_change *change = &record->settings[i];
        buf_printf(text, "%s%s", i == 0 ? ": " : ", ", change->name);
        if (change->op == SETTING_OP_DELETE || !change->value)
            buf_printf(text, " unset");
        else if (change->op == SETTING_OP_APPEND)
            buf_printf(text, "+=%.500s", change->value);
        else if (change->op == SETTING_OP_SUBTRACT)
            buf_printf(text, "-=%.500s", change->value);
        else
            buf_printf(text, "=%.500s", change->value);
    }
}

static void
put_topic(struct buf *text, const struct metadata_record *record, const struct topic_image *topic)
{
    buf_printf(text, "topic %s ", topic->name);
    if (record->type == METADATA_TOPIC_CREATE)
        buf_printf(text, "created with %d partition%s and replication factor %d",
            topic->partition_count, topic->partition_count == 1 ? "" : "s",
            topic->partitions[0].replica_count);
    else if (record->type == METADATA_TOPIC_ADD_PARTITIONS)
        buf_printf(text, "extended to %d partitions", topic->partition_count);
    else if (record->type == METADATA_TOPIC_DELETE)
        buf_printf(text, "deleted");
    else if (record->type == METADATA_TOPIC_ALTER)
        buf_printf(text, "altered");
    else if (record->type == METADATA_PARTITION_ELECT)
        buf_printf(text, "had an unclean election on request");
    else
        buf_printf(text, "reassigned");

    put_settings(text, record);
}

/** Returns what a record says about its broker, or NULL. */
static const char *
node_event(const struct metadata_record *record)
{
    switch (record->type) {
    case METADATA_NODE_REGISTER:
        return "registered: it started for the first time, after a reboot, or with new settings";
    case METADATA_NODE_JOIN:
        return "joined";
    case METADATA_NODE_FENCE:
        return "fenced: it is stopping, or the controller has lost contact with it";
    case METADATA_NODE_UNFENCE:
        return "unfenced: it is running and has caught up with the metadata";
    case METADATA_NODE_FAULT:
        return record->fault.cause == FAULT_NONE
                   ? "no longer reports a fault"
                   : fault_info((enum broker_fault)record->fault.cause)->cause;
    case METADATA_NODE_DEPOSE:
        return "gives up partitions because of its fault";
    case METADATA_REPLICA_LOST:
        return record->replica_loss.kind == REPLICA_MAY_HAVE_LOST
                   ? "reported that replicas have lost their shared memory, and may lack records"
                   : "reported that replicas have lost records or cannot store more";
    case METADATA_NODE_DRAIN:
        return record->drain.mode == DRAIN_CANCEL ? "takes replicas again: its drain was cancelled"
                                                  : "is draining on request";
    case METADATA_NODE_REMOVE:
        return record->removal.step == REMOVAL_FINISH ? "removed" : "is being removed on request";
    case METADATA_NODE_LOST:
        return "given up with its records, by --force";
    case METADATA_NODE_BALANCED:
        return "has been assigned its share of the replicas";
    default:
        return NULL;
    }
}

static void
put_node(struct buf *text, const struct metadata_record *record, const struct node_info *node)
{
    buf_printf(text, "broker %d ", node->id);
    if (record->addresses && node->addresses.port > 0)
        buf_printf(text, "at %s:%d ", node->addresses.host, node->addresses.port);
    buf_printf(text, "%s", node_event(record));
}

static void
put_acl(struct buf *text, const struct metadata_record *record, const struct metadata_delta *delta)
{
    char acl[ACL_TEXT_BYTES];
    acl_format(record->acl ? record->acl : &delta->acl->binding, acl, sizeof acl);
    buf_printf(text, "ACL %s: %s", record->acl ? "added" : "removed", acl);
}

static void
put_broker_settings(struct buf *text, const struct metadata_record *record)
{
    if (record->broker.layer == LAYER_STATIC)
        buf_printf(text, "broker %d reported the shared settings of its file", record->node);
    else if (record->setting_count == 0)
        return;
    else if (record->node == -1)
        buf_printf(text, "broker settings altered");
    else
        buf_printf(text, "settings of broker %d altered", record->node);

    put_settings(text, record);
}

static void
put_invitation(struct buf *text, const struct metadata_record *record)
{
    if (record->replicas.count > 0)
        buf_printf(text, "token issued to replace broker %d", record->replicas.nodes[0]);
    else
        buf_printf(text, "token issued for %d broker%s", record->invite.uses,
            record->invite.uses == 1 ? "" : "s");
}

/*
 * Appends what a record has done, without a newline. Appends nothing if only its effect on
 * partitions is of interest, or if it had no effect.
 */
static void
put_event(
    struct buf *text, const struct metadata_record *record, const struct metadata_delta *delta)
{
    if (delta->topic) {
        put_topic(text, record, delta->topic);
        return;
    }
    if (delta->node && node_event(record)) {
        put_node(text, record, delta->node);
        return;
    }

    switch (record->type) {
    case METADATA_ACL_ADD:
        put_acl(text, record, delta);
        break;
    case METADATA_ACL_REMOVE:
        if (delta->acl)
            put_acl(text, record, delta);
        break;
    case METADATA_USER_SET:
        buf_printf(text, "user %s: %s password set", record->name,
            scram_name(record->credential->mechanism));
        break;
    case METADATA_USER_REMOVE:
        buf_printf(text, "user %s: %s password removed", record->name,
            scram_name((enum scram_mechanism)record->user.mechanism));
        break;
    case METADATA_BROKER_ALTER:
        put_broker_settings(text, record);
        break;
    case METADATA_GROUP_ALTER:
        buf_printf(text, "settings of group %s altered", record->name);
        put_settings(text, record);
        break;
    case METADATA_NODE_INVITE:
        put_invitation(text, record);
        break;
    case METADATA_TOKEN_REVOKE:
        if (record->revoke.invitation_id == -1)
            buf_printf(text, "all unused tokens revoked");
        else
            buf_printf(text, "token %08x revoked", (unsigned)record->revoke.invitation_id);
        break;
    case METADATA_UPGRADE:
        if (delta->version > 0)
            buf_printf(text, "metadata.version raised to %d", delta->version);
        break;
    case METADATA_SNAPSHOT:
        buf_printf(text, "this broker received a snapshot, and has not seen the changes before it");
        break;
    default:
        break;
    }
}

/* ---- partitions ------------------------------------------------------------------------------ */

static bool
are_equal(const int32_t *a, int32_t a_count, const int32_t *b, int32_t b_count)
{
    return a_count == b_count && memcmp(a, b, (size_t)a_count * sizeof *a) == 0;
}

static void
put_nodes(struct buf *text, const int32_t *nodes, int32_t count)
{
    for (int32_t i = 0; i < count; i++)
        buf_printf(text, "%s%d", i > 0 ? "," : "", nodes[i]);
    if (count == 0)
        buf_printf(text, "none");
}

static void
put_change(struct buf *text, const char *what, const int32_t *old, int32_t old_count,
    const int32_t *now, int32_t count)
{
    if (are_equal(old, old_count, now, count))
        return;
    buf_printf(text, " %s ", what);
    put_nodes(text, old, old_count);
    buf_printf(text, " -> ");
    put_nodes(text, now, count);
    buf_printf(text, ";");
}

/** Returns why a leader has proposed a change. */
static const char *
leader_reason(const struct partition_info *old, const struct partition_info *now)
{
    if (old->target.count > 0 && now->target.count == 0)
        return "the reassignment is complete";
    if (old->leader != now->leader)
        return "the leader handed over";
    return now->isr_count < old->isr_count ? "a follower stopped or fell behind"
                                           : "a follower caught up";
}

/** Appends a line for a partition. Returns false, and appends nothing, if it looks the same. */
static bool
put_partition(struct buf *text, enum metadata_record_type type, const struct topic_change *change,
    int32_t index)
{
    /* The commit has swapped the partitions, so the delta now has the old ones. */
    const struct partition_info *old = &change->partitions[index];
    const struct partition_info *now = &change->topic->partitions[index];

    size_t start = text->length;
    buf_printf(text, "%s-%d:", change->topic->name, index);
    size_t head = text->length;

    put_change(text, "leader", &old->leader, old->leader >= 0, &now->leader, now->leader >= 0);
    put_change(text, "ISR", old->isr, old->isr_count, now->isr, now->isr_count);
    put_change(
        text, "replicas", old->replicas, old->replica_count, now->replicas, now->replica_count);
    put_change(
        text, "target", old->target.nodes, old->target.count, now->target.nodes, now->target.count);

    if (text->length == head) {
        text->length = start;
        return false;
    }

    text->length--; /* the last semicolon */
    if (type == METADATA_PARTITION_CHANGE)
        buf_printf(text, " (%s)", leader_reason(old, now));
    if (type == METADATA_REPLICA_REPORT)
        buf_printf(text, " (the replicas compared their logs)");
    buf_printf(text, "\n");
    return true;
}

const char *
history_describe(
    const struct metadata_record *record, const struct metadata_delta *delta, struct buf *text)
{
    put_event(text, record, delta);

    /* Clients choose some of the names and values, which must not forge further lines. */
    text->length = utf8_replace_controls(text->data, text->length, '?');
    if (text->length > 0)
        buf_printf(text, "\n");

    /* Beyond the limit, a line is written only to find out whether it counts, and is taken back. */
    int lines = 0;
    for (size_t t = 0; t < delta->change_count; t++) {
        for (int32_t i = 0; i < delta->changes[t].topic->partition_count; i++) {
            size_t length = text->length;
            if (put_partition(text, record->type, &delta->changes[t], i) &&
                ++lines > PARTITION_LINES_MAX)
                text->length = length;
        }
    }
    if (lines > PARTITION_LINES_MAX)
        buf_printf(text, "and %d more partitions\n", lines - PARTITION_LINES_MAX);

    if (record->type == METADATA_SNAPSHOT)
        return "SNAPSHOT";
    return type_names[record->type] ? type_names[record->type] : "OTHER";
}
