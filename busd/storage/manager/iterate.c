/* SPDX-License-Identifier: Apache-2.0
 * Iterates over the open logs, while other threads open and close them.
 */
#include "base/check.h"
#include "storage/manager/manager_internal.h"

struct log *
log_manager_next(struct log_manager *manager, struct log *previous)
{
    pthread_mutex_lock(&manager->mutex);
    MUST(!previous || previous->pin_count > 0);
    struct log *next = previous ? previous->next : manager->logs;
    if (next)
        next->pin_count++;
    if (previous && --previous->pin_count == 0)
        pthread_cond_broadcast(&manager->log_unpinned);
    pthread_mutex_unlock(&manager->mutex);
    return next;
}

void
log_manager_for_each(
    struct log_manager *manager, void (*visit)(void *context, struct log *log), void *context)
{
    for (struct log *log = log_manager_next(manager, NULL); log;
         log = log_manager_next(manager, log))
        visit(context, log);
}
