/* SPDX-License-Identifier: Apache-2.0
 * The metrics of the links of shmbus-forward.
 */
#include "api/status/links.h"
#include "http/metrics_page.h"

#include <inttypes.h>

static int64_t
link_value(const struct link_view *link, enum metric metric)
{
    switch (metric) {
    case METRIC_LINK_SILENCE:
        return link->silence_ms / 1000;
    case METRIC_LINK_LAG:
        return link->status.lag;
    case METRIC_LINK_WAITING:
        return link->status.waiting;
    case METRIC_LINK_SKIPPED:
        return link->status.skipped;
    case METRIC_LINK_DEAD_LETTERS:
        return link->status.dead_letters;
    default:
        return link->status.looped;
    }
}

void
metrics_put_link(struct http_request *r, enum metric metric, const char *group, const char *label)
{
    const struct viewer viewer = {.request = {.api = r->api, .session = r->session}};
    struct link_view link;
    if (!links_find(&viewer, group, &link) ||
        (metric == METRIC_LINK_SILENCE && link.silence_ms < 0))
        return;

    buf_printf(&r->body, "%s{group=\"%s\"", metric_defs[metric].name, label);
    if (metric == METRIC_LINK_INFO) {
        buf_printf(&r->body, ",state=\"%s\"} 1\n", link.state);
        return;
    }

    buf_printf(&r->body, "} %" PRId64 "\n", link_value(&link, metric));
}
