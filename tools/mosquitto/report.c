/* SPDX-License-Identifier: Apache-2.0
 * Notices and the limit on their rate; see report.h.
 */
#include "mosquitto/report.h"

#include "base/clock.h"
#include "base/list.h"
#include "base/math.h"
#include "mosquitto/api.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* A notice earns one line in each interval, and can save up a burst. */
enum { LINE_INTERVAL_MS = 60000, BURST_LINES = 5 };

static bool
is_event(enum notice_kind kind)
{
    return kind == NOTICE_EVENT || kind == NOTICE_LOSS;
}

void
report_set(
    struct report *report, struct notice *notice, enum notice_kind kind, const char *format, ...)
{
    char text[sizeof notice->text] = "";
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);

    pthread_mutex_lock(&report->lock);
    if (!*notice->text) {
        notice->allowed_ms = INT64_MIN;
        LL_APPEND(report->notices, notice);
    }

    /* An event is logged whenever it occurs, but a state only when it changes. */
    if (!notice->is_unlogged && (is_event(kind) || strcmp(text, notice->text) != 0)) {
        notice->is_unlogged = true;
        report->unlogged++;
    }

    memcpy(notice->text, text, sizeof text);
    notice->kind = kind;
    notice->count++;
    if (kind == NOTICE_LOSS) {
        report->lost++;
        report->last_loss = notice;
    }
    pthread_mutex_unlock(&report->lock);
}

void
report_resolve(struct report *report, struct notice *notice, const char *text)
{
    if (notice->kind == NOTICE_PROBLEM)
        report_set(report, notice, NOTICE_OK, "%s", text);
}

void
report_add_losses(struct report *report, struct notice *notice, int64_t count)
{
    pthread_mutex_lock(&report->lock);
    notice->count += count;
    report->lost += count;
    pthread_mutex_unlock(&report->lock);
}

static void
log_notice(const struct notice *notice)
{
    int level = notice->kind == NOTICE_OK ? MOSQ_LOG_NOTICE : MOSQ_LOG_WARNING;
    if (is_event(notice->kind))
        mosquitto_log_printf(level, "shmbus: %s (%" PRId64 " so far)", notice->text, notice->count);
    else
        mosquitto_log_printf(level, "shmbus: %s", notice->text);
}

void
report_log(struct report *report, bool is_final)
{
    pthread_mutex_lock(&report->lock);
    for (struct notice *n = report->notices; n && report->unlogged > 0; n = n->next) {
        if (!n->is_unlogged)
            continue;

        int64_t now_ms = clock_mono_ms();
        if (now_ms < n->allowed_ms && !is_final)
            continue;
        int64_t saved_since_ms = now_ms - (BURST_LINES - 1) * LINE_INTERVAL_MS;
        n->allowed_ms = max_i64(n->allowed_ms, saved_since_ms) + LINE_INTERVAL_MS;

        n->is_unlogged = false;
        report->unlogged--;
        log_notice(n);
    }
    pthread_mutex_unlock(&report->lock);
}

struct link_status
report_status(struct report *report)
{
    struct link_status status = {.is_connected = true};
    pthread_mutex_lock(&report->lock);
    for (const struct notice *n = report->notices; n; n = n->next)
        if (n->kind == NOTICE_PROBLEM && status.waiting++ == 0)
            memcpy(status.problems[LINK_STUCK], n->text, LINK_PROBLEM_BYTES);
    status.skipped = report->lost;
    if (report->last_loss)
        memcpy(status.problems[LINK_SKIPPED], report->last_loss->text, LINK_PROBLEM_BYTES);
    pthread_mutex_unlock(&report->lock);
    return status;
}
