/* SPDX-License-Identifier: Apache-2.0
 * The state of each source topic and partition, which is the same in both directions. The source
 * appends records to a partition's queue, a channel sends the start of the queue as a batch, and
 * the position advances when the target has that batch. See docs/design/forwarding.md.
 *
 *           position        batch.after           read          end_offset
 *     ---------|-----------------|------------------|----------------|
 *     forwarded| on their way    | waiting          | not read yet   |
 *              |<------------ the queue ----------->|
 *
 * A partition that cannot simply proceed is in one or more of these states:
 *
 *     suspect   its next batch may fail, and is sent alone; ends when the records have arrived
 *     stuck     a write has failed; it is reported, and repeated with a backoff
 *     in doubt  a remote commit has an unknown result; it is not read until the verifier knows
 *     outdated  its position was restored or deleted; --from waits for a reset, --to reports it
 *     deleted   the source no longer has it; its position stays, in case the topic returns
 *
 * Invariants:
 * - Each record before `position` is at the target, or is a loop, a dead letter or skipped.
 * - Only `position` outlasts a session. The next one reads the queue's records again.
 * - The records of a batch stay in the queue while it is on its way, since the sink points to them.
 */
#ifndef FORWARD_PARTITION_H
#define FORWARD_PARTITION_H

#include "base/hash.h"
#include "forward/link.h"

#include <stdatomic.h>

enum { INHERITED_SETTINGS = 8 };

/** The limit of a partition's lag and skipped records, so that their sums cannot overflow. */
#define COUNT_MAX INT64_C(1000000000000)

/** For partition_count_loss(). */
#define OLDER_RECORDS "are in a log that was replaced, but are no newer than the forwarded ones"

/** How far a partition has come, and what identifies the log up to there. */
struct position {
    int64_t offset;       /* of the next record; -1 if the stored position is invalid */
    int64_t last_offset;  /* of the last record, or -1 */
    int64_t mark;         /* local: the leader epoch; remote: the checksum of the last record */
    int64_t newest_ms;    /* the largest timestamp, or -1 if it is unknown */
    int64_t skipped;      /* offsets that were passed over */
    int64_t looped;       /* records that came from the target */
    char topic_id[40];    /* local; "-" if it is unknown */
    int64_t reset_offset; /* of the last reset: `newest_ms` does not cover the earlier records */
    int64_t records;      /* remote: all that were read; unlike the offset, it never decreases */
};

/** A record by which a remote log is recognized. */
struct sample {
    int64_t offset; /* -1 if there is none */
    int64_t checksum;
};

/** An event that may have lost or repeated records, which cannot be counted. These are stored. */
enum incident {
    INCIDENT_LOG_LOST,
    INCIDENT_POSITION_LOST,
    INCIDENT_CLUSTER_REPLACED,
    INCIDENT_TRANSACTION_DELETED,
    INCIDENT_TARGET_LOST,
    INCIDENT_LOG_UNVERIFIED,
    INCIDENT_LINK_REPLACED,
    INCIDENTS,
};

/** A copy of a record, with the headers that the target gets. */
struct queued_record {
    struct queued_record *next;
    struct position after;
    int64_t bytes; /* at least its size in an uncompressed batch */
    int64_t timestamp_ms;
    uint32_t route; /* a checksum of the other clusters that it came through; 0 if there are none */
    bool is_deleted; /* the source no longer has it */
    const void *key, *value;
    size_t key_size, value_size, header_count;
    struct bus_record_header headers[]; /* each key is followed by a NUL */
};

/* The order matters: each status says more about the cause than the one before. */
enum batch_status {
    BATCH_OK,
    BATCH_CANCELLED,    /* its transaction has failed, possibly because of another batch */
    BATCH_FAILED,       /* the cause may be the partition, its broker or the connection */
    BATCH_REJECTED,     /* the target does not accept one of its records, or its size */
    BATCH_TOPIC_FAILED, /* the target accepts nothing for the topic */
};

