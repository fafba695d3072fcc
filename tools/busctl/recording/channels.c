/* SPDX-License-Identifier: Apache-2.0
 * The names and schemas of exported channels.
 */
#include "busctl/recording/channels.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/utf8.h"
#include "busctl/mcap/json_schema.h"

#include <stdlib.h>

enum {
    KEYS_MAX = 20000, /* with two channels each, this leaves ids for over 10000 topics */
    KEY_BYTES_MAX = 255,
};

struct key_channels {
    UT_hash_handle hh;
    struct channel_pair pair;
    uint8_t key[];
};

int
channels_declare(
    struct channels *channels, struct topic_channels *own, const struct source_topic *topic)
{
    struct slice definition = slice_of_buf(&topic->definition);
    struct mcap_channel channel;
    if (slice_equals(definition, slice_of_buf(&own->definition)))
        return 0;

    own->restored = 0;
    buf_clear(&own->definition);
    buf_put(&own->definition, definition.data, definition.size);
    if (buf_failed(&own->definition))
        return err_no_memory();
    if (!mcap_channel_decode(definition, &channel))
        return 0;

    /* The writer gives every channel a schema, so supply what the original channel lacked. */
    if (channel.schema_name.size == 0)
        channel.schema_name = channel.name;
    if (channel.schema_encoding.size == 0 &&
        slice_equals(channel.encoding, slice_of_text("json"))) {
        channel.schema_encoding = slice_of_text("jsonschema");
        channel.schema = slice_of_text("{\"type\":\"object\",\"properties\":{}}");
    }

    own->restored = mcap_writer_add_channel(channels->writer, &channel);
    return own->restored < 0 ? own->restored : 0;
}

/* Appends a key as UTF-8. With '%' and '#' escaped, different keys have different names. */
static void
put_key(struct buf *name, struct slice key)
{
    for (size_t i = 0; i < key.size;) {
        size_t length = utf8_length(key.data + i, key.size - i);
        if (length == 0 || key.data[i] < ' ' || strchr("%#\x7f", key.data[i])) {
            buf_printf(name, "%%%02X", key.data[i++]);
        } else {
            buf_put(name, key.data + i, length);
            i += length;
        }
    }
}

/*
 * Writes the missing channel of a pair, and returns its id or an error. The pair's second channel
 * gets the suffix "#ENCODING", so that the two names differ.
 */
static int
add_channel(struct channels *channels, const struct source_record *record, bool has_key,
    bool is_json, bool is_second)
{
    struct buf name = {0}, schema = {0};
    struct mcap_channel channel = {0};
    const char *encoding = channels->encoding ? channels->encoding : "raw";
    if (is_json) {
        encoding = "json";
        channel.schema_encoding = slice_of_text("jsonschema");
        json_schema_derive(record->value, &schema);
    }

    buf_printf(&name, "%s%s", record->topic->name, has_key ? "/" : "");
    if (has_key)
        put_key(&name, record->key);
    if (is_second)
        buf_printf(&name, "#%s", encoding);

    channel.name = channel.schema_name = slice_of_buf(&name);
    channel.encoding = slice_of_text(encoding);
    channel.schema = slice_of_buf(&schema);
    int rc = buf_failed(&name) || buf_failed(&schema)
                 ? err_no_memory()
                 : mcap_writer_add_channel(channels->writer, &channel);

    buf_fini(&name);
    buf_fini(&schema);
    return rc;
}

/*
 * Returns the channels of a key, or those of its topic if the key is too long or there are too many
 * keys. Returns NULL if memory runs out.
 */
static struct channel_pair *
find_pair(struct channels *channels, struct topic_channels *own, struct slice key)
{
    struct key_channels *entry;
    HASH_FIND(hh, own->keys, key.data, key.size, entry);
    if (entry)
        return &entry->pair;

    if (channels->key_count == KEYS_MAX || key.size > KEY_BYTES_MAX) {
        if (!channels->logged_key_limit)
            source_note(channels->source,
                "only %d keys of up to %d bytes get their own channels: the others are in the "
                "channel of their topic",
                KEYS_MAX, KEY_BYTES_MAX);
        channels->logged_key_limit = true;
        return &own->pair;
    }

    entry = calloc(1, sizeof *entry + key.size);
    if (!entry)
        return NULL;
    memcpy(entry->key, key.data, key.size);
    HASH_ADD_KEYPTR(hh, own->keys, entry->key, key.size, entry);
    if (!hash_added(&entry->hh)) {
        free(entry);
        return NULL;
    }
    channels->key_count++;
    return &entry->pair;
}

int
channels_choose(
    struct channels *channels, struct topic_channels *own, const struct source_record *record)
{
    if (own->restored)
        return own->restored;

    struct channel_pair *pair = &own->pair;
    if (channels->is_per_key && record->key.size > 0)
        pair = find_pair(channels, own, record->key);
    if (!pair)
        return err_no_memory();

    bool is_json = !channels->encoding && json_schema_applies(record->value);
    int *id = is_json ? &pair->json : &pair->other;
    if (*id == 0)
        *id = add_channel(channels, record, pair != &own->pair, is_json, pair->json || pair->other);
    return *id;
}

void
topic_channels_fini(struct topic_channels *own)
{
    struct key_channels *entry = own->keys, *next;
    HASH_CLEAR(hh, own->keys);
    for (; entry; entry = next) {
        next = entry->hh.next;
        free(entry);
    }
    buf_fini(&own->definition);
}
