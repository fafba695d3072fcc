/* SPDX-License-Identifier: Apache-2.0
 * The main loop; see session.h and docs/design/forwarding.md. There are three nested loops:
 *
 *     session_run_all()  joins the link's group, and waits until this process owns the link
 *     run_owner()        opens one session after another, with a backoff, while it is the owner
 *     run_session()      runs passes, each of which reads and sends, and saves the state at times
 *
 * The ownership is checked before each pass. Clients, cursors and queues end with their session.
 * The failure of a partition or a topic ends no session. INVALID_ARGUMENT ends the program.
 */
#include "forward/session.h"

#include "base/backoff.h"
#include "forward/bookmarks.h"
#include "forward/channel.h"
#include "forward/remote.h"
#include "forward/status.h"
#include "forward/store.h"
#include "forward/topics.h"
#include "forward/verifier.h"

#include <stdlib.h>

enum {
    BUSY_WAIT_MS = 20,
    IDLE_WAIT_MS = 250,
    SAVE_MS = 1000, /* between writes of the positions, the lag and the status */
    LOCAL_REFRESH_MS = 1000,
    RESET_CHECKS = 12, /* in one refresh interval, while a partition waits for a reset */
    STOP_MS = 2000,    /* for the batches that are on their way */
    STABLE_MS = 30000, /* a session that has lasted this long has overcome the last failure */
};

struct session {
    struct link *link;
    struct reporter *reporter;
    int64_t started_ms, refresh_ms, refresh_backoff_ms, save_ms;
    bool was_busy; /* since the last save */
};

/* Returns true if a source topic is missing or unreadable, or a partition has no leader. */
static bool
is_source_incomplete(const struct link *link)
{
    for (const struct topic *t = link->topics; t; t = t->hh.next)
        if (t->read_failure.count > 0)
            return true;
    for (const struct partition *p = link->partitions; p; p = p->next)
        if (partition_exists(p) && p->leader < 0)
            return true;
    return false;
}

/* Returns the time between two refreshes while all topics and leaders are available. */
static int64_t
refresh_interval_ms(const struct link *link)
{
    if (!link->is_inbound)
        return LOCAL_REFRESH_MS;

    /* Only a refresh notices the reset for which an outdated partition waits, and the operator
     * expects an effect within seconds. The wait may also last for days, so the interval remains
     * proportional to the one that the user has chosen for a metered link. */
    int64_t interval_ms = remote_refresh_ms(link);
    for (const struct partition *p = link->partitions; p; p = p->next)
        if (p->is_outdated && partition_exists(p))
            return min_i64(interval_ms, max_i64(interval_ms / RESET_CHECKS, LOCAL_REFRESH_MS));
    return interval_ms;
}

static int
refresh_source(struct session *s)
{
    struct link *link = s->link;
    bool is_reachable = link->is_inbound ? *link->remote_id != '\0' : bus_connected(link->bus);
    if (!is_reachable || clock_mono_ms() < s->refresh_ms)
        return 0;

    int rc = topics_refresh(link);
    if (rc == 0)
        rc = link->source->refresh(link);

    /* Only a refresh notices that a topic or a leader has returned, so the next one comes early
     * while one is missing. An outage does not end the session here; remote_serve() decides
     * that. */
    bool is_outage = rc == -BUS_ERR_NETWORK_EXCEPTION;
    int64_t interval_ms = refresh_interval_ms(link);
    if (is_outage || is_source_incomplete(link))
        interval_ms = s->refresh_backoff_ms =
            backoff_next(s->refresh_backoff_ms, LOCAL_REFRESH_MS, interval_ms);
    else
        s->refresh_backoff_ms = 0;
    s->refresh_ms = clock_mono_ms() + interval_ms;
    return is_outage ? 0 : rc;
}

/* Stores the positions, and publishes the lag and the status. */
static int
save_state(struct session *s)
{
    struct link *link = s->link;
    trace_flush_repeats(false);
    /* A save would block while busd is down. It stays due, so a later pass makes up for it. */
    if (!bus_connected(link->bus))
        return 0;

    /* During an outage, before the first contact and at a stop, no position may move for long. The
     * backlog must then be stored by itself, so that a later loss of the log is reported. */
    bool is_waiting = *link->outage || !*link->remote_id || link_is_stopping();
    for (struct partition *p = link->partitions; p; p = p->next)
        partition_record_backlog(p, is_waiting || partition_is_stuck(p));

    int rc = store_save(link);
    /* Bookmarks are offsets in a remote target, which only --to has. */
    if (rc == 0 && !link->is_inbound)
        rc = bookmarks_exchange(link);
    /* With transactions, the failure may mean that another forwarder has fenced this one. Only a
     * new session, which loads the stored positions, can continue safely. */
    if (rc < 0 && link->is_exactly_once)
        return rc;

    /* Without transactions, an unsaved position can only cause duplicates. Report the failure, but
     * continue: if the disk is full, forwarding may be what saves its records. An earlier failure
     * is cleared only once this session has lasted, or a link whose sessions keep failing would
     * appear healthy in between. */
    if (rc < 0)
        failure_record(&link->failure, 0, "%s", err_text());
    else if (clock_mono_ms() - s->started_ms >= STABLE_MS)
        link->failure = (struct failure){0};

    link->source->publish(link);
    status_report(s->reporter, link);
    s->save_ms = rc < 0 ? link->failure.retry_ms : clock_mono_ms() + SAVE_MS;
    return 0;
}

