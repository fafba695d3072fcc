/* SPDX-License-Identifier: Apache-2.0
 * Reads the records of one input file and sends them in batches.
 */
#include "base/err.h"
#include "busctl/cli/interrupt.h"
#include "busctl/records/input.h"
#include "busctl/records/produce.h"
#include "text/encoding.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>

enum { MESSAGES_MAX = 1000 }; /* per call of bus_send_many() */
enum { DELIVERY_POLL_MS = 100 };

/** The state of sending or checking one file. */
struct run {
    struct input input;
    bool only_checks;
    int64_t number; /* of the last record or line read, from 1 */
    struct bus_message messages[MESSAGES_MAX];
    int64_t numbers[MESSAGES_MAX];
    char (*ids)[JOB_ID_BYTES]; /* owned; the keys of the messages if they are jobs, else NULL */
    int count;
    int64_t checked_jobs;
};

/** Reports bus_error() for a record, and says what has been sent. */
static int
fail_record(struct ctl *ctl, struct produce *produce, const struct run *run, int64_t number)
{
    progress_clear(&produce->progress);
    return ctl_fail(ctl, "%s: %s %lld: %s; %s", produce->path, produce->is_json ? "line" : "record",
        (long long)number, bus_error(),
        run->only_checks || produce->records == 0
            ? "nothing was sent"
            : "the preceding records were sent, and no others");
}

static void
clear_collected(const struct produce *produce, struct run *run)
{
    for (int i = 0; produce->is_json && i < run->count; i++)
        free((void *)run->messages[i].headers);
    run->count = 0;
}

/** Passes the collected messages to the producer. */
static int
send_collected(struct ctl *ctl, struct produce *produce, struct run *run)
{
    int count = run->only_checks ? 0 : run->count;
    for (int i = 0; i < count; i++)
        delivery_count_prepare(&run->messages[i]);

    for (int sent = 0; sent < count;) {
        int rc = bus_send_many(produce->topic, run->messages + sent, count - sent);
        if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION && produce->is_json &&
            !produce->has_partition)
            err_hint(rc, "use -p any to ignore the partitions in the input");
        if (rc < 0)
            return fail_record(ctl, produce, run, run->numbers[sent]);

        produce->records += rc;
        if (run->ids && produce_confirm_jobs(ctl, produce, run->messages + sent, rc) != CTL_OK)
            return CTL_FAILED;
        sent += rc;
    }

    clear_collected(produce, run);
    if (!run->only_checks) {
        produce->bytes = run->input.consumed;
        progress_show(&produce->progress, run->input.consumed, produce->records);
    }
    return CTL_OK;
}

/** Fills in a message from delimited input. Returns 0, or an error with --strict. */
static int
parse_plain(struct produce *produce, const struct run *run, const char *record, size_t size,
    struct bus_message *message)
{
    *message = (struct bus_message){.key = produce->key,
        .key_size = produce->key ? strlen(produce->key) : 0,
        .value = record,
        .value_size = size,
        .headers = produce->headers,
        .header_count = produce->header_count};

    const char *delimiter = produce->key_delimiter;
    const char *found =
        delimiter ? memmem(record, size, delimiter, produce->key_delimiter_size) : NULL;
    if (found) {
        message->key = record;
        message->key_size = (size_t)(found - record);
        message->value = found + produce->key_delimiter_size;
        message->value_size = size - message->key_size - produce->key_delimiter_size;
    } else if (delimiter && produce->strict) {
        return err_set(
            BUS_ERR_INVALID_FORMAT, "no key delimiter '%s': add it or omit --strict", delimiter);
    } else if (delimiter && produce->without_key++ == 0) {
        produce->without_key_first = run->number;
        produce->without_key_path = produce->path;
    }

    if (produce->empty_is_null && message->value_size == 0)
        message->value = NULL;
    return 0;
}

static bool
is_blank(const char *line, size_t size)
{
    while (size > 0 && (line[size - 1] == ' ' || line[size - 1] == '\t' || line[size - 1] == '\r'))
        size--;
    return size == 0;
}

/** Makes a scheduled job of the message that is being collected, or else frees the message. */
static int
make_job(const struct produce *produce, struct run *run, struct bus_message *message)
{
    /* The checking pass sends nothing, but its records count too. */
    int64_t position = run->only_checks ? run->checked_jobs++ : produce->records + run->count;
    int rc = produce_make_job(&produce->later, position, message, run->ids[run->count]);
    if (rc < 0 && produce->is_json)
        free((void *)message->headers);
    return rc;
}

