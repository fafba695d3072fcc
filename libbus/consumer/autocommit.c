/* SPDX-License-Identifier: Apache-2.0 */
#include "consumer/autocommit.h"

#include "base/clock.h"
#include "client/conn.h"
#include "consumer/commit.h"

#include <time.h>

enum { RETRY_MS = 20 }; /* between two tries while the group is not ready for a commit */

/* In a group without members each offset expires by itself, also under a consumer that runs. */
static enum commit_scope
autocommit_scope(const struct bus_consumer *consumer)
{
    return consumer->membership ? COMMIT_MOVED : COMMIT_CURRENT;
}

void
autocommit_start(struct bus_consumer *consumer)
{
    consumer->next_commit_ms = clock_mono_ms() + consumer->settings.auto_commit_interval_ms;
}

void
autocommit_poll(struct bus_consumer *consumer, int64_t now_ms, int64_t *until_ns)
{
    if (!consumer->auto_commit)
        return;
    if (now_ms >= consumer->next_commit_ms) {
        consumer->next_commit_ms = now_ms + consumer->settings.auto_commit_interval_ms;
        bool each_poll = consumer->settings.auto_commit_interval_ms == 0;
        /* One that fails is made good by the next. */
        commit_positions_async(
            consumer, each_poll ? COMMIT_UNSENT : autocommit_scope(consumer), NULL, NULL);
    }
    if (consumer_commit_ns(consumer) < *until_ns)
        *until_ns = consumer_commit_ns(consumer);
}

/* busd takes no commits between joining and the new shares, before it has read the offsets, and
 * when the disk is too slow for offsets.commit.timeout.ms. */
static bool
is_transient(int rc)
{
    return rc == -BUS_ERR_REBALANCE_IN_PROGRESS || rc == -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS ||
           rc == -BUS_ERR_COORDINATOR_NOT_AVAILABLE;
}

void
autocommit_final(struct bus_consumer *consumer, struct partition_reader *const *readers,
    size_t count, int64_t deadline_ns)
{
    const struct timespec pause = {.tv_nsec = RETRY_MS * 1000000};
    enum commit_scope scope = autocommit_scope(consumer);
    while (consumer->auto_commit &&
           is_transient(
               commit_positions(consumer, readers, count, scope, CONN_WAIT_RESTART, deadline_ns)) &&
           clock_mono_ns() < deadline_ns)
        nanosleep(&pause, NULL);
}
