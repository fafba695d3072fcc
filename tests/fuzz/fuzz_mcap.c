/* SPDX-License-Identifier: Apache-2.0
 * Reads the input as an MCAP file, as `replay` does, and as a value, as `export` does.
 */
#include "base/check.h"
#include "busctl/mcap/json_schema.h"
#include "busctl/recording/extras.h"
#include "busctl/recording/file_source.h"
#include "fuzz/target.h"

static void
derive_schema(struct slice value)
{
    struct buf schema = {0};
    if (!json_schema_applies(value))
        return;

    json_schema_derive(value, &schema);
    /* A schema is nested twice as deeply as its value. Only for a short value is the schema sure to
     * be within the limit on depth. */
    MUST(value.size > 100 || json_schema_applies(slice_of_buf(&schema)));
    buf_fini(&schema);
}

static void
check_record(const struct source_record *record)
{
    struct extras_writer writer = {0};
    struct extras_entry entry;
    MUST(record->partition >= 0 && record->partition < record->topic->partitions);

    extras_put_record(&writer, record);
    struct extras_reader reader = {.cursor.unread = slice_of_buf(&writer.bytes)};
    bool is_valid = extras_get(&reader, &entry);

    MUST(is_valid && reader.cursor.unread.size == 0);
    MUST(
        entry.record.timestamp_ms == record->timestamp_ms && entry.record.due_ms == record->due_ms);
    MUST(slice_equals(entry.record.key, record->key));

    buf_put(&writer.bytes, record->value.data, record->value.size); /* for AddressSanitizer */
    buf_fini(&writer.bytes);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0)
        return 0;
    derive_schema((struct slice){data, size});

    char *no_topics[] = {NULL};
    const struct selection all = {.topics.arguments = no_topics};
    struct source *source;
    struct source_record record;
    FILE *file = fmemopen((void *)data, size, "r");
    MUST(file);
    if (file_source_open(NULL, file, &all, &source) == 0)
        while (source->read(source, &record) == SOURCE_RECORD)
            check_record(&record);
    source_free(source);
    fclose(file);
    return 0;
}
