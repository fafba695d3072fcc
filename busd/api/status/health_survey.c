/* SPDX-License-Identifier: Apache-2.0
 * Collects the problems that the health checks find.
 */
#include "api/status/health_survey.h"

#include "base/check.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

void
subjects_add(struct subjects *subjects, const char *format, ...)
{
    if (subjects->count++ >= SUBJECTS_NAMED_MAX)
        return;
    char *end = subjects->names + strlen(subjects->names);
    if (subjects->count > 1)
        end += snprintf(end, sizeof ", ", ", ");
    va_list args;
    va_start(args, format);
    vsnprintf(end, SUBJECT_BYTES, format, args);
    va_end(args);
}

const char *
subjects_text(struct subjects *subjects)
{
    size_t used = strlen(subjects->names);
    if (subjects->count > SUBJECTS_NAMED_MAX)
        snprintf(subjects->names + used, sizeof subjects->names - used, " and %d more",
            subjects->count - SUBJECTS_NAMED_MAX);
    return subjects->names;
}

void
survey_add_problem(struct survey *s, struct health_problem kind, const char *format, ...)
{
    char message[HEALTH_MESSAGE_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof message, format, args);
    va_end(args);
    /* Clients choose the names of groups and members, which must not start a line of their own. */
    for (char *c = message; *c; c++)
        if (iscntrl((unsigned char)*c))
            *c = '?';
    kind.message = arena_string(s->arena, message, strlen(message));
    s->is_out_of_memory |= !kind.message;

    struct health_report *report = s->report;
    MUST(report->count < HEALTH_PROBLEMS_MAX);
    size_t at = report->count++;
    for (; at > 0 && report->problems[at - 1].severity < kind.severity; at--)
        report->problems[at] = report->problems[at - 1];
    report->problems[at] = kind;
    report->severity = report->problems[0].severity;
}

struct health_problem
health_warning(const char *check, const char *hint)
{
    return (struct health_problem){.severity = HEALTH_WARNING, .check = check, .hint = hint};
}

struct health_problem
health_critical(const char *check, const char *hint)
{
    return (struct health_problem){.severity = HEALTH_CRITICAL, .check = check, .hint = hint};
}

void
survey_add_subjects(
    struct survey *s, struct subjects *subjects, const char *what, struct health_problem kind)
{
    if (subjects->count > 0)
        survey_add_problem(s, kind, "%s: %s", what, subjects_text(subjects));
}
