/* SPDX-License-Identifier: Apache-2.0 */
#include "partition/producer_tracker_internal.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "partition/log_cache.h"
#include "record/batch_header.h"
#include "runtime/worker.h"
#include "storage/log/producer_scan.h"

#include <stdlib.h>
#include <string.h>

enum {
    IDLE_MS = 600000,         /* a partition without traffic is left to LMDB then */
    CATCH_UP_BYTES = 4 << 20, /* read in one turn of the loop */
    PASS_OVER_AT_ONCE = 1000, /* damaged offsets */
};

static void
set_time(_Atomic int64_t *at, int64_t ms)
{
    /* Relaxed: see producings_time(). */
    atomic_store_explicit(at, ms, memory_order_relaxed);
}

void
producings_configure(struct producings *p)
{
    const struct settings *settings = &p->options.controller->cluster.settings;
    pthread_mutex_lock(&p->lock);
    p->expiration_ms = settings_int(settings, BROKER_PRODUCER_ID_EXPIRATION_MS);
    p->expiration_check_ms =
        settings_int(settings, BROKER_PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS);
    p->most_bytes = settings_int(settings, BROKER_METADATA_MAP_BYTES) / PRODUCING_SHARE;
    pthread_mutex_unlock(&p->lock);
}

/* ---- the table ------------------------------------------------------------------------------ */

void
producing_key(const struct log *log, uint8_t key[PRODUCING_KEY_BYTES])
{
    const struct log_options *options = log_options(log);
    memcpy(key, options->topic_id, STORE_ID_BYTES);
    bytes_put_i32(key + STORE_ID_BYTES, options->partition);
}

struct producing *
producings_find(struct producings *p, const uint8_t key[PRODUCING_KEY_BYTES])
{
    struct producing *one;
    HASH_FIND(hh, p->table, key, PRODUCING_KEY_BYTES, one);
    return one;
}

static struct producing *
find(struct producings *p, const struct log *log)
{
    uint8_t key[PRODUCING_KEY_BYTES];
    producing_key(log, key);
    return producings_find(p, key);
}

static void
drop(struct producings *p, struct producing *one)
{
    HASH_DEL(p->table, one);
    producers_fini(&one->state);
    buf_fini(&one->waiting);
    free(one);
}

void
producing_changed(struct producings *p, struct producing *one)
{
    one->changed = true;
    if (producings_time(&p->due_ms) >= 0)
        return;
    set_time(&p->due_ms, producings_now_ms(p) + PRODUCING_SAVE_MS);
    /* The loop may not have looked for a deadline since, if this is another thread. */
    task_wake(&p->task);
}

static int
get(struct producings *p, const struct log *log, struct producing **found)
{
    *found = find(p, log);
    if (*found)
        return 0;
    struct producing *one = calloc(1, sizeof *one);
    if (!one)
        return err_no_memory();
    producing_key(log, one->key);
    producers_init(&one->state);
    int rc = producing_load(p, one);
    if (rc == 0) {
        HASH_ADD(hh, p->table, key, PRODUCING_KEY_BYTES, one);
        rc = hash_added(&one->hh) ? 0 : err_no_memory();
    }
    if (rc < 0) {
        producers_fini(&one->state);
        free(one);
        return rc;
    }
    bool shrinks = producers_expire(&one->state, producings_now_ms(p), p->expiration_ms) > 0;
    *found = one;
    if (shrinks)
        producing_changed(p, one);
    if (producings_time(&p->check_ms) < 0) {
        set_time(&p->check_ms, producings_now_ms(p) + p->expiration_check_ms);
        task_wake(&p->task);
    }
    return 0;
}

/* ---- following the log ---------------------------------------------------------------------- */

static void
forget(struct producing *one, int64_t next_offset)
{
    producers_fini(&one->state);
    buf_clear(&one->waiting);
    one->next_offset = next_offset;
    one->saved_offset = 0;
}

static struct producer_batch
batch_of(const struct batch_header *header)
{
    return (struct producer_batch){
        .producer_id = header->producer_id,
        .epoch = header->producer_epoch,
        .first_sequence = header->base_sequence,
        .last_delta = header->last_offset_delta,
        .base_offset = header->base_offset,
        .append_time_ms = header->attributes & BATCH_ATTR_LOG_APPEND ? header->max_timestamp : -1,
    };
}

/** When a batch was written: what had been there at the last save is as old as that at least, and
 * may be of somebody who is forgotten since. */
