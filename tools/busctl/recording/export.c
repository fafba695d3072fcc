/* SPDX-License-Identifier: Apache-2.0
 * `export`: writes topics to an MCAP file.
 *
 * The values become the messages of a chunk, and everything else becomes its extras. A chunk is
 * written when it is full and, with --follow, at least about once a second, so that a killed export
 * loses little. Before each chunk, the export checks that the disk has space for it, and for
 * finishing the file. See docs/design/recordings.md.
 */
#include "base/array.h"
#include "base/clock.h"
#include "base/cond.h"
#include "base/disk.h"
#include "base/err.h"
#include "base/math.h"
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/text.h"
#include "busctl/recording/bus_source.h"
#include "busctl/recording/channels.h"
#include "busctl/recording/extras.h"
#include "process/thread.h"

#include <bus/cluster.h>
#include <signal.h>
#include <stdlib.h>

enum {
    CHUNK_BYTES = 768 << 10, /* with its extras; a larger record has a chunk of its own */
    CHUNK_INTERVAL_MS = 1000,
    CHUNK_OVERDUE_MS = 250,
    HEADROOM_BYTES_MIN = 1 << 20, /* stays free on a disk that the bus does not use */
    /* This leaves space for data that grows when it is compressed. */
    RECORD_BYTES_MAX = MCAP_RECORD_BYTES_MAX - (6 << 20),
};

/* The viewer Lichtblick does not preload a recording that spans more time than this. */
#define VIEWER_SPAN_MAX_MS (INT64_C(93) * 86400000)

enum { NO_SPACE = 1 }; /* a result of write_record() */

enum { OPT_PER_KEY = OPT_AFTER_SELECTION, OPT_ENCODING };

struct exported_topic {
    int64_t version; /* of the source's topic when it was declared */
    int64_t records;
    struct topic_channels channels;
};

struct exporter {
    const char *path;
    bool follows;
    struct selection selection;

    struct bus *bus;
    struct source *source;
    struct mcap_writer *writer;
    struct channels channels;
    struct extras_writer extras;
    struct exported_topic *topics; /* like those of the source */
    size_t topic_count, topic_capacity;
    int64_t next_chunk_ms;
    int64_t headroom;     /* the bytes that must stay free on the disk of the file */
    bool chunk_has_space; /* check_space() has succeeded for the current chunk */
    struct totals totals;

    /* With --follow, the main thread holds the lock except while it reads the source. */
    pthread_mutex_t lock; /* for writer, extras, next_chunk_ms, chunk_has_space, is_finished */
    pthread_cond_t finished;
    bool is_finished;
};

static const struct opt_def options[] = {
    {'O', "output", "FILE", "the MCAP file to create; it must not exist", OPT_FILE},
    SELECTION_OPTIONS,
    {'f', "follow", NULL, "also record new records and topics, until interrupted", OPT_NOTHING},
    {OPT_PER_KEY, "channel-per-key", NULL,
        "write a channel TOPIC/KEY for each key, so that viewers can plot each one", OPT_NOTHING},
    {OPT_ENCODING, "encoding", "NAME",
        "the encoding of the values, such as cbor; default: json for JSON objects, otherwise raw",
        OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 export --from -10m -O fault.mcap users '^greet'",
    "$0 export --channel-per-key -O users.mcap users",
    NULL,
};

static int
parse(struct opts *opts, struct exporter *exporter)
{
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        if (key == 'O')
            exporter->path = opts->value;
        else if (key == 'f')
            exporter->follows = true;
        else if (key == OPT_PER_KEY)
            exporter->channels.is_per_key = true;
        else if (key == OPT_ENCODING)
            /* NULL is the default, with which each value is checked for being JSON. */
            exporter->channels.encoding = strcmp(opts->value, "json") == 0 ? NULL : opts->value;
        else
            selection_parse_option(&exporter->selection, opts, key);
    }

    int code = opts_expect(opts, 1, -1, "topic name");
    if (code != CTL_OK)
        return code;
    /* By convention, "-" is standard output. The writer can only create a file, and would give it
     * that name. */
    if (!exporter->path || strcmp(exporter->path, "-") == 0)
        return ctl_usage(opts->ctl, "missing -O FILE: specify the file to create");

    code = selection_finish(&exporter->selection, opts);
    if (code == CTL_OK && exporter->follows && exporter->selection.range.has_end)
        return ctl_usage(opts->ctl, "--follow cannot be used with the end of a range");
    return code;
}

