/* SPDX-License-Identifier: Apache-2.0
 * The health checks of this broker's listeners, and of the addresses of the other brokers.
 */
#include "api/status/health_survey.h"
#include "base/err.h"

enum { MISSING_LISTENER_MS = 60000 }; /* a client that still waits asks again far sooner */

static void
check_missing_listener(struct survey *s)
{
    const struct missing_listener *missing = &s->api->missing_listener;
    const struct node_info *node = survey_find_node(s, missing->node);
    int64_t age_ms = request_now_ms(&s->viewer.request) - missing->time_ms;
    if (missing->used[0] && node && age_ms < MISSING_LISTENER_MS)
        survey_add_problem(s, health_warning(CHECK_LISTENER),
            "in the last minute, a Kafka client of %s needed broker %d (%s), which had no "
            "listener that this client can reach",
            missing->used, node->id, node->addresses.host);
}

static void
check_identity(struct survey *s)
{
    const struct api_deps *deps = &s->api->deps;
    if (deps->ops->check_certificate && deps->ops->check_certificate(deps->context) < 0)
        survey_add_problem(
            s, health_warning(CHECK_CERTIFICATE), "the TLS certificate %s", err_text());

    /* The first broker of a cluster has no token, so with an empty disk it starts a new bus while
     * the others keep dialing it. Only a broker that is alone reports this: one that has peers is
     * dialed by mistake whenever they search for a missing broker. */
    bool is_alone = s->image->node_count <= 1;
    if (is_alone && deps->ops->is_dialed_as_other && deps->ops->is_dialed_as_other(deps->context))
        survey_add_problem(s, health_warning(CHECK_BROKER_REINSTALLED),
            "this broker is a bus of its own, but a cluster expects one of its members at this "
            "address");
}

void
health_check_addresses(struct survey *s)
{
    const struct api_deps *deps = &s->api->deps;
    if (s->report->is_partial || !deps->ops->check_listeners)
        return;

    /* A failed listener is only a warning. If it breaks the quorum or a partition, other checks
     * report that as critical. */
    if (deps->ops->check_listeners(deps->context) < 0)
        survey_add_problem(
            s, health_warning(CHECK_LISTENER), "broker %d %s", s->image->local_node, err_text());
    check_missing_listener(s);
    check_identity(s);

    struct subjects brokers = {0};
    for (size_t i = 0; i < s->image->node_count; i++)
        if (survey_find_node(s, s->image->nodes[i].id) &&
            deps->ops->check_address(deps->context, s->image->nodes[i].id) < 0)
            subjects_add(&brokers, "%d (%s)", s->image->nodes[i].id, err_text());
    survey_add_subjects(
        s, &brokers, "brokers whose address does not work", health_warning(CHECK_BROKER_ADDRESS));
}
