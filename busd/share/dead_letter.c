/* SPDX-License-Identifier: Apache-2.0
 * Builds the dead letters of a share-partition, and has the leader of their partition append them.
 *
 * A write has four steps: select dead ranges; check the target topic and find the records; build
 * one batch on the worker thread; and call the target's leader, which responds after the commit.
 * A failure ends only the attempt. The selection stays, and the next attempt begins at the second
 * step. Records that did not fit in the batch stay dead, and a later write selects them.
 *
 * See docs/design/queues.md.
 */
#include "share/dead_letter.h"

#include "base/backoff.h"
#include "base/err.h"
#include "base/topic_id.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/group_settings.h"
#include "metadata/origin.h"
#include "metrics/metrics.h"
#include "partition/log_cache.h"
#include "record/batch_iter.h"
#include "record/builder.h"
#include "replication/replica.h"
#include "runtime/async_job.h"
#include "runtime/clock_source.h"
#include "share/deps.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    RANGES_MAX = 32, /* of one write */
    BATCH_BYTES = 256 << 10,
    /* Of a batch that is read, before and after decompression; of a letter; and of all letters that
     * wait for their commit, except the last. */
    MEMORY_BYTES_MAX = 64 << 20,
    RETRY_MS_MIN = 10,
    RETRY_MS_MAX = 1000,
    FAILURE_AFTER_MS = 3000, /* longer than an election or a busy lock */
    OWN_HEADERS = 6,
    OWN_HEADERS_BYTES_MAX = SHARE_GROUP_ID_BYTES_MAX + 1024,
    COMPRESSION_RATIO_MAX = 16, /* so that a small job cannot fill the disk with its letter */
    NUMBER_BYTES = 24,
    MESSAGE_BYTES = 64 + SHARE_REASON_BYTES_MAX,
};

/** Dead records, and the batches that have them. */
struct letter_source {
    struct share_range range;
    struct log_slice slice; /* empty if the letters get only headers */
    int64_t written_end;    /* the offsets below this have a letter in the batch */
    bool is_deleted;        /* by retention, so that the letters lack their copies */
};

struct letter_job {
    struct async_job job; /* must be first */
    char topic[CLUSTER_TOPIC_NAME_MAX + 1], topic_id[TOPIC_ID_BYTES], partition[NUMBER_BYTES];
    char group[SHARE_GROUP_ID_BYTES_MAX + 1];
    int64_t wall_ms;
    struct letter_source sources[RANGES_MAX];
    size_t source_count;
    struct job_reasons reasons; /* a copy, since the event loop changes the original */
    struct uuid target_id;
    int32_t target_partition;

    struct batch_builder builder;
    size_t max_bytes;        /* of the batch */
    size_t raised_max_bytes; /* up to which the target's limit may be raised; may be 0 */
    size_t needed_bytes;     /* of a letter for which it must be; otherwise 0 */
    size_t held_bytes;       /* its part of total_held_bytes */
    struct buf batches, scratch;
    int rc;
    char error[ERR_TEXT_BYTES_MAX];
};

/* Static, because a job may outlive its owner. Relaxed: it orders no other memory. */
static _Atomic size_t total_held_bytes;

/* ---- building the batch. Thread: worker ------------------------------------------------------ */

static struct builder_header
text_header(const char *key, const char *value)
{
    return (struct builder_header){key, (int32_t)strlen(key), value, (int32_t)strlen(value)};
}

/** Adds `letter` with the key, the value and the well-formed headers of a record. */
static int
append_copy(struct letter_job *job, struct builder_record letter, const struct record *from)
{
    struct record_header_cursor end = {0};
    struct record_header header;
    letter.header_count = OWN_HEADERS;
    letter.key = from->key;
    letter.key_bytes = from->key_bytes;
    letter.value = from->value;
    letter.value_bytes = from->value_bytes;

    /* Find the end of the well-formed headers. They are copied in their encoded form, because
     * decoding many small headers would take far more memory than the record. */
    while (end.at <= job->max_bytes && record_header_next(from, &end, &header) == 1)
        continue;
    return builder_append_with_headers(&job->builder, &letter, from->headers, end.at, end.index);
}

