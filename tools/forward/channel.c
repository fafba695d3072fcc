/* SPDX-License-Identifier: Apache-2.0
 * Sends the queues of the partitions to the target; see channel.h.
 */
#include "forward/channel.h"

#include "base/list.h"
#include "forward/receipts.h"
#include "forward/remote.h"
#include "forward/store.h"

#include <stdlib.h>

enum {
    /* The window limits the bytes on their way, and so the time for which a new record waits. */
    WINDOW_BYTES_MIN = 16384,
    WINDOW_BYTES_MAX = 1000000, /* also fits Kafka's default max.message.bytes */
    WINDOW_GROWTH = 4,
    WINDOW_SHARES_MAX = 4, /* an idempotent producer has only five requests in flight */
    SMALL_BYTES = 32768,   /* no link or broker has trouble with a batch of this size */
    REQUEST_BYTES = 512,   /* more than a request adds to a batch */
    LIMIT_MS = 600000,     /* how long a partition remembers that a size has failed */
    ROUND_MS = 500,        /* between transactions that do not fill the window */
    DRAIN_MS = 2000,       /* for the other batches, before a channel is closed for one */
    OPEN_TIMEOUT_MS = 60000,
    IDLE_MS = 90000, /* after which the isolated channel is closed */
};

struct channel {
    enum channel_kind kind;
    void *sink; /* NULL while it is closed */
    enum {
        CHANNEL_OPENING,
        CHANNEL_READY,
        CHANNEL_STALLED, /* a batch is overdue */
        CHANNEL_FAILING,
    } state;
    struct hold hold;
    int64_t opened_ms, needed_until_ms, next_round_ms;
    int batches;
    int64_t bytes;       /* of those batches */
    int64_t acked_bytes; /* of all batches so far */
    int64_t wire_bytes;  /* of the sink, when it last made progress */
};

struct channels {
    struct channel all[CHANNELS];
    int64_t window_bytes;
};

static enum batch_status
status_of(const struct partition *p)
{
    /* Relaxed: collect_answers() has acquired it. */
    return p->batch.is_answered ? atomic_load_explicit(&p->batch.status, memory_order_relaxed)
                                : BATCH_FAILED;
}

static void
release_batch(struct partition *p)
{
    p->batch.channel->batches--;
    p->batch.channel->bytes -= p->batch.bytes;
    p->batch.channel = NULL;
}

static int
open_channel(struct link *link, struct channel *c)
{
    c->state = CHANNEL_OPENING;
    c->opened_ms = clock_mono_ms();
    c->wire_bytes = 0;
    return link->sink->open(link, c->kind, &c->sink);
}

static void
close_channel(struct link *link, struct channel *c)
{
    if (c->sink)
        link->sink->close(c->sink);
    c->sink = NULL;
    for (struct partition *p = link->partitions; p; p = p->next)
        if (p->batch.channel == c)
            release_batch(p);
}

/* ---- results --------------------------------------------------------------------------------- */

static void
complete_batch(struct link *link, struct partition *p)
{
    if (p->write_hold.failures > 0 || p->topic->write_hold.failures > 0)
        trace(TRACE_INFO, "%s-%d continues", p->topic->name, p->index);
    release_batch(p);
    partition_advance(p, p->batch.count);
    p->is_dirty = !link->is_inbound; /* a local transaction includes the position */
    p->topic->write_hold = (struct hold){0};
    p->topic->is_suspect = false;
}

static void
halve_batches(struct partition *p)
{
    p->limit_bytes = p->batch.bytes / 2;
    p->limit_until_ms = clock_mono_ms() + LIMIT_MS;
}

/* Halving a rejected batch leads to the record at fault, or to a size that the target accepts. */
static int
handle_rejection(struct link *link, struct partition *p)
{
    if (p->batch.count > 1) {
        halve_batches(p);
        p->suspect_records = p->batch.count;
        return 0;
    }
    p->limit_until_ms = 0;
    int rc = link->dead_letters ? store_dead_letter(link, p, p->batch.error) : 0;
    if (rc == 0)
        partition_fail_write(p);
    return rc;
}

