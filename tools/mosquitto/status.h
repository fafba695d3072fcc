/* SPDX-License-Identifier: Apache-2.0
 * Reports the plug-in's problems and losses to busd, as the status of a link (text/link_status.h),
 * so that they appear in its health checks and metrics.
 */
#ifndef MOSQUITTO_STATUS_H
#define MOSQUITTO_STATUS_H

#include "mosquitto/publisher.h"

/** Private to status.c. */
struct status {
    struct task task;
    struct publisher *publisher;
    char link[TASK_GROUP_BYTES]; /* the name of the group and of the topic */
    struct bus_consumer *member; /* shows that Mosquitto runs */
    bool is_loaded;
    struct link_status current;
    int64_t counted;      /* the losses of this process that `current` includes */
    int64_t committed_ms; /* on the monotonic clock */
    struct notice notice, conflict;
};

/** Starts the task of a zeroed struct. Fails like tasks_start(). Thread: Mosquitto's. */
int status_start(struct status *status, struct tasks *tasks, struct publisher *publisher);

#endif
