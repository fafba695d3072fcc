/* SPDX-License-Identifier: Apache-2.0
 * Inside of a producer.
 *
 * A *lane* is a partition as one producer writes it: a builder for the batch that is growing, and a
 * queue of *parcels*, the batches that left the builder and are not done. The usual way of a batch
 * is short: the thread that filled it appends it to the mapped log and no parcel is made. A parcel
 * is made when somebody must hear of the end (a callback, a waiting thread), when the batch goes
 * through the socket, or when the append did not work at once; then the sender, a thread of the
 * producer that starts when it is first needed, brings it to its end.
 *
 * Locks, in the order in which they may be taken: lane->lock, the connection's, producer->lock.
 */
#ifndef PRODUCER_PRODUCER_H
#define PRODUCER_PRODUCER_H

#include "base/err.h"
#include "client/attachment.h"
#include "record/builder.h"
#include "shm/append.h"

#include <bus/producer.h>
#include <pthread.h>

enum {
    PRODUCER_PARTITIONS_MAX = 10000, /* that busd allows in a topic */
    PRODUCER_TOPICS_MAX = 10000,
};

/* What the callback is told about one record of a batch. */
struct record_context {
    void *opaque;
    int64_t timestamp_ms;
};

enum batch_state {
    BATCH_WAITING,   /* to be appended, or sent */
    BATCH_IN_FLIGHT, /* with busd */
    BATCH_APPENDED,  /* in the log, to be flushed */
    BATCH_DONE,      /* one way or the other; leaves the queue when it is the first */
};

/* A thread that waits for its record; all under producer->lock. */
struct send_waiter {
    bool done;
    int rc;
    struct bus_delivery delivery;
    char error_text[ERR_TEXT_BYTES_MAX];
};

/* A batch that left the builder. In the lane's queue it is the lane lock's, later the producer's.
 */
struct producer_batch {
    struct producer_batch *prev, *next; /* in the lane's queue, then in the producer's `finished` */
    struct producer_batch *next_responded; /* in the producer's `arrived` */
    struct partition_writer *writer;
    enum batch_state state;
    uint8_t *bytes; /* owned; NULL once it is in the log */
    size_t size;
    size_t charged; /* to buffer.memory */
    uint32_t records;
    int32_t attempts;               /* that failed */
    int64_t deadline_ns;            /* delivery.timeout.ms */
    int64_t retry_ns;               /* not before */
    uint64_t call;                  /* of the connection, while in flight */
    bool has_null_key;              /* one of its records has no key */
    bool indeterminate;             /* a try may have put it into the log: only busd can tell */
    bool has_response;              /* under producer->lock: it is in `arrived` */
    struct conn_response *response; /* owned: busd's answer on its way to the sender */
    int rc;                         /* of the answer, then of the delivery */
    char *error_text;               /* owned: why, in words; may be NULL */
    int64_t base_offset;
    int64_t log_append_time_ms;      /* -1: the records' own timestamps hold */
    int64_t timestamp_ms;            /* of the first record */
    struct record_context *contexts; /* owned: one for each record; NULL without a callback */
    struct send_waiter *waiter;      /* or NULL */
};

enum idempotence_state {
    IDEMPOTENCE_NEEDS_ID, /* to be fetched with the first lane */
    IDEMPOTENCE_HAS_ID,
    IDEMPOTENCE_OFF, /* not wanted, or not to be had: batches have no numbers */
};

enum write_mode {
    WRITE_CLOSED,     /* not attached yet, or not any more */
    WRITE_DIRECT,     /* appends to the mapped log */
    WRITE_VIA_BROKER, /* sends through the socket */
};

struct partition_writer {
    pthread_mutex_t lock;
    struct bus_topic *topic;
    int32_t partition;
    enum write_mode mode;
    bool needs_key;         /* the topic is compacted */
    bool has_null_key;      /* a record in `builder` has no key */
    bool has_builder;       /* `builder` is initialised */
    uint32_t max_batch;     /* max.message.bytes when the builder was made */
    uint32_t max_request;   /* busd's socket.request.max.bytes; 0: not known */
    bool max_request_stale; /* that may be another by now: to be asked for before a large batch */
    bool limits_stale;      /* mediated: busd may have other limits by now */
    int64_t try_direct_ns;  /* mediated: when to ask whether it may append in place */
    struct batch_builder builder;
    struct record_context *contexts; /* of the batch in the builder */
    size_t context_capacity;
    int64_t linger_deadline_ns; /* when the batch in the builder shall go; 0: none waits */
    struct attachment attachment;
    struct producer_batch *queue; /* in the order of sending */
    int unsent;                   /* of them WAITING or IN_FLIGHT: nothing may overtake them */
    int in_flight;
    int64_t log_full_since_ns; /* since when the log has had no room for us; 0: it has */
    int64_t flush_end;   /* behind the last record of this lane that acks wants flushed; 0: none */
    int64_t producer_id; /* in this partition; -1: batches have no numbers */
    int32_t sequence;    /* of the next batch */
    int16_t epoch;       /* of the id */
    bool needs_resequence; /* what waits gets new numbers once nothing is in flight */
    bool id_accepted; /* busd has answered for a batch of the id: it sees gaps in the numbers */
    uint64_t batches_created; /* parcels */

