/* SPDX-License-Identifier: Apache-2.0
 * `cluster log`: prints the topic __cluster_metadata, one line for each change.
 */
#include "busctl/cli/command.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/stdout.h"

#include <string.h>
#include <time.h>

#define TOPIC "__cluster_metadata"

enum { RECORDS_MAX = 64, POLL_MS = 500 };

static const struct opt_def options[] = {
    {'f', "follow", NULL, "keep printing new changes", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {"$0 cluster log", "$0 cluster log -f", NULL};

static void
print_json(struct out *out, const struct bus_record *record)
{
    out_object(out, NULL);
    out_integer(out, "offset", record->offset);
    out_time(out, "time", record->timestamp_ms);
    out_bytes(out, "type", record->key, record->key_size);
    out_bytes(out, "text", record->value, record->value_size);
    out_end(out);
    out_flush(out);
}

/** Repeats the time and the offset on each line, so that grep can select any. */
static void
print_text(const struct bus_record *record)
{
    char when[32] = "";
    struct tm local;
    time_t seconds = (time_t)(record->timestamp_ms / 1000);
    if (localtime_r(&seconds, &local))
        strftime(when, sizeof when, "%Y-%m-%d %H:%M:%S", &local);

    const char *text = record->value;
    for (size_t at = 0; at < record->value_size;) {
        const char *end = memchr(text + at, '\n', record->value_size - at);
        size_t n = end ? (size_t)(end - text) - at : record->value_size - at;
        printf("%s.%03d %6lld  %.*s\n", when, (int)(record->timestamp_ms % 1000),
            (long long)record->offset, (int)n, text + at);
        at += n + 1;
    }
}

static int
print_all(struct ctl *ctl, struct bus_consumer *consumer, bool follows)
{
    const struct bus_assignment all = {.topic = TOPIC, .offset = BUS_OFFSET_BEGINNING};
    int64_t next = 0, end = INT64_MAX;
    int rc = bus_assign(consumer, &all, 1), code = CTL_OK;
    if (rc == 0 && !follows)
        rc = bus_end_offset(consumer, TOPIC, 0, &end);

    while (rc >= 0 && code == CTL_OK && next < end && !interrupted() && !stdout_error()) {
        struct bus_record records[RECORDS_MAX];
        rc = bus_poll(consumer, records, RECORDS_MAX, POLL_MS);
        for (int i = 0; i < rc; i++) {
            if (ctl->json)
                print_json(ctl->out, &records[i]);
            else
                print_text(&records[i]);
            next = records[i].offset + 1;
        }
        code = ctl_flush(ctl);
    }

    return rc < 0 && !interrupted() ? ctl_fail_bus(ctl, rc, NULL) : code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct bus_consumer *consumer;
    bool follows = false;
    while (opts_next(opts) != OPTS_END)
        follows = true;
    int code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    int rc = bus_consumer_open(ctl->bus, NULL, &consumer);
    if (rc < 0) {
        code = ctl_fail_bus(ctl, rc, NULL);
    } else {
        interrupt_catch(consumer);
        code = print_all(ctl, consumer, follows);
        interrupt_release();
        bus_consumer_close(&consumer, -1);
    }
    return code;
}

const struct command command_cluster_log = {
    .group = "cluster",
    .name = "log",
    .arguments = "",
    .text = "Show the changes to topics, brokers, leaders and settings, with their causes.",
    .options = options,
    .examples = examples,
    .run = run,
};
