/* SPDX-License-Identifier: Apache-2.0
 * Assigning and revoking partitions inside bus_poll(), with the bus_on_rebalance() callback.
 */
#include "consumer/rebalance.h"

#include "base/clock.h"
#include "base/err.h"
#include "consumer/autocommit.h"
#include "consumer/commit.h"
#include "consumer/commit_fetch.h"
#include "consumer/consumer.h"
#include "consumer/consumer_eventfd.h"
#include "consumer/membership.h"
#include "consumer/membership_patterns.h"
#include "consumer/reader_array.h"
#include "reader/context.h"
#include "reader/partition_reader.h"
#include "reader/reader_source.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A list of readers, with preallocated space for the callback's arguments. */
struct reader_list {
    struct partition_reader **items;
    struct bus_assignment *callback_args;
    size_t count;
};

struct assignment_change {
    struct reader_list kept, revoked, added;
    int32_t *epochs; /* of the commits of the partitions to add */
    int failure;     /* the first non-transient error; see `text` */
    char text[ERR_TEXT_BYTES_MAX];
    bool missing; /* some partition could not be opened */
};

static int
reader_list_init(struct reader_list *list, size_t max)
{
    list->count = 0;
    list->items = calloc(max + 1, sizeof *list->items);
    list->callback_args = calloc(max + 1, sizeof *list->callback_args);
    return list->items && list->callback_args ? 0 : err_no_memory();
}

static void
reader_list_fini(struct reader_list *list)
{
    free(list->items);
    free(list->callback_args);
}

static void
reader_list_add(struct reader_list *list, struct partition_reader *reader)
{
    list->items[list->count++] = reader;
}

static void
log_change(struct bus_consumer *consumer, enum bus_rebalance what, const struct reader_list *list)
{
    const char *group = consumer->settings.group_id;
    char names[200];
    size_t n = 0;
    for (size_t i = 0; i < list->count && n < sizeof names; i++)
        n += (size_t)snprintf(names + n, sizeof names - n, "%s%s-%d", i > 0 ? ", " : "",
            list->items[i]->topic, list->items[i]->partition);
    const char *more = n < sizeof names ? "" : "...";
    if (what == BUS_LOST)
        client_log(consumer->bus, BUS_LOG_WARNING,
            "group %s: lost %s%s, because the membership has ended; records after the last commit "
            "will be read again",
            group, names, more);
    else
        client_log(consumer->bus, BUS_LOG_INFO, "group %s: %s %s%s", group,
            what == BUS_ASSIGNED ? "assigned" : "revoked", names, more);
}

static void
run_callback(struct bus_consumer *consumer, enum bus_rebalance what, const struct reader_list *list)
{
    if (list->count == 0)
        return;
    log_change(consumer, what, list);
    if (what == BUS_LOST)
        counter_add(&consumer->counters.lost_partitions, list->count);
    if (!consumer->rebalanced)
        return;
    for (size_t i = 0; i < list->count; i++)
        list->callback_args[i] = (struct bus_assignment){.topic = list->items[i]->topic,
            .partition = list->items[i]->partition,
            .offset = list->items[i]->lacks_position ? -1 : list->items[i]->position};
    bool in_poll = membership_poll_suspend(consumer->membership);
    consumer->rebalanced(
        consumer->rebalanced_context, consumer, what, list->callback_args, list->count);
    if (in_poll)
        membership_poll_begin(consumer->membership);
}

/* Replaces the consumer's readers, taking ownership of the array, and frees the revoked ones. */
static void
install_readers(
    struct bus_consumer *consumer, struct reader_list *list, const struct reader_list *revoked)
{
    struct partition_reader **before = consumer->readers;
    fd_watcher_lock(&consumer->watcher);
    consumer_set_readers(consumer, list->items, list->count);
    consumer_unlock_changed(consumer);
    list->items = NULL;
    for (size_t i = 0; i < revoked->count; i++)
        reader_free(&revoked->items[i]);
    free(before);
}

/*
 * Commits, runs the callback and waits for asynchronous commits, which busd would reject once this
 * member has rejoined.
 */
