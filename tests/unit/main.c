/* SPDX-License-Identifier: Apache-2.0
 * The unit test runner: selects suites, runs them with CUnit, and prints one line per case.
 */
#include "record/codec.h"
#include "unit/unit.h"

#include <CUnit/TestRun.h>
#include <openssl/crypto.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const struct {
    const char *name;
    void (*register_suite)(void);
} suites[] = {
#define X(module) {#module, register_##module},
#include UNIT_SUITES
#undef X
};

static const char *skip_reason; /* of the running case, or NULL */

static void
die(const char *what)
{
    fprintf(stderr, "unit: %s: %s\n", what, CU_get_error_msg());
    exit(1);
}

void
unit_register(const char *suite, const struct unit_case *cases)
{
    CU_pSuite added = CU_add_suite(suite, NULL, NULL);
    if (!added)
        die(suite);
    for (; cases->name; cases++)
        if (!CU_add_test(added, cases->name, cases->run))
            die(cases->name);
}

bool
unit_require(bool condition, const char *reason)
{
    if (!condition)
        skip_reason = reason;
    return condition;
}

bool
unit_require_codec(int codec)
{
    return unit_require(codec_available(codec), "this build lacks a compression codec");
}

/* Prints one line per case, in the format that tests/lib/driver.sh counts. */
static void
report_case(const CU_pTest test, const CU_pSuite suite, const CU_pFailureRecord failure)
{
    printf("%s - %s: %s", failure ? "not ok" : "ok", suite->pName, test->pName);
    if (skip_reason && !failure)
        printf(" # SKIP %s", skip_reason);
    putchar('\n');
    skip_reason = NULL;

    for (CU_pFailureRecord at = failure; at; at = at->pNext)
        printf("#   %s:%u: %s\n", at->strFileName, at->uiLineNumber, at->strCondition);
    fflush(stdout);
}

static bool
is_selected(const char *name, int argc, char **argv)
{
    for (int i = 1; i < argc; i++) {
        bool exclude = argv[i][0] == '-';
        if (strcmp(name, argv[i] + exclude) == 0)
            return !exclude;
    }
    return argc == 1 || argv[1][0] == '-';
}

static unsigned
register_selected(int argc, char **argv)
{
    unsigned count = 0;
    for (size_t i = 0; i < sizeof suites / sizeof suites[0]; i++) {
        if (!is_selected(suites[i].name, argc, argv))
            continue;
        suites[i].register_suite();
        count++;
    }
    return count;
}

/* `unit [SUITE...]` runs the named suites, or all. `unit -SUITE...` runs all except those named. */
int
main(int argc, char **argv)
{
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL); /* as in busd */
    if (CU_initialize_registry() != CUE_SUCCESS)
        die("registry");
    if (register_selected(argc, argv) == 0) {
        fprintf(stderr, "unit: no such suite; see tests/" UNIT_SUITES " for the names\n");
        return 2;
    }
    CU_set_test_complete_handler(report_case);
    if (CU_run_all_tests() != CUE_SUCCESS)
        die("run");
    unsigned failed = CU_get_number_of_tests_failed() + CU_get_number_of_suites_failed();
    printf("# %u cases, %u failed, %u assertions\n", CU_get_number_of_tests_run(), failed,
        CU_get_number_of_asserts());
    printf("1..%u\n", CU_get_number_of_tests_run());
    CU_cleanup_registry();
    return failed == 0 ? 0 : 1;
}
