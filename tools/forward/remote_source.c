/* SPDX-License-Identifier: Apache-2.0
 * The source of --from: two consumers without a group. The backlog fetcher has short waits, and
 * responses that follow the speed of the link. The tail fetcher has the partitions that have caught
 * up, and waits long, so an idle link costs little and a new record waits for no backlog.
 *
 * A partition starts on the backlog fetcher. Once it has caught up, it is on both, until the tail
 * fetcher has responded for it; remote_log.c drops the duplicates. A new backlog moves it back.
 * While the sink does not take its records, it is on neither.
 *
 * The positions are stored locally, but are also committed to a remote group. That group shows the
 * lag, takes an operator's resets, reveals that the local positions were restored, and gives a new
 * link its start. No record is fetched before an attempt to read the group, and each commit is read
 * before it is replaced. See docs/design/forwarding.md.
 */
#include "forward/remote_log.h"

#include "base/backoff.h"
#include "forward/store.h"
#include "forward/topics.h"
#include "text/stored_text.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    FETCH_BYTES_MIN = 32768,
    FETCH_BYTES_MAX = 1 << 20,
    QUEUED_BYTES_MAX = 1 << 20, /* of the partitions that the sink takes */
    MESSAGES_MAX = 20000,       /* in one pass */
    BACKLOG_WAIT_MS = 250,
    TAIL_WAIT_MS = 20000,
    WAIT_MS_MAX = 240000,
    CALM_MS = 10000, /* without a backlog, before a partition returns to the tail */
    BUSY_BYTES_PER_S = 500,
    MEASURE_MS = 500,
    METADATA_BYTES = 4097, /* of a commit: Kafka's default limit, and a NUL */
    COMMIT_VERSION = 0,
    RENEWAL_MS_MIN = 2000,
};

struct fetcher {
    struct kafka consumer;
    rd_kafka_queue_t *queue;
    bool is_drained; /* removing a partition now discards no response that has arrived */
    int64_t bytes, progress_ms;
};

struct reader {
    struct fetcher fetchers[FETCHERS];
    int64_t fetch_bytes;                 /* of the backlog fetcher */
    int64_t measured_ms, measured_bytes; /* where its current measurement began; 0 if none has */
    int64_t checked_ms, checked_bytes;   /* the last check_progress() */
    int64_t arrival_ms;                  /* when a record last arrived, or the link was last idle */
    int64_t renewal_ms, renewal_interval_ms;      /* of the commits */
    int64_t commits_retry_ms, commits_backoff_ms; /* after check_commits() has failed */
    char group[NAME_BYTES];
    bool has_read_group;
    bool may_inherit; /* a new partition starts at the commit of another link, if there is one */
    struct saved_error error; /* of check_versions(); ends the session */
};

/* ---- fetchers -------------------------------------------------------------------------------- */

/*
 * Returns how long a fetch waits for records. With --rate, that is long enough for empty fetches to
 * use at most a quarter of the rate.
 */
static int
fetch_wait_ms(const struct link *link, enum fetcher_kind kind)
{
    enum { FETCH_BYTES = 400, PARTITION_BYTES = 100 };
    int64_t bytes = FETCH_BYTES;
    for (const struct partition *p = link->partitions; p; p = p->next)
        bytes += PARTITION_BYTES;

    int64_t wait_ms = link->rate > 0 ? min_i64(4 * 1000 * bytes / link->rate, WAIT_MS_MAX) : 0;
    return (int)max_i64(wait_ms, kind == FETCHER_TAIL ? TAIL_WAIT_MS : BACKLOG_WAIT_MS);
}

static int
open_fetcher(struct link *link, enum fetcher_kind kind)
{
    struct reader *r = link->reader;
    struct fetcher *f = &r->fetchers[kind];
    rd_kafka_conf_t *conf;
    int rc = kafka_configure(link, NULL, KAFKA_NO_GROUP, &conf);
    if (rc < 0)
        return rc;

    int64_t bytes = kind == FETCHER_TAIL ? FETCH_BYTES_MIN : r->fetch_bytes;
    if (link->rate > 0)
        bytes = min_i64(bytes, link->rate);
    /* These limits block no large record, since a broker always returns at least one batch. */
    kafka_set(conf, "message.max.bytes", "%" PRId64, bytes);
    kafka_set(conf, "fetch.max.bytes", "%" PRId64, bytes);
    kafka_set(conf, "max.partition.fetch.bytes", "%" PRId64, bytes);
    kafka_set(conf, "queued.max.messages.kbytes", "%" PRId64, link->rate > 0 ? bytes / 1000 : 4096);
    kafka_set(conf, "queued.min.messages", "%" PRId64, link->rate > 0 ? bytes / 32 : 50000);
    kafka_set(conf, "fetch.wait.max.ms", "%d", fetch_wait_ms(link, kind));

    rc = kafka_open(&f->consumer, link, RD_KAFKA_CONSUMER, conf);
    if (rc < 0)
        return rc;

    f->queue = rd_kafka_queue_new(f->consumer.client);
    f->progress_ms = clock_mono_ms();
    kafka_watch_queue(f->queue);
    return 0;
}