/** Says why the source's next record is dead. */
static void
format_message(
    const struct letter_job *job, const struct letter_source *source, char message[MESSAGE_BYTES])
{
    const char *cause =
        source->range.state == SHARE_REJECTED ? DEAD_LETTER_REJECTED : DEAD_LETTER_EXHAUSTED;

    /* The reason follows the cause, so a worker cannot imitate another message of busd. */
    const char *reason =
        job_reasons_find(&job->reasons, source->written_end, source->range.deliveries);
    snprintf(message, MESSAGE_BYTES, "%s%s%s", cause, *reason ? ": " : "", reason);
}

/** Adds the source's next letter, with a copy of `record` unless that is NULL or too large. */
static int
add_letter(struct letter_job *job, struct letter_source *source, const struct record *record)
{
    char offset[NUMBER_BYTES], count[NUMBER_BYTES];
    snprintf(offset, sizeof offset, "%" PRId64, source->written_end);
    snprintf(count, sizeof count, "%" PRId32, source->range.deliveries);
    char message[MESSAGE_BYTES];
    format_message(job, source, message);

    const struct builder_header own[OWN_HEADERS + 1] = {
        text_header("__dlq.errors.topic", job->topic),
        text_header("__dlq.errors.partition", job->partition),
        text_header("__dlq.errors.offset", offset),
        text_header("__dlq.errors.group", job->group),
        text_header("__dlq.errors.delivery.count", count),
        text_header("__dlq.errors.message", message),
        /* Only without a copy: a reader then needs the record, and the name may be reused. */
        text_header("__dlq.errors.topic.id", job->topic_id),
    };
    const struct builder_record bare = {job->wall_ms, NULL, -1, NULL, -1, own, OWN_HEADERS + 1};

    /* A record with a null key, a null value (both -1) and no headers has nothing to copy. */
    bool has_content =
        record && (record->key_bytes >= 0 || record->value_bytes >= 0 || record->header_count > 0);
    int rc = has_content ? append_copy(job, bare, record) : BUILDER_OK;

    /* The copy is too large for the target. If the target's limit may be raised far enough, fail
     * this attempt so that start_append() raises it. Otherwise the letter goes without a copy. */
    if (has_content && rc == -BUS_ERR_MESSAGE_TOO_LARGE) {
        size_t needed =
            record->headers_bytes +
            (size_t)((int64_t)record->key_bytes + record->value_bytes + OWN_HEADERS_BYTES_MAX);
        /* `needed` is an estimate. If it is within the current limit, raising the limit to it would
         * change nothing, and the attempt would fail again. */
        if (needed > job->max_bytes && needed <= job->raised_max_bytes) {
            job->needed_bytes = needed;
            return rc;
        }
    }

    if (!has_content || rc == -BUS_ERR_MESSAGE_TOO_LARGE)
        rc = builder_append(&job->builder, &bare);
    source->written_end += rc == BUILDER_OK;
    return rc;
}

/** Adds the letters below `end`, whose records cannot be read. Returns like builder_append(). */
static int
add_bare_letters(struct letter_job *job, struct letter_source *source, int64_t end)
{
    int rc = BUILDER_OK;
    while (rc == BUILDER_OK && source->written_end < end)
        rc = add_letter(job, source, NULL);
    return rc;
}