static struct slice
profile_of(const struct source_topic *topic)
{
    struct mcap_channel channel;
    return mcap_channel_decode(slice_of_buf(&topic->definition), &channel) ? channel.profile
                                                                           : (struct slice){0};
}

/* Returns the profile that all topics share, such as "ros2", or none. */
static struct slice
choose_profile(struct source *source)
{
    struct slice profile =
        source->topic_count > 0 ? profile_of(source->topics[0]) : (struct slice){0};
    for (size_t i = 1; i < source->topic_count; i++) {
        if (slice_equals(profile, profile_of(source->topics[i])))
            continue;
        source_note(source,
            "%s and %s have different MCAP profiles, so the file has none: for ROS 2, export only "
            "the topics of a bag",
            source->topics[0]->name, source->topics[i]->name);
        return (struct slice){0};
    }
    return profile;
}

/* Declares the topics that are new or have changed. */
static int
declare_topics(struct exporter *exporter)
{
    const struct source *source = exporter->source;
    if (!ARRAY_RESERVE(exporter->topics, exporter->topic_capacity, source->topic_count))
        return err_no_memory();
    while (exporter->topic_count < source->topic_count)
        exporter->topics[exporter->topic_count++] = (struct exported_topic){0};

    int rc = 0;
    for (size_t i = 0; i < source->topic_count && rc == 0; i++) {
        struct exported_topic *topic = &exporter->topics[i];
        if (topic->version == source->topics[i]->version)
            continue;
        topic->version = source->topics[i]->version;
        extras_put_topic(&exporter->extras, source->topics[i]);
        rc = channels_declare(&exporter->channels, &topic->channels, source->topics[i]);
    }
    return rc;
}

static int
write_chunk(struct exporter *exporter)
{
    struct buf *extras = &exporter->extras.bytes;
    if (buf_failed(extras))
        return err_no_memory();

    int rc = extras->length > 0 ? mcap_writer_end_chunk(exporter->writer, slice_of_buf(extras)) : 0;
    buf_clear(extras);
    exporter->extras.timestamp_ms = 0;
    exporter->chunk_has_space = false;
    exporter->next_chunk_ms = clock_mono_ms() + CHUNK_INTERVAL_MS;
    return rc;
}

static int
end_chunk(struct exporter *exporter)
{
    totals_show(&exporter->totals, exporter->source, 0);
    return write_chunk(exporter);
}

/*
 * Converts a timestamp to the time of a message. MCAP cannot express a missing time, so such a
 * record gets the latest time so far. The result is capped, because some readers use signed
 * nanoseconds. The extras keep the exact timestamp.
 */
static uint64_t
message_time_ns(const struct exporter *exporter, int64_t timestamp_ms)
{
    if (timestamp_ms < 0)
        timestamp_ms = max_i64(exporter->totals.last_ms, 0);
    return (uint64_t)(min_i64(timestamp_ms, INT64_MAX / NS_PER_MS) * NS_PER_MS);
}

/*
 * Returns true if the disk has space for a chunk that begins with a record of `size` bytes, and for
 * the summary after it. Otherwise reports that the export ends here.
 */
static bool
check_space(struct exporter *exporter, size_t size)
{
    /* With the indexes of its messages, a chunk can take more than CHUNK_BYTES. */
    int64_t needed = (int64_t)size + 2 * CHUNK_BYTES + mcap_writer_summary_bytes(exporter->writer);
    int64_t free_bytes = disk_free_bytes(exporter->path);

    /* The headroom is a part of the space that the bus has, and so falls as the file grows. */
    if (exporter->headroom > 0 && needed + exporter->headroom > free_bytes) {
        int64_t headroom = bus_disk_headroom(exporter->bus, exporter->path);
        if (headroom > 0)
            exporter->headroom = headroom;
    }
    if (needed + max_i64(exporter->headroom, HEADROOM_BYTES_MIN) <= free_bytes)
        return true;

    source_note(exporter->source,
        "stopped, because the disk has only %lld MiB free%s: export the remaining records to "
        "another disk",
        (long long)(free_bytes >> 20), exporter->headroom > 0 ? ", which the bus needs" : "");
    exporter->source->is_incomplete = true;
    return false;
}

