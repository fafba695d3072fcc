/* SPDX-License-Identifier: Apache-2.0
 * Checks shared by the request handlers, and the error messages they produce.
 */
#include "api/request/checks.h"
#include "api/request/authorize.h"
#include "api/request/metadata_topic.h"
#include "api/request/missing_log.h"
#include "api/request/request.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/topic_id.h"
#include "base/trace.h"
#include "config/protection.h"
#include "config/settings.h"
#include "controller/controller.h"
#include "coordinator/txn/deps.h"
#include "metadata/image.h"
#include "metadata/later_topic.h"
#include "metadata/origin.h"
#include "partition/log_cache.h"
#include "protocol/apis.h"
#include "protocol/arena.h"
#include "record/murmur2.h"
#include "replication/replica.h"
#include "replication/replication.h"
#include "security/topic_access.h"
#include "shm/append.h"
#include "storage/log/retention_lease.h"
#include "text/later.h"

#include <stdlib.h>
#include <string.h>

enum {
    NAMES_BASE_LIMIT = 1000,   /* partitions allowed in a request regardless of how many exist */
    TOPICS_BASE_LIMIT = 10000, /* the same for topics */
};

struct topic_access
request_access(const struct api_request *r, const struct topic_image *topic)
{
    return authorize_topic(r->api, r->session, topic);
}

static struct topic_access
access_from_settings(const struct api_request *r, const struct topic_image *topic)
{
    return authorize_by_settings(r->api, r->session, topic);
}

static bool
settings_allow_describe(const struct api_request *r, const struct topic_image *topic)
{
    struct topic_access access = access_from_settings(r, topic);
    return access.read || access.via_broker;
}

/** Returns true if the ACLs let the client know whether a topic with this name exists. */
static bool
acls_allow_describe(const struct api_request *r, const char *topic)
{
    return authorize(r, ACL_DESCRIBE, ACL_TOPIC, topic, true);
}

bool
request_may_describe(const struct api_request *r, const struct topic_image *topic)
{
    return authorize_sees_all(r->api, r->session) ||
           (acls_allow_describe(r, topic->name) && settings_allow_describe(r, topic));
}

bool
request_has_cluster_acl(const struct api_request *r, enum acl_operation operation)
{
    return authorize_query(r->api, r->session, operation, ACL_CLUSTER, ACL_CLUSTER_NAME) ==
           ACL_ALLOWED;
}

bool
request_may_list(
    const struct api_request *r, enum acl_operation operation, const struct topic_image *topic)
{
    return request_may_describe(r, topic) ||
           (request_has_cluster_acl(r, operation) && settings_allow_describe(r, topic));
}

bool
request_has_closed_topic(const struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    struct closed_topics *known = &r->session->closed_topics;
    int64_t next_index = r->api->deps.controller->applied_index + 1;
    if (request_is_admin(r))
        return false;

    if (known->next_index != next_index) {
        *known = (struct closed_topics){.next_index = next_index};
        for (size_t i = 0; i < image->topic_count && !known->exist; i++)
            known->exist = !topic_name_is_internal(image_topic_at(image, i)->name) &&
                           !settings_allow_describe(r, image_topic_at(image, i));
    }
    return known->exist;
}

/**
 * Rejects an operation on a topic; `setting` is NULL if the ACLs are the cause. A client that may
 * not describe the name always gets the same message, whatever the operation and whether or not the
 * topic exists.
 */
static int
deny_topic(const struct api_request *r, enum acl_operation operation, const char *what,
    const char *topic, const char *setting)
{
    bool hidden = !acls_allow_describe(r, topic);
    if (setting && !hidden)
        return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "%s is not authorized to %s topic %s: denied by the topic setting %s", r->session->name,
            what, topic, setting);
    return deny_operation(r, operation, ACL_TOPIC, topic,
        "%s (%s) is not authorized to %s topic %s: denied by the ACLs", r->session->name,
        authorize_principal(r->api, r->session), hidden ? "describe" : what, topic);
}

