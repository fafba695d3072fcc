/* SPDX-License-Identifier: Apache-2.0
 * Turns MCAP messages into records. In our own files, the extras describe the topics and the
 * records, and the messages supply only the values. In other files, each channel is a topic.
 */
#include "busctl/recording/file_source.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "busctl/cli/interrupt.h"
#include "busctl/mcap/reader.h"
#include "busctl/recording/extras.h"

#include <stdlib.h>

struct channel {
    UT_hash_handle hh; /* by the topic's definition */
    struct source_topic *topic;
};

struct file_source {
    struct source base;
    const struct selection *selection;
    struct mcap_reader *reader;
    const struct mcap_status *status;
    size_t definition_bytes;
    bool logged_merge_limit;

    struct extras_reader extras; /* the reader keeps the bytes until it returns the next extras */

    struct channel *channels; /* owned; channels that differ only in their id share an entry */
    struct source_topic *topics_by_channel[MCAP_IDS];
};

static int
fail_extras(void)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, "an attachment with keys and headers is corrupt");
}

/* Adds the topic `index`, or changes its definition. */
static int
set_topic(struct file_source *source, size_t index, struct slice name, struct slice definition)
{
    const struct consume_topics *selected = &source->selection->topics;
    source->definition_bytes += name.size + definition.size;
    if (index >= MCAP_IDS || source->definition_bytes > MCAP_DEFINITION_BYTES_MAX)
        return err_set(BUS_ERR_LIMIT_REACHED,
            "the file has more than %d topics, or more than %d MiB of schemas for them", MCAP_IDS,
            MCAP_DEFINITION_BYTES_MAX >> 20);

    if (index == source->base.topic_count && !source_add_topic(&source->base, name))
        return err_no_memory();
    struct source_topic *topic = source->base.topics[index];
    topic->is_selected = !selected->arguments[0] || consume_topics_selects(selected, topic->name);
    return source_define_topic(topic, definition);
}

/* ---- other programs' files ---- */

static int
add_channel(struct file_source *source, uint16_t id, struct slice name, struct slice definition)
{
    struct channel *entry;
    HASH_FIND(hh, source->channels, definition.data, definition.size, entry);
    if (entry) {
        source->topics_by_channel[id] = entry->topic;
        return 0;
    }

    size_t index = source->base.topic_count;
    int rc = set_topic(source, index, name, definition);
    if (rc < 0)
        return rc;

    entry = malloc(sizeof *entry);
    if (!entry)
        return err_no_memory();
    source->topics_by_channel[id] = entry->topic = source->base.topics[index];
    entry->topic->partitions = 1;
    HASH_ADD_KEYPTR(hh, source->channels, entry->topic->definition.data, definition.size, entry);
    if (hash_added(&entry->hh))
        return 0;
    free(entry);
    return err_no_memory();
}

/* Gives a channel its topic, if the reader knows the channel. */
static int
map_channel(struct file_source *source, uint16_t id)
{
    struct mcap_channel channel;
    struct buf definition = {0};
    if (source->topics_by_channel[id] || !mcap_reader_channel(source->reader, id, &channel))
        return 0;

    mcap_channel_encode(&channel, &definition);
    int rc = buf_failed(&definition)
                 ? err_no_memory()
                 : add_channel(source, id, channel.name, slice_of_buf(&definition));
    buf_fini(&definition);
    return rc;
}

static int
read_foreign(struct file_source *source, struct source_record *record)
{
    struct mcap_item message;
    int rc = mcap_reader_next(source->reader, &message);
    if (rc != MCAP_GOT_MESSAGE)
        return rc < 0 ? rc : SOURCE_END;

    if (source->status->exceeded_merge_limit && !source->logged_merge_limit) {
        source->logged_merge_limit = true;
        source_note(&source->base,
            "more than %d MiB of chunks overlap in time, so some messages are replayed late: sort "
            "the file first",
            MCAP_MERGE_BYTES_MAX >> 20);
    }

    rc = map_channel(source, message.channel);
    int64_t time_ms = (int64_t)(message.time_ns / NS_PER_MS);
    *record = (struct source_record){.topic = source->topics_by_channel[message.channel],
        .offset = -1,
        .timestamp_ms = time_ms,
        .due_ms = time_ms,
        .value = message.data};
    if (rc == 0 && !record->topic)
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE,
            "the file is corrupt: channel %d or its schema is not defined", message.channel);
    return rc < 0 ? rc : SOURCE_RECORD;
}

/* ---- our own files ---- */

