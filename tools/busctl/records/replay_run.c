/* SPDX-License-Identifier: Apache-2.0
 * The main loop of a replay: waits until each record is due and sends it.
 */
#include "base/clock.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/text.h"
#include "busctl/records/replay.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#define SLEEP_MAX_NS INT64_C(200000000) /* between checks for signals and progress updates */

/** Reports that a record cannot be sent, which ends the replay. */
static int
fail_record(
    struct ctl *ctl, struct replay *replay, const struct bus_record *origin, const char *why)
{
    progress_clear(&replay->progress);
    return ctl_fail(ctl, "%s-%d offset %lld: %s: the replay stopped before this record",
        origin->topic, origin->partition, (long long)origin->offset, why);
}

/**
 * Takes the next header from a copy of a record, and converts it to the producer's format. Its name
 * is copied to *names, which has *capacity bytes left.
 */
static int
copy_header(struct ctl *ctl, struct replay *replay, struct bus_record *record,
    struct bus_header *to, char **names, size_t *capacity)
{
    struct bus_record_header from;
    if (bus_record_next_header(record, &from) <= 0)
        return fail_record(ctl, replay, record, bus_error());
    if (memchr(from.key, '\0', from.key_size))
        return fail_record(ctl, replay, record, "a header name contains a NUL character");
    if (from.key_size >= *capacity)
        return fail_record(ctl, replay, record, "the headers changed while they were being read");
    memcpy(*names, from.key, from.key_size);
    (*names)[from.key_size] = '\0';
    *to = (struct bus_header){*names, from.value, from.value_size};
    *names += from.key_size + 1;
    *capacity -= from.key_size + 1;
    return CTL_OK;
}

/** Converts the headers of a record to the producer's format, in a single allocation. */
static int
copy_headers(
    struct ctl *ctl, struct replay *replay, const struct bus_record *record, struct bus_message *to)
{
    size_t count = (size_t)record->header_count;
    /* A name and its NUL are no larger than the length-prefixed name in the record. */
    size_t capacity = record->headers_size + count;
    struct bus_header *headers = malloc(count * sizeof *headers + capacity);
    if (!headers)
        return ctl_no_memory(ctl);
    char *names = (char *)(headers + count);
    struct bus_record copy = *record;
    int code = CTL_OK;
    for (size_t i = 0; i < count && code == CTL_OK; i++)
        code = copy_header(ctl, replay, &copy, &headers[i], &names, &capacity);
    to->headers = headers;
    to->header_count = count;
    return code;
}

static void
clear_collected(struct replay *replay)
{
    for (int i = 0; i < replay->collected; i++) {
        free((void *)replay->messages[i].headers);
        replay->messages[i].headers = NULL;
    }
    replay->collected = 0;
}

/** Counts a record for the summary. */
static void
count(struct replay *replay, const struct bus_record *record)
{
    int64_t timestamp_ms = record->timestamp_ms;
    replay->records++;
    replay->bytes += (int64_t)record->key_size + record->value_size + record->headers_size;
    if (timestamp_ms < 0)
        return;
    if (replay->first_ms < 0 || timestamp_ms < replay->first_ms)
        replay->first_ms = timestamp_ms;
    if (timestamp_ms > replay->last_ms)
        replay->last_ms = timestamp_ms;
}

/** Passes the collected messages to the producer. */
static int
send_collected(struct ctl *ctl, struct replay *replay)
{
    int sent = 0, code = CTL_OK;
    while (sent < replay->collected && code == CTL_OK) {
        int rc = bus_send_many(replay->target, replay->messages + sent, replay->collected - sent);
        if (rc < 0)
            code = fail_record(ctl, replay, replay->origins[sent], bus_error());
        else
            sent += rc;
    }
    for (int i = 0; i < sent; i++)
        count(replay, replay->origins[i]);
    clear_collected(replay);
    return code;
}

static int64_t
stamp(const struct replay *replay, const struct bus_record *record)
{
    if (record->timestamp_ms < 0)
        return BUS_TIME_NOW;
    return replay->keep_timestamps ? record->timestamp_ms
                                   : pace_stamp_ms(&replay->pace, record->timestamp_ms);
}