static int64_t
wrote_ms(const struct producings *p, const struct producing *one, int64_t base_offset)
{
    return base_offset < one->saved_offset ? one->saved_ms : producings_now_ms(p);
}

static int
take_batch(struct producings *p, struct producing *one, const struct batch_header *header)
{
    int64_t then_ms = wrote_ms(p, one, header->base_offset);
    bool counts = header->producer_id >= 0 && header->base_sequence >= 0 &&
                  !(header->attributes & BATCH_ATTR_CONTROL) &&
                  producings_now_ms(p) - then_ms < p->expiration_ms;
    one->next_offset = batch_next_offset(header);
    producing_changed(p, one);
    if (!counts)
        return 0;
    struct producer_batch batch = batch_of(header);
    return producers_note(&one->state, &batch, then_ms);
}

static int
take_bytes(struct producings *p, struct producing *one, const struct buf *bytes)
{
    struct batch_header header;
    int rc = 0;
    for (size_t at = 0; at < bytes->length && rc == 0; at += batch_bytes(&header)) {
        rc = batch_header_read(bytes->data + at, bytes->length - at, &header);
        if (rc == BATCH_OK)
            rc = take_batch(p, one, &header);
        else if (rc > 0)
            rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "a batch is cut short");
    }
    return rc;
}

/** Reads on. 0 or a failure. */
static int
read_some(struct producings *p, struct producing *one, struct log *log)
{
    struct log_read_options options = {.offset = one->next_offset,
        .max_bytes = CATCH_UP_BYTES,
        .isolation = LOG_READ_END,
        .at_least_one = true};
    struct log_slice slice;
    struct buf bytes;
    int rc = log_read(log, &options, &slice);
    if (rc < 0)
        return rc;
    buf_init(&bytes);
    rc = log_slice_copy(&slice, &bytes);
    if (rc == 0)
        rc = take_bytes(p, one, &bytes);
    if (rc == 0 && slice.bytes == 0)
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "nothing can be read");
    buf_fini(&bytes);
    log_slice_release(&slice);
    return rc;
}

/** Whether this batch is in the log: 1, 0, or a failure. */
static int
has_batch(struct log *log, const struct producer_batch *batch)
{
    struct log_read_options options = {.offset = batch->base_offset,
        .max_bytes = 1,
        .isolation = LOG_READ_END,
        .at_least_one = true};
    struct log_slice slice;
    struct batch_header header;
    struct buf bytes;
    int rc = log_read(log, &options, &slice);
    if (rc < 0)
        return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;
    buf_init(&bytes);
    rc = log_slice_copy(&slice, &bytes);
    if (rc == 0 && batch_header_read(bytes.data, bytes.length, &header) == BATCH_OK) {
        struct producer_batch is = batch_of(&header);
        rc = producers_same(batch, &is);
    }
    buf_fini(&bytes);
    log_slice_release(&slice);
    return rc;
}

/** The log has lost its end since, from `lost_offset` on at the latest, and others may have written
 * there: what is known of that does not count, and the log is read once more for what those had
 * written before who are forgotten now. */
static void
cut(struct producings *p, struct producing *one, const struct log_bounds *bounds,
    int64_t lost_offset, bool is_fresh)
{
    if (lost_offset > one->next_offset)
        lost_offset = one->next_offset;
    if (lost_offset > bounds->end_offset)
        lost_offset = bounds->end_offset;
    if (lost_offset < bounds->start_offset)
        lost_offset = bounds->start_offset;
    producers_cut(&one->state, lost_offset);
    buf_clear(&one->waiting);
    one->saved_offset = lost_offset;
    /* Nobody knows when that was written: it counts as young. */
    if (!is_fresh)
        one->saved_ms = producings_now_ms(p);
    one->next_offset = bounds->start_offset;
}

/**
 * A power loss may have taken the end of the log, and something else may have been written there
 * since. Then what was saved is of another history: the newest batch that it knows tells. Without
 * this a batch that is gone would be taken for a repetition, and acknowledged.
 */
