/* SPDX-License-Identifier: Apache-2.0
 * Condition variables whose timeouts do not depend on the wall clock.
 */
#ifndef BASE_COND_H
#define BASE_COND_H

#include <pthread.h>
#include <time.h>

/** Initializes `cond`, so that pthread_cond_timedwait() takes a time of CLOCK_MONOTONIC. */
static inline void
cond_init_monotonic(pthread_cond_t *cond)
{
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(cond, &attributes);
    pthread_condattr_destroy(&attributes);
}

#endif