/** Returns true if a first record that begins like the mark of UTF-16 has a binary key instead. */
static bool
has_binary_key(
    const struct produce *produce, const struct run *run, const char *record, size_t size)
{
    const char *delimiter = produce->key_delimiter;
    if (!delimiter || !memmem(record, size, delimiter, produce->key_delimiter_size))
        return false;

    /* In UTF-16, half of a character can look like the delimiter, or like the end of the record. So
     * examine all that has been read. */
    return !encoding_is_wide_text_with(run->input.buffer, run->input.used, delimiter[0]);
}

/**
 * Returns true if what seems to be a line is a file whose lines end with CR alone: a second key
 * follows the CR, and the file has no newline, or only one that a shell has added. Any other CR is
 * part of a value.
 */
static bool
has_cr_line_ends(
    const struct produce *produce, const struct run *run, const char *line, size_t size)
{
    const char *cr = memchr(line, '\r', size);
    if (!cr || !produce->key_delimiter || produce->has_separator)
        return false;

    size_t remaining = size - (size_t)(cr - line);
    bool has_second_key =
        memmem(cr, remaining, produce->key_delimiter, produce->key_delimiter_size) != nullptr;
    return has_second_key && (run->number == 1 || run->input.is_exhausted);
}

/**
 * Removes what Windows and spreadsheets add to a text: the byte-order mark at its start, and the CR
 * before each newline. Returns 0, PRODUCE_SKIP if only a mark is left, or INVALID_FORMAT.
 */
static int
trim_text(const struct produce *produce, const struct run *run, const char **record, size_t *size)
{
    /* After `cat a.csv b.csv`, any line can be the start of a file. But a later record that begins
     * like UTF-16 has a binary key, and with -D, so may one that begins like UTF-8. */
    bool is_first = run->number == 1;
    int mark_size = is_first || !produce->has_separator ? encoding_skip_mark(*record, *size) : 0;
    if (mark_size < 0 && is_first && !has_binary_key(produce, run, *record, *size))
        return mark_size;
    if (mark_size > 0) {
        *record += mark_size;
        *size -= (size_t)mark_size;
    }

    if (has_cr_line_ends(produce, run, *record, *size))
        return err_set(BUS_ERR_INVALID_FORMAT,
            "the lines end with a carriage return alone: use -D '\\r', or -D '\\n' if that is part "
            "of a value");

    bool has_delimiter = !run->input.is_exhausted;
    if (*size == 0)
        return has_delimiter ? 0 : PRODUCE_SKIP;

    /* With -D, the user has said what ends a record, and a binary value may end with a CR. */
    if (has_delimiter && !produce->has_separator && (*record)[*size - 1] == '\r')
        (*size)--;
    return 0;
}

/** Fills in a message. Returns 0, PRODUCE_SKIP, or an error if the record is invalid. */
static int
parse_record(struct produce *produce, const struct run *run, const char *record, size_t size,
    struct bus_message *message)
{
    bool is_text = produce->is_json || produce->key_delimiter;
    int rc = is_text ? trim_text(produce, run, &record, &size) : 0;
    if (rc != 0)
        return rc;

    if (!produce->is_json)
        return parse_plain(produce, run, record, size, message);
    if (is_blank(record, size))
        return PRODUCE_SKIP;
    return produce_parse_json(record, size, produce->headers, produce->header_count, message);
}

/** Parses a record and adds it to the messages. Returns 0, or an error if it is invalid. */
static int
collect(struct produce *produce, struct run *run, const char *record, size_t size)
{
    struct bus_message *message = &run->messages[run->count];
    run->numbers[run->count] = ++run->number;

    int rc = parse_record(produce, run, record, size, message);
    if (rc == PRODUCE_SKIP)
        return 0;
    if (rc == 0 && run->ids)
        rc = make_job(produce, run, message);
    if (rc < 0)
        return rc;
    run->count++;

    /* -p overrides a partition in the input. Without -p, the checking pass rejects a partition that
     * the topic lacks. */
    if (produce->has_partition) {
        message->partition = (int32_t)produce->partition;
        message->has_partition = produce->partition != BUS_PARTITION_ANY;
    } else if (run->only_checks && message->partition >= bus_topic_partitions(produce->topic)) {
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "the topic has no partition %d: add partitions, or use -p any",
            (int)message->partition);
    }
    return 0;
}

/** Sends the records before the invalid one that bus_error() describes, and then reports it. */
static int
send_and_fail(struct ctl *ctl, struct produce *produce, struct run *run)
{
    char message[ERR_TEXT_BYTES_MAX];
    err_save(message, sizeof message);
    int code = send_collected(ctl, produce, run);
    err_set(BUS_ERR_INVALID_FORMAT, "%s", message);
    return code == CTL_OK ? fail_record(ctl, produce, run, run->number) : code;
}

