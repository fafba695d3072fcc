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

#include "lib/compare.h"

#include <CUnit/CUnit.h>
#include <stdbool.h>

/* Another program with the same main() names itself and its own list. */
#ifndef UNIT_SUITES
#define UNIT_SUITES "unit/suites.def"
#define UNIT_PROGRAM "tests/unit/unit"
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

/**
 * Removes a directory that the running case has made, with all that it contains. If the case has
 * failed, keeps the directory and prints its name instead. Thread: main.
 */
void unit_remove_directory(const char *path);

/** Counts an assertion, in place of CUnit's own function. A fatal one that fails ends the case. */
void unit_assert(bool holds, unsigned line, const char *text, const char *file,
    const char *function, bool is_fatal);
#define CU_assertImplementation unit_assert

/** Like unit_assert(), for a comparison of two values that are given as text. */
void unit_assert_equal(bool is_equal, bool is_fatal, const char *file, unsigned line,
    const char *expression, const char *actual, const char *expected);

/* The comparisons of CUnit print only their source text. These also print the two values. */
#define UNIT_ASSERT_EQUAL(expression, actual, expected, is_fatal)                                  \
    do {                                                                                           \
        __auto_type unit_actual = AS_COMPARED(actual, expected);                                   \
        __auto_type unit_expected = AS_COMPARED(expected, actual);                                 \
        bool unit_is_equal = unit_actual == unit_expected;                                         \
        unit_assert_equal(unit_is_equal, is_fatal, __FILE__, __LINE__, expression,                 \
            unit_is_equal ? "" : VALUE_TEXT(unit_actual),                                          \
            unit_is_equal ? "" : VALUE_TEXT(unit_expected));                                       \
    } while (0)

/** Like unit_assert_equal(), for two strings, of which either may be NULL. It is never fatal. */
void unit_assert_string_equal(const char *file, unsigned line, const char *expression,
    const char *actual, const char *expected);

#undef CU_ASSERT_EQUAL
#undef CU_ASSERT_EQUAL_FATAL
#undef CU_ASSERT_STRING_EQUAL
#define CU_ASSERT_EQUAL(actual, expected) UNIT_ASSERT_EQUAL(#actual, actual, expected, false)
#define CU_ASSERT_EQUAL_FATAL(actual, expected) UNIT_ASSERT_EQUAL(#actual, actual, expected, true)
#define CU_ASSERT_STRING_EQUAL(actual, expected)                                                   \
    unit_assert_string_equal(                                                                      \
        __FILE__, __LINE__, #actual, (const char *)(actual), (const char *)(expected))

/** Registers a module's suite. There is one such function for each line of suites.def. */
#define X(module) void register_##module(void);
#include UNIT_SUITES
#undef X

#endif
