/* SPDX-License-Identifier: Apache-2.0
 * The text of a link's status: a line of numbers, and a line for each kind of problem.
 */
#include "text/link_status.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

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
        "connected=%d contact=%" PRId64 " lag=%" PRId64 " waiting=%" PRId64 " skipped=%" PRId64
        " dead=%" PRId64 " looped=%" PRId64 " loss=%" PRId64,
        s->is_connected, s->contact_ms, s->lag, s->waiting, s->skipped, s->dead_letters, s->looped,
        s->loss_ms);

    for (int i = 0; i < LINK_PROBLEMS; i++) {
        size_t length = strlen(s->problems[i]);
        *text++ = '\n';
        copy_printable(text, s->problems[i], length);
        text += length;
    }
}

bool
link_status_parse(const char *text, struct link_status *s)
{
    int connected;
    s->loss_ms = 0; /* optional */
    if (sscanf(text,
            "connected=%1d contact=%18" SCNd64 " lag=%18" SCNd64 " waiting=%18" SCNd64
            " skipped=%18" SCNd64 " dead=%18" SCNd64 " looped=%18" SCNd64 " loss=%18" SCNd64,
            &connected, &s->contact_ms, &s->lag, &s->waiting, &s->skipped, &s->dead_letters,
            &s->looped, &s->loss_ms) < 7)
        return false;
    s->is_connected = connected == 1;

    for (int i = 0; i < LINK_PROBLEMS; i++) {
        if (!(text = strchr(text, '\n')))
            return false;
        size_t length = strcspn(++text, "\n");
        if (length >= LINK_PROBLEM_BYTES)
            return false;
        copy_printable(s->problems[i], text, length);
    }
    return true;
}
