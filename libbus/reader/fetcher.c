/* SPDX-License-Identifier: Apache-2.0
 * Fetch requests to the leaders of a consumer's partitions; see fetcher.h.
 *
 * A connection responds in order and a request cannot be recalled, so a partition that is assigned,
 * resumed or repositioned would have to wait for the long poll in flight. Therefore a request waits
 * only briefly as long as responses bring records. A long poll follows an empty response, and if a
 * partition is missing from it, the fetcher cancels it by closing the connection.
 *
 * A partition takes its part of a response only if its `request_id` is that of the request. A seek
 * zeroes the id, so the records for the old position are ignored.
 *
 * See "consumers in a cluster" in docs/design/libbus.md.
 */
#include "reader/fetcher.h"

#include "base/array.h"
#include "base/backoff.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "client/list_offsets.h"
#include "process/checkers.h"
#include "reader/held_buffer.h"
#include "reader/partition_reader.h"
#include "shm/wait.h"

#include <stdlib.h>
#include <string.h>

enum {
    SHORT_WAIT_MS = 20,
    LONG_WAIT_MS = 5000,
    REQUEST_BYTES_MAX = 64 << 20,
};

struct leader_conn {
    struct leader_conn *next;
    struct fetcher *fetcher;
    int32_t node;
    struct conn *conn;  /* owned; NULL: must be opened */
    bool is_used;       /* a reader has this leader */
    bool is_quiet;      /* the last response had neither records nor errors */
    size_t first_index; /* the reader with which the next request starts */
    struct backoff backoff;

    /* The request in flight. */
    uint64_t request_id; /* 0: none */
    bool is_long_poll;
    int64_t deadline_ns;
    _Atomic bool is_complete;       /* publishes `response` */
    struct conn_response *response; /* owned; NULL if the connection was lost */
};

/* The arguments of fetcher_run(). */
struct fetcher_run {
    struct reader_context *context;
    struct partition_reader *const *readers;
    size_t count;
};

bool
fetch_state_next(struct fetch_state *fetch, const uint8_t **bytes, struct batch_header *header)
{
    if (fetch->at == fetch->size)
        return false;

    *bytes = fetch->batches + fetch->at;
    int rc = batch_header_read(*bytes, fetch->size - fetch->at, header);
    MUST(rc == BATCH_OK); /* fetch_state_store() has checked it */
    fetch->at += batch_bytes(header);
    return true;
}

void
fetch_state_drop_batches(struct fetch_state *fetch)
{
    if (!held_buffer_give_up(&fetch->held))
        free(fetch->batches);
    fetch->batches = NULL;
    fetch->size = fetch->at = 0;
}

void
fetch_state_reset(struct fetch_state *fetch)
{
    fetch_state_drop_batches(fetch);
    *fetch = (struct fetch_state){0};
}

static bool
is_led_by(const struct partition_reader *reader, const struct leader_conn *leader)
{
    return reader->source == SOURCE_LEADER && reader->route.leader == leader->node;
}

/* Returns true if the next request to the leader will include the reader's partition. */
static bool
is_requested(const struct partition_reader *reader, const struct leader_conn *leader)
{
    return is_led_by(reader, leader) && reader->fetch.status == FETCH_ACTIVE && !reader->paused;
}

static void
fail_partition(struct fetch_state *fetch, int rc)
{
    fetch->status = FETCH_FAILED;
    fetch->error = rc;
}

static void
lower_due(struct fetcher *fetcher, int64_t due_ns)
{
    fetcher->due_ns = min_i64(fetcher->due_ns, due_ns);
}

static void
back_off(const struct fetcher_run *run, struct leader_conn *leader, int64_t now_ns)
{
    backoff_fail(&leader->backoff, now_ns, NS_PER_MS, settings_retry_ns(run->context->settings));
}

/* Records a failure of the leader's partitions that the fetcher retries by itself. */
static void
record_unreachable(const struct fetcher_run *run, const struct leader_conn *leader)
{
    int rc =
        err_set(BUS_ERR_NETWORK_EXCEPTION, "its leader, broker %d, does not respond", leader->node);
    for (size_t i = 0; i < run->count; i++)
        if (is_requested(run->readers[i], leader))
            reader_record_attempt(run->readers[i], rc);
}

/* ---- responses ------------------------------------------------------------------------------- */