/* Adds the letters for the source's records in one batch. Returns like builder_append(). */
static int
copy_batch(struct letter_job *job, struct letter_source *source, const uint8_t *batch,
    const struct batch_header *header)
{
    struct batch_iter iter;
    struct record record;
    int rc =
        batch_iter_init(&iter, batch, batch_bytes(header), header, &job->scratch, MEMORY_BYTES_MAX);
    /* An unreadable batch is no error: its offsets get letters without copies later. */
    if (rc < 0)
        return rc == -BUS_ERR_NO_MEMORY ? rc : BUILDER_OK;

    while (rc == BUILDER_OK && batch_iter_next(&iter, &record) == 1 &&
           record.offset < source->range.end) {
        /* Offsets that have no record, as after compaction, need letters too. */
        rc = add_bare_letters(job, source, record.offset);
        if (rc == BUILDER_OK && record.offset == source->written_end)
            rc = add_letter(job, source, &record);
    }
    return rc;
}

static int
add_source(struct letter_job *job, struct letter_source *source)
{
    struct buf *batches = &job->batches;
    struct batch_header header;
    buf_clear(batches);
    bool is_copied = source->slice.bytes > 0 && source->slice.bytes <= MEMORY_BYTES_MAX;
    int rc = is_copied ? log_slice_copy(&source->slice, batches) : 0;

    for (size_t at = 0; rc == BUILDER_OK && at < batches->length; at += batch_bytes(&header)) {
        if (batch_header_read(batches->data + at, batches->length - at, &header) != BATCH_OK)
            break;
        rc = copy_batch(job, source, batches->data + at, &header);
    }

    return rc == BUILDER_OK ? add_bare_letters(job, source, source->range.end) : rc;
}

static void
build_batch(struct async_job *base)
{
    struct letter_job *job = (struct letter_job *)base;
    if (atomic_load_explicit(&total_held_bytes, memory_order_relaxed) >= MEMORY_BYTES_MAX)
        job->rc = err_set(BUS_ERR_LIMIT_REACHED,
            "%d MiB of other dead letters are not committed yet", MEMORY_BYTES_MAX >> 20);
    else
        job->rc =
            builder_init(&job->builder, min_size(BATCH_BYTES, job->max_bytes), job->max_bytes);

    for (size_t i = 0; i < job->source_count && job->rc == BUILDER_OK; i++)
        job->rc = add_source(job, &job->sources[i]);

    if (job->rc < 0)
        err_save(job->error, sizeof job->error);
    else
        job->held_bytes = builder_bytes(&job->builder);
    atomic_fetch_add_explicit(&total_held_bytes, job->held_bytes, memory_order_relaxed);

    buf_fini(&job->batches);
    buf_fini(&job->scratch);
}

static void
free_job(struct async_job *base)
{
    struct letter_job *job = (struct letter_job *)base;
    for (size_t i = 0; i < job->source_count; i++)
        log_slice_release(&job->sources[i].slice);
    builder_fini(&job->builder);
    job_reasons_clear(&job->reasons);
    atomic_fetch_sub_explicit(&total_held_bytes, job->held_bytes, memory_order_relaxed);
    free(job);
}

/* ---- preparing the job ----------------------------------------------------------------------- */

int
dead_letters_check_topic(const struct topic_image *topic)
{
    if (!settings_bool(&topic->settings, TOPIC_DEAD_LETTER_ENABLE) ||
        topic_name_is_internal(topic->name))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "topic %s accepts no dead letters: set its errors.deadletterqueue.group.enable",
            topic->name);
    if (settings_list_has(&topic->settings, TOPIC_CLEANUP_POLICY, "compact"))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "compaction would remove dead letters from topic %s: set its cleanup.policy to delete",
            topic->name);
    return 0;
}

static void
on_target_altered(void *context, int rc, const struct metadata_delta *delta)
{
    struct dead_letters *letters = context;
    (void)delta;
    letters->proposal = NULL;
    if (rc == 0) {
        letters->retry_ms = 0;
        task_wake(letters->task);
    }
}

