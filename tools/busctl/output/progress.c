/* SPDX-License-Identifier: Apache-2.0
 * Draws and erases the progress line.
 */
#include "busctl/output/progress.h"

#include "base/clock.h"

#include <stdio.h>
#include <termios.h>
#include <unistd.h>

enum { FIRST_AFTER_MS = 1000, EVERY_MS = 200, BAR_COLUMNS = 20 };

bool
progress_may_draw(void)
{
    /* A line editor, a pager and a password prompt all turn off the terminal's echo. */
    struct termios modes;
    if (tcgetattr(STDERR_FILENO, &modes) < 0 || !(modes.c_lflag & ECHO))
        return false;

    /* The call fails if this is not the controlling terminal, as under `su -c`. */
    pid_t foreground = tcgetpgrp(STDERR_FILENO);
    return foreground < 0 || foreground == getpgrp();
}

void
progress_init(struct progress *progress, const char *what, int64_t total_bytes)
{
    int64_t now_ms = clock_mono_ms();
    *progress = (struct progress){.what = what,
        .total = total_bytes,
        .started_ms = now_ms,
        .next_ms = now_ms + FIRST_AFTER_MS,
        .on = isatty(STDERR_FILENO)};
}

bool
progress_due(struct progress *progress)
{
    if (!progress->on || clock_mono_ms() < progress->next_ms)
        return false;
    if (progress_may_draw())
        return true;

    /* The cursor's line now belongs to another program. The job may return to the foreground. */
    progress->shown = false;
    progress->next_ms = clock_mono_ms() + EVERY_MS;
    return false;
}

static void
end_line(struct progress *progress, int64_t now_ms)
{
    fputs(progress->note, stderr);
    fflush(stderr);
    progress->shown = true;
    progress->next_ms = now_ms + EVERY_MS;
}

void
progress_show(struct progress *progress, int64_t bytes, int64_t records)
{
    if (!progress_due(progress))
        return;

    int64_t now_ms = clock_mono_ms();
    double seconds = (double)(now_ms - progress->started_ms) / 1000;
    double mib = (double)bytes / 1048576;
    fprintf(stderr, "\r\033[K%s %lld records, %.1f MiB, %.1f MiB/s", progress->what,
        (long long)records, mib, mib / seconds);
    if (progress->total > 0)
        fprintf(stderr, ", %.0f %%", 100 * (double)bytes / (double)progress->total);
    end_line(progress, now_ms);
}

static void
begin_bar(double fraction)
{
    fputs("\r\033[K[", stderr);
    for (int i = 0; i < BAR_COLUMNS; i++)
        fputc(i < (int)(fraction * (double)BAR_COLUMNS) ? '#' : '-', stderr);
}

void
progress_show_step(struct progress *progress, int64_t done, int64_t steps)
{
    if (!progress_due(progress))
        return;

    int64_t now_ms = clock_mono_ms();
    begin_bar((double)done / (double)steps);
    fprintf(stderr, "] %lld s, %s %lld of %lld", (long long)(now_ms - progress->started_ms) / 1000,
        progress->what, (long long)done + 1, (long long)steps);
    end_line(progress, now_ms);
}

void
progress_show_bar(struct progress *progress, int64_t bytes)
{
    if (!progress_due(progress))
        return;

    double fraction = progress->total > bytes ? (double)bytes / (double)progress->total : 1;
    begin_bar(fraction);
    fprintf(stderr, "] %3d %%, %s %.1f of %.1f MiB", (int)(100 * fraction), progress->what,
        (double)bytes / 1048576, (double)progress->total / 1048576);
    end_line(progress, clock_mono_ms());
}

void
progress_clear(struct progress *progress)
{
    if (progress->shown && progress_may_draw()) {
        fputs("\r\033[K", stderr);
        fflush(stderr);
    }
    progress->shown = false;
}
