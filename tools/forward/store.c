/* SPDX-License-Identifier: Apache-2.0
 * The positions of a link; see store.h. A record's key is "TOPIC-PARTITION", and its value is a
 * StoredLink of kafka.messages. See docs/design/forwarding.md.
 *
 * The ownership goes from NOT_YET to NOW when the group assigns the topic to this process, and to
 * NO_LONGER at any later change. It never returns: another forwarder may have advanced the
 * positions meanwhile, so the store must be opened and loaded again.
 *
 * If the link is exactly once, each save is a transaction. The next owner's producer has the same
 * transactional id, and so fences a forwarder that has not noticed its replacement.
 */
#include "forward/store.h"

#include "base/programs.h"
#include "forward/local.h"
#include "protocol/messages.h"
#include "protocol/stored.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { VALUE_BYTES_MAX = 1 << 16, ARENA_BYTES_MAX = 16 << 20, STANDBY_LOG_MS = 2000 };

struct store {
    struct bus_consumer *member;
    enum { OWNER_NOT_YET, OWNER_NOW, OWNER_NO_LONGER } ownership;
    struct bus_producer *producer;
    struct bus_topic *topic;
};

/* ---- ownership ------------------------------------------------------------------------------- */

static void
on_rebalance(void *context, struct bus_consumer *consumer, enum bus_rebalance event,
    const struct bus_assignment *list, size_t count)
{
    (void)consumer;
    struct store *s = context;
    for (size_t i = 0; i < count; i++)
        if (list[i].partition == 0)
            s->ownership = event == BUS_ASSIGNED && s->ownership == OWNER_NOT_YET ? OWNER_NOW
                                                                                  : OWNER_NO_LONGER;
}

