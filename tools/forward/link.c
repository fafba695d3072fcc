/* SPDX-License-Identifier: Apache-2.0
 * What both directions of a link share; see link.h.
 */
#include "forward/link.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/math.h"

#include <inttypes.h>
#include <malloc.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    STOP_TIMEOUT_S = 5,
    REPEAT_MS = 600000,
    DEFAULT_MESSAGE_BYTES = 1048588, /* Kafka's max.message.bytes */
    ORIGIN_BYTES_MAX = 128,
};

static volatile sig_atomic_t is_stopping;

void
topic_settings_inherit(struct topic_settings *settings, const char *name, const char *value)
{
    /* Retention and replication depend on a cluster's disks, so the target's defaults apply. */
    static const char *const names[] = {"cleanup.policy", "delete.retention.ms",
        "min.compaction.lag.ms", "max.message.bytes", "message.timestamp.type", NULL};
    const char *const *known = names;
    while (*known && strcmp(*known, name) != 0)
        known++;
    if (!*known || !value || settings->count == sizeof settings->items / sizeof *settings->items)
        return;
    char *copy = settings->values[settings->count];
    if (strcmp(name, "max.message.bytes") == 0) {
        /* Records are batched again, so a small limit would reject records that were valid. */
        int64_t bytes = max_i64(strtoll(value, NULL, 10), DEFAULT_MESSAGE_BYTES);
        snprintf(copy, sizeof *settings->values, "%" PRId64,
            min_i64(bytes, INT32_MAX - ORIGIN_BYTES_MAX) + ORIGIN_BYTES_MAX);
    } else {
        snprintf(copy, sizeof *settings->values, "%s",
            strcmp(name, "message.timestamp.type") == 0 ? "CreateTime" : value);
    }
    settings->items[settings->count++] = (struct bus_setting){*known, copy};
}

static bool
equals(const void *bytes, size_t size, const char *text)
{
    return bytes && size == strlen(text) && memcmp(bytes, text, size) == 0;
}

bool
header_names_origin(const struct bus_record_header *header, const char *cluster_id)
{
    return equals(header->key, header->key_size, ORIGIN_HEADER) &&
           equals(header->value, header->value_size, cluster_id);
}

int
link_config(const char *const *pairs, struct bus_config **config)
{
    *config = bus_config_new();
    int rc = *config ? 0 : err_no_memory();
    for (; rc == 0 && pairs[0]; pairs += 2)
        rc = bus_config_set(*config, pairs[0], pairs[1]);
    return rc;
}

static void
on_signal(int number)
{
    /* librdkafka's calls cannot be interrupted, and ending at any point loses nothing. */
    if (number == SIGALRM || is_stopping)
        _exit(0);
    is_stopping = true;
    alarm(STOP_TIMEOUT_S);
}

void
link_catch_signals(void)
{
    const struct sigaction action = {.sa_handler = on_signal};
    sigaction(SIGTERM, &action, NULL);
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGALRM, &action, NULL);
    signal(SIGPIPE, SIG_IGN);
}

bool
link_is_stopping(void)
{
    return is_stopping;
}

void
link_sleep_until(int64_t time_ms)
{
    int64_t left_ms;
    while (!is_stopping && (left_ms = time_ms - clock_mono_ms()) > 0)
        poll(NULL, 0, (int)min_i64(left_ms, 1000));
}

int64_t
link_transfer_ms(const struct link *link, int64_t bytes)
{
    return bytes * 1000 / link->rate;
}

void
link_report(enum trace_level level, const char *format, ...)
{
    enum { SLOTS = 256 };
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static struct logged_line {
        uint64_t hash;
        int64_t time_ms;
    } lines[SLOTS];
    char text[2 * ERR_TEXT_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);

    struct logged_line line = {hash_bytes(text, strlen(text)), clock_mono_ms()};
    struct logged_line *slot = &lines[line.hash % SLOTS];
    pthread_mutex_lock(&lock);
    if (slot->hash != line.hash || line.time_ms - slot->time_ms >= REPEAT_MS) {
        *slot = line;
        trace(level, "%s", text);
    }
    pthread_mutex_unlock(&lock);
}

void
link_report_skipped(const char *topic, int32_t partition, int64_t from, int64_t to)
{
    link_report(TRACE_ERROR,
        "%s-%d: skipped %" PRId64 " records from offset %" PRId64
        ", which were deleted before they were forwarded: raise the topic's retention",
        topic, partition, to - from, from);
}

void
link_release_memory(void)
{
#ifdef __GLIBC__
    malloc_trim(0);
#endif
}