    _Atomic uint32_t view_version; /* how often `attachment` came to another generation or topic */

    pthread_mutex_t flush_lock;         /* the next two; waited for with no other lock held */
    struct attachment flush_attachment; /* a second view, since a flush runs beside appends */
    uint32_t flush_view_version;        /* `views` when it was attached */
    uint32_t flush_view_added; /* `added` of the lane's view when it had the same segments */

    /* Under producer->lock. */
    struct partition_writer *prev_work, *next_work; /* in the list of the sender */
    bool has_work;                                  /* is in that list */
    int64_t work_ns;                                /* when the sender shall look */
    uint64_t batches_delivered;                     /* parcels */
};

struct bus_topic {
    struct bus_topic *next;
    struct bus_producer *producer;
    char *name;
    _Atomic int32_t partitions;
    _Atomic int32_t sticky;         /* where records without key go */
    _Atomic int64_t next_lookup_ns; /* no look for a partition that is missing before this */
    _Atomic int64_t refresh_ns;     /* when to look for more of them anyway */
    _Atomic bool refreshing;        /* that look is under way */
    uint64_t refresh_call;          /* it, or the last one */
    _Atomic(struct partition_writer *)
        *writers;                /* PRODUCER_PARTITIONS_MAX places; made on first use */
    _Atomic int32_t writers_end; /* behind the last one made */
};

struct bus_producer {
    struct bus *bus;
    struct settings settings;
    bus_delivery_callback *delivered;
    void *delivered_context;
    bus_partitioner *partitioner;
    void *partitioner_context;
    struct builder_options builder_options;
    int64_t linger_ns;
    _Atomic size_t queued_bytes; /* that parcels are charged for */
    _Atomic int idempotence;     /* enum identity_state */
    _Atomic bool closing;        /* no lane opens any more */

    pthread_mutex_t lock;    /* all below */
    int64_t producer_id;     /* for lanes that have none yet, once that is KNOWN; else -1 */
    pthread_cond_t progress; /* a parcel was delivered, a waiter is done, memory came back */
    pthread_cond_t work;     /* the sender has something to do */
    struct bus_topic *topics;
    int topic_count;
    pthread_t sender;
    bool sender_started;
    bool stopping;
    int64_t sleeps_until_ns;            /* the sender; 0 while it is awake */
    struct partition_writer *work_head; /* lanes that the sender shall look at */
    struct producer_batch *responded;   /* answered by busd; the last comes first */
    struct producer_batch *completed;   /* to be told to the callback */
    bool delivering;
    pthread_t deliverer;
    int first_error; /* since the last flush */
    char first_error_text[ERR_TEXT_BYTES_MAX];
};

/* ---- identity.c ---- */

/** What the settings say of idempotence: 0 or INVALID_CONFIG. */
int idempotence_init(struct bus_producer *producer);

/** Sees to an id for the lane, if one is wanted. 0, or a failure as conn_call() with these flags.
 * Lock held. */
