/* SPDX-License-Identifier: Apache-2.0
 * The health checks of the partitions: their metadata, and their logs on this broker.
 */
#include "api/status/health_survey.h"
#include "base/err.h"
#include "base/programs.h"
#include "metadata/comparison.h"
#include "partition/data_loss.h"
#include "partition/log_cache.h"
#include "partition/topic_stats.h"
#include "replication/replica.h"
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
    struct subjects failed, corrupt, missing, unmaintained, uncompacted;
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
    if (corruption.source_node >= 0)
        snprintf(source, sizeof source, "waiting for broker %d", corruption.source_node);
    subjects_add(&found->corrupt, "%s-%d on broker %d (offsets %" PRId64 " to %" PRId64 "; %s)",
        topic->name, log->partition, s->image->local_node, corruption.offset,
        corruption.end_offset - 1, source);
}

static void
survey_log(struct survey *s, struct findings *found, const struct topic_image *topic,
    const struct cached_log *log)
{
    struct log_faults faults;
    log_faults(log->log, &faults);
    if (faults.missing_ranges > 0)
        subjects_add(&found->missing, "%s-%d on broker %d (offsets %" PRId64 " to %" PRId64 "%s)",
            topic->name, log->partition, s->image->local_node, faults.missing_offset,
            faults.missing_end_offset - 1, faults.missing_ranges > 1 ? ", and earlier ones" : "");
    if (faults.has_quarantined_records)
        subjects_add(&found->quarantined, "%s-%d on broker %d", topic->name, log->partition,
            s->image->local_node);
    bool in_memory = settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY;
    struct subjects *subjects = faults.is_offline          ? &found->failed
                                : faults.lacks_space       ? &s->blocked[in_memory]
                                : faults.maintenance_fails ? &found->unmaintained
                                : faults.compaction_fails  ? &found->uncompacted
                                                           : NULL;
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
        int32_t expected = partition->replica_count - partition->adding_count;
        struct subjects *subjects = image_leader(s->image, partition) < 0  ? &found->offline
                                    : !image_has_min_isr(topic, partition) ? &found->below_min_isr
                                    : partition->isr_count < expected ? &found->under_replicated
                                                                      : NULL;
        if (subjects)
            subjects_add(subjects, "%s-%d", topic->name, i);
        if (s->quorum && partition->leader < 0 && partition->comparison.reported)
            add_undecided(s, found, topic, i);
        const struct cached_log *log = log_cache_find_for_health(s->api->deps.cache, topic, i);
        if (log)
            survey_log(s, found, topic, log);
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
        health_warning("data_loss",
            "the logs of the brokers have the details. The warning ends after a day, or when you "
            "remove meta/" DATA_LOSS_FILE " from this broker's data directory"));
}

void
health_check_partitions(struct survey *s)
{
    struct findings found = {0};
    for (size_t i = 0; i < s->image->topic_count; i++)
        if (viewer_sees_topic(&s->viewer, image_topic_at(s->image, i)))
            survey_topic(s, &found, image_topic_at(s->image, i));
    survey_add_subjects(s, &found.offline, "offline partitions, which have no leader",
        health_critical("offline_partitions", "start a broker that has all their records; '" BUSCTL
                                              " topic describe TOPIC' lists the replicas"));
    survey_add_subjects(s, &found.undecided, "elections that need the log of another replica",
        health_critical("log_comparison",
            "start that broker; if it cannot return, give up the records that "
            "only it has with '" BUSCTL " cluster invite --replace ID --force'"));
    survey_add_subjects(s, &found.below_min_isr,
        "partitions that reject acks=all, with fewer in-sync replicas than min.insync.replicas",
        health_critical("under_min_isr", "start the missing brokers, or lower that setting"));
    survey_add_subjects(s, &found.under_replicated, "under-replicated partitions",
        health_warning("under_replicated",
            "start the missing brokers; if a broker runs and does not "
            "catch up, check its health and its log"));
    survey_add_subjects(s, &found.failed, "partitions that are offline after a storage error",
        health_critical(
            "storage_error", "see the log of busd, check the disk, and then restart busd"));
    survey_add_subjects(s, &found.corrupt,
        "replicas with corrupt records that are not repaired yet",
        health_warning("corrupt_records",
            "check this broker's disk. If it waits for a broker that is down, start that, or give "
            "up its records with '" BUSCTL
            " cluster drain ID --force'. If no replica has them, consumers must seek past them"));
    survey_add_subjects(s, &found.missing,
        "partitions that have lost records because segment files were deleted or truncated",
        health_warning("missing_records",
            "consumers skip these offsets. Stop the program that changes the data directory, and "
            "use retention to free space. The warning ends when retention or '" BUSCTL
            " topic delete-records' has passed the range"));
    check_data_loss(s);
    survey_add_subjects(s, &found.quarantined,
        "partitions from which recovery has removed intact records, because earlier ones were lost",
        health_warning("quarantined_records",
            "after a power loss, these records had not been flushed; otherwise check the disk. "
            "They are in the "
            "*.cut files of the partition's directory. The warning ends after a day, or when you "
            "remove those files"));
    survey_add_subjects(s, &found.unresolved,
        "transactions whose marker may be corrupt and whose status is unknown, so that "
        "read_committed consumers and new replicas stop",
        health_warning("unresolved_transactions",
            "unless another replica repairs it, find out from the application whether it "
            "committed, and run '" BUSCTL
            " transaction resolve TOPIC:PARTITION --offset N' with --commit or --abort"));
    survey_add_subjects(s, &found.unmaintained,
        "partitions whose rolls, indexing or retention fail",
        health_warning("log_maintenance", "see the log of busd for the cause"));
    survey_add_subjects(s, &found.uncompacted, "partitions whose last compaction failed",
        health_warning("compaction",
            "see the log of busd for the cause, and try again with '" BUSCTL
            " topic compact TOPIC'"));
}
