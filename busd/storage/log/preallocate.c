/* SPDX-License-Identifier: Apache-2.0 */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/trace.h"
#include "storage/log/log_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    FIRST_BYTES = 1024 * 1024, /* ahead of a log to which little is written, at least */
    STEP_BYTES_MAX = 512 * 1024 * 1024,
    FAST_MS = 200,   /* half a step that lasts no longer asks for more than the usual one */
    SOON_MS = 10000, /* for more, up to the usual one; see ROOM_LATE_MS too */
};

static int64_t
least_of(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static int64_t
most_of(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static int64_t
whole_pages(int64_t bytes)
{
    return (bytes + 4095) & ~INT64_C(4095);
}

int64_t
room_step(int64_t step, int64_t lasted_ms, int64_t least, int64_t usual)
{
    if (lasted_ms > ROOM_LATE_MS)
        step = least_of(step, usual) / 4;
    else if (lasted_ms > SOON_MS)
        step = least_of(step, usual);
    else if (step < usual)
        step = least_of(4 * step, usual);
    else if (lasted_ms < FAST_MS && step <= STEP_BYTES_MAX / 2)
        step = 2 * step;
    return most_of(step, least);
}

int64_t
room_first(const struct log_options *options)
{
    /* Half of it is always there, so the largest batch fits, also while busd is away. */
    int64_t two = whole_pages(INT64_C(2) * options->max_message_bytes);
    int64_t bytes = most_of(two, least_of(FIRST_BYTES, options->preallocate_bytes));
    return least_of(bytes, options->segment_bytes);
}

void
room_found(struct log *log)
{
    MUST(log->count > 0);
    int64_t left = segments_active(log)->reserved - log->end_position;
    log->step = most_of(least_of(left, log->options.preallocate_bytes), room_first(&log->options));
}

void
room_adapt(struct log *log)
{
    int64_t now_ns = clock_mono_ns();
    int64_t lasted_ms = (now_ns - log->step_ns) / 1000000;
    log->step =
        room_step(log->step, lasted_ms, room_first(&log->options), log->options.preallocate_bytes);
    log->step_ns = now_ns;
}

static bool
is_open(const struct shm_tail *tail)
{
    return tail->state == SHM_STATE_OPEN;
}

/* Relaxed: whoever is not heard asks again. */
static uint32_t
ask_at(const struct log *log)
{
    return atomic_load_explicit(&log->generation->view.control->ask_at, memory_order_relaxed);
}

/* The size of a batch for which a writer found no room; 0: none. */
static int64_t
lacking_bytes(const struct log *log)
{
    uint32_t asked = ask_at(log);
    return asked & SHM_ASKED ? least_of(asked & ~SHM_ASKED, log->options.max_message_bytes) : 0;
}

/* Whether there is less ahead than there should be, and can be. room_tell_writers() has them ask at
 * the same place. */
static bool
is_short(const struct log *log, int64_t least)
{
    const struct segment *active = segments_active(log);
    int64_t left = active->reserved - log->end_position;
    return active->reserved < active->capacity && (left < log->step / 2 || left < least);
}

/* Where writers leave the active segment. */
static int64_t
segment_bytes(const struct log *log)
{
    return least_of(log->options.segment_bytes, segments_active(log)->capacity);
}

bool
room_for(const struct log *log, const struct shm_tail *tail, int64_t bytes)
{
    int64_t end = log->end_position + bytes;
    /* As append.c's must_roll(). */
    bool rolls = tail->sealed || end > segment_bytes(log) ||
                 tail->end_offset - tail->base_offset > INT32_MAX / 2;
    if (rolls)
        return log->spare && bytes <= log->spare->reserved;
    return end <= segments_active(log)->reserved;
}

/* Behind this position a log that is written to needs a spare. */
static int64_t
spare_from(const struct log *log)
{
    int64_t bytes = segment_bytes(log);
    return least_of(bytes / 2, bytes - most_of(log->step, log->options.max_message_bytes));
}

static bool
needs_spare(const struct log *log, const struct shm_tail *tail)
{
    if (log->spare || !(log->writers_seen || lacking_bytes(log) > 0))
        return false;
    /* Small records can fill a segment by their number, see append.c's must_roll(). */
    return tail->position > spare_from(log) || tail->sealed ||
           tail->end_offset - tail->base_offset > INT32_MAX / 4;
}

bool
room_wanted(struct log *log, const struct shm_tail *tail)
{
    return is_open(tail) && (ask_at(log) & SHM_ASKED || is_short(log, 0) || needs_spare(log, tail));
}

void
room_tell_writers(struct log *log)
{
    MUST(log->generation && log->count > 0);
    const struct segment *active = segments_active(log);
    int64_t at = active->capacity;
    /* On a full disk they need not ask before nothing is left. */
    if (active->reserved < active->capacity && !log->disk_full)
        at = active->reserved - log->step / 2;
    if (!log->spare && !log->disk_full)
        at = least_of(at, spare_from(log));
    atomic_store_explicit(
        &log->generation->view.control->ask_at, (uint32_t)most_of(at, 0), memory_order_relaxed);
}

static void
tell_full(struct log *log, bool full)
{
    if (full == log->disk_full)
        return;
    log->disk_full = full;
    if (full)
        trace(TRACE_ERROR,
            "%s-%" PRId32 ": the disk is full: writers will have to wait for space in %s",
            log->topic, log->options.partition, log->folder);
    else
        trace(TRACE_NOTICE, "%s-%" PRId32 ": there is disk space again", log->topic,
            log->options.partition);
}

void
room_limit(struct log *log, struct segment *segment, int64_t reserved)
{
    segment->reserved = reserved;
    if (segment->seq < 0 || !log->generation)
        return;
    struct shm_slot *slot = &log->generation->view.control->slots[segment->seq % SHM_SLOTS];
    /* Relaxed: the blocks are on disk, which needs no ordering between processors. */
    if (atomic_load_explicit(&slot->seq, memory_order_relaxed) == segment->seq)
        atomic_store_explicit(&slot->limit, (uint32_t)reserved, memory_order_relaxed);
}

/* Extends the file without log->mutex, for others must not wait for the disk. */
static int
extend(struct log *log, struct segment *segment, const struct files_reservation *want)
{
    char *path = segment_path(log, segment);
    if (!path)
        return err_no_memory();
    int64_t reserved = want->have;
    bool full = false;
    int fd = open(path, O_RDWR | O_CLOEXEC);
    int rc = fd < 0 ? err_sys(errno, "open %s", path) : 0;
    if (rc == 0)
        rc = err_prefix(files_reserve(fd, want, &reserved, &full), "%s", path);
    if (fd >= 0)
        close(fd);
    free(path);
    pthread_mutex_lock(&log->mutex);
    if (reserved > segment->reserved)
        room_limit(log, segment, reserved);
    if (full && segment == segments_active(log))
        /* Asks again when half of what there was is used, and not with each append. */
        log->step = most_of(least_of(log->step, reserved - log->end_position), FILES_RESERVE_MIN);
    pthread_mutex_unlock(&log->mutex);
    if (rc == 0)
        tell_full(log, full && reserved < want->least);
    return rc;
}

/* What the file should have, and what it needs to be of any use. */
static struct files_reservation
reservation(const struct log *log, int64_t least)
{
    const struct segment *active = segments_active(log);
    int64_t wanted = log->end_position + most_of(log->step, least);
    least = log->end_position + most_of(least, FILES_RESERVE_MIN);
    return (struct files_reservation){.have = active->reserved,
        .wanted = least_of(whole_pages(wanted), active->capacity),
        .least = least_of(least, active->capacity)};
}

/* The spare was made when the log was slower, perhaps. Under log->mutex. */
static struct files_reservation
spare_reservation(const struct log *log)
{
    const struct segment *spare = log->spare;
    struct files_reservation want = {0};
    if (spare && spare->reserved < log->step)
        want = (struct files_reservation){.have = spare->reserved,
            .least = spare->reserved,
            .wanted = least_of(whole_pages(log->step), spare->capacity)};
    return want;
}

int
room_reserve(struct log *log, int64_t least)
{
    MUST(least >= 0);
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    struct segment *active = segments_active(log), *spare = log->spare;
    struct files_reservation want = {0}, behind = {0};
    if (rc == 0)
        least = most_of(least, lacking_bytes(log));
    if (rc == 0 && is_open(&tail) && is_short(log, least)) {
        room_adapt(log);
        want = reservation(log, least);
        behind = spare_reservation(log);
    }
    pthread_mutex_unlock(&log->mutex);
    if (rc == 0 && want.wanted > want.have)
        rc = extend(log, active, &want);
    /* Not the last of a short disk, which the active segment needs first. */
    if (rc == 0 && behind.wanted > behind.have && active->reserved >= want.wanted)
        rc = extend(log, spare, &behind);
    return rc;
}

/* Puts a spare into its slot, if that is still the next one. Under log->mutex. */
static void
take_spare(struct log *log, struct segment *spare)
{
    MUST(spare->base_offset == -1 && spare->seq == -1);
    struct shm_tail tail;
    if (log_tail(log, &tail) < 0 || !is_open(&tail) || log->spare || tail.seq + 1 != spare->spare) {
        segment_free(&spare);
        return;
    }
    spare->seq = spare->spare;
    shm_slot_prepare(
        log->generation->view.control, spare->seq, -1, 0, 0, (uint32_t)spare->reserved);
    log->spare = spare;
}

static int
make_spare(struct log *log, const struct segment_wanted *wanted)
{
    char name[FILES_NAME_BYTES_MAX];
    files_spare_name(name, wanted->spare);
    struct segment *spare;
    int rc = files_remove(log->folder, name);
    if (rc == 0)
        rc = segment_create(log, wanted, &spare);
    if (rc == -BUS_ERR_DISK_FULL) {
        tell_full(log, true);
        return 0;
    }
    if (rc < 0)
        return rc;
    if (spare->reserved < least_of(wanted->bytes, FILES_RESERVE_MIN)) {
        segment_free(&spare);
        tell_full(log, true);
        return files_remove(log->folder, name);
    }
    pthread_mutex_lock(&log->mutex);
    take_spare(log, spare);
    bool enough = !is_short(log, lacking_bytes(log));
    pthread_mutex_unlock(&log->mutex);
    if (enough)
        tell_full(log, false);
    return 0;
}

/* Without a checkpoint recovery verifies the last segment only, so there is no second one before
 * the first checkpoint. */
static int
first_checkpoint(struct log *log)
{
    struct store_checkpoint checkpoint = log_saved(log);
    if (checkpoint.generation > 0)
        return 0;
    pthread_mutex_lock(&log->mutex);
    checkpoint.generation = log->number;
    checkpoint.segment_base = log->segments[0]->base_offset;
    checkpoint.log_start_offset = log->start_offset;
    checkpoint.durable_offset = checkpoint.segment_base;
    int rc = log_checkpoint(log, &checkpoint);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

int
room_names(struct log *log)
{
    bool renamed = false;
    int rc = 0;
    pthread_mutex_lock(&log->mutex);
    for (size_t i = 0; rc == 0 && i < log->count; i++) {
        if (log->segments[i]->spare < 0)
            continue;
        rc = segment_rename(log, log->segments[i]);
        renamed = true;
    }
    log_publish_settings(log);
    pthread_mutex_unlock(&log->mutex);
    if (rc == 0 && renamed && !log->memory)
        rc = file_sync_dir(log->folder);
    return rc;
}

int
room_spare(struct log *log, bool now)
{
    struct shm_tail tail;
    struct segment_wanted wanted = {.base_offset = -1};
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    bool needed = rc == 0 && is_open(&tail) && !log->spare && (now || needs_spare(log, &tail));
    if (needed) {
        wanted.spare = tail.seq + 1;
        wanted.capacity = log->options.segment_bytes;
        wanted.bytes = least_of(log->step, wanted.capacity);
    }
    pthread_mutex_unlock(&log->mutex);
    if (needed)
        rc = first_checkpoint(log);
    if (needed && rc == 0)
        /* One spare at a time has its first name, or recovery could not put them in order. */
        rc = room_names(log);
    return needed && rc == 0 ? make_spare(log, &wanted) : rc;
}

/* What came of making room, under log->mutex. A failure, of the spare perhaps, is no matter for
 * whoever has room all the same. */
static int
judge_room(struct log *log, int64_t bytes, int made)
{
    struct shm_tail tail;
    int rc = log_tail(log, &tail);
    if (rc < 0)
        return rc;
    if (tail.state != SHM_STATE_OPEN)
        return err_set(BUS_ERR_PARTITION_OFFLINE,
            "%s-%" PRId32 " is offline: a flush failed; see busd's log", log->topic,
            log->options.partition);
    if (room_for(log, &tail, bytes))
        return 0;
    if (made == 0 && log->disk_full)
        return err_set(BUS_ERR_DISK_FULL, "%s-%" PRId32 ": the disk is full: make space in %s",
            log->topic, log->options.partition, log->folder);
    return made;
}

int
log_try_room(struct log *log, int64_t bytes)
{
    if (!log_service_try(log))
        return LOG_ROOM_BUSY;
    int rc = room_reserve(log, bytes);
    if (rc == 0)
        rc = room_spare(log, false);
    pthread_mutex_unlock(&log->service);
    pthread_mutex_lock(&log->mutex);
    rc = judge_room(log, bytes, rc);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

int
log_make_room(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    int64_t bytes = log->options.max_message_bytes;
    pthread_mutex_unlock(&log->mutex);
    int rc = log_try_room(log, bytes);
    return rc < 0 ? rc : 0;
}