/**
 * Waits for input while records are undelivered. A slow input would otherwise hide their failure
 * until its next record, which the command would then read and drop.
 */
static void
await_input_or_deliveries(const struct produce *produce, int fd)
{
    struct pollfd input = {.fd = fd, .events = POLLIN};
    while (delivery_count_get(&produce->deliveries) < produce->records &&
           !delivery_count_failed(&produce->deliveries) && !interrupted() &&
           poll(&input, 1, DELIVERY_POLL_MS) == 0)
        continue;
}

/** Sends the records that point into the buffer, then refills the buffer. */
static int
send_and_fill(struct ctl *ctl, struct produce *produce, struct run *run)
{
    int code = send_collected(ctl, produce, run);
    if (code == CTL_OK)
        await_input_or_deliveries(produce, run->input.fd);

    if (code == CTL_OK && !delivery_count_failed(&produce->deliveries) && !interrupted() &&
        input_fill(&run->input) < 0)
        code = fail_record(ctl, produce, run, run->number + 1);
    return code;
}

/** Reads the input to its end, and sends its records. */
static int
send_input(struct ctl *ctl, struct produce *produce, struct run *run)
{
    int code = CTL_OK, status = INPUT_MORE;

    /* A failed delivery ends the loop, and produce_finish() reports it. A signal ends it only when
     * more input is needed, so the complete records in the buffer are still sent. */
    while (code == CTL_OK && !delivery_count_failed(&produce->deliveries)) {
        char *record;
        size_t size;
        status = input_next(&run->input, &record, &size);
        if (status == INPUT_END || (status == INPUT_MORE && interrupted()))
            break;
        if (status == INPUT_MORE)
            code = send_and_fill(ctl, produce, run);
        else if (collect(produce, run, record, size) < 0)
            code = send_and_fail(ctl, produce, run);
        else if (run->count == MESSAGES_MAX)
            code = send_collected(ctl, produce, run);
    }

    if (code == CTL_OK && !delivery_count_failed(&produce->deliveries))
        code = send_collected(ctl, produce, run);

    /* With -w, the file is one record, so nothing is sent unless it was read to its end. */
    if (code == CTL_OK && produce->is_whole && status == INPUT_MORE && interrupted())
        code = ctl_fail(ctl, "interrupted: %s was not sent", produce->path);
    return code;
}

static int
read_file(struct ctl *ctl, struct produce *produce, int fd, bool only_checks)
{
    struct run run = {.only_checks = only_checks};
    if (produce_is_later(produce) && !(run.ids = calloc(MESSAGES_MAX, sizeof *run.ids)))
        return ctl_no_memory(ctl);
    if (input_init(&run.input, fd, produce->separator, produce->separator_size, &produce->limit) <
        0) {
        free(run.ids);
        return ctl_no_memory(ctl);
    }

    int code = send_input(ctl, produce, &run);
    clear_collected(produce, &run);
    input_fini(&run.input);
    free(run.ids);
    return code;
}

int
produce_file(struct ctl *ctl, struct produce *produce, int fd)
{
    return read_file(ctl, produce, fd, false);
}

int
produce_check_file(struct ctl *ctl, struct produce *produce, int fd)
{
    return read_file(ctl, produce, fd, true);
}

static void
report_without_key(struct ctl *ctl, const struct produce *produce)
{
    if (produce->without_key == 0)
        return;
    bool one = produce->without_key == 1;
    ctl_note(ctl,
        "%lld record%s without the key delimiter '%s' %s sent without a key, starting with record "
        "%lld of %s (use --strict to fail instead)",
        (long long)produce->without_key, one ? "" : "s", produce->key_delimiter,
        one ? "was" : "were", (long long)produce->without_key_first, produce->without_key_path);
}

int
produce_finish(struct ctl *ctl, struct produce *produce, int code)
{
    int rc = bus_flush(produce->producer, -1);
    long long delivered = delivery_count_get(&produce->deliveries);
    if (rc < 0) {
        code = ctl_fail_bus(ctl, rc, NULL);
        ctl_note(ctl, "%lld of %lld records are known to be stored", delivered,
            (long long)produce->records);
    }
    if (code == CTL_OK)
        report_without_key(ctl, produce);

    if (!ctl->json || produce_is_later(produce)) /* the output is the ids */
        return code;
    out_object(ctl->out, NULL);
    out_integer(ctl->out, "records", delivered);
    out_integer(ctl->out, "without_key", produce->without_key);
    out_boolean(ctl->out, "done", code == CTL_OK);
    out_end(ctl->out);
    return code;
}
