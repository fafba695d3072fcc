/* SPDX-License-Identifier: Apache-2.0
 * Where --from continues in a remote log. librdkafka 2.0 knows neither topic ids nor leader epochs,
 * so a checksum of the last record identifies the log. If that record is missing or different, the
 * partition continues at the first record that is newer than all forwarded ones.
 */
#ifndef FORWARD_REMOTE_LOG_H
#define FORWARD_REMOTE_LOG_H

#include "forward/remote.h"

enum fetcher_kind { FETCHER_BACKLOG, FETCHER_TAIL, FETCHERS };

/** What p->cursor points to. */
struct remote_cursor {
    enum {
        LOG_CLOSED,    /* the fetchers must drop it; remote_log_open() follows */
        LOG_VERIFYING, /* the next record should be the last forwarded one */
        LOG_LOCATING,  /* waits for remote_log_locate() */
        LOG_SEARCHING, /* drops old records before `search_end` */
        LOG_READING,
    } state;
    int64_t fetch_offset; /* where a fetcher starts, unless LOG_READING */
    int64_t start_offset, search_end;
    int64_t checked_end;     /* the end offset when the log last passed a check; or 0 */
    bool is_different;       /* the log is known not to be the one that was forwarded */
    bool has_unordered_time; /* remote_log_check() has raised an alarm since the last refresh */
    int64_t
        newer_offset;   /* the last check found no record before it that is newer than those read */
    int64_t missing_ms; /* the largest timestamp that was read, once the log lacks it; or 0 */
    int64_t alarm_end;  /* follows the offset of the last alarm of remote_log_check_idle(); or 0 */

    /* If one of the first two changes, the last record is verified before the next one counts. */
    int32_t broker; /* that has returned the last record; -1 if it may have restarted unnoticed */
    uint32_t lost_leaders; /* kafka_lost_leaders() before that */
    int verifications;     /* for those reasons, since the last new record */

    /* The records that remote_log_check() has yet to confirm follow these. */
    bool is_unchecked;
    struct position checked;
    struct queued_record *checked_last;

    /* A query for an offset; see remote_log_query(). */
    bool is_queried;
    int64_t query;

    /* Private to remote_source.c. */
    bool has_checked_reset; /* the commit from before this session may be replaced */
    bool is_fetched[FETCHERS];
    bool is_on_tail;   /* the tail fetcher has responded for it */
    int64_t behind_ms; /* when it last had a backlog, or 0 */
    bool is_behind;
    bool is_heard; /* it has responded since it was opened */
    int silent_refreshes;
};

/** Returns a partition's cursor, which is closed at first. */
struct remote_cursor *remote_cursor(struct partition *p);

/** Opens a closed cursor at p->read. */
void remote_log_open(struct partition *p);

/** Returns the offset at which a fetcher starts the partition, or -1 if none may fetch it. */
int64_t remote_log_fetch_offset(struct partition *p);

/** Handles a record, the end of the log or an error. Two fetchers may deliver the same ones. */
void remote_log_handle(struct link *link, struct partition *p, const rd_kafka_message_t *m);

/**
 * Compares the result of a fetch at the partition's sample with that, reports a difference, and
 * continues with `next`. Fails if the fetch has. Blocks: for a request, if the record is missing.
 */
int remote_log_audit(
    struct link *link, struct partition *p, const rd_kafka_message_t *m, struct sample next);

/**
 * Replaces the timestamp in `query` of each queried cursor with its offset, which is
 * RD_KAFKA_OFFSET_END if no record is that new. Clears `is_queried` where that fails. Blocks: for
 * one round trip, and after a failure for one with each leader.
 */
void remote_log_query(struct link *link, int timeout_ms);

/** Finds where the locating cursors continue. Blocks: for three queries, if there are any. */
void remote_log_locate(struct link *link);

/**
 * Checks that the new records are from the same log as their predecessors, and otherwise removes
 * them and closes the cursor. Call it before they are sent. Blocks: for two queries.
 */
void remote_log_check(struct link *link);

/**
 * Closes the cursors whose log may have been replaced although no fetch shows it: the partition is
 * stuck, or the new log ends at its position. Call it after a query for the end offsets. Blocks:
 * for one query.
 */
void remote_log_check_idle(struct link *link);

#endif
