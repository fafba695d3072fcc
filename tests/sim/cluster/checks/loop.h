/* SPDX-License-Identifier: Apache-2.0
 * Checks that the event loop never waits for a flush while it serves clients: it makes none, and
 * waits for no mutex that another thread has held during one. loop.c lists the exceptions.
 */
#ifndef SIM_CLUSTER_CHECKS_LOOP_H
#define SIM_CLUSTER_CHECKS_LOOP_H

#include <stdint.h>

/** What the code of busd is running as. */
enum sim_context {
    CONTEXT_LOOP,
    CONTEXT_THREAD,
    CONTEXT_EXEMPT, /* the start, the stop, or one of the exceptions */
};

/** Sets the context, and returns the previous one. */
enum sim_context sim_set_context(enum sim_context context);

/** Reports that the running code waits for a flush or a commit. */
void sim_check_flush(void);

/** Makes the event loop find each mutex taken that it only tries to lock, until `until_ms`. */
void sim_contend_mutexes(int64_t until_ms);

#endif