int
check_topic_visible(const struct api_request *r, const struct topic_image *topic)
{
    return request_may_describe(r, topic)
               ? 0
               : deny_topic(r, ACL_DESCRIBE, "read", topic->name, "access.read");
}

int
check_topic_open(const struct api_request *r, const struct topic_image *topic)
{
    return settings_allow_describe(r, topic) ? 0 : check_topic_visible(r, topic);
}

int
check_topic_id(const struct api_request *r, const struct topic_image *topic)
{
    char id[TOPIC_ID_BYTES];
    /* As in Kafka, denying Describe takes no other right away, so a client that may read or write
     * passes. */
    struct topic_access access = request_access(r, topic);
    int rc = access.read || access.via_broker ? 0 : check_topic_visible(r, topic);
    if (rc == 0)
        return 0;

    /* Replace the message of check_topic_visible(), which would reveal the topic's name. */
    return err_set((enum bus_err)(-rc),
        "%s (%s) is not authorized to describe the topic with id %s: denied by the topic setting "
        "access.read or by the ACLs",
        r->session->name, authorize_principal(r->api, r->session), topic_id_text(topic->id.b, id));
}

static bool
acls_deny(const struct api_request *r, enum acl_operation operation, const char *topic)
{
    return authorize_query(r->api, r->session, operation, ACL_TOPIC, topic) == ACL_DENIED;
}

static const char *
describe_relation(const char *topic, const struct origin *origin)
{
    if (origin->kind == ORIGIN_SERVICE)
        return "its name makes it a reply topic of";
    return later_is_topic(topic) ? "it has the scheduled jobs of" : "it is a dead-letter topic of";
}

/** Rejects an operation on a topic with origins, and names the ACL that is missing on one. */
static int
deny_by_origin(
    const struct api_request *r, enum acl_operation operation, const char *what, const char *topic)
{
    const struct metadata_image *image = request_cluster(r);
    const char *principal = authorize_principal(r->api, r->session);
    struct origin_iter iter = {
        .image = image, .name = topic, .topic = image_find_topic(image, topic)};
    for (struct origin origin; origin_next(&iter, &origin);) {
        /* For a service the rights are crossed: its writers read the replies, and its readers write
         * them. */
        bool is_service = origin.kind == ORIGIN_SERVICE;
        enum acl_operation needed = operation;
        if (is_service && (operation == ACL_READ || operation == ACL_WRITE))
            needed = operation == ACL_READ ? ACL_WRITE : ACL_READ;

        /* Skip an origin whose ACLs are not the cause. The right to read an origin suffices for
         * every operation but Write. */
        bool passes_as_reader = operation != ACL_WRITE && !acls_deny(r, ACL_READ, origin.name);
        if (passes_as_reader || !acls_deny(r, needed, origin.name))
            continue;

        /* Name the origin only if the client can derive it from the topic's name, or may describe
         * it. */
        bool is_known = is_service || origin_is_queue_of(topic, origin.name) ||
                        acls_allow_describe(r, origin.name);
        return deny_operation(r, needed, ACL_TOPIC, origin.name,
            "%s is not authorized to %s topic %s: %s %s, so it requires an ACL for %s on that "
            "topic",
            principal, what, topic, describe_relation(topic, &origin),
            is_known ? origin.name : "a topic that busd's log names", acl_operation_name(needed));
    }

    return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
        "%s (%s) is not authorized to %s topic %s: check the access.* settings of this topic, and "
        "the rights on the topics whose replies or dead letters it is for",
        r->session->name, principal, what, topic);
}

/** Returns true if the ACLs of the topic itself permit an operation that an origin may forbid. */
static bool
depends_on_origin(
    const struct api_request *r, enum acl_operation operation, const struct topic_image *topic)
{
    struct origin_iter iter = origins_of(request_cluster(r), topic);
    struct origin origin;
    return origin_next(&iter, &origin) && acls_allow_describe(r, topic->name) &&
           authorize(r, operation, ACL_TOPIC, topic->name, true);
}

/** Returns the topic whose rights apply to `topic`, which a denial should therefore name. */
static const struct topic_image *
topic_with_rights(const struct api_request *r, const struct topic_image *topic)
{
    const struct topic_image *parent = later_topic_find_parent(request_cluster(r), topic->name);
    return parent ? parent : topic;
}

