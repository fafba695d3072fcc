/* SPDX-License-Identifier: Apache-2.0
 * The feeds of consume.mode=latest; see latest_feed.h.
 *
 * For each partition, the thread repeats a search for the newest record below `goal`, the end that
 * the leader had reported when the search began:
 *
 *     ... done with ... | ... passed over ... | ... read, without a record ... | ...
 *                    scanned                 from                         next.offset    goal
 *
 * A search begins at `goal - 1`, and usually ends with one response. But a log may end with markers
 * and aborted records. The search then goes ever further back into what it has passed over. Its
 * result goes to the reader even if the log has grown meanwhile, or a fast writer would starve the
 * reader. A record is therefore at most about two transfers old when it arrives.
 */
#include "reader/latest_feed.h"

#include "base/check.h"
#include "base/cond.h"
#include "base/err.h"
#include "base/err_class.h"
#include "base/hash.h"
#include "base/lock_check.h"
#include "process/thread.h"
#include "shm/wait.h"

#include <stdlib.h>
#include <string.h>

/* Only the last record of a response is used, and the others delay it. A larger batch still arrives
 * if its partition is the first in the response that has any. */
enum { PARTITION_BYTES_MAX = 8 << 10 };

/* What a reader needs of a series of responses. Either buffer may be empty. */
struct newest {
    struct fetch_state records; /* the last response that had a record */
    struct fetch_state tail;    /* the last one after that; it only advances the position */
};

struct feed_partition {
    UT_hash_handle hh;
    uint64_t id; /* the `request_id` of its reader, which a seek zeroes */
    struct uuid topic_id;
    int32_t index;
    bool has_reader;   /* only used within latest_feed_serve() */
    bool is_requested; /* it is in the request in flight */

    struct fetch_state next; /* the status, and the next request; has no batches */
    int64_t scanned, from;
    int32_t scanned_epoch; /* of the batch before `scanned` */
    int64_t goal;          /* -1 until the connection has brought a response */
    int64_t known_end;     /* of the last response, or -1 */
    uint64_t served_round; /* the last in which it got batches */

    struct newest found; /* by the search in progress */
    struct newest ready; /* for the reader */
    char topic[];
};

struct latest_feed {
    struct reader_context *context;
    int32_t node;
    pthread_t thread;

    /* Only the thread uses these. */
    struct conn *conn; /* owned; NULL: must be opened */
    uint64_t round;    /* the number of responses */
    struct backoff backoff;
    bool is_quiet;          /* the last response had no batches */
    int64_t short_until_ns; /* a partition that has failed may return until then */

    pthread_mutex_t lock; /* a leaf lock; guards the members below, and the partitions */
    pthread_cond_t changed;
    struct feed_partition *partitions; /* hash table by id */
    bool lacks_partition;              /* one was added since the last request */
    bool is_unreachable;               /* the last request has had no response */
    bool is_stopping;
    bool is_complete;               /* the request has ended */
    struct conn_response *response; /* owned; NULL if the connection was lost */
};

/* ---- the search ------------------------------------------------------------------------------ */

/* Replaces the batches of `to` with those of `from`, which is empty afterwards. */
static void
move_batches(struct fetch_state *to, struct fetch_state *from)
{
    fetch_state_drop_batches(to);
    to->batches = from->batches;
    to->size = from->size;
    to->offset = from->offset;
    to->epoch = from->epoch;
    from->batches = NULL;
    from->size = 0;
}

static bool
has_record(struct fetch_state buffer)
{
    const uint8_t *bytes;
    struct batch_header header;
    while (fetch_state_next(&buffer, &bytes, &header))
        if (batch_has_data(&header))
            return true;
    return false;
}

/* Takes the batches of `buffer`, if it has any. Returns true if they have a record. */
static bool
newest_add(struct newest *newest, struct fetch_state *buffer)
{
    if (has_record(*buffer)) {
        fetch_state_drop_batches(&newest->tail);
        move_batches(&newest->records, buffer);
        return true;
    }

    if (buffer->batches)
        move_batches(&newest->tail, buffer);
    return false;
}

static void
newest_fini(struct newest *newest)
{
    fetch_state_drop_batches(&newest->records);
    fetch_state_drop_batches(&newest->tail);
}

static void
search_from(struct feed_partition *p, int64_t offset)
{
    p->from = p->next.offset = max_i64(offset, p->scanned);
    p->next.epoch = p->from == p->scanned ? p->scanned_epoch : -1;
}

static void
begin_search(struct feed_partition *p)
{
    p->goal = p->known_end;
    search_from(p, p->goal - 1);
}

/*
 * Handles the deleted offsets that the leader has skipped, if any. A later record supersedes them.
 * Without one, the latest value may be lost, and the reader must report that by a reset.
 */
