/* SPDX-License-Identifier: Apache-2.0
 * Sends the queues of the partitions to the target; see channel.h and docs/design/forwarding.md.
 *
 * The main channel carries the batches of many partitions at once, up to a window of bytes. When
 * that channel fails, the error often does not say which partition was at fault. The partitions in
 * question become suspect, and are retried on the isolated channel, which has one batch at a time.
 * A partition that fails there is stuck: it waits and is reported, while the others continue.
 *
 *     from            to        when
 *     closed          OPENING   the channel is needed, and its backoff has ended
 *     OPENING         READY     the producer has started
 *     OPENING         closed    it cannot start
 *     READY           STALLED   a batch is overdue; and back, once none is
 *     READY, STALLED  FAILING   the producer, its transaction or possibly a connection has failed
 *     FAILING         closed    all batches are answered
 *     any             closed    a batch is overdue, none makes progress, and the cluster responds
 *
 * The isolated channel is also closed when it is idle.
 *
 * Invariants:
 * - Only a READY channel takes new batches.
 * - A partition has at most one batch on its way, so no record can pass one that fails.
 * - A record stays in its queue until the target has it. Closing a channel thus loses nothing.
 * - If the link is exactly once, the batches of a channel are one transaction, called a round.
 */
#include "forward/channel.h"

#include "base/check.h"
#include "base/list.h"
#include "forward/bookmarks.h"
#include "forward/remote.h"
#include "forward/store.h"

#include <stdlib.h>

enum {
    /* The window limits the bytes on their way, and so the time for which a new record waits. */
    WINDOW_BYTES_MIN = 16384,
    WINDOW_BYTES_MAX = 1000000, /* also fits Kafka's default max.message.bytes */
    WINDOW_GROWTH = 4,
    WINDOW_PARTS_MAX = 4, /* an idempotent producer has only five requests in flight */
    SMALL_BYTES = 32768,  /* no link or broker has trouble with a batch of this size */
    REQUEST_BYTES = 512,  /* more than a request adds to a batch */
    LIMIT_MS = 600000,    /* how long a partition remembers that a size has failed */
    ROUND_MS = 500,       /* between transactions that do not fill the window */
    DRAIN_MS = 2000,      /* for the other batches, before a channel is closed for one */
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
    struct failure failure;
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

/* Returns the result of the partition's batch. One without an answer counts as failed. */
static enum batch_status
status_of(const struct partition *p)
{
    /* Relaxed: collect_answers() has acquired it. */
    return p->batch.is_answered ? atomic_load_explicit(&p->batch.status, memory_order_relaxed)
                                : BATCH_FAILED;
}

/* Takes the batch off its channel. Its records stay in the queue. */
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
    MUST(c->batches == 0 && c->bytes == 0);
}

/* ---- results --------------------------------------------------------------------------------- */

/* Advances the position past a batch that the target has, and clears the failures of writing. */
static void
complete_batch(struct link *link, struct partition *p)
{
    if (p->write_failure.count > 0 || p->topic->write_failure.count > 0)
        trace(TRACE_INFO, "%s-%d continues", p->topic->name, p->index);

    release_batch(p);
    partition_advance(p, p->batch.count);
    p->is_dirty = !link->is_inbound; /* a local transaction includes the position */

    p->topic->write_failure = (struct failure){0};
    p->topic->is_suspect = false;
}

static void
halve_batches(struct partition *p)
{
    p->limit_bytes = p->batch.bytes / 2;
    p->limit_until_ms = clock_mono_ms() + LIMIT_MS;
}

/*
 * The target rejects a batch as a whole, without naming a record. Halving the batch repeatedly
 * leads to the record at fault, or to a size that the target accepts.
 */
static int
handle_rejection(struct link *link, struct partition *p)
{
    if (p->batch.count > 1) {
        halve_batches(p);
        p->suspect_records = p->batch.count;
        return 0;
    }

    /* This one record is at fault, so later batches may be large again. The partition waits at the
     * record, unless it can be moved to the dead letters. */
    p->limit_until_ms = 0;
    int rc = link->dead_letters ? store_dead_letter(link, p, p->batch.error) : 0;
    if (rc == 0)
        partition_fail_write(p);
    return rc;
}