int
check_roll(const struct api_request *r, const struct topic_image *topic, struct cached_log *log,
    struct append_batch *batch)
{
    int64_t active_offset, start_offset = log_start_after_roll(log->log, &active_offset);
    int rc = r->api->check_deletion(r, topic, log->partition, start_offset);

    /* Direct writers may fill the next segment before this batch gets the append lock. A second
     * roll would delete records that were not checked, so permit only the first. */
    if (rc == 0)
        batch->may_roll_before = active_offset + 1;
    return rc;
}

int
check_topic_read(const struct api_request *r, const struct topic_image *topic)
{
    if (request_access(r, topic).read)
        return 0;

    /* The read is denied. What follows only chooses the message that names the cause. */
    topic = topic_with_rights(r, topic);
    struct access_client client = authorize_credentials(r->api, r->session);
    if (topic_name_is_internal(topic->name) &&
        topic_access_get(&topic->settings, &client, r->api->deps.names).read)
        return deny_operation(r, ACL_READ, ACL_TOPIC, topic->name,
            "%s (%s) is not authorized to read topic %s: requires an ACL for Read with exactly "
            "that name, or being a super user",
            r->session->name, authorize_principal(r->api, r->session), topic->name);

    if (depends_on_origin(r, ACL_READ, topic))
        return deny_by_origin(r, ACL_READ, "read", topic->name);
    return deny_topic(r, ACL_READ, "read", topic->name,
        access_from_settings(r, topic).read ? NULL : "access.read");
}

int
check_topic_shareable(const struct api_request *r, const char *topic)
{
    if (later_is_topic(topic))
        return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "a share group cannot read topic %s, whose jobs are not due yet: omit " LATER_SUFFIX,
            topic);
    if (!topic_name_is_internal(topic))
        return 0;
    return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
        "a share group cannot read topic %s, which stores its own state: use a consumer", topic);
}

int
check_topic_write(const struct api_request *r, const struct topic_image *topic)
{
    if (request_access(r, topic).via_broker)
        return 0;

    topic = topic_with_rights(r, topic);
    if (topic_name_is_internal(topic->name))
        return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "cannot write to topic %s: it is internal to busd", topic->name);
    if (depends_on_origin(r, ACL_WRITE, topic))
        return deny_by_origin(r, ACL_WRITE, "write to", topic->name);
    return deny_topic(r, ACL_WRITE, "write to", topic->name,
        access_from_settings(r, topic).via_broker ? NULL : "access.write");
}

bool
request_may_see_offsets(const struct api_request *r, const struct topic_image *topic)
{
    /* An administrator manages the groups of all topics, also of those that it may not read. A
     * monitor reports their lag. */
    if (authorize_sees_all(r->api, r->session))
        return true;

    /* The offsets of an internal topic reveal no group, and tools list those of all topics. */
    bool settings_allow = topic_name_is_internal(topic->name) ? settings_allow_describe(r, topic)
                                                              : access_from_settings(r, topic).read;
    return settings_allow && acls_allow_describe(r, topic->name);
}

int
check_topic_describe(const struct api_request *r, const struct topic_image *topic)
{
    return request_may_see_offsets(r, topic)
               ? 0
               : deny_topic(r, ACL_DESCRIBE, "read", topic->name, "access.read");
}

