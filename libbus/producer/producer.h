/* SPDX-License-Identifier: Apache-2.0
 * Producer internals.
 *
 * A partition writer holds a producer's state for one partition: a builder for the batch being
 * filled, and a queue of producer batches that have left the builder but are not complete. On the
 * fast path, the thread that filled a batch appends it to the mapped log and nothing is queued. A
 * batch is queued if its result must be reported (to a callback or a waiting thread), if it is sent
 * via the broker, or if the append did not succeed at once. The sender, a per-producer thread that
 * starts on first use, then completes it. In a cluster, route.c finds the broker for a Produce
 * request, and replicated_ack.c keeps direct appends with acks=all queued until they are
 * replicated.
 *
 * A record that forms a batch of its own usually bypasses the builder too; see send.c.
 *
 * A topic and its writers live while the application has a reference, while a thread has pinned the
 * topic, or while a writer has records to deliver; see topic_unpin().
 *
 * Lock order: writer->lock, then the connection's lock, then producer->lock.
 */
#ifndef PRODUCER_PRODUCER_H
#define PRODUCER_PRODUCER_H

#include "base/err.h"
#include "client/attachment.h"
#include "process/bias.h"
#include "record/single.h"
#include "shm/window.h"

#include <bus/producer.h>
#include <pthread.h>

enum {
    PRODUCER_PARTITIONS_MAX = 10000, /* busd's limit per topic */
    PRODUCER_TOPICS_MAX = 10000,
};

#define NEVER_NS INT64_MAX
#define WINDOW_CLOSED (-1)

/* Per-record data for the delivery callback. */
struct record_context {
    void *opaque;
    int64_t timestamp_ms;
};

enum batch_state {
    BATCH_WAITING,     /* to be appended or sent */
    BATCH_IN_FLIGHT,   /* sent to busd, awaiting the response */
    BATCH_APPENDED,    /* in the log, awaiting a flush */
    BATCH_UNCOMMITTED, /* in a replicated log, from which a fail-over may still remove it */
    BATCH_DONE,        /* succeeded or failed; dequeued on reaching the head */
};

/* A thread that waits for the delivery of its record. Protected by producer->lock. */
struct send_waiter {
    bool done;
    int rc;
    struct bus_delivery delivery;
    char error_text[ERR_TEXT_BYTES_MAX];
};

/*
 * A batch that has left the builder. Protected by the writer lock while it is in the writer's
 * queue, and by producer->lock afterwards.
 */
struct producer_batch {
    struct producer_batch *prev, *next;    /* in the writer's queue, then in producer->completed */
    struct producer_batch *next_responded; /* in producer->responded */
    struct partition_writer *writer;
    enum batch_state state;
    uint8_t *bytes; /* owned; NULL once it cannot need to be sent again */
    size_t size;
    size_t charged; /* bytes counted against buffer.memory */
    uint32_t records;
    int32_t attempts;               /* failed attempts */
    int64_t deadline_ns;            /* delivery.timeout.ms */
    int64_t retry_ns;               /* earliest time of the next attempt */
    struct conn *conn;              /* on which it is in flight */
    uint64_t call;                  /* conn_start() handle, while in flight */
    bool has_null_key;              /* at least one record has no key */
    bool was_acked_by_broker;       /* in a Produce response; otherwise it was appended in place */
    bool indeterminate;             /* may already be in the log; only busd knows */
    bool has_response;              /* in producer->responded; under producer->lock */
    struct conn_response *response; /* owned: the response, until the sender handles it */
    int rc;                         /* result of the request, then of the delivery */
    char *error_text;               /* owned; may be NULL */
    int64_t base_offset;
    int64_t log_append_time_ms;      /* -1: the records keep their own timestamps */
    int64_t timestamp_ms;            /* of the first record */
    struct record_context *contexts; /* owned: one per record; NULL without a callback */
    struct send_waiter *waiter;      /* or NULL */
};

enum idempotence_state {
    IDEMPOTENCE_NEEDS_ID, /* fetched when the first writer opens */
    IDEMPOTENCE_HAS_ID,
    IDEMPOTENCE_OFF, /* disabled or unsupported: no sequence numbers */
};

