/* SPDX-License-Identifier: Apache-2.0
 * The log of denied requests, and the commands or definitions that it suggests.
 */
#include "api/request/denial.h"

#include "api/request/authorize.h"
#include "api/request/request.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "metadata/image.h"
#include "security/topic_access.h"
#include "text/later.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/*
 * These limits keep trace() from truncating a line. A truncated command could still be valid, but
 * grant a right on another name.
 */
enum { COMMAND_BYTES_MAX = 480, SHOWN_NAME_BYTES_MAX = 64 };

#define DEFINITIONS_DIR "/etc/shmbus/definitions.d"

static const struct {
    enum bus_err error;
    const char *option; /* of `acl add` */
} resources[] = {
    [ACL_TOPIC] = {BUS_ERR_TOPIC_AUTHORIZATION_FAILED, "-t "},
    [ACL_GROUP] = {BUS_ERR_GROUP_AUTHORIZATION_FAILED, "-g "},
    [ACL_CLUSTER] = {BUS_ERR_CLUSTER_AUTHORIZATION_FAILED, "--cluster"},
    [ACL_TRANSACTIONAL_ID] = {BUS_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "--transactional-id "},
};

static const char *
request_name(const struct api_request *r)
{
    return r->info ? r->info->name : "HTTP";
}

static const char *
user_of(const struct api_request *r)
{
    const char *account = r->session->account; /* empty for HTTP */
    return *account ? account : authorize_principal(r->api, r->session);
}

/* ---- the command ----------------------------------------------------------------------------- */

/**
 * Appends `text` as one word for a shell, in printable ASCII. Each byte is escaped by itself:
 * within quotes, a name could look like the end of the line and a command of the client's choice.
 * Stops with "..." once `max` bytes are appended.
 */
static void
put_word(struct buf *out, const char *text, size_t max)
{
    size_t end = out->length + max;
    for (; *text && out->length < end && !buf_failed(out); text++) {
        unsigned char c = (unsigned char)*text;
        if (c < ' ' || c > '~')
            buf_printf(out, "$'\\x%02x'", c);
        else
            buf_printf(out, "%s%c", isalnum(c) || strchr("+,-./:=@_", c) ? "" : "\\", c);
    }
    if (*text)
        buf_printf(out, "...");
}

/** Appends an operation as busctl spells it: "alter-configs" for AlterConfigs. */
static void
put_operation(struct buf *out, enum acl_operation operation)
{
    const unsigned char *name = (const unsigned char *)acl_operation_name(operation);
    for (size_t i = 0; name[i]; i++)
        buf_printf(out, "%s%c", i > 0 && isupper(name[i]) ? "-" : "", tolower(name[i]));
}

/** Builds the command that allows exactly this action. Returns false if there is none. */
static bool
make_command(struct buf *out, const struct acl_action *action)
{
    /* busctl would read a wildcard as a pattern, and so grant more than this action. */
    size_t n = strlen(action->name);
    if (n == 0 || action->name[n - 1] == '*' ||
        strcmp(action->principal, ACL_WILDCARD_PRINCIPAL) == 0)
        return false;

    buf_printf(out, BUSCTL " acl add ");
    put_word(out, action->principal, COMMAND_BYTES_MAX);
    buf_printf(out, " %s", resources[action->resource].option);
    if (action->resource != ACL_CLUSTER)
        put_word(out, action->name, COMMAND_BYTES_MAX);
    buf_printf(out, " -o ");
    put_operation(out, action->operation);
    return !buf_failed(out) && out->length <= COMMAND_BYTES_MAX;
}

/* ---- the hint -------------------------------------------------------------------------------- */

/** Returns true if a local user requests something that the definitions normally provide. */
static bool
concerns_definitions(const struct api_request *r, const struct acl_action *action)
{
    if (r->session->listener_kind != API_LISTENER_UNIX)
        return false;

    if (action->resource == ACL_GROUP)
        return action->operation == ACL_READ || action->operation == ACL_DESCRIBE;
    return action->resource == ACL_TOPIC && action->operation == ACL_CREATE;
}

/** Returns true if no ACL has caused the denial, and the client needs none to be admitted. */
static bool
needs_only_role(const struct api_request *r, const struct acl_action *action)
{
    return authorize_query(r->api, r->session, action->operation, action->resource, action->name) ==
           ACL_NO_MATCH;
}

/*
 * An ACL for a local user would bypass the roles, and would be missing from the files that state
 * the rights of the host. So the log suggests a definition where one can help.
 */
static void
put_definition_hint(struct buf *out, const struct acl_action *action)
{
    if (action->resource == ACL_TOPIC)
        buf_printf(out, "; define this topic, table, queue or service, with a role for the user,");
    else
        buf_printf(out, "; give the user a role on each topic, table, queue or service that it "
                        "needs for this group,");
    buf_printf(out, " in " DEFINITIONS_DIR ", and run '" BUSCTL " apply'; see "
                    "shmbus-definitions(5)");
}

