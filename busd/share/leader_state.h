/* SPDX-License-Identifier: Apache-2.0
 * The state of a share-partition at its leader. Private to the files that implement leader.h.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef SHARE_LEADER_STATE_H
#define SHARE_LEADER_STATE_H

#include "controller/controller.h"
#include "replication/read_wait.h"
#include "runtime/clock_source.h"
#include "runtime/task.h"
#include "share/dead_letter.h"
#include "share/leader.h"

enum {
    STORE_DELAY_MS = 100,  /* of changes for which no request waits */
    CHECK_DELAY_MS = 5000, /* of the Store that checks an unconfirmed token */
};

enum phase { UNLOADED, LOADING, LOADED };

/** The acceptances of a service's servers that no Store has yet; see leader_service.c. */
struct deferred_store {
    int64_t records;
    int64_t since_ms;    /* of the first one */
    int64_t check_ms;    /* when to decide again whether they must be stored */
    int64_t reply_bytes; /* the growth of the reply topic at the last Store */
    bool has_begun;      /* there have been some in this load */
};

/** What a service has done without a quorum in this load; see leader_service.c. */
struct lone_service {
    bool is_ahead; /* it has been alone since its last Store, so its state overrides that one */
    int64_t skipped_end; /* the load has taken the requests below this offset for finished; or 0 */
};

struct share_leader {
    struct share_leaders *table;
    struct share_key key; /* the group points into `hash_key` */
    struct share_handle *handles;
    struct task task;
    struct waiter apply_waiter, append_waiter;
    struct wait_list record_waiters, store_waiters;

    enum phase phase;
    int32_t leader_epoch;   /* unless it is UNLOADED */
    enum share_start start; /* LOADING */
    bool is_for_letters;    /* the coordinator has requested the load, and not a worker */
    int64_t load_ms;        /* when the last load has begun */
    char *user;             /* owned; of the last request that has started a load */
    int refusal;            /* the error of the last call, until retry_ms */
    char *refusal_text;     /* owned; may be NULL */
    int64_t report_refusal_until_ms;

    struct share_partition state; /* empty unless it is LOADED */
    struct quota_charge memory;   /* of the state */
    struct share_page *page;      /* owned; see page.h; NULL if there is none */
    int64_t next_page_ms;         /* no page is opened before this time */
    int64_t log_start_offset;
    int64_t outdated_end;  /* an earlier load may have finished the records below this offset */
    int64_t progress_ms;   /* of the last fetch or acknowledgement below the limit of locks */
    bool awaits_age_clock; /* it could still leap when last read */
    int64_t report_expiry_until_ms, report_drop_until_ms;
    int32_t awaited_workers; /* of the previous load, which may claim jobs until grace_end_ms */
    uint32_t awaited_sum;    /* of their member_crc */
    int64_t grace_end_ms;    /* 0 once it has ended */
    struct job_reasons retry_reasons; /* of the jobs that will run again */
    struct dead_letters dead_letters;
    int64_t dead_serial; /* of the Store that shows the selected records as dead */

    struct peer_call call;    /* the Load or the Store */
    int64_t done_offset;      /* after the last record that was acknowledged or has died */
    struct read_wait records; /* until the records that the Store finishes are durable */
    int64_t token;            /* 0 while LOADED: the next call is a Load that only gets a token */
    int64_t check_ms; /* when a Store must check the token, unless a call confirms it before */
    int64_t sent_serial, stored_serial, refused_serial;
    bool is_leaving;      /* a stop or a handover has begun */
    int64_t final_serial; /* then: of the last Store with changes for which no request waits */
    int64_t base_serial;  /* stored_serial, or 0 if this load has stored nothing */
    int64_t store_ms;     /* when the next Store is due; INT64_MAX if there is no need */
    struct deferred_store deferred;
    struct lone_service lone;
    int64_t retry_ms, backoff_ms;
    int64_t calling_since_ms; /* the first call since the last success; INT64_MAX if none */

    UT_hash_handle hh;
    uint8_t hash_key[]; /* the partition's key, then the group id with a NUL */
};

/** Returns the monotonic time. */
static inline int64_t
now_ms(const struct share_leader *l)
{
    return clock_source_mono_ms(l->table->deps->clock);
}

/** Returns the next multiple of an interval, so that periodic work shares the wake-ups of busd. */
static inline int64_t
next_period_ms(const struct share_leader *l, int64_t interval_ms)
{
    return (now_ms(l) / interval_ms + 1) * interval_ms;
}

/** Returns the current metadata (borrowed). */
static inline const struct metadata_image *
image_of(const struct share_leader *l)
{
    return &l->table->deps->controller->image;
}

/** Returns true if workers hold as many locks as the group permits. */
static inline bool
is_at_lock_limit(const struct share_leader *l, const struct share_config *config)
{
    return l->state.counts[SHARE_ACQUIRED] >= config->acquired_max;
}

