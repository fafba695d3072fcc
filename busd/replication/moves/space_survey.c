/* SPDX-License-Identifier: Apache-2.0
 * Both sides of a survey of the brokers' space.
 */
#include "replication/moves/space_survey.h"

#include "base/check.h"
#include "base/err.h"
#include "metadata/space_budget.h"
#include "partition/topic_stats.h"
#include "replication/component.h"
#include "storage/manager/reclaim.h"
#include "storage/shm/shm_dir.h"

#include <stdlib.h>
#include <sys/statvfs.h>

enum {
    START_WAIT_MS = 10000, /* for the surveys of others */
    REPORT_WAIT_MS = 3000,
    MEMORY_RESERVE_DIVISOR = 16, /* as for a disk */
};

/* ---- the broker that reports ----------------------------------------------------------------- */

static void
measure_space(struct log_manager *manager, struct broker_space_result *report)
{
    struct space_status disk = log_manager_disk_report(manager).space;
    report->disk_free = disk.available + disk.reserve;
    report->disk_reserve = disk.reserve;

    /* A tmpfs without a limit has no blocks. */
    struct statvfs fs;
    report->memory_free = INT64_MAX;
    if (statvfs(SHM_DIR_PARENT, &fs) == 0 && fs.f_blocks > 0) {
        report->memory_free = (int64_t)(fs.f_bavail * fs.f_frsize);
        report->memory_reserve = (int64_t)(fs.f_blocks * fs.f_frsize / MEMORY_RESERVE_DIVISOR);
    }
}

/** Adds the sizes of the local replicas of a topic. One that cannot be read is omitted. */
static void
measure_topic(
    struct log_cache *cache, const struct topic_image *topic, struct broker_space_result *report)
{
    struct partition_stats stats;
    for (int32_t i = 0; i < topic->partition_count; i++)
        if (image_has_local_replica(cache->image, &topic->partitions[i]) &&
            log_cache_stats(cache, topic, i, &stats) == 0)
            report->replicas[report->replicas_count++] = (struct broker_space_result_replica){
                .topic_id = topic->id, .partition = i, .bytes = stats.bytes};
}

void
space_survey_serve(struct peer_calls *calls, struct peer_caller caller)
{
    struct log_cache *cache = calls->replication->options.cache;
    struct broker_space_result report = {0};
    report.replicas = calloc((size_t)cache->image->partition_total + 1, sizeof *report.replicas);
    if (!report.replicas) {
        peer_call_respond(calls, caller, err_no_memory(), NULL);
        return;
    }

    const struct topic_image *topic;
    for (size_t t = 0; (topic = image_topic_at(cache->image, t)); t++)
        measure_topic(cache, topic, &report);
    measure_space(cache->manager, &report);

    peer_call_respond(calls, caller, 0, &report);
    free(report.replicas);
}

/* ---- the broker that queries ----------------------------------------------------------------- */

enum survey_state { SURVEY_QUEUED, SURVEY_QUERYING, SURVEY_DONE };

struct space_query {
    int32_t node;
    bool has_report;
    struct peer_call call; /* has the report */
};

struct space_survey {
    struct replication *owner;
    enum survey_state state;
    int64_t deadline_ms; /* of that state */
    bool is_complete;
    size_t query_count;
    struct space_query queries[CLUSTER_NODES_MAX];
    struct space_budget budget;
};

static void
start_survey(struct space_survey *survey)
{
    struct replication *r = survey->owner;
    r->is_surveying_space = true;
    survey->state = SURVEY_QUERYING;
    survey->deadline_ms = replication_now_ms(r) + REPORT_WAIT_MS;

    for (size_t i = 0; i < r->image->node_count; i++)
        survey->queries[survey->query_count++].node = r->image->nodes[i].id;
}

/** Starts, checks or repeats the call to a broker. Returns true if its report is still expected. */
static bool
advance_query(struct space_query *query, struct peer_calls *calls, struct task *task)
{
    static const struct call_request request = {.type = BROKER_CALL_SPACE};
    const struct node_info *node = image_find_node(calls->replication->image, query->node);
    if (query->has_report || !node || node->is_fenced || !node_has_any_role(node))
        return false;

    int rc = 0;
    if (!query->call.calls)
        rc = peer_call_start(calls, &query->call, query->node, &request, task);
    if (rc == 0)
        rc = peer_call_check(&query->call, query->node);
    query->has_report = rc == 0;

    /* A broker that has just started or joined may have no connection yet, so the call is repeated.
     * That is not done after an error response, which would wake the task again at once. */
    if (rc < 0 && !query->call.has_response)
        peer_call_end(&query->call);
    return !query->has_report;
}

static void
finish_survey(struct space_survey *survey)
{
    for (struct space_query *q = survey->queries; q < survey->queries + survey->query_count; q++)
        if (q->has_report)
            space_budget_add_report(&survey->budget, q->node, &q->call.response.broker_space);

    space_budget_claim_copies(&survey->budget, survey->owner->image);
    survey->state = SURVEY_DONE;
}

int
space_survey_run(struct space_survey **handle, struct peer_calls *calls, struct task *task)
{
    struct replication *r = calls->replication;
    int64_t now_ms = replication_now_ms(r);
    if (!*handle) {
        if (!(*handle = calloc(1, sizeof **handle)))
            return err_no_memory();
        (*handle)->owner = r;
        (*handle)->deadline_ms = now_ms + START_WAIT_MS;
    }

    struct space_survey *survey = *handle;
    if (survey->state == SURVEY_DONE)
        return 0;
    if (survey->state == SURVEY_QUEUED && r->is_surveying_space)
        return now_ms < survey->deadline_ms
                   ? PEER_CALL_PENDING
                   : err_set(BUS_ERR_REQUEST_TIMED_OUT,
                         "this broker is still starting other moves of replicas: try again");
    if (survey->state == SURVEY_QUEUED)
        start_survey(survey);

    survey->is_complete = true;
    for (size_t i = 0; i < survey->query_count; i++)
        if (advance_query(&survey->queries[i], calls, task))
            survey->is_complete = false;

    /* A faulty broker may never report, and that must not prevent a move away from it. */
    if (!survey->is_complete && now_ms < survey->deadline_ms)
        return PEER_CALL_PENDING;
    finish_survey(survey);
    return 0;
}

struct space_budget *
space_survey_budget(struct space_survey *survey)
{
    MUST(survey->state == SURVEY_DONE);
    return &survey->budget;
}

bool
space_survey_is_complete(const struct space_survey *survey)
{
    MUST(survey->state == SURVEY_DONE);
    return survey->is_complete;
}

void
space_survey_end(struct space_survey **handle)
{
    struct space_survey *survey = *handle;
    *handle = NULL;
    if (!survey)
        return;

    if (survey->state != SURVEY_QUEUED)
        survey->owner->is_surveying_space = false;
    for (size_t i = 0; i < survey->query_count; i++)
        peer_call_end(&survey->queries[i].call);
    free(survey);
}
