/* SPDX-License-Identifier: Apache-2.0
 * The metrics of the links of shmbus-forward.
 */
#include "api/status/links.h"
#include "http/metrics_page.h"

#include <inttypes.h>

void
metrics_put_link(struct http_request *r, enum metric metric, const char *group, const char *label)
{
    const struct viewer viewer = {.request = {.api = r->api, .session = r->session}};
    struct link_view link;
    if (!links_find(&viewer, group, &link) ||
        (metric == METRIC_LINK_SILENCE && link.silence_ms < 0))
        return;

    const struct link_status *s = &link.status;
    buf_printf(&r->body, "%s{group=\"%s\"", metric_defs[metric].name, label);
    if (metric == METRIC_LINK_INFO) {
        buf_printf(&r->body, ",state=\"%s\"} 1\n", link.state);
        return;
    }

    buf_printf(&r->body, "} %" PRId64 "\n",
        metric == METRIC_LINK_SILENCE        ? link.silence_ms / 1000
        : metric == METRIC_LINK_LAG          ? s->lag
        : metric == METRIC_LINK_WAITING      ? s->waiting
        : metric == METRIC_LINK_SKIPPED      ? s->skipped
        : metric == METRIC_LINK_DEAD_LETTERS ? s->dead_letters
                                             : s->looped);
}