/* Runs on the connection's thread. */
static void
on_response(void *context, int rc, struct conn_response *response)
{
    struct leader_conn *leader = context;
    (void)rc; /* every failure of a call that was started leads to a retry */
    leader->response = response;
    tsan_release(&leader->is_complete);
    /* Release: pairs with the load in finish_request(). */
    atomic_store_explicit(&leader->is_complete, true, memory_order_release);
    wait_word_wake(&leader->fetcher->word);
}

/* An aborted transaction that a response lists. It has ended once its marker has been passed. */
struct listed_abort {
    int64_t producer_id, first_offset;
    bool has_ended;
};

static int
compare_aborts(const void *a, const void *b)
{
    const struct listed_abort *left = a, *right = b;
    if (left->producer_id != right->producer_id)
        return left->producer_id < right->producer_id ? -1 : 1;
    return (left->first_offset > right->first_offset) - (left->first_offset < right->first_offset);
}

/* Returns a sorted copy of the response's aborted transactions, or NULL if out of memory. */
static struct listed_abort *
sort_aborts(const struct fetch_response_topic_partition *entry)
{
    size_t count = (size_t)entry->aborted_transactions_count;
    struct listed_abort *aborts = calloc(count, sizeof *aborts);
    if (!aborts)
        return NULL;
    for (size_t i = 0; i < count; i++) {
        aborts[i].producer_id = entry->aborted_transactions[i].producer_id;
        aborts[i].first_offset = entry->aborted_transactions[i].first_offset;
    }
    qsort(aborts, count, sizeof *aborts, compare_aborts);
    return aborts;
}

/*
 * Empties the batch if it is aborted. Returns false if it is corrupt, and is one that the reader
 * would skip without verifying it.
 */
static bool
apply_aborts(
    struct listed_abort *aborts, size_t count, uint8_t *bytes, const struct batch_header *header)
{
    /* Find the producer's last aborted transaction that begins at or before this batch. */
    const struct listed_abort key = {header->producer_id, batch_next_offset(header), false};
    size_t after = array_lower_bound(&key, aborts, count, sizeof key, compare_aborts);
    struct listed_abort *txn = after > 0 ? &aborts[after - 1] : NULL;
    bool is_aborted = txn && txn->producer_id == header->producer_id && !txn->has_ended &&
                      (header->attributes & BATCH_ATTR_TRANSACTIONAL);
    if (!is_aborted && batch_has_data(header))
        return true;

    /* The reader cannot verify a batch after its count has been overwritten, so do that now. */
    struct txn_marker marker;
    int rc = batch_read_marker(bytes, header, &marker);
    if (rc < 0 || !batch_crc_ok(bytes, batch_bytes(header)))
        return false;

    if (is_aborted) {
        txn->has_ended = rc > 0;
        bytes_put_i32(bytes + BATCH_AT_COUNT, 0);
    }
    return true;
}

/* The batches are copied, so that a paused partition does not hold the whole response. */
int
fetch_state_store(struct fetch_state *fetch, const struct fetch_response_topic_partition *entry)
{
    if (entry->records.len <= 0)
        return 0;

    size_t available = (size_t)entry->records.len, size = 0;
    struct listed_abort *aborts = NULL;
    uint8_t *batches = malloc(available);
    if (!batches || (entry->aborted_transactions_count > 0 && !(aborts = sort_aborts(entry)))) {
        free(batches);
        return err_no_memory();
    }
    memcpy(batches, entry->records.data, available);

    while (size < available) {
        struct batch_header header;
        if (batch_header_read(batches + size, available - size, &header) != BATCH_OK)
            break;

        /* The CRC does not cover the base offset, so check that the offsets are plausible. A leader
         * sends no batch that ends before the requested offset, or past its high watermark. */
        int64_t next = batch_next_offset(&header);
        if (next <= fetch->offset || next > entry->high_watermark)
            break;
        if (aborts && !apply_aborts(aborts, (size_t)entry->aborted_transactions_count,
                          batches + size, &header))
            break;

        fetch->offset = next;
        fetch->epoch = header.leader_epoch > fetch->epoch ? header.leader_epoch : fetch->epoch;
        size += batch_bytes(&header);
    }
    free(aborts);

    /* Valid batches before a corrupt one are delivered. The next request then starts at the corrupt
     * one, and fails here. */
    if (size == 0) {
        free(batches);
        return err_set(
            BUS_ERR_CORRUPT_MESSAGE, "corrupt data at offset %lld", (long long)fetch->offset);
    }

    fetch->batches = batches;
    fetch->size = size;
    return 0;
}