/** Proposes a change of `target`. Returns the error with which this attempt ends. */
static int
alter_target(
    struct dead_letters *letters, const struct topic_image *target, struct setting_change change)
{
    struct controller *controller = letters->deps->controller;
    const struct metadata_record record = {
        .type = METADATA_TOPIC_ALTER, .id = target->id, .settings = &change, .setting_count = 1};
    int rc = controller_check(controller, &record);
    if (rc == 0 && !letters->proposal)
        rc = controller_propose(controller, &record,
            clock_source_mono_ms(letters->deps->clock) + FAILURE_AFTER_MS, on_target_altered,
            letters, &letters->proposal);

    if (rc == 0)
        rc = err_set(BUS_ERR_REQUEST_TIMED_OUT, "the controller has not responded");
    return err_prefix(rc, "cannot extend %s of topic %s", change.name, target->name);
}

/** Returns 0 if the rights of `source` apply to `target`. Otherwise proposes that, and fails. */
static int
record_source(struct dead_letters *letters, const char *source, const struct topic_image *target)
{
    if (origin_is_recorded(target, source))
        return 0;
    if (origins_are_unknown(target))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "access.parent or access.sources of topic %s is unusable: set it again", target->name);
    struct setting_change change = {
        setting_table_topic.defs[TOPIC_ACCESS_SOURCES].name, source, SETTING_OP_APPEND};
    return alter_target(letters, target, change);
}

/* Sets the job's target partition and limits, and checks that letters may be written there. */
static int
choose_target(struct dead_letters *letters, const char *name, struct letter_job *job)
{
    const struct topic_image *topic = image_find_topic(&letters->deps->controller->image, name);
    if (!topic)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "topic %s does not exist: create it, or change errors.deadletterqueue.topic.name",
            name);
    if (uuid_equal(&topic->id, &letters->source->topic_id))
        return err_set(BUS_ERR_INVALID_CONFIG,
            "the group reads its own dead-letter topic: change errors.deadletterqueue.topic.name");

    job->target_id = topic->id;
    job->target_partition = letters->source->partition % topic->partition_count;
    size_t max_bytes = (size_t)min_i64(settings_int(&topic->settings, TOPIC_MAX_MESSAGE_BYTES),
        settings_int(&topic->settings, TOPIC_SEGMENT_BYTES));
    job->max_bytes = min_size(max_bytes, MEMORY_BYTES_MAX);

    /* A letter is larger than its job, since it has more headers and is not compressed. busd may
     * raise the target's limit for that, but only if the jobs' topic is the target's parent. */
    const struct share_deps *deps = letters->deps;
    const struct topic_image *source =
        image_find_topic_by_id(&deps->controller->image, &letters->source->topic_id);
    int64_t unpacked_max =
        min_i64(COMPRESSION_RATIO_MAX * settings_int(&source->settings, TOPIC_MAX_MESSAGE_BYTES),
            MEMORY_BYTES_MAX);
    if (settings_list_has(&topic->settings, TOPIC_ACCESS_PARENT, source->name))
        job->raised_max_bytes =
            (size_t)min_i64(unpacked_max, settings_int(&topic->settings, TOPIC_SEGMENT_BYTES));

    int rc = dead_letters_check_topic(topic);
    if (rc == 0)
        rc = deps->authorize_letters(deps->context, letters->source->group, source, topic);
    return rc < 0 ? rc : record_source(letters, source->name, topic);
}

/** Proposes a limit under which a letter has its copy, which outlasts the job's retention. */
static int
raise_target_limit(struct dead_letters *letters, const struct letter_job *job)
{
    const struct topic_image *target =
        image_find_topic_by_id(&letters->deps->controller->image, &job->target_id);
    if (!target)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_ID, "the dead-letter topic was deleted");

    char value[NUMBER_BYTES];
    snprintf(value, sizeof value, "%zu", min_size(2 * job->needed_bytes, job->raised_max_bytes));
    return alter_target(letters, target,
        (struct setting_change){setting_table_topic.defs[TOPIC_MAX_MESSAGE_BYTES].name, value,
            SETTING_OP_SET_IMPLICIT});
}

static bool
is_before_end(void *context, const struct batch_header *batch)
{
    return batch_next_offset(batch) < ((const struct share_range *)context)->end;
}

