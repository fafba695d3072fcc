/* SPDX-License-Identifier: Apache-2.0
 * The table of last writers.
 */
#include "api/status/last_writers.h"

#include "api/request/request.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "partition/topic_stats.h"
#include "runtime/clock_source.h"

#include <stdlib.h>
#include <string.h>

struct last_writer *
last_writers_find(const struct api *api, const struct uuid *topic_id)
{
    struct last_writer *writer;
    HASH_FIND(hh, api->last_writers, topic_id, sizeof *topic_id, writer);
    return writer;
}

static void
remove_writer(struct api *api, struct last_writer *writer)
{
    HASH_DEL(api->last_writers, writer);
    free(writer);
}

/** Removes the writers of deleted topics, but only if that frees at least half of the table. */
static void
prune(struct api *api)
{
    const struct metadata_image *image = &api->deps.controller->image;
    if (HASH_COUNT(api->last_writers) < 2 * image->topic_count)
        return;

    for (struct last_writer *writer = api->last_writers, *next; writer; writer = next) {
        next = writer->hh.next;
        if (!image_find_topic_by_id(image, &writer->topic_id))
            remove_writer(api, writer);
    }
}

/** Copies `text` to `*at`, advances that, and returns the copy. */
static const char *
append_string(char **at, const char *text)
{
    const char *copy = *at;
    *at = mempcpy(*at, text, strlen(text) + 1);
    return copy;
}

int64_t
last_writers_count_records(const struct api *api, const struct topic_image *topic)
{
    /* Reading the state of an open log adds its new records to the count. A closed one has none. */
    struct partition_stats stats;
    for (int32_t i = 0; i < topic->partition_count; i++)
        if (log_cache_find(api->deps.cache, topic->id.b, i))
            (void)log_cache_stats(api->deps.cache, topic, i, &stats);
    return log_cache_appended(api->deps.cache, topic).records;
}

void
last_writers_set(struct api *api, const struct uuid *topic_id, const struct client_info *client,
    int64_t appended)
{
    struct last_writer *previous = last_writers_find(api, topic_id);
    if (previous)
        remove_writer(api, previous);
    prune(api);

    size_t bytes = strlen(client->user) + strlen(client->client_id) + strlen(client->address) + 3;
    struct last_writer *writer = calloc(1, sizeof *writer + bytes);
    if (!writer)
        return;

    char *at = writer->strings;
    writer->topic_id = *topic_id;
    writer->closed_ms = clock_source_mono_ms(api->deps.clock);
    writer->appended = appended;
    writer->client = *client;
    writer->client.user = append_string(&at, client->user);
    writer->client.client_id = append_string(&at, client->client_id);
    writer->client.address = append_string(&at, client->address);
    writer->client.command = writer->client.group = "";

    HASH_ADD(hh, api->last_writers, topic_id, sizeof *topic_id, writer);
    if (!hash_added(&writer->hh))
        free(writer);
}

void
last_writers_clear(struct api *api)
{
    while (api->last_writers)
        remove_writer(api, api->last_writers);
}
