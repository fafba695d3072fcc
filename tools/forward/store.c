/* SPDX-License-Identifier: Apache-2.0
 * The positions of a link; see store.h. A record's key is "TOPIC-PARTITION". Its value has the
 * position, the number of dead letters, the time of the last loss, and any transaction in doubt.
 * After a semicolon follow the link's identity, or 0 for an outdated position, and the other stored
 * members of struct partition.
 */
#include "forward/store.h"

#include "base/programs.h"
#include "forward/local.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { POSITION_BYTES = 200, VALUE_BYTES = 768, STANDBY_LOG_MS = 2000 };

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
    int64_t log_ms = clock_mono_ms() + STANDBY_LOG_MS;
    for (int wait_ms = 10; rc >= 0 && s->ownership == OWNER_NOT_YET && !link_is_stopping();) {
        if (ensure_topic(link) < 0) {
            trace(TRACE_ERROR, "cannot keep positions in topic %s: %s", link->name, err_text());
            log_ms = clock_mono_ms() + STANDBY_LOG_MS;
            wait_ms = 1000;
        } else if (clock_mono_ms() >= log_ms) {
            trace(TRACE_WARNING, "waiting for group %s: another forwarder runs this link",
                link->name);
            wait_ms = 1000;
        }
        rc = bus_poll(s->member, &(struct bus_record){0}, 1, wait_ms);
    }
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

/* Returns the text after the position, or NULL if it is invalid. */
static const char *
parse_position(const char *text, struct position *at)
{
    int length = 0;
    *at = (struct position){0};
    int count = sscanf(text,
        "%19" SCNd64 " %19" SCNd64 " %10" SCNd64 " %19" SCNd64 " %18" SCNd64 " %18" SCNd64
        " %39s %19" SCNd64 "%n",
        &at->offset, &at->last_offset, &at->mark, &at->newest_ms, &at->skipped, &at->looped,
        at->topic_id, &at->reset_offset, &length);
    return count == 8 && at->offset >= 0 ? text + length : NULL;
}

static bool
parse_value(const char *text, struct partition *p)
{
    int length = 0;
    int64_t last;
    /* Earlier versions stored only the offset and the timestamp of the last record. */
    if (sscanf(text, "%18" SCNd64 " %*[-0-9]%n", &last, &length) == 1 && !text[length]) {
        p->position =
            (struct position){last + 1, -1, -1, -1, .topic_id = "-", .reset_offset = last + 1};
        return last >= 0;
    }
    text = parse_position(text, &p->position);
    if (!text ||
        sscanf(text, "%18" SCNd64 " %18" SCNd64 " %18" SCNd64 " %9" SCNd32 "%n", &p->dead_letters,
            &p->loss_ms, &p->doubt.target_offset, &p->doubt.target_index, &length) != 4)
        return false;
    bool is_valid_index = p->doubt.target_index >= 0 && p->doubt.target_index <= p->index;
    return p->doubt.target_offset < 0 ||
           (is_valid_index && parse_position(text + length, &p->doubt.after));
}

/* Parses the text from the semicolon on, which earlier versions did not store. */
static bool
parse_history(struct link *link, const char *text, struct partition *p)
{
    uint32_t identity;
    unsigned incident, is_deleted, has_commit = 0, has_gaps = 0;
    if (!text)
        return true;
    int count = sscanf(text,
        "; %8" SCNx32 " %8" SCNx32 " %18" SCNd64 " %10" SCNd32 " %1u %1u %18" SCNd64 " %18" SCNd64
        " %19" SCNd64 " %19" SCNd64 " %10" SCNd64 " %1u %1u %19" SCNd64 " %8" SCNx32,
        &identity, &p->remote_hash, &p->position.records, &p->checked_epoch, &is_deleted, &incident,
        &p->incident_ms, &p->target_end, &p->backlog_end, &p->sample.offset, &p->sample.checksum,
        &has_commit, &has_gaps, &p->receipt, &p->topic_hash);
    if (count < 7 || incident >= INCIDENTS)
        return false;
    p->incident = (enum incident)incident;
    p->is_deleted = is_deleted;
    p->has_commit = has_commit;
    p->has_gaps = has_gaps;
    p->is_outdated = identity != link_identity(link);
    link->has_lost_positions = p->is_outdated && identity != 0; /* the last record decides */
    return true;
}

