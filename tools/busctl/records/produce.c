/* SPDX-License-Identifier: Apache-2.0
 * `produce`: option parsing, and the loop over the input files.
 *
 * A record that was sent cannot be taken back, so all files are checked before the first is sent.
 * See docs/design/tools-and-tests.md.
 */
#include "busctl/records/produce.h"
#include "base/array.h"
#include "base/err.h"
#include "base/trusted_path.h"
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/text.h"
#include "busctl/records/input.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    OPT_ACKS = OPT_LONG,
    OPT_COMPRESSION,
    OPT_LINGER,
    OPT_STRICT,
    OPT_KEY,
    OPT_DELAY,
    OPT_AT,
    OPT_NAME
};

static const struct opt_def options[] = {
    {'k', "key-delimiter", "DELIM", "split each record into key and value at the first DELIM",
        OPT_NOTHING},
    {OPT_KEY, "key", "KEY", "give every record this key", OPT_NOTHING},
    {'w', "whole", NULL, "send each file as one record", OPT_NOTHING},
    {'J', "json-records", NULL,
        "read one JSON object per line, as 'consume -J' prints them; files are checked before "
        "anything is sent",
        OPT_NOTHING},
    {'D', "delimiter", "DELIM", "record delimiter; default: \\n", OPT_NOTHING},
    {'H', "header", "NAME=VALUE", "add a header to every record; may be repeated", OPT_NOTHING},
    {'p', "partition", "N|any",
        "send to this partition, or choose it by key; default: any, or with -J the record's own",
        OPT_NOTHING},
    {'Z', "null", NULL, "send empty values as null (tombstones)", OPT_NOTHING},
    {OPT_DELAY, "delay", "DURATION",
        "schedule each record as a job that is due after this time, such as 90s or 1h30m, and "
        "print its id",
        OPT_NOTHING},
    {OPT_AT, "at", "TIME", "likewise, due at 2027-03-01T08:00:00Z, the next 14:00, or a Unix time",
        OPT_NOTHING},
    {OPT_NAME, "name", "NAME",
        "name the scheduled job; it replaces one with the same time and name; default: random",
        OPT_NOTHING},
    {OPT_ACKS, "acks", "0|1|all", "acknowledgement level; default: all (on stable storage)",
        OPT_NOTHING},
    {OPT_COMPRESSION, "compression", "none|zstd|lz4|snappy|gzip", "compression codec for batches",
        OPT_NOTHING},
    {OPT_LINGER, "linger", "MS", "how long to wait for more records to fill a batch; default: 0",
        OPT_NOTHING},
    {OPT_STRICT, "strict", NULL, "fail on a record without the key delimiter", OPT_NOTHING},
    {'X', "set", "NAME=VALUE",
        "set a producer setting (see 'config list -s producer'); may be repeated",
        OPT_CLIENT_SETTING},
    {0},
};

static const char *const examples[] = {
    "echo hello | $0 produce greetings",
    "echo hello | $0 produce --delay 1h greetings",
    "$0 produce -k : users /etc/passwd",
    "$0 produce -D '\\n\\n' packages /var/lib/dpkg/status",
    "$0 produce --whole --key passwd logs /etc/passwd",
    "$0 consume -e -J users | $0 produce -J logs",
    "journalctl -f -o json | $0 produce --acks 1 -H source=journal logs",
    NULL,
};

static void
release(struct produce *produce)
{
    free(produce->headers);
    produce->headers = NULL;
    bus_config_free(&produce->config);
}

static int
add_header(struct opts *opts, struct produce *produce)
{
    char *value = strchr(opts->value, '=');
    if (!value)
        return ctl_usage(opts->ctl, "invalid -H '%s': expected NAME=VALUE", opts->value);
    *value++ = '\0';
    if (!ARRAY_RESERVE(produce->headers, produce->header_capacity, produce->header_count + 1))
        return ctl_no_memory(opts->ctl);
    produce->headers[produce->header_count++] =
        (struct bus_header){.key = opts->value, .value = value, .value_size = strlen(value)};
    return CTL_OK;
}

static int
parse_delimiter(struct opts *opts, const char **text, size_t *size)
{
    /* The strings of argv are writable. */
    if (text_unescape((char *)opts->value, size) < 0)
        return ctl_usage(opts->ctl, "%s", bus_error());
    if (*size == 0)
        return ctl_usage(opts->ctl, "the delimiter must not be empty");
    *text = opts->value;
    return CTL_OK;
}

