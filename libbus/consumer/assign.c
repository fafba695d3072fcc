/* SPDX-License-Identifier: Apache-2.0
 * bus_assign(), and the partitions that are later added to a topic that was assigned as a whole.
 */
#include "consumer/assign.h"

#include "base/clock.h"
#include "base/err.h"
#include "client/local_broker.h"
#include "client/metadata.h"
#include "client/reserved.h"
#include "consumer/autocommit.h"
#include "consumer/consumer.h"
#include "consumer/consumer_eventfd.h"
#include "consumer/reader_array.h"
#include "process/fork.h"
#include "reader/context.h"
#include "reader/partition_reader.h"
#include "reader/reader_source.h"

#include <stdlib.h>
#include <string.h>

/** A topic that was assigned with BUS_PARTITION_ALL. */
struct whole_topic {
    struct whole_topic *next;
    struct uuid id;
    int32_t partitions; /* those below this number have a reader */
    char name[];
};

/** An assignment that is being built. */
struct new_assignment {
    struct partition_reader **readers;
    size_t count;
    struct whole_topic *whole_topics;
};

void
assignment_free(struct partition_reader **readers, size_t count, struct whole_topic *topics)
{
    for (size_t i = 0; i < count; i++)
        reader_free(&readers[i]);
    free(readers);
    for (struct whole_topic *next; topics; topics = next) {
        next = topics->next;
        free(topics);
    }
}

static int
too_many_partitions(void)
{
    return err_set(BUS_ERR_LIMIT_REACHED, "a consumer can have at most %d partitions",
        CONSUMER_PARTITIONS_MAX);
}

/* ---- bus_assign() ---------------------------------------------------------------------------- */

static bool
is_listed(const struct bus_assignment *sorted, size_t count, const char *topic, int32_t partition)
{
    const struct bus_assignment key = {.topic = topic, .partition = partition};
    return bsearch(&key, sorted, count, sizeof key, compare_assignments) != NULL;
}

static int
check_duplicates(const struct bus_assignment *sorted, size_t count)
{
    for (size_t i = 1; i < count; i++) {
        const struct bus_assignment *entry = &sorted[i];
        if (compare_assignments(entry - 1, entry) != 0)
            continue;
        if (entry->partition == BUS_PARTITION_ALL)
            return err_set(BUS_ERR_INVALID_ARGUMENT, "topic %s is assigned twice", entry->topic);
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "%s-%d is assigned twice", entry->topic, entry->partition);
    }
    return 0;
}

static int
check_assignments(const struct bus_assignment *assignments, size_t count)
{
    if (count > CONSUMER_PARTITIONS_MAX)
        return too_many_partitions();
    for (size_t i = 0; i < count; i++) {
        const struct bus_assignment *assignment = &assignments[i];
        int rc = CHECK_RESERVED(assignment);
        if (rc < 0)
            return rc;
        if (!assignment->topic)
            return err_set(BUS_ERR_INVALID_ARGUMENT, "assignment %zu has no topic", i);
        bool is_whole = assignment->partition == BUS_PARTITION_ALL;
        if ((assignment->partition < 0 && !is_whole) || assignment->offset < BUS_OFFSET_BEGINNING)
            return err_set(BUS_ERR_INVALID_ARGUMENT, "invalid assignment: %s-%d at offset %lld",
                assignment->topic, assignment->partition, (long long)assignment->offset);
    }
    return 0;
}

/* Opens a reader. Leaves NULL in `*reader` if that fails. */
static int
open_reader(const struct bus_consumer *consumer, const char *topic, int32_t partition,
    int64_t offset, int64_t deadline_ns, struct partition_reader **reader)
{
    bool strict = consumer->settings.auto_offset_reset == SETTING_RESET_NONE;
    *reader = reader_new(consumer->bus, topic, partition);
    if (!*reader)
        return -BUS_ERR_NO_MEMORY;
    int rc = reader_open(*reader, &consumer->context, offset, -1, strict, deadline_ns);
    if (rc < 0)
        reader_free(reader);
    return rc;
}

/* Makes room for one more reader in an array of `count`. */
static int
grow_readers(struct partition_reader ***readers, size_t count)
{
    if (count >= CONSUMER_PARTITIONS_MAX)
        return too_many_partitions();
    struct partition_reader **grown = realloc(*readers, (count + 1) * sizeof *grown);
    if (!grown)
        return err_no_memory();
    *readers = grown;
    return 0;
}

static int
add_partition(const struct bus_consumer *consumer, struct new_assignment *to,
    const struct bus_assignment *entry, int32_t partition)
{
    int64_t deadline_ns = consumer_deadline_ns(consumer); /* busd may have thousands to open */
    int rc = grow_readers(&to->readers, to->count);
    if (rc == 0)
        rc = open_reader(
            consumer, entry->topic, partition, entry->offset, deadline_ns, &to->readers[to->count]);
    if (rc == 0)
        to->count++;
    return rc;
}

/* Looks a topic up, and puts it first in the list of whole topics. */
static int
add_whole_topic(struct bus *bus, struct new_assignment *to, const char *name, int64_t deadline_ns)
{
    struct metadata_topic found;
    int rc = metadata_find(bus, name, false, deadline_ns, &found);
    if (rc < 0)
        return rc;
    struct whole_topic *topic = malloc(sizeof *topic + strlen(name) + 1);
    if (!topic)
        return err_no_memory();
    topic->next = to->whole_topics;
    topic->id = found.id;
    topic->partitions = found.partitions;
    memcpy(topic->name, name, strlen(name) + 1);
    to->whole_topics = topic;
    return 0;
}

