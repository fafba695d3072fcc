/* SPDX-License-Identifier: Apache-2.0
 * Helpers for the handlers of HTTP requests.
 */
#include "http/request.h"

#include "api/group/group_authorize.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/request.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/utf8.h"
#include "controller/controller.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

const char *
http_parameter(const struct http_request *r, const char *name)
{
    for (int i = 0; i < r->parameter_count; i++)
        if (strcmp(r->parameters[i].name, name) == 0)
            return r->parameters[i].value;
    return NULL;
}

int
http_parameter_int(
    const struct http_request *r, const char *name, int64_t min, int64_t max, int64_t *value)
{
    const char *text = http_parameter(r, name);
    if (!text)
        return 0;

    char *end;
    errno = 0;
    int64_t number = strtoll(text, &end, 10);
    if (errno != 0 || end == text || *end != '\0' || number < min || number > max)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s=%.40s: expected an integer from %" PRId64 " to %" PRId64, name, text, min, max);
    *value = number;
    return 0;
}

int
http_fail(struct http_request *r, enum http_status status, const char *format, ...)
{
    char line[ERR_TEXT_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);

    /* The line may quote the request, and may be shown on a terminal. */
    line[utf8_replace_controls(line, strlen(line), '?')] = '\0';

    r->content_type = HTTP_TEXT;
    buf_clear(&r->body);
    buf_printf(&r->body, "%s\n", line);
    return (int)status;
}

bool
http_yields(struct http_request *r)
{
    if (clock_mono_ns() < r->step_end_ns)
        return false;
    task_wake(&r->task);
    return true;
}

const struct metadata_image *
http_cluster(const struct http_request *r)
{
    return &r->api->deps.controller->image;
}

bool
http_may_describe(const struct http_request *r, enum acl_resource resource, const char *name)
{
    const struct api_request checked = {.api = r->api, .session = r->session};
    if (!r->is_admitted)
        return false;
    if (resource == ACL_GROUP)
        return coordinator_allows(&checked, name, ACL_DESCRIBE);

    const struct topic_image *topic =
        resource == ACL_TOPIC ? request_find_topic(&checked, name) : NULL;
    return topic ? request_may_describe(&checked, topic)
                 : authorize(&checked, ACL_DESCRIBE, resource, name, true);
}

bool
http_may_see_commits(const struct http_request *r, const char *topic)
{
    const struct api_request checked = {.api = r->api, .session = r->session};
    return r->is_admitted && coordinator_may_read(&checked, topic);
}

bool
http_may_read(const struct http_request *r, const struct topic_image *topic)
{
    return r->is_admitted && !r->only_describes && authorize_topic(r->api, r->session, topic).read;
}
