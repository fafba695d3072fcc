/* SPDX-License-Identifier: Apache-2.0
 * Retention, and what it and compaction know of the segments.
 */
#include "base/bytes.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "record/batch_header.h"
#include "storage/cleaner/retention_policy.h"
#include "storage/log/trash.h"
#include "storage/manager/manager_internal.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- facts ---------------------------------------------------------------------------------- */

/* When the file of a closed segment was written last; it is looked at once. */
static int64_t
closed_ms(struct log *log, struct segment *segment)
{
    struct stat status;
    char *path = segment->closed_ms == 0 ? segment_path(log, segment) : NULL;
    if (path && stat(path, &status) == 0)
        segment->closed_ms =
            (int64_t)status.st_mtim.tv_sec * 1000 + status.st_mtim.tv_nsec / 1000000;
    free(path);
    return segment->closed_ms != 0 ? segment->closed_ms : INT64_MAX;
}

/* The time of the first batch of the oldest dirty segment. */
static int64_t
first_timestamp(struct log *log, struct segment *segment)
{
    struct log_file *file;
    struct walk walk = {0};
    int64_t end;
    if (segment->first_known)
        return segment->first_timestamp;
    segment->first_timestamp = -1;
    segment->first_known = true;
    if (segment_end(log, segment, &end) == 0 && segment_file(log, segment, &file) == 0 &&
        walk_init(&walk, file->fd, 0, end) == 0 && walk_next(&walk) == WALK_BATCH)
        segment->first_timestamp = walk.batch.max_timestamp;
    walk_fini(&walk);
    return segment->first_timestamp;
}

/* Whether as much is known of a closed segment as ever will be: the keeper has followed it to its
 * end, or cannot read it. */
static bool
is_known(const struct segment *segment)
{
    return (segment->index.loaded && segment->index.complete) || segment->retry_ns > 0;
}

/* What is not known yet is not read for this, under the lock that requests wait for: it counts as
 * nothing, and nothing more is removed for it. */
static int64_t
bytes_of(const struct segment *segment)
{
    return segment->end > 0 ? segment->end : 0;
}

static void
collect_one(struct log *log, struct segment *segment, struct store_facts *facts)
{
    *facts = (struct store_facts){.base_offset = segment->base_offset,
        .next_offset = segment->next_offset,
        .bytes = bytes_of(segment),
        .max_timestamp = segment->index.complete ? segment->index.max_timestamp : -1,
        .first_timestamp = -1,
        .closed_ms = closed_ms(log, segment)};
    bool dirty = segment->next_offset > log->cleaning.clean_offset;
    if (dirty && log->options.rules.compact)
        facts->first_timestamp = first_timestamp(log, segment);
}

static int
collect(struct log *log, struct log_facts *facts)
{
    size_t closed = log->count - 1;
    facts->segments = calloc(closed > 0 ? closed : 1, sizeof *facts->segments);
    if (!facts->segments)
        return err_no_memory();
    facts->rules = log->options.rules;
    facts->asked = log->cleaning.asked;
    facts->asked_offset = log->cleaning.asked_offset;
    facts->left_offset = log->cleaning.left_offset;
    size_t known = 0;
    int64_t total = log->end_position;
    for (; known < closed && is_known(log->segments[known]); known++)
        collect_one(log, log->segments[known], &facts->segments[known]);
    for (size_t i = 0; i < closed; i++)
        total += bytes_of(log->segments[i]);
    facts->partial = known < closed || !segments_active(log)->index.loaded;
    facts->log = (struct store_facts_log){.segments = facts->segments,
        .count = known,
        .total_bytes = total,
        .log_start_offset = log->start_offset,
        .limit_offset = INT64_MAX,
        .clean_offset = log->cleaning.clean_offset,
        .asked = log->cleaning.asked || log->cleaning.again};
    return 0;
}

int
log_collect_facts(struct log *log, struct log_facts *facts)
{
    struct shm_tail tail;
    *facts = (struct log_facts){0};
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0)
        rc = collect(log, facts);
    pthread_mutex_unlock(&log->mutex);
    if (rc < 0) {
        free(facts->segments);
        facts->segments = NULL;
    }
    return rc;
}