static void
stop_fetching(struct reader *r, struct partition *p, enum fetcher_kind kind)
{
    struct remote_cursor *c = remote_cursor(p);
    if (c->is_fetched[kind])
        rd_kafka_consume_stop(kafka_topic(&r->fetchers[kind].consumer, p->topic->name), p->index);
    c->is_fetched[kind] = false;
    c->is_on_tail &= kind != FETCHER_TAIL;
}

static int
start_fetching(struct link *link, struct partition *p, enum fetcher_kind kind)
{
    struct fetcher *f = &((struct reader *)link->reader)->fetchers[kind];
    int rc = f->queue ? 0 : open_fetcher(link, kind);
    if (rc == 0 && rd_kafka_consume_start_queue(kafka_topic(&f->consumer, p->topic->name), p->index,
                       remote_log_fetch_offset(p), f->queue) < 0)
        rc = kafka_code(rd_kafka_last_error(), NULL);
    remote_cursor(p)->is_fetched[kind] = rc == 0;
    return rc;
}

static void
close_fetcher(struct link *link, enum fetcher_kind kind)
{
    struct reader *r = link->reader;
    struct fetcher *f = &r->fetchers[kind];
    if (!f->queue)
        return;

    for (struct partition *p = link->partitions; p; p = p->next)
        stop_fetching(r, p, kind);
    rd_kafka_queue_destroy(f->queue);
    kafka_close(&f->consumer);
    *f = (struct fetcher){0};
    if (kind == FETCHER_BACKLOG)
        r->measured_ms = 0;
}

/*
 * Closes a fetcher that has gone silent. Its broker may have restarted, but our own closing does
 * not count as a lost connection, so make its partitions verify their last record.
 */
static void
close_broken_fetcher(struct link *link, enum fetcher_kind kind)
{
    for (struct partition *p = link->partitions; p; p = p->next)
        if (remote_cursor(p)->is_fetched[kind])
            remote_cursor(p)->broker = -1;
    close_fetcher(link, kind);
}

/* Sizes the responses of the backlog fetcher so that one takes remote_transfer_ms(). */
static void
adapt_fetch_size(struct link *link, int64_t now_ms)
{
    struct reader *r = link->reader;
    const struct fetcher *f = &r->fetchers[FETCHER_BACKLOG];
    int64_t elapsed_ms = now_ms - r->measured_ms, bytes = f->bytes - r->measured_bytes;
    /* A measurement must span some time, and at least one full response. */
    if (r->measured_ms > 0 && (elapsed_ms < MEASURE_MS || bytes < r->fetch_bytes))
        return;

    int64_t size =
        r->measured_ms > 0 ? bytes * remote_transfer_ms(link) / elapsed_ms : r->fetch_bytes;
    size = min_i64(max_i64(size, FETCH_BYTES_MIN), FETCH_BYTES_MAX);
    r->measured_ms = now_ms;
    r->measured_bytes = f->bytes;

    /* A client's settings are fixed, so another size needs a new client and new connections. Only a
     * large difference is worth that. */
    if (size >= 2 * r->fetch_bytes || size <= r->fetch_bytes / 4) {
        r->fetch_bytes = size;
        close_fetcher(link, FETCHER_BACKLOG);
    }
}

/* ---- the assignment -------------------------------------------------------------------------- */

/* Returns true if the queue has records that the sink may not take for a long time. */
static bool
is_blocked(const struct partition *p)
{
    return p->first && (partition_is_suspect(p) || p->needs_lookup);
}

/*
 * Returns true if the partition must not be fetched, because its queue would only grow. A blocked
 * partition still fetches the records that identify its log.
 */
static bool
is_paused(struct partition *p)
{
    return is_blocked(p) && remote_cursor(p)->state == LOG_READING;
}

/*
 * Returns true if this fetcher should have the partition. The tail fetcher includes a new partition
 * only after its current fetch, which may wait for long. So the partition also stays with the
 * backlog fetcher until the tail fetcher has responded for it.
 */
static bool
belongs_to(struct partition *p, enum fetcher_kind kind, int64_t now_ms)
{
    const struct remote_cursor *c = p->cursor;
    bool is_calm = c->state == LOG_READING && c->is_heard &&
                   (c->behind_ms == 0 || (now_ms - c->behind_ms >= CALM_MS && !c->is_behind));
    if (remote_log_fetch_offset(p) < 0 || is_paused(p))
        return false;
    return kind == FETCHER_TAIL ? is_calm : !is_calm || !c->is_on_tail;
}

