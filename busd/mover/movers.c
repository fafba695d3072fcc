/* SPDX-License-Identifier: Apache-2.0
 * The table of a broker's movers, and what monitoring reads from them.
 */
#include "mover/movers.h"

#include "base/err.h"
#include "controller/controller.h"
#include "metadata/later_topic.h"
#include "mover/mover.h"
#include "runtime/clock_source.h"
#include "text/later.h"

#include <stdlib.h>

enum {
    OVERDUE_MS = 60000,
    /* A job may be overdue when it arrives, or when busd starts. It is then moved within this. */
    REPORT_AFTER_MS = 4000,
    RECOUNT_AFTER_MS = 300000,
};

static struct mover *
find_mover(const struct movers *all, const struct uuid *topic_id)
{
    struct mover *m;
    HASH_FIND(hh, all->by_id, topic_id, sizeof *topic_id, m);
    return m;
}

static struct mover *
find_mover_of_parent(const struct movers *all, const struct topic_image *parent)
{
    const struct topic_image *later =
        all->by_id ? later_topic_find(&all->deps.controller->image, parent) : NULL;
    return later ? find_mover(all, &later->id) : NULL;
}

/** Creates the mover of a topic if that needs one. An existing one checks whether it must end. */
static void
update_topic(struct movers *all, const struct topic_image *topic)
{
    struct mover *m = later_is_topic(topic->name) ? find_mover(all, &topic->id)
                                                  : find_mover_of_parent(all, topic);
    if (m)
        mover_wake(m);
    else if (later_is_topic(topic->name) &&
             topic->partitions->leader == all->deps.controller->image.local_node &&
             mover_new(all, &topic->id) < 0)
        all->is_incomplete = true;
}

static void
update_all_topics(struct movers *all)
{
    const struct metadata_image *image = &all->deps.controller->image;
    for (struct mover *m = all->by_id; m; m = m->hh.next)
        mover_wake(m);

    all->is_incomplete = false;
    for (size_t i = 0; i < image->topic_count; i++)
        update_topic(all, image_topic_at(image, i));
}

int
movers_new(const struct mover_deps *deps, struct movers **movers)
{
    struct movers *all = *movers = calloc(1, sizeof *all);
    if (!all)
        return err_no_memory();

    all->deps = *deps;
    all->window_jobs = MOVER_WINDOW_JOBS;
    update_all_topics(all);
    return 0;
}

void
movers_free(struct movers **movers)
{
    while (*movers && (*movers)->by_id)
        mover_free((*movers)->by_id);
    free(*movers);
    *movers = NULL;
}

void
movers_on_metadata_change(struct movers *all, const struct metadata_delta *delta)
{
    if (delta->type == METADATA_SNAPSHOT || delta->type == METADATA_BROKER_ALTER ||
        delta->changes_settings) {
        update_all_topics(all);
        return;
    }

    if (delta->topic)
        update_topic(all, delta->topic);
    for (size_t i = 0; i < delta->change_count; i++)
        update_topic(all, delta->changes[i].topic);
}

void
movers_on_append(struct movers *all, const struct uuid *topic_id)
{
    struct mover *m = find_mover(all, topic_id);
    if (m && m->is_idle)
        mover_wake(m);
}

bool
movers_have_copies(const struct movers *all, const struct uuid *topic_id)
{
    const struct mover *m = find_mover(all, topic_id);
    return m && mover_has_copies(m);
}

bool
movers_prepare_stop(struct movers *all)
{
    all->is_stopping = true;
    for (const struct mover *m = all->by_id; m; m = m->hh.next)
        if (mover_has_copies(m))
            return false;
    return true;
}

/* ---- clocks and monitoring ------------------------------------------------------------------- */

void
movers_poll(struct movers *all)
{
    if (all->is_incomplete)
        update_all_topics(all);
    if (!all->by_id)
        return;

    struct wall_range wall;
    bool is_known = controller_wall_time(all->deps.controller, all->deps.clock, &wall);
    int64_t now_ms = clock_source_mono_ms(all->deps.clock);

    for (struct mover *m = all->by_id; m; m = m->hh.next) {
        const struct job_window *w = &m->window;
        bool is_overdue =
            m->dropped_ms >= 0 || (job_window_exact_count(w) > 0 &&
                                      w->entries[0].key.due_ms + OVERDUE_MS < wall.earliest_ms);
        if (!is_overdue)
            m->overdue_since_ms = -1;
        else if (m->overdue_since_ms < 0)
            m->overdue_since_ms = now_ms;

        /* The window cannot follow the cancellations of the jobs that it has dropped. Only reading
         * the log again shows whether they still exist. */
        if (m->is_idle && m->dropped_ms >= 0 && m->read_offset > m->dropped_offset &&
            now_ms - m->dropped_ms >= RECOUNT_AFTER_MS)
            mover_restart(m);

        if (m->is_idle && is_known)
            mover_set_timer(m, wall.earliest_ms);
    }
}

void
movers_serve_count(
    struct movers *all, struct peer_caller caller, const struct mover_count_call *request)
{
    struct mover *m = find_mover(all, &request->topic_id);
    if (!m) {
        int rc = err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "this broker does not lead the topic");
        peer_call_respond(all->deps.calls, caller, rc, NULL);
        return;
    }

    /* A mover that is reading chooses a new goal, which includes the latest jobs. A failing one
     * might keep the caller waiting for long, so that gets what is known. */
    m->callers[m->caller_count++] = caller;
    if (m->phase == MOVER_READ)
        m->goal_offset = -1;
    if (m->is_idle || m->failure || m->caller_count == MOVER_CALLERS_MAX)
        mover_respond(m);
}

int32_t
movers_count(const struct movers *all, const struct topic_image *parent)
{
    const struct mover *m = find_mover_of_parent(all, parent);
    return m && m->has_loaded ? (int32_t)job_window_exact_count(&m->window) : -1;
}

const char *
movers_find_problem(const struct movers *all, const struct topic_image *parent)
{
    const struct mover *m = find_mover_of_parent(all, parent);
    if (!m)
        return NULL;

    /* A mover that cannot read its log does not know which jobs are due. */
    int64_t now_ms = clock_source_mono_ms(all->deps.clock);
    bool is_overdue = m->overdue_since_ms >= 0 && now_ms - m->overdue_since_ms >= REPORT_AFTER_MS;
    if (m->failure && (is_overdue || now_ms - m->failing_since_ms >= OVERDUE_MS))
        return m->failure;
    if (!is_overdue)
        return NULL;

    struct wall_range wall;
    const struct job_entry *first = m->window.count > 0 ? m->window.entries : NULL;
    if (m->dropped_ms >= 0 || (first && first->is_too_large))
        return "a job is larger than the topic's max.message.bytes";
    if (first && first->is_held)
        return "an open transaction delays a record that may cancel or replace a job";
    if (!controller_wall_time(all->deps.controller, all->deps.clock, &wall))
        return "the time is unknown, because this broker hears no other";
    return first ? "busd is catching up" : NULL;
}
