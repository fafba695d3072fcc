/* SPDX-License-Identifier: Apache-2.0
 * The log of denied requests, and the commands that it suggests.
 */
#include "api/request/denial.h"

#include "api/request/authorize.h"
#include "api/request/request.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/programs.h"
#include "base/trace.h"
#include "metadata/image.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* With these, trace() never truncates a line, which could leave another valid command. */
enum { COMMAND_BYTES_MAX = 480, SHOWN_NAME_BYTES_MAX = 64 };

static const struct {
    enum bus_err error;
    const char *option; /* of `acl add` */
} resources[] = {
    [ACL_TOPIC] = {BUS_ERR_TOPIC_AUTHORIZATION_FAILED, "-t "},
    [ACL_GROUP] = {BUS_ERR_GROUP_AUTHORIZATION_FAILED, "-g "},
    [ACL_CLUSTER] = {BUS_ERR_CLUSTER_AUTHORIZATION_FAILED, "--cluster"},
    [ACL_TRANSACTIONAL_ID] = {BUS_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "--transactional-id "},
};

/* ---- the rate -------------------------------------------------------------------------------- */

static uint32_t
hash_text(const char *text)
{
    return (uint32_t)hash_bytes(text, strnlen(text, COMMAND_BYTES_MAX));
}

static const char *
request_name(const struct api_request *r)
{
    return r->info ? r->info->name : "HTTP";
}

/** Returns true if the denial with this hash is to be logged now, and then records it as logged. */
static bool
should_log(const struct api_request *r, uint32_t cause)
{
    struct denial_log *log = &r->api->denials;
    const char *account = r->session->account; /* empty for HTTP */
    struct denial_hashes line = {
        .user = hash_text(*account ? account : authorize_principal(r->api, r->session)),
        .cause = cause + hash_text(request_name(r))};
    int64_t now_ms = request_now_ms(r);
    if (now_ms >= log->window_end_ms) {
        log->window_end_ms = now_ms + DENIAL_WINDOW_MS;
        log->count = 0;
    }
    if (log->count == DENIAL_LINES_MAX)
        return false;
    int user_lines = 0;
    for (int i = 0; i < log->count; i++) {
        if (log->lines[i].user != line.user)
            continue;
        if (log->lines[i].cause == line.cause || ++user_lines == DENIAL_USER_LINES_MAX)
            return false;
    }
    log->lines[log->count++] = line;
    bool is_full = log->count == DENIAL_LINES_MAX;
    if (!is_full && user_lines + 1 < DENIAL_USER_LINES_MAX)
        return true;
    trace(TRACE_NOTICE,
        "too many unauthorized requests, the last from %s: logging no more of %s for up to a "
        "minute",
        r->session->name, is_full ? "any user" : "that user");
    return false;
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

static void
put_hint(struct buf *out, const struct api_request *r, const struct acl_action *action)
{
    const struct acl_set *acls = &request_cluster(r)->acls;
    struct buf command = {0};
    if (acl_has_deny(acls, action)) {
        buf_printf(out, "; a deny ACL applies: see '" BUSCTL " acl list --deny'");
    } else if (!make_command(&command, action)) {
        buf_printf(out, "; no command is given for a name that is empty, very long or a wildcard");
    } else {
        if (action->operation == ACL_IDEMPOTENT_WRITE)
            buf_printf(out, "; Write on any topic would also do");
        if (acl_authorize(acls, action) == ACL_NO_MATCH && !authorize_is_strict(r->api))
            buf_printf(out, "; the first ACL on this %s closes it to other users",
                acl_resource_name(action->resource));
        buf_printf(out, "; to allow the request, run: ");
        buf_put(out, command.data, command.length);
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
        trace(TRACE_NOTICE, "denied %s request from %.80s: %.*s", request_name(r), r->session->name,
            (int)line.length, (const char *)line.data);
    buf_fini(&line);
}

/* ---- denials --------------------------------------------------------------------------------- */

int
deny_operation(const struct api_request *r, enum acl_operation operation,
    enum acl_resource resource, const char *name, const char *format, ...)
{
    char message[ERR_TEXT_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(message, sizeof message, format, arguments);
    va_end(arguments);
    struct acl_action action = authorize_action(r->api, r->session, operation, resource, name);
    if (should_log(r, hash_text(name) ^ ((uint32_t)resource << 8 | (uint32_t)operation)))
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
    /* Most messages begin with the session's name, which differs for each connection. */
    const char *client = r->session->name;
    bool is_named = strncmp(message, client, strlen(client)) == 0;
    const char *reason = is_named ? message + strlen(client) : message;
    if (should_log(r, hash_text(reason)))
        trace(TRACE_NOTICE, "denied %s request from %s: %s%s; no ACL can allow that",
            request_name(r), client, is_named ? "the client" : "", reason);
    return err_set(code, "%s", message);
}
