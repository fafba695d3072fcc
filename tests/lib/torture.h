/* SPDX-License-Identifier: Apache-2.0
 * Torture testing: a scenario runs repeatedly, with its first allocation failing, then its second,
 * and so on until a run hits no fault. The same is then done for system calls. No run may leak
 * memory, descriptors, mappings or shared-memory objects.
 *
 * The faults come from linker wrappers around the calls in our own object files (see TORTURE_WRAPS
 * in tests/torture/local.mk). Calls made inside other libraries are not affected.
 */
#ifndef LIB_TORTURE_H
#define LIB_TORTURE_H

#include <stdbool.h>
#include <stddef.h>

enum { TORTURE_WHY_BYTES_MAX = 512 }; /* including the final NUL */

/**
 * A self-contained scenario that releases everything it acquires. Returns 0 on success, a negative
 * code for a clean failure, or a positive number if it detected a bug (a wrong result, lost data).
 * It must succeed when no fault is injected.
 */
typedef int torture_scenario(void *arg);

/**
 * Runs the scenario with every fault and prints "ok - name: ..." or "not ok - name: ...". Borrows
 * `arg` for the scenario. Returns true if it passed. Thread: main; the scenario may start threads
 * but must join them. Blocks: for one run per fault.
 */
bool torture_run(const char *name, torture_scenario *scenario, void *arg);

/**
 * Like torture_run(), but prints nothing. `why` receives the reason for a failure or, on success,
 * the number of faults.
 */
bool torture_check(
    const char *name, torture_scenario *scenario, void *arg, char why[TORTURE_WHY_BYTES_MAX]);

/** Stops counting and failing this thread's calls until torture_resume(). */
void torture_pause(void);

/** Undoes one torture_pause() of this thread. */
void torture_resume(void);

/** Runs the scenarios of scenarios.def named in argv, or all. Returns the number that failed. */
int torture_run_all(int argc, char **argv);

#endif
