/* SPDX-License-Identifier: Apache-2.0
 * Opening, reconfiguring and closing a log.
 */
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "storage/manager/manager_internal.h"
#include "storage/recovery/recovery.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

void
log_free(struct log *log)
{
    segments_clear(log);
    generation_unref(&log->generation);
    pthread_mutex_destroy(&log->service);
    pthread_mutex_destroy(&log->mutex);
    free(log->epochs);
    free(log->topic);
    free(log->folder);
    free(log->writers);
    free(log);
}

static void
copy_settings(struct log_options *to, const struct log_options *from)
{
    to->flags = from->flags;
    to->leader_epoch = from->leader_epoch;
    to->max_message_bytes = from->max_message_bytes;
    to->segment_bytes = from->segment_bytes < SHM_SEGMENT_BYTES_MAX
                            ? from->segment_bytes
                            : (uint32_t)SHM_SEGMENT_BYTES_MAX;
    to->preallocate_bytes = from->preallocate_bytes;
    to->index_interval_bytes = from->index_interval_bytes;
    to->segment_ms = from->segment_ms;
    to->segment_jitter_ms = from->segment_jitter_ms;
    to->rules = from->rules;
}

struct log *
log_new(struct store *store, const struct log_options *options)
{
    struct log *log = calloc(1, sizeof *log);
    if (!log)
        return NULL;
    log->store = store;
    log->options = *options;
    log->memory = options->flags & SHM_FLAG_MEMORY;
    copy_settings(&log->options, options);
    log->step = room_first(&log->options);
    log->step_ns = clock_mono_ns();
    log->active_since_ms = log->retained_ms = -1;
    log->cleaning.swap.base_offset = log->cleaning.left_offset = -1;
    pthread_mutex_init(&log->service, NULL);
    pthread_mutex_init(&log->mutex, NULL);
    log_hints_clear(log);
    log->topic = strdup(options->topic);
    log->options.topic = log->topic;
    log->folder = log_folder(store, options);
    log->writers = log->folder ? files_path(log->folder, "writers.lock") : NULL;
    if (!log->topic || !log->writers) {
        log_free(log);
        return NULL;
    }
    return log;
}

/* Since when the active segment has records: its file tells when nobody remembers. A file that
 * began as a spare is older than its first record, and is rolled a little early. */
static int64_t
age_from_file(struct log *log)
{
    int64_t now_ms = clock_wall_ms();
    char *path = segment_path(log, segments_active(log));
    int64_t born_ms = path ? files_born_ms(path) : now_ms;
    free(path);
    return born_ms < now_ms ? born_ms : now_ms;
}

/* Once the log is there: what is derived from it, and what a crash may have left undone. */
static int
finish_open(struct log *log)
{
    int rc = epochs_load(log);
    if (rc == 0)
        rc = epochs_note(log, log->options.leader_epoch, log->end_offset);
    if (rc == 0)
        rc = log_drop_old(log);
    if (rc < 0)
        return rc;
    struct shm_control *control = log->generation->view.control;
    /* Relaxed: only a view of what this log decides. */
    atomic_store_explicit(&control->log_start_offset, log->start_offset, memory_order_relaxed);
    if (log->end_position > 0)
        log->active_since_ms = age_from_file(log);
    return 0;
}

static void
list_add(struct log *log)
{
    struct store *store = log->store;
    pthread_mutex_lock(&store->mutex);
    DL_PREPEND(store->logs, log);
    pthread_mutex_unlock(&store->mutex);
}

int
log_open(struct store *store, const struct log_options *options, struct log **log)
{
    struct log *fresh = log_new(store, options);
    if (!fresh)
        return err_no_memory();
    int rc = 0;
    if (options->flags & SHM_FLAG_MEMORY)
        rc = store_memory_folder(store);
    if (rc == 0)
        rc = log_claim(fresh);
    pthread_mutex_lock(&fresh->service);
    pthread_mutex_lock(&fresh->mutex);
    if (rc == 0)
        rc = log_recover(fresh);
    if (rc == 0)
        rc = finish_open(fresh);
    /* What is written from now on, however old by its times, stays for an interval. */
    if (rc == 0 && fresh->end_offset == fresh->start_offset)
        fresh->retained_ms = clock_mono_ms();
    pthread_mutex_unlock(&fresh->mutex);
    pthread_mutex_unlock(&fresh->service);
    if (rc < 0) {
        err_prefix(rc, "%s-%" PRId32, options->topic, options->partition);
        log_free(fresh);
        return rc;
    }
    log_configure(fresh, options);
    list_add(fresh);
    log_kick(fresh);
    *log = fresh;
    return 0;
}

/* Takes the log off the list once no pass uses it. */
static void
list_remove(struct log *log)
{
    struct store *store = log->store;
    pthread_mutex_lock(&store->mutex);
    while (log->users > 0)
        pthread_cond_wait(&store->unused, &store->mutex);
    DL_DELETE(store->logs, log);
    pthread_mutex_unlock(&store->mutex);
}

void
log_close(struct log **log)
{
    struct log *old = *log;
    *log = NULL;
    if (!old)
        return;
    list_remove(old);
    clean_forget(old);
    surplus_of_closed(old);
    log_free(old);
}

void
log_configure(struct log *log, const struct log_options *options)
{
    uint32_t memory = log->options.flags & SHM_FLAG_MEMORY;
    int32_t leader_epoch = log->options.leader_epoch;
    pthread_mutex_lock(&log->mutex);
    copy_settings(&log->options, options);
    log->options.flags = (options->flags & ~(uint32_t)SHM_FLAG_MEMORY) | memory;
    log->options.leader_epoch = leader_epoch;
    log_publish_settings(log);
    bool compact = log->options.rules.compact;
    pthread_mutex_unlock(&log->mutex);
    if (!compact)
        clean_cancel(log);
    log_set_leader_epoch(log, options->leader_epoch);
}