/* ---- the start of the log ------------------------------------------------------------------- */

/* On disk before anything is removed: a crash leaves segments too many, never an offset below which
 * nobody knows that the records are gone. */
static int
save_start(struct log *log, int64_t offset)
{
    MUST(offset > log->start_offset);
    struct store *store = log->store;
    const struct store_checkpoints *checkpoints = &store->options.checkpoints;
    pthread_mutex_lock(&store->saving);
    struct store_checkpoint checkpoint = log->saved;
    checkpoint.generation = log->number;
    checkpoint.log_start_offset = offset;
    int rc = checkpoints->save(checkpoints->context, &checkpoint, 1);
    if (rc == 0)
        log->saved = checkpoint;
    pthread_mutex_unlock(&store->saving);
    return err_prefix(rc, "checkpoint of %s-%" PRId32, log->topic, log->options.partition);
}

enum { REMOVED_AT_ONCE = 8 }; /* segments: writers of all logs wait for the keeper's next one */

static bool
has_old(const struct log *log)
{
    return log->count > 1 && log->segments[1]->base_offset <= log->start_offset;
}

/* Takes segments below the start off the table. Under log->mutex. */
static size_t
take_old(struct log *log, struct segment *gone[REMOVED_AT_ONCE])
{
    size_t old = 0;
    while (old < REMOVED_AT_ONCE && old + 1 < log->count &&
           log->segments[old + 1]->base_offset <= log->start_offset)
        old++;
    memcpy(gone, log->segments, old * sizeof gone[0]);
    log->count -= old;
    memmove(log->segments, log->segments + old, log->count * sizeof log->segments[0]);
    if (old > 0)
        log_hints_clear(log);
    return old;
}

/* Readers keep the files that they have mapped or opened. */
static int
remove_segments(struct log *log, struct segment **gone, size_t count)
{
    MUST(count <= REMOVED_AT_ONCE);
    int rc = 0;
    for (size_t i = 0; i < count; i++) {
        trash_add(log, gone[i]->base_offset);
        int removed = files_remove_segment(log->folder, gone[i]->base_offset);
        rc = rc < 0 ? rc : removed;
        segment_free(&gone[i]);
        trash_tell(log);
    }
    return rc;
}

int
log_move_start(struct log *log, int64_t offset)
{
    int rc = offset > log->start_offset ? save_start(log, offset) : 0;
    if (rc < 0)
        return rc;
    pthread_mutex_lock(&log->mutex);
    if (offset > log->start_offset)
        log->start_offset = offset;
    log_publish_settings(log);
    pthread_mutex_unlock(&log->mutex);
    return 0;
}

/* Removes some of what lies below the start; *more: not all. */
static int
remove_old(struct log *log, bool *more)
{
    struct segment *gone[REMOVED_AT_ONCE];
    pthread_mutex_lock(&log->mutex);
    size_t count = take_old(log, gone);
    *more = has_old(log);
    pthread_mutex_unlock(&log->mutex);
    return remove_segments(log, gone, count);
}

/* ---- retention ------------------------------------------------------------------------------ */

static bool
is_time(struct log *log)
{
    struct store *store = log->store;
    int64_t now_ms = clock_mono_ms();
    pthread_mutex_lock(&store->mutex);
    int64_t every_ms = store->upkeep.retention_check_ms;
    int64_t delay_ms = store->upkeep.retention_delay_ms;
    pthread_mutex_unlock(&store->mutex);
    bool early = now_ms - store->opened_ms < (delay_ms < every_ms ? delay_ms : every_ms);
    if (every_ms <= 0 || early || (log->retained_ms >= 0 && now_ms - log->retained_ms < every_ms))
        return false;
    log->retained_ms = now_ms;
    return true;
}

/* Whether all records of the segment that is written are too old, as far as it was followed. Those
 * without a time, or from the future, are as old as their file. */