static int
parse_option(struct opts *opts, struct produce *produce, int key)
{
    switch (key) {
    case 'k':
        return parse_delimiter(opts, &produce->key_delimiter, &produce->key_delimiter_size);
    case OPT_KEY:
        produce->key = opts->value;
        return CTL_OK;
    case 'w':
        produce->is_whole = true;
        return CTL_OK;
    case 'J':
        produce->is_json = true;
        return CTL_OK;
    case 'D':
        produce->has_separator = true;
        return parse_delimiter(opts, &produce->separator, &produce->separator_size);
    case 'H':
        return add_header(opts, produce);
    case 'p':
        produce->has_partition = true;
        produce->partition = BUS_PARTITION_ANY;
        if (strcmp(opts->value, "any") == 0)
            return CTL_OK;
        return opts_number(opts, "-p", 0, INT32_MAX, &produce->partition);
    case 'Z':
        produce->empty_is_null = true;
        return CTL_OK;
    case OPT_DELAY:
        return produce_parse_delay(opts, &produce->later);
    case OPT_AT:
        return produce_parse_at(opts, &produce->later);
    case OPT_NAME:
        produce->later.name = opts->value;
        return CTL_OK;
    case OPT_ACKS:
        return opts_config(opts, produce->config, "acks", opts->value);
    case OPT_COMPRESSION:
        return opts_config(opts, produce->config, "compression.type", opts->value);
    case OPT_LINGER:
        return opts_config(opts, produce->config, "linger.ms", opts->value);
    case OPT_STRICT:
        produce->strict = true;
        return CTL_OK;
    default:
        return opts_config_pair(opts, produce->config);
    }
}

static int
parse(struct opts *opts, struct produce *produce)
{
    int code = CTL_OK;
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;)
        code = parse_option(opts, produce, key);
    if (code != CTL_OK)
        return code;

    /* With -J, each line gives its own key and value, including null ones. With -w, the whole file
     * is one value, so there is nothing to split. */
    bool splits = produce->key_delimiter || produce->has_separator;
    if (produce->is_json && (splits || produce->key || produce->is_whole || produce->empty_is_null))
        return ctl_usage(opts->ctl, "-J cannot be used with -k, --key, -w, -D or -Z");
    if (produce->is_whole && splits)
        return ctl_usage(opts->ctl, "-w cannot be used with -k or -D; for a key, use --key");
    if (produce->key && produce->key_delimiter)
        return ctl_usage(opts->ctl, "--key cannot be used with -k");

    if (produce->is_whole)
        produce->separator_size = 0;
    code = opts_expect(opts, 1, -1, "topic name");
    return code == CTL_OK ? produce_check_later(opts->ctl, produce, *opts_arguments(opts)) : code;
}

/** Validates the records of a regular file. Standard input is rewound, so that it can be sent. */
static int
check_records(struct ctl *ctl, struct produce *produce, const char *path, bool is_stdin)
{
    int fd = is_stdin ? STDIN_FILENO : trusted_path_open(path, TRUSTED_ANY_KIND);
    if (fd < 0)
        return ctl_fail(ctl, "cannot open %s; nothing was sent", err_text());

    off_t start = lseek(fd, 0, SEEK_CUR);
    int code = start < 0 ? CTL_OK : produce_check_file(ctl, produce, fd);

    if (!is_stdin)
        close(fd);
    else if (start >= 0 && lseek(fd, start, SEEK_SET) < 0 && code == CTL_OK)
        code = ctl_fail(ctl, "cannot rewind standard input: %s; nothing was sent", strerror(errno));
    return code;
}

/**
 * Checks that a file can be read and, if it can be read twice, that its records are valid. A FIFO
 * is not opened, because its writer would notice.
 */
static int
check_path(struct ctl *ctl, struct produce *produce, const char *path)
{
    bool is_stdin = strcmp(path, "-") == 0;
    struct stat status;
    produce->path = is_stdin ? "standard input" : path;

    /* A missing file without a directory may be a text that the user has meant to send. */
    if (!is_stdin && !strchr(path, '/') && access(path, F_OK) < 0 && errno == ENOENT)
        return ctl_fail(ctl,
            "cannot open %s: %s; nothing was sent. To send a text instead of a file, run: "
            "echo TEXT | %s produce TOPIC",
            path, strerror(ENOENT), ctl->program);

    if (is_stdin ? fstat(STDIN_FILENO, &status) < 0
                 : stat(path, &status) < 0 || access(path, R_OK) < 0)
        return ctl_fail(
            ctl, "cannot open %s: %s; nothing was sent", produce->path, strerror(errno));
    if (S_ISDIR(status.st_mode))
        return ctl_fail(ctl, "%s is a directory; nothing was sent", produce->path);

    /* Only a regular file can be read twice, and only these options can reject a record. */
    if (!S_ISREG(status.st_mode) || !(produce->is_json || produce->strict || produce->later.name))
        return CTL_OK;
    return check_records(ctl, produce, path, is_stdin);
}