/* Passes the reader its part of a response, which is in the order of the request. */
static int
deliver(struct partition_reader *reader, const struct reader_context *context,
    const struct fetch_response *response)
{
    struct fetch_state *fetch = &reader->fetch;
    if (response->error_code != 0)
        return err_from_wire(response->error_code);

    if (fetch->topic_index >= response->responses_count ||
        fetch->partition_index >= response->responses[fetch->topic_index].partitions_count)
        return -BUS_ERR_UNKNOWN_SERVER_ERROR;
    const struct fetch_response_topic_partition *entry =
        &response->responses[fetch->topic_index].partitions[fetch->partition_index];
    if (entry->partition_index != reader->partition)
        return -BUS_ERR_UNKNOWN_SERVER_ERROR;
    if (entry->error_code != 0)
        return err_from_wire(entry->error_code);

    /* With read_durable, busd reports the durable end as the last stable offset. */
    reader->known_end = reader_isolation_level(context) == ISOLATION_LEVEL_UNCOMMITTED
                            ? entry->high_watermark
                            : entry->last_stable_offset;
    /* Relaxed: it publishes no other data. Pairs with report_changes() in client/positions.c. */
    atomic_store_explicit(
        &reader->reported.leader_end, entry->high_watermark, memory_order_relaxed);

    if (!entry->diverging_epoch || entry->diverging_epoch->end_offset < 0)
        return fetch_state_store(fetch, entry);
    fetch->status = FETCH_DIVERGED;
    fetch->divergence =
        (struct epoch_end){entry->diverging_epoch->epoch, entry->diverging_epoch->end_offset};
    return 0;
}

/* Distributes the response. Returns false if readers are still using the previous one. */
static bool
distribute(const struct fetcher_run *run, struct leader_conn *leader)
{
    /* Do not wait for a paused reader, which may keep its batches for any length of time. */
    for (size_t i = 0; i < run->count; i++) {
        const struct partition_reader *reader = run->readers[i];
        const struct fetch_state *fetch = &reader->fetch;
        if (fetch->request_id == leader->request_id && fetch->batches && !reader->paused)
            return false;
    }

    leader->is_quiet = true;
    for (size_t i = 0; i < run->count; i++) {
        struct fetch_state *fetch = &run->readers[i]->fetch;
        /* A reader that was paused with unread batches fetches this part again later. */
        if (fetch->request_id != leader->request_id || fetch->batches)
            continue;

        int rc = deliver(run->readers[i], run->context, leader->response->message);
        if (rc < 0)
            fail_partition(fetch, rc);
        else
            reader_record_success(run->readers[i]);
        reader_check_invariants(run->readers[i]);
        leader->is_quiet &= fetch->status == FETCH_ACTIVE && !fetch->batches;
    }
    return true;
}

/*
 * Returns true if a partition needs records from the leader, but is not in the request in flight.
 */
static bool
lacks_partition(const struct fetcher_run *run, const struct leader_conn *leader)
{
    for (size_t i = 0; i < run->count; i++) {
        const struct partition_reader *reader = run->readers[i];
        if (is_requested(reader, leader) && reader->fetch.request_id != leader->request_id)
            return true;
    }
    return false;
}

/* Ends the request in flight if it has completed, is overdue or is in the way. */
static void
finish_request(const struct fetcher_run *run, struct leader_conn *leader, int64_t now_ns)
{
    /* Acquire: pairs with on_response(). */
    bool is_complete = atomic_load_explicit(&leader->is_complete, memory_order_acquire);
    tsan_acquire(&leader->is_complete);

    if (!is_complete) {
        if (now_ns < leader->deadline_ns &&
            !(leader->is_long_poll && lacks_partition(run, leader))) {
            lower_due(&run->context->fetcher, leader->deadline_ns);
            return;
        }

        if (now_ns >= leader->deadline_ns)
            record_unreachable(run, leader);

        /* Only closing the connection cancels a request. */
        conn_close(&leader->conn);
        leader->is_quiet = false;
    } else if (!leader->response) {
        record_unreachable(run, leader);
        leader->is_quiet = false; /* a long poll would hide that the leader is back */
        back_off(run, leader, now_ns);
    } else if (distribute(run, leader)) {
        leader->backoff.delay_ns = 0;
    } else {
        return; /* the last reader to free its buffer wakes the fetcher */
    }

    conn_response_free(&leader->response);
    leader->request_id = 0;
}

