/* SPDX-License-Identifier: Apache-2.0
 * The text of a link's status: a line of numbers (see stored_text.h), and a line for each problem.
 *
 *     version=0 connected=1 contact=1785585600000 lag=7 waiting=1 skipped=0 dead=0 looped=0 loss=0
 *     stuck=orders-0 waits at offset 12: ...
 */
#include "text/link_status.h"

#include "base/math.h"
#include "text/stored_text.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { STATUS_VERSION = 0 };

/* The text of a problem has no line breaks, so it cannot contain one of these. */
static const char *const problem_labels[LINK_PROBLEMS] = {
    [LINK_DOWN] = "\ndown=",
    [LINK_STUCK] = "\nstuck=",
    [LINK_SKIPPED] = "\nlost=",
};

bool
link_is_name(const char *name)
{
    return strncmp(name, LINK_NAME_PREFIX, strlen(LINK_NAME_PREFIX)) == 0 ||
           strncmp(name, LINK_MOSQUITTO_PREFIX, strlen(LINK_MOSQUITTO_PREFIX)) == 0;
}

static void
copy_printable(char *to, const char *from, size_t length)
{
    for (size_t i = 0; i < length; i++)
        to[i] = from[i] >= ' ' && from[i] <= '~' ? from[i] : '?';
    to[length] = '\0';
}

void
link_status_format(const struct link_status *s, char *text)
{
    text += snprintf(text, LINK_STATUS_BYTES,
        "version=%d connected=%d contact=%" PRId64 " lag=%" PRId64 " waiting=%" PRId64
        " skipped=%" PRId64 " dead=%" PRId64 " looped=%" PRId64 " loss=%" PRId64,
        STATUS_VERSION, s->is_connected, s->contact_ms, s->lag, s->waiting, s->skipped,
        s->dead_letters, s->looped, s->loss_ms);

    for (int i = 0; i < LINK_PROBLEMS; i++) {
        size_t length = strlen(s->problems[i]);
        if (length == 0)
            continue;

        memcpy(text, problem_labels[i], strlen(problem_labels[i]) + 1);
        text += strlen(text);
        copy_printable(text, s->problems[i], length);
        text += length;
    }
}

int
link_status_parse(const char *text, struct link_status *s)
{
    *s = (struct link_status){0};
    int rc = stored_text_check(text, "the status of the link", STATUS_VERSION);
    if (rc < 0)
        return rc;

    s->is_connected = stored_text_get(text, "connected", 0) == 1;
    s->contact_ms = stored_text_get(text, "contact", 0);
    s->lag = stored_text_get(text, "lag", 0);
    s->waiting = stored_text_get(text, "waiting", 0);
    s->skipped = stored_text_get(text, "skipped", 0);
    s->dead_letters = stored_text_get(text, "dead", 0);
    s->looped = stored_text_get(text, "looped", 0);
    s->loss_ms = stored_text_get(text, "loss", 0);

    for (int i = 0; i < LINK_PROBLEMS; i++) {
        const char *label = strstr(text, problem_labels[i]);
        if (!label)
            continue;

        const char *problem = label + strlen(problem_labels[i]);
        size_t length = min_size(strcspn(problem, "\n"), LINK_PROBLEM_BYTES - 1);
        copy_printable(s->problems[i], problem, length);
    }
    return 0;
}
