/* SPDX-License-Identifier: Apache-2.0
 * Automatic offset commits (enable.auto.commit); see autocommit.h.
 */
#include "consumer/autocommit.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/err_class.h"
#include "client/conn.h"
#include "consumer/commit.h"
#include "consumer/consumer.h"
#include "reader/context.h"
#include "reader/reader_source.h"

/*
 * In a group without members each offset expires individually, even while a consumer is running, so
 * a standalone consumer also recommits unchanged positions.
 */
static enum commit_scope
autocommit_scope(const struct bus_consumer *consumer)
{
    return consumer->membership ? COMMIT_MOVED : COMMIT_CURRENT;
}

void
autocommit_init(struct bus_consumer *consumer, const struct bus_config *config)
{
    consumer->autocommit.is_chosen = settings_is_given(config, "enable.auto.commit") ||
                                     settings_is_given(consumer->bus->config, "enable.auto.commit");
    consumer->autocommit.has_own_group =
        settings_is_given(config, "group.id") || settings_is_given(config, "enable.auto.commit");

    if (!consumer->settings.enable_auto_commit || !*consumer->settings.group_id)
        consumer->autocommit.mode = AUTOCOMMIT_OFF;
    else if (consumer->autocommit.has_own_group)
        consumer->autocommit.mode = AUTOCOMMIT_ON;
    else /* another reader on the connection must not move the offsets of its group */
        consumer->autocommit.mode = AUTOCOMMIT_AS_MEMBER;
}

void
autocommit_start(struct bus_consumer *consumer)
{
    consumer->autocommit.next_ms = clock_mono_ms() + consumer->settings.auto_commit_interval_ms;
}

int
autocommit_poll(struct bus_consumer *consumer, int64_t now_ms, int64_t *until_ns)
{
    if (!consumer_autocommits(consumer))
        return 0;

    if (now_ms >= consumer->autocommit.next_ms) {
        /* reader_detect_deletions() would query busd for such a reader. Return before `next_ms`
         * advances, so that the commit is still due in the bus_poll() that follows. */
        for (size_t i = 0; consumer->context.must_not_wait && i < consumer->count; i++)
            if (reader_may_be_deleted(consumer->readers[i]))
                return -BUS_ERR_WOULD_BLOCK;

        consumer->autocommit.next_ms = now_ms + consumer->settings.auto_commit_interval_ms;
        bool each_poll = consumer->settings.auto_commit_interval_ms == 0;
        reader_detect_deletions(
            consumer->readers, consumer->count, reader_deadline_ns(consumer->bus));

        /* If every poll commits, the last commit is often still in flight, and its offsets must not
         * be sent again. If this commit fails, the next one supersedes it. */
        enum commit_scope scope = each_poll ? COMMIT_UNSENT : autocommit_scope(consumer);
        commit_log_async_failure(consumer, commit_positions_async(consumer, scope, NULL, NULL));
    }

    if (consumer_commit_ns(consumer) < *until_ns)
        *until_ns = consumer_commit_ns(consumer);
    return 0;
}

int
autocommit_final(struct bus_consumer *consumer, struct partition_reader *const *readers,
    size_t count, int64_t deadline_ns)
{
    enum commit_scope scope = autocommit_scope(consumer);
    if (!consumer_autocommits(consumer))
        return 0;

    /* No later commit will supersede this one, so retry while the coordinator moves or the member's
     * epoch changes. */
    for (;;) {
        int rc = commit_positions(consumer, readers, count, scope, CONN_WAIT_RESTART, deadline_ns);
        bool may_retry = err_is_in(rc, ERRS_COORDINATOR) || rc == -BUS_ERR_REBALANCE_IN_PROGRESS;
        if (!may_retry || clock_mono_ns() >= deadline_ns) {
            commit_log_failure(consumer, rc);
            return rc;
        }

        /* At the deadline, the next attempt fails with TIMED_OUT. */
        backoff_sleep(settings_retry_ns(&consumer->settings), deadline_ns);
    }
}
