/* SPDX-License-Identifier: Apache-2.0
 * Keeps the contents of a table equal to its log. A handle is in one of three states:
 *
 *     following   `reader` is set, and reads apply its new records to the contents
 *     outdated    the contents are those of some earlier time, and need a load
 *     missing     `is_missing` is set: the topic does not exist, and the contents are empty
 *
 * A load reads the whole log into new contents, which replace the old ones only when they are
 * complete. It makes the handle following or missing.
 *
 * Following is right only while the handle sees every record. Compaction may remove a tombstone
 * that an idle handle has yet to read, and the handle would then keep that key for ever. But any
 * removed record leaves a gap in the offsets. So a handle becomes outdated at a gap that no
 * transaction explains. It also does when its log is truncated at either end, when the topic is
 * replaced, is restored from a backup or gets another ttl, and after any error.
 *
 * See "tables" in docs/design/libbus.md.
 */
#include "table/follow.h"

#include "base/check.h"
#include "base/err_class.h"
#include "consumer/consumer.h"
#include "reader/decode.h"
#include "reader/reader_source.h"

#include <string.h>

enum {
    CHECK_INTERVAL_MS = 1000, /* for the changes that no record announces */
    POLL_SLICE_MS = 10,       /* see read_until() */
    STALL_MS = 10000,         /* a load gives up after this long without a record */
    SYNC_SLICE_MS = 100,      /* between checks for a wake-up, or for a truncated log */
    LOAD_LIMIT_MS_MIN = 100,  /* see load() */
    BACKOFF_FACTOR = 4,       /* see back_off() */
    LEASE_GRACE_MS = 2000,    /* a busy busd renews the lease in the broker page late */
};

/* Returns true if the error `rc` ends with a restart or a fail-over. */
static bool
is_transient(const struct bus_table *table, int rc)
{
    /* Only the local broker's metadata decides that the topic is missing. Its leader may have yet
     * to learn of a new topic. */
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return !table->is_missing;
    return err_is_in(rc, ERRS_TRANSIENT | ERRS_OFFLINE) || rc == -BUS_ERR_TIMED_OUT;
}

static void
mark_outdated(struct bus_table *table)
{
    /* An assigned reader would keep the descriptor readable with records that no read takes. */
    if (table->reader)
        (void)bus_assign(table->consumer, NULL, 0);
    table->reader = NULL;
    table->is_missing = false;
    table->has_short_waits = false;
}

/*
 * Returns the deadline for a response. On a slow link, the usual wait grows to several seconds, so
 * that a load can succeed. A read that only checks its contents through a forwarded socket must not
 * block for that long, and its reader goes on fetching even if the check fails.
 */
static int64_t
request_deadline_ns(const struct bus_table *table)
{
    return table->has_short_waits ? clock_mono_ns() + READER_BUSD_WAIT_MS * NS_PER_MS
                                  : reader_deadline_ns(table->bus);
}

/* Makes reads fail with the error `rc` until a load succeeds. Returns `rc`. */
static int
mark_failed(struct bus_table *table, int rc)
{
    table->failure.rc = 0;
    saved_error_set(&table->failure, err_prefix(rc, "table %s", table->name));
    mark_outdated(table);
    return rc;
}

static int
report_failure(const struct bus_table *table)
{
    return err_restore(table->failure.rc, table->failure.text);
}

/*
 * Delays the next request after one that began at `start_ns` has failed. A busd that hangs, or a
 * table that is too large, must not make each read slow, so the delay grows with the time lost.
 */
static void
back_off(struct bus_table *table, int64_t start_ns, int64_t min_ns)
{
    int64_t now_ns = clock_mono_ns();
    table->retry_ns = now_ns + max_i64(BACKOFF_FACTOR * (now_ns - start_ns), min_ns);
    table->retry_conn_epoch = conn_epoch(table->bus->conn);
}

/* A new connection to busd ends the backoff. */
static bool
is_backing_off(const struct bus_table *table)
{
    return table->retry_conn_epoch == conn_epoch(table->bus->conn) &&
           clock_mono_ns() < table->retry_ns;
}

static bool
may_request(const struct bus_table *table)
{
    return conn_is_connected(table->bus->conn) && !is_backing_off(table);
}