/** The first records of a queue, on their way to the target. */
struct sent_batch {
    struct channel *channel; /* NULL if there is no batch */
    int32_t target_index;
    int count;
    int64_t bytes;
    struct position after;
    int64_t sent_ms, progress_ms;
    int64_t acked_before; /* the channel's acked_bytes when the batch was sent */
    int64_t wire_end;     /* the channel's wire_bytes by which the batch has been transmitted */
    bool is_answered;
    /* For remote_sink.c. */
    const void *paused_sink; /* in which the target partition is paused, or NULL */
    _Atomic int unassigned;  /* records that have not reached that partition's queue */
    /* The sink's result; see partition_report(). */
    _Atomic int pending;
    _Atomic enum batch_status status;
    char error[PROBLEM_BYTES];
    int64_t target_offset; /* of the last record, if the target is remote; otherwise -1 */
};

struct partition {
    struct partition *prev, *next;
    struct topic *topic;
    int32_t index;

    /* What the store keeps. */
    struct position position; /* the target has all earlier records */
    int64_t dead_letters;
    int64_t loss_ms;           /* the last skip or dead letter, on the wall clock; or 0 */
    struct doubt {             /* a remote transaction that may have committed; see verifier.h */
        int64_t target_offset; /* -1 if there is none */
        int32_t target_index;
        struct position after;
    } doubt;
    int64_t target_end;   /* follows our last record in the target partition of this index; or 0 */
    int64_t bookmark;     /* the last `target_end` that may have been committed; see bookmarks.h */
    int64_t backlog_end;  /* the source's end when the link was last known to lag; or 0 */
    struct sample sample; /* remote: for the next audit; see verifier.h */
    enum incident incident; /* the last one */
    int64_t incident_ms;    /* on the wall clock; or 0 */
    uint32_t remote_hash;   /* of the remote cluster's id; or 0 */
    uint32_t topic_hash;    /* of the remote topic's id; or 0 */
    int32_t checked_epoch;  /* local: the last leader epoch that was checked for a loss; or -1 */
    bool is_deleted;        /* at the source, and that was reported */
    bool is_outdated;       /* the link may have been past `position` before, so it does not read */
    bool has_commit; /* remote: no record identifies the log, but the group had an offset for it */
    bool has_gaps;   /* between our batches in the target partition of this index */
    bool is_dirty;

    /* Reading. */
    bool is_new;    /* as old as the link, and unread: what is deleted by now is no loss */
    bool has_start; /* remote: the group has shown where a new partition starts */
    int32_t leader, leader_epoch; /* at the source, or -1 */
    int64_t end_offset;
    int64_t listed_end;        /* see partition_set_end() */
    int64_t published_offset;  /* in the group that shows the lag, or -1 */
    int64_t published_records; /* remote: the most that a known commit in that group can have */
    struct position read;      /* after the queue */
    struct failure read_failure;
    void *cursor; /* the state of the source; freed at the end of a session */
    struct queued_record *first, *last;
    int64_t queued_bytes;

    /* Writing. */
    struct sent_batch batch;
    struct failure write_failure;
    int64_t linger_until_ms; /* new records wait until then, to travel together */
    uint32_t socket_changes; /* kafka_socket_changes() when `target_end` was set */
    bool needs_lookup;       /* of its target, before the next batch */
    int suspect_records;     /* this many must arrive before it may use the main channel again */
    int64_t limit_bytes, limit_until_ms; /* for its batches, after a larger one has failed */
};

struct topic {
    UT_hash_handle hh;
    char name[250], target[NAME_BYTES];
    struct partition **partitions; /* by index; NULL for one that was never seen */
    int32_t capacity;
    int32_t source_partitions; /* 0 while it is missing or not selected */
    int32_t target_partitions; /* 0 until the next lookup */
    struct failure read_failure, write_failure;
    bool is_suspect; /* one batch must arrive before it may use the main channel again */
    bool is_new;     /* a new link of --from could not list it, and its partitions will be new */

    /* Private to topics.c. */
    enum { LOOKUP_DONE, LOOKUP_PENDING, LOOKUP_MISSING, LOOKUP_CREATED } lookup;
    bool is_listed, was_created, is_compared;   /* by this process */
    bool is_target_compacted, has_other_expiry; /* see compare_table_setting() */
    char settings[INHERITED_SETTINGS][24];      /* of the source; "" if unknown */
};

/** Returns the smallest timestamp that no record before a position can have. */
int64_t position_next_time(const struct position *at);

/** Returns a known source topic, or NULL. */
struct topic *topic_find(const struct link *link, const char *name);

/** Finds or adds a source topic. Returns NULL if the name is invalid. */
struct topic *topic_get(struct link *link, const char *name);

