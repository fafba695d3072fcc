/* SPDX-License-Identifier: Apache-2.0
 * Waiting for stable storage. It has a view of its own, since a flush runs beside appends.
 */
#include "base/clock.h"
#include "base/err.h"
#include "producer/producer.h"
#include "shm/append.h"
#include "shm/flush.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

enum {
    RENEW_WAIT_MS = 500, /* for busd's answer, while the old view would do; and between two tries */
    HEIR_WAIT_MS = 5000, /* for a busd that is replacing the pages */
    PAUSE_MS = 5,        /* between two tries while busd is away */
};

/* Attaches the flusher. Where nobody but busd may write any more, it is as a reader: busd flushes
 * by itself, and the page tells how far. */
static int
attach(struct lane *lane, unsigned flags, int64_t deadline_ns)
{
    struct attachment *flusher = &lane->flusher;
    struct bus *bus = lane->topic->producer->bus;
    if (flusher->access == ATTACH_WRITE) {
        int rc = attach_renew(flusher, flags, deadline_ns);
        if (rc != ATTACH_MEDIATED && rc != -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
            return rc;
        attach_fini(flusher);
        attach_init(flusher, bus, lane->topic->name, lane->partition, ATTACH_READ);
    }
    int rc = attach_renew(flusher, flags, deadline_ns);
    if (rc != -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        return rc;
    return err_set(BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
        "the permission to write %s directly was taken away", lane->topic->name);
}

/* Gives up what a reader has, so that attach() tries to get a writer's view. */
static void
become_writer(struct lane *lane)
{
    struct attachment *flusher = &lane->flusher;
    if (flusher->access == ATTACH_WRITE)
        return;
    attach_fini(flusher);
    attach_init(
        flusher, lane->topic->producer->bus, lane->topic->name, lane->partition, ATTACH_WRITE);
}

/* Makes a restarted busd know the view, which serves on if that fails. */
static void
refresh(struct attachment *flusher)
{
    if (!attach_stale(flusher) || clock_mono_ns() < flusher->retry_ns)
        return;
    int64_t deadline_ns = clock_mono_ns() + RENEW_WAIT_MS * INT64_C(1000000);
    if (attach_renew(flusher, 0, deadline_ns) < 0)
        flusher->retry_ns = clock_mono_ns() + RENEW_WAIT_MS * INT64_C(1000000);
}

/* Brings the flusher's view to where the lane's is: offsets mean something else in the log of a
 * topic that was created anew, or that was cut at damage. What is mapped serves on as long as it is
 * of the same generation. */
static int
follow(struct lane *lane, unsigned flags, int64_t deadline_ns)
{
    struct attachment *flusher = &lane->flusher;
    /* Acquire: pairs with the release in lane.c's view(). */
    uint32_t views = atomic_load_explicit(&lane->views, memory_order_acquire);
    bool behind = !flusher->mapped || lane->flusher_views != views;
    if (!behind) {
        refresh(flusher);
        return 0;
    }
    become_writer(lane);
    int rc = attach(lane, flags, deadline_ns);
    if (rc >= 0)
        lane->flusher_views = views;
    return rc < 0 ? rc : 0;
}

/* One look at what busd has flushed. Returns 0 or a failure, as NOT_LEADER_OR_FOLLOWER: not yet. */
static int
look(struct lane *lane, int64_t end, int64_t deadline_ns)
{
    struct shm_partition *view = &lane->flusher.view;
    struct shm_tail tail;
    /* Acquire: pairs with shm_fence(). */
    uint32_t state = atomic_load_explicit(&view->control->state, memory_order_acquire);
    if (shm_durable_offset(view) >= end)
        return 0;
    if (shm_partition_tail(view, &tail) == 0 && tail.end_offset < end)
        return err_set(
            BUS_ERR_OFFSET_OUT_OF_RANGE, "the log was cut before the records were flushed");
    if (state == SHM_STATE_OFFLINE)
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR, "it could not be flushed");
    int rc = state == SHM_STATE_OPEN ? 0 : attach(lane, CONN_WAIT, deadline_ns);
    return rc < 0 ? rc : err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "busd has not flushed it yet");
}

/* Whether both are views of the same pages; then a number means the same segment to them. */
static bool
same_pages(const struct attachment *a, const struct attachment *b)
{
    return a->mapped && b->mapped && a->generation == b->generation &&
           memcmp(&a->view_topic, &b->view_topic, sizeof a->view_topic) == 0;
}

/* The flusher gets the segments of the lane, which had to have them to write, and so needs busd for
 * none. Under both locks. */
