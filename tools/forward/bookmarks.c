/* SPDX-License-Identifier: Apache-2.0
 * Finds out whether the positions of --to were restored; see bookmarks.h.
 */
#include "forward/bookmarks.h"

#include "base/backoff.h"
#include "forward/remote.h"
#include "forward/store.h"

#include <inttypes.h>
#include <stdlib.h>

/* On a slow link, the connection to the coordinator takes longer than one query. */
enum { QUERIES_MAX = 5 };

struct bookmarks {
    struct kafka consumer; /* closed after a failure, or it would keep asking for its coordinator */
    int64_t next_ms, backoff_ms;
    int failures; /* of its queries, in a row */
};

void
bookmarks_check_batch(struct link *link, const struct partition *p)
{
    const struct sent_batch *b = &p->batch;
    if (b->target_offset < 0 || b->target_offset == INT64_MAX)
        return;

    /* Several source partitions may share a target partition. The one with the target's index keeps
     * the end for all. The commit marker of our last transaction has taken one offset. */
    struct partition *target = partition_get(link, p->topic, b->target_index);
    int64_t start = b->target_offset + 1 - b->count, markers = link->is_exactly_once ? 1 : 0;
    bool is_gap = start - markers > target->target_end;
    uint32_t socket_changes = kafka_socket_changes();

    /* A batch before the end of its predecessor shows that the target has lost records. A gap is
     * normal if other producers write there, so it is logged only after a change of the
     * connections, which any restore involves. */
    if (start < target->target_end)
        partition_record_incident(target, INCIDENT_TARGET_LOST);
    else if (is_gap && socket_changes != target->socket_changes)
        trace(TRACE_INFO,
            "the target %s-%d has unknown records from offset %" PRId64
            ": they are from another producer, a failed attempt, or before a restore of this host",
            p->topic->target, b->target_index, target->target_end);

    target->target_end = b->target_offset + 1;
    target->socket_changes = socket_changes;
    target->has_gaps |= is_gap;
    target->is_dirty = true;
}

static bool
needs_bookmark(const struct partition *p)
{
    return p->has_gaps && !p->is_new && p->target_end != p->bookmark;
}

/*
 * Writes the name of the remote group that has the bookmarks. The group.id of the link's file will
 * not do, since --from or a whole fleet may use it. Nor may the name start like that of a link, or
 * a remote busd would warn of the group's lag.
 */
static const char *
format_group(const struct link *link, char *id)
{
    snprintf(id, NAME_BYTES, "%sbookmarks.%s.%s", link->prefix, link->name, link->local_id);
    return id;
}

static int
open_consumer(struct link *link)
{
    char id[NAME_BYTES];
    /* Closing the client waits for this timeout if a commit has no coordinator. */
    const char *const fixed[] = {
        "group.id", format_group(link, id), "session.timeout.ms", "1000", NULL};
    rd_kafka_conf_t *conf;
    int rc = kafka_configure(link, NULL, fixed, &conf);
    return rc < 0 ? rc : kafka_open(&link->bookmarks->consumer, link, RD_KAFKA_CONSUMER, conf);
}

/* Logs err_text(), closes the client, and delays the next exchange. */
static void
postpone(struct link *link)
{
    struct bookmarks *state = link->bookmarks;
    char id[NAME_BYTES];
    trace(TRACE_WARNING,
        "cannot read the remote group %s, so health would not report a restore: %s: check that the "
        "link has Read on it",
        format_group(link, id), err_text());

    kafka_close(&state->consumer);
    state->failures = 0;
    state->backoff_ms = backoff_next(
        state->backoff_ms, min_i64(remote_refresh_ms(link), RENEWAL_MS_MAX), RENEWAL_MS_MAX);
    state->next_ms = clock_mono_ms() + state->backoff_ms;
}

/* `list` has the commits of the partitions that need a bookmark. */
static int
replace_commits(struct link *link, rd_kafka_topic_partition_list_t *list)
{
    struct bookmarks *state = link->bookmarks;
    for (struct partition *p = link->partitions; p; p = p->next) {
        rd_kafka_topic_partition_t *e =
            rd_kafka_topic_partition_list_find(list, p->topic->target, p->index);
        if (!e)
            continue;

        /* Each bookmark is stored before it is committed. A later commit than our bookmark thus
         * means that the store has gone back in time. */
        if (!e->err && e->offset > p->bookmark)
            partition_record_incident(p, INCIDENT_POSITION_LOST);
        e->offset = p->bookmark = p->target_end;
        p->is_dirty = true;
    }

    state->backoff_ms = state->failures = 0;
    state->next_ms = clock_mono_ms() + remote_refresh_ms(link);

    /* In the other order, a crash between the two steps would look like a restore. */
    int rc = store_save(link);
    if (rc == 0)
        kafka_commit(state->consumer.client, list);
    return rc;
}

/* Reads the commits of the partitions that need a bookmark, and replaces them. */
static int
exchange_commits(struct link *link)
{
    struct bookmarks *state = link->bookmarks;
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    for (const struct partition *p = link->partitions; p; p = p->next)
        if (needs_bookmark(p))
            rd_kafka_topic_partition_list_add(list, p->topic->target, p->index);

    int rc = 0;
    if (kafka_read_commits(state->consumer.client, list, remote_query_ms(link)) == 0)
        rc = replace_commits(link, list);
    else if (++state->failures == QUERIES_MAX)
        postpone(link);

    rd_kafka_topic_partition_list_destroy(list);
    return rc;
}

static bool
is_exchange_due(const struct link *link)
{
    bool is_connected = *link->remote_id && !*link->outage;
    if (!is_connected)
        return false;
    if (!link_is_stopping() && clock_mono_ms() < link->bookmarks->next_ms)
        return false;

    for (const struct partition *p = link->partitions; p; p = p->next)
        if (needs_bookmark(p))
            return true;
    return false;
}

int
bookmarks_exchange(struct link *link)
{
    if (!link->bookmarks)
        link->bookmarks = link_alloc(1, sizeof *link->bookmarks);
    struct bookmarks *state = link->bookmarks;
    if (state->consumer.client)
        rd_kafka_poll(state->consumer.client, 0);

    if (!is_exchange_due(link))
        return 0;

    if (!state->consumer.client && open_consumer(link) < 0) {
        postpone(link);
        return 0;
    }

    /* The query blocks the loop, so records would wait while the client connects. Try again at the
     * next save instead, unless this is the last one. */
    char id[sizeof link->remote_id];
    if (!link_is_stopping() && !kafka_find_cluster(&state->consumer, id, sizeof id))
        return 0;

    return exchange_commits(link);
}

void
bookmarks_close(struct link *link)
{
    if (link->bookmarks)
        kafka_close(&link->bookmarks->consumer);
    free(link->bookmarks);
    link->bookmarks = NULL;
}