/**
 * Returns true if the share-partition must stay loaded although it may have nothing to do. An
 * operator who has stopped the workers of a failing queue still needs the reasons.
 */
static inline bool
is_in_use(const struct share_leader *l)
{
    return l->handles || l->retry_reasons.by_offset;
}

/* ---- leader.c -------------------------------------------------------------------------------- */

/** Returns the share-partition with a key (borrowed), in any phase, or NULL. */
struct share_leader *share_leaders_find(
    const struct share_leaders *leaders, const struct share_key *key);

/** Returns the current settings of the group, within the memory of its user. */
struct share_config share_leader_config(const struct share_leader *l);

/** Logs that up to `count` unfinished records were deleted, and reports that to health. */
void share_leader_report_expiry(struct share_leader *l, int64_t count);

/** Returns the offset before which an operator has deleted the jobs, which is no loss. */
int64_t share_deleted_offset(
    const struct share_deps *deps, const struct share_key *key, int64_t start_offset);

/**
 * Absorbs the take page. Then finishes the records before the start of the log, and counts the lost
 * ones as expired.
 */
void share_leader_trim(struct share_leader *l, const struct log_bounds *bounds);

/* ---- leader_requests.c ----------------------------------------------------------------------- */

/** Returns true if the handle's worker keeps failing, and can leave the records to another. */
bool share_handle_is_slowed(const struct share_handle *handle);

/* ---- leader_store.c -------------------------------------------------------------------------- */

/** Drops the state, with all locks and unstored changes. The handles stay open. */
void share_leader_unload(struct share_leader *l);

/** Keeps the state in a new epoch only if no other broker has led, and the log is unchanged. */
void share_leader_unload_if_deposed(struct share_leader *l);

/** Makes the next Store start as soon as possible, unless `serial` is already on its way. */
void share_leader_hasten_store(struct share_leader *l, int64_t serial);

/**
 * Returns 0 once the Store `serial` or a later one has succeeded, or an error if the coordinator
 * has rejected it. Otherwise hastens that Store, and returns PEER_CALL_PENDING.
 */
int share_leader_check_stored(struct share_leader *l, int64_t serial);

/**
 * Starts to load an UNLOADED share-partition. Returns PEER_CALL_PENDING, NO_MEMORY, or the error
 * with which the coordinator has recently rejected a call.
 */
int share_leader_start_load(struct share_leader *l, const struct share_origin *origin);

/** Advances the Load or the Store. Returns when to do so again, or INT64_MAX. */
int64_t share_leader_run_call(struct share_leader *l);

/* ---- leader_service.c ------------------------------------------------------------------------ */

/** Returns true, and counts them, if applied acknowledgements are final without a Store. */
bool share_leader_defer_acks(const struct share_handle *handle, const struct share_acks *acks);

/** Counts acceptances that are final without a Store, such as those in a take page. */
void share_leader_defer_records(struct share_leader *l, int64_t records);

/**
 * Makes the Store due once it can no longer be deferred. Returns when to continue, or INT64_MAX.
 */
int64_t share_leader_run_deferred(struct share_leader *l);

/** Records that a Store is starting, which includes the deferred acknowledgements. */
void share_leader_end_deferral(struct share_leader *l);

/** Adds the counts that the coordinator cannot get from the stored state. */
void share_leader_describe_progress(
    const struct share_leader *l, struct share_describe_result *response);

/** Returns true if this is a service of this host only, and the broker has no quorum. */
bool share_leader_is_alone(const struct share_leader *l);

/**
 * Builds the state of a LOADING share-partition that is alone. Returns false if that is not
 * possible yet.
 */
bool share_leader_load_alone(struct share_leader *l);

/** Ends the waits of the servers for Stores. The share-partition must be LOADED and alone. */
void share_leader_go_ahead(struct share_leader *l);

/** Returns true if a session needs no Store at present to acquire or to finish records. */
bool share_handle_skips_stores(const struct share_handle *handle);

/** Records how far a LOADED share-partition has got, for a later load without a quorum. */
void share_leader_save_progress(const struct share_leader *l);

/* ---- leader_memory.c ------------------------------------------------------------------------- */

/** Updates the charge for the memory of the state. */
void share_leader_charge_state(struct share_leader *l);

/** Returns the number of unfinished records for which the user has memory. */
int64_t share_leader_unfinished_quota(const struct share_leader *l);

/** Keeps the reason of an applied acknowledgement, if the user has memory for it. */
void share_leader_keep_reason(struct share_leader *l, const struct share_ack *ack);

/** Keeps a reason for the jobs that share_partition_release() is about to take from `holder`. */
void share_leader_explain_release(
    struct share_leader *l, const struct share_config *config, uint64_t holder);

/** Keeps a reason for the jobs whose locks share_partition_tick() is about to end at `now`. */
void share_leader_explain_expiry(
    struct share_leader *l, const struct share_config *config, int64_t now);

#endif
