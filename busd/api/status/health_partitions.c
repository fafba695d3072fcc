/* SPDX-License-Identifier: Apache-2.0
 * The health checks of the partitions: their metadata, and their logs on this broker.
 */
#include "api/status/health_survey.h"
#include "base/err.h"
#include "metadata/comparison.h"
#include "partition/data_loss.h"
#include "partition/log_cache.h"
#include "partition/loss_marks.h"
#include "partition/topic_stats.h"
#include "replication/replica.h"
#include "shm/segment.h"
#include "storage/log/transactions.h"
#include "storage/manager/manager.h"

#include <inttypes.h>
#include <stdio.h>

/** Each partition is in at most one list of each line. */
struct findings {
    struct subjects offline, below_min_isr, under_replicated;
    struct subjects undecided;
    struct subjects unresolved;
    struct subjects quarantined;
    struct subjects failed, unmapped, corrupt, missing, unmaintained, uncompacted;
    bool awaits_repair; /* another broker may have the only intact copy of a corrupt range */
};

static void
survey_corruption(struct survey *s, struct findings *found, const struct topic_image *topic,
    const struct cached_log *log, const struct log_faults *faults)
{
    struct replica_corruption corruption = {
        .offset = faults->lost_offset, .end_offset = faults->lost_end_offset, .source_node = -1};
    char source[48] = "no replica has them";
    if (corruption.end_offset == 0 && !replica_get_corruption(log, &corruption))
        return;

    found->awaits_repair |= corruption.source_node >= 0;
    if (corruption.source_node >= 0)
        snprintf(source, sizeof source, "waiting for broker %d", corruption.source_node);
    subjects_add(&found->corrupt, "%s-%d on broker %d (offsets %" PRId64 " to %" PRId64 "; %s)",
        topic->name, log->partition, s->image->local_node, corruption.offset,
        corruption.end_offset - 1, source);
}

static void
survey_losses(struct survey *s, struct findings *found, const struct topic_image *topic,
    const struct cached_log *log, const struct log_faults *faults)
{
    struct loss_key key = {LOSS_MARK_MISSING, &topic->id, log->partition, ""};
    int64_t missing_mark = faults->missing_end_offset ^ ((int64_t)faults->missing_ranges << 32);
    if (faults->missing_ranges > 0 && loss_marks_observe(log->cache, key, missing_mark))
        subjects_add(&found->missing, "%s-%d on broker %d (offsets %" PRId64 " to %" PRId64 "%s)",
            topic->name, log->partition, s->image->local_node, faults->missing_offset,
            faults->missing_end_offset - 1, faults->missing_ranges > 1 ? ", and earlier ones" : "");

    key.kind = LOSS_MARK_QUARANTINED;
    if (faults->quarantined_ms != 0 && loss_marks_observe(log->cache, key, faults->quarantined_ms))
        subjects_add(&found->quarantined, "%s-%d on broker %d", topic->name, log->partition,
            s->image->local_node);
}

static void
survey_log(struct survey *s, struct findings *found, const struct topic_image *topic,
    const struct cached_log *log)
{
    struct log_faults faults;
    log_faults(log->log, &faults);
    survey_losses(s, found, topic, log, &faults);

    bool in_memory = settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY;
    struct subjects *subjects = NULL;
    if (faults.is_offline)
        subjects = &found->failed;
    else if (faults.cannot_map)
        subjects = &found->unmapped;
    else if (faults.lacks_space)
        subjects = &s->blocked[in_memory];
    else if (faults.maintenance_fails)
        subjects = &found->unmaintained;
    else if (faults.compaction_fails)
        subjects = &found->uncompacted;
    if (subjects)
        subjects_add(subjects, "%s-%d", topic->name, log->partition);
    survey_corruption(s, found, topic, log, &faults);

    struct unresolved_txn txn;
    if (!log_find_unresolved_txn(log->log, &txn))
        return;
    if (replica_check_leader(log) == 0)
        subjects_add(&found->unresolved, "%s:%d --offset %" PRId64 " (producer %" PRId64 ")",
            topic->name, log->partition, txn.first_offset, txn.producer_id);
    else
        subjects_add(&found->unresolved, "%s-%d on broker %d, which waits for the leader's answer",
            topic->name, log->partition, s->image->local_node);
}

/** Adds a partition of which some replicas have reported their logs, but not enough. */
static void
add_undecided(
    struct survey *s, struct findings *found, const struct topic_image *topic, int32_t index)
{
    const struct partition_info *p = &topic->partitions[index];
    const struct node_info *awaited = image_find_node(s->image, comparison_awaited_node(p));
    char cause[64] = "";
    for (int32_t i = 0; i < p->replica_count; i++)
        if (comparison_is_incomplete(p, p->replicas[i]))
            snprintf(cause, sizeof cause, " because broker %d has lost records", p->replicas[i]);

    subjects_add(&found->undecided, "%.100s-%d waits for broker %d (%.100s)%s", topic->name, index,
        awaited->id, awaited->addresses.host, cause);
}