static void
revoke_readers(struct membership *membership, const struct reader_list *list)
{
    if (list->count == 0)
        return;
    int64_t deadline_ns = consumer_deadline_ns(membership->consumer);
    autocommit_final(membership->consumer, list->items, list->count, deadline_ns);
    run_callback(membership->consumer, BUS_REVOKED, list);
    commit_queue_drain(membership->consumer, deadline_ns);
}

int
membership_revoke_all(struct membership *membership, enum bus_rebalance what)
{
    struct bus_consumer *consumer = membership->consumer;
    struct reader_list all, none;
    int rc = reader_list_init(&all, consumer->count);
    if (reader_list_init(&none, 0) < 0)
        rc = -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; rc == 0 && i < consumer->count; i++)
        reader_list_add(&all, consumer->readers[i]);
    if (rc == 0) {
        if (what == BUS_REVOKED)
            revoke_readers(membership, &all);
        else
            run_callback(consumer, what, &all);
        install_readers(consumer, &none, &all);
        membership_retry_at(membership, INT64_MAX);
        membership->applied_generation = -1;
        pthread_mutex_lock(&membership->lock);
        if (what == BUS_REVOKED) {
            member_on_revoked(&membership->member, clock_mono_ms());
        } else {
            member_on_lost(&membership->member);
            membership->assignment.count = membership->owned.count = 0;
            membership->assignment_generation = -1;
        }
        pthread_cond_signal(&membership->changed);
        pthread_mutex_unlock(&membership->lock);
    }
    reader_list_fini(&all);
    reader_list_fini(&none);
    return rc;
}

/* A reader whose topic was deleted does not count: the topic may have been recreated. */
static bool
has_reader(const struct bus_consumer *consumer, const struct assign_partition *entry)
{
    struct partition_reader *reader;
    return consumer_find_reader(consumer, entry->topic, entry->partition, &reader) == 0 &&
           !reader->deletion_reported;
}

/* Opens a partition at the group's committed offset. */
static int
open_reader(struct bus_consumer *consumer, const struct bus_assignment *entry, int32_t epoch,
    struct partition_reader **reader)
{
    int reset = consumer->settings.auto_offset_reset;
    int64_t offset = entry->offset >= 0                ? entry->offset
                     : reset == SETTING_RESET_EARLIEST ? BUS_OFFSET_BEGINNING
                                                       : BUS_OFFSET_END;
    *reader = reader_new(consumer->bus, entry->topic, entry->partition);
    if (!*reader)
        return -BUS_ERR_NO_MEMORY;
    int rc = reader_open(*reader, &consumer->context, offset, epoch, false, reader_deadline_ns());
    if (rc < 0) {
        reader_free(reader);
        return err_prefix(rc, "%s-%d", entry->topic, entry->partition);
    }
    (*reader)->committed = entry->offset;
    (*reader)->lacks_position = entry->offset < 0 && reset == SETTING_RESET_NONE;
    return 0;
}

static void
record_failure(struct assignment_change *change, int rc)
{
    change->missing = true;
    if (change->failure < 0 || reader_is_transient(rc))
        return;
    change->failure = rc;
    memcpy(change->text, err_text(), sizeof change->text);
}

/* Opens the newly assigned partitions, skipping those that fail. */
static void
open_added(struct membership *membership, struct assignment_change *change)
{
    struct bus_consumer *consumer = membership->consumer;
    const struct assign_list *assignment = &membership->assignment;
    struct bus_assignment *offsets = change->added.callback_args;
    size_t count = 0;
    for (size_t i = 0; i < assignment->count; i++)
        if (!has_reader(consumer, &assignment->items[i]))
            offsets[count++] = (struct bus_assignment){.topic = assignment->items[i].topic,
                .partition = assignment->items[i].partition,
                .offset = BUS_OFFSET_END};
    int rc = commit_fetch(consumer, offsets, change->epochs, count, reader_deadline_ns());
    if (rc < 0) {
        record_failure(change, rc);
        return;
    }
    for (size_t i = 0; i < count; i++) {
        struct partition_reader *reader;
        const char *topic = offsets[i].topic;
        if (offsets[i].offset == COMMIT_UNSTABLE) {
            change->missing = true;
            continue;
        }
        rc = open_reader(consumer, &offsets[i], change->epochs[i], &reader);
        if (rc == 0)
            reader_list_add(&change->added, reader);
        else if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION &&
                 membership_is_pattern_match(membership, topic))
            change->missing = true; /* just deleted, which is no error */
        else
            record_failure(change, rc);
    }
}

