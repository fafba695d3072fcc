/* SPDX-License-Identifier: Apache-2.0
 * The health checks, and DescribeHealth. They only collect what the components already know, so a
 * problem disappears as soon as its cause does. Only past losses are remembered.
 * health.def lists the checks; see also docs/design/administration.md.
 */
#include "api/status/health.h"

#include "api/group/oldest_record.h"
#include "api/request/handlers.h"
#include "api/status/health_survey.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "partition/data_loss.h"
#include "protocol/wire.h"
#include "share/share.h"

int
health_check(
    struct api *api, struct session *session, struct arena *arena, struct health_report *report)
{
    struct quorum_status quorum;
    struct survey s = {.api = api,
        .image = &api->deps.controller->image,
        .viewer.request = {.api = api, .session = session},
        .arena = arena,
        .report = report};
    *report = (struct health_report){
        .problems = arena_array(arena, HEALTH_CHECKS, sizeof *report->problems),
        .is_partial = !viewer_may_describe(&s.viewer, ACL_CLUSTER, ACL_CLUSTER_NAME, true)};
    if (!report->problems)
        return -BUS_ERR_NO_MEMORY;

    if (!report->is_partial && controller_is_member(api->deps.controller)) {
        controller_status(api->deps.controller, &quorum);
        s.quorum = &quorum;
        health_check_cluster(&s);
    }

    /* The order matters: the check of progress uses the finding about the quorum, and that of the
     * resources uses s.blocked from the partitions. */
    health_check_addresses(&s);
    health_check_settings(&s);
    health_check_partitions(&s);
    health_check_progress(&s);
    health_check_groups(&s);
    health_check_links(&s);
    health_check_queues(&s);
    health_check_transactions(&s);
    health_check_unusable(&s);
    health_check_resources(&s);
    return s.is_out_of_memory ? -BUS_ERR_NO_MEMORY : 0;
}

const char *
health_class_name(enum health_class problem_class)
{
    static const char *const names[] = {"bus", "application", "loss"};
    return names[problem_class];
}

const char *
health_severity_name(enum health_severity severity)
{
    switch (severity) {
    case HEALTH_OK:
        return "ok";
    case HEALTH_WARNING:
        return "warning";
    default:
        return "critical";
    }
}

static int
acknowledge_losses(struct api_request *r)
{
    int rc = check_cluster_acl(r, ACL_ALTER, "acknowledge losses", false);
    if (rc < 0)
        return rc;

    /* Some losses are only recorded when a check finds them. */
    struct health_report report;
    rc = health_check(r->api, NULL, &r->arena, &report);
    if (rc < 0)
        return rc;
    health_record_group_losses(r->api);
    health_record_queue_starts(r->api);

    for (size_t i = 0; i < report.count; i++)
        if (report.problems[i].problem_class == HEALTH_LOSS)
            trace(TRACE_NOTICE, "%s has acknowledged: %s", r->session->name,
                report.problems[i].message);
    share_leaders_acknowledge_losses(&r->api->deps.shares->leaders);
    return data_loss_acknowledge(r->api->deps.cache);
}

static bool
has_hidden_topic(const struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        if (!topic_name_is_internal(topic->name) && !request_may_describe(r, topic))
            return true;
    }
    return false;
}

static int
respond_with_report(struct api_request *r)
{
    struct describe_health_response *out = r->response;
    struct health_report report;
    int rc = health_check(r->api, r->session, &r->arena, &report);
    if (rc < 0)
        return rc;

    /* An operator runs this once, so wait for the other brokers, and check again. */
    if (report.has_queries && !r->wake) {
        r->wake = respond_with_report;
        r->deadline_ms = request_now_ms(r) + OLDEST_QUERY_TIMEOUT_MS;
        request_wait(r, &r->api->leader_query_waiters);
        return HANDLED_PARKED;
    }

    out->is_partial = report.is_partial || has_hidden_topic(r);
    out->problems = wire_array(&describe_health_response_problem_schema, &r->arena, report.count);
    if (!out->problems)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < report.count; i++)
        out->problems[out->problems_count++] = (struct describe_health_response_problem){
            .severity = (int8_t)report.problems[i].severity,
            .problem_class = (int8_t)report.problems[i].problem_class,
            .is_unsafe_to_stop = report.problems[i].is_unsafe_to_stop,
            .check = report.problems[i].check,
            .message = report.problems[i].message,
            .hint = report.problems[i].hint};
    return HANDLED_DONE;
}

int
handle_describe_health(struct api_request *r)
{
    const struct describe_health_request *request = r->message;
    struct describe_health_response *out = r->response;
    int rc = request->acknowledge ? acknowledge_losses(r) : 0;
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }
    return respond_with_report(r);
}