/** Finds the batches of a source, and shortens its range to what one slice has. */
static int
read_source(struct cached_log *log, const struct log_bounds *bounds, struct letter_source *source)
{
    struct share_range *range = &source->range;
    if (range->first < bounds->start_offset) {
        range->end = min_i64(range->end, bounds->start_offset);
        source->is_deleted = true;
        return 0;
    }

    const struct log_read_options options = {.offset = range->first,
        .max_bytes = BATCH_BYTES,
        .isolation = LOG_READ_END,
        .at_least_one = true,
        .on_batch = is_before_end,
        .context = range};
    int rc = log_read(log->log, &options, &source->slice);
    /* Wait for a repair if one is expected. Otherwise corrupt records get letters without
     * copies. */
    if (rc < 0 && (rc != -BUS_ERR_CORRUPT_MESSAGE || replica_expects_repair(log, range->first)))
        return rc;

    if (source->slice.next_offset > range->first)
        range->end = min_i64(range->end, source->slice.next_offset);
    return 0;
}

static int
start_job(struct dead_letters *letters)
{
    const struct share_deps *deps = letters->deps;
    const struct share_key *key = letters->source;
    struct settings group = image_group_layer(&deps->controller->image, key->group);
    struct cached_log *log;
    struct log_bounds bounds;
    int rc = share_open_log(deps, key, &log, &bounds);
    if (rc < 0)
        return rc;

    struct letter_job *job = calloc(1, sizeof *job);
    if (!job)
        return err_no_memory();
    job->job = (struct async_job){.run = build_batch, .free = free_job};
    job->wall_ms = clock_source_wall_ms(deps->clock);
    snprintf(job->topic, sizeof job->topic, "%s", log_options(log->log)->topic);
    topic_id_text(key->topic_id.b, job->topic_id);
    snprintf(job->partition, sizeof job->partition, "%" PRId32, key->partition);
    snprintf(job->group, sizeof job->group, "%s", key->group);

    rc = choose_target(letters, settings_text(&group, GROUP_DEAD_LETTER_TOPIC_NAME), job);
    while (rc == 0 && job->source_count < letters->selected_count) {
        const struct share_range *range = &letters->selected[job->source_count];
        struct letter_source *source = &job->sources[job->source_count++];
        *source = (struct letter_source){*range, {.fd = -1}, range->first, false};
        if (settings_bool(&group, GROUP_DEAD_LETTER_COPY_RECORD_ENABLE))
            rc = read_source(log, &bounds, source);
        job_reasons_copy(&job->reasons, &letters->reasons, range->first, source->range.end);
    }

    if (rc == 0 && (rc = async_job_start(&job->job, letters->task, deps->worker)) == 0)
        letters->job = job;
    else
        free_job(&job->job);
    return rc;
}

/* ---- the write ------------------------------------------------------------------------------- */

bool
dead_letters_select(struct dead_letters *letters, const struct share_partition *p)
{
    if (p->counts[SHARE_REJECTED] + p->counts[SHARE_EXHAUSTED] == 0 ||
        !(letters->selected = calloc(RANGES_MAX, sizeof *letters->selected)))
        return false;

    for (size_t i = 0; i < p->range_count && letters->selected_count < RANGES_MAX; i++)
        if (share_range_is_dead(&p->ranges[i]))
            letters->selected[letters->selected_count++] = p->ranges[i];
    return true;
}

bool
dead_letters_are_selected(const struct dead_letters *letters)
{
    return letters->selected != NULL;
}

static int32_t
target_leader(const struct dead_letters *letters)
{
    const struct metadata_image *image = &letters->deps->controller->image;
    const struct topic_image *topic = image_find_topic_by_id(image, &letters->job->target_id);
    return topic ? image_leader(image, &topic->partitions[letters->job->target_partition]) : -1;
}