static int
would_block(const struct bus_table *table)
{
    return err_set(BUS_ERR_WOULD_BLOCK,
        "table %s: the read has to wait for busd: repeat it without no_wait", table->name);
}

/* ---- whether the handle advances ------------------------------------------------------------- */

static enum table_progress
get_progress(const struct bus_table *table)
{
    const struct partition_reader *reader = table->reader;
    if (stall_is_active(&table->stall))
        return TABLE_STALLED;
    if (!reader)
        return table->is_missing ? TABLE_ADVANCES : TABLE_STALLED;

    /* A fetch also fails while its connection is being opened. Reads query the leader every second,
     * which is a better test. */
    if (reader->source != SOURCE_LEADER && reader_is_failing(reader))
        return TABLE_STALLED;
    return reader->source == SOURCE_REPLICA ? TABLE_ADVANCES_WITH_LEASE : TABLE_ADVANCES;
}

static void
publish_progress(struct bus_table *table)
{
    /* Relaxed: pairs with table_is_connected(), and publishes no other data. */
    atomic_store_explicit(&table->progress, get_progress(table), memory_order_relaxed);
}

bool
table_is_connected(const struct bus_table *table)
{
    /* Relaxed: pairs with publish_progress(). */
    enum table_progress progress = atomic_load_explicit(&table->progress, memory_order_relaxed);
    if (progress == TABLE_STALLED || !conn_is_connected(table->bus->conn))
        return false;

    /* The replica on a host that is cut off just gets no more records, so no read fails. Only the
     * end of the broker's lease shows that. */
    if (progress == TABLE_ADVANCES_WITH_LEASE && !local_broker_has_other_clock(table->bus))
        return clock_mono_ms() - LEASE_GRACE_MS < local_broker_lease_ms(table->bus);
    return true;
}

static void
update_stall(struct bus_table *table, int rc)
{
    stall_record(&table->stall, table->bus, rc, "update table %s", table->name);
}

/* ---- reading records ------------------------------------------------------------------------- */

static void
on_reset(void *context, const char *topic, int32_t partition, int64_t from, int64_t to)
{
    struct bus_table *table = context;
    (void)topic;
    (void)partition;
    table->has_gone_back |= to < from;
}

/* Returns true if the reader has passed missing offsets, given that it has returned `count`. */
static bool
has_passed_gap(struct bus_table *table, int count)
{
    int64_t expected = table->expected_position + count;
    table->expected_position = table->reader->position - table->reader->transaction_offsets;
    return table->expected_position != expected;
}

/* Handles the result of a poll of a following handle. The handle may be outdated afterwards. */
static void
apply_poll(struct bus_table *table, int count)
{
    /* The load that follows an error meets it again if it lasts, and then reports it. */
    if (count < 0 || has_passed_gap(table, count) || table->has_gone_back) {
        mark_outdated(table);
        return;
    }

    int rc = count > 0 ? contents_apply(&table->contents, table->records, count) : 0;
    if (rc < 0)
        mark_failed(table, rc);
}

/*
 * Returns true if the log no longer has the record of some entry, given that it begins at `start`.
 */
static bool
has_entry_before(const struct bus_table *table, int64_t start)
{
    return table->contents.by_offset && table->contents.by_offset->offset < start;
}

/* Returns the end of the records that the reader has mapped or fetched so far, or INT64_MAX. */
static int64_t
find_arrived_end(const struct bus_table *table)
{
    int64_t end;
    if (table->reader->source == SOURCE_LEADER)
        return table->reader->fetch.offset;
    if (reader_is_fenced(table->reader)) /* the log continues on another control page */
        return INT64_MAX;
    return reader_page_end(table->reader, &table->consumer->context, &end) == 0 ? end : INT64_MAX;
}

/* Polls once, without waiting for records. Returns like bus_try_poll(). */
static int
poll_arrived(struct bus_table *table)
{
    int count = bus_try_poll(table->consumer, table->records, TABLE_POLL_RECORDS);
    if (count != -BUS_ERR_WOULD_BLOCK)
        return count;
    if (is_backing_off(table))
        return 0;
    if (table->no_wait)
        return count;

    /* The poll does not report an unreachable busd. It only makes the reader back off. */
    int64_t start_ns = clock_mono_ns();
    count = bus_poll(table->consumer, table->records, TABLE_POLL_RECORDS, 0);
    if (count == 0 && table->reader->retry_ns != 0)
        back_off(table, start_ns, 0);
    return count;
}

