/* SPDX-License-Identifier: Apache-2.0
 * What all sources of records have in common.
 */
#include "busctl/recording/source.h"

#include "base/array.h"
#include "base/err.h"
#include "busctl/output/text.h"

#include <stdarg.h>
#include <stdlib.h>

struct source_topic *
source_add_topic(struct source *source, struct slice name)
{
    if (!ARRAY_RESERVE(source->topics, source->topic_capacity, source->topic_count + 1))
        return NULL;
    struct source_topic *topic = malloc(sizeof *topic);
    char *text = text_visible(name.data, name.size);
    if (!topic || !text) {
        free(topic);
        free(text);
        return NULL;
    }

    *topic = (struct source_topic){
        .index = source->topic_count, .name = text, .is_selected = true, .version = 1};
    source->topics[source->topic_count++] = topic;
    return topic;
}

int
source_define_topic(struct source_topic *topic, struct slice definition)
{
    struct mcap_channel channel;
    if (slice_equals(definition, slice_of_buf(&topic->definition)))
        return 0;
    if (definition.size > 0 && !mcap_channel_decode(definition, &channel))
        return err_set(
            BUS_ERR_CORRUPT_MESSAGE, "the channel definition of %s is corrupt", topic->name);

    buf_fini(&topic->definition);
    buf_put(&topic->definition, definition.data, definition.size);
    topic->version++;
    return buf_failed(&topic->definition) ? err_no_memory() : 0;
}

void
source_note(struct source *source, const char *format, ...)
{
    char text[2 * ERR_TEXT_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);

    progress_clear(&source->progress);
    if (source->ctl)
        ctl_note(source->ctl, "%s", text);
}

void
source_free(struct source *source)
{
    if (!source)
        return;
    source->fini(source);
    for (size_t i = 0; i < source->topic_count; i++) {
        free(source->topics[i]->name);
        buf_fini(&source->topics[i]->definition);
        free(source->topics[i]);
    }
    free(source->topics);
    free(source);
}

void
totals_add(struct totals *totals, const struct source_record *record)
{
    int64_t timestamp_ms = record->timestamp_ms;
    totals->records++;
    totals->bytes += (int64_t)(record->key.size + record->value.size + record->headers.size);
    if (timestamp_ms < 0)
        return;
    if (totals->first_ms < 0 || timestamp_ms < totals->first_ms)
        totals->first_ms = timestamp_ms;
    if (timestamp_ms > totals->last_ms)
        totals->last_ms = timestamp_ms;
}

void
totals_show(const struct totals *totals, struct source *source, int64_t wait_ms)
{
    char time[TEXT_TIME_BYTES], span[TEXT_SPAN_BYTES] = "";
    struct progress *progress = &source->progress;
    if (!progress_due(progress))
        return;

    text_time(totals->last_ms, time);
    if (wait_ms >= 1000)
        text_span(wait_ms, span);
    snprintf(progress->note, sizeof progress->note, ", %d %%, at %s%s%s", source->percent(source),
        time, *span ? ", next in " : "", span);
    progress_show(progress, totals->bytes, totals->records);
}

void
totals_put(const struct totals *totals, struct out *out)
{
    out_integer(out, "records", totals->records);
    out_integer(out, "bytes", totals->bytes);
    out_time(out, "first", totals->first_ms);
    out_time(out, "last", totals->last_ms);
    out_integer(out, "span_ms", totals->last_ms - totals->first_ms);
}