/* Returns 0, NO_SPACE if the export must end before this record, or an error. */
static int
write_record(struct exporter *exporter, const struct source_record *record)
{
    size_t size = record->key.size + record->value.size + record->headers.size;
    size_t index = record->topic->index;
    if (size > RECORD_BYTES_MAX) {
        source_note(exporter->source, "%s-%d: skipped offset %lld, which exceeds %d MiB",
            record->topic->name, record->partition, (long long)record->offset,
            RECORD_BYTES_MAX >> 20);
        exporter->source->is_incomplete = true;
        return 0;
    }

    size_t used = mcap_writer_chunk_bytes(exporter->writer) + exporter->extras.bytes.length;
    int rc = used + size > CHUNK_BYTES ? end_chunk(exporter) : 0;
    if (rc == 0 && !exporter->chunk_has_space && !check_space(exporter, size))
        return NO_SPACE;
    exporter->chunk_has_space = true;

    bool is_declared =
        index < exporter->topic_count && exporter->topics[index].version == record->topic->version;
    if (rc == 0 && !is_declared)
        rc = declare_topics(exporter);

    /* A tombstone has no message, and appears only in the extras. */
    if (rc == 0 && record->value.data) {
        rc = channels_choose(&exporter->channels, &exporter->topics[index].channels, record);
        if (rc > 0)
            rc = mcap_writer_add_message(exporter->writer, rc,
                message_time_ns(exporter, record->timestamp_ms), record->value);
    }
    if (rc < 0)
        return rc;

    extras_put_record(&exporter->extras, record);
    exporter->topics[index].records++;
    totals_add(&exporter->totals, record);
    return 0;
}

static int
read_record(struct exporter *exporter, struct source_record *record)
{
    if (exporter->follows)
        pthread_mutex_unlock(&exporter->lock);
    int status = exporter->source->read(exporter->source, record);
    if (exporter->follows)
        pthread_mutex_lock(&exporter->lock);
    return status;
}

/* Returns 0 if the file is finished, though perhaps incomplete, or an error of writing it. */
static int
write_file(struct exporter *exporter)
{
    struct source *source = exporter->source;
    int rc = declare_topics(exporter), status = SOURCE_IDLE;
    /* A failure of the source ends the loop but leaves `rc` at 0, so the file is still finished. */
    while (rc == 0 && (status == SOURCE_RECORD || status == SOURCE_IDLE)) {
        struct source_record record;
        status = read_record(exporter, &record);
        if (status == SOURCE_RECORD) {
            rc = write_record(exporter, &record);
        } else if (status < 0 || status == SOURCE_INTERRUPTED) {
            source_note(
                source, "%s", status < 0 ? bus_error() : "interrupted before the end of the range");
            source->is_incomplete = true;
        }

        if (rc == 0 && exporter->follows && clock_mono_ms() >= exporter->next_chunk_ms)
            rc = end_chunk(exporter);
    }

    /* Also declare the topics that have appeared or changed without any further record. */
    if (rc == 0 || rc == NO_SPACE)
        rc = declare_topics(exporter);
    if (rc == 0)
        rc = end_chunk(exporter);
    progress_clear(&source->progress);
    return rc < 0 ? rc : mcap_writer_finish(exporter->writer);
}

/*
 * The second thread of --follow. If a broker hangs, the main thread blocks in a read until its
 * request times out, and a kill would lose the records in the current chunk. This thread writes
 * that chunk meanwhile.
 */
static void *
write_overdue_chunks(void *context)
{
    struct exporter *exporter = context;
    pthread_mutex_lock(&exporter->lock);
    for (int rc = 0; rc == 0 && !exporter->is_finished;) {
        int64_t due_ms = clock_mono_ms() + CHUNK_OVERDUE_MS;
        const struct timespec due = {due_ms / 1000, due_ms % 1000 * NS_PER_MS};
        pthread_cond_timedwait(&exporter->finished, &exporter->lock, &due);
        if (!exporter->is_finished && clock_mono_ms() >= exporter->next_chunk_ms + CHUNK_OVERDUE_MS)
            rc = write_chunk(exporter); /* the main thread's next write reports a failure */
    }
    pthread_mutex_unlock(&exporter->lock);
    return NULL;
}