static void
survey_topic(struct survey *s, struct findings *found, const struct topic_image *topic)
{
    for (int32_t i = 0; i < topic->partition_count; i++) {
        const struct partition_info *partition = &topic->partitions[i];

        /* Replicas that a reassignment is still adding are not expected to be in sync. A partition
         * is listed only under the worst of these three states. */
        int32_t expected = partition->replica_count - partition->adding_count;
        struct subjects *subjects = NULL;
        if (image_leader(s->image, partition) < 0)
            subjects = &found->offline;
        else if (!image_has_min_isr(topic, partition))
            subjects = &found->below_min_isr;
        else if (partition->isr_count < expected)
            subjects = &found->under_replicated;
        if (subjects)
            subjects_add(subjects, "%s-%d", topic->name, i);

        if (s->quorum && partition->leader < 0 && partition->comparison.reported)
            add_undecided(s, found, topic, i);

        const struct cached_log *log = log_cache_find_for_health(s->api->deps.cache, topic, i);
        if (log)
            survey_log(s, found, topic, log);
    }
}

static void
survey_topics(struct survey *s, struct findings *found, bool internal)
{
    for (size_t i = 0; i < s->image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(s->image, i);
        if (topic_name_is_internal(topic->name) == internal && viewer_sees_topic(&s->viewer, topic))
            survey_topic(s, found, topic);
    }
}

/** The context of add_loss(). */
struct loss_survey {
    struct survey *survey;
    struct subjects found;
};

static void
add_loss(void *context, const struct topic_image *topic, int32_t partition, const char *cause)
{
    struct loss_survey *losses = context;
    if (viewer_sees_topic(&losses->survey->viewer, topic))
        subjects_add(&losses->found, "%s-%d (%s)", topic->name, partition, cause);
}

static void
check_data_loss(struct survey *s)
{
    struct loss_survey losses = {.survey = s};
    if (data_loss_each(s->api->deps.cache, add_loss, &losses) < 0 && !s->report->is_partial)
        subjects_add(&losses.found, "unknown (%s)", err_text());
    survey_add_subjects(s, &losses.found,
        "partitions that may have lost or repeated data within the last day",
        health_warning(CHECK_DATA_LOSS));
}

static void
report_small_isrs(struct survey *s, struct findings *found)
{
    struct health_problem critical = health_critical(CHECK_UNDER_REPLICATED);
    struct health_problem warning = health_warning(CHECK_UNDER_REPLICATED);

    /* A broker that a move has filled drops out of the ISRs of other partitions too. */
    health_name_moves_of_fault(s, &critical, FAULT_DISK_FULL);
    health_name_moves_of_fault(s, &critical, FAULT_SHM_FULL);
    warning.hint = critical.hint;

    survey_add_subjects(s, &found->below_min_isr,
        "partitions that reject acks=all, with fewer in-sync replicas than min.insync.replicas",
        critical);
    survey_add_subjects(s, &found->under_replicated, "under-replicated partitions", warning);
}

void
health_check_partitions(struct survey *s)
{
    struct findings found = {0};

    /* A problem names only its first partitions, and those of the user's topics say the most. */
    survey_topics(s, &found, false);
    survey_topics(s, &found, true);

    survey_add_subjects(s, &found.offline, "offline partitions, which have no leader",
        health_critical(CHECK_OFFLINE_PARTITIONS));
    survey_add_subjects(s, &found.undecided, "elections that need the log of another replica",
        health_critical(CHECK_OFFLINE_PARTITIONS));
    report_small_isrs(s, &found);
    survey_add_subjects(s, &found.failed, "partitions that are offline after a storage error",
        health_critical(CHECK_STORAGE_ERROR));

    struct health_problem unmapped = health_critical(CHECK_LOG_OPEN);
    unmapped.hint = SHM_MAP_HINT;
    survey_add_subjects(
        s, &found.unmapped, "partitions whose segments busd cannot map into memory", unmapped);

    struct health_problem corruption = health_warning(CHECK_CORRUPT_RECORDS);
    corruption.is_unsafe_to_stop = found.awaits_repair;
    survey_add_subjects(
        s, &found.corrupt, "replicas with corrupt records that are not repaired yet", corruption);

    survey_add_subjects(s, &found.missing,
        "partitions that have lost records because segment files were deleted or truncated",
        health_warning(CHECK_MISSING_RECORDS));
    check_data_loss(s);
    survey_add_subjects(s, &found.quarantined,
        "partitions from which recovery has moved intact records to *.cut files, because "
        "earlier ones were lost",
        health_warning(CHECK_DATA_LOSS));
    survey_add_subjects(s, &found.unresolved,
        "transactions whose marker may be corrupt and whose status is unknown, so that "
        "read_committed consumers and new replicas stop",
        health_warning(CHECK_UNRESOLVED_TRANSACTIONS));
    survey_add_subjects(s, &found.unmaintained,
        "partitions whose rolls, indexing or retention fail", health_warning(CHECK_MAINTENANCE));
    survey_add_subjects(s, &found.uncompacted, "partitions whose last compaction failed",
        health_warning(CHECK_MAINTENANCE));
}