/* ---- requests -------------------------------------------------------------------------------- */

/*
 * Lists the partitions to request. Each request starts with another one, since only the first is
 * sure to get a batch that exceeds the size limits (KIP-74).
 */
static int
fill_partitions(const struct fetcher_run *run, struct leader_conn *leader, uint64_t request_id,
    struct fetch_request *request, struct arena *arena)
{
    size_t count = run->count, start = leader->first_index;
    struct fetch_request_topic *topic = NULL;
    struct fetch_request_topic_partition *entry = arena_array(arena, count, sizeof *entry);
    request->topics = arena_array(arena, count, sizeof *request->topics);
    if (!entry || !request->topics)
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = start; i < start + count; i++) {
        struct partition_reader *reader = run->readers[i % count];
        if (!is_requested(reader, leader))
            continue;
        if (!topic)
            leader->first_index = (i + 1) % count;
        if (!topic || !uuid_equal(&topic->topic_id, &reader->topic_id)) {
            topic = &request->topics[request->topics_count++];
            *topic = (struct fetch_request_topic){
                .topic = reader->topic, .topic_id = reader->topic_id, .partitions = entry};
        }

        /* A tunneled request waits until the leader's metadata is as recent as the local broker's,
         * so it needs no current epoch to be safe from a stale leader. */
        *entry++ = (struct fetch_request_topic_partition){.partition = reader->partition,
            .current_leader_epoch = -1,
            .fetch_offset = reader->fetch.offset,
            .last_fetched_epoch = reader->fetch.epoch,
            .log_start_offset = -1,
            .partition_max_bytes = (int32_t)run->context->settings->max_partition_fetch_bytes};

        reader->fetch.request_id = request_id;
        reader->fetch.topic_index = request->topics_count - 1;
        reader->fetch.partition_index = topic->partitions_count++;
    }
    return 0;
}

static int
send_request(const struct fetcher_run *run, struct leader_conn *leader, int64_t now_ns)
{
    uint64_t request_id = ++run->context->fetcher.last_request_id;
    int64_t max_bytes = run->context->settings->fetch_max_bytes;
    struct fetch_request request = {.replica_id = -1,
        .max_wait_ms = leader->is_long_poll ? LONG_WAIT_MS : SHORT_WAIT_MS,
        .min_bytes = 1,
        .max_bytes = max_bytes > 0 ? (int32_t)max_bytes : 1, /* with 0, busd would not wait */
        .isolation_level = (int8_t)reader_isolation_level(run->context),
        .session_epoch = -1,
        .rack_id = ""};

    struct arena arena;
    arena_init(&arena, REQUEST_BYTES_MAX);
    /* Relaxed: the connection's lock orders it before the callback. */
    atomic_store_explicit(&leader->is_complete, false, memory_order_relaxed);
    int rc = fill_partitions(run, leader, request_id, &request, &arena);
    if (rc == 0)
        rc = conn_start(leader->conn, API_FETCH, &request, on_response, leader, NULL);
    arena_fini(&arena);
    if (rc < 0)
        return rc;

    leader->request_id = request_id;
    leader->deadline_ns =
        now_ns + (request.max_wait_ms + run->context->bus->settings.request_timeout_ms) * NS_PER_MS;
    return 0;
}

