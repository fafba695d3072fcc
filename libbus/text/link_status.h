/* SPDX-License-Identifier: Apache-2.0
 * The status that shmbus-forward and the plug-in for Mosquitto report to busd. A link has a group
 * and a topic of the same name. Its status is the metadata of that group's offset in partition 0 of
 * that topic.
 *
 * Thread: any.
 */
#ifndef TEXT_LINK_STATUS_H
#define TEXT_LINK_STATUS_H

#include <stdbool.h>
#include <stdint.h>

#define LINK_NAME_PREFIX "shmbus-forward."
#define LINK_MOSQUITTO_PREFIX "shmbus-mosquitto."

enum { LINK_PROBLEM_BYTES = 512, LINK_STATUS_BYTES = 2048 };

enum link_problem { LINK_DOWN, LINK_STUCK, LINK_SKIPPED, LINK_PROBLEMS };

struct link_status {
    bool is_connected;
    int64_t contact_ms; /* the last response of the remote cluster, on the wall clock; or 0 */
    int64_t loss_ms;    /* the last event of LINK_SKIPPED, on the wall clock; or 0 */
    int64_t lag;        /* offsets */
    int64_t waiting;    /* topics and partitions that wait after a failure */
    int64_t skipped, dead_letters, looped;            /* records, since the link was created */
    char problems[LINK_PROBLEMS][LINK_PROBLEM_BYTES]; /* "" if there is none of that kind */
};

/** Returns true if a group or a topic has the name of a link. */
bool link_is_name(const char *name);

/** Writes a status to `text`, which has LINK_STATUS_BYTES. */
void link_status_format(const struct link_status *status, char *text);

/**
 * Parses untrusted text. The problems become printable ASCII. Fails like stored_text_check(), and
 * then leaves a zeroed status.
 */
int link_status_parse(const char *text, struct link_status *status);

#endif