/* Moves records from the source to the target. Returns like channels_serve(). */
static int
run_pass(struct session *s, int *fd)
{
    struct link *link = s->link;
    int rc = link_is_stopping() ? 0 : refresh_source(s);
    if (rc < 0 || (rc = link->source->poll(link, fd)) < 0)
        return rc;
    for (struct partition *p = link->partitions; p; p = p->next)
        partition_catch_up(p);

    /* Nothing can be sent yet. Count as busy while the first response is expected soon. */
    if (!*link->remote_id)
        return !*link->outage && !link_is_stopping();

    if ((rc = verifier_serve(link)) < 0)
        return rc;
    topics_prepare_targets(link);
    return channels_serve(link);
}

/* No event marks the end of linger.ms, so a short one needs more frequent passes. */
static int
idle_wait_ms(const struct link *link)
{
    int64_t linger_ms = remote_linger_ms(link);

    if (linger_ms == 0 || linger_ms > IDLE_WAIT_MS)
        return IDLE_WAIT_MS;
    return (int)max_i64(linger_ms, BUSY_WAIT_MS);
}

/* Returns 0 after a stop, after the loss of the ownership, or if the link must connect again. */
static int
run_session(struct session *s)
{
    struct link *link = s->link;
    int64_t stop_ms = INT64_MAX;
    while (store_is_owner(link)) {
        /* A stop must neither wait for a probe nor connect again. */
        int fd = -1, rc = link_is_stopping() ? 0 : remote_serve(link);
        if (rc == REMOTE_RECONNECT)
            return save_state(s);
        if (rc < 0 || (rc = run_pass(s, &fd)) < 0)
            return rc;

        bool is_busy = rc > 0;
        int64_t now_ms = clock_mono_ms();
        /* At a stop, give the batches on their way a moment, or the next start would repeat
         * them. */
        if (link_is_stopping()) {
            stop_ms = min_i64(stop_ms, now_ms + STOP_MS);
            if (!is_busy || now_ms >= stop_ms)
                return save_state(s);
        }

        s->was_busy |= is_busy;
        if (now_ms >= s->save_ms) {
            if ((rc = save_state(s)) < 0)
                return rc;
            /* Release the memory once after the work has ended. A busy link would need it again at
             * once. */
            if (s->was_busy && !is_busy)
                link_release_memory();
            s->was_busy = is_busy;
        }

        link_wait(fd, is_busy ? BUSY_WAIT_MS : idle_wait_ms(link));
    }
    return 0;
}

static int
open_session(struct link *link)
{
    /* With --from, the channels write positions too. Their predecessors must be fenced first, or
     * one could still commit after the positions were loaded. */
    int rc = channels_open(link);
    if (rc == 0)
        rc = store_load(link);
    if (rc == 0)
        rc = remote_open(link);
    return rc < 0 ? rc : link->source->open(link);
}

static void
close_session(struct link *link)
{
    channels_close(link);
    verifier_close(link);
    bookmarks_close(link);
    if (link->reader)
        link->source->close(link);
    link->reader = NULL;
    remote_close(link);

    for (struct partition *p = link->partitions; p; p = p->next) {
        partition_truncate(p, NULL, p->position);
        link->had_positions |= p->position.offset > 0;
        free(p->cursor);
        p->cursor = NULL;
        p->topic->target_partitions = 0;
    }
    link_release_memory();
}

/*
 * Runs sessions for as long as this process owns the link. Saves the last error's text in `error`.
 */
static int
run_owner(struct link *link, char *error)
{
    struct reporter reporter = {.started_ms = clock_mono_ms()};

    for (int64_t backoff_ms = 0; !link_is_stopping() && store_is_owner(link);) {
        int64_t now_ms = clock_mono_ms();
        struct session s = {
            link, &reporter, .started_ms = now_ms, .save_ms = now_ms + RETRY_MS_MIN};
        int rc = status_load(&reporter, link);
        if (rc == 0)
            rc = open_session(link);
        if (rc == 0)
            rc = run_session(&s);

        err_save(error, ERR_TEXT_BYTES_MAX);
        if (rc < 0 && rc != -BUS_ERR_INVALID_ARGUMENT) {
            /* If an outage has interrupted a call, the link is not stuck. The outage itself is
             * reported once it exceeds --max-outage. A session that has failed before it opened
             * `remote` has nothing to probe with. */
            if (rc == -BUS_ERR_NETWORK_EXCEPTION && link->remote && !remote_cluster.probe(link))
                trace(TRACE_WARNING, "starting again: %s", error);
            else
                failure_record(&link->failure, 0, "%s", error);
            status_report(&reporter, link);
        }

        close_session(link);
        if (rc == -BUS_ERR_INVALID_ARGUMENT)
            return rc;

        now_ms = clock_mono_ms();
        /* A session that has lasted is not part of a series of failures, so the backoff starts
         * again. */
        backoff_ms = backoff_next(
            now_ms - s.started_ms >= STABLE_MS ? 0 : backoff_ms, RETRY_MS_MIN, RETRY_MS_MAX);
        while (!link_is_stopping() && clock_mono_ms() < now_ms + backoff_ms)
            link_wait(-1, RETRY_MS_MIN);
    }
    return 0;
}

int
session_run_all(struct link *link)
{
    char error[ERR_TEXT_BYTES_MAX] = "";
    int rc = 0;
    link->audit_ms = clock_mono_ms();

    while (rc == 0 && !link_is_stopping()) {
        if (store_open(link) >= 0) {
            rc = run_owner(link, error);
        } else {
            trace(TRACE_ERROR, "cannot join group %s: %s", link->name, err_text());
            link_wait(-1, SAVE_MS);
        }

        /* Another forwarder may now advance the positions, so those in memory are worthless. */
        store_close(link);
        partitions_retire(link);
    }

    partitions_free(link);
    return rc < 0 ? err_set(BUS_ERR_INVALID_ARGUMENT, "%s", error) : 0;
}
