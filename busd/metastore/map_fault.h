/* SPDX-License-Identifier: Apache-2.0
 * Turns a SIGBUS in LMDB's mapping into an error. It is raised if the disk cannot read a page, or
 * the file was truncated. The zeros of shm/guard.h would only make LMDB fail an assertion.
 */
#ifndef METASTORE_MAP_FAULT_H
#define METASTORE_MAP_FAULT_H

#include <stdbool.h>

/**
 * Runs `function`, and abandons it at a SIGBUS, so it must take no lock. Returns false in that
 * case. The first call installs a handler, which forwards other signals to the previous one.
 * Thread: any.
 */
bool map_fault_try(void (*function)(void *context), void *context);

#endif