static int
start_append(struct dead_letters *letters)
{
    struct letter_job *job = letters->job;
    if (job->needed_bytes > 0)
        return raise_target_limit(letters, job);

    const void *batch;
    size_t bytes;
    int rc = job->rc < 0 ? err_restore(job->rc, job->error)
                         : builder_finish(&job->builder, &batch, &bytes);
    if (job->rc < 0 || rc < 0)
        return rc;

    const struct call_request request = {.type = SHARE_CALL_APPEND,
        .as.share_append = {.topic_id = job->target_id,
            .partition = job->target_partition,
            .batch = {batch, (int32_t)bytes}}};
    return peer_call_start(
        letters->calls, &letters->call, target_leader(letters), &request, letters->task);
}

/** Returns 0 once the batch is committed, PEER_CALL_PENDING, or an error. */
static int
write_batch(struct dead_letters *letters)
{
    int rc = letters->job ? 0 : start_job(letters);
    if (rc < 0 || !async_job_is_done(&letters->job->job))
        return rc < 0 ? rc : PEER_CALL_PENDING;

    if (!letters->call.calls && (rc = start_append(letters)) < 0)
        return rc;
    return peer_call_check(&letters->call, target_leader(letters));
}

static void
end_attempt(struct dead_letters *letters)
{
    peer_call_end(&letters->call);
    async_job_release(letters->job ? &letters->job->job : NULL);
    letters->job = NULL;
}

static void
end_write(struct dead_letters *letters)
{
    end_attempt(letters);
    controller_cancel(&letters->proposal);
    free(letters->selected);
    free(letters->failure);
    letters->selected = NULL;
    letters->failure = NULL;
    letters->selected_count = 0;
    letters->retry_ms = letters->backoff_ms = letters->report_ms = 0;
}

static void
record_failure(struct dead_letters *letters)
{
    trace(TRACE_WARNING, "share group %s cannot write dead letters; retrying: %s",
        letters->source->group, err_text());
    free(letters->failure);
    letters->failure = strdup(err_text());
}

int64_t
dead_letters_run(struct dead_letters *letters, struct share_partition *p)
{
    int64_t now_ms = clock_source_mono_ms(letters->deps->clock);
    if (now_ms < letters->retry_ms)
        return letters->retry_ms;

    int rc = write_batch(letters);
    /* An election or a busy lock delays a write briefly. Report a failure only if it lasts. */
    if (letters->report_ms == 0)
        letters->report_ms = now_ms + FAILURE_AFTER_MS;
    if (rc == PEER_CALL_PENDING && now_ms >= letters->report_ms && !letters->failure) {
        (void)err_set(BUS_ERR_REQUEST_TIMED_OUT, "the dead-letter topic does not commit them");
        record_failure(letters);
    }
    if (rc == PEER_CALL_PENDING)
        return now_ms + PEER_CALL_POLL_MS;

    if (rc < 0) {
        if (now_ms >= letters->report_ms)
            record_failure(letters);
        letters->backoff_ms = backoff_next(letters->backoff_ms, RETRY_MS_MIN, RETRY_MS_MAX);
        letters->retry_ms = now_ms + letters->backoff_ms;
        end_attempt(letters);
        return letters->retry_ms;
    }

    /* The batch is committed. Finish the records whose letters it contains. */
    metrics_add(METRIC_SHARE_DEAD_LETTERS, builder_count(&letters->job->builder));
    for (size_t i = 0; i < letters->job->source_count; i++) {
        const struct letter_source *source = &letters->job->sources[i];
        p->expired += source->is_deleted ? source->written_end - source->range.first : 0;
        /* If this fails for lack of memory, the records stay dead and get another letter. */
        (void)share_partition_finish_dead(p, source->range.first, source->written_end);
        job_reasons_remove(&letters->reasons, source->range.first, source->written_end);
    }
    end_write(letters);
    return INT64_MAX;
}

void
dead_letters_cancel(struct dead_letters *letters)
{
    end_write(letters);
    job_reasons_clear(&letters->reasons);
}