int
check_topic_acl(const struct api_request *r, enum acl_operation operation, const char *topic,
    const char *what, bool by_default)
{
    bool only_reads =
        operation == ACL_READ || operation == ACL_DESCRIBE || operation == ACL_DESCRIBE_CONFIGS;
    if (!only_reads && topic_name_is_internal(topic) && !request_is_admin(r))
        return deny_request(r, BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "%s is not authorized to %s the internal topic %s: only super users may",
            r->session->name, what, topic);

    if (authorize(r, operation, ACL_TOPIC, topic, by_default))
        return 0;

    /* The operation is denied. Give the details only to a client that may describe the topic. If
     * the operation is allowed by default, only the ACLs can have denied it. Otherwise the client
     * may simply lack a grant, so the last message lists the ways to get one. */
    if (acls_allow_describe(r, topic) && !authorize_by_origins(r, operation, topic))
        return deny_by_origin(r, operation, what, topic);
    if (by_default || !acls_allow_describe(r, topic))
        return deny_topic(r, operation, what, topic, NULL);
    return deny_operation(r, operation, ACL_TOPIC, topic,
        "%s (%s) is not authorized to %s topic %s: requires an ACL for %s, or being root, busd's "
        "own user, a member of the group " ADMIN_GROUP ", or listed in super.users",
        r->session->name, authorize_principal(r->api, r->session), what, topic,
        acl_operation_name(operation));
}

int64_t
request_producer_id_owner(const struct api_request *r)
{
    const char *principal = authorize_principal(r->api, r->session);
    int64_t owners = INT64_MAX >> PRODUCER_ID_BITS;
    return (1 + murmur2(principal, strlen(principal)) % owners) << PRODUCER_ID_BITS;
}

int
check_producer_id(const struct api_request *r, int64_t id)
{
    int64_t owner = id >> PRODUCER_ID_BITS;
    if (owner <= 0 || owner == request_producer_id_owner(r) >> PRODUCER_ID_BITS)
        return 0;
    return deny_request(r, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
        "%s (%s) is not authorized to use producer id %lld: it belongs to another user; create a "
        "new producer",
        r->session->name, authorize_principal(r->api, r->session), (long long)id);
}

int
check_transactional_id(const struct api_request *r, enum acl_operation operation, const char *id)
{
    r->session->is_transactional = true;
    if (!*id || strlen(id) > TXN_ID_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST, "invalid transactional id: expected 1 to %d bytes",
            TXN_ID_BYTES_MAX);
    if (!authorize(r, operation, ACL_TRANSACTIONAL_ID, id, true))
        return deny_operation(r, operation, ACL_TRANSACTIONAL_ID, id,
            "%s (%s) is not authorized to use transactional id %.100s: close the producer, and add "
            "an ACL",
            r->session->name, authorize_principal(r->api, r->session), id);
    return 0;
}

/** Checks that a new topic would not impose its rights on one that ACLs reserve for others. */
static int
check_new_origin(const struct api_request *r, const char *name)
{
    const struct metadata_image *image = request_cluster(r);
    if (image->acls.count == 0 || request_is_admin(r) || image_find_topic(image, name))
        return 0;

    /* Creating T makes it the origin of an existing topic such as T.dead, by the name alone.
     * Nothing changes for a topic that has already recorded T as its origin. */
    struct dependent_iter dependents = dependents_of(image, name);
    for (const struct topic_image *topic; (topic = dependent_next(&dependents));) {
        if (origin_is_recorded(topic, name))
            continue;

        struct acl_action action =
            authorize_action(r->api, r->session, ACL_DESCRIBE, ACL_TOPIC, topic->name);
        if (acl_authorize(&image->acls, &action) == ACL_DENIED)
            return deny_operation(r, ACL_DESCRIBE, ACL_TOPIC, topic->name,
                "%s is not authorized to create topic %s: an existing topic would become its reply "
                "or dead-letter topic; choose another name, or get an ACL for Describe on that "
                "topic",
                action.principal, name);
    }
    return 0;
}

/** A later topic is part of its parent, so each writer of the parent may create it. */
static int
check_later_create(const struct api_request *r, const char *topic)
{
    /* The ACLs come first, so that the error does not reveal whether the parent exists. */
    int rc = check_topic_acl(r, ACL_WRITE, topic, "write to", true);
    if (rc < 0)
        return rc;

    const struct topic_image *parent = later_topic_find_parent(request_cluster(r), topic);
    if (!parent)
        missing_log_topic(r, topic); /* the response to Metadata has no message */
    rc = later_topic_check_name(request_cluster(r), topic);
    return rc < 0 ? rc : check_topic_write(r, parent);
}