/* Returns true if a new partition may not be read yet, since a predecessor may have committed. */
static bool
awaits_start(const struct link *link, const struct partition *p)
{
    const struct reader *r = link->reader;
    return r->may_inherit && p->is_new && partition_exists(p) && !p->has_start;
}

/* Closes, opens and locates the cursors, according to which partitions may be read. */
static void
update_cursors(struct link *link, int64_t now_ms)
{
    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = remote_cursor(p);
        bool may_read = partition_may_read(p, now_ms) && !awaits_start(link, p);
        if (!may_read)
            c->state = LOG_CLOSED;
        if (*link->outage && is_paused(p)) /* no fetcher would notice a lost connection */
            c->broker = -1;
        if (remote_log_fetch_offset(p) >= 0)
            continue;

        /* A closed or locating cursor continues at another offset, so both fetchers must drop
         * it. */
        for (enum fetcher_kind kind = 0; kind < FETCHERS; kind++)
            stop_fetching(link->reader, p, kind);
        c->is_heard = false;
        if (c->state == LOG_CLOSED && may_read)
            remote_log_open(p);
    }

    remote_log_locate(link);
}

/* Starts and stops the partitions of a fetcher, and closes the fetcher if it has none. */
static int
update_fetcher(struct link *link, enum fetcher_kind kind, int64_t now_ms)
{
    struct reader *r = link->reader;
    bool is_used = false;
    int rc = 0;
    for (struct partition *p = link->partitions; p && rc == 0; p = p->next) {
        const struct remote_cursor *c = p->cursor;
        bool belongs = belongs_to(p, kind, now_ms);
        /* Stopping a partition discards its records that have arrived, which would have to cross
         * the link again. One that merely changes fetchers waits until they have been taken. */
        if (belongs && !c->is_fetched[kind])
            rc = start_fetching(link, p, kind);
        else if (!belongs && (r->fetchers[kind].is_drained || is_paused(p)))
            stop_fetching(r, p, kind);
        is_used |= c->is_fetched[kind];
    }

    if (rc == 0 && !is_used)
        close_fetcher(link, kind);
    return rc;
}

/* ---- reading --------------------------------------------------------------------------------- */

/*
 * Passes a message to its cursor, and updates whether the partition has a backlog. Returns the
 * bytes by which the queue has grown.
 */
static int64_t
handle_message(
    struct link *link, enum fetcher_kind kind, const rd_kafka_message_t *m, int64_t now_ms)
{
    const struct fetcher *f = &((struct reader *)link->reader)->fetchers[kind];
    /* An error of the whole client has no topic. */
    struct partition *p =
        m->rkt ? partition_find(link, rd_kafka_topic_name(m->rkt), m->partition) : NULL;
    /* Ignore what was fetched before the partition was deleted, closed or stopped. */
    if (!p || !partition_exists(p) || remote_log_fetch_offset(p) < 0 ||
        !remote_cursor(p)->is_fetched[kind])
        return 0;

    struct remote_cursor *c = p->cursor;
    int64_t start, end = -1, bytes = p->queued_bytes;
    remote_log_handle(link, p, m);
    bytes = p->queued_bytes - bytes;
    /* The cursor has handled any failure. librdkafka also reports the end of a partition as an
     * error, and only that is what `m->err` means from here on. */
    if (m->err && m->err != RD_KAFKA_RESP_ERR__PARTITION_EOF)
        return 0;

    /* Take the end of the log from the client's last response. That is needed only for the first
     * message, and when the known end is reached. */
    if (m->err || !c->is_heard || m->offset >= p->end_offset - 1)
        rd_kafka_get_watermark_offsets(f->consumer.client, p->topic->name, p->index, &start, &end);
    if (end >= 0)
        p->end_offset = end;

    /* The partition has a backlog if its remaining records, at the size of this one, would not fit
     * into one response of the tail fetcher. A record that was not queued has added no bytes, so
     * its value's size counts, plus 1 to avoid a division by 0. The other 1 rounds up, since a
     * response has at least one record of any size. */
    int64_t record_bytes = max_i64(bytes, (int64_t)m->len + 1);
    c->is_behind = !m->err && p->end_offset - m->offset - 1 > FETCH_BYTES_MIN / record_bytes + 1;
    if (c->is_behind)
        c->behind_ms = now_ms;

    c->is_heard = true;
    c->is_on_tail |= kind == FETCHER_TAIL;
    c->silent_refreshes = 0;
    return bytes;
}

/*
 * Moves up to about `room` bytes of fetched records to the queues, and checks the fetcher's
 * progress.
 */