static void
load_record(struct link *link, const struct bus_record *record)
{
    char key[NAME_BYTES] = "", value[VALUE_BYTES] = "";
    if (record->key && record->key_size < sizeof key)
        memcpy(key, record->key, record->key_size);
    if (record->value && record->value_size < sizeof value)
        memcpy(value, record->value, record->value_size);
    char *dash = strrchr(key, '-');
    int32_t index = -1;
    if (dash && sscanf(dash + 1, "%9" SCNd32, &index) == 1)
        *dash = '\0';
    struct topic *t = index >= 0 ? topic_get(link, key) : NULL;
    /* Without transactions, a position that could not be saved is still the best one. */
    const struct partition *known = partition_find(link, key, index);
    if (known && known->is_dirty && !link->is_exactly_once)
        return;
    struct partition *p = t ? partition_get(link, t, index) : NULL;
    if (!p) {
        trace(TRACE_WARNING, "topic %s: ignoring a record whose key is not TOPIC-PARTITION",
            link->name);
        return;
    }
    if (!parse_value(value, p) || !parse_history(link, strchr(value, ';'), p)) {
        p->position = (struct position){.offset = -1, .topic_id = "-"};
        p->doubt.target_offset = -1;
    }
    p->read = p->position;
    p->is_dirty = p->is_new = false;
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
    /* Not the stable end: the result of the previous forwarder's last transaction counts. */
    if (rc == 0)
        rc = bus_offset_find(link->bus, topic, 0, BUS_OFFSET_END, &end, NULL);
    while (rc >= 0 && (rc = bus_position(reader, topic, 0, &position)) == 0 && position < end) {
        struct bus_record record;
        rc = bus_poll(reader, &record, 1, 50);
        if (rc > 0)
            load_record(link, &record);
        else if (rc == 0 && clock_mono_ms() > deadline_ms)
            rc = err_set(BUS_ERR_TIMED_OUT, "cannot read topic %s to its end", topic);
    }
    bus_consumer_close(&reader, -1);
    return rc;
}

/* busd may have been restored while this process ran. */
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
    int rc = identify_daemon(link);
    if (rc == 0)
        rc = link_open_producer(link, "", LOCAL_TIMEOUT_MS, &s->producer);
    if (rc == 0)
        rc = bus_producer_topic(s->producer, link->name, &s->topic);
    if (rc == 0)
        rc = read_topic(link);
    link->is_new = !link->partitions;
    link->has_lost_positions |= rc == 0 && link->is_new && link->had_positions;
    for (struct partition *p = link->partitions; p && rc == 0; p = p->next)
        if (p->position.offset < 0)
            hold_set(&p->read_hold, 0,
                "%s-%d waits: its position in topic %s is invalid: choose one with '" BUSCTL
                " group reset'",
                p->topic->name, p->index, link->name);
    return err_prefix(rc, "cannot load the positions");
}

/* ---- saving ---------------------------------------------------------------------------------- */

static const char *
format_position(const struct position *at, char *text)
{
    snprintf(text, POSITION_BYTES,
        "%" PRId64 " %" PRId64 " %" PRId64 " %" PRId64 " %" PRId64 " %" PRId64 " %s %" PRId64,
        at->offset, at->last_offset, at->mark, at->newest_ms, at->skipped, at->looped, at->topic_id,
        at->reset_offset);
    return text;
}

int
store_put(const struct link *link, struct bus_topic *topic, const struct partition *p,
    const struct position *position)
{
    char key[NAME_BYTES], value[VALUE_BYTES], certain[POSITION_BYTES], doubtful[POSITION_BYTES];
    snprintf(key, sizeof key, "%s-%d", p->topic->name, p->index);
    snprintf(value, sizeof value,
        "%s %" PRId64 " %" PRId64 " %" PRId64 " %d %s; %" PRIx32 " %" PRIx32 " %" PRId64
        " %d %d %d %" PRId64 " %" PRId64 " %" PRId64 " %" PRId64 " %" PRId64 " %d %d %" PRId64
        " %" PRIx32,
        format_position(position, certain), p->dead_letters, p->loss_ms, p->doubt.target_offset,
        p->doubt.target_index,
        p->doubt.target_offset < 0 ? "-" : format_position(&p->doubt.after, doubtful),
        p->is_outdated ? 0 : link_identity(link), p->remote_hash, position->records,
        p->checked_epoch, p->is_deleted, (int)p->incident, p->incident_ms, p->target_end,
        p->backlog_end, p->sample.offset, p->sample.checksum, p->has_commit, p->has_gaps,
        p->receipt, p->topic_hash);
    const struct bus_message message = {.has_partition = true,
        .key = key,
        .key_size = strlen(key),
        .value = value,
        .value_size = strlen(value)};
    return bus_send_async(topic, &message);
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
    int rc = p ? begin_save(link) : 0;
    return !p || rc < 0 ? rc : finish_save(link);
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
    if (write_letter(link, p, reason) < 0) {
        char cause[ERR_TEXT_BYTES_MAX];
        err_save(cause, sizeof cause);
        if (link->is_exactly_once &&
            (rc = bus_transaction_abort(link->store->producer, NULL, LOCAL_TIMEOUT_MS)) < 0)
            return rc;
        err_set(BUS_ERR_INVALID_RECORD, "%.150s; cannot write its dead letter: %s", reason, cause);
        return 0;
    }
    trace(TRACE_ERROR, "%s-%d: moved the record at offset %" PRId64 " to %s: %s", p->topic->name,
        p->index, p->first->after.last_offset, link->dead_letters, reason);
    partition_advance(p, 1);
    p->dead_letters++;
    p->loss_ms = clock_wall_ms();
    rc = finish_save(link);
    return rc < 0 ? rc : 1;
}