/* Ends a batch that has failed with err_text(). */
static int
fail_batch(struct link *link, struct partition *p, enum batch_status status)
{
    bool was_alone = p->batch.channel->kind == CHANNEL_ISOLATED;
    release_batch(p);
    /* A transaction that has failed returns the first error for its other batches too. */
    if (link->is_exactly_once && !was_alone && status > BATCH_FAILED) {
        if (status == BATCH_REJECTED)
            p->suspect_records = p->batch.count;
        else
            p->topic->is_suspect = true;
        return 0;
    }
    if (status == BATCH_REJECTED)
        return handle_rejection(link, p);
    if (status == BATCH_TOPIC_FAILED) {
        /* This explains the transaction that has made the others suspect. */
        for (struct topic *t = link->topics; t && p->topic->is_suspect; t = t->hh.next)
            t->is_suspect = t == p->topic;
        p->topic->is_suspect = false;
        topic_fail_write(p->topic);
        return 0;
    }
    if (p->batch.bytes > 2 * SMALL_BYTES)
        halve_batches(p);
    p->suspect_records = 1;
    if (was_alone)
        partition_fail_write(p);
    return 0;
}

/* Sizes the window so that the link transfers it in remote_transfer_ms(). */
static void
adapt_window(struct link *link, const struct sent_batch *b)
{
    int64_t *window = &link->channels->window_bytes;
    int64_t bytes = b->channel->acked_bytes - b->acked_before;
    int64_t possible = bytes * remote_transfer_ms(link) / (clock_mono_ms() - b->sent_ms + 1);
    if (possible < bytes)
        *window = max_i64(min_i64(*window, possible), WINDOW_BYTES_MIN);
    else
        *window =
            min_i64(max_i64(*window, min_i64(possible, WINDOW_GROWTH * bytes)), WINDOW_BYTES_MAX);
}

static int
handle_answer(struct link *link, struct channel *c, struct partition *p)
{
    enum batch_status status = status_of(p);
    if (status == BATCH_OK) {
        c->acked_bytes += p->batch.bytes;
        if (!link->is_inbound) {
            adapt_window(link, &p->batch);
            remote_record_contact(link);
            receipts_check_batch(link, p);
        }
        if (!link->is_exactly_once)
            complete_batch(link, p);
    } else if (link->is_exactly_once || status <= BATCH_FAILED) {
        c->state = CHANNEL_FAILING;
    } else {
        err_set(BUS_ERR_INVALID_REQUEST, "%s", p->batch.error);
        return fail_batch(link, p, status);
    }
    return 0;
}

/* A batch makes progress while it or an earlier one is transmitted or answered. */
static int
collect_answers(struct link *link, struct channel *c)
{
    int64_t now_ms = clock_mono_ms(), answered_ms = INT64_MAX, wire_from = INT64_MAX;
    int64_t wire_bytes = link->sink->wire_bytes ? link->sink->wire_bytes(c->sink) : 0;
    if (wire_bytes > c->wire_bytes) {
        wire_from = c->wire_bytes;
        c->wire_bytes = wire_bytes;
    }
    int rc = 0;
    for (struct partition *p = link->partitions; p && rc >= 0; p = p->next) {
        struct sent_batch *b = &p->batch;
        /* Acquire: pairs with partition_report(). */
        if (b->channel != c || b->is_answered ||
            atomic_load_explicit(&b->pending, memory_order_acquire) > 0)
            continue;
        b->is_answered = true;
        answered_ms = min_i64(answered_ms, b->sent_ms);
        rc = handle_answer(link, c, p);
    }
    for (struct partition *p = link->partitions; p; p = p->next)
        if (p->batch.channel == c &&
            (p->batch.sent_ms >= answered_ms || p->batch.wire_end > wire_from))
            p->batch.progress_ms = now_ms;
    return rc;
}

/* A proxy hides the progress of a transfer, so the time grows with each failure, to 1 ms a byte. */
static bool
is_overdue(const struct link *link, const struct partition *p, int64_t now_ms)
{
    int64_t base_ms = remote_response_ms(link);
    int64_t timeout_ms = base_ms << min_i64(2 * (int64_t)p->write_hold.failures, 6);
    return !p->batch.is_answered &&
           now_ms - p->batch.progress_ms >= min_i64(timeout_ms, 2 * base_ms + p->batch.bytes);
}

