/* SPDX-License-Identifier: Apache-2.0 */
#include "consumer/autocommit.h"

#include "base/clock.h"
#include "client/conn.h"
#include "consumer/commit.h"

#include <time.h>

enum { AGAIN_MS = 20 }; /* between two tries while the group is not ready for a commit */

/* In a group without members each offset expires by itself, also under a consumer that runs. */
static enum commit_what
what_to_commit(const struct bus_consumer *consumer)
{
    return consumer->membership ? COMMIT_MOVED : COMMIT_CURRENT;
}

void
autocommit_start(struct bus_consumer *consumer)
{
    consumer->commit_ms = clock_mono_ms() + consumer->settings.auto_commit_interval_ms;
}

void
autocommit_poll(struct bus_consumer *consumer, int64_t now_ms, int64_t *until_ns)
{
    if (!consumer->commits_by_itself)
        return;
    if (now_ms >= consumer->commit_ms) {
        consumer->commit_ms = now_ms + consumer->settings.auto_commit_interval_ms;
        bool each_poll = consumer->settings.auto_commit_interval_ms == 0;
        /* One that fails is made good by the next. */
        commit_begin(consumer, each_poll ? COMMIT_UNSENT : what_to_commit(consumer), NULL, NULL);
    }
    if (consumer_commit_ns(consumer) < *until_ns)
        *until_ns = consumer_commit_ns(consumer);
}

/* busd takes no commits between joining and the new shares, before it has read the offsets, and
 * when the disk is too slow for offsets.commit.timeout.ms. */
static bool
passes(int rc)
{
    return rc == -BUS_ERR_REBALANCE_IN_PROGRESS || rc == -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS ||
           rc == -BUS_ERR_COORDINATOR_NOT_AVAILABLE;
}

void
autocommit_last(
    struct bus_consumer *consumer, struct part *const *parts, size_t count, int64_t deadline_ns)
{
    const struct timespec pause = {.tv_nsec = AGAIN_MS * 1000000};
    enum commit_what what = what_to_commit(consumer);
    while (consumer->commits_by_itself &&
           passes(commit_parts(consumer, parts, count, what, CONN_RESTART, deadline_ns)) &&
           clock_mono_ns() < deadline_ns)
        nanosleep(&pause, NULL);
}