static int
change_init(struct assignment_change *change, const struct membership *membership)
{
    size_t have = membership->consumer->count, get = membership->assignment.count;
    *change = (struct assignment_change){.epochs = calloc(get + 1, sizeof *change->epochs)};
    int rc = change->epochs ? reader_list_init(&change->kept, have + get) : err_no_memory();
    if (rc == 0)
        rc = reader_list_init(&change->revoked, have);
    return rc < 0 ? rc : reader_list_init(&change->added, get);
}

/* Marks the readers that are still assigned, unless their partition was opened again. */
static void
mark_kept(const struct membership *membership, const struct reader_list *added)
{
    const struct bus_consumer *consumer = membership->consumer;
    const struct assign_list *assignment = &membership->assignment;
    struct partition_reader *reader;
    for (size_t i = 0; i < consumer->count; i++)
        consumer->readers[i]->is_kept = false;
    for (size_t i = 0; i < assignment->count; i++) {
        const struct assign_partition *entry = &assignment->items[i];
        if (consumer_find_reader(consumer, entry->topic, entry->partition, &reader) == 0)
            reader->is_kept = true;
    }
    for (size_t i = 0; i < added->count; i++) {
        const struct partition_reader *opened = added->items[i];
        if (consumer_find_reader(consumer, opened->topic, opened->partition, &reader) == 0)
            reader->is_kept = false;
    }
}

static void
apply_change(struct membership *membership, struct assignment_change *change)
{
    struct bus_consumer *consumer = membership->consumer;
    mark_kept(membership, &change->added);
    for (size_t i = 0; i < consumer->count; i++) {
        struct partition_reader *reader = consumer->readers[i];
        reader_list_add(reader->is_kept ? &change->kept : &change->revoked, reader);
    }
    if (change->revoked.count == 0 && change->added.count == 0)
        return;
    revoke_readers(membership, &change->revoked);
    for (size_t i = 0; i < change->added.count; i++)
        reader_list_add(&change->kept, change->added.items[i]);
    install_readers(consumer, &change->kept, &change->revoked);
    run_callback(consumer, BUS_ASSIGNED, &change->added);
}

/*
 * Records the partitions that are actually open. Claiming others would make the leader wait for
 * this member to revoke them.
 */
static int
record_owned(struct membership *membership)
{
    const struct assign_list *assignment = &membership->assignment;
    struct assign_partition *items = membership->owned.items;
    size_t count = 0;
    if (!items) /* allocated once per assignment */
        items = arena_array(&membership->assignment_arena, assignment->count, sizeof *items);
    if (!items)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < assignment->count; i++)
        if (has_reader(membership->consumer, &assignment->items[i]))
            items[count++] = assignment->items[i];
    membership->owned = (struct assign_list){.items = items, .count = count};
    return 0;
}

/* The membership thread does not touch the assignment while MEMBER_ACTION_ASSIGN is pending. */
int
membership_apply_assignment(struct membership *membership, bool *revoked, bool *missing)
{
    struct assignment_change change;
    *revoked = false;
    *missing = true;
    int rc = change_init(&change, membership);
    if (rc == 0) {
        open_added(membership, &change);
        membership->applied_generation = membership->assignment_generation;
        apply_change(membership, &change);
        if (change.missing && membership->consumer->count == 0)
            membership->applied_generation = -1;
        rc = record_owned(membership);
        *revoked = change.revoked.count > 0;
        *missing = change.missing;
        if (change.failure < 0)
            rc = err_set((enum bus_err) - change.failure, "%s", change.text);
    }
    reader_list_fini(&change.kept);
    reader_list_fini(&change.revoked);
    reader_list_fini(&change.added);
    free(change.epochs);
    return rc;
}
