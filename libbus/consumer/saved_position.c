/* SPDX-License-Identifier: Apache-2.0
 * Positions that an application stores itself, as the text "v1:OFFSET:LEADER_EPOCH:TOPIC_ID".
 */
#include "base/err.h"
#include "base/math.h"
#include "base/topic_id.h"
#include "consumer/consumer.h"
#include "consumer/reader_array.h"
#include "protocol/stored.h"
#include "reader/partition_reader.h"
#include "reader/read_records.h"
#include "reader/reader_source.h"

#include <inttypes.h>
#include <string.h>

enum { TEXT_VERSION = 1 };

int
bus_position_save(struct bus_consumer *consumer, const char *topic, int32_t partition, char *text)
{
    struct partition_reader *reader;
    char id[TOPIC_ID_BYTES];
    int64_t offset;
    int rc = consumer_find_reader(consumer, topic, partition, &reader);
    if (rc < 0 || (rc = bus_position(consumer, topic, partition, &offset)) < 0)
        return rc;
    if (!text)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the buffer for the position is NULL");

    snprintf(text, BUS_POSITION_BYTES, "v%d:%" PRId64 ":%" PRId32 ":%s", TEXT_VERSION, offset,
        reader_leader_epoch(reader, offset), topic_id_text(reader->topic_id.b, id));
    return 0;
}

int
bus_position_flush(struct bus_consumer *consumer, const char *topic, int32_t partition)
{
    struct partition_reader *reader;
    int64_t offset;
    int rc = consumer_find_reader(consumer, topic, partition, &reader);
    if (rc < 0 || (rc = bus_position(consumer, topic, partition, &offset)) < 0)
        return rc;

    const struct read_records records = {
        reader, reader->topic_id, offset, reader_leader_epoch(reader, offset)};
    return read_records_await(consumer->bus, records, consumer_deadline_ns(consumer));
}

/* Parses a saved position. Returns the topic id within `text`, or NULL if it is invalid. */
static const char *
parse_position(const char *text, int64_t *offset, int64_t *epoch)
{
    int id_at = 0; /* stays 0 without the second colon */
    if (!text || sscanf(text, "v1:%18" SCNd64 ":%10" SCNd64 ":%n", offset, epoch, &id_at) != 2)
        return NULL;
    if (id_at == 0 || *offset < 0 || *epoch < -1 || *epoch > INT32_MAX)
        return NULL;

    /* A text that was truncated, or read from a file with its line ending, must not pass for the
     * position in another log: the program would then process all records again. */
    const char *id = text + id_at;
    size_t length = strspn(id, "0123456789abcdef-");
    bool is_last = id[length + strspn(id + length, " \t\r\n")] == '\0';
    return length == TOPIC_ID_BYTES - 1 && is_last ? id : NULL;
}

int
bus_position_restore(
    struct bus_consumer *consumer, const char *topic, int32_t partition, const char *text)
{
    struct partition_reader *reader;
    int rc = consumer_find_reader(consumer, topic, partition, &reader);
    if (rc < 0)
        return rc;

    int version;
    if (text && sscanf(text, "v%9d", &version) == 1 && version > TEXT_VERSION)
        return stored_fail_too_new("the saved position", version, TEXT_VERSION);

    char id[TOPIC_ID_BYTES];
    int64_t offset = -1, epoch = -1;
    const char *saved_id = parse_position(text, &offset, &epoch);
    if (!saved_id)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s-%d: invalid position: expected a text from bus_position_save()", topic, partition);

    /* The log may have lost records since the position was saved, and have others at their offsets.
     * The reader then continues where the saved epoch ends. An `end` of -1 means that the topic id
     * or the epoch does not belong to this log. */
    topic_id_text(reader->topic_id.b, id);
    int64_t end = strncmp(saved_id, id, strlen(id)) == 0 ? offset : -1;
    if (end >= 0 && epoch >= 0)
        rc = reader_find_epoch_end(
            consumer->bus, topic, partition, (int32_t)epoch, consumer_deadline_ns(consumer), &end);
    if (rc < 0)
        return rc;
    if (end < 0)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "%s-%d: the position belongs to another log, such as a deleted topic of that name",
            topic, partition);

    rc = bus_seek(consumer, topic, partition, min_i64(offset, end));

    /* A seek may forget the epoch, but the reader needs it to notice a later truncation. The saved
     * epoch is that of the record before `offset`, so it says nothing about an earlier position. */
    if (rc == 0 && reader->epoch < 0 && offset <= end)
        reader->epoch = (int32_t)epoch;
    return rc;
}