/* Attributes the failure of a channel to its batches, and closes it. The others are sent again. */
static int
fail_channel(struct link *link, struct channel *c, int64_t now_ms)
{
    int rc = 0, batches = c->batches;
    bool has_timed_out = false;
    for (struct partition *p = link->partitions; p && rc >= 0; p = p->next) {
        if (p->batch.channel != c)
            continue;
        has_timed_out |= is_overdue(link, p, now_ms);
        if (is_overdue(link, p, now_ms))
            err_set(BUS_ERR_TIMED_OUT,
                "no response: check the partition's leader and its replicas, "
                "and that socket.request.max.bytes allows the record");
        else if (p->batch.is_answered && status_of(p) > BATCH_CANCELLED)
            err_set(BUS_ERR_INVALID_REQUEST, "%s", p->batch.error);
        else
            continue;
        rc = fail_batch(link, p, status_of(p));
    }
    bool is_explained = c->batches < batches;
    for (struct partition *p = link->partitions; p && !is_explained; p = p->next)
        if (p->batch.channel == c && c->kind == CHANNEL_ISOLATED && status_of(p) == BATCH_CANCELLED)
            rc = fail_batch(link, p, link->sink->explain(c->sink));
        else if (p->batch.channel == c && status_of(p) != BATCH_OK)
            p->topic->is_suspect = true;
    /* If a broker has failed, its other partitions must not each delay the channel again. */
    for (struct topic *t = link->topics; t && c->kind == CHANNEL_MAIN; t = t->hh.next)
        t->target_partitions = 0;
    close_channel(link, c);
    /* An older producer may ask the silent broker for metadata, and blame a sound partition. */
    struct channel *isolated = &link->channels->all[CHANNEL_ISOLATED];
    if (has_timed_out && isolated->batches == 0)
        close_channel(link, isolated);
    return rc;
}

static int
finish_batches(struct link *link, struct channel *c)
{
    int64_t now_ms = clock_mono_ms();
    int unanswered = 0, overdue = 0, moving = 0, failed = 0;
    for (const struct partition *p = link->partitions; p; p = p->next)
        if (p->batch.channel == c) {
            unanswered += !p->batch.is_answered;
            overdue += is_overdue(link, p, now_ms);
            moving += !p->batch.is_answered && now_ms - p->batch.progress_ms < DRAIN_MS;
            failed += status_of(p) == BATCH_FAILED;
        }
    if (c->state == CHANNEL_READY || c->state == CHANNEL_STALLED)
        c->state = overdue > 0 ? CHANNEL_STALLED : CHANNEL_READY;
    if ((c->state == CHANNEL_FAILING && unanswered == 0) || (overdue > 0 && moving == 0)) {
        if (failed == 0 || (link->target_cluster->probe(link) &&
                               clock_mono_ms() - now_ms < remote_response_ms(link)))
            return fail_channel(link, c, now_ms);
        /* An outage is no partition's fault, and the transfer may continue after it. */
        for (struct partition *p = link->partitions; p; p = p->next)
            p->batch.progress_ms = clock_mono_ms();
        if (unanswered == 0)
            close_channel(link, c);
        return 0;
    }
    if (unanswered > 0 || c->batches == 0)
        return 0;
    int rc = link->sink->commit(c->sink, c);
    for (struct partition *p = link->partitions; p && rc == 0; p = p->next)
        if (p->batch.channel == c)
            complete_batch(link, p);
    link_wake();
    return err_prefix(rc, "cannot commit");
}

/* ---- sending --------------------------------------------------------------------------------- */

static int64_t
window_bytes(const struct link *link)
{
    int64_t bytes = link->channels->window_bytes;
    return link->rate > 0 && !link->is_inbound ? min_i64(bytes, link->rate) : bytes;
}

/* Partitions with the same target take turns, or the producer would merge their batches. */
static bool
is_target_busy(const struct partition *p)
{
    const struct topic *t = p->topic;
    for (int32_t i = p->index % t->target_partitions; i < t->capacity; i += t->target_partitions) {
        const struct partition *other = t->partitions[i];
        if (other && (other->batch.channel || partition_is_in_doubt(other)))
            return true;
    }
    return false;
}