int idempotence_acquire_id(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/** Numbers the batch in the builder; before builder_finish(). Lock held. */
void idempotence_stamp(struct partition_writer *writer);

/** Numbers a batch that was built elsewhere; before its checksum is made. Lock held. */
void idempotence_stamp_bytes(const struct partition_writer *writer, uint8_t *bytes);

/** A numbered batch is in the log or in the queue: what comes is numbered behind it. Lock held. */
void idempotence_advance(struct partition_writer *writer, uint32_t records);

/** How many batches of the lane may be on their way through the socket. Lock held. */
int64_t idempotence_in_flight_max(const struct partition_writer *writer);

/** busd has told that it has a batch of the lane in the log. Lock held. */
void idempotence_batch_accepted(struct partition_writer *writer);

/** busd has refused the parcel, or its answer is lost: whether it may be sent again whatever the
 * code says. Lock held. */
bool idempotence_may_retry(struct producer_batch *batch, int rc);

/** The parcel may be in the log, which busd can tell if batches are numbered. Lock held. */
void idempotence_mark_indeterminate(struct producer_batch *batch);

/** A batch that busd was sent has failed for good: nothing will ever follow its numbers. Lock held.
 */
void idempotence_batch_failed(struct partition_writer *writer);

/** Gives new numbers where they are due. False: not before what is in flight was answered. Lock
 * held. */
bool idempotence_resequence(struct partition_writer *writer);

/* ---- topic.c ---- */

/** Frees a topic and its lanes, whose queues are empty. */
void topic_free(struct bus_topic *topic);

/**
 * Looks for a partition that is not there as far as we know. Returns 0 when it is there now, or a
 * failure. Thread: any. Blocks: request.timeout.ms.
 */
int topic_find_partition(struct bus_topic *topic, int32_t partition);

/** Asks for the number of partitions without waiting. Thread: any, a lane's lock may be held. */
void topic_refresh(struct bus_topic *topic, int64_t now_ns);

/** The same when metadata.max.age.ms has passed since the last time. */
static inline void
topic_refresh_when_due(struct bus_topic *topic, int64_t now_ns)
{
    /* Relaxed: a time tells of nothing else. */
    if (__builtin_expect(
            now_ns >= atomic_load_explicit(&topic->refresh_ns, memory_order_relaxed), 0))
        topic_refresh(topic, now_ns);
}

/* ---- lane.c ---- */

/** CLOCK_MONOTONIC as of the last tick: a few ns a call, a few ms behind. */
int64_t producer_coarse_ns(void);

/** The lane of a partition below the topic's count, made on first use; NULL: NO_MEMORY. */
struct partition_writer *writer_get(struct bus_topic *topic, int32_t partition);

/** Frees a lane; its queue is empty. */
void writer_free(struct partition_writer **writer);

/**
 * Makes a closed lane ready: attaches, or finds that it must go through the socket. `flags` are
 * those of conn_call(). Fails with WRONG_STATE while the producer closes. Lock held. Blocks: until
 * `deadline_ns`.
 */
int writer_open(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/** Adds a record to the batch; a full batch is sent first. Lock held, lane open. */
int writer_add_record(
    struct partition_writer *writer, const struct bus_message *message, int64_t timestamp_ms);

/** Ends the batch in the builder, if there is one, and sends it on its way. Lock held. */
void writer_send(struct partition_writer *writer);

/** Outcome of lane_send_waiting(). */
enum { WRITER_QUEUED = 1 };

/**
 * As lane_send() for a batch that `waiter` waits for. Returns 0 when it is in the log (`delivery`
 * is filled), LANE_QUEUED when the sender will tell the waiter, or a failure.
 */
int writer_send_with_waiter(
    struct partition_writer *writer, struct send_waiter *waiter, struct bus_delivery *delivery);

/** One try to append to the mapped log: an append_outcome or a failure. `keyless`: one of its
 * records has no key. Lock held, lane direct. */
int writer_append(struct partition_writer *writer, const struct append_batch *batch,
    bool has_null_key, struct append_result *result);

/** Attaches again after the generation ended or busd was restarted. Lock held. */
int writer_reattach(struct partition_writer *writer, int64_t deadline_ns);

/** Makes a restarted busd know the lane again. Lock held, lane direct; it may be mediated then. */
void writer_refresh(struct partition_writer *writer, int64_t now_ns);

/** A batch of this lane is in the log and ends at offset `end`. Lock held. */
void writer_appended(struct partition_writer *writer, int64_t end, int64_t now_ns);

/** Whether a failure of an append or an attachment is the end for the batch. */
bool writer_error_is_final(int rc);

/**
 * Tells busd of a lock that does not move. There is no need to wait for what it says: an eviction
 * shows itself as a fenced generation at the next try. Lock held, lane direct.
 */
void writer_report_stall(struct partition_writer *writer);

/** Whether acks asks for a flush of what this lane appends. */
bool writer_must_flush(const struct partition_writer *writer);

/**
 * Closes the lane for good; what is not done fails with TIMED_OUT, which is returned then. Lock
 * held.
 */
int writer_abandon(struct partition_writer *writer);

/* ---- lane_rules.c ---- */

/** Takes the rules of a mediated lane from busd; it keeps those it has when busd does not answer.
 * 0 or NO_MEMORY. The builder is empty, lock held. Blocks: until `deadline_ns`. */
int writer_fetch_limits(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/** Asks for `max_request` alone, whatever is in the builder. Fails only when busd is away. Lock
 * held. Blocks: for busd's answer. */
int writer_fetch_max_request(struct partition_writer *writer);

/** Follows the rules for the next batch, also to the mapped log and away from it. 0 or NO_MEMORY.
 * The builder is empty, lock held. Blocks: a mediated lane now and then, for busd's answer. */
int writer_update_limits(struct partition_writer *writer);

/** The rules have refused a record: makes the next look see those that hold now. Lock held. */
void writer_invalidate_limits(struct partition_writer *writer);

/** Whether the log that is mapped now needs keys; it may be another than when the batch was begun.
 * Lock held, lane direct. */
bool writer_is_compacted(const struct partition_writer *writer);

/** INVALID_RECORD, in words. */
int writer_reject_null_key(const struct partition_writer *writer);

/* ---- lane_flush.c ---- */

/** Attaches for flushes while busd is there. Lane lock held. Blocks: until `deadline_ns`. */
int writer_flush_prepare(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/** The lane's view has other segments than before: the one for flushes, which may not be used for
 * long, gets them, too, or with the next flush if there is one now. Lane lock held. Blocks: no. */
void writer_flush_sync_segments(struct partition_writer *writer);

/**
 * Returns when all below `end` is flushed: 0, -BUS_ERR_TIMED_OUT or a failure. No lock held.
 * Blocks: until `deadline_ns`.
 */
int writer_flush(struct partition_writer *writer, int64_t end, int64_t deadline_ns);

/* ---- parcel.c ---- */

/** A parcel of the lane with this much time to live, at the end of the queue. NULL: NO_MEMORY. */
struct producer_batch *producer_batch_new(struct partition_writer *writer, enum batch_state state);

/** Gives a parcel its batch (taken) and charges it to buffer.memory. Lock held. */
void producer_batch_set_bytes(struct producer_batch *batch, uint8_t *bytes, size_t size);

/** Charges buffer.memory with more for a parcel, until that is freed. Lock held. */
void producer_batch_charge(struct producer_batch *batch, size_t bytes);

/** Moves a parcel to another state, keeping the lane's counts. Lock held. */
void producer_batch_set_state(struct producer_batch *batch, enum batch_state state);

/** The batch is in the log; its bytes go. Lock held. */
void producer_batch_appended(struct producer_batch *batch, const struct append_result *result);

/** Ends a parcel: `rc` 0 or the failure that this thread's error text tells. Lock held. */
void producer_batch_complete(struct producer_batch *batch, int rc);

/** Takes finished parcels from the front of the queue to the deliveries. Lock held. */
void writer_collect_batches(struct partition_writer *writer);

/** A failure that no parcel stands for: for the next flush to report. */
void producer_record_error(struct bus_producer *producer, int rc);

/** Runs the callbacks of finished parcels, unless another thread is at it. No lock held. */
void producer_deliver(struct bus_producer *producer);

/** Waits until buffer.memory has room: 0 or QUEUE_FULL. No lock held. Blocks: max.block.ms. */
int producer_await_buffer(struct bus_producer *producer);

/* ---- sender.c ---- */

/** Starts the sender if it does not run. Returns 0 or a failure. Thread: any. */
int sender_start(struct bus_producer *producer);

/** Makes the sender look at the lane at `at_ns` or before; 0: now. Lane lock held or not. */
void sender_wake(struct partition_writer *writer, int64_t at_ns);

/** Ends the sender thread, if there is one, and takes in what busd has answered. */
void sender_stop(struct bus_producer *producer);

/* ---- mediate.c ---- */

/** Sends a waiting parcel through the socket. Returns 0 or a failure. Lock held. */
int produce_request_send(struct producer_batch *batch);

/** What busd's answer means for the parcel: done, again later, or failed. Lock held. */
void produce_handle_response(struct producer_batch *batch, int64_t now_ns);

enum { REQUEST_OVERHEAD_BYTES = 1024 }; /* in a request, for what is not the batch */

/** How large batches may be; 0 where busd does not tell. */
struct broker_limits {
    uint32_t max_batch;   /* the topic's max.message.bytes */
    uint32_t max_request; /* socket.request.max.bytes */
};

/** Asks busd for the limits. 0, or a failure as conn_call(). Blocks: until `deadline_ns`. */
int broker_limits_fetch(struct bus *bus, const char *topic, unsigned flags, int64_t deadline_ns,
    struct broker_limits *limits);

#endif