enum write_mode {
    WRITE_CLOSED,     /* not attached */
    WRITE_DIRECT,     /* appends to the mapped log */
    WRITE_VIA_BROKER, /* sends Produce requests */
};

/* Where a writer sends its requests in a cluster; see route.c. */
struct writer_route {
    struct conn *conn; /* to the leader; borrowed; NULL if there is none */
    int32_t leader_epoch;
    int64_t metadata_index; /* at which they were looked up; -1: never */
    int64_t changed_ns;     /* when they last changed */
    /* The leader has changed or failed, so only one batch is sent until it accepts one. It could
     * otherwise reject a batch, become ready, and append the next. */
    bool is_unconfirmed;
    int64_t failing_since_ns; /* the first of the current failures; 0: none */
    char *error_text;         /* owned; of the latest of them; may be NULL */
};

/* A writer's batches in BATCH_UNCOMMITTED; see replicated_ack.c. */
struct writer_commit {
    int batches;
    struct uuid topic_id;
    int32_t leader_epoch;
    int64_t end_offset; /* of the last one */
    bool is_in_doubt;   /* only the leader knows their outcome; implies batches > 0 */
    struct conn *conn;  /* on which ResolveAppends is in flight; NULL if it is not */
    uint64_t call;      /* its conn_start() handle */
    int64_t retry_ns;   /* earliest time of the next request */
};

/* Why a writer is in its mode. Each has a text in writer_report.c. */
enum path_reason {
    PATH_NOT_ATTACHED,
    PATH_DIRECT,
    PATH_NEVER,
    PATH_NOT_LEADER,
    PATH_TIME_NAMESPACE,
    PATH_MEDIATED, /* plus the enum mediated_reason */
};

/* Changed with the writer lock held, and read by any thread. Relaxed: they publish no other data.
 */
struct writer_counters {
    _Atomic uint64_t direct_records, broker_records, bytes, batches, failed_records, retries;
};

/* The last problem of one kind that a writer has logged. */
struct logged_problem {
    int rc;
    uint64_t batches; /* counters.batches at that time */
};

struct partition_writer {
    /* What the short path uses is adjacent, for producers of many partitions. */
    struct timespec tick; /* the coarse wall clock while `window` is open; see writer_lock() */
    int64_t tick_ms, window_until_ms;
    struct batch_template header;
    struct shm_window window;
    const uint8_t *last_end; /* where the short path stopped writing; only for prefetching */
    struct bus_topic *topic;
    int32_t partition;
    int64_t producer_id; /* for this partition; -1: not idempotent */
    int32_t sequence;    /* of the next batch */
    int16_t epoch;       /* producer epoch */
    struct writer_counters counters;
    struct biased_mutex lock; /* see writer_lock() */

    enum write_mode mode;
    bool is_replicated;     /* `attachment` maps a replicated log */
    bool needs_key;         /* the topic is compacted */
    bool has_null_key;      /* a record in `builder` has no key */
    bool has_builder;       /* `builder` is initialized */
    uint32_t max_batch;     /* max.message.bytes when the builder was created */
    uint32_t max_request;   /* busd's socket.request.max.bytes; 0: unknown */
    bool max_request_stale; /* refetch max_request before a large batch */
    bool limits_stale;      /* via broker: the limits may have changed */
    int64_t try_direct_ns;  /* via broker: when to try direct access again */
    struct batch_builder builder;
    struct record_context *contexts; /* for the records in `builder` */
    size_t context_capacity;
    int64_t linger_deadline_ns; /* when to send the batch in `builder`; 0: none */
    struct attachment attachment;
    struct producer_batch *queue; /* in send order */
    int unsent;                   /* WAITING or IN_FLIGHT; nothing may overtake these */
    int in_flight;
    int unflushed;             /* in BATCH_APPENDED */
    int64_t log_full_since_ns; /* 0: the log has preallocated space */
    int64_t flush_end;     /* end offset of our records that acks requires to be flushed; 0: none */
    bool needs_resequence; /* resequence waiting batches once none is in flight */
    bool id_accepted;      /* busd accepted a batch with this id, so it detects sequence gaps */
    uint64_t batches_created;
    struct writer_route route;
    struct writer_commit commit;
    int path_reason; /* enum path_reason, as last logged */
    struct logged_problem logged_delay, logged_failure;
    bool logged_other_exclusive;