/* Works like write_file(), for --follow. */
static int
write_file_live(struct exporter *exporter)
{
    cond_init_monotonic(&exporter->finished);
    pthread_mutex_init(&exporter->lock, NULL);

    pthread_t thread;
    pthread_mutex_lock(&exporter->lock);
    int error = thread_start(&thread, THREAD_STACK_DEFAULT, write_overdue_chunks, exporter);
    int rc = error ? err_sys(error, "cannot start a thread") : write_file(exporter);

    exporter->is_finished = true;
    pthread_cond_signal(&exporter->finished);
    pthread_mutex_unlock(&exporter->lock);
    if (!error)
        pthread_join(thread, NULL);

    pthread_mutex_destroy(&exporter->lock);
    pthread_cond_destroy(&exporter->finished);
    return rc;
}

static void
print_warnings(struct ctl *ctl, const struct exporter *exporter)
{
    const struct totals *totals = &exporter->totals;

    /* An export that has stopped early or skipped records does not know that a topic has none. */
    for (size_t i = 0; i < exporter->topic_count; i++)
        if (exporter->topics[i].records == 0 && !exporter->source->is_incomplete)
            ctl_note(ctl, "%s has no records in this range", exporter->source->topics[i]->name);

    if (totals->last_ms - totals->first_ms > VIEWER_SPAN_MAX_MS) {
        char span[TEXT_SPAN_BYTES];
        text_span(totals->last_ms - totals->first_ms, span);
        ctl_note(ctl,
            "the timestamps span %s, which is too long for some viewers: if a clock was wrong, use "
            "both --from and --to",
            span);
    }
}

static int
export_source(struct ctl *ctl, struct exporter *exporter)
{
    struct source *source = exporter->source;
    progress_init(&source->progress, "exported", 0);
    if (mcap_writer_open(exporter->path, choose_profile(source), &exporter->writer) < 0)
        return ctl_fail(ctl, "%s", bus_error());

    /* If busd does not respond, reading the records fails too, and reports that. */
    exporter->bus = ctl->bus;
    exporter->headroom = max_i64(bus_disk_headroom(ctl->bus, exporter->path), 0);

    exporter->channels.writer = exporter->writer;
    exporter->channels.source = source;
    int rc = exporter->follows ? write_file_live(exporter) : write_file(exporter);
    if (rc < 0)
        return ctl_fail(
            ctl, "%s: the file is unfinished, but 'replay' reads its whole chunks", bus_error());

    print_warnings(ctl, exporter);
    out_object(ctl->out, NULL);
    out_text(ctl->out, "file", exporter->path);
    out_integer(ctl->out, "file_bytes", mcap_writer_file_bytes(exporter->writer));
    totals_put(&exporter->totals, ctl->out);
    out_integer(ctl->out, "took_ms", clock_mono_ms() - source->progress.started_ms);
    out_boolean(ctl->out, "done", !source->is_incomplete);
    out_end(ctl->out);
    return source->is_incomplete ? ctl_fail(ctl, "%s is valid, but incomplete", exporter->path)
                                 : CTL_OK;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct exporter exporter = {.totals = {.first_ms = -1, .last_ms = -1}};
    int code = parse(opts, &exporter);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code == CTL_OK)
        code = bus_source_open(ctl, ctl->bus, &exporter.selection,
            exporter.follows ? READ_AND_FOLLOW : READ_AVAILABLE, exporter.path, &exporter.source);

    if (code == CTL_OK) {
        signal(SIGXFSZ, SIG_IGN); /* the write fails instead, which is reported */
        interrupt_catch(NULL);
        code = export_source(ctl, &exporter);
        interrupt_release();
    }

    for (size_t i = 0; i < exporter.topic_count; i++)
        topic_channels_fini(&exporter.topics[i].channels);
    free(exporter.topics);
    buf_fini(&exporter.extras.bytes);
    mcap_writer_free(exporter.writer);
    source_free(exporter.source);
    consume_topics_fini(&exporter.selection.topics);
    return code;
}

const struct command command_export = {
    .name = "export",
    .arguments = "-O FILE TOPIC...",
    .text = "Write topics to an MCAP file. A TOPIC that starts with ^ is a regular expression.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