/*
 * Lets the next records of a partition that has caught up collect in the source's log. All
 * partitions wait for the same multiple of linger.ms, so that they share one transaction.
 */
static void
start_lingering(const struct link *link, struct partition *p, int64_t now_ms)
{
    int64_t linger_ms = remote_linger_ms(link);

    if (linger_ms > 0)
        p->linger_until_ms = (now_ms / linger_ms + 1) * linger_ms;
}

static bool
is_lingering(const struct partition *p, int64_t now_ms)
{
    if (now_ms >= p->linger_until_ms || partition_is_suspect(p))
        return false;

    /* Waiting with a full batch saves nothing, and a burst could overrun a small topic. Only the
     * first record has been read, so it stands for the size of the others. */
    return p->end_offset - p->position.offset < WINDOW_BYTES_MAX / p->first->bytes;
}

static bool
is_waiting_for(
    const struct link *link, const struct partition *p, enum channel_kind kind, int64_t now_ms)
{
    if (!partition_may_write(p, now_ms) || p->needs_lookup || p->topic->target_partitions == 0)
        return false;
    if (is_lingering(p, now_ms))
        return false;

    bool is_large = p->first->bytes > max_i64(window_bytes(link), SMALL_BYTES);
    return kind == (is_large || partition_is_suspect(p) ? CHANNEL_ISOLATED : CHANNEL_MAIN) &&
           !is_target_busy(p);
}

static void
send_batch(struct link *link, struct channel *c, struct partition *p, int64_t max, int64_t now_ms)
{
    if (p->write_hold.failures > 0 || p->topic->write_hold.failures > 0)
        max = 1;
    else if (now_ms < p->limit_until_ms)
        max = min_i64(max, p->limit_bytes);
    if (link->source->fill)
        link->source->fill(link, p, max);
    if (!p->first || !remote_confirm_id(link, p))
        return;
    struct sent_batch *b = &p->batch;
    *b = (struct sent_batch){.channel = c,
        .sent_ms = now_ms,
        .acked_before = c->acked_bytes,
        .target_index = p->index % p->topic->target_partitions,
        .target_offset = -1};
    const struct queued_record *r = p->first;
    do {
        b->count++;
        b->bytes += r->bytes;
        b->after = r->after;
    } while ((r = r->next) && b->bytes + r->bytes <= max);

    p->linger_until_ms = 0;
    if (!r && b->bytes <= max)
        start_lingering(link, p, now_ms);

    atomic_init(&b->pending, b->count);
    c->batches++;
    c->bytes += b->bytes;
    b->wire_end = c->wire_bytes + c->bytes + (int64_t)c->batches * REQUEST_BYTES;
    DL_DELETE(link->partitions, p);
    DL_APPEND(link->partitions, p);
    link->sink->send(c->sink, p);
    b->progress_ms = clock_mono_ms();
    link_wake();
}

/* The partition that has sent nothing for longest goes first, so an alarm passes a backlog. */
static void
fill_window(struct link *link, struct channel *c, int waiting, int64_t now_ms)
{
    int64_t window = window_bytes(link);
    int64_t share = window / min_i64(waiting + c->batches, WINDOW_SHARES_MAX);
    bool has_backlog = false;
    struct partition *p = link->partitions;
    for (struct partition *next; p && c->bytes < window; p = next) {
        next = p->next;
        if (!is_waiting_for(link, p, CHANNEL_MAIN, now_ms))
            continue;
        send_batch(link, c, p, min_i64(share, max_i64(window - c->bytes, share / 2)), now_ms);
        has_backlog |= p->batch.bytes >= min_i64(share / 2, WINDOW_BYTES_MIN);
    }
    if (link->is_exactly_once && !has_backlog && !p)
        c->next_round_ms = now_ms + ROUND_MS;
}

/* A new suspect is probably not at fault, so it goes before known failures and large records. */
static bool
is_urgent(const struct partition *p)
{
    return p->write_hold.failures == 0 && p->topic->write_hold.failures == 0 &&
           p->first->bytes <= SMALL_BYTES;
}

