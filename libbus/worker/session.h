/* SPDX-License-Identifier: Apache-2.0
 * A worker's share session with one leader. It has a connection of its own, because its requests
 * wait there and its locks end with it. One request is in flight at a time. Each is a ShareFetch,
 * and carries all acknowledgements; one that only acknowledges has a MaxRecords of 0.
 *
 * A failure of a request ends the session and its locks. The next one begins with claims.
 *
 * Thread: any, with the worker's lock held. No function blocks, except to end a connection's
 * thread.
 */
#ifndef WORKER_SESSION_H
#define WORKER_SESSION_H

#include "worker/context.h"

/** How long a poll reads the connection itself. It notices no bus_consumer_wakeup() meanwhile. */
enum { SESSION_RECEIVE_MS = 1 };

enum session_request {
    SESSION_IDLE,
    SESSION_LONG_POLL, /* waits for records */
    SESSION_PROBE,     /* takes the records that are there; also a long poll that was ended */
    SESSION_ACKNOWLEDGE,
    SESSION_CLAIM,   /* see locks.h */
    SESSION_CONFIRM, /* waits until all acknowledgements so far are stored */
};

struct failed_partition {
    struct uuid topic_id;
    int32_t index;
};

struct session {
    struct session *next;
    struct worker_context *context;
    int32_t node;
    struct conn *conn;      /* owned; NULL: must be opened */
    int64_t opened_ns;      /* when it began to connect */
    int32_t epoch;          /* of the next request */
    struct backoff backoff; /* delays the next fetch */
    int64_t fetched_ns;     /* when the last one was sent, or 0 */
    bool has_records;       /* probably: the last fetch brought some, or a poll needs to know */
    /* The last request brought records within SESSION_RECEIVE_MS. The thread that sends the next
     * fetch must call conn_receive(). */
    bool has_backlog;

    /* When to query whether the answers are stored. Zeroed if they are known to be. */
    struct backoff query;

    /* The partitions that have failed since the last request. */
    struct failed_partition *failed;
    size_t failed_count, failed_capacity;

    enum session_request request; /* in flight */
    int64_t sent_ns;
    _Atomic bool is_complete;       /* publishes `response` */
    struct conn_response *response; /* owned; NULL if the connection was lost */
};

/** What the partitions of a session need. */
struct session_needs {
    bool has_partitions;
    bool has_renewal;  /* which cannot be sent with a fetch */
    bool must_confirm; /* a commit waits for a SESSION_CONFIRM that has yet to be sent */
    int64_t claim_ns;  /* when a SESSION_CLAIM is due; INT64_MAX if none */
    int64_t ack_ns;    /* since when the oldest acknowledgement has waited; INT64_MAX if none */
    int64_t list_ns;   /* when a partition must be added to the session; INT64_MAX if none */
};

/** Returns what the partitions that the session's broker leads need. */
struct session_needs session_get_needs(const struct session *session);

/**
 * Sends a request, which must not be SESSION_IDLE, while none is in flight. `max_records` is for a
 * fetch. After a failure, the session is still idle, and backs off.
 */
void session_send(
    struct session *session, enum session_request request, int max_records, int64_t now_ns);

/**
 * Schedules the next request for whether the leader has stored this worker's acknowledgements. Each
 * call waits longer than the one before, so that a leader with a slow disk is not polled
 * constantly.
 */
void session_schedule_query(struct session *session, int64_t now_ns);

/** Makes the leader answer the long poll, if one is in flight. */
void session_end_wait(struct session *session);

/** Processes the response, if it has arrived. The session is then idle. */
void session_receive(struct session *session, int64_t now_ns);

/** Delays the next fetch, for longer after each failure in a row. */
void session_back_off(struct session *session, int64_t now_ns);

/** Closes the connection, which ends the locks, and frees the session. */
void session_free(struct session *session);

#endif