static void
share_segments(struct lane *lane)
{
    const struct shm_partition *from = &lane->attachment.view;
    struct shm_partition *to = &lane->flusher.view;
    if (!same_pages(&lane->attachment, &lane->flusher))
        return;
    for (int i = 0; i < SHM_SLOTS; i++)
        if (from->segments[i] &&
            (!to->segments[i] || to->segments[i]->seq < from->segments[i]->seq))
            shm_partition_add(to, shm_segment_ref(from->segments[i]));
    shm_partition_let_go(to, INT64_MAX);
}

/* The generation had ended when its flush failed. The next one has the same segments, and a flush
 * there could succeed, since the kernel tells of a failure only once. */
static void
tell_heir(struct lane *lane)
{
    /* However late it is for whoever waits. */
    int64_t deadline_ns = clock_mono_ns() + HEIR_WAIT_MS * INT64_C(1000000);
    struct attachment *flusher = &lane->flusher;
    const struct uuid topic = flusher->view_topic;
    char text[ERR_TEXT_BYTES_MAX];
    snprintf(text, sizeof text, "%s", err_text());
    if (attach(lane, CONN_WAIT, deadline_ns) >= 0 && flusher->mapped && flusher->view.writable &&
        memcmp(&flusher->view_topic, &topic, sizeof topic) == 0)
        shm_go_offline(&flusher->view);
    err_set(BUS_ERR_KAFKA_STORAGE_ERROR, "%s", text);
}

/* One look at the flush. Returns 0, -TIMED_OUT, or a failure. */
static int
flush_once(struct lane *lane, int64_t end, int64_t deadline_ns)
{
    struct attachment *flusher = &lane->flusher;
    int rc = follow(lane, CONN_WAIT, deadline_ns);
    if (rc < 0)
        return rc;
    if (flusher->access == ATTACH_READ)
        return look(lane, end, deadline_ns);
    /* A loan may have it for long: then the segments of the last time have to do. */
    if (pthread_mutex_trylock(&lane->lock) == 0) {
        share_segments(lane);
        pthread_mutex_unlock(&lane->lock);
    }
    rc = shm_flush(&flusher->view, end, deadline_ns);
    if (rc == FLUSH_TIMED_OUT)
        return err_set(BUS_ERR_TIMED_OUT, "it was not flushed in time");
    if (rc == -BUS_ERR_KAFKA_STORAGE_ERROR && flusher->view.failed_late)
        tell_heir(lane);
    if (rc != FLUSH_FENCED && rc != -BUS_ERR_NOT_LEADER_OR_FOLLOWER &&
        rc != -BUS_ERR_UNKNOWN_TOPIC_ID && rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;
    rc = attach(lane, CONN_WAIT, deadline_ns);
    return rc < 0 ? rc : -BUS_ERR_NOT_LEADER_OR_FOLLOWER;
}

/* Whether another try may help: busd was away when a segment was needed, or the generation ended.
 * A failed flush itself is final. */
static bool
flush_again(int rc)
{
    return rc < 0 && rc != -BUS_ERR_TIMED_OUT && rc != -BUS_ERR_KAFKA_STORAGE_ERROR &&
           rc != -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION && bus_err_retriable(rc);
}

static int
flush_view(struct lane *lane, int64_t end, int64_t deadline_ns)
{
    for (;;) {
        int rc = flush_once(lane, end, deadline_ns);
        if (!flush_again(rc) || clock_mono_ns() >= deadline_ns)
            return err_prefix(flush_again(rc) ? -BUS_ERR_TIMED_OUT : rc, "%s-%d", lane->topic->name,
                lane->partition);
        struct timespec pause = {.tv_nsec = PAUSE_MS * 1000000};
        nanosleep(&pause, NULL);
    }
}

int
lane_flush_prepare(struct lane *lane, unsigned flags, int64_t deadline_ns)
{
    /* Who has the lock is flushing, and so has a view. */
    if (pthread_mutex_trylock(&lane->flush_lock) != 0)
        return 0;
    int rc = follow(lane, flags, deadline_ns);
    pthread_mutex_unlock(&lane->flush_lock);
    return rc;
}

void
lane_flush_keep_up(struct lane *lane)
{
    if (pthread_mutex_trylock(&lane->flush_lock) != 0)
        return;
    share_segments(lane);
    lane->flusher_added = lane->attachment.view.added;
    pthread_mutex_unlock(&lane->flush_lock);
}

int
lane_flush(struct lane *lane, int64_t end, int64_t deadline_ns)
{
    struct timespec until = {
        .tv_sec = deadline_ns / 1000000000, .tv_nsec = deadline_ns % 1000000000};
    if (pthread_mutex_clocklock(&lane->flush_lock, CLOCK_MONOTONIC, &until) != 0)
        return err_set(
            BUS_ERR_TIMED_OUT, "%s-%d was not flushed in time", lane->topic->name, lane->partition);
    int rc = flush_view(lane, end, deadline_ns);
    pthread_mutex_unlock(&lane->flush_lock);
    return rc;
}