int
check_topic_create(const struct api_request *r, const char *topic)
{
    if (later_is_topic(topic))
        return check_later_create(r, topic);

    /* As in Kafka, Create on the cluster covers every name. It does not cover an internal topic, or
     * override the rights on an origin. */
    bool cluster_allows = !topic_name_is_internal(topic) &&
                          authorize(r, ACL_CREATE, ACL_CLUSTER, ACL_CLUSTER_NAME, false) &&
                          authorize_by_origins(r, ACL_CREATE, topic);
    int rc = cluster_allows ? 0 : check_topic_acl(r, ACL_CREATE, topic, "create", false);
    return rc < 0 ? rc : check_new_origin(r, topic);
}

bool
request_is_admin(const struct api_request *r)
{
    return authorize_is_super(r->api, r->session);
}

int
check_cluster_acl(
    const struct api_request *r, enum acl_operation operation, const char *what, bool by_default)
{
    if (authorize(r, operation, ACL_CLUSTER, ACL_CLUSTER_NAME, by_default))
        return 0;
    return deny_operation(r, operation, ACL_CLUSTER, ACL_CLUSTER_NAME,
        "%s (%s) is not authorized to %s: requires an ACL for %s on the cluster, being listed in "
        "super.users, or using the Unix socket as root, busd's own user or a member of the "
        "group " ADMIN_GROUP,
        r->session->name, authorize_principal(r->api, r->session), what,
        acl_operation_name(operation));
}

int
check_cluster_admin(const struct api_request *r, const char *what)
{
    return check_cluster_acl(r, ACL_ALTER, what, false);
}

/** Returns true for a setting with which a client could give itself further rights. */
static bool
grants_access(const char *name)
{
    return setting_controls_rights(name) ||
           strcmp(name, setting_table_broker.defs[BROKER_GROUP_DEAD_LETTER_TOPIC_NAME].name) == 0 ||
           strcmp(name, setting_table_broker.defs[BROKER_SSL_CA_LOCATION].name) == 0;
}

int
check_access_settings(
    const struct api_request *r, const struct setting_change *changes, size_t count)
{
    /* The names are not validated yet, and a client could make one look like a command that the log
     * suggests. So the message has only the leading characters that a setting can have. */
    static const char name_chars[] = "abcdefghijklmnopqrstuvwxyz.";
    for (size_t i = 0; i < count; i++)
        if (grants_access(changes[i].name) && !request_is_admin(r))
            return deny_request(r, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
                "%s is not authorized to change %.*s: only super users may", r->session->name,
                (int)strspn(changes[i].name, name_chars), changes[i].name);
    return 0;
}

/** Sets the bit of an operation if it is allowed. */
static void
add_bit(const struct api_request *r, int32_t *bits, enum acl_operation operation,
    enum acl_resource resource, const char *name, bool by_default)
{
    if (authorize(r, operation, resource, name, by_default))
        *bits |= 1 << operation;
}

int32_t
authorized_topic_operations(const struct api_request *r, const struct topic_image *topic)
{
    static const enum acl_operation for_admins[] = {
        ACL_CREATE, ACL_DELETE, ACL_ALTER, ACL_ALTER_CONFIGS};
    struct topic_access access = request_access(r, topic);
    int32_t bits = 0;

    if (access.read)
        bits |= 1 << ACL_READ;
    if (access.via_broker)
        bits |= 1 << ACL_WRITE;

    for (size_t i = 0; i < sizeof for_admins / sizeof for_admins[0]; i++)
        add_bit(r, &bits, for_admins[i], ACL_TOPIC, topic->name, false);
    add_bit(r, &bits, ACL_DESCRIBE, ACL_TOPIC, topic->name, true);
    add_bit(r, &bits, ACL_DESCRIBE_CONFIGS, ACL_TOPIC, topic->name, true);
    return bits;
}