/** Logs err_text(), and delays all writes to the topic's target. */
void topic_fail_write(struct topic *t);

/** Returns a known partition, or NULL. */
struct partition *partition_find(const struct link *link, const char *topic, int32_t index);

/** Finds a partition, or adds it at offset 0. Returns NULL if the index is out of range. */
struct partition *partition_get(struct link *link, struct topic *t, int32_t index);

/** Aborts unless the queue, the batch and the counts agree. For tests: it reads the whole queue. */
void partition_check_invariants(const struct partition *p);

/** Forgets all partitions, except for their `listed_end`, which the store does not keep. */
void partitions_retire(struct link *link);

/** Frees all topics and partitions. */
void partitions_free(struct link *link);

/** Logs a problem, and schedules the next attempt, which will transfer `bytes`. */
void failure_record(struct failure *failure, int64_t bytes, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/** Logs err_text(), and delays reading. The queue is still sent. */
void partition_fail_read(struct partition *p);

/** Logs err_text(), and delays writing the first record of the queue. */
void partition_fail_write(struct partition *p);

/** Returns true if the source has the partition, and the link selects it. */
bool partition_exists(const struct partition *p);

/** Returns true if the partition waits for the result of its last transaction. */
bool partition_is_in_doubt(const struct partition *p);

/** Returns true if the source should read the partition now. */
bool partition_may_read(const struct partition *p, int64_t now_ms);

/** Returns true if the partition has records, no batch, and no delay. */
bool partition_may_write(const struct partition *p, int64_t now_ms);

/** Returns true if the partition's next batch may fail, and so must be sent apart from others. */
bool partition_is_suspect(const struct partition *p);

/** Returns true if the first record of the queue waits after a failure, and is not on its way. */
bool partition_is_stuck(const struct partition *p);

/** Returns true if the group that shows the lag lacks the partition's position. */
bool partition_needs_publishing(const struct partition *p);

/** Returns true if the origin headers show that a record in `topic` came through `cluster_id`. */
bool origin_includes(const struct bus_record_header *headers, size_t count, const char *topic,
    const char *cluster_id);

/** Advances `read` past a record, and queues a copy of it unless it came from the target. */
void partition_append(const struct link *link, struct partition *p, const struct bus_record *record,
    const struct bus_record_header *headers);

/** Removes the records after `last`, or all if it is NULL, and sets `read`. None may be sent. */
void partition_truncate(struct partition *p, struct queued_record *last, struct position read);

/** Removes the first `count` records, which have arrived, and advances the position. */
void partition_advance(struct partition *p, int count);

/** Gives up stuck records that are deleted. Advances the position to `read` if none is queued. */
void partition_catch_up(struct partition *p);

/** Counts and logs that the offsets in [from, to) are not forwarded. `why` follows "which". */
void partition_count_loss(struct partition *p, int64_t from, int64_t to, const char *why);

/** Returns the description of an incident, which follows the name of a partition. */
const char *incident_text(enum incident incident);

/** Logs an incident, and keeps it for the status. */
void partition_record_incident(struct partition *p, enum incident incident);

/**
 * Handles the loss of a source log that is known to have reached `old_end`. It is an incident,
 * unless the link was last known to be caught up.
 */
void partition_record_unread(struct partition *p, enum incident incident, int64_t old_end);

/** Updates `backlog_end` before a save. `is_waiting`: the position may not move for a long time. */
void partition_record_backlog(struct partition *p, bool is_waiting);

/**
 * Moves `read` back to `offset`, from which on the source has lost its log, and reports the loss.
 * That log is known to have reached `old_end`.
 */
void partition_rewind(struct partition *p, int64_t offset, int64_t old_end);

/** Sets `end_offset` to the source's last stable offset, and reports a loss if that has fallen. */
void partition_set_end(struct partition *p, int64_t offset);

/** Advances `read` to the start of the source's log, and counts the loss. */
void partition_skip_deleted(struct partition *p, int64_t start_offset);

/** Empties the queue, and continues at the offset that an operator has chosen. */
void partition_reset(struct partition *p, int64_t offset);

/** Reports the result of `count` records of the batch. A failure takes err_text(). Thread: any. */
void partition_report(struct partition *p, int count, enum batch_status status);

#endif