    /* Incremented when `attachment` moves to another shm generation or topic. */
    _Atomic uint32_t view_version;

    /* Protects the next two fields. Block on it only with no other lock held. */
    pthread_mutex_t flush_lock;
    struct attachment flush_attachment; /* a second view: flushes run concurrently with appends */
    uint32_t flush_view_version;        /* `view_version` when it was attached */
    uint32_t flush_view_added;          /* attachment.view.added at the last segment sync */

    /* Protected by producer->lock. */
    struct partition_writer *prev_work, *next_work; /* in the sender's work list */
    bool has_work;                                  /* is in the work list */
    int64_t work_ns;                                /* when the sender should process this writer */
    uint64_t batches_delivered;
    const _Atomic uint32_t *watched_word; /* see sender_watch(); may be NULL */
    uint32_t watched_value;
    int resolve_rc; /* the failure of ResolveAppends, until the sender handles it */
    struct conn_response *resolve_response; /* owned: its response, likewise */
};

struct bus_topic {
    struct bus_topic *prev, *next; /* under producer->lock, like the next two */
    int64_t references;            /* that the application holds */
    int pins;
    struct bus_producer *producer;
    char *name;
    _Atomic int32_t partitions;
    _Atomic int32_t sticky;                      /* partition for records without a key */
    _Atomic int64_t next_lookup_ns;              /* rate limit for lookups of missing partitions */
    _Atomic int64_t refresh_ns;                  /* next periodic metadata refresh */
    _Atomic bool refreshing;                     /* a refresh is in flight */
    uint64_t refresh_call;                       /* handle of the latest refresh */
    _Atomic(struct partition_writer *) *writers; /* PRODUCER_PARTITIONS_MAX slots, filled lazily */
    _Atomic int32_t writers_end;                 /* one past the highest slot in use */
};

struct bus_producer {
    unsigned fork_depth; /* of the process that opened the handle */
    struct bus *bus;
    struct settings settings;
    bus_delivery_callback *delivered;
    void *delivered_context;
    bus_partitioner *partitioner;
    void *partitioner_context;
    struct builder_options builder_options;
    int64_t linger_ns;
    bool has_short_path;           /* each record may be appended at once, and without a callback */
    struct conn_task release_task; /* releases the deleted segments of idle writers */
    _Atomic size_t queued_bytes;   /* total charged to buffer.memory */
    _Atomic int idempotence;       /* enum idempotence_state */
    _Atomic bool closing;          /* no writer may open any more */

    pthread_mutex_t lock;    /* protects all fields below */
    int64_t producer_id;     /* for writers that have none yet; -1 until known */
    int16_t first_epoch;     /* for those writers; see idempotence_retire() */
    pthread_cond_t progress; /* a batch was delivered or memory was freed */
    pthread_cond_t work;     /* wakes the sender */
    struct bus_topic *topics;
    int topic_count;
    struct bus_producer_counters released; /* of the topics that were freed */
    pthread_t sender;
    bool sender_started;
    bool stopping;
    bool sleeps_on_futex; /* the sender waits for `wake_seq` instead of `work` */
    _Atomic uint32_t wake_seq;
    int64_t sleeps_until_ns;            /* the sender's wake-up time; 0 while awake */
    struct partition_writer *work_head; /* writers for the sender to process */
    struct producer_batch *responded;   /* batches with a response, newest first */
    struct producer_batch *completed;   /* awaiting the delivery callback */
    bool delivering;
    pthread_t deliverer;
    int first_error; /* since the last flush */
    char first_error_text[ERR_TEXT_BYTES_MAX];
};

/* ---- idempotence.c --------------------------------------------------------------------------- */

/** Enables or disables idempotence according to the settings. Returns 0 or INVALID_CONFIG. */
int idempotence_init(struct bus_producer *producer);

/**
 * Gives the writer a producer id if it needs one. Returns 0, or fails as conn_call() does with
 * `flags`. Writer lock held.
 */