static void
pass_gap(struct fetch_state *next)
{
    if (next->gap_end > 0 && next->status == FETCH_ACTIVE && !has_record(*next)) {
        fetch_state_drop_batches(next);
        fetch_state_fail(next, -BUS_ERR_OFFSET_OUT_OF_RANGE);
    }
    next->gap_end = 0;
}

/* Continues with the response in `p->next`. Returns true if the reader has new batches. */
static bool
advance_search(struct feed_partition *p)
{
    /* The batch of another partition may have filled the response. By now, the last offset may be
     * a later one. */
    bool has_missed_turn = !p->next.batches && p->from > p->scanned && p->from == p->goal - 1;

    if (newest_add(&p->found, &p->next) || p->from == p->scanned) {
        p->scanned = p->from = p->next.offset;
        p->scanned_epoch = p->next.epoch;
    }

    if (p->goal < 0 || p->goal > p->known_end || has_missed_turn)
        begin_search(p);
    if (p->next.offset < p->goal)
        return false;

    /* The range has no record, so double it. */
    if (p->from > p->scanned) {
        fetch_state_drop_batches(&p->found.tail);
        search_from(p, p->from - (p->goal - p->from));
        return false;
    }

    bool has_batches = p->found.records.batches || p->found.tail.batches;
    newest_add(&p->ready, &p->found.records);
    newest_add(&p->ready, &p->found.tail);
    begin_search(p);
    return has_batches;
}

/* ---- the thread ------------------------------------------------------------------------------ */

/* Waits for a change. Returns false at the deadline. Lock held. */
static bool
await_change(struct latest_feed *feed, int64_t deadline_ns)
{
    MUST_HOLD(&feed->lock);
    const struct timespec until = {deadline_ns / 1000000000, deadline_ns % 1000000000};
    return pthread_cond_timedwait(&feed->changed, &feed->lock, &until) == 0;
}

/* Runs on the connection's thread. */
static void
on_response(void *context, int rc, struct conn_response *response)
{
    struct latest_feed *feed = context;
    (void)rc; /* every failure of a call that was started leads to a retry */
    pthread_mutex_lock(&feed->lock);
    feed->response = response;
    feed->is_complete = true;
    pthread_cond_signal(&feed->changed);
    pthread_mutex_unlock(&feed->lock);
}

static int
compare_served(const struct feed_partition *a, const struct feed_partition *b)
{
    return (a->served_round > b->served_round) - (a->served_round < b->served_round);
}

/*
 * Lists the active partitions. Only one of them can get a large batch, so those that have waited
 * longest come first. Returns 0 or NO_MEMORY. Lock held.
 */
static int
fill_partitions(struct latest_feed *feed, struct fetch_request *request, struct arena *arena)
{
    MUST_HOLD(&feed->lock);
    size_t count = HASH_COUNT(feed->partitions);
    int64_t max_bytes =
        min_i64(feed->context->settings->max_partition_fetch_bytes, PARTITION_BYTES_MAX);
    struct fetch_request_topic_partition *entry = arena_array(arena, count, sizeof *entry);
    request->topics = arena_array(arena, count, sizeof *request->topics);
    if (!entry || !request->topics)
        return -BUS_ERR_NO_MEMORY;

    HASH_SORT(feed->partitions, compare_served);
    for (struct feed_partition *p = feed->partitions; p; p = p->hh.next) {
        p->is_requested = p->next.status == FETCH_ACTIVE;
        if (!p->is_requested)
            continue;

        /* The owner may free the partition while the request is being encoded. */
        const char *name = arena_string(arena, p->topic, strlen(p->topic));
        if (!name)
            return -BUS_ERR_NO_MEMORY;
        const struct fetch_source source = {name, p->topic_id, p->index};
        fetch_request_add(request, entry++, &source, (int32_t)max_bytes, &p->next);
    }
    feed->lacks_partition = false;
    return 0;
}

/* Returns 0, or an error of conn_start(). Lock held, but released meanwhile. */
static int
send_request(struct latest_feed *feed, struct fetch_request *request)
{
    struct arena arena;
    arena_init(&arena, FETCH_REQUEST_BYTES_MAX);
    int rc = fill_partitions(feed, request, &arena);
    feed->is_complete = false;

    pthread_mutex_unlock(&feed->lock);
    const struct bus *bus = feed->context->bus;
    if (rc == 0 && !feed->conn)
        rc = conn_open_routed(bus->conn, &bus->settings, feed->node, &feed->conn);
    if (rc == 0)
        rc = conn_start(feed->conn, API_FETCH, request, on_response, feed, NULL);
    arena_fini(&arena);
    pthread_mutex_lock(&feed->lock);
    return rc;
}