/* Ends a batch that has failed with err_text(), and decides how its records are tried again. */
static int
fail_batch(struct link *link, struct partition *p, enum batch_status status)
{
    bool was_alone = p->batch.channel->kind == CHANNEL_ISOLATED;
    release_batch(p);

    /* A transaction that has failed returns its first error for its other batches too. Believing
     * that error could turn a valid record into a dead letter, so repeat the batch by itself. */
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
        /* A transaction that failed without a cause has made all its topics suspect. If this topic
         * was one of them, the cause is now known, and the others may use the main channel
         * again. */
        for (struct topic *t = link->topics; t && p->topic->is_suspect; t = t->hh.next)
            t->is_suspect = t == p->topic;
        p->topic->is_suspect = false;
        topic_fail_write(p->topic);
        return 0;
    }

    /* After a timeout or a lost connection, the batch may have been too large for the link or the
     * broker. It may also have suffered from another batch on the same producer, so the partition
     * counts as stuck only if it has failed alone. */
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
    /* The link's speed follows from all that was acknowledged while this batch was on its way. */
    int64_t bytes = b->channel->acked_bytes - b->acked_before;
    int64_t possible = bytes * remote_transfer_ms(link) / (clock_mono_ms() - b->sent_ms + 1);

    /* Shrink only if the transfer has taken too long: a small batch measures mostly the round trip.
     * For the same reason, grow to no more than a multiple of what was transferred. */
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
            bookmarks_check_batch(link, p);
        }

        /* In a transaction, the batch is complete only after the commit in finish_batches(). */
        if (!link->is_exactly_once)
            complete_batch(link, p);
    } else if (link->is_exactly_once || status <= BATCH_FAILED) {
        /* The transaction is lost, or the connection may be broken. finish_batches() waits for the
         * other answers, and then replaces the producer. */
        c->state = CHANNEL_FAILING;
    } else {
        /* Without a transaction, a rejection concerns only this batch, and the producer can
         * stay. */
        err_set(BUS_ERR_INVALID_REQUEST, "%s", p->batch.error);
        return fail_batch(link, p, status);
    }
    return 0;
}

/* Handles the batches whose results have arrived, and renews the timeouts of the others. */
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

    /* On a slow link, a batch may wait long for its turn. It makes progress if a batch that was
     * sent no later has been answered, or if the sockets have moved bytes that precede its end. */
    for (struct partition *p = link->partitions; p; p = p->next)
        if (p->batch.channel == c &&
            (p->batch.sent_ms >= answered_ms || p->batch.wire_end > wire_from))
            p->batch.progress_ms = now_ms;
    return rc;
}

/*
 * Returns true if an unanswered batch has made no progress for too long. A proxy hides the progress
 * of a transfer, so a large record could time out in every attempt. The timeout therefore grows
 * fourfold with each failure, up to about 1 ms for each byte.
 */
static bool
is_overdue(const struct link *link, const struct partition *p, int64_t now_ms)
{
    int64_t base_ms = remote_response_ms(link);
    int64_t timeout_ms = base_ms << min_i64(2 * (int64_t)p->write_failure.count, 6);
    return !p->batch.is_answered &&
           now_ms - p->batch.progress_ms >= min_i64(timeout_ms, 2 * base_ms + p->batch.bytes);
}

/*
 * Attributes the failure of a channel to its batches, and closes it. The records of all its batches
 * are sent again, except for one that becomes a dead letter.
 */