static void
drain_fetcher(struct link *link, enum fetcher_kind kind, int64_t room)
{
    struct reader *r = link->reader;
    struct fetcher *f = &r->fetchers[kind];
    /* A closed fetcher has no queue. */
    if (!f->queue)
        return;
    remote_poll(link, &f->consumer);

    int64_t now_ms = clock_mono_ms(), bytes = kafka_bytes(&f->consumer);
    /* Taking records makes room for the next fetch. Take only those that are there now, or the loop
     * could go on downloading without a check of --rate. */
    size_t count = min_size(rd_kafka_queue_length(f->queue), MESSAGES_MAX), taken = 0;
    /* Waiting messages count as progress too: librdkafka stops fetching while its queue is full. */
    if (bytes > f->bytes || count > 0)
        f->progress_ms = now_ms;
    f->bytes = bytes;

    for (rd_kafka_message_t *m;
         taken < count && room > 0 && (m = rd_kafka_consume_queue(f->queue, 0)); taken++) {
        room -= handle_message(link, kind, m, now_ms);
        if (!m->err)
            r->arrival_ms = now_ms;
        rd_kafka_message_destroy(m);
    }
    f->is_drained = rd_kafka_queue_length(f->queue) == 0;
    if (taken > 0)
        link_wake();

    /* Even an idle fetcher gets a response after each wait, so a much longer silence means a broken
     * connection. A working broker needs the wait and the time of a response. The remaining term is
     * a margin, which follows the user's setting for the silence of the whole link. Only the
     * backlog fetcher adapts its size to the link's speed. That can be measured only while a
     * backlog keeps the link busy, and only when a response has arrived. */
    bool is_behind = false;
    for (struct partition *p = link->partitions; p; p = p->next)
        is_behind |= remote_cursor(p)->is_behind && remote_cursor(p)->is_fetched[kind];
    int64_t wait_ms = fetch_wait_ms(link, kind);
    if (now_ms - f->progress_ms >= wait_ms + remote_silence_ms(link) / 2 + remote_response_ms(link))
        close_broken_fetcher(link, kind);
    else if (kind == FETCHER_BACKLOG && !is_behind)
        r->measured_ms = 0;
    else if (kind == FETCHER_BACKLOG && taken > 0)
        adapt_fetch_size(link, now_ms);
}

static int
poll_source(struct link *link, int *fd)
{
    (void)fd;
    int rc = saved_error_take(&((struct reader *)link->reader)->error);
    if (rc < 0)
        return rc;
    if (!((struct reader *)link->reader)->has_read_group || link_is_stopping())
        return 0;

    /* A blocked queue does not count, or one failing partition could stop all the others. */
    int64_t room = QUEUED_BYTES_MAX;
    for (const struct partition *p = link->partitions; p; p = p->next)
        room -= is_blocked(p) ? 0 : p->queued_bytes;

    /* The tail fetcher has room of its own, so that a backlog does not keep new records out. */
    bool may_read = !remote_exceeds_rate(link);
    drain_fetcher(link, FETCHER_TAIL, may_read ? room + QUEUED_BYTES_MAX : 0);
    drain_fetcher(link, FETCHER_BACKLOG, may_read ? room : 0);
    remote_log_check(link);

    int64_t now_ms = clock_mono_ms();
    update_cursors(link, now_ms);
    rc = update_fetcher(link, FETCHER_TAIL, now_ms);
    return rc < 0 ? rc : update_fetcher(link, FETCHER_BACKLOG, now_ms);
}

/* ---- the group ------------------------------------------------------------------------------- */

/*
 * Returns the number of records in a commit of this link. Fails with DATA_VERSION if that commit
 * has a newer format, and with CORRUPT_MESSAGE for any other commit.
 */
static int64_t
parse_commit(const struct link *link, const rd_kafka_topic_partition_t *e)
{
    char text[METADATA_BYTES] = "";
    if (!e->err && e->metadata_size > 0)
        memcpy(text, e->metadata, min_size(e->metadata_size, sizeof text - 1));

    /* Gateways that share a group replace each other's commits. The upgrade of one must not stop
     * the others, so the identity is compared before the version. */
    int64_t identity = link_identity(link);
    bool is_forwarder = strncmp(text, OWN_COMMIT " ", strlen(OWN_COMMIT " ")) == 0;
    if (!is_forwarder || stored_text_get(text, "link", identity) != identity)
        return -BUS_ERR_CORRUPT_MESSAGE;

    int rc = stored_text_check(text, "its commit in the remote group", COMMIT_VERSION);
    return rc < 0 ? rc : max_i64(stored_text_get(text, "records", 0), 0);
}

/*
 * Fails if a commit has a newer format. It might show that the positions were restored, so the link
 * may neither replace it nor continue. The next poll ends the session, but not the program: the
 * remote cluster must not be able to do that.
 */
