/* SPDX-License-Identifier: Apache-2.0
 * Collects the problems that the health checks find.
 */
#include "api/status/health_survey.h"

#include "base/check.h"
#include "base/programs.h"
#include "base/utf8.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static const struct {
    const char *name, *hint;
    enum health_class problem_class;
    enum health_stop_rule stop_rule;
} checks[HEALTH_CHECKS] = {
#define X(ID, name, CLASS, STOP, hint, text) {name, hint, HEALTH_##CLASS, STOP_##STOP},
#include "api/status/health.def"
#undef X
};

#define X(ID, name, CLASS, STOP, hint, text)                                                       \
    static_assert(HEALTH_##CLASS == HEALTH_BUS || STOP_##STOP == STOP_SAFE,                        \
        "only the state of the bus may hold up a rolling restart");
#include "api/status/health.def"
#undef X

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

/** Returns "FIRST; SECOND" in the arena, or `first` if that includes `second`. */
static const char *
join_texts(struct survey *s, const char *first, const char *second)
{
    if (strstr(first, second))
        return first;

    size_t size = strlen(first) + strlen(second) + sizeof "; ";
    char *text = arena_alloc(s->arena, size);
    if (!text) {
        s->is_out_of_memory = true;
        return first;
    }
    snprintf(text, size, "%s; %s", first, second);
    return text;
}

/** Combines two findings of one check. `first` is at least as severe as `second`. */
static struct health_problem
merge_problems(struct survey *s, struct health_problem first, struct health_problem second)
{
    first.message = join_texts(s, first.message, second.message);
    first.hint = join_texts(s, first.hint, second.hint);
    first.is_unsafe_to_stop |= second.is_unsafe_to_stop;
    return first;
}

/** Adds a problem, or merges it with that of the same check. Keeps the most severe ones first. */
static void
insert_problem(struct survey *s, struct health_problem problem)
{
    struct health_report *report = s->report;
    const struct health_problem *known = health_find_problem(report, problem.check);
    size_t at = known ? (size_t)(known - report->problems) : report->count++;
    MUST(at < HEALTH_CHECKS);

    if (known && known->severity >= problem.severity)
        problem = merge_problems(s, *known, problem);
    else if (known)
        problem = merge_problems(s, problem, *known);

    for (; at > 0 && report->problems[at - 1].severity < problem.severity; at--)
        report->problems[at] = report->problems[at - 1];
    report->problems[at] = problem;
    report->severity = report->problems[0].severity;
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
    size_t size = utf8_replace_controls(message, strlen(message), '?');

    kind.message = arena_string(s->arena, message, size);
    if (kind.message)
        insert_problem(s, kind);
    else
        s->is_out_of_memory = true;
}

struct health_problem
health_warning(enum health_check_id check)
{
    return (struct health_problem){.severity = HEALTH_WARNING,
        .problem_class = checks[check].problem_class,
        .is_unsafe_to_stop = checks[check].stop_rule == STOP_UNSAFE,
        .check = checks[check].name,
        .hint = checks[check].hint};
}

struct health_problem
health_critical(enum health_check_id check)
{
    /* Otherwise, any user could make /healthz fail with a group or a topic of its own. */
    MUST(checks[check].problem_class == HEALTH_BUS);

    struct health_problem problem = health_warning(check);
    problem.severity = HEALTH_CRITICAL;
    problem.is_unsafe_to_stop = checks[check].stop_rule != STOP_SAFE;
    return problem;
}

void
survey_add_subjects(
    struct survey *s, struct subjects *subjects, const char *what, struct health_problem kind)
{
    if (subjects->count > 0)
        survey_add_problem(s, kind, "%s: %s", what, subjects_text(subjects));
}

const struct health_problem *
health_find_problem(const struct health_report *report, const char *check)
{
    for (size_t i = 0; i < report->count; i++)
        if (strcmp(report->problems[i].check, check) == 0)
            return &report->problems[i];
    return NULL;
}

const struct node_info *
survey_find_node(const struct survey *s, int32_t id)
{
    const struct node_info *node = image_find_node(s->image, id);
    return node && (node_has_any_role(node) || id == s->image->local_node) ? node : NULL;
}