static int
fail_channel(struct link *link, struct channel *c, int64_t now_ms)
{
    int rc = 0, batches = c->batches;
    bool has_timed_out = false;

    /* First blame the batches that are overdue, or have an error of their own. */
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

    /* If there are none, the transaction has failed as a whole. On the isolated channel, its only
     * batch must be the cause. On the main one, any topic without a success may be. fail_batch()
     * releases its batch, so a lower count shows that one was blamed. A cancelled batch has no
     * error of its own, so the sink supplies that of the transaction. */
    bool is_explained = c->batches < batches;
    for (struct partition *p = link->partitions; p && !is_explained; p = p->next)
        if (p->batch.channel == c && c->kind == CHANNEL_ISOLATED && status_of(p) == BATCH_CANCELLED)
            rc = fail_batch(link, p, link->sink->explain(c->sink));
        else if (p->batch.channel == c && status_of(p) != BATCH_OK)
            p->topic->is_suspect = true;

    /* If a broker has failed, each of its other partitions would stall the channel in turn. Look
     * all targets up again, which delays the partitions that have no leader. A failure of the
     * isolated channel concerns only one partition, and so does not cause these lookups. */
    for (struct topic *t = link->topics; t && c->kind == CHANNEL_MAIN; t = t->hh.next)
        t->target_partitions = 0;
    close_channel(link, c);

    /* A timeout suggests a silent broker. A producer from before that failure may request its
     * metadata from this broker, and its timeout would be blamed on a sound partition. So the
     * retries get a new producer. One that has a batch on its way is kept, since closing it would
     * abandon that batch. */
    struct channel *isolated = &link->channels->all[CHANNEL_ISOLATED];
    if (has_timed_out && isolated->batches == 0)
        close_channel(link, isolated);
    return rc;
}

/** The numbers of a channel's batches. A batch may count in several. */
struct batch_counts {
    int unanswered;
    int overdue;
    int moving; /* unanswered, but with recent progress */
    int failed; /* unanswered, or failed in a way that an outage would explain */
};

static struct batch_counts
count_batches(const struct link *link, const struct channel *c, int64_t now_ms)
{
    struct batch_counts counts = {0};

    for (const struct partition *p = link->partitions; p; p = p->next) {
        if (p->batch.channel != c)
            continue;

        counts.unanswered += !p->batch.is_answered;
        counts.overdue += is_overdue(link, p, now_ms);
        counts.moving += !p->batch.is_answered && now_ms - p->batch.progress_ms < DRAIN_MS;
        counts.failed += status_of(p) == BATCH_FAILED;
    }
    return counts;
}

/* Handles a channel that has failed or timed out, and on which no batch makes progress. */
static int
handle_standstill(struct link *link, struct channel *c, struct batch_counts counts, int64_t now_ms)
{
    if (counts.failed == 0)
        return fail_channel(link, c, now_ms);

    /* A missing answer or a lost connection may be due to an outage. Blame a partition for it only
     * if the cluster responds to a probe in good time. */
    if (link->target_cluster->probe(link) && clock_mono_ms() - now_ms < remote_response_ms(link))
        return fail_channel(link, c, now_ms);

    /* An outage is no partition's fault, and a transfer may continue after it. Restart the
     * timeouts, and keep the producer unless it has given up all its batches. */
    for (struct partition *p = link->partitions; p; p = p->next)
        p->batch.progress_ms = clock_mono_ms();
    if (counts.unanswered == 0)
        close_channel(link, c);
    return 0;
}

static int
commit_round(struct link *link, struct channel *c)
{
    int rc = link->sink->commit(c->sink, c);
    for (struct partition *p = link->partitions; p && rc == 0; p = p->next)
        if (p->batch.channel == c)
            complete_batch(link, p);

    link_wake();
    return err_prefix(rc, "cannot commit");
}

/* Ends the batches of a channel that has failed, or commits them once all have arrived. */
static int
finish_batches(struct link *link, struct channel *c)
{
    int64_t now_ms = clock_mono_ms();
    struct batch_counts counts = count_batches(link, c, now_ms);

    if (c->state == CHANNEL_READY || c->state == CHANNEL_STALLED)
        c->state = counts.overdue > 0 ? CHANNEL_STALLED : CHANNEL_READY;

    /* Closing the channel abandons all its batches, so wait for those that still make progress. */
    bool has_failed = c->state == CHANNEL_FAILING && counts.unanswered == 0;
    bool has_timed_out = counts.overdue > 0 && counts.moving == 0;
    if (has_failed || has_timed_out)
        return handle_standstill(link, c, counts, now_ms);

    if (counts.unanswered > 0 || c->batches == 0)
        return 0;

    /* Only the batches of a transaction remain on their channel after a successful answer. */
    MUST(link->is_exactly_once);
    return commit_round(link, c);
}