static int
check_versions(struct link *link, const rd_kafka_topic_partition_list_t *list)
{
    struct reader *r = link->reader;

    for (int i = 0; i < list->cnt; i++) {
        const rd_kafka_topic_partition_t *e = &list->elems[i];
        if (parse_commit(link, e) != -BUS_ERR_DATA_VERSION)
            continue;

        int rc = err_prefix(-BUS_ERR_DATA_VERSION, "%s-%d", e->topic, e->partition);
        return saved_error_set(&r->error, rc);
    }
    return 0;
}

/*
 * Moves the position to the commit if that is an operator's reset. It only moves forward: the
 * remote cluster must not be able to make old records arrive again. A reset empties the queue, so
 * it is left for a later call while a batch is on its way.
 */
static void
follow_reset(const struct link *link, struct partition *p, const rd_kafka_topic_partition_t *e)
{
    if (!e->err && e->metadata_size == 0 && e->offset > p->position.offset) {
        if (p->batch.channel)
            return;
        if (link->from_beginning && p->is_new)
            trace(TRACE_WARNING,
                "%s-%d: ignoring --from-beginning, because the group %s was reset to offset "
                "%" PRId64 "; to fetch the earlier records too, reset it to the beginning, and "
                "start a link with a new --name",
                p->topic->name, p->index, ((struct reader *)link->reader)->group, e->offset);
        partition_reset(p, e->offset);
        remote_cursor(p)->state = LOG_CLOSED;
    }
    remote_cursor(p)->has_checked_reset = true;
}

/*
 * Reads the commits that are about to be replaced, since they may be the only evidence of a loss.
 * Returns true once the findings are stored, so that the commits may be replaced.
 */
static bool
check_commits(struct link *link)
{
    struct reader *r = link->reader;
    /* A stop is the last chance to commit, so it ignores the backoff. */
    if (!link_is_stopping() && clock_mono_ms() < r->commits_retry_ms)
        return false;

    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    for (const struct partition *p = link->partitions; p; p = p->next)
        if (partition_needs_publishing(p))
            rd_kafka_topic_partition_list_add(list, p->topic->name, p->index);
    int rc = kafka_read_commits(remote_client(link), list, remote_query_ms(link));
    if (rc == 0)
        rc = check_versions(link, list);

    for (int i = 0; rc == 0 && i < list->cnt; i++) {
        const rd_kafka_topic_partition_t *e = &list->elems[i];
        struct partition *p = partition_find(link, e->topic, e->partition);
        if (!p)
            continue;

        /* If the coordinator was unavailable at the start, apply_resets() has not read this. */
        if (!remote_cursor(p)->has_checked_reset)
            follow_reset(link, p, e);

        /* If no record identifies the log, our commit does, because it is deleted with its topic. A
         * commit that has vanished thus suggests that the topic was recreated. */
        bool is_present = !e->err && e->offset >= 0, had_commit = p->has_commit;
        if (had_commit && !is_present)
            partition_record_unread(p, INCIDENT_LOG_UNVERIFIED, p->listed_end);
        p->has_commit = is_present && p->read.last_offset < 0;
        p->is_dirty |= p->has_commit != had_commit;

        /* A commit with more records than we have ever published shows that this process was
         * resumed from a snapshot. */
        int64_t records = parse_commit(link, e);
        if (records > p->published_records)
            partition_record_incident(p, INCIDENT_POSITION_LOST);
        p->published_records = max_i64(p->published_records, max_i64(records, p->position.records));
    }
    rd_kafka_topic_partition_list_destroy(list);

    r->commits_backoff_ms =
        rc < 0 ? backoff_next(r->commits_backoff_ms, RENEWAL_MS_MIN, RETRY_MS_MAX) : 0;
    r->commits_retry_ms = clock_mono_ms() + r->commits_backoff_ms;

    /* If the store fails, the session's next store_save() reports that. */
    return rc == 0 && store_save(link) == 0;
}

/*
 * Has the commits of idle partitions repeated now and then, or they would expire. A partition that
 * waits is left out, because an operator may just have reset its offset.
 */
static void
renew_commits(struct link *link)
{
    struct reader *r = link->reader;
    if (clock_mono_ms() < r->renewal_ms)
        return;

    for (struct partition *p = link->partitions; p; p = p->next)
        if (!p->first && p->read_failure.count == 0)
            p->published_offset = -1;

    /* The first intervals are short, so that check_commits() soon finds a new commit. */
    r->renewal_interval_ms = backoff_next(r->renewal_interval_ms, RENEWAL_MS_MIN, RENEWAL_MS_MAX);
    r->renewal_ms = clock_mono_ms() + r->renewal_interval_ms;
}

/*
 * Commits the positions to the remote group, which shows the lag to that cluster's operators. The
 * metadata has the link's identity and its count of records, for compare_commit().
 */