static bool
is_expired(struct log *log, const struct log_rules *rules)
{
    if (!rules->remove || rules->retention_ms < 0)
        return false;
    int64_t before_ms = age_cutoff(&log->store->options.clock, rules->retention_ms);
    int64_t now_ms = clock_wall_ms();
    pthread_mutex_lock(&log->mutex);
    const struct segment *active = segments_active(log);
    const struct index *index = &active->index;
    bool followed = log->end_position > 0 && index->loaded && index->position == log->end_position;
    int64_t newest_ms = index->max_timestamp;
    bool dated = newest_ms >= 0 && newest_ms <= now_ms;
    char *path = followed && !dated ? segment_path(log, active) : NULL;
    pthread_mutex_unlock(&log->mutex);
    if (!dated)
        newest_ms = path ? files_changed_ms(path) : INT64_MAX;
    free(path);
    return followed && newest_ms < before_ms;
}

static int
apply_rules(struct log *log)
{
    struct log_facts facts;
    generation_trim(log);
    int rc = log_collect_facts(log, &facts);
    if (rc < 0)
        return rc;
    if (log->options.flags & SHM_FLAG_REPLICATED)
        facts.log.limit_offset = log->high_watermark;
    struct retain_rules limits = {.remove = facts.rules.remove,
        .before_ms = age_cutoff(&log->store->options.clock, facts.rules.retention_ms),
        .retention_bytes = facts.rules.retention_bytes,
        .log_start_offset = facts.log.log_start_offset,
        .limit_offset = facts.log.limit_offset};
    size_t count = retain_count(&limits, facts.segments, facts.log.count, facts.log.total_bytes);
    if (facts.partial && count == facts.log.count)
        log->retained_ms = -1; /* the next pass knows more */
    if (count > 0) {
        int64_t offset = facts.segments[count - 1].next_offset;
        bool told = telling_last(log, offset);
        if (!told)
            log->retained_ms = -1; /* the next pass goes on */
        rc = told ? log_move_start(log, offset) : 0;
        if (told && rc == 0)
            trace(TRACE_INFO,
                "%s-%" PRId32
                ": retention removed %zu segment%s: the log starts at offset %" PRId64,
                log->topic, log->options.partition, count, count == 1 ? "" : "s",
                log->start_offset);
    }
    log->expired = rc == 0 && is_expired(log, &facts.rules);
    free(facts.segments);
    return rc;
}

int
log_retain(struct log *log, bool *more)
{
    int rc = is_time(log) ? apply_rules(log) : 0;
    int removed = remove_old(log, more);
    return rc < 0 ? rc : removed;
}

/* Whether a segment is old enough to be closed, or nothing that retention keeps was written to it.
 */
static bool
is_old(const struct store *store, const struct log_options *options, int64_t base_offset,
    const char *path)
{
    const struct log_rules *rules = &options->rules;
    int64_t segment_ms = log_segment_ms(options, base_offset);
    if (segment_ms > 0 && files_born_ms(path) < age_cutoff(&store->options.clock, segment_ms))
        return true;
    return rules->remove && rules->retention_ms >= 0 &&
           files_changed_ms(path) < age_cutoff(&store->options.clock, rules->retention_ms);
}

/* Whether an only segment is old, and has records. */
static bool
is_overdue(const struct store *store, const struct log_options *options, const char *folder,
    int64_t base_offset)
{
    char name[FILES_NAME_BYTES_MAX];
    uint8_t head[BATCH_OVERHEAD_BYTES];
    files_name(name, base_offset, ".log");
    char *path = files_path(folder, name);
    if (!path || !is_old(store, options, base_offset, path)) {
        free(path);
        return false;
    }
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    free(path);
    bool has_records = fd >= 0 && pread(fd, head, sizeof head, 0) == (ssize_t)sizeof head &&
                       bytes_get_i32(head + BATCH_AT_LENGTH) > 0;
    if (fd >= 0)
        close(fd);
    return has_records;
}

bool
log_is_due(struct store *store, const struct log_options *options)
{
    struct files_list list;
    size_t segments = 0;
    bool due = false;
    char *folder = log_folder(store, options);
    if (folder && files_list_read(folder, &list) == 0) {
        for (size_t i = 0; i < list.count; i++)
            segments += !list.entries[i].spare;
        due = segments > 1 ||
              (segments == 1 && is_overdue(store, options, folder, list.entries[0].number));
        files_list_fini(&list);
    }
    free(folder);
    return due;
}