/** Sends the records of one file; "-" is standard input. */
static int
send_path(struct ctl *ctl, struct produce *produce, const char *path)
{
    bool is_stdin = strcmp(path, "-") == 0;
    struct stat status;
    produce->path = is_stdin ? "standard input" : path;
    int fd = is_stdin ? STDIN_FILENO : trusted_path_open(path, TRUSTED_ANY_KIND);
    if (fd < 0)
        return ctl_fail(ctl, "cannot open %s", err_text());

    int code;
    if (fstat(fd, &status) < 0) {
        code = ctl_fail(ctl, "cannot stat %s: %s", path, strerror(errno));
    } else {
        /* Show progress only for a regular file. Any other input, even a pipe, may be what the user
         * is typing on the same terminal. */
        produce->progress = (struct progress){0};
        if (S_ISREG(status.st_mode))
            progress_init(&produce->progress, "sent", status.st_size);

        produce->bytes = 0;
        code = produce_file(ctl, produce, fd);
        progress_clear(&produce->progress);
        /* A signal is the normal way to end a stream. Only a regular file has a known size, which
         * shows that a part of it was not sent. */
        if (code == CTL_OK && interrupted() && S_ISREG(status.st_mode) &&
            produce->bytes < status.st_size)
            code = ctl_fail(ctl, "interrupted: %s was sent only up to byte %lld", path,
                (long long)produce->bytes);
    }

    if (!is_stdin)
        close(fd);
    return code;
}

static int
send_all(struct ctl *ctl, struct produce *produce, char **paths)
{
    static char *const standard_input[] = {"-", NULL};
    int code = CTL_OK;
    char *const *path = *paths ? paths : standard_input;

    for (size_t i = 0; path[i] && code == CTL_OK; i++)
        code = check_path(ctl, produce, path[i]);

    interrupt_catch(NULL);
    for (;
         *path && code == CTL_OK && !interrupted() && !delivery_count_failed(&produce->deliveries);
         path++)
        code = send_path(ctl, produce, *path);
    if (*path && code == CTL_OK && interrupted())
        code = ctl_fail(ctl, "interrupted: %s was not sent", *path);

    code = produce_finish(ctl, produce, code);
    interrupt_release();
    return code;
}

static int
run_producer(struct ctl *ctl, struct produce *produce, char **arguments)
{
    struct bus *bus;
    struct bus_producer *producer = NULL;
    int code = ctl_connect_with(ctl, produce->config, &bus);
    if (code != CTL_OK)
        return code;

    char later[LATER_TOPIC_BYTES];
    bool is_later = produce_is_later(produce) && later_topic_name(arguments[0], later);

    int rc = bus_producer_open(bus, produce->config, &producer);
    if (rc == 0) {
        bus_producer_on_delivery(producer, delivery_count_update, &produce->deliveries);
        rc = bus_producer_topic(producer, is_later ? later : arguments[0], &produce->topic);
    }

    if (rc < 0) {
        code = ctl_fail_bus(ctl, rc, arguments[0]);
    } else {
        produce->producer = producer;
        produce->limit = record_limit_make(bus, produce->config, arguments[0]);
        if (produce->is_json)
            produce->limit.expansion = strlen("\\u0000");
        code = send_all(ctl, produce, arguments + 1);
    }

    bus_producer_close(&producer, 0);
    bus_close(&bus);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct produce produce = {
        .partition = BUS_PARTITION_ANY, .separator = "\n", .separator_size = 1};
    produce.config = bus_config_new();
    if (!produce.config)
        return ctl_no_memory(ctl);
    int code = opts_config(opts, produce.config, "batch.size", "256k");
    if (code == CTL_OK)
        code = parse(opts, &produce);
    if (code == CTL_OK)
        code = run_producer(ctl, &produce, opts_arguments(opts));
    release(&produce);
    return code;
}

const struct command command_produce = {
    .name = "produce",
    .arguments = "TOPIC [FILE]...",
    .text = "Send each line of the files, or of standard input, as a record.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_FILE,
    .run = run,
};
