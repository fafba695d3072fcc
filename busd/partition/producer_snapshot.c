/* SPDX-License-Identifier: Apache-2.0
 * The rows of producers in LMDB. A value has three numbers of 64 bits in front of the packed state:
 * the offset up to which it is right, how much of that was on stable storage, and when it was
 * saved.
 */
#include "partition/producer_tracker_internal.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "storage/manager/manager.h"

#include <stdlib.h>
#include <string.h>

enum {
    HEAD_BYTES = 8 + 8 + 8,
    LARGE_BYTES = 64 << 10, /* a row of some 500 producers */
    SAVED_BYTES = 4 << 20,  /* in one transaction: LMDB needs room for the old rows and the new */
};

static struct meta *
meta_of(const struct producings *p)
{
    return p->options.controller->meta;
}

/* ---- loading -------------------------------------------------------------------------------- */

/** The monotonic clock of then is that of now, or began anew with the machine: then less time
 * seems to have passed than did, and nobody is forgotten too early. */
static int64_t
saved_ms(const struct producings *p, const uint8_t *head)
{
    int64_t now_ms = producings_now_ms(p), then_ms = bytes_get_i64(head + 16);
    return then_ms >= 0 && then_ms < now_ms ? then_ms : now_ms;
}

int
producing_load(struct producings *p, struct producing *one)
{
    struct buf value;
    struct meta_row row = {.key = one->key, .key_bytes = PRODUCING_KEY_BYTES};
    buf_init(&value);
    int rc = meta_table_load(meta_of(p), META_PRODUCERS, &row, &value);
    if (rc == 0 && value.length > HEAD_BYTES) {
        one->saved_ms = saved_ms(p, value.data);
        rc = producers_unpack(
            &one->state, value.data + HEAD_BYTES, value.length - HEAD_BYTES, one->saved_ms);
        one->loaded = rc == 0;
    }
    if (one->loaded) {
        one->saved_offset = bytes_get_i64(value.data);
        /* Behind the durable end the log may have been lost and written anew: read it again. */
        one->next_offset = one->durable_offset = bytes_get_i64(value.data + 8);
        one->stored_bytes = value.length;
    }
    buf_fini(&value);
    return rc == META_TABLE_NONE || rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;
}

/* ---- saving --------------------------------------------------------------------------------- */

/** Rows to be written, which point into `bytes` at the end. */
struct rows {
    struct buf bytes; /* keys and values, one behind the other */
    struct meta_row *rows;
    size_t count, capacity;
    int64_t room; /* bytes by which all rows in LMDB may grow */
    bool crowded; /* some were left out */
};

/** Appends key and value. 0 or NO_MEMORY. */
static int
pack(const struct producings *p, const struct producing *one, struct buf *out)
{
    int64_t durable_offset =
        one->durable_offset < one->next_offset ? one->durable_offset : one->next_offset;
    uint8_t *head = buf_extend(out, PRODUCING_KEY_BYTES + HEAD_BYTES);
    if (!head)
        return err_no_memory();
    memcpy(head, one->key, PRODUCING_KEY_BYTES);
    head += PRODUCING_KEY_BYTES;
    bytes_put_i64(head, one->next_offset);
    bytes_put_i64(head + 8, durable_offset);
    bytes_put_i64(head + 16, producings_now_ms(p));
    return producers_pack(&one->state, producings_now_ms(p), out);
}

/** Adds the row that begins at `from` in the bytes. Large ones do not grow where they would take
 * the room of others: anybody can invent producers, and what is not here is read from the log. */
static int
add_row(struct producing *one, struct rows *all, size_t from)
{
    if (buf_failed(&all->bytes) || !ARRAY_RESERVE(all->rows, all->capacity, all->count + 1))
        return err_no_memory();
    size_t bytes = all->bytes.length - from - PRODUCING_KEY_BYTES;
    int64_t growth = (int64_t)bytes - (int64_t)one->stored_bytes;
    if (growth > all->room && bytes >= LARGE_BYTES) {
        all->bytes.length = from;
        all->crowded = true;
        return 0;
    }
    all->room -= growth;
    all->rows[all->count++] =
        (struct meta_row){.key_bytes = PRODUCING_KEY_BYTES, .value_bytes = bytes};
    one->stored_bytes = bytes;
    return 0;
}

/** Adds the state as it is. Under `lock`. */
static int
add(struct producings *p, struct producing *one, struct rows *all)
{
    size_t from = all->bytes.length;
    int rc = pack(p, one, &all->bytes);
    if (rc == 0)
        rc = add_row(one, all, from);
    one->changed = false;
    if (rc < 0 || one->unflushed)
        producing_changed(p, one);
    buf_fini(&one->waiting);
    return rc;
}

/** Adds the row that was waiting for the log, if that has come so far, and has the present state
 * wait in its place. Under `lock`. */
static int
add_flushed(struct producings *p, struct producing *one, struct rows *all)
{
    size_t from = all->bytes.length;
    int rc = 0;
    producing_changed(p, one);
    if (one->waiting.length > 0 && one->durable_offset < one->waiting_offset)
        return 0;
    if (one->waiting.length > 0) {
        bytes_put_i64(one->waiting.data + PRODUCING_KEY_BYTES + 8, one->waiting_offset);
        buf_put(&all->bytes, one->waiting.data, one->waiting.length);
        rc = add_row(one, all, from);
    }
    buf_clear(&one->waiting);
    one->waiting_offset = one->next_offset;
    if (rc == 0)
        rc = pack(p, one, &one->waiting);
    if (rc < 0)
        buf_clear(&one->waiting);
    return rc;
}