static int
open_all(const struct bus_consumer *consumer, const struct bus_assignment *list, size_t count,
    struct new_assignment *to)
{
    struct bus_assignment *sorted = calloc(count + 1, sizeof *sorted);
    if (!sorted)
        return err_no_memory();
    for (size_t i = 0; i < count; i++)
        sorted[i] = list[i];
    qsort(sorted, count, sizeof *sorted, compare_assignments);
    int rc = check_duplicates(sorted, count);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        if (list[i].partition != BUS_PARTITION_ALL) {
            rc = add_partition(consumer, to, &list[i], list[i].partition);
            continue;
        }
        rc = add_whole_topic(consumer->bus, to, list[i].topic, consumer_deadline_ns(consumer));
        for (int32_t partition = 0; rc == 0 && partition < to->whole_topics->partitions;
             partition++)
            if (!is_listed(sorted, count, list[i].topic, partition))
                rc = add_partition(consumer, to, &list[i], partition);
    }
    free(sorted);
    return rc;
}

int
bus_assign(struct bus_consumer *consumer, const struct bus_assignment *assignments, size_t count)
{
    if (fork_is_inherited(consumer->fork_depth))
        return fork_error();
    int rc = check_assignments(assignments, count);
    if (rc == 0 && consumer->membership)
        rc = err_set(BUS_ERR_WRONG_STATE,
            "cannot assign partitions while subscribed to a group: call bus_unsubscribe() first");
    if (rc < 0)
        return rc;
    struct new_assignment opened = {0};
    rc = open_all(consumer, assignments, count, &opened);
    if (rc < 0) {
        assignment_free(opened.readers, opened.count, opened.whole_topics);
        return rc;
    }
    autocommit_final(consumer, consumer->readers, consumer->count, consumer_deadline_ns(consumer));
    autocommit_start(consumer);
    fd_watcher_lock(&consumer->watcher);
    struct new_assignment old = {consumer->readers, consumer->count, consumer->whole_topics.first};
    consumer_set_readers(consumer, opened.readers, opened.count);
    consumer->whole_topics.first = opened.whole_topics;
    consumer->whole_topics.version = (struct metadata_version){0};
    consumer->whole_topics.next_check_ns = clock_mono_ns() + METADATA_CHECK_MS * NS_PER_MS;
    consumer_unlock_changed(consumer);
    assignment_free(old.readers, old.count, old.whole_topics);
    return 0;
}

/* ---- new partitions -------------------------------------------------------------------------- */

/* Starts reading a new partition at its beginning, so that no record is missed. */
static int
assign_new_partition(struct bus_consumer *consumer, const char *topic, int32_t partition)
{
    struct partition_reader *reader;
    if (consumer_find_reader(consumer, topic, partition, &reader) == 0)
        return 0;
    int rc = open_reader(
        consumer, topic, partition, BUS_OFFSET_BEGINNING, reader_deadline_ns(), &reader);
    if (rc < 0)
        return err_prefix(rc, "%s-%d", topic, partition);
    fd_watcher_lock(&consumer->watcher);
    rc = grow_readers(&consumer->readers, consumer->count);
    if (rc == 0)
        consumer_insert_reader(consumer, reader);
    consumer_unlock_changed(consumer);
    if (rc < 0)
        reader_free(&reader);
    else
        client_log(
            consumer->bus, BUS_LOG_INFO, "%s-%d: reading this new partition", topic, partition);
    return rc;
}

static int
follow_topic(struct bus_consumer *consumer, struct whole_topic *topic)
{
    struct metadata_topic found;
    int rc = metadata_find(consumer->bus, topic->name, false, reader_deadline_ns(), &found);
    /* The readers of the topic report its deletion. */
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION ||
        (rc == 0 && !uuid_equal(&found.id, &topic->id)))
        return 0;
    while (rc == 0 && topic->partitions < found.partitions) {
        rc = assign_new_partition(consumer, topic->name, topic->partitions);
        if (rc == 0)
            topic->partitions++;
    }
    return rc;
}

bool
assignment_needs_check(const struct bus_consumer *consumer, int64_t now_ns)
{
    return consumer->whole_topics.first && now_ns >= consumer->whole_topics.next_check_ns &&
           conn_is_connected(consumer->bus->conn) &&
           !local_broker_has_version(consumer->bus, consumer->whole_topics.version);
}

static int
check_topics(struct bus_consumer *consumer)
{
    struct metadata_version version = local_broker_get_version(consumer->bus, reader_deadline_ns());
    int rc = 0;
    for (struct whole_topic *topic = consumer->whole_topics.first; topic && rc == 0;
         topic = topic->next)
        rc = follow_topic(consumer, topic);
    fd_watcher_lock(&consumer->watcher);
    if (rc == 0)
        consumer->whole_topics.version = version;
    consumer->whole_topics.next_check_ns = clock_mono_ns() + METADATA_CHECK_MS * NS_PER_MS;
    fd_watcher_unlock(&consumer->watcher);
    return rc < 0 && !reader_is_transient(rc) ? rc : 0;
}

int
assignment_poll(struct bus_consumer *consumer, int64_t *until_ns)
{
    if (!consumer->whole_topics.first)
        return 0;
    int64_t now_ns = clock_mono_ns(), next_ns = now_ns + METADATA_CHECK_MS * NS_PER_MS;
    if (next_ns < *until_ns)
        *until_ns = next_ns;
    return assignment_needs_check(consumer, now_ns) ? check_topics(consumer) : 0;
}