/* ---- sending --------------------------------------------------------------------------------- */

static int64_t
window_bytes(const struct link *link)
{
    int64_t bytes = link->channels->window_bytes;
    return link->rate > 0 && !link->is_inbound ? min_i64(bytes, link->rate) : bytes;
}

/*
 * If the target has fewer partitions than the source, several source partitions share one. They
 * take turns, or the producer would merge their batches. A turn lasts until its result is known.
 */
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

/*
 * Returns true if the partition has a batch to send now, and that belongs on this kind of channel.
 */
static bool
is_waiting_for(
    const struct link *link, const struct partition *p, enum channel_kind kind, int64_t now_ms)
{
    if (!partition_may_write(p, now_ms) || p->needs_lookup || p->topic->target_partitions == 0)
        return false;
    if (is_lingering(p, now_ms))
        return false;

    /* A record that exceeds the window would delay all other partitions of the main channel. */
    bool is_large = p->first->bytes > max_i64(window_bytes(link), SMALL_BYTES);
    return kind == (is_large || partition_is_suspect(p) ? CHANNEL_ISOLATED : CHANNEL_MAIN) &&
           !is_target_busy(p);
}

/* Sends the start of the queue: at least one record, and otherwise at most `max` bytes. */
static void
send_batch(struct link *link, struct channel *c, struct partition *p, int64_t max, int64_t now_ms)
{
    MUST(c->state == CHANNEL_READY && !p->batch.channel);
    MUST(c->kind == CHANNEL_MAIN || c->batches == 0);

    /* An attempt after a failure will probably fail again, so it costs only one record. After a
     * large batch has failed, the batches also stay smaller for a while. */
    if (p->write_failure.count > 0 || p->topic->write_failure.count > 0)
        max = 1;
    else if (now_ms < p->limit_until_ms)
        max = min_i64(max, p->limit_bytes);

    /* A failure of the source may empty the queue. And if another cluster now has the remote
     * address, the records were checked for loops against the wrong id, and must not be sent. */
    if (link->source->fill)
        link->source->fill(link, p, max);
    if (!p->first || !remote_confirm_id(link, p))
        return;

    struct sent_batch *b = &p->batch;
    *b = (struct sent_batch){.channel = c,
        .sent_ms = now_ms,
        .acked_before = c->acked_bytes,
        /* The target may have fewer partitions than the source. */
        .target_index = p->index % p->topic->target_partitions,
        .target_offset = -1};
    const struct queued_record *r = p->first;
    do {
        b->count++;
        b->bytes += r->bytes;
        b->after = r->after;
    } while ((r = r->next) && b->bytes + r->bytes <= max);

    /* A batch that takes the whole queue without exceeding its limit leaves no backlog. The next
     * records may then wait, to travel together. Only a single large record exceeds the limit, and
     * the source may have stopped filling the queue because of it. */
    p->linger_until_ms = 0;
    if (!r && b->bytes <= max)
        start_lingering(link, p, now_ms);

    atomic_init(&b->pending, b->count);
    c->batches++;
    c->bytes += b->bytes;
    /* At worst, all other batches of the channel are transmitted first, each in its own request. */
    b->wire_end = c->wire_bytes + c->bytes + (int64_t)c->batches * REQUEST_BYTES;

    /* The list is in the order of the next turns. */
    DL_DELETE(link->partitions, p);
    DL_APPEND(link->partitions, p);

    link->sink->send(c->sink, p);
    b->progress_ms = clock_mono_ms();
    link_wake();
}

