/* SPDX-License-Identifier: Apache-2.0
 * /healthz, /readyz and /livez.
 */
#include "http/health.h"

#include "api/status/health.h"
#include "protocol/arena.h"

enum { ARENA_BYTES = 1 << 20 };

int
http_healthz(struct http_request *r)
{
    /* The status comes from all problems, or a probe without rights would always succeed. A second
     * run finds those whose details this client may see. */
    struct health_report all, visible = {0};
    struct arena arena;
    arena_init(&arena, ARENA_BYTES);
    int rc = health_check(r->api, NULL, &arena, &all);
    if (rc == 0 && all.count > 0 && r->is_admitted)
        rc = health_check(r->api, r->session, &arena, &visible);

    if (rc == 0)
        buf_printf(&r->body, "%s\n", health_severity_name(all.severity));

    for (size_t i = 0; rc == 0 && i < all.count; i++) {
        const struct health_problem *problem = &all.problems[i];
        const struct health_problem *details = health_find_problem(&visible, problem->check);
        buf_printf(&r->body, "%s %s", health_severity_name(problem->severity), problem->check);
        if (details)
            buf_printf(&r->body, ": %s\n  hint: %s", details->message, details->hint);
        buf_printf(&r->body, "\n");
    }

    arena_fini(&arena);
    if (rc < 0)
        return http_fail(r, HTTP_INTERNAL_ERROR, "cannot run the health checks: out of memory");
    return all.severity == HEALTH_CRITICAL ? HTTP_UNAVAILABLE : HTTP_OK;
}

int
http_readyz(struct http_request *r)
{
    const char *reason = health_why_not_ready(r->api);
    if (reason)
        return http_fail(r, HTTP_UNAVAILABLE, "not ready: %s", reason);
    buf_printf(&r->body, "ready\n");
    return HTTP_OK;
}

int
http_livez(struct http_request *r)
{
    buf_printf(&r->body, "alive\n");
    return HTTP_OK;
}