static int
collect(struct ctl *ctl, struct replay *replay, const struct bus_record *record)
{
    struct bus_message *message = &replay->messages[replay->collected];
    *message = (struct bus_message){.partition = record->partition,
        .has_partition = true,
        .has_timestamp = true,
        .timestamp_ms = stamp(replay, record),
        .key = record->key,
        .key_size = record->key_size,
        .value = record->value,
        .value_size = record->value_size};
    int code = record->header_count > 0 ? copy_headers(ctl, replay, record, message) : CTL_OK;
    if (code == CTL_OK)
        replay->origins[replay->collected++] = record;
    else
        free((void *)message->headers);
    return code;
}

static void
show_progress(struct replay *replay, int64_t wait_ns)
{
    char time[TEXT_TIME_BYTES], span[TEXT_SPAN_BYTES];
    const struct replay_sources *sources = &replay->sources;
    if (!progress_due(&replay->progress))
        return;
    text_time(replay->last_ms, time);
    text_span(wait_ns / NS_PER_MS, span);
    int percent =
        sources->offsets > 0 ? (int)(100 * sources->offsets_passed / sources->offsets) : 0;
    bool waits = wait_ns >= 1000000000;
    snprintf(replay->progress.note, sizeof replay->progress.note, ", %d %%, at %s%s%s", percent,
        time, waits ? ", next in " : "", waits ? span : "");
    progress_show(&replay->progress, replay->bytes, replay->records);
}

/** Sends the collected records, then sleeps until the next is due, but at most SLEEP_MAX_NS. */
static int
wait_for(struct ctl *ctl, struct replay *replay, int64_t wait_ns)
{
    int code = send_collected(ctl, replay);
    if (code != CTL_OK)
        return code;
    show_progress(replay, wait_ns);
    int64_t sleep_ns = wait_ns < SLEEP_MAX_NS ? wait_ns : SLEEP_MAX_NS;
    struct timespec duration = {.tv_nsec = (long)sleep_ns};
    nanosleep(&duration, NULL);
    return CTL_OK;
}

/** Returns how long until `record` is due. The first record with a timestamp is the reference. */
static int64_t
wait_ns(struct replay *replay, const struct bus_record *record)
{
    int64_t now_ns = clock_mono_ns();
    if (!replay->pace.begun && record->timestamp_ms >= 0)
        pace_begin(&replay->pace, record->timestamp_ms, now_ns, clock_wall_ms());
    return replay->dry_run ? 0 : pace_wait_ns(&replay->pace, record->timestamp_ms, now_ns);
}

/** Collects the next record. It is sent with others, at the latest before the next poll. */
static int
replay_record(struct ctl *ctl, struct replay *replay, const struct bus_record *record)
{
    int code = CTL_OK;
    if (replay->dry_run)
        count(replay, record);
    else
        code = collect(ctl, replay, record);
    if (code != CTL_OK)
        return code;
    bool has_more = replay_sources_take(&replay->sources);
    if (!has_more || replay->collected == REPLAY_SEND_MAX)
        code = send_collected(ctl, replay);
    if (!has_more && code == CTL_OK) {
        show_progress(replay, 0);
        code = replay_sources_refill(ctl, &replay->sources);
    }
    return code;
}

int
replay_run(struct ctl *ctl, struct replay *replay)
{
    const struct bus_record *record;
    replay->began_ms = clock_mono_ms();
    progress_init(&replay->progress, replay->dry_run ? "counted" : "replayed", 0);
    int code = replay_sources_begin(ctl, &replay->sources);
    while (code == CTL_OK && !interrupted() && !delivery_count_failed(&replay->deliveries) &&
           (record = replay_sources_first(&replay->sources))) {
        int64_t remaining_ns = wait_ns(replay, record);
        code = remaining_ns > 0 ? wait_for(ctl, replay, remaining_ns)
                                : replay_record(ctl, replay, record);
    }
    /* Records collected before a failure are still sent. */
    int final_code =
        delivery_count_failed(&replay->deliveries) ? CTL_OK : send_collected(ctl, replay);
    clear_collected(replay);
    progress_clear(&replay->progress);
    return code == CTL_OK ? final_code : code;
}