static int
declare_topic(struct file_source *source, const struct extras_entry *entry)
{
    /* A new topic must have the next index. */
    if (entry->topic_index > source->base.topic_count)
        return fail_extras();
    int rc = set_topic(source, (size_t)entry->topic_index, entry->name, entry->definition);
    if (rc < 0)
        return rc;
    struct source_topic *topic = source->base.topics[entry->topic_index];
    topic->partitions = topic->needed_partitions = entry->partitions;
    topic->version++;
    return 0;
}

/* Reads the entry of the next record, and declares the topics before it. */
static int
read_entry(struct file_source *source, struct extras_entry *entry)
{
    for (;;) {
        /* Each entry of a message has consumed that message. So when the extras are used up, a
         * further message in their chunk means that the two do not match. */
        while (source->extras.cursor.unread.size == 0) {
            struct mcap_item item;
            int rc = mcap_reader_next(source->reader, &item);
            if (rc == MCAP_GOT_MESSAGE)
                return fail_extras();
            if (rc != MCAP_GOT_EXTRAS)
                return rc < 0 ? rc : SOURCE_END;
            source->extras = (struct extras_reader){.cursor.unread = item.data};
        }

        if (!extras_get(&source->extras, entry))
            return fail_extras();
        if (entry->kind != EXTRAS_TOPIC)
            return SOURCE_RECORD;
        int rc = declare_topic(source, entry);
        if (rc < 0)
            return rc;
    }
}

static int
read_own(struct file_source *source, struct source_record *record)
{
    struct extras_entry entry = {0};
    int rc = read_entry(source, &entry);
    if (rc != SOURCE_RECORD)
        return rc;

    if (entry.topic_index >= source->base.topic_count)
        return fail_extras();
    *record = entry.record;
    record->topic = source->base.topics[entry.topic_index];
    if (record->partition >= record->topic->partitions)
        return fail_extras();

    if (entry.kind == EXTRAS_MESSAGE) {
        struct mcap_item message;
        rc = mcap_reader_next(source->reader, &message);
        if (rc != MCAP_GOT_MESSAGE)
            return rc < 0 ? rc : fail_extras();
        record->value = message.data;
    }
    return SOURCE_RECORD;
}

/* ---- the source ---- */

int
file_source_check_names(const struct source *source, const struct selection *selection)
{
    for (char **name = selection->topics.arguments; *name; name++) {
        bool is_found = topic_is_pattern(*name);
        for (size_t i = 0; i < source->topic_count && !is_found; i++)
            is_found = strcmp(source->topics[i]->name, *name) == 0;
        if (!is_found)
            return err_set(BUS_ERR_INVALID_ARGUMENT,
                "the file has no topic %s: a dry run without names lists its topics", *name);
    }
    return 0;
}

static int
read_record(struct source *base, struct source_record *record)
{
    struct file_source *source = (struct file_source *)base;
    while (!interrupted()) {
        int rc = source->status->origin == MCAP_ORIGIN_OWN ? read_own(source, record)
                                                           : read_foreign(source, record);
        if (rc != SOURCE_RECORD)
            return rc;
        if (record->topic->is_selected &&
            range_has_time(&source->selection->range, record->timestamp_ms))
            return rc;
    }
    return SOURCE_INTERRUPTED;
}

static int
get_percent(const struct source *base)
{
    return ((const struct file_source *)base)->status->percent;
}

static void
fini(struct source *base)
{
    struct file_source *source = (struct file_source *)base;
    struct channel *entry = source->channels, *next;
    HASH_CLEAR(hh, source->channels);
    for (; entry; entry = next) {
        next = entry->hh.next;
        free(entry);
    }
    mcap_reader_free(source->reader);
}

int
file_source_open(
    const struct ctl *ctl, FILE *file, const struct selection *selection, struct source **result)
{
    struct file_source *source = calloc(1, sizeof *source);
    *result = (struct source *)source;
    if (!source)
        return err_no_memory();
    source->base =
        (struct source){.read = read_record, .percent = get_percent, .fini = fini, .ctl = ctl};
    source->selection = selection;

    int rc = mcap_reader_open(
        file, range_first_ms(&selection->range), range_last_ms(&selection->range), &source->reader);
    if (rc < 0)
        return rc;

    source->status = mcap_reader_status(source->reader);
    source->base.max_value_bytes = source->status->max_message_bytes;
    if (source->status->origin == MCAP_ORIGIN_REWRITTEN)
        source_note(&source->base, "another program has rewritten this file: replaying it without "
                                   "keys, headers, partitions and tombstones");

    /* Create the topics for the channels of the summary now. Other channels get theirs with their
     * first message. */
    for (int id = 0; id <= source->status->max_id && rc == 0; id++)
        rc = map_channel(source, (uint16_t)id);
    return rc;
}