/* Returns false if a poll would find nothing. That poll would take half of the time of a read. */
static bool
may_have_records(const struct bus_table *table)
{
    if (!table->reader || table->reader->source == SOURCE_LEADER)
        return table->reader != NULL;

    fd_watcher_lock(&table->consumer->watcher);
    bool is_ready = reader_ready(table->reader, INT64_MAX);
    fd_watcher_unlock(&table->consumer->watcher);
    return is_ready;
}

/* Applies the records that have arrived. Returns 0 or WOULD_BLOCK. */
static int
apply_arrived(struct bus_table *table)
{
    if (!may_have_records(table))
        return 0;

    /* Stop after the present end, or a fast writer could keep a read from ever returning. Only a
     * poll at that end notices that the replica has left the ISR. */
    for (int64_t end = INT64_MAX; table->reader && table->reader->position <= end;) {
        int count = poll_arrived(table);
        if (count == -BUS_ERR_WOULD_BLOCK)
            return count;

        apply_poll(table, count);
        if (count == 0)
            break;
        if (table->reader && end == INT64_MAX)
            end = find_arrived_end(table);
    }
    return 0;
}

int
table_await_records(struct bus_table *table, int timeout_ms)
{
    int count = table->no_wait
                    ? bus_try_poll(table->consumer, table->records, TABLE_POLL_RECORDS)
                    : bus_poll(table->consumer, table->records, TABLE_POLL_RECORDS, timeout_ms);
    if (count == -BUS_ERR_WOULD_BLOCK)
        return would_block(table);

    if (table->reader)
        apply_poll(table, count);
    return 0;
}

/** A load in progress. */
struct load {
    struct table_contents contents;
    bool has_gap; /* the reader has passed one since this was last cleared */
};

/* Like apply_poll(), for a load, in which gaps are normal. Returns 0 or an error. */
static int
apply_poll_to_load(struct bus_table *table, struct load *load, int count)
{
    if (count < 0)
        return count;
    if (table->has_gone_back)
        return err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "the log was truncated while it was read");

    load->has_gap |= has_passed_gap(table, count);
    return contents_apply(&load->contents, table->records, count);
}

/*
 * Reads up to the offset `end`, into `load` or, if that is NULL, into the contents of a following
 * handle, which may become outdated instead. Fails with TIMED_OUT if the reader does not advance
 * for `stall_ms`.
 */
static int
read_until(struct bus_table *table, struct load *load, int64_t end, int64_t stall_ms)
{
    /* A poll that passes only the marker of a transaction goes on waiting, although the reader may
     * be at `end` then. So wait only after a poll without progress, and only briefly. */
    for (int64_t deadline_ns = 0; table->reader && table->reader->position < end;) {
        int64_t before = table->reader->position;
        int timeout_ms = deadline_ns == 0 ? 0 : POLL_SLICE_MS;
        int rc = bus_poll(table->consumer, table->records, TABLE_POLL_RECORDS, timeout_ms);
        if (!load)
            apply_poll(table, rc);
        else if ((rc = apply_poll_to_load(table, load, rc)) < 0)
            return rc;

        if (!table->reader || table->reader->position != before)
            deadline_ns = 0;
        else if (!conn_is_connected(table->bus->conn))
            return err_set(BUS_ERR_DAEMON_UNAVAILABLE, "lost the connection to busd");
        else if (deadline_ns == 0)
            deadline_ns = clock_mono_ns() + stall_ms * NS_PER_MS;
        else if (clock_mono_ns() >= deadline_ns)
            return err_set(BUS_ERR_TIMED_OUT,
                "the record at offset %lld has not arrived, or is in an open transaction",
                (long long)before);
    }
    return 0;
}

/* ---- loading --------------------------------------------------------------------------------- */

