/* SPDX-License-Identifier: Apache-2.0
 * Prints a consumed record as formatted text or JSON, and reports offset resets.
 */
#include "busctl/records/consume.h"

#include "base/math.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/stdout.h"
#include "busctl/records/handler.h"

#include <stdlib.h>

/* The output of a decoder may have this size or, for a large value, this multiple of its size. */
enum { DECODED_BYTES_MAX = 64 << 20, DECODED_FACTOR_MAX = 16 };

bool
consume_put_fields(struct out *out, const struct bus_record *record)
{
    struct out_pair few[8];
    size_t count = record->header_count > 0 ? (size_t)record->header_count : 0;
    struct out_pair *pairs = count > 8 ? calloc(count, sizeof *pairs) : few;
    struct bus_record copy = *record;
    struct bus_record_header header;
    if (!pairs)
        return false;

    for (size_t i = 0; i < count; i++) {
        if (bus_record_next_header(&copy, &header) <= 0)
            count = i;
        else
            pairs[i] =
                (struct out_pair){header.key, header.key_size, header.value, header.value_size};
    }

    out_text(out, "topic", record->topic);
    out_integer(out, "partition", record->partition);
    out_integer(out, "offset", record->offset);
    out_time(out, "timestamp", record->timestamp_ms);
    out_bytes(out, "key", record->key, record->key_size);
    out_bytes(out, "value", record->value, record->value_size);
    out_pairs(out, "headers", pairs, count);

    if (pairs != few)
        free(pairs);
    return true;
}

int
consume_print(
    struct ctl *ctl, const struct format *format, const struct bus_record *record, uint64_t *end)
{
    bool is_complete = true;
    stdout_begin_record();
    if (ctl->json) {
        out_object(ctl->out, NULL);
        is_complete = consume_put_fields(ctl->out, record);
        out_end(ctl->out);
    } else {
        format_write(format, record, stdout);
    }
    uint64_t position = stdout_end_record();

    if (!is_complete)
        return ctl_no_memory(ctl);
    if (end)
        *end = position;
    return CTL_OK;
}

/** Reports that the decoder has failed with `rc`, and skips the record if it did run. */
static int
skip_undecoded(struct ctl *ctl, const struct bus_record *record, int rc, uint64_t *end)
{
    /* An interrupt also ends the decoder. A group must get that record again. */
    if (interrupted())
        return CTL_OK;

    ctl_note(ctl, "cannot decode %s-%d at offset %lld: %s", record->topic, (int)record->partition,
        (long long)record->offset, bus_error());
    if (rc != -BUS_ERR_REMOTE_ERROR)
        return CTL_FAILED;

    if (end)
        *end = 0; /* no output has to reach the reader */
    return CTL_OK;
}

int
consume_print_decoded(struct ctl *ctl, const char *decoder, const struct format *format,
    const struct bus_record *record, uint64_t *end)
{
    if (!decoder || !record->value)
        return consume_print(ctl, format, record, end);

    char *shell[] = {(char *)"/bin/sh", (char *)"-c", (char *)decoder, NULL};
    int64_t bytes_max =
        max_i64(DECODED_BYTES_MAX, (int64_t)record->value_size * DECODED_FACTOR_MAX);
    struct handler_output output;
    int rc = handler_capture(shell, NULL, record, (size_t)bytes_max, &output);
    if (rc < 0)
        return skip_undecoded(ctl, record, rc, end);

    /* Most commands end their output with a newline, and the format adds its own. */
    bool has_newline = output.size > 0 && output.bytes[output.size - 1] == '\n';
    struct bus_record decoded = *record;
    decoded.value = output.bytes;
    decoded.value_size = output.size - has_newline;

    int code = consume_print(ctl, format, &decoded, end);
    handler_output_fini(&output);
    return code;
}

void
consume_report_reset(void *context, const char *topic, int32_t partition, int64_t from, int64_t to)
{
    const struct ctl *ctl = context;
    stdout_flush(); /* the notice follows the records before it */
    if (to > from)
        ctl_note(ctl,
            "%s-%d: skipped offsets %lld to %lld, because records were deleted before they were "
            "read",
            topic, (int)partition, (long long)from, (long long)to - 1);
    else
        ctl_note(ctl,
            "%s-%d: went back from offset %lld to %lld, because the log ends before that position "
            "or was truncated",
            topic, (int)partition, (long long)from, (long long)to);
}