static int
ensure_topic(const struct link *link)
{
    static const struct bus_setting settings[] = {{"cleanup.policy", "compact"},
        {"segment.bytes", "1048576"}, {"storage.type", "disk"}, {"flush.on.ack", "true"}};
    const struct bus_topic_options options = {
        .partitions = 1, .settings = settings, .setting_count = sizeof settings / sizeof *settings};

    struct bus_topics *topics = NULL;
    int rc = bus_topics_fetch(link->bus, link->name, &topics);
    bus_topics_free(&topics);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = bus_topic_create(link->bus, link->name, &options);

    if (rc == -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        err_set(BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "not authorized: run \"" BUSCTL
            " acl add USER -t 'shmbus-forward.*' -o create,write,read,describe-configs "
            "--exclusive\" for this program's user");
    return rc >= 0 || rc == -BUS_ERR_TOPIC_ALREADY_EXISTS ? 0 : rc;
}

int
store_open(struct link *link)
{
    struct store *s = link->store = link_alloc(1, sizeof *s);
    const char *const settings[] = {"group.id", link->name, "enable.auto.commit", "false",
        "max.poll.interval.ms", "900000", NULL};
    int rc = link_open_consumer(link, settings, &s->member);
    if (rc < 0)
        return rc;
    bus_consumer_on_rebalance(s->member, on_rebalance, s);

    /* Subscribing to a missing topic logs a warning, so try to create it first. But even without
     * its topic, a member lets the health checks know of the link. The loop reports a failure. */
    (void)ensure_topic(link);
    rc = bus_subscribe(s->member, (const char *[]){link->name}, 1);

    /* Wait for the assignment. It normally comes at once; a standby waits here indefinitely. */
    int64_t log_ms = clock_mono_ms() + STANDBY_LOG_MS;
    for (int wait_ms = 10; rc >= 0 && s->ownership == OWNER_NOT_YET && !link_is_stopping();) {
        if (ensure_topic(link) < 0) {
            trace(TRACE_ERROR, "cannot keep positions in topic %s: %s", link->name, err_text());
            log_ms = clock_mono_ms() + STANDBY_LOG_MS;
            wait_ms = 1000;
        } else if (clock_mono_ms() >= log_ms) {
            trace(TRACE_WARNING,
                "waiting for group %s: another forwarder runs this link, or has ended while busd "
                "was down",
                link->name);
            wait_ms = 1000;
        }
        rc = bus_poll(s->member, &(struct bus_record){0}, 1, wait_ms);
    }

    /* The member serves only as a lock. read_topic() has a consumer of its own. */
    return rc < 0 || link_is_stopping() ? rc : bus_pause(s->member, link->name, 0);
}

void
store_close(struct link *link)
{
    if (link->store->producer)
        bus_producer_close(&link->store->producer, 0);
    bus_consumer_close(&link->store->member, -1);
    free(link->store);
    link->store = NULL;
}

bool
store_is_owner(struct link *link)
{
    if (bus_poll(link->store->member, &(struct bus_record){0}, 1, 0) < 0)
        trace(TRACE_WARNING, "group %s: %s", link->name, err_text());
    return link->store->ownership == OWNER_NOW;
}

/* ---- loading --------------------------------------------------------------------------------- */

/* Any user with the right to write to the topic can store a value, and sums must not overflow. */
static bool
are_in_range(const int64_t *numbers, size_t count)
{
    const int64_t limit = INT64_C(1000000000000000000);
    for (size_t i = 0; i < count; i++)
        if (numbers[i] <= -limit || numbers[i] >= limit)
            return false;
    return true;
}

/* Returns false if the position is invalid. */
static bool
load_position(const struct stored_link_position *from, struct position *to)
{
    *to = (struct position){
        .offset = from->offset,
        .last_offset = from->last_offset,
        .mark = from->mark,
        .newest_ms = from->newest_ms,
        .skipped = from->skipped,
        .looped = from->looped,
        .reset_offset = from->reset_offset,
        .records = from->records,
    };
    int length = snprintf(to->topic_id, sizeof to->topic_id, "%s", from->topic_id);

    const int64_t counts[] = {to->skipped, to->looped, to->records};
    return to->offset >= 0 && (size_t)length < sizeof to->topic_id &&
           are_in_range(counts, sizeof counts / sizeof *counts);
}

static bool
is_valid_value(const struct stored_link *value, int32_t index)
{
    const int64_t numbers[] = {value->dead_letters, value->loss_ms, value->doubt_target_offset,
        value->incident_ms, value->target_end};
    if (!are_in_range(numbers, sizeof numbers / sizeof *numbers) || value->incident < 0 ||
        value->incident >= INCIDENTS)
        return false;

    /* A transaction in doubt adds the position that follows it. Its target partition is the
     * source's index modulo some count, and so is never larger than that index. */
    if (value->doubt_target_offset < 0)
        return value->positions_count == 1;
    return value->positions_count == 2 && value->doubt_target_index >= 0 &&
           value->doubt_target_index <= index;
}

/* Returns false if the value is invalid. */
static bool
load_value(struct link *link, const struct stored_link *value, struct partition *p)
{
    if (!is_valid_value(value, p->index) || !load_position(&value->positions[0], &p->position))
        return false;
    if (value->positions_count == 2 && !load_position(&value->positions[1], &p->doubt.after))
        return false;

    /* What the target has. */
    p->doubt.target_offset = value->doubt_target_offset;
    p->doubt.target_index = value->doubt_target_index;
    p->target_end = value->target_end;
    p->has_gaps = value->has_gaps;
    p->bookmark = value->bookmark;

    /* What shows that a cluster or a log was replaced, and whether records were unread then. */
    p->remote_hash = (uint32_t)value->remote_hash;
    p->topic_hash = (uint32_t)value->topic_hash;
    p->checked_epoch = value->checked_epoch;
    p->sample.offset = value->sample_offset;
    p->sample.checksum = value->sample_checksum;
    p->has_commit = value->has_commit;
    p->backlog_end = value->backlog_end;

    /* What has been reported. */
    p->is_deleted = value->is_deleted;
    p->dead_letters = value->dead_letters;
    p->loss_ms = value->loss_ms;
    p->incident = (enum incident)value->incident;
    p->incident_ms = value->incident_ms;

    /* Another identity means that the position was restored into a new cluster, or copied from
     * another link. Partitions without a position may then have lost theirs. 0 marks a position
     * that this link has already found to be outdated, which says nothing about the others. */
    uint32_t identity = (uint32_t)value->link_identity;
    p->is_outdated = identity != link_identity(link);
    link->has_lost_positions = p->is_outdated && identity != 0; /* the last record decides */
    return true;
}

/* Applies a record to the partition that its key names. `value` is NULL if it is corrupt. */
static void
load_partition(struct link *link, const struct bus_record *record, const struct stored_link *value)
{
    char key[NAME_BYTES] = "";
    if (record->key && record->key_size < sizeof key)
        memcpy(key, record->key, record->key_size);

    /* The name of a topic may have dashes too, so the index follows the last one. */
    char *dash = strrchr(key, '-');
    int32_t index = -1;
    if (dash && sscanf(dash + 1, "%9" SCNd32, &index) == 1)
        *dash = '\0';
    struct topic *t = index >= 0 ? topic_get(link, key) : NULL;

    /* Without transactions, the last session may have forwarded more than it could save. The
     * position in memory is then the better one, since the stored one would repeat those records.
     * With transactions, the stored state alone says what was committed or is in doubt. */
    const struct partition *known = partition_find(link, key, index);
    if (known && known->is_dirty && !link->is_exactly_once)
        return;

    struct partition *p = t ? partition_get(link, t, index) : NULL;
    if (!p) {
        trace(TRACE_WARNING, "topic %s: ignoring a record whose key is not TOPIC-PARTITION",
            link->name);
        return;
    }

    /* Guessing a position could lose or repeat records, so an invalid one waits for a reset. The
     * offset -1 keeps the partition from being read, and no transaction counts as in doubt. */
    if (!value || !load_value(link, value, p)) {
        p->position = (struct position){.offset = -1, .topic_id = "-"};
        p->doubt.target_offset = -1;
    }
    p->read = p->position;
    p->is_dirty = p->is_new = false;
}

static int
load_record(struct link *link, const struct bus_record *record)
{
    struct bytes encoded = {0};
    if (record->value && record->value_size <= VALUE_BYTES_MAX)
        encoded = (struct bytes){record->value, (int32_t)record->value_size};

    struct stored_link value;
    struct arena arena;
    arena_init(&arena, ARENA_BYTES_MAX);
    int rc = stored_decode(&stored_link_schema, encoded, &value, &arena);
    if (rc == 0 || rc == -BUS_ERR_CORRUPT_MESSAGE) {
        load_partition(link, record, rc == 0 ? &value : NULL);
        rc = 0;
    }
    arena_fini(&arena);

    /* No retry can read what a newer forwarder has stored. This error ends the program. */
    if (rc == -BUS_ERR_DATA_VERSION)
        return err_prefix(-BUS_ERR_INVALID_ARGUMENT, "topic %s", link->name);
    return rc;
}

static int
read_topic(struct link *link)
{
    const char *topic = link->name;
    const struct bus_assignment all = {.topic = topic, .offset = BUS_OFFSET_BEGINNING};
    struct bus_consumer *reader = NULL;
    int64_t position, end = 0, deadline_ms = clock_mono_ms() + LOCAL_TIMEOUT_MS;
    int rc = link_open_consumer(link,
        (const char *[]){"isolation.level", "read_committed", "check.crcs", "true", NULL}, &reader);
    if (rc == 0)
        rc = bus_assign(reader, &all, 1);

    /* Read to the end of the log, not just to its last stable offset. The previous forwarder's last
     * transaction may still be open, and its positions count if it commits. */
    if (rc == 0)
        rc = bus_offset_find(link->bus, topic, 0, BUS_OFFSET_END, &end, NULL);

    while (rc >= 0 && (rc = bus_position(reader, topic, 0, &position)) == 0 && position < end) {
        struct bus_record record;
        rc = bus_poll(reader, &record, 1, 50);
        if (rc > 0)
            rc = load_record(link, &record);
        else if (rc == 0 && clock_mono_ms() > deadline_ms)
            rc = err_set(BUS_ERR_TIMED_OUT, "cannot read topic %s to its end", topic);
    }

    bus_consumer_close(&reader, -1);
    return rc;
}

/* Updates the local cluster's id, since busd may have been restored while this process ran. */
static int
identify_daemon(struct link *link)
{
    struct bus_status status;
    int rc = bus_status_fetch(link->bus, &status);
    if (rc < 0)
        return rc;
    snprintf(link->local_id, sizeof link->local_id, "%s", status.cluster_id);
    return 0;
}

int
store_load(struct link *link)
{
    struct store *s = link->store;
    if (s->producer)
        bus_producer_close(&s->producer, 0);

    /* Fence the earlier writers before reading, so that none can store a position afterwards. */
    int rc = identify_daemon(link);
    if (rc == 0)
        rc = link_open_producer(link, "", LOCAL_TIMEOUT_MS, &s->producer);
    if (rc == 0)
        rc = bus_producer_topic(s->producer, link->name, &s->topic);
    if (rc == 0)
        rc = read_topic(link);

    /* Without any position, the link is new. If this process has had some, they were deleted. */
    link->is_new = !link->partitions;
    link->has_lost_positions |= rc == 0 && link->is_new && link->had_positions;

    for (struct partition *p = link->partitions; p && rc == 0; p = p->next)
        if (p->position.offset < 0)
            failure_record(&p->read_failure, 0,
                "%s-%d waits: its position in topic %s is invalid: choose one with '" BUSCTL
                " group reset'",
                p->topic->name, p->index, link->name);
    return err_prefix(rc, "cannot load the positions");
}

/* ---- saving ---------------------------------------------------------------------------------- */

static struct stored_link_position
to_stored(const struct position *from)
{
    return (struct stored_link_position){
        .offset = from->offset,
        .last_offset = from->last_offset,
        .mark = from->mark,
        .newest_ms = from->newest_ms,
        .skipped = from->skipped,
        .looped = from->looped,
        .reset_offset = from->reset_offset,
        .records = from->records,
        .topic_id = from->topic_id,
    };
}

static int
encode_value(const struct link *link, const struct partition *p, const struct position *position,
    struct buf *out)
{
    struct stored_link_position positions[] = {to_stored(position), to_stored(&p->doubt.after)};

    const struct stored_link value = {
        .link_identity = p->is_outdated ? 0 : (int32_t)link_identity(link),
        .positions = positions,
        .positions_count = p->doubt.target_offset < 0 ? 1 : 2,

        .doubt_target_offset = p->doubt.target_offset,
        .doubt_target_index = p->doubt.target_index,
        .target_end = p->target_end,
        .has_gaps = p->has_gaps,
        .bookmark = p->bookmark,

        .remote_hash = (int32_t)p->remote_hash,
        .topic_hash = (int32_t)p->topic_hash,
        .checked_epoch = p->checked_epoch,
        .sample_offset = p->sample.offset,
        .sample_checksum = p->sample.checksum,
        .has_commit = p->has_commit,
        .backlog_end = p->backlog_end,

        .is_deleted = p->is_deleted,
        .dead_letters = p->dead_letters,
        .loss_ms = p->loss_ms,
        .incident = (int8_t)p->incident,
        .incident_ms = p->incident_ms,
    };
    return stored_encode(&stored_link_schema, 0, &value, out);
}

int
store_put(const struct link *link, struct bus_topic *topic, const struct partition *p,
    const struct position *position)
{
    char key[NAME_BYTES];
    snprintf(key, sizeof key, "%s-%d", p->topic->name, p->index);
    struct buf value = {0};
    int rc = encode_value(link, p, position, &value);

    const struct bus_message message = {.has_partition = true,
        .key = key,
        .key_size = strlen(key),
        .value = value.data,
        .value_size = value.length};
    if (rc == 0)
        rc = bus_send_async(topic, &message);
    buf_fini(&value);
    return rc;
}

static int
begin_save(const struct link *link)
{
    return link->is_exactly_once ? bus_transaction_begin(link->store->producer) : 0;
}

/* A new partition has no position until the source has said where its log starts. */
static bool
needs_saving(const struct partition *p)
{
    return p->is_dirty && !p->is_new;
}

/* Writes the partitions that have changed, and commits or flushes. Follows begin_save(). */
static int
finish_save(struct link *link)
{
    struct store *s = link->store;
    int rc = 0;
    for (const struct partition *p = link->partitions; p && rc == 0; p = p->next)
        rc = needs_saving(p) ? store_put(link, s->topic, p, &p->position) : 0;
    if (rc == 0)
        rc = link->is_exactly_once ? bus_transaction_commit(s->producer, NULL, LOCAL_TIMEOUT_MS)
                                   : bus_flush(s->producer, LOCAL_TIMEOUT_MS);

    /* A new partition was not written, and so stays dirty. */
    for (struct partition *p = link->partitions; p && rc == 0; p = p->next)
        p->is_dirty = p->is_new;
    return err_prefix(rc, "cannot store the positions");
}

int
store_save(struct link *link)
{
    const struct partition *p = link->partitions;
    while (p && !needs_saving(p))
        p = p->next;

    if (!p)
        return 0;

    int rc = begin_save(link);
    return rc < 0 ? rc : finish_save(link);
}

static int
write_letter(const struct link *link, const struct partition *p, const char *reason)
{
    char index[24], offset[24], timestamp[24];
    snprintf(index, sizeof index, "%d", p->index);
    snprintf(offset, sizeof offset, "%" PRId64, p->first->after.last_offset);
    snprintf(timestamp, sizeof timestamp, "%" PRId64, p->first->timestamp_ms);
    const char *const headers[] = {"__dlq.errors.topic", p->topic->name, "__dlq.errors.partition",
        index, "__dlq.errors.offset", offset, "__dlq.errors.timestamp", timestamp,
        "__dlq.errors.group", link->name, "__dlq.errors.message", reason, NULL};

    struct bus_topic *topic;
    int rc = bus_producer_topic(link->store->producer, link->dead_letters, &topic);
    if (rc < 0)
        return rc;
    rc = local_send(topic, (struct bus_message){0}, p->first, headers);
    bus_topic_close(&topic);
    return rc < 0 ? rc : bus_flush(link->store->producer, LOCAL_TIMEOUT_MS);
}

int
store_dead_letter(struct link *link, struct partition *p, const char *reason)
{
    int rc = begin_save(link);
    if (rc < 0)
        return rc;

    /* If the letter cannot be written, the record stays in its queue, and the error gives both
     * causes. The abort keeps the producer usable for the positions. */
    if (write_letter(link, p, reason) < 0) {
        char cause[ERR_TEXT_BYTES_MAX];
        err_save(cause, sizeof cause);
        if (link->is_exactly_once &&
            (rc = bus_transaction_abort(link->store->producer, NULL, LOCAL_TIMEOUT_MS)) < 0)
            return rc;
        err_set(BUS_ERR_INVALID_RECORD, "%.150s; cannot write its dead letter: %s", reason, cause);
        return 0;
    }

    /* If the link is exactly once, the letter and the position past its record commit together. */
    trace(TRACE_ERROR, "%s-%d: moved the record at offset %" PRId64 " to %s: %s", p->topic->name,
        p->index, p->first->after.last_offset, link->dead_letters, reason);
    partition_advance(p, 1);
    p->dead_letters++;
    p->loss_ms = clock_wall_ms();
    rc = finish_save(link);
    return rc < 0 ? rc : 1;
}
