/* SPDX-License-Identifier: Apache-2.0
 * Support for unit suites: CUnit's assertions and the registration of test cases.
 *
 *     static const struct unit_case cases[] = {{"grows", test_partitions_added}, {NULL, NULL}};
 *
 *     void
 *     register_buf(void)
 *     {
 *         unit_register("buf", cases);
 *     }
 */
#ifndef UNIT_UNIT_H
#define UNIT_UNIT_H

#include <CUnit/CUnit.h>
#include <stdbool.h>

/* Another program with the same main() names its own list. */
#ifndef UNIT_SUITES
#define UNIT_SUITES "unit/suites.def"
#endif

struct unit_case {
    const char *name;  /* a sentence that states what holds */
    void (*run)(void); /* NULL in the terminating entry */
};

/**
 * Adds a suite. `suite` and `cases` must remain valid until the process exits, and `cases` ends
 * with an entry whose name is NULL. Exits if CUnit reports an error. Thread: main.
 */
void unit_register(const char *suite, const struct unit_case *cases);

/**
 * Returns `condition`. If it is false, the running case is reported as skipped, unless it fails.
 * `reason` must outlive the case; tests/lib/expected_skips lists those that CI accepts.
 * Thread: main.
 */
bool unit_require(bool condition, const char *reason);

/** Like unit_require(), for a codec that the build may lack. */
bool unit_require_codec(int codec);

/** Registers a module's suite. There is one such function for each line of suites.def. */
#define X(module) void register_##module(void);
#include UNIT_SUITES
#undef X

#endif