static void
put_hint(struct buf *out, const struct api_request *r, const struct acl_action *action)
{
    const struct acl_set *acls = &request_cluster(r)->acls;
    bool has_no_acl = acl_authorize(acls, action) == ACL_NO_MATCH;
    struct buf command = {0};

    if (acl_has_deny(acls, action)) {
        buf_printf(out, "; a deny ACL applies: see '" BUSCTL " acl list --deny'");
    } else if (concerns_definitions(r, action) && needs_only_role(r, action)) {
        put_definition_hint(out, action);
    } else if (!make_command(&command, action)) {
        buf_printf(out, "; no command is given for a name that is empty, very long or a wildcard");
    } else {
        if (action->operation == ACL_IDEMPOTENT_WRITE)
            buf_printf(out, "; Write on any topic would also do");

        /* If the ACLs of a group come from a definition, `apply` would remove another one. */
        if (action->resource == ACL_GROUP && !has_no_acl && concerns_definitions(r, action))
            buf_printf(out, "; if " DEFINITIONS_DIR " reserves the group, add the user there; "
                            "otherwise, run: ");
        else
            buf_printf(out, "; to allow the request, run: ");
        buf_put(out, command.data, command.length);
        /* The first ACL of a resource would take the default rights from all other clients. */
        if (has_no_acl && !authorize_is_strict(r->api))
            buf_printf(out, " --keep-defaults");
    }
    buf_fini(&command);
}

static void
log_action(const struct api_request *r, const struct acl_action *action)
{
    struct buf line = {0};
    put_word(&line, action->principal, SHOWN_NAME_BYTES_MAX);
    buf_printf(&line, " is not authorized for %s on %s ", acl_operation_name(action->operation),
        acl_resource_name(action->resource));
    put_word(&line, action->name, SHOWN_NAME_BYTES_MAX);
    put_hint(&line, r, action);

    if (!buf_failed(&line))
        trace_failure(user_of(r), "denied %s request from %.80s: %.*s", request_name(r),
            r->session->name, (int)line.length, (const char *)line.data);
    buf_fini(&line);
}

/* ---- denials --------------------------------------------------------------------------------- */

/**
 * Returns true if a client that may send jobs to a queue describes its group, and no ACL decides
 * that. A sender does so whenever it declares the queue, and expects the denial.
 */
static bool
is_declaration_of_sender(const struct api_request *r, const struct acl_action *action)
{
    if (action->resource != ACL_GROUP || action->operation != ACL_DESCRIBE)
        return false;

    const struct topic_image *jobs = image_find_topic(request_cluster(r), action->name);
    return jobs && settings_list_has(&jobs->settings, TOPIC_RETENTION_QUEUES, action->name) &&
           authorize_topic(r->api, r->session, jobs).via_broker &&
           authorize_query(r->api, r->session, ACL_DESCRIBE, ACL_GROUP, action->name) ==
               ACL_NO_MATCH;
}

/**
 * Returns true if a local client requests settings that libbus can do without, and no deny ACL
 * applies. A producer does so for the limits of its topic, and a user of a queue for those of the
 * queue's group. A table or a lock needs the settings of its compacted topic.
 */
static bool
is_optional_settings_query(const struct api_request *r, const struct acl_action *action)
{
    const struct metadata_image *image = request_cluster(r);
    const struct topic_image *topic = image_find_topic(image, action->name);
    if (action->operation != ACL_DESCRIBE_CONFIGS || action->resource == ACL_CLUSTER || !topic)
        return false;
    if (r->session->listener_kind != API_LISTENER_UNIX || acl_has_deny(&image->acls, action))
        return false;

    struct topic_access access = authorize_topic(r->api, r->session, topic);
    if (action->resource == ACL_TOPIC)
        return access.via_broker &&
               !settings_list_has(&topic->settings, TOPIC_CLEANUP_POLICY, "compact");
    return (access.read || access.via_broker) &&
           settings_list_has(&topic->settings, TOPIC_RETENTION_QUEUES, action->name);
}

int
deny_operation(const struct api_request *r, enum acl_operation operation,
    enum acl_resource resource, const char *name, const char *format, ...)
{
    char message[ERR_TEXT_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(message, sizeof message, format, arguments);
    va_end(arguments);

    /* The log suggests an ACL, and only those of its parent apply to a later topic. */
    char parent[LATER_TOPIC_BYTES];
    if (resource == ACL_TOPIC && later_parent_name(name, parent))
        name = parent;

    struct acl_action action = authorize_action(r->api, r->session, operation, resource, name);
    if (is_declaration_of_sender(r, &action))
        trace(TRACE_DEBUG, "group %s is hidden from %.80s, which may only send its jobs", name,
            r->session->name);
    else if (is_optional_settings_query(r, &action))
        trace(TRACE_DEBUG, "the settings of %s are hidden from %.80s", name, r->session->name);
    else
        log_action(r, &action);
    return err_set(resources[resource].error, "%s", message);
}

int
deny_request(const struct api_request *r, enum bus_err code, const char *format, ...)
{
    char message[ERR_TEXT_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(message, sizeof message, format, arguments);
    va_end(arguments);

    /* Most messages begin with the session's name, which the line should not have twice. */
    const char *client = r->session->name;
    bool is_named = strncmp(message, client, strlen(client)) == 0;
    const char *reason = is_named ? message + strlen(client) : message;
    trace_failure(user_of(r), "denied %s request from %s: %s%s; no ACL can allow that",
        request_name(r), client, is_named ? "the client" : "", reason);
    return err_set(code, "%s", message);
}

int
deny_listed_offsets(const struct api_request *r, const char *topic)
{
    trace(TRACE_DEBUG, "the offsets of %s are hidden from %.80s", topic, r->session->name);
    return err_set(resources[ACL_TOPIC].error, "not authorized to read topic %s", topic);
}