/*
 * Sends a request, and waits for `feed->response`. Returns 0, one of ERRS_NOT_SENT if the request
 * should be repeated, or an error for the readers. Lock held, but released meanwhile.
 */
static int
call_leader(struct latest_feed *feed)
{
    /* As in the fetcher, a long poll must be cancelled if it lacks a partition. */
    int64_t now_ns = clock_mono_ns();
    bool is_long_poll = feed->is_quiet && now_ns >= feed->short_until_ns;
    struct fetch_request request = fetch_request_new(feed->context, is_long_poll);
    int rc = send_request(feed, &request);
    if (rc < 0)
        return rc;

    int64_t timeout_ms = request.max_wait_ms + feed->context->bus->settings.request_timeout_ms;
    while (!feed->is_complete && !feed->is_stopping && !(is_long_poll && feed->lacks_partition))
        if (!await_change(feed, now_ns + timeout_ms * NS_PER_MS))
            break;

    if (!feed->is_complete) {
        pthread_mutex_unlock(&feed->lock);
        conn_close(&feed->conn);
        pthread_mutex_lock(&feed->lock);
    }
    return feed->response ? 0 : -BUS_ERR_DAEMON_UNAVAILABLE;
}

/* Passes each partition its part of the response. Lock held. */
static void
handle_response(struct latest_feed *feed)
{
    MUST_HOLD(&feed->lock);
    bool has_news = feed->is_unreachable;
    feed->is_unreachable = false;
    feed->round++;
    feed->is_quiet = true;
    feed->backoff = (struct backoff){0};

    for (struct feed_partition *p = feed->partitions; p; p = p->hh.next) {
        if (!p->is_requested)
            continue;

        has_news |= p->known_end < 0; /* its first response may end a stall */
        fetch_state_receive(
            &p->next, p->index, feed->context, feed->response->message, &p->known_end);
        pass_gap(&p->next);
        if (p->next.batches) {
            p->served_round = feed->round;
            feed->is_quiet = false;
        }

        if (p->next.status == FETCH_ACTIVE) {
            has_news |= advance_search(p);
        } else {
            feed->short_until_ns = clock_mono_ns() + 2 * settings_retry_ns(feed->context->settings);
            has_news = true;
        }
    }

    conn_response_free(&feed->response);
    if (has_news)
        wait_word_wake(&feed->context->fetcher.word);
}

/* Handles an error of call_leader(). Lock held. */
static void
handle_failure(struct latest_feed *feed, int rc)
{
    MUST_HOLD(&feed->lock);
    feed->is_quiet = false;
    backoff_fail(
        &feed->backoff, clock_mono_ns(), NS_PER_MS, settings_retry_ns(feed->context->settings));

    /* After an outage, the old goal would yield an old record. The leader may also have lost
     * records, which only a request with an epoch shows. */
    for (struct feed_partition *p = feed->partitions; p; p = p->hh.next) {
        if (p->next.status != FETCH_ACTIVE)
            continue;
        p->goal = -1;
        search_from(p, p->scanned);
        if (!err_is_in(rc, ERRS_NOT_SENT))
            fetch_state_fail(&p->next, rc);
    }

    /* The owner logs a leader that stays unreachable. */
    feed->is_unreachable = true;
    wait_word_wake(&feed->context->fetcher.word);
}

static bool
has_active_partition(const struct latest_feed *feed)
{
    for (const struct feed_partition *p = feed->partitions; p; p = p->hh.next)
        if (p->next.status == FETCH_ACTIVE)
            return true;
    return false;
}

static void *
run_feed(void *context)
{
    struct latest_feed *feed = context;
    pthread_mutex_lock(&feed->lock);
    while (!feed->is_stopping) {
        int rc;
        if (!has_active_partition(feed))
            pthread_cond_wait(&feed->changed, &feed->lock);
        else if (clock_mono_ns() < feed->backoff.due_ns)
            await_change(feed, feed->backoff.due_ns);
        else if ((rc = call_leader(feed)) < 0)
            handle_failure(feed, rc);
        else
            handle_response(feed);
    }
    pthread_mutex_unlock(&feed->lock);

    conn_close(&feed->conn);
    return NULL;
}

/* ---- the owner ------------------------------------------------------------------------------- */

