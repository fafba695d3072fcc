/* SPDX-License-Identifier: Apache-2.0
 * Reads and writes the stored definitions of channels.
 */
#include "busctl/recording/definitions.h"

#include "base/err.h"
#include "base/hash.h"
#include "busctl/records/consume.h"

#include <stdlib.h>

struct stored_definition {
    UT_hash_handle hh;
    size_t value_size;
    uint8_t bytes[]; /* the value, then the key */
};

/* Implements consume_visitor. */
static int
apply_record(void *context, const struct bus_record *record)
{
    struct definitions *definitions = context;
    struct stored_definition *entry;
    if (!record->key)
        return 0;

    /* A record replaces the earlier one of its key. A tombstone only removes it. */
    HASH_FIND(hh, definitions->table, record->key, record->key_size, entry);
    if (entry)
        HASH_DEL(definitions->table, entry);
    free(entry);
    if (record->value_size <= TOPIC_UUID_BYTES)
        return 0;

    entry = malloc(sizeof *entry + record->value_size + record->key_size);
    if (!entry)
        return err_no_memory();
    entry->value_size = record->value_size;
    uint8_t *key = mempcpy(entry->bytes, record->value, record->value_size);
    memcpy(key, record->key, record->key_size);

    HASH_ADD_KEYPTR(hh, definitions->table, key, record->key_size, entry);
    if (hash_added(&entry->hh))
        return 0;
    free(entry);
    return err_no_memory();
}

int
definitions_update(struct definitions *definitions, struct bus *bus)
{
    struct bus_assignment at = {.topic = DEFINITIONS_TOPIC, .offset = definitions->position};
    struct bus_topics *found = NULL;
    int rc = bus_topics_fetch(bus, DEFINITIONS_TOPIC, &found);
    bus_topics_free(&found);
    if (rc == 0)
        rc = consume_scan_to_end(bus, "read_committed", &at, apply_record, definitions);
    definitions->position = at.offset;
    return rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION ? 0 : rc;
}

struct slice
definitions_find(const struct definitions *definitions, const char *topic, const uint8_t *id)
{
    struct stored_definition *entry;
    HASH_FIND(hh, definitions->table, topic, strlen(topic), entry);
    if (!entry || memcmp(entry->bytes, id, TOPIC_UUID_BYTES) != 0)
        return (struct slice){0};
    return (struct slice){entry->bytes + TOPIC_UUID_BYTES, entry->value_size - TOPIC_UUID_BYTES};
}

/*
 * Creates DEFINITIONS_TOPIC if it is missing. Queries it first, because a user that may write the
 * topic is not necessarily allowed to create it.
 */
static int
ensure_topic(struct bus *bus)
{
    /* The schemas describe topics that not all users may read, so this topic is private. */
    static const struct bus_setting settings[] = {
        {"cleanup.policy", "compact"}, {"access.read", "self"}, {"access.write", "self"}};
    const struct bus_topic_options options = {
        .partitions = 1, .settings = settings, .setting_count = 3, .if_not_exists = true};

    struct bus_topics *found = NULL;
    int rc = bus_topics_fetch(bus, DEFINITIONS_TOPIC, &found);
    bus_topics_free(&found);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = bus_topic_create(bus, DEFINITIONS_TOPIC, &options);
    return rc < 0 ? rc : 0;
}

int
definitions_store(struct bus *bus, const char *topic, const uint8_t *id, struct slice definition)
{
    struct buf value = {0};
    buf_put(&value, id, TOPIC_UUID_BYTES);
    buf_put(&value, definition.data, definition.size);
    const struct bus_message message = {.has_partition = true,
        .key = topic,
        .key_size = strlen(topic),
        .value = value.data,
        .value_size = value.length};

    struct bus_producer *producer = NULL;
    struct bus_topic *handle = NULL;
    struct bus_config *config = bus_config_new();
    int rc = config && !buf_failed(&value) ? ensure_topic(bus) : err_no_memory();
    if (rc == 0)
        rc = bus_config_set(config, "acks", "all");
    if (rc == 0)
        rc = bus_producer_open(bus, config, &producer);
    if (rc == 0)
        rc = bus_producer_topic(producer, DEFINITIONS_TOPIC, &handle);
    if (rc == 0)
        rc = bus_send(handle, &message, NULL);

    bus_producer_close(&producer, 0);
    bus_config_free(&config);
    buf_fini(&value);
    return rc;
}

void
definitions_fini(struct definitions *definitions)
{
    struct stored_definition *entry = definitions->table, *next;
    HASH_CLEAR(hh, definitions->table);
    for (; entry; entry = next) {
        next = entry->hh.next;
        free(entry);
    }
}