static void
publish(struct link *link)
{
    if (!((struct reader *)link->reader)->has_read_group || *link->outage)
        return;

    renew_commits(link);
    if (!check_commits(link))
        return;

    rd_kafka_t *client = remote_client(link);
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    for (struct partition *p = link->partitions; p; p = p->next) {
        if (!partition_needs_publishing(p) || !remote_cursor(p)->has_checked_reset)
            continue;
        rd_kafka_topic_partition_t *e =
            rd_kafka_topic_partition_list_add(list, p->topic->name, p->index);
        e->offset = p->published_offset = p->position.offset;

        char text[METADATA_BYTES];
        e->metadata_size = (size_t)snprintf(text, sizeof text,
            OWN_COMMIT " version=%d link=%" PRIu32 " records=%" PRId64, COMMIT_VERSION,
            link_identity(link), p->position.records);
        e->metadata = rd_kafka_mem_malloc(client, e->metadata_size + 1);
        memcpy(e->metadata, text, e->metadata_size + 1);
    }

    kafka_commit(client, list);
    rd_kafka_topic_partition_list_destroy(list);
}

/*
 * Starts a new partition at the commit of another link. This gateway probably replaces that one,
 * and must not execute its commands again. It may also just share the group, and then misses
 * records. The two cases look alike, so report the choice, but do not wait.
 */
static void
choose_start(struct link *link, struct partition *p, int64_t offset)
{
    int is_compacted = topics_check_compacted(link, p->topic);
    if (is_compacted < 0)
        return; /* the next refresh tries again */

    p->has_start = true;
    p->read_failure = (struct failure){0};
    partition_record_incident(p, INCIDENT_LINK_REPLACED);

    /* A compacted topic has a state instead of commands, and the new gateway needs all of it. */
    if (is_compacted)
        return;

    trace(TRACE_WARNING,
        "%s-%d: skipping the offsets 0 to %" PRId64 ", which another link of the group %s has "
        "forwarded; to fetch them too, start a link with a new --name and --from-beginning",
        p->topic->name, p->index, offset - 1, ((struct reader *)link->reader)->group);
    partition_reset(p, offset);
}

/* Checks whether a forwarder's commit shows that the link has been past its position. */
static void
compare_commit(const struct link *link, struct partition *p, const rd_kafka_topic_partition_t *e)
{
    int64_t records = parse_commit(link, e);
    bool is_own = records >= 0;
    p->published_offset = is_own ? e->offset : -1;

    /* Unlike the offset, the count of records never decreases. If our own commit has more than a
     * valid position, that position was restored. */
    if (is_own && records > p->position.records && p->position.offset >= 0 && !p->is_outdated)
        p->is_outdated = p->is_dirty = true;
}

/*
 * Lets an outdated partition continue. That is always reported: a backup copies one topic after
 * another, so even a position at the end of the log may not match the restored target.
 */
static void
accept_position(struct partition *p)
{
    partition_record_incident(p, INCIDENT_POSITION_LOST);
    p->is_outdated = false;
    p->read_failure = (struct failure){0};
    p->published_offset = -1;
}

/*
 * Makes each outdated position wait for an operator's reset, since continuing would repeat all
 * records since the backup. A position at the end of its log has nothing to repeat, and continues.
 */
static void
pause_outdated(struct link *link)
{
    const struct reader *r = link->reader;
    for (struct partition *p = link->partitions; p; p = p->next) {
        remote_cursor(p)->is_queried = p->is_outdated && partition_exists(p);
        remote_cursor(p)->query = RD_KAFKA_OFFSET_END;
    }
    remote_log_query(link, remote_query_ms(link));

    for (struct partition *p = link->partitions; p; p = p->next) {
        const struct remote_cursor *c = p->cursor;
        if (!p->is_outdated || !partition_exists(p))
            continue;

        p->is_new = false; /* so that it is stored, since the group may expire */
        if (c->is_queried)
            p->end_offset = c->query;
        if (c->is_queried && c->query == p->position.offset)
            accept_position(p);
        else
            failure_record(&p->read_failure, 0,
                "%s-%d waits at offset %" PRId64
                ": its position was restored or deleted, so records "
                "could arrive again: reset the remote group %s to the offset at which to continue",
                p->topic->name, p->index, p->position.offset, r->group);
    }
}

static bool
needs_reset_check(const struct reader *r, const struct partition *p)
{
    /* A reset empties the queue, so it cannot be applied while a batch is on its way. */
    if (!partition_exists(p) || p->batch.channel)
        return false;

    if (!r->has_read_group || p->published_offset < 0)
        return true;

    /* Later, check only a partition that waits, which is when an operator would reset it. */
    return partition_is_stuck(p) || p->read_failure.count > 0;
}