/* Starts to follow a reader's partition. Returns NULL if out of memory. Lock held. */
static struct feed_partition *
add_partition(struct latest_feed *feed, struct partition_reader *reader)
{
    MUST_HOLD(&feed->lock);
    size_t name_bytes = strlen(reader->topic) + 1;
    struct feed_partition *p = calloc(1, sizeof *p + name_bytes);
    if (!p)
        return NULL;

    p->id = reader->fetch.request_id = ++feed->context->fetcher.last_request_id;
    memcpy(p->topic, reader->topic, name_bytes);
    p->topic_id = reader->topic_id;
    p->index = reader->partition;
    p->next.status = FETCH_ACTIVE;
    p->scanned = reader->fetch.offset;
    p->scanned_epoch = reader->fetch.epoch;
    p->goal = p->known_end = -1;
    search_from(p, p->scanned);

    HASH_ADD(hh, feed->partitions, id, sizeof p->id, p);
    if (!hash_added(&p->hh)) {
        free(p);
        return NULL;
    }

    feed->lacks_partition = true;
    pthread_cond_signal(&feed->changed);
    return p;
}

static void
remove_partition(struct latest_feed *feed, struct feed_partition *p)
{
    HASH_DEL(feed->partitions, p);
    newest_fini(&p->found);
    newest_fini(&p->ready);
    free(p);
}

/* Passes a reader the next of: a record, the batches after it, an error. Returns false if none. */
static bool
serve_reader(struct feed_partition *p, struct partition_reader *reader)
{
    struct fetch_state *fetch = &reader->fetch;
    if (p->known_end >= 0) {
        reader->known_end = p->known_end;
        reader_set_leader_end(reader, p->next.high_watermark);
    }

    /* A newer record replaces a buffer that the reader has not begun, as when the last poll has
     * returned the record of another partition. */
    if (p->ready.records.batches && fetch->at == 0) {
        move_batches(fetch, &p->ready.records);
        return true;
    }
    if (fetch->batches)
        return false; /* the reader wakes the fetcher when it frees them */

    if (p->ready.tail.batches) {
        move_batches(fetch, &p->ready.tail);
        return true;
    }
    if (p->next.status == FETCH_ACTIVE)
        return false;

    /* The reader's error names its position, past which the program must seek. */
    if (p->next.error == -BUS_ERR_CORRUPT_MESSAGE) {
        reader_move(reader, p->next.offset);
        reader->epoch = p->next.epoch;
    }
    *fetch = p->next;
    return true;
}

struct feed_result
latest_feed_serve(struct latest_feed *feed, struct partition_reader *const *readers, size_t count)
{
    pthread_mutex_lock(&feed->lock);
    struct feed_result result = {
        .has_responded = !feed->is_unreachable, .is_unreachable = feed->is_unreachable};
    for (size_t i = 0; i < count; i++) {
        struct partition_reader *reader = readers[i];
        if (!reader_fetches_from(reader, feed->node))
            continue;

        struct feed_partition *p;
        HASH_FIND(hh, feed->partitions, &reader->fetch.request_id, sizeof p->id, p);
        if (p || (p = add_partition(feed, reader))) {
            p->has_reader = true;
            result.has_responded &= p->known_end >= 0;
            result.has_progress |= serve_reader(p, reader);
        } else {
            fetch_state_fail(&reader->fetch, -BUS_ERR_NO_MEMORY);
            result.has_progress = true;
        }
        reader_check_invariants(reader);
    }

    /* The other partitions were paused, repositioned or revoked, or have another leader. */
    for (struct feed_partition *p = feed->partitions, *next; p; p = next) {
        next = p->hh.next;
        if (p->has_reader)
            p->has_reader = false;
        else
            remove_partition(feed, p);
    }
    pthread_mutex_unlock(&feed->lock);
    return result;
}

static void
destroy_feed(struct latest_feed *feed)
{
    while (feed->partitions)
        remove_partition(feed, feed->partitions);
    pthread_cond_destroy(&feed->changed);
    pthread_mutex_destroy(&feed->lock);
    free(feed);
}

int
latest_feed_new(struct reader_context *context, int32_t node, struct latest_feed **out)
{
    struct latest_feed *feed = calloc(1, sizeof *feed);
    if (!feed)
        return err_no_memory();
    feed->context = context;
    feed->node = node;

    cond_init_monotonic(&feed->changed);
    pthread_mutex_init(&feed->lock, NULL);

    int errnum = thread_start(&feed->thread, THREAD_STACK_SMALL, run_feed, feed);
    if (errnum != 0) {
        destroy_feed(feed);
        return err_sys(errnum, "cannot start a thread");
    }
    *out = feed;
    return 0;
}

void
latest_feed_free(struct latest_feed **feed)
{
    struct latest_feed *old = *feed;
    *feed = NULL;
    if (!old)
        return;

    pthread_mutex_lock(&old->lock);
    old->is_stopping = true;
    pthread_cond_signal(&old->changed);
    pthread_mutex_unlock(&old->lock);

    pthread_join(old->thread, NULL);
    destroy_feed(old);
}