int32_t
authorized_cluster_operations(const struct api_request *r)
{
    static const enum acl_operation for_admins[] = {
        ACL_CREATE, ACL_ALTER, ACL_CLUSTER_ACTION, ACL_ALTER_CONFIGS};
    static const enum acl_operation for_all[] = {
        ACL_DESCRIBE, ACL_DESCRIBE_CONFIGS, ACL_IDEMPOTENT_WRITE};
    int32_t bits = 0;
    for (size_t i = 0; i < sizeof for_admins / sizeof for_admins[0]; i++)
        add_bit(r, &bits, for_admins[i], ACL_CLUSTER, ACL_CLUSTER_NAME, false);
    for (size_t i = 0; i < sizeof for_all / sizeof for_all[0]; i++)
        add_bit(r, &bits, for_all[i], ACL_CLUSTER, ACL_CLUSTER_NAME, true);
    return bits;
}

int32_t
authorized_group_operations(const struct api_request *r, const char *group)
{
    static const enum acl_operation operations[] = {
        ACL_READ, ACL_DELETE, ACL_DESCRIBE, ACL_DESCRIBE_CONFIGS};
    int32_t bits = 0;
    for (size_t i = 0; i < sizeof operations / sizeof operations[0]; i++)
        add_bit(r, &bits, operations[i], ACL_GROUP, group, true);
    add_bit(r, &bits, ACL_ALTER_CONFIGS, ACL_GROUP, group, false);
    return bits;
}

/*
 * Logs a server-side error: some responses have no message field, and the client often cannot fix
 * the problem anyway.
 */
static void
trace_server_error(const struct api_request *r)
{
    trace(TRACE_ERROR, "%s request from %s: %s", r->info->name, r->session->name, err_text());
}

void
request_log_bad_data(const struct api_request *r)
{
    trace_failure(r->session->account, "rejected %s request from %s: %s", r->info->name,
        r->session->name, err_text());
}

int16_t
request_error_code(const struct api_request *r, int rc)
{
    int code = rc < 0 ? -rc : rc;
    if (code)
        trace(TRACE_DEBUG, "%s request from %s: %s", r->info->name, r->session->name,
            bus_err_name(code));
    if (code == BUS_ERR_KAFKA_STORAGE_ERROR || code == BUS_ERR_SYSTEM || code == BUS_ERR_PERMISSION)
        trace_server_error(r);

    if (r->session->listener_kind == API_LISTENER_UNIX)
        return err_to_wire(code);

    /* Kafka clients do not know shmbus's own codes, which start at 1000. */
    switch (code) {
    case BUS_ERR_DISK_FULL:
    case BUS_ERR_SYSTEM:
    case BUS_ERR_PARTITION_OFFLINE:
        return BUS_ERR_KAFKA_STORAGE_ERROR;
    case BUS_ERR_UNSUPPORTED_CODEC:
        return BUS_ERR_UNSUPPORTED_COMPRESSION_TYPE;
    case BUS_ERR_LIMIT_REACHED:
    case BUS_ERR_NO_MEMORY:
        trace_server_error(r);
        return BUS_ERR_LEADER_NOT_AVAILABLE; /* a code that clients retry */
    default:
        return code >= 1000 ? err_to_wire(BUS_ERR_UNKNOWN_SERVER_ERROR) : err_to_wire(code);
    }
}

struct topic_image *
request_find_topic(const struct api_request *r, const char *name)
{
    return name ? image_find_topic(request_cluster(r), name) : NULL;
}

int
request_missing_topic(const struct api_request *r, const char *name)
{
    if (name && !acls_allow_describe(r, name))
        return deny_topic(r, ACL_DESCRIBE, "describe", name, NULL);
    return request_unknown_topic(r, name);
}

int
request_unknown_topic(const struct api_request *r, const char *name)
{
    if (metadata_topic_matches(name, NULL))
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "topic %s can only be read; see '" BUSCTL " cluster log'", name);
    if (name)
        missing_log_topic(r, name);
    return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
        "topic %s does not exist: run '" BUSCTL " topic list' to see the existing topics",
        name ? name : "(null)");
}

struct topic_image *
request_find_topic_by_id(const struct api_request *r, const struct uuid *id)
{
    struct topic_image *topic = image_find_topic_by_id(request_cluster(r), id);
    if (topic)
        return topic;

    missing_log_topic_id(r, id);
    err_set(BUS_ERR_UNKNOWN_TOPIC_ID,
        "unknown topic id: the topic was deleted and possibly recreated; refresh the metadata");
    return NULL;
}