/*
 * Another link has committed `offset`. This gateway may have come back from repair, after that link
 * has done its work. But in a shared group, each gateway that was offline sees the same, and needs
 * the records. So only log it.
 */
static void
warn_of_repeats(const struct link *link, const struct partition *p, int64_t offset)
{
    const struct reader *r = link->reader;
    bool resumes = !p->has_start && !p->is_new && !p->is_outdated && p->position.offset >= 0;
    if (resumes && offset > p->position.offset)
        trace(TRACE_WARNING,
            "%s-%d: fetching the offsets %" PRId64 " to %" PRId64 ", although another link of the "
            "group %s has forwarded them; if that gateway has replaced this one, they are repeats",
            p->topic->name, p->index, p->position.offset, offset - 1, r->group);
}

static void
apply_commit(struct link *link, struct partition *p, const rd_kafka_topic_partition_t *e)
{
    bool is_foreign = e->metadata_size > 0 && parse_commit(link, e) < 0;
    if (awaits_start(link, p) && is_foreign && e->offset > 0 && !p->is_outdated) {
        choose_start(link, p, e->offset);
        return;
    }

    if (is_foreign)
        warn_of_repeats(link, p, e->offset);

    if (awaits_start(link, p))
        p->read_failure = (struct failure){0};
    p->has_start = true;

    if (e->metadata_size > 0) {
        compare_commit(link, p, e);
        return;
    }

    /* Without metadata, this is an operator's reset, or there is no commit. Any reset releases an
     * outdated position. */
    p->published_offset = -1;
    if (p->is_outdated && e->offset >= 0)
        accept_position(p);
    follow_reset(link, p, e);
}

/* Reads the remote group, for resets by an operator and for signs of a restore. */
static void
apply_resets(struct link *link)
{
    struct reader *r = link->reader;

    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    for (struct partition *p = link->partitions; p; p = p->next)
        if (needs_reset_check(r, p))
            rd_kafka_topic_partition_list_add(list, p->topic->name, p->index);

    /* The first read must precede all fetches, or it would miss a reset, so it gets the full time
     * for a response. Later ones are repeated, and must not delay the records. */
    int timeout_ms = r->has_read_group ? remote_query_ms(link) : remote_response_ms(link);
    rd_kafka_resp_err_t code =
        list->cnt > 0 ? rd_kafka_committed(remote_client(link), list, timeout_ms) : 0;

    /* If only the coordinator is unavailable, the partitions that have a position continue without
     * the group. If the whole cluster is, try again before fetching, or an outage at the start
     * would hide a reset. */
    if (kafka_code(code, NULL) < 0)
        trace(TRACE_WARNING, "cannot read the group that shows the lag: %s", err_text());
    r->has_read_group = r->has_read_group || !code || remote_cluster.probe(link);

    bool is_readable = !code && check_versions(link, list) == 0;
    for (int i = 0; is_readable && i < list->cnt; i++) {
        const rd_kafka_topic_partition_t *e = &list->elems[i];
        struct partition *p = partition_find(link, e->topic, e->partition);
        /* A reset empties the queue, to which a batch on its way still points. */
        if (p && !e->err && !p->batch.channel)
            apply_commit(link, p, e);
    }
    rd_kafka_topic_partition_list_destroy(list);
}

/* Reports the new partitions that do not know their start yet. Returns true if there are any. */
static bool
report_missing_starts(struct link *link)
{
    const struct reader *r = link->reader;
    bool has_any = false;

    for (struct partition *p = link->partitions; p; p = p->next) {
        if (!awaits_start(link, p))
            continue;

        has_any = true;
        failure_record(&p->read_failure, 0,
            "%s-%d waits: cannot read from the remote group %s where to start: check that its "
            "coordinator runs and that the link has Read on it, or use --from-beginning",
            p->topic->name, p->index, r->group);
    }
    return has_any;
}

/* ---- refreshing ------------------------------------------------------------------------------ */

/*
 * Gives up the record at which a partition is stuck, once the source has deleted it. Reopening the
 * cursor counts the loss.
 */
static void
release_deleted(struct link *link)
{
    for (struct partition *p = link->partitions; p; p = p->next) {
        remote_cursor(p)->is_queried = partition_is_stuck(p) && partition_exists(p);
        remote_cursor(p)->query = RD_KAFKA_OFFSET_BEGINNING;
    }
    remote_log_query(link, remote_query_ms(link));

    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        if (c->is_queried && c->query >= p->first->after.offset) {
            partition_truncate(p, NULL, p->position);
            c->state = LOG_CLOSED;
        }
    }
}

/*
 * Returns true if a silent partition may only be waiting for its turn, because the link is busy or
 * fetched records wait to be taken. `bytes` is the traffic so far.
 */