/* Requests BUS_OFFSET_BEGINNING or BUS_OFFSET_END from the leader. */
static int
request_offset(const struct bus_table *table, int64_t which, enum isolation_level isolation,
    struct offset_result *found)
{
    struct offset_query query = {
        .topic = table->name, .timestamp_ms = which, .isolation = isolation};

    /* This end must cover every acknowledged write, which that of a replaced leader does not. */
    query.needs_lease = which == BUS_OFFSET_END && isolation == ISOLATION_LEVEL_UNCOMMITTED;
    return list_offsets(table->bus, &query, request_deadline_ns(table), found);
}

/* Assigns the partition at its beginning. */
static int
open_reader(struct bus_table *table)
{
    struct bus_consumer *consumer = table->consumer;
    const struct bus_assignment all = {.topic = table->name, .offset = BUS_OFFSET_BEGINNING};
    consumer->context.reads_on_demand = true;

    /* A read must not wait for busd as long as bus_assign() would. */
    consumer->settings.default_api_timeout_ms = router_wait_ms(table->bus, READER_BUSD_WAIT_MS);
    int rc = bus_assign(consumer, &all, 1);
    if (rc < 0)
        return rc;

    MUST(consumer->count == 1);
    table->reader = consumer->readers[0];
    table->expected_position = table->reader->position;
    table->has_gone_back = false;
    bus_consumer_on_reset(consumer, on_reset, table);
    consumer->context.may_skip_records = true;
    return 0;
}

/* Reads the whole log into `load`. Returns 1 if it had gaps, 0 if not, or an error. */
static int
read_log(struct bus_table *table, struct load *load)
{
    int rc = open_reader(table);

    /* Compaction may remove a record while we read, in favour of one after the end that we have
     * requested. Its key would then be missing. So go on until a stretch has had no gap. */
    for (int stretch = 0; rc == 0; stretch++) {
        struct offset_result end;
        load->has_gap = false;
        rc = request_offset(table, BUS_OFFSET_END, ISOLATION_LEVEL_COMMITTED, &end);
        if (rc == 0)
            rc = read_until(table, load, end.offset, STALL_MS);
        if (rc == 0 && !load->has_gap)
            return stretch > 0;
    }
    return rc;
}

/* Unlike the monotonic clock, this one advances while the host is suspended. */
static int64_t
boot_clock_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / NS_PER_MS;
}

/* Makes an outdated handle following. After a failure, it is still outdated. */
static int
load(struct bus_table *table)
{
    /* Only the clock shows whether a gap in a load can hide the tombstone of a key that the load
     * has read, as after SIGSTOP. A load that has taken too long is repeated. The limit doubles, so
     * that a table loads even if its delete.retention.ms is too short for that. */
    int64_t limit_ms = max_i64(table->definition.delete_retention_ms / 2, LOAD_LIMIT_MS_MIN);
    for (;; limit_ms *= 2) {
        struct load load = {.contents = {.ttl_ms = table->definition.ttl_ms,
                                .bytes_max = table->consumer->settings.table_max_bytes,
                                .filter = table->filter}};
        int64_t start_ms = boot_clock_ms();
        int rc = read_log(table, &load);
        bool is_doubtful = rc > 0 && boot_clock_ms() - start_ms > limit_ms;
        if (rc >= 0 && !is_doubtful)
            rc = contents_replace(&table->contents, &load.contents);
        contents_fini(&load.contents);

        if (rc < 0)
            mark_outdated(table);
        if (!is_doubtful)
            return rc;
    }
}

/*
 * Empties the table, whose topic does not exist. Returns UNKNOWN_TOPIC_OR_PARTITION or NO_MEMORY.
 */
static int
mark_missing(struct bus_table *table, int rc)
{
    if (table->is_missing)
        return rc;

    mark_outdated(table);
    struct table_contents empty = {0};
    int replaced = contents_replace(&table->contents, &empty);
    contents_fini(&empty);
    if (replaced < 0)
        return replaced;

    if (table->etag.conn_epoch != 0) /* otherwise the open fails */
        client_log(table->bus, BUS_LOG_WARNING,
            "table %s was deleted: it is empty until it is created again", table->name);

    table->is_missing = true;
    table->failure.rc = 0;
    table->own_end = 0;
    return rc;
}