int
request_copy_topic_name(struct api_request *r, const struct uuid *id, const char **name)
{
    const struct topic_image *topic = request_find_topic_by_id(r, id);
    *name = topic ? arena_string(&r->arena, topic->name, strlen(topic->name)) : "";
    return *name ? 0 : -BUS_ERR_NO_MEMORY;
}

int
request_get_log(struct api_request *r, const struct topic_image *topic, int32_t partition,
    struct cached_log **log)
{
    const struct partition_info *p = image_find_partition(topic, partition);
    if (!p)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "topic %s has no partition %d: it has %d, numbered from 0", topic->name, partition,
            topic->partition_count);
    return replication_get_leader_log(r->api->deps.replication, topic, partition, log);
}

int
request_get_readable_log(struct api_request *r, const struct topic_image *topic, int32_t partition,
    struct cached_log **log)
{
    *log = log_cache_find(r->api->deps.cache, topic->id.b, partition);
    if (!*log || !(*log)->replica || !replica_is_readable(*log))
        return request_get_log(r, topic, partition, log);

    replica_on_read(*log);
    return 0;
}

const struct node_info *
request_other_leader(
    const struct api_request *r, const struct topic_image *topic, int32_t partition, int32_t *epoch)
{
    const struct metadata_image *image = request_cluster(r);
    const struct partition_info *p = topic ? image_find_partition(topic, partition) : NULL;
    if (!p || p->leader == image->local_node)
        return NULL;
    *epoch = image_leader_epoch(image, p);
    return image_find_node(image, image_leader(image, p));
}

int
check_topic_count(const struct api_request *r, int32_t topics)
{
    size_t known = request_cluster(r)->topic_count;
    if ((size_t)topics <= TOPICS_BASE_LIMIT + 2 * known)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "the request lists %d topics, but only %zu exist: list each topic once", topics, known);
}

int
check_partition_count(const struct api_request *r, size_t partitions)
{
    size_t max = NAMES_BASE_LIMIT + 2 * (size_t)request_cluster(r)->partition_total;
    if (partitions <= max)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "the request lists %zu partitions, but only %lld exist: list each partition once",
        partitions, (long long)request_cluster(r)->partition_total);
}

int
check_leader_epoch(
    const struct api_request *r, const struct topic_image *topic, int32_t partition, int32_t epoch)
{
    const struct partition_info *p = image_find_partition(topic, partition);
    int32_t current = p ? image_leader_epoch(request_cluster(r), p) : epoch;
    if (epoch < 0 || epoch == current)
        return 0;
    return err_set(epoch < current ? BUS_ERR_FENCED_LEADER_EPOCH : BUS_ERR_UNKNOWN_LEADER_EPOCH,
        "topic %s partition %d is at leader epoch %d, but the request has epoch %d", topic->name,
        partition, current, epoch);
}

int
duplicates_init(struct duplicates *duplicates, struct arena *arena, size_t max)
{
    *duplicates = (struct duplicates){.sorted = arena_array(arena, max, sizeof(const char *))};
    return duplicates->sorted ? 0 : -BUS_ERR_NO_MEMORY;
}

void
duplicates_add(struct duplicates *duplicates, const char *name)
{
    if (name)
        duplicates->sorted[duplicates->count++] = name;
}

static int
compare_names(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

void
duplicates_sort(struct duplicates *duplicates)
{
    if (duplicates->count > 1)
        qsort(duplicates->sorted, duplicates->count, sizeof duplicates->sorted[0], compare_names);
}

bool
duplicates_contain(const struct duplicates *duplicates, const char *name)
{
    if (!name || duplicates->count < 2)
        return false;
    const char **at = bsearch(
        &name, duplicates->sorted, duplicates->count, sizeof duplicates->sorted[0], compare_names);
    if (!at)
        return false;

    bool before = at > duplicates->sorted && strcmp(at[-1], name) == 0;
    bool after = at + 1 < duplicates->sorted + duplicates->count && strcmp(at[1], name) == 0;
    return before || after;
}