static bool
check_traffic(struct link *link, int64_t bytes, int64_t now_ms)
{
    struct reader *r = link->reader;

    /* Traffic that yields no record for longer than any transfer can take explains nothing. */
    bool is_busy = (bytes - r->checked_bytes) * 1000 / (now_ms - r->checked_ms) >= BUSY_BYTES_PER_S;
    if (!is_busy)
        r->arrival_ms = now_ms;
    is_busy &= now_ms - r->arrival_ms < TRANSFER_MS_MAX + remote_refresh_ms(link);

    for (const struct fetcher *f = r->fetchers; f < r->fetchers + FETCHERS; f++)
        is_busy |= f->queue && !f->is_drained;
    return is_busy;
}

/* Reports a partition that has stayed silent. Follows a query for its end offset. */
static void
check_silence(struct link *link, struct partition *p, bool is_busy)
{
    struct remote_cursor *c = p->cursor;

    /* A partition is silent if its leader does not respond, or if it has unread records on an
     * idle link. Those may only just have been written, so it takes two checks in a row. */
    bool is_silent = remote_log_fetch_offset(p) >= 0 && !is_blocked(p) &&
                     (!c->is_queried || (c->query != p->read.offset && !is_busy));
    c->silent_refreshes = is_silent ? c->silent_refreshes + 1 : 0;
    if (c->silent_refreshes < 2)
        return;

    err_set(BUS_ERR_TIMED_OUT,
        "no records arrive from broker %d: check it, and the speed of the link", p->leader);
    partition_fail_read(p);
    p->read_failure.retry_ms = 0; /* a transfer may be under way */
    c->silent_refreshes = 0;

    /* If the leader has responded to the query, the fault must be with the fetchers. */
    for (enum fetcher_kind kind = 0; c->is_queried && kind < FETCHERS; kind++)
        close_broken_fetcher(link, kind);
}

/*
 * Updates the end offsets, and reports the partitions from which no records arrive although they
 * should. librdkafka itself reports nothing about a leader that it cannot find or reach.
 */
static void
check_progress(struct link *link)
{
    struct reader *r = link->reader;
    int64_t now_ms = clock_mono_ms(), bytes = kafka_bytes(NULL);
    if (now_ms - r->checked_ms < remote_response_ms(link))
        return;

    bool is_busy = check_traffic(link, bytes, now_ms);
    r->checked_ms = now_ms;
    r->checked_bytes = bytes;

    for (struct partition *p = link->partitions; p; p = p->next) {
        remote_cursor(p)->is_queried = remote_log_fetch_offset(p) >= 0 && partition_exists(p);
        remote_cursor(p)->query = RD_KAFKA_OFFSET_END;
    }
    remote_log_query(link, remote_query_ms(link));

    for (struct partition *p = link->partitions; p; p = p->next) {
        struct remote_cursor *c = p->cursor;
        c->has_unordered_time = false;
        if (c->is_queried)
            partition_set_end(p, c->query);
        /* The next record would clear a failure, but a partition that has caught up has none. */
        if (c->is_queried && c->query == p->read.offset && c->is_heard)
            p->read_failure = (struct failure){0};

        check_silence(link, p, is_busy);
    }

    remote_log_check_idle(link);
}

static void
identify_group(struct link *link)
{
    struct reader *r = link->reader;
    rd_kafka_conf_get(
        rd_kafka_conf(remote_client(link)), "group.id", r->group, &(size_t){sizeof r->group});

    /* The default name includes the id of the local cluster, so no other link uses that group. */
    char id[NAME_BYTES];
    r->may_inherit = !link->from_beginning && strcmp(r->group, kafka_default_id(link, id)) != 0;
}

static int
refresh_source(struct link *link)
{
    identify_group(link);
    apply_resets(link);
    pause_outdated(link);
    release_deleted(link);
    check_progress(link);

    if (!((struct reader *)link->reader)->has_read_group)
        return -BUS_ERR_NETWORK_EXCEPTION;
    remote_compare_topic_ids(link);

    /* This error only makes the next refresh come early. */
    return report_missing_starts(link) ? -BUS_ERR_NETWORK_EXCEPTION : 0;
}

static int
open_source(struct link *link)
{
    struct reader *r = link->reader = link_alloc(1, sizeof *r);
    r->fetch_bytes = FETCH_BYTES_MIN;
    for (struct partition *p = link->partitions; p; p = p->next)
        if (p->published_records == 0)
            p->published_records = p->position.records;

    /* Open the fetcher now, so that it connects while the topics are being listed. */
    return *link->outage ? 0 : open_fetcher(link, FETCHER_BACKLOG);
}

static void
close_source(struct link *link)
{
    for (enum fetcher_kind kind = 0; kind < FETCHERS; kind++)
        close_fetcher(link, kind);
    free(link->reader);
}

const struct source_ops remote_source = {
    open_source, close_source, refresh_source, poll_source, NULL, publish};
