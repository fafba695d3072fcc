/* SPDX-License-Identifier: Apache-2.0
 * Parsing of the request line, the query and the header fields, in place.
 */
#include "http/head.h"

#include "base/check.h"
#include "base/err.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

static int
reject(enum http_status status, const char *why)
{
    err_set(BUS_ERR_INVALID_REQUEST, "%s", why);
    return (int)status;
}

/** Returns true for a method or a field name (RFC 9110, section 5.6.2). */
static bool
is_token(const char *text)
{
    for (const char *at = text; *at; at++)
        if (!isalnum((unsigned char)*at) && !strchr("!#$%&'*+-.^_`|~", *at))
            return false;
    return text[0] != '\0';
}

/** Decodes %XX in place. Returns false for an incomplete escape or a NUL. */
static bool
decode(char *text, bool is_query)
{
    char *to = text;
    for (const char *at = text; *at; at++) {
        if (*at != '%') {
            *to++ = is_query && *at == '+' ? ' ' : *at;
            continue;
        }

        if (!isxdigit((unsigned char)at[1]) || !isxdigit((unsigned char)at[2]))
            return false;
        char digits[] = {at[1], at[2], '\0'};
        if ((*to++ = (char)strtol(digits, NULL, 16)) == '\0')
            return false;
        at += 2;
    }
    *to = '\0';
    return true;
}

static int
parse_target(char *target, struct http_head *head)
{
    static const char bad_escape[] = "the URL contains an invalid escape: write % as %25";
    char *path = strsep(&target, "?");
    if (path[0] != '/')
        return reject(HTTP_BAD_REQUEST, "the path must start with a slash; busd is not a proxy");
    if (!decode(path, false))
        return reject(HTTP_BAD_REQUEST, bad_escape);
    head->path = path;

    for (char *value; (value = strsep(&target, "&"));) {
        if (value[0] == '\0')
            continue;
        if (head->parameter_count == HTTP_PARAMETERS_MAX)
            return reject(HTTP_URI_TOO_LONG, "the URL has too many query parameters");

        char *name = strsep(&value, "=");
        if (!decode(name, true) || (value && !decode(value, true)))
            return reject(HTTP_BAD_REQUEST, bad_escape);
        head->parameters[head->parameter_count++] =
            (struct http_parameter){name, value ? value : ""};
    }
    return HTTP_OK;
}

static int
parse_request_line(char *line, struct http_head *head)
{
    char *method = strsep(&line, " "), *target = strsep(&line, " "), *version = line;
    if (!version || !is_token(method) || strncmp(version, "HTTP/", 5) != 0)
        return reject(HTTP_BAD_REQUEST, "malformed request line: expected \"GET /PATH HTTP/1.1\"");

    head->omits_body = strcmp(method, "HEAD") == 0;
    head->keeps_alive = strcmp(version, "HTTP/1.1") == 0;
    if (!head->keeps_alive && strcmp(version, "HTTP/1.0") != 0)
        return reject(HTTP_VERSION_NOT_SUPPORTED, "unsupported version: use HTTP/1.1");
    if (!head->omits_body && strcmp(method, "GET") != 0)
        return reject(HTTP_METHOD_NOT_ALLOWED, "this server is read-only: use GET or HEAD");

    return parse_target(target, head);
}

static char *
trim(char *text)
{
    text += strspn(text, " \t");
    for (size_t n = strlen(text); n > 0 && (text[n - 1] == ' ' || text[n - 1] == '\t'); n--)
        text[n - 1] = '\0';
    return text;
}

static int
parse_field(char *line, struct http_head *head)
{
    char *name = strsep(&line, ":");
    if (!line || !is_token(name))
        return reject(HTTP_BAD_REQUEST, "malformed header: expected \"Name: value\"");

    /* No body is ever read, so one would be taken for the next request. */
    const char *value = trim(line);
    if (strcasecmp(name, "Transfer-Encoding") == 0 ||
        (strcasecmp(name, "Content-Length") == 0 && strcmp(value, "0") != 0))
        return reject(HTTP_CONTENT_TOO_LARGE, "this server is read-only: send no request body");
    if (strcasecmp(name, "Connection") == 0 && strcasestr(value, "close"))
        head->keeps_alive = false;

    if (strcasecmp(name, "X-Requested-With") == 0)
        head->is_from_console = strcmp(value, "shmbus-console") == 0;

    const char **kept = NULL;
    if (strcasecmp(name, "Host") == 0)
        kept = &head->host;
    else if (strcasecmp(name, "Authorization") == 0)
        kept = &head->authorization;

    /* Both fields decide about access, so two values would be ambiguous. */
    if (kept && *kept)
        return reject(HTTP_BAD_REQUEST, "the header Host or Authorization is repeated");
    if (kept)
        *kept = value;
    return HTTP_OK;
}

/**
 * Finds the empty line that ends the head. Rejects a control character at once, because a client of
 * another protocol may never send that line. A line may end with LF alone (RFC 9112, section 2.2).
 */
static int
find_end(const char *bytes, size_t n, size_t *end)
{
    size_t line = 0;
    for (size_t i = 0; i < n; i++) {
        unsigned char c = (unsigned char)bytes[i];
        if (c == '\n' && (i == line || (i == line + 1 && bytes[line] == '\r'))) {
            *end = i + 1;
            return HTTP_OK;
        }

        /* A CR must be followed by an LF, which may not have arrived yet. */
        if (c == '\n')
            line = i + 1;
        else if (c == '\r' ? i + 1 < n && bytes[i + 1] != '\n' : iscntrl(c) && c != '\t')
            return reject(
                HTTP_BAD_REQUEST, "the request is not HTTP: it contains a control character");
    }

    /* The head is incomplete. If it has filled the buffer without any end of line, the request line
     * itself is too long. */
    if (n < HTTP_HEAD_BYTES_MAX)
        return HTTP_PENDING;
    return line == 0 ? reject(HTTP_URI_TOO_LONG, "the URL is longer than 16 KiB")
                     : reject(HTTP_HEADERS_TOO_LARGE, "the headers are longer than 16 KiB");
}

/** Terminates the line at `*at`, returns it, and advances to the next. */
static char *
take_line(char **at)
{
    char *line = strsep(at, "\n");
    MUST(line);
    line[strcspn(line, "\r")] = '\0';
    return line;
}

int
http_head_parse(char *bytes, size_t n, struct http_head *head)
{
    MUST(n <= HTTP_HEAD_BYTES_MAX);
    *head = (struct http_head){0};
    int status = find_end(bytes, n, &head->bytes);
    if (status != HTTP_OK)
        return status;

    bytes[head->bytes - 1] = '\0';
    status = parse_request_line(take_line(&bytes), head);

    /* Until the fields are parsed, keeps_alive means that the version is HTTP/1.1. */
    bool needs_host = head->keeps_alive;
    for (char *line; status == HTTP_OK && (line = take_line(&bytes))[0];)
        status = parse_field(line, head);
    if (status == HTTP_OK && needs_host && !head->host)
        return reject(HTTP_BAD_REQUEST, "HTTP/1.1 requires the header Host");
    return status;
}
