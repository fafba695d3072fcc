/* SPDX-License-Identifier: Apache-2.0
 * The health checks of the quorum and the brokers, and the readiness of this broker.
 */
#include "api/status/health_survey.h"
#include "controller/controller.h"
#include "runtime/clock_source.h"

#include <string.h>

static bool
is_reachable(const struct metadata_image *image, const struct quorum_member *member)
{
    int64_t timeout_ms = settings_int(&image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    return member->node == image->local_node ||
           (member->is_connected && member->silent_ms < timeout_ms);
}

static void
count_voters(const struct metadata_image *image, const struct quorum_status *quorum, int *voters,
    int *reachable)
{
    *voters = *reachable = 0;
    for (size_t i = 0; i < quorum->member_count; i++) {
        *voters += quorum->members[i].is_voter;
        *reachable += quorum->members[i].is_voter && is_reachable(image, &quorum->members[i]);
    }
}

/**
 * Returns true if this broker's lease has ended, or was regained only recently. The effect outlasts
 * the gap, because the coordinators must load their groups again.
 */
static bool
has_lost_lease(const struct survey *s)
{
    int64_t now_ms = clock_source_mono_ms(s->api->deps.clock);
    int64_t lease_ms = controller_lease_ms(s->api->deps.controller);
    int64_t timeout_ms = settings_int(&s->image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    int64_t regained_ms = s->quorum->lease_regained_ms;
    return (lease_ms > 0 && lease_ms <= now_ms) ||
           (regained_ms > 0 && now_ms - regained_ms < timeout_ms / 2);
}

static void
check_quorum(struct survey *s, const struct quorum_status *quorum)
{
    int voters, reachable;
    count_voters(s->image, quorum, &voters, &reachable);

    /* The usual hint suggests a recovery, for which a broker without roles has no records. */
    const struct node_info *self = image_find_node(s->image, s->image->local_node);
    struct health_problem no_quorum = health_critical(CHECK_QUORUM);
    if (self && !node_has_any_role(self))
        no_quorum.hint = "connect this host to the other brokers, or start them; it has no roles, "
                         "so they do not depend on it";

    if (voters > 0 && reachable <= voters / 2)
        survey_add_problem(s, no_quorum,
            "no quorum: this broker reaches %d of %d voters, so the metadata cannot change and "
            "replicated partitions accept no writes",
            reachable, voters);
    else if (quorum->controller < 0)
        survey_add_problem(
            s, health_critical(CHECK_QUORUM), "no controller: the voters are electing one");
    else if (controller_lease_ms(s->api->deps.controller) == 0)
        survey_add_problem(s, health_warning(CHECK_BROKER_DOWN),
            "this broker has not caught up with the metadata since it started, so the replicated "
            "partitions that it leads reject writes");
    else if (has_lost_lease(s))
        survey_add_problem(s, health_warning(CHECK_BROKER_SLOW),
            "the controller has responded too late, so the replicated partitions that this broker "
            "leads have rejected writes");
}

/** Names a broker in full, since a bare id after a plural would read as a count. */
static void
add_broker(struct subjects *subjects, const struct node_info *node)
{
    const struct node_addresses *at = &node->addresses;
    if (strchr(at->host, ':'))
        subjects_add(subjects, "broker %d ([%s]:%d)", node->id, at->host, at->port);
    else
        subjects_add(subjects, "broker %d (%s:%d)", node->id, at->host, at->port);
}

static void
check_brokers(struct survey *s, const struct quorum_status *quorum)
{
    struct subjects down = {0}, fenced = {0}, lost = {0};
    bool is_self_fenced = false;
    for (size_t i = 0; i < quorum->member_count; i++) {
        const struct node_info *node = survey_find_node(s, quorum->members[i].node);
        if (!node)
            continue;

        /* Another broker with a fault is left to check_fault(), whose finding explains why it is
         * silent or fenced. */
        bool has_own_finding =
            quorum->members[i].fault != FAULT_NONE && node->id != s->image->local_node;
        struct subjects *subjects = NULL;
        if (node->is_lost)
            subjects = &lost;
        else if (has_own_finding)
            continue;
        else if (!is_reachable(s->image, &quorum->members[i]))
            subjects = &down;
        else if (node->is_fenced)
            subjects = &fenced;

        if (subjects)
            add_broker(subjects, node);
        is_self_fenced |= node->is_fenced && node->id == s->image->local_node;
    }

    /* The absence of another broker is only a warning. If it breaks the quorum or a partition,
     * other checks report that as critical. */
    if (down.count > 0)
        survey_add_problem(s, health_warning(CHECK_BROKER_DOWN), "%s %s not respond",
            subjects_text(&down), down.count == 1 ? "does" : "do");
    survey_add_subjects(s, &fenced, "brokers that are running, but fenced",
        (is_self_fenced ? health_critical : health_warning)(CHECK_BROKER_DOWN));
    survey_add_subjects(s, &lost, "brokers that were given up", health_warning(CHECK_BROKER_LOST));
}

/**
 * Reports the brokers that have `fault`. That is critical only if this broker is one of them, and
 * the fault takes it out of all ISRs.
 */
static void
check_fault(struct survey *s, const struct quorum_status *quorum, enum broker_fault fault)
{
    static const enum health_check_id checks[FAULT_COUNT] = {
#define X(number, NAME, CHECK, ...) [number] = CHECK_##CHECK,
#include "raft/broker_fault.def"
#undef X
    };
    const struct fault_info *info = fault_info(fault);
    struct subjects faulty = {0};
    bool is_critical = false;

    for (size_t i = 0; i < quorum->member_count; i++) {
        const struct node_info *node = survey_find_node(s, quorum->members[i].node);
        if (!node || node->is_lost || quorum->members[i].fault != fault)
            continue;
        subjects_add(&faulty, "%d (%s)", node->id, node->addresses.host);
        is_critical |= node->id == s->image->local_node && info->isr_rule == FAULT_LEAVES_ALL;
    }

    /* The diagnosis allows a more precise hint, which is the one in the controller's log. */
    struct health_problem kind = (is_critical ? health_critical : health_warning)(checks[fault]);
    kind.hint = info->hint;
    health_name_moves_of_fault(s, &kind, fault);
    if (faulty.count > 0)
        survey_add_problem(s, kind, "%s %s %s",
            faulty.count == 1 ? "broker" : "each of the brokers", subjects_text(&faulty),
            info->cause);
}

static void
check_delays(struct survey *s, struct slow_node slow)
{
    const struct node_info *node = slow.delay_ms > 0 ? survey_find_node(s, slow.node) : NULL;
    if (node && node->fault == FAULT_NONE)
        survey_add_problem(s, health_warning(CHECK_BROKER_SLOW),
            "broker %d (%s) is much slower than the others, and delays commits by about %d ms",
            node->id, node->addresses.host, slow.delay_ms);
}

void
health_check_cluster(struct survey *s)
{
    check_quorum(s, s->quorum);
    for (int fault = FAULT_NONE + 1; fault < FAULT_COUNT; fault++)
        check_fault(s, s->quorum, (enum broker_fault)fault);
    check_brokers(s, s->quorum);
    check_delays(s, s->quorum->slow);
    health_check_clocks(s);
}

const char *
health_why_not_ready(struct api *api)
{
    const struct controller *controller = api->deps.controller;
    if (!controller_is_member(controller))
        return NULL;

    const struct node_info *self =
        image_find_node(&controller->image, controller->image.local_node);
    struct quorum_status quorum;
    int voters, reachable;
    controller_status(controller, &quorum);
    count_voters(&controller->image, &quorum, &voters, &reachable);

    if (controller->is_leaving)
        return "this broker is stopping";
    if (voters > 0 && reachable <= voters / 2)
        return "this broker does not reach a quorum";
    if (!self || !controller_is_registered(controller))
        return "this broker has not registered with the controller yet";
    if (self->is_fenced)
        return "this broker is fenced";

    /* Test the lease, and not whether a controller is known. The lease outlasts a quick election,
     * during which the broker goes on serving. */
    if (controller_lease_ms(controller) <= clock_source_mono_ms(api->deps.clock))
        return "this broker has no contact with a controller";
    return NULL;
}