/*
 * Divides the window among the waiting partitions. The one that has sent nothing for longest goes
 * first, so a rare record, such as an alarm, need not wait for another partition's backlog.
 */
static void
fill_window(struct link *link, struct channel *c, int waiting, int64_t now_ms)
{
    int64_t window = window_bytes(link);
    int64_t part = window / min_i64(waiting + c->batches, WINDOW_PARTS_MAX);

    bool has_backlog = false;
    struct partition *p = link->partitions;
    for (struct partition *next; p && c->bytes < window; p = next) {
        next = p->next;
        if (!is_waiting_for(link, p, CHANNEL_MAIN, now_ms))
            continue;
        send_batch(link, c, p, min_i64(part, max_i64(window - c->bytes, part / 2)), now_ms);
        has_backlog |= p->batch.bytes >= min_i64(part / 2, WINDOW_BYTES_MIN);
    }

    /* Each transaction costs round trips and flushes. If every partition had its turn, and had
     * little to send, let records collect before the next one. */
    if (link->is_exactly_once && !has_backlog && !p)
        c->next_round_ms = now_ms + ROUND_MS;
}

/*
 * Returns true if the partition goes first on the isolated channel. One that has only just become
 * suspect is probably not at fault, so it should wait neither for known failures nor for large
 * records.
 */
static bool
is_urgent(const struct partition *p)
{
    return p->write_failure.count == 0 && p->topic->write_failure.count == 0 &&
           p->first->bytes <= SMALL_BYTES;
}

static bool
takes_batches(struct link *link, const struct channel *c, int64_t now_ms)
{
    if (!c->sink || c->state != CHANNEL_READY || now_ms < c->next_round_ms)
        return false;

    /* A transaction must commit before the next one begins, and the isolated channel has one batch
     * at a time. */
    if (c->batches > 0 && (link->is_exactly_once || c->kind == CHANNEL_ISOLATED))
        return false;

    /* With --from, it is the source that uses the network and observes --rate. */
    return link->is_inbound || !remote_exceeds_rate(link);
}

/* Sends what the channel can take. Returns the number of partitions that were waiting for it. */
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

    if (!first || !takes_batches(link, c, now_ms))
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
        c->failure = (struct failure){0};
        return;
    }

    if (now_ms < c->failure.retry_ms)
        return;

    /* Another forwarder may have taken the link over while a producer was opened. A successful open
     * returns 0, so the producer sends only in a later pass, after the session has checked the
     * ownership again. */
    int rc = c->sink ? link->sink->poll(c->sink) : open_channel(link, c);
    /* During an outage, a producer may take any time to start. So a start that is still pending (0)
     * times out only if the cluster responds to a probe. */
    if (rc == 0 && now_ms - c->opened_ms >= OPEN_TIMEOUT_MS && link->target_cluster->probe(link))
        rc = err_set(BUS_ERR_TIMED_OUT, "no response: check the brokers and their addresses");

    /* A running producer that fails may have batches, so finish_batches() closes it. */
    if (c->state != CHANNEL_OPENING) {
        if (rc < 0) {
            trace(TRACE_WARNING, "replacing a producer: %s", err_text());
            c->state = CHANNEL_FAILING;
        }
    } else if (rc < 0) {
        failure_record(&c->failure, 0, "cannot start a producer: %s", err_text());
        close_channel(link, c);
    } else if (rc > 0) {
        c->state = CHANNEL_READY;
        c->failure = (struct failure){0};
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

        is_busy |= !link_is_stopping() && send_batches(link, c) > 0 && c->failure.count == 0;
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

        /* An earlier session may have left a transaction open on either channel, which delays the
         * target's consumers. A new producer ends it, so open the isolated channel too. */
        if (link->is_exactly_once)
            c->needed_until_ms = clock_mono_ms() + IDLE_MS;

        /* Local producers must fence their predecessors before the positions are loaded. A remote
         * one only gets a head start here; otherwise serve_sink() opens it. */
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

const struct failure *
channels_failure(const struct link *link, enum channel_kind kind)
{
    return &link->channels->all[kind].failure;
}