/* Requests the definition, unless the handle is following and the metadata has not changed. */
static int
update_definition(struct bus_table *table)
{
    if (table->reader && local_broker_has_etag(table->bus, table->etag))
        return 0;

    /* Get the etag first, so that a change during the requests causes another update. */
    struct metadata_etag etag = local_broker_get_etag(table->bus, request_deadline_ns(table));
    struct table_definition found;
    int rc = table_definition_fetch(table->bus, table->name, request_deadline_ns(table), &found);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = mark_missing(table, rc);
    if (rc == 0 || rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        table->etag = etag;
    if (rc < 0)
        return rc;

    /* A restored bus may have other records at the offsets that the handle has read. */
    const struct table_definition *old = &table->definition;
    if (table->is_missing || !uuid_equal(&found.topic.id, &old->topic.id) ||
        strcmp(found.topic.cluster_id, old->topic.cluster_id) != 0 || found.ttl_ms != old->ttl_ms)
        mark_outdated(table);
    table->definition = found;
    return 0;
}

/* Makes the handle following, with a current definition. */
static int
ensure_following(struct bus_table *table)
{
    int rc = update_definition(table);
    if (rc < 0 || table->reader)
        return rc;

    rc = load(table);
    if (rc == 0) {
        table->failure.rc = 0;
        table->checked_ns = clock_mono_ns();
    }
    return rc;
}

/* ---- catching up with the leader ------------------------------------------------------------- */

/*
 * Makes the handle outdated if the leader, whose log ends at `end`, lacks records that the contents
 * have. The reader finds a truncation too, but only with its next attach or fetch.
 */
static int
compare_with_leader(struct bus_table *table, const struct offset_result *end)
{
    const struct partition_reader *reader = table->reader;
    struct offset_result start = {0};
    int64_t epoch_end = INT64_MAX;
    int rc = 0;

    if (reader->epoch >= 0 && end->leader_epoch > reader->epoch)
        rc = reader_find_epoch_end(
            table->bus, table->name, 0, reader->epoch, request_deadline_ns(table), &epoch_end);
    if (rc == 0 && table->definition.loses_old_records)
        rc = request_offset(table, BUS_OFFSET_BEGINNING, ISOLATION_LEVEL_UNCOMMITTED, &start);
    if (rc < 0)
        return rc;

    /* An epoch's end is -1 if the leader does not know it. */
    if (end->offset < reader->position || (epoch_end >= 0 && epoch_end < reader->position) ||
        has_entry_before(table, start.offset))
        mark_outdated(table);
    return 0;
}

/*
 * Reads up to the leader's end at `isolation`, or up to `*goal` if that is lower. Lowers `*goal` to
 * that end, so that a repeated call does not chase a moving one. Fails like read_until().
 */
static int
catch_up(struct bus_table *table, enum isolation_level isolation, int64_t *goal, int64_t stall_ms)
{
    int64_t start_ns = clock_mono_ns();
    struct offset_result end;
    int rc = ensure_following(table);
    if (rc == 0)
        rc = request_offset(table, BUS_OFFSET_END, isolation, &end);
    if (rc < 0)
        return rc;

    *goal = min_i64(*goal, end.offset);
    contents_expire(&table->contents); /* retention deletes expired entries, and needs no load */
    rc = compare_with_leader(table, &end);

    while (rc == 0 && (!table->reader || table->reader->position < *goal)) {
        rc = table->reader ? 0 : ensure_following(table);
        if (rc == 0)
            rc = read_until(table, NULL, *goal, stall_ms);
    }

    if (rc == 0)
        table->checked_ns = start_ns;
    return rc;
}

/* Records the result of requests that began at `start_ns`, for the reads that follow. */
static void
record_result(struct bus_table *table, int rc, int64_t start_ns)
{
    bool is_resolved = rc == 0 || rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
    table->retry_ns = 0;

    if (is_transient(table, rc)) {
        back_off(table, start_ns, settings_retry_ns(&table->consumer->settings));
    } else if (!is_resolved) {
        mark_failed(table, rc);
        back_off(table, start_ns, CHECK_INTERVAL_MS * NS_PER_MS);
    } else if (table->etag.conn_epoch == 0) {
        /* Without the broker page, the definition never seems current. */
        back_off(table, start_ns, CHECK_INTERVAL_MS * NS_PER_MS);
    }
}

/* Like catch_up(), for a call that waits. Records the result for later reads. */
static int
catch_up_and_record(
    struct bus_table *table, enum isolation_level isolation, int64_t *goal, int64_t slice_ms)
{
    int64_t start_ns = clock_mono_ns();
    int rc = catch_up(table, isolation, goal, slice_ms);
    record_result(table, rc, start_ns);
    if (rc == 0)
        update_stall(table, 0);
    publish_progress(table);
    return rc;
}

enum wakeup_mode { IGNORE_WAKEUP, END_AT_WAKEUP };

/*
 * Repeats catch_up() through a restart or a fail-over. Fails with TIMED_OUT at `deadline_ns`, and
 * with the cause if the leader stays unreachable.
 */
static int
catch_up_with_retries(struct bus_table *table, enum isolation_level isolation, int64_t goal,
    int64_t deadline_ns, enum wakeup_mode mode)
{
    int64_t outage_deadline_ns = 0;
    for (;;) {
        if (mode == END_AT_WAKEUP && table_take_wakeup(table))
            return err_set(BUS_ERR_INTERRUPTED, "a wake-up has ended the wait");

        int64_t slice_ms = min_i64((deadline_ns - clock_mono_ns()) / NS_PER_MS, SYNC_SLICE_MS);
        int rc = catch_up_and_record(table, isolation, &goal, slice_ms);
        if (!is_transient(table, rc))
            return rc;

        if (err_is_in(rc, ERRS_NO_RESPONSE) || rc == -BUS_ERR_TIMED_OUT)
            outage_deadline_ns = 0;
        else if (outage_deadline_ns == 0)
            outage_deadline_ns = router_retry_deadline_ns(table->bus, CONN_WAIT_RESTART, INT64_MAX);
        else if (clock_mono_ns() >= outage_deadline_ns)
            return conn_explain_timeout(table->bus->conn, rc);

        if (!router_pause(deadline_ns))
            return conn_explain_timeout(table->bus->conn, -BUS_ERR_TIMED_OUT);
    }
}

int
table_follow_start(struct bus_table *table)
{
    int rc = catch_up_with_retries(
        table, ISOLATION_LEVEL_COMMITTED, 0, bus_request_deadline_ns(table->bus), IGNORE_WAKEUP);
    return err_prefix(rc, "table %s", table->name);
}

int
table_sync(struct bus_table *table, int timeout_ms)
{
    int64_t deadline_ns = timeout_ms < 0 ? bus_request_deadline_ns(table->bus)
                                         : clock_mono_ns() + timeout_ms * NS_PER_MS;

    /* Not the last stable offset: an acknowledged put may follow an open transaction. */
    int rc = catch_up_with_retries(table, ISOLATION_LEVEL_UNCOMMITTED, INT64_MAX, deadline_ns,
        timeout_ms == 0 ? IGNORE_WAKEUP : END_AT_WAKEUP);
    return err_prefix(rc, "table %s: cannot sync", table->name);
}

int
table_sync_step(struct bus_table *table, int64_t *goal)
{
    int rc = catch_up_and_record(table, ISOLATION_LEVEL_UNCOMMITTED, goal, SYNC_SLICE_MS);
    if (rc < 0)
        return is_transient(table, rc) ? 0 : rc;

    contents_expire(&table->contents);
    return 1;
}

void
table_require_load(struct bus_table *table)
{
    mark_outdated(table);
}

/* ---- before each read ------------------------------------------------------------------------ */

/*
 * Returns true if only the leader can show whether the contents are current. A reader that fetches
 * gets records only while it is polled, and a mirror does not show where the log starts.
 */
static bool
is_leader_check_due(const struct bus_table *table)
{
    if (!table->reader || reader_maps_whole_log(table->reader))
        return false;
    if (table->reader->source == SOURCE_MIRROR && !table->definition.loses_old_records)
        return false;
    return clock_mono_ns() - table->checked_ns >= CHECK_INTERVAL_MS * NS_PER_MS;
}

static bool
needs_request(const struct bus_table *table)
{
    return (!table->reader && !table->is_missing) ||
           !local_broker_has_etag(table->bus, table->etag) || is_leader_check_due(table);
}

static int
check_leader(const struct bus_table *table)
{
    return router_check_leader(table->bus, table->name, 0, request_deadline_ns(table));
}

/* Makes the requests that a read needs. Fails like catch_up(). */
static int
request_update(struct bus_table *table)
{
    int rc = update_definition(table);
    if (rc < 0 || (table->reader && !is_leader_check_due(table)))
        return rc;

    /* A request to the leader is retried for a while, to outlast a fail-over. Once that has failed,
     * the leader may be absent for hours, so further reads must not wait for it. */
    bool has_failed = table->retry_ns != 0;
    if (has_failed && (rc = check_leader(table)) < 0)
        return rc;

    int64_t goal = INT64_MAX;
    return table->reader ? catch_up(table, ISOLATION_LEVEL_COMMITTED, &goal, READER_BUSD_WAIT_MS)
                         : ensure_following(table);
}

int
table_update(struct bus_table *table)
{
    if (apply_arrived(table) < 0)
        return would_block(table);

    /* Retention deletes entries that have expired, and those must not cause a load. */
    contents_expire(&table->contents);
    if (table->reader && reader_maps_whole_log(table->reader) &&
        has_entry_before(table, reader_page_start(table->reader)))
        mark_outdated(table);

    if (!needs_request(table)) {
        if (stall_is_active(&table->stall))
            update_stall(table, 0);
    } else if (may_request(table)) {
        if (table->no_wait)
            return would_block(table);

        int64_t start_ns = clock_mono_ns();
        table->has_short_waits = table->reader && conn_has_slow_link(table->bus->conn);
        int rc = request_update(table);
        table->has_short_waits = false;

        record_result(table, rc, start_ns);
        update_stall(table, is_transient(table, rc) ? rc : 0);
        contents_expire(&table->contents);
    }

    publish_progress(table);
    return report_failure(table);
}

static void
take_own_writes(struct bus_table *table)
{
    /* Acquire: pairs with record_own_write(). The load only saves a locked instruction. */
    if (atomic_load_explicit(&table->acknowledged_end, memory_order_relaxed) != 0)
        table->own_end = max_i64(table->own_end,
            atomic_exchange_explicit(&table->acknowledged_end, 0, memory_order_acquire));
}

int
table_update_with_own_writes(struct bus_table *table)
{
    take_own_writes(table);
    int rc = table_update(table);
    if (rc < 0 || table->own_end == 0)
        return rc;

    /* One read has waited in vain for an absent busd or leader. The others need not. */
    bool has_arrived = table->reader && table->reader->position >= table->own_end;
    if (!has_arrived && table->has_missed_own_end && !conn_is_connected(table->bus->conn))
        return conn_explain_timeout(table->bus->conn,
            err_set(BUS_ERR_DAEMON_UNAVAILABLE,
                "table %s: cannot read the last write of this handle while busd is down",
                table->name));
    if (!has_arrived && table->no_wait)
        return would_block(table);
    if (!has_arrived && table->has_missed_own_end)
        rc = check_leader(table);

    /* The write may be in a log that has since been truncated or deleted. The leader's end then
     * limits the wait. */
    if (!has_arrived && rc == 0)
        rc = catch_up_with_retries(table, ISOLATION_LEVEL_UNCOMMITTED, table->own_end,
            bus_request_deadline_ns(table->bus), IGNORE_WAKEUP);

    table->has_missed_own_end = rc < 0 && !table->is_missing;
    if (table->has_missed_own_end)
        return err_prefix(rc, "table %s: cannot read the last write of this handle", table->name);
    table->own_end = 0;
    return 0;
}

int
table_next_update_ms(const struct bus_table *table)
{
    /* No record announces new settings, a new topic, a new log start or a step of the clock. */
    int64_t wait_ms = min_i64(contents_next_expiry_ms(&table->contents), CHECK_INTERVAL_MS);
    if (!needs_request(table) || !conn_is_connected(table->bus->conn))
        return (int)wait_ms;

    if (!is_backing_off(table))
        return 0;
    return (int)min_i64(wait_ms, (table->retry_ns - clock_mono_ns()) / NS_PER_MS + 1);
}