/* Sends a request if a partition needs one. Returns true if partitions have failed instead. */
static bool
start_request(const struct fetcher_run *run, struct leader_conn *leader, int64_t now_ns)
{
    bool any_active = false, any_backing_off = false;
    for (size_t i = 0; i < run->count; i++) {
        const struct partition_reader *reader = run->readers[i];
        any_active |= is_requested(reader, leader);
        any_backing_off |= is_led_by(reader, leader) && reader->fetch.status != FETCH_ACTIVE &&
                           !reader->paused && reader->deletion != DELETION_REPORTED;
    }
    if (!any_active)
        return false;

    /* A partition that backs off will soon need a request again. A long poll would then have to be
     * cancelled, at the cost of a new connection. A paused or deleted partition is inactive too,
     * but is not about to return. */
    leader->is_long_poll = leader->is_quiet && !any_backing_off;

    int rc = 0;
    if (!leader->conn) {
        rc = conn_open_routed(&run->context->bus->settings, leader->node, &leader->conn);
        back_off(run, leader, now_ns); /* it connects in the background */
    } else if (now_ns >= leader->backoff.due_ns && (rc = send_request(run, leader, now_ns)) < 0) {
        back_off(run, leader, now_ns);
    }
    /* Run again when the request in flight times out or, if there is none, when the backoff
     * ends. */
    lower_due(&run->context->fetcher,
        leader->request_id != 0 ? leader->deadline_ns : leader->backoff.due_ns);

    /* An unreachable leader is retried here. The readers must handle any other error. */
    if (rc == -BUS_ERR_DAEMON_UNAVAILABLE)
        record_unreachable(run, leader);
    if (rc == 0 || rc == -BUS_ERR_DAEMON_UNAVAILABLE)
        return false;
    for (size_t i = 0; i < run->count; i++)
        if (is_requested(run->readers[i], leader))
            fail_partition(&run->readers[i]->fetch, rc);
    return true;
}

/* ---- leaders --------------------------------------------------------------------------------- */

static void
remove_leader(struct fetcher *fetcher, struct leader_conn *leader)
{
    LL_DELETE(fetcher->leaders, leader);
    conn_close(&leader->conn);
    conn_response_free(&leader->response);
    free(leader);
}

/* A partition without a leader has no request that could fail, so its stall needs a timer. */
static void
record_leaderless(struct fetcher *fetcher, struct partition_reader *reader)
{
    if (reader->fetch.status != FETCH_ACTIVE || reader->paused)
        return;

    reader_record_attempt(reader, err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "it has no leader"));
    if (!reader->stall.is_logged)
        lower_due(fetcher, reader->stall.since_ns + STALL_LOG_MS * NS_PER_MS);
}

/* Marks the leaders that readers have, and adds those that are missing. */
static void
mark_leaders(const struct fetcher_run *run)
{
    struct fetcher *fetcher = &run->context->fetcher;
    struct leader_conn *leader;
    for (leader = fetcher->leaders; leader; leader = leader->next)
        leader->is_used = false;

    for (size_t i = 0; i < run->count; i++) {
        struct partition_reader *reader = run->readers[i];
        if (reader->source != SOURCE_LEADER)
            continue;
        if (reader->route.leader < 0) {
            record_leaderless(fetcher, reader);
            continue;
        }

        LL_SEARCH_SCALAR(fetcher->leaders, leader, node, reader->route.leader);
        if (!leader && (leader = calloc(1, sizeof *leader))) {
            leader->fetcher = fetcher;
            leader->node = reader->route.leader;
            LL_PREPEND(fetcher->leaders, leader);
        }

        if (leader)
            leader->is_used = true;
        else
            fail_partition(&reader->fetch, -BUS_ERR_NO_MEMORY);
    }
}

bool
fetcher_run(struct reader_context *context, struct partition_reader *const *readers, size_t count)
{
    struct fetcher *fetcher = &context->fetcher;
    /* Acquire: pairs with wait_word_wake() in on_response(). */
    uint32_t word = atomic_load_explicit(&fetcher->word, memory_order_acquire);
    int64_t now_ns = clock_mono_ns();
    if (word == fetcher->seen && now_ns < fetcher->due_ns)
        return false;

    fetcher->seen = word;
    fetcher->due_ns = INT64_MAX;
    const struct fetcher_run *run = &(struct fetcher_run){context, readers, count};
    mark_leaders(run);

    bool has_progress = false;
    for (struct leader_conn *leader = fetcher->leaders, *next; leader; leader = next) {
        next = leader->next;
        if (!leader->is_used) {
            remove_leader(fetcher, leader);
            continue;
        }

        if (leader->request_id != 0) {
            finish_request(run, leader, now_ns);
            has_progress |= leader->request_id == 0 && !leader->is_quiet;
        }
        if (leader->request_id == 0)
            has_progress |= start_request(run, leader, now_ns);
    }

    fetcher->is_active = fetcher->leaders != NULL || fetcher->due_ns != INT64_MAX;
    return has_progress;
}

void
fetcher_fini(struct fetcher *fetcher)
{
    while (fetcher->leaders)
        remove_leader(fetcher, fetcher->leaders);
}