/** The older rows may be worth nothing: what they were made of may be gone from the log. */
static void
save_again(struct producings *p, const struct rows *all)
{
    pthread_mutex_lock(&p->lock);
    for (size_t i = 0; i < all->count; i++) {
        struct producing *one = producings_find(p, all->rows[i].key);
        if (one)
            producing_changed(p, one);
    }
    pthread_mutex_unlock(&p->lock);
}

static int
save_rows(struct producings *p, const struct rows *all)
{
    int rc = 0;
    for (size_t from = 0, to = 0; rc == 0 && from < all->count; from = to) {
        size_t bytes = 0;
        while (to < all->count && (to == from || bytes + all->rows[to].value_bytes <= SAVED_BYTES))
            bytes += all->rows[to++].value_bytes;
        rc = meta_table_save(meta_of(p), META_PRODUCERS, all->rows + from, to - from);
    }
    return rc;
}

/** Begins to collect. Under `saves`. */
static int
begin_rows(struct producings *p, struct rows *all)
{
    int64_t used = meta_table_bytes(meta_of(p), META_PRODUCERS);
    *all = (struct rows){.room = p->most_bytes - used};
    return used < 0 ? (int)used : 0;
}

static void
tell_crowded(struct producings *p, const struct rows *all)
{
    if (all->crowded && !p->told_crowded)
        trace(TRACE_WARNING,
            "the states of producers fill a quarter of metadata.map.bytes: where very many have "
            "written, the next start reads the log instead");
    p->told_crowded |= all->crowded;
}

/** Writes the rows, unless collecting them has failed, and releases them. Under `saves`. */
static int
write_rows(struct producings *p, struct rows *all, int rc)
{
    const uint8_t *at = all->bytes.data;
    for (size_t i = 0; i < all->count; i++) {
        all->rows[i].key = at;
        all->rows[i].value = at + PRODUCING_KEY_BYTES;
        at += PRODUCING_KEY_BYTES + all->rows[i].value_bytes;
    }
    tell_crowded(p, all);
    if (rc == 0)
        rc = save_rows(p, all);
    if (rc < 0)
        save_again(p, all);
    free(all->rows);
    buf_fini(&all->bytes);
    return rc;
}

/** What was flushed since the last look need not be read again. */
static void
note_flushed(void *context, struct log *log)
{
    struct producings *p = context;
    struct log_bounds bounds;
    uint8_t key[PRODUCING_KEY_BYTES];
    producing_key(log, key);
    if (log_bounds(log, &bounds) < 0)
        return;
    pthread_mutex_lock(&p->lock);
    struct producing *one = producings_find(p, key);
    if (one && one->changed) {
        one->durable_offset = bounds.durable_offset;
        one->unflushed = bounds.durable_offset < one->next_offset;
    }
    pthread_mutex_unlock(&p->lock);
}

int
producings_save(struct producings *p, bool last)
{
    struct rows all;
    pthread_mutex_lock(&p->saves);
    int rc = begin_rows(p, &all);
    if (p->options.store)
        store_each(p->options.store, note_flushed, p);
    pthread_mutex_lock(&p->lock);
    for (struct producing *one = p->table; one && rc == 0; one = one->hh.next)
        if (one->changed) {
            rc = one->unflushed && !last ? add_flushed(p, one, &all) : add(p, one, &all);
            one->unflushed = false; /* a log that is closed is not asked again */
        }
    pthread_mutex_unlock(&p->lock);
    rc = write_rows(p, &all, rc);
    pthread_mutex_unlock(&p->saves);
    return rc;
}

int
producing_keep(struct producings *p, struct log *log)
{
    struct rows all;
    uint8_t key[PRODUCING_KEY_BYTES];
    producing_key(log, key);
    pthread_mutex_lock(&p->saves);
    int rc = begin_rows(p, &all);
    note_flushed(p, log);
    pthread_mutex_lock(&p->lock);
    struct producing *one = producings_find(p, key);
    if (rc == 0 && one && one->changed) {
        rc = add(p, one, &all);
        one->unflushed = false;
    }
    pthread_mutex_unlock(&p->lock);
    rc = write_rows(p, &all, rc);
    pthread_mutex_unlock(&p->saves);
    if (rc == 0 && all.crowded)
        rc = err_set(BUS_ERR_LIMIT_REACHED, "there is no room for so many producers in LMDB");
    return rc;
}

/* ---- the end of a topic --------------------------------------------------------------------- */

int
producings_drop_rows(struct producings *p, const struct cluster_topic *topic)
{
    size_t count = (size_t)topic->partition_count;
    uint8_t(*keys)[PRODUCING_KEY_BYTES] = calloc(count, PRODUCING_KEY_BYTES);
    struct meta_row *rows = calloc(count, sizeof *rows);
    for (size_t i = 0; keys && rows && i < count; i++) {
        memcpy(keys[i], topic->id.b, STORE_ID_BYTES);
        bytes_put_i32(keys[i] + STORE_ID_BYTES, (int32_t)i);
        rows[i] = (struct meta_row){.key = keys[i], .key_bytes = PRODUCING_KEY_BYTES};
    }
    pthread_mutex_lock(&p->saves);
    int rc =
        keys && rows ? meta_table_save(meta_of(p), META_PRODUCERS, rows, count) : err_no_memory();
    pthread_mutex_unlock(&p->saves);
    free(keys);
    free(rows);
    return rc;
}