/* Returns the number of partitions that were waiting for the channel. */
static int
send_batches(struct link *link, struct channel *c)
{
    int64_t now_ms = clock_mono_ms();
    struct partition *first = NULL;
    int waiting = 0;
    for (struct partition *p = link->partitions; p; p = p->next)
        if (is_waiting_for(link, p, c->kind, now_ms)) {
            waiting++;
            if (!first || (is_urgent(p) && !is_urgent(first)))
                first = p;
        }
    if (waiting > 0 || c->batches > 0)
        c->needed_until_ms = now_ms + IDLE_MS;
    bool is_busy = c->batches > 0 && (link->is_exactly_once || c->kind == CHANNEL_ISOLATED);
    if (!first || !c->sink || c->state != CHANNEL_READY || is_busy || now_ms < c->next_round_ms ||
        (!link->is_inbound && remote_exceeds_rate(link)))
        return waiting;
    if (c->kind == CHANNEL_MAIN)
        fill_window(link, c, waiting, now_ms);
    else
        send_batch(link, c, first, min_i64(window_bytes(link), SMALL_BYTES), now_ms);
    return waiting;
}

/* ---- channels -------------------------------------------------------------------------------- */

/* Opens, serves or closes the producer. */
static void
serve_sink(struct link *link, struct channel *c)
{
    int64_t now_ms = clock_mono_ms();
    if (c->kind == CHANNEL_ISOLATED && c->batches == 0 && now_ms >= c->needed_until_ms) {
        close_channel(link, c);
        c->hold = (struct hold){0};
        return;
    }
    if (now_ms < c->hold.retry_ms)
        return;
    /* A new producer sends only in the next pass, after the ownership has been checked again. */
    int rc = c->sink ? link->sink->poll(c->sink) : open_channel(link, c);
    if (rc == 0 && now_ms - c->opened_ms >= OPEN_TIMEOUT_MS && link->target_cluster->probe(link))
        rc = err_set(BUS_ERR_TIMED_OUT, "no response: check the brokers and their addresses");
    if (c->state != CHANNEL_OPENING) {
        if (rc < 0) {
            trace(TRACE_WARNING, "replacing a producer: %s", err_text());
            c->state = CHANNEL_FAILING;
        }
    } else if (rc < 0) {
        hold_set(&c->hold, 0, "cannot start a producer: %s", err_text());
        close_channel(link, c);
    } else if (rc > 0) {
        c->state = CHANNEL_READY;
        c->hold = (struct hold){0};
    }
}

int
channels_serve(struct link *link)
{
    bool is_busy = false;
    remote_check_connections(link);
    for (struct channel *c = link->channels->all; c < link->channels->all + CHANNELS; c++) {
        serve_sink(link, c);
        int rc = c->sink ? collect_answers(link, c) : 0;
        if (rc >= 0 && c->sink)
            rc = finish_batches(link, c);
        if (rc < 0)
            return rc;
        is_busy |= !link_is_stopping() && send_batches(link, c) > 0 && c->hold.failures == 0;
        is_busy |= c->batches > 0;
    }
    return is_busy;
}

int
channels_open(struct link *link)
{
    link->channels = link_alloc(1, sizeof *link->channels);
    link->channels->window_bytes = link->is_inbound ? WINDOW_BYTES_MAX : WINDOW_BYTES_MIN;
    int rc = 0;
    for (enum channel_kind kind = 0; kind < CHANNELS && rc == 0; kind++) {
        struct channel *c = &link->channels->all[kind];
        c->kind = kind;
        /* Opening a channel ends the transaction that its predecessor has left. */
        if (link->is_exactly_once)
            c->needed_until_ms = clock_mono_ms() + IDLE_MS;
        if (link->is_inbound || (kind == CHANNEL_MAIN && !*link->outage))
            rc = open_channel(link, c);
    }
    return rc;
}

void
channels_close(struct link *link)
{
    for (int kind = 0; link->channels && kind < CHANNELS; kind++)
        close_channel(link, &link->channels->all[kind]);
    free(link->channels);
    link->channels = NULL;
}

const struct hold *
channels_hold(const struct link *link, enum channel_kind kind)
{
    return &link->channels->all[kind].hold;
}