static int
prove(struct producings *p, struct producing *one, struct log *log, const struct log_bounds *bounds)
{
    bool is_fresh = one->loaded;
    struct producer_batch newest = {.base_offset = INT64_MAX};
    int64_t known_offset = one->loaded ? one->saved_offset : one->next_offset;
    int rc = known_offset <= bounds->end_offset;
    if (rc == 1 && one->loaded && producers_newest(&one->state, &newest) &&
        newest.base_offset >= bounds->start_offset)
        rc = has_batch(log, &newest);
    if (rc < 0)
        return rc;
    one->loaded = false;
    if (rc == 0)
        cut(p, one, bounds, newest.base_offset, is_fresh);
    /* What was written and removed before it was seen may be of any producer. */
    else if (known_offset < bounds->start_offset)
        forget(one, bounds->start_offset);
    if (one->next_offset < bounds->start_offset)
        one->next_offset = bounds->start_offset;
    return 0;
}

/** Takes in what is new. 0 when all of it was, PRODUCING_LATER, or a failure. */
static int
catch_up(struct producings *p, struct producing *one, struct log *log)
{
    struct log_bounds bounds;
    int rc = log_bounds(log, &bounds);
    if (rc == 0)
        rc = prove(p, one, log, &bounds);
    if (rc < 0)
        return rc;
    one->durable_offset = bounds.durable_offset;
    if (one->next_offset >= bounds.end_offset)
        return 0;
    rc = read_some(p, one, log);
    for (int i = 0; rc == -BUS_ERR_CORRUPT_MESSAGE && i < PASS_OVER_AT_ONCE &&
                    one->next_offset < bounds.end_offset;
         i++) {
        one->next_offset++;
        rc = one->next_offset < bounds.end_offset ? read_some(p, one, log) : 0;
    }
    if (rc < 0 && rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;
    return one->next_offset < bounds.end_offset ? PRODUCING_LATER : 0;
}

/** The state of a log, with all that is new in it. As producing_look(). */
static int
follow(struct producings *p, struct open_log *log, struct producing **one)
{
    int rc = get(p, log->log, one);
    if (rc < 0)
        return rc;
    (*one)->used_ms = producings_now_ms(p);
    return catch_up(p, *one, log->log);
}

int
producing_judge(struct producings *p, struct open_log *log, const struct producer_batch *batch,
    struct producer_batch *known)
{
    struct producing *one;
    pthread_mutex_lock(&p->lock);
    int rc = follow(p, log, &one);
    if (rc == 0)
        rc = producers_check(&one->state, batch, known);
    pthread_mutex_unlock(&p->lock);
    return rc;
}

int
producing_look(struct producings *p, struct open_log *log,
    int (*look)(void *context, const struct producers *state), void *context)
{
    struct producing *one;
    pthread_mutex_lock(&p->lock);
    int rc = follow(p, log, &one);
    if (rc == 0)
        rc = look(context, &one->state);
    pthread_mutex_unlock(&p->lock);
    return rc;
}

void
producing_note(struct producings *p, const struct open_log *log, const struct producer_batch *batch)
{
    pthread_mutex_lock(&p->lock);
    struct producing *one = find(p, log->log);
    /* Where a direct producer was faster the log is read, and what is not noted here comes then. */
    if (one && one->next_offset == batch->base_offset &&
        producers_note(&one->state, batch, producings_now_ms(p)) == 0) {
        one->next_offset = batch->base_offset + batch->last_delta + 1;
        producing_changed(p, one);
    }
    pthread_mutex_unlock(&p->lock);
}

/* ---- what the keeper tells ------------------------------------------------------------------ */

static int64_t
known(void *context, struct log *log)
{
    struct producings *p = context;
    struct producing *one = NULL;
    struct log_bounds bounds;
    pthread_mutex_lock(&p->lock);
    /* Fails for a topic that was deleted: log_end() comes before producings_delete(), so no entry
     * is made for it. And nothing is noted in between that these bounds do not have. */
    int rc = log_bounds(log, &bounds);
    if (rc == 0)
        rc = get(p, log, &one);
    if (rc == 0)
        rc = prove(p, one, log, &bounds);
    int64_t offset = rc == 0 ? one->next_offset : -1;
    if (rc == 0)
        one->used_ms = producings_now_ms(p);
    pthread_mutex_unlock(&p->lock);
    return offset;
}

static void
be_told(void *context, struct log *log, const struct store_told *told)
{
    struct producings *p = context;
    pthread_mutex_lock(&p->lock);
    struct producing *one = find(p, log);
    if (one && told->from <= one->next_offset && told->next_offset > one->next_offset) {
        if (told->batch && take_batch(p, one, told->batch) < 0)
            trace(TRACE_WARNING, "a producer is not remembered: %s", err_text());
        one->next_offset = told->next_offset;
        producing_changed(p, one);
    }
    pthread_mutex_unlock(&p->lock);
}

static int
keep(void *context, struct log *log)
{
    return producing_keep(context, log);
}

/* ---- upkeep --------------------------------------------------------------------------------- */

/** Forgets producers and partitions that have been silent. */
static void
expire(struct producings *p)
{
    int64_t now = producings_now_ms(p);
    bool any = false;
    for (struct producing *one = p->table, *next; one; one = next) {
        next = one->hh.next;
        if (producers_expire(&one->state, now, p->expiration_ms))
            producing_changed(p, one);
        if (!one->changed && now - one->used_ms >= IDLE_MS)
            drop(p, one);
        else
            any = true;
    }
    set_time(&p->check_ms, any ? now + p->expiration_check_ms : INT64_C(-1));
}

/** What fails is tried again. */
static void
save_all(struct producings *p, bool last)
{
    int rc = producings_save(p, last);
    pthread_mutex_lock(&p->lock);
    bool tell = rc < 0 && !p->save_failed;
    p->save_failed = rc < 0;
    pthread_mutex_unlock(&p->lock);
    if (tell)
        trace(TRACE_WARNING, "saving the states of producers: %s", err_text());
}

/** On the worker's thread. */
static void
save(void *context)
{
    save_all(context, false);
}

/** Saves what has changed and forgets silent producers, when it is time. */
static void
producings_run(struct producings *p)
{
    struct worker *flusher = p->options.flusher;
    int64_t now = producings_now_ms(p);
    int64_t check_ms = producings_time(&p->check_ms), due_ms = producings_time(&p->due_ms);
    bool checks = check_ms >= 0 && now >= check_ms, saves = due_ms >= 0 && now >= due_ms;
    if (!checks && !saves)
        return;
    pthread_mutex_lock(&p->lock);
    if (checks)
        expire(p);
    if (saves)
        set_time(&p->due_ms, -1);
    pthread_mutex_unlock(&p->lock);
    if (saves && worker_post(flusher, save, p) < 0)
        set_time(&p->due_ms, now + PRODUCING_SAVE_MS);
}

/** Does the work that is due and schedules the next run. */
static void
run_task(void *context)
{
    struct producings *p = context;
    producings_run(p);
    int64_t due_ms = producings_time(&p->due_ms), check_ms = producings_time(&p->check_ms);
    task_set_deadline(
        &p->task, due_ms < 0 || (check_ms >= 0 && check_ms < due_ms) ? check_ms : due_ms);
}

void
producings_delete(struct producings *p, const struct cluster_topic *topic)
{
    pthread_mutex_lock(&p->lock);
    for (struct producing *one = p->table, *next; one; one = next) {
        next = one->hh.next;
        if (memcmp(one->key, topic->id.b, STORE_ID_BYTES) == 0)
            drop(p, one);
    }
    pthread_mutex_unlock(&p->lock);
    if (producings_drop_rows(p, topic) < 0)
        trace(TRACE_WARNING, "the states of producers of topic %s stay in LMDB: %s", topic->name,
            err_text());
}

/* ---- the whole ------------------------------------------------------------------------------ */

int
producings_new(const struct producer_tracker_options *options, struct producings **producings)
{
    struct producings *p = calloc(1, sizeof *p);
    if (!p)
        return err_no_memory();
    int rc = task_init(&p->task, options->tasks, TASK_SYSTEM, run_task, p);
    if (rc < 0) {
        free(p);
        return rc;
    }
    struct store_producers table = {.known = known, .tell = be_told, .keep = keep, .context = p};
    p->options = *options;
    set_time(&p->due_ms, -1);
    set_time(&p->check_ms, -1);
    pthread_mutex_init(&p->saves, NULL);
    pthread_mutex_init(&p->lock, NULL);
    producings_configure(p);
    if (options->store) /* else there are no logs: a test of the doors */
        store_set_producers(options->store, &table);
    *producings = p;
    return 0;
}

void
producings_settle(struct producings *p)
{
    if (p)
        save_all(p, true);
}

void
producings_free(struct producings **producings)
{
    struct producings *p = *producings;
    if (!p)
        return;
    worker_drain(p->options.flusher);
    if (p->options.store)
        store_set_producers(p->options.store, NULL);
    save_all(p, true);
    while (p->table)
        drop(p, p->table);
    task_fini(&p->task);
    pthread_mutex_destroy(&p->saves);
    pthread_mutex_destroy(&p->lock);
    free(p);
    *producings = NULL;
}