int idempotence_acquire_id(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/**
 * Stamps the producer id, epoch and sequence number on the batch in the builder. Call before
 * builder_finish(). Writer lock held.
 */
void idempotence_stamp(struct partition_writer *writer);

/** Stamps a batch built outside the builder. Call before computing its CRC. Writer lock held. */
void idempotence_stamp_bytes(const struct partition_writer *writer, uint8_t *bytes);

/** Advances the sequence number past a batch that was appended or queued. Writer lock held. */
static inline void
idempotence_advance(struct partition_writer *writer, uint32_t records)
{
    writer->sequence = (int32_t)(((uint32_t)writer->sequence + records) & INT32_MAX);
}

/** Returns how many batches the writer may have in flight. Writer lock held. */
int64_t idempotence_in_flight_max(const struct partition_writer *writer);

/** Records that busd has acknowledged a batch of this writer. Writer lock held. */
void idempotence_batch_accepted(struct partition_writer *writer);

/**
 * Handles a rejected batch or a lost response. Returns true if the batch may be resent regardless
 * of the error code. Writer lock held.
 */
bool idempotence_may_retry(struct producer_batch *batch, int rc);

/**
 * Marks a batch as possibly in the log. With sequence numbers, busd can resolve that. Writer lock
 * held.
 */
void idempotence_mark_indeterminate(struct producer_batch *batch);

/**
 * Records that a batch sent to busd failed permanently, leaving a sequence gap. Writer lock held.
 */
void idempotence_batch_failed(struct partition_writer *writer);

/**
 * Resequences the waiting batches if that is needed. Returns false if they cannot be sent yet,
 * because responses or a new producer id are outstanding. Writer lock held.
 */
bool idempotence_resequence(struct partition_writer *writer);

/**
 * Makes sure that a later writer for the same partition does not reuse this one's sequence numbers,
 * since busd would drop its batches as duplicates. producer->lock held; the writer is unused.
 */
void idempotence_retire(const struct partition_writer *writer);

/* ---- producer_topic.c ------------------------------------------------------------------------ */

/** Frees a topic and its writers, whose queues must be empty. */
void topic_free(struct bus_topic *topic);

/**
 * Undoes a `topic->pins++`. If the topic is closed and this was the last pin, frees it or, while it
 * has records to deliver, makes the sender try again. No lock held, except the connection's
 * tasks_lock. Blocks: no.
 */
void topic_unpin(struct bus_topic *topic);

/** Returns the writer of a partition below `writers_end`, or NULL if it has none yet. */
static inline struct partition_writer *
topic_writer(const struct bus_topic *topic, int32_t partition)
{
    /* Acquire: pairs with the release in writer_get(). */
    return atomic_load_explicit(&topic->writers[partition], memory_order_acquire);
}

/** Returns one more than the highest partition that has a writer. */
static inline int32_t
topic_writers_end(const struct bus_topic *topic)
{
    /* Acquire: pairs with the release in writer_get(). */
    return atomic_load_explicit(&topic->writers_end, memory_order_acquire);
}

/**
 * Refreshes the metadata for a partition beyond the known count. Returns 0 if the partition now
 * exists, or a negative error. Thread: any. Blocks: up to request.timeout.ms.
 */
int topic_find_partition(struct bus_topic *topic, int32_t partition);

/** Requests the partition count without waiting. Thread: any; a writer lock may be held. */
void topic_refresh(struct bus_topic *topic, int64_t now_ns);

/** Calls topic_refresh() if metadata.max.age.ms has passed since the last refresh. */
static inline void
topic_refresh_when_due(struct bus_topic *topic, int64_t now_ns)
{
    /* Relaxed: the deadline publishes no other data. */
    if (__builtin_expect(
            now_ns >= atomic_load_explicit(&topic->refresh_ns, memory_order_relaxed), 0))
        topic_refresh(topic, now_ns);
}

/* ---- partition_writer.c ---------------------------------------------------------------------- */

/** Takes the writer lock. Since the caller may change anything, that closes the window. */
static inline void
writer_lock(struct partition_writer *writer)
{
    biased_mutex_lock(&writer->lock);
    writer->tick.tv_nsec = WINDOW_CLOSED;
}

/** Like writer_lock(), but returns false instead of waiting. */
static inline bool
writer_trylock(struct partition_writer *writer)
{
    if (!biased_mutex_trylock(&writer->lock))
        return false;
    writer->tick.tv_nsec = WINDOW_CLOSED;
    return true;
}

/** Releases the writer lock. */
static inline void
writer_unlock(struct partition_writer *writer)
{
    biased_mutex_unlock(&writer->lock);
}

/** Moves the sticky partition on after a batch, so that records without a key go elsewhere. */
static inline void
writer_move_sticky(const struct partition_writer *writer)
{
    struct bus_topic *topic = writer->topic;
    /* Relaxed: if two threads race, either partition will do. */
    int32_t count = atomic_load_explicit(&topic->partitions, memory_order_relaxed);
    int32_t next = writer->partition + 1;
    if (count > 1 &&
        atomic_load_explicit(&topic->sticky, memory_order_relaxed) == writer->partition)
        atomic_store_explicit(&topic->sticky, next < count ? next : 0, memory_order_relaxed);
}

/** Returns CLOCK_MONOTONIC as of the last tick: it costs a few ns and lags by a few ms. */
int64_t producer_coarse_ns(void);

/**
 * Returns the writer for a partition below the topic's count, creating it on first use. Returns
 * NULL if out of memory.
 */
struct partition_writer *writer_get(struct bus_topic *topic, int32_t partition);

/** Frees a writer, whose queue must be empty. */
void writer_free(struct partition_writer **writer);

/**
 * Opens a closed writer: attaches it, or falls back to sending via the broker. `flags` are passed
 * to conn_call(). Fails with WRONG_STATE while the producer is closing. Writer lock held. Blocks:
 * until `deadline_ns`.
 */
int writer_open(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

enum { HEADERS_ON_STACK = 16 };

/**
 * Converts a message's headers to the builder's format. Sets *converted to `on_stack` or, if that
 * is too small, to an array that the caller frees even on failure. Returns 0, INVALID_ARGUMENT or
 * NO_MEMORY.
 */
int producer_convert_headers(const struct bus_message *message,
    struct builder_header on_stack[HEADERS_ON_STACK], struct builder_header **converted);

/** Adds a record, first sending the batch if it is full. Writer lock held, writer open. */
int writer_add_record(
    struct partition_writer *writer, const struct bus_message *message, int64_t timestamp_ms);

/** Finishes and sends the batch in the builder, if there is one. Writer lock held. */
void writer_send(struct partition_writer *writer);

/**
 * Like writer_send(), at the end of a call with linger.ms=0. If the batch would only wait behind
 * others for a replicated or remote partition, leaves it open for more records, as Kafka's producer
 * does. The sender then sends it. Writer lock held.
 */
void writer_send_or_hold(struct partition_writer *writer);

/** Returns true if writer_send_or_hold() would hold a batch back. Writer lock held. */
bool writer_has_backlog(const struct partition_writer *writer);

/** Status returned by writer_send_with_waiter(). */
enum { WRITER_QUEUED = 1 };

/**
 * Like writer_send(), for a batch that `waiter` waits for. Returns 0 if the batch is in the log
 * (`delivery` is filled in), WRITER_QUEUED if the sender will notify the waiter, or a negative
 * error.
 */
int writer_send_with_waiter(
    struct partition_writer *writer, struct send_waiter *waiter, struct bus_delivery *delivery);

/**
 * Tries once to append to the mapped log. Returns an enum append_status or a negative error.
 * `has_null_key` is true if a record has no key. Writer lock held, direct mode.
 */
int writer_append(struct partition_writer *writer, const struct append_batch *batch,
    bool has_null_key, struct append_result *result);

/** Reattaches after the shm generation ended or busd restarted. Writer lock held. */
int writer_reattach(struct partition_writer *writer, int64_t deadline_ns);

/**
 * Reattaches if busd has restarted, which may switch the writer to WRITE_VIA_BROKER. Writer lock
 * held, direct mode.
 */
void writer_refresh(struct partition_writer *writer, int64_t now_ns);

/**
 * Refreshes the topic's metadata if that is due, maps the spare segment, and releases closed ones.
 * Writer lock held, direct mode. Blocks: no.
 */
void writer_look_ahead(struct partition_writer *writer, int64_t now_ns);

/** Updates the writer after a direct append that ended at offset `end`. Writer lock held. */
void writer_appended(struct partition_writer *writer, int64_t end, int64_t now_ns);

/**
 * Unmaps the closed segments that need no flush. A writer that finds no space calls it too, because
 * its own mapping of a deleted segment may be what keeps the disk full. Requires the writer lock.
 */
void writer_release_segments(struct partition_writer *writer);

/** Returns true if the append or attach error `rc` fails the batch permanently. */
bool writer_error_is_final(int rc);

/**
 * Reports a stalled append lock to busd. Does not wait for the response: an eviction appears as a
 * fenced shm generation on the next attempt. Writer lock held, direct mode.
 */
void writer_report_stall(struct partition_writer *writer);

/** Returns the flags of the control page (enum shm_flag). Writer lock held, direct mode. */
static inline uint32_t
writer_control_flags(const struct partition_writer *writer)
{
    /* Relaxed: the flags publish no other data. */
    return atomic_load_explicit(&writer->attachment.view.control->flags, memory_order_relaxed);
}

/** Returns true if a direct append must be passed to commit_add(). Writer lock held. */
static inline bool
writer_must_commit(const struct partition_writer *writer)
{
    return writer->is_replicated && writer->topic->producer->settings.acks == SETTING_ACKS_ALL;
}

/** Returns true if acks requires this writer to flush what it appends. */
bool writer_must_flush(const struct partition_writer *writer);

/**
 * Closes the writer permanently and fails its incomplete batches with TIMED_OUT. Returns that error
 * if there were any, else 0. Writer lock held.
 */
int writer_abandon(struct partition_writer *writer);

/* ---- writer_limits.c ------------------------------------------------------------------------- */

/**
 * Fetches the limits of a via-broker writer from busd, keeping the old ones if busd does not
 * respond. Returns 0 or NO_MEMORY. Builder empty, writer lock held. Blocks: until `deadline_ns`.
 */
int writer_fetch_limits(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/**
 * Fetches only `max_request`, so the builder need not be empty. Fails only if busd is unavailable.
 * Writer lock held. Blocks: for the response.
 */
int writer_fetch_max_request(struct partition_writer *writer);

/**
 * Switches to direct mode if an attempt is due and busd permits it. Writer lock held, via-broker
 * mode, nothing in flight. Blocks: for the attempt.
 */
void writer_try_direct(struct partition_writer *writer);

/**
 * Applies the current limits to the next batch, and may switch between direct and via-broker mode.
 * Returns 0 or NO_MEMORY. Builder empty, writer lock held. Blocks: occasionally in via-broker mode,
 * for a response.
 */
int writer_update_limits(struct partition_writer *writer);

/**
 * Makes the next writer_update_limits() see current limits. Call when the cached ones rejected a
 * record. Writer lock held.
 */
void writer_invalidate_limits(struct partition_writer *writer);

/**
 * Returns true if the currently mapped log requires keys. It may not be the log that was mapped
 * when the batch was started. Writer lock held, direct mode.
 */
bool writer_is_compacted(const struct partition_writer *writer);

/** Sets and returns the INVALID_RECORD error for a record without a key. */
int writer_reject_null_key(const struct partition_writer *writer);

/* ---- writer_report.c: the writer lock is held ------------------------------------------------ */

/** Returns the static text of an enum path_reason. */
const char *path_reason_text(int reason);

/** Records an enum path_reason, and logs it if it has changed. */
void writer_set_path(struct partition_writer *writer, int reason);

/** Logs that records are delayed by the error `rc`, unless that continues an earlier message. */
void writer_report_delay(struct partition_writer *writer, int rc);

/** Counts records that have failed with the error `rc`, and logs that like a delay. */
void writer_report_failure(struct partition_writer *writer, uint32_t records, int rc);

/** Adds a writer's counters to `sum`. Thread: any; needs no lock. */
void writer_sum_counters(const struct partition_writer *writer, struct bus_producer_counters *sum);

/** Adds to one of a writer's counters. The lock makes a locked instruction unnecessary. */
static inline void
writer_count(_Atomic uint64_t *counter, uint64_t n)
{
    atomic_store_explicit(
        counter, atomic_load_explicit(counter, memory_order_relaxed) + n, memory_order_relaxed);
}

/** Counts a batch that is in the log. */
static inline void
writer_count_batch(struct partition_writer *writer, bool is_direct, uint32_t records, size_t bytes)
{
    struct writer_counters *counters = &writer->counters;
    writer_count(is_direct ? &counters->direct_records : &counters->broker_records, records);
    writer_count(&counters->bytes, bytes);
    writer_count(&counters->batches, 1);
}

/* ---- writer_flush.c -------------------------------------------------------------------------- */

/**
 * Attaches the flush view while busd is available. Writer lock held. Blocks: until `deadline_ns`.
 */
int writer_flush_prepare(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/**
 * Copies the writer's current segments to the flush view, which may otherwise stay unused for a
 * long time. If a flush is running, the next flush copies them. Writer lock held. Blocks: no.
 */
void writer_flush_sync_segments(struct partition_writer *writer);

/**
 * Waits until all records below `end` are flushed. Returns 0, -BUS_ERR_TIMED_OUT or another
 * negative error. No lock held. Blocks: until `deadline_ns`.
 */
int writer_flush(struct partition_writer *writer, int64_t end, int64_t deadline_ns);

/**
 * Like writer_flush(), for a replicated log, but does not follow it into another shm generation.
 * After any error but TIMED_OUT, the caller asks the leader instead.
 */
int writer_flush_replicated(struct partition_writer *writer, int64_t end, int64_t deadline_ns);

/** Unmaps what the flush view no longer needs. Both locks held. Blocks: no. */
void writer_flush_release(struct partition_writer *writer);

/* ---- route.c: the writer lock is held -------------------------------------------------------- */

/** Returns true if the writer's busd is part of a cluster. */
bool route_is_cluster(const struct partition_writer *writer);

/**
 * Gets the connection to the partition's leader, which may be down. Returns 0, LEADER_NOT_AVAILABLE
 * or an error of router_find_leader(). Blocks: for the local busd, if the metadata has changed.
 */
int route_find(struct partition_writer *writer, struct conn **conn);

/**
 * Notices a change of leader while batches are unsent: ends their backoff, and gives up the
 * requests to which the former leader does not respond. Blocks: like route_find().
 */
void route_follow(struct partition_writer *writer, int64_t now_ns);

/** Returns when route_follow() should run again, or NEVER_NS. */
int64_t route_next_poll_ns(const struct partition_writer *writer, int64_t now_ns);

/** Adds a remedy to the text of an error that is caused by the cluster's state. Returns `rc`. */
int route_explain(int rc);

/** Records and logs a failure that will be retried. Returns the pause in ms. */
int64_t route_failed(struct partition_writer *writer, int rc, int64_t now_ns);

/** Forgets the failures that route_failed() recorded. */
void route_clear_failure(struct partition_writer *writer);

/**
 * Records that the broker behind `conn` has acknowledged a batch. If it is the local one and has
 * just become the leader, makes an attempt at direct mode due.
 */
void route_confirm(struct partition_writer *writer, const struct conn *conn);

/* ---- replicated_ack.c: the writer lock is held
 * ------------------------------------------------------- */

/**
 * Checks that the writer may append to its replicated log now. Returns 0, APPEND_FENCED,
 * NOT_ENOUGH_REPLICAS, or LEADER_NOT_AVAILABLE without a lease or with batches in doubt.
 */
int commit_check_append(struct partition_writer *writer, int64_t now_ns);

/** Records the direct append of a queued batch, which keeps its bytes until it is committed. */
void commit_add(struct producer_batch *batch, const struct append_result *result);

/** Records that the control page will not show the outcome of the uncommitted batches, if any. */
void commit_doubt(struct partition_writer *writer);

/** Returns the offset up to which the writer must flush its uncommitted batches, or 0. */
int64_t commit_flush_target(const struct partition_writer *writer);

/**
 * Completes the batches that are committed, and resolves those in doubt. Returns when to continue.
 * Thread: the sender. Blocks: occasionally, for the local busd.
 */
int64_t commit_advance(struct partition_writer *writer, int64_t now_ns);

/** Sets and returns the error for an uncommitted batch whose delivery.timeout.ms has expired. */
int commit_timeout_error(const struct partition_writer *writer);

/** Cancels the ResolveAppends request, if one is in flight. */
void commit_cancel(struct partition_writer *writer);

/* ---- producer_batch.c ------------------------------------------------------------------------ */

/**
 * Adds an empty batch to the writer's queue and starts its delivery timeout. Returns NULL if out of
 * memory.
 */
struct producer_batch *producer_batch_new(struct partition_writer *writer, enum batch_state state);

/** Gives the batch ownership of `bytes` and charges them to buffer.memory. Writer lock held. */
void producer_batch_set_bytes(struct producer_batch *batch, uint8_t *bytes, size_t size);

/** Charges `bytes` more to buffer.memory until the batch is freed. Writer lock held. */
void producer_batch_charge(struct producer_batch *batch, size_t bytes);

/** Changes the batch's state and updates the writer's counters. Writer lock held. */
void producer_batch_set_state(struct producer_batch *batch, enum batch_state state);

/** Records that the batch is in the log and frees its bytes. Writer lock held. */
void producer_batch_appended(struct producer_batch *batch, const struct append_result *result);

/**
 * Completes the batch with `rc`: 0, or the error that this thread's error text describes. Writer
 * lock held.
 */
void producer_batch_complete(struct producer_batch *batch, int rc);

/** Moves completed batches from the head of the queue to delivery. Writer lock held. */
void writer_collect_batches(struct partition_writer *writer);

/** Records an error that belongs to no queued batch, for the next bus_flush() to return. */
void producer_record_error(struct bus_producer *producer, int rc);

/** Runs the callbacks of completed batches, unless another thread is doing so. No lock held. */
void producer_deliver(struct bus_producer *producer);

/**
 * Waits for free space in buffer.memory. Returns 0 or QUEUE_FULL. No lock held. Blocks: up to
 * max.block.ms.
 */
int producer_await_buffer(struct bus_producer *producer);

/* ---- sender.c ---- */

/** Starts the sender unless it has been started or stopped. Returns 0 or a negative error. Thread:
 * any. */
int sender_start(struct bus_producer *producer);

/**
 * Makes the sender process the writer no later than `at_ns` (0: now). The writer lock may be held.
 */
void sender_wake(struct partition_writer *writer, int64_t at_ns);

/** Like sender_wake(), with producer->lock held. */
void sender_wake_locked(struct partition_writer *writer, int64_t at_ns);

/**
 * Makes the sender process the writer once a futex word of its control page differs from `value`.
 * That lasts until the writer is processed, or until a call with NULL, which must precede the
 * unmapping of the page. Writer lock held.
 */
void sender_watch(struct partition_writer *writer, const _Atomic uint32_t *word, uint32_t value);

/** Ends the sender's sleep. producer->lock held. */
void sender_signal(struct bus_producer *producer);

/** Stops the sender thread, if any, and processes the responses that have arrived. */
void sender_stop(struct bus_producer *producer);

/* ---- produce_request.c ----------------------------------------------------------------------- */

/** Sends a waiting batch in a Produce request. Returns 0 or a negative error. Writer lock held. */
int produce_request_send(struct producer_batch *batch);

/**
 * Cancels the request of a batch in flight. Returns false if its response has arrived, which the
 * sender will then handle. Writer lock held.
 */
bool produce_request_cancel(struct producer_batch *batch);

/** Completes, fails or reschedules the batch according to its response. Writer lock held. */
void produce_handle_response(struct producer_batch *batch, int64_t now_ns);

enum { REQUEST_OVERHEAD_BYTES = 1024 }; /* allowance for the rest of a Produce request */

/** Size limits for batches; 0 if busd did not report one. */
struct broker_limits {
    uint32_t max_batch;   /* the topic's max.message.bytes */
    uint32_t max_request; /* socket.request.max.bytes */
};

/** Fetches the limits. Returns 0, or fails as conn_call() does. Blocks: until `deadline_ns`. */
int broker_limits_fetch(struct bus *bus, const char *topic, unsigned flags, int64_t deadline_ns,
    struct broker_limits *limits);

#endif
