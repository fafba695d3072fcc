/* SPDX-License-Identifier: Apache-2.0
 * The health checks of this broker's listeners, and of the addresses of the other brokers.
 */
#include "api/status/health_survey.h"
#include "base/err.h"

void
health_check_addresses(struct survey *s)
{
    const struct api_deps *deps = &s->api->deps;
    if (s->report->is_partial || !deps->ops->check_listeners)
        return;
    /* What such a fault breaks is a critical problem of its own. */
    if (deps->ops->check_listeners(deps->context) < 0)
        survey_add_problem(s,
            health_warning("listener",
                "give the host that address; or free the port or correct the setting, and restart "
                "busd"),
            "broker %d %s", s->image->local_node, err_text());
    struct subjects brokers = {0};
    for (size_t i = 0; i < s->image->node_count; i++)
        if (deps->ops->check_address(deps->context, s->image->nodes[i].id) < 0)
            subjects_add(&brokers, "%d (%s)", s->image->nodes[i].id, err_text());
    survey_add_subjects(s, &brokers, "brokers whose address does not work",
        health_warning("broker_address",
            "repair the name service, the firewall or the network, or correct that listener; "
            "if all addresses have changed, set cluster.bootstrap.servers"));
}
