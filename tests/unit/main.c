/* SPDX-License-Identifier: Apache-2.0
 * The unit test runner: selects suites, runs them with CUnit, and prints one line per case.
 */
#include "base/trace.h"
#include "record/codec.h"
#include "unit/unit.h"

#include <CUnit/TestRun.h>
#include <ftw.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { MESSAGE_BYTES = 4096, OPEN_DIRECTORIES_MAX = 16 };

static const struct {
    const char *name;
    void (*register_suite)(void);
} suites[] = {
#define X(module) {#module, register_##module},
#include UNIT_SUITES
#undef X
};

static const char *case_filter = ""; /* a part of the name of each selected case */

/* The state of the running case. The lines are ready, since a signal handler cannot format them. */
static const char *skip_reason;   /* or NULL */
static unsigned earlier_failures; /* the number of failed assertions in all cases before it */
static char crash_line[MESSAGE_BYTES], repeat_line[MESSAGE_BYTES];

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
        if (strstr(cases->name, case_filter) && !CU_add_test(added, cases->name, cases->run))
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

/* ---- assertions ----------------------------------------------------------------------------- */

/* `tests/run --gdb` sets a breakpoint here. */
static __attribute__((noinline)) void
on_failed_assertion(void)
{
    __asm__ volatile(""); /* or the compiler would omit the call */
}

#undef CU_assertImplementation

void
unit_assert(bool holds, unsigned line, const char *text, const char *file, const char *function,
    bool is_fatal)
{
    if (!holds)
        on_failed_assertion();
    CU_assertImplementation(holds, line, text, file, function, is_fatal);
}

void
unit_assert_equal(bool is_equal, bool is_fatal, const char *file, unsigned line,
    const char *expression, const char *actual, const char *expected)
{
    char message[MESSAGE_BYTES];

    message[0] = '\0';
    if (!is_equal)
        snprintf(
            message, sizeof message, "%s is %s, but expected %s", expression, actual, expected);
    unit_assert(is_equal, line, message, file, "", is_fatal);
}

void
unit_assert_string_equal(const char *file, unsigned line, const char *expression,
    const char *actual, const char *expected)
{
    char message[MESSAGE_BYTES];
    bool is_equal = actual && expected && strcmp(actual, expected) == 0;

    message[0] = '\0';
    if (!is_equal)
        snprintf(message, sizeof message, "%s is \"%s\", but expected \"%s\"", expression,
            actual ? actual : "(null)", expected ? expected : "(null)");
    unit_assert(is_equal, line, message, file, "", false);
}

static int
remove_entry(const char *path, const struct stat *status, int type, struct FTW *position)
{
    (void)status;
    (void)type;
    (void)position;
    return remove(path);
}

void
unit_remove_directory(const char *path)
{
    if (CU_get_number_of_failure_records() > earlier_failures)
        printf("# the directory of the next case is kept: %s\n", path);
    else
        nftw(path, remove_entry, OPEN_DIRECTORIES_MAX, FTW_DEPTH | FTW_PHYS);
}

/* ---- reports -------------------------------------------------------------------------------- */

static void
start_case(const CU_pTest test, const CU_pSuite suite)
{
    skip_reason = NULL;
    earlier_failures = CU_get_number_of_failure_records();

    /* Within double quotes, a shell gives these characters a meaning. The part of the name before
     * the first one also selects the case. */
    int plain_length = (int)strcspn(test->pName, "\"$`\\!");
    snprintf(repeat_line, sizeof repeat_line,
        "# to repeat this case: tests/run " UNIT_PROGRAM " %s -k \"%.*s\" --log\n", suite->pName,
        plain_length, test->pName);
    snprintf(crash_line, sizeof crash_line,
        "not ok - %s: %s\n# it crashed, or was interrupted; --gdb shows where\n", suite->pName,
        test->pName);
}

/* Prints one line per case, in the format that tests/lib/driver.sh counts. */
static void
report_case(const CU_pTest test, const CU_pSuite suite, const CU_pFailureRecord failure)
{
    printf("%s - %s: %s", failure ? "not ok" : "ok", suite->pName, test->pName);
    if (skip_reason && !failure)
        printf(" # SKIP %s", skip_reason);
    putchar('\n');

    for (CU_pFailureRecord at = failure; at; at = at->pNext)
        printf("#   %s:%u: %s\n", at->strFileName, at->uiLineNumber, at->strCondition);
    if (failure)
        fputs(repeat_line, stdout);
    fflush(stdout);
}

/* A failing MUST() names its own line, but not the case that has led there. At the time limit, a
 * test receives SIGINT. */
static void
report_crash(int number)
{
    if (write(STDOUT_FILENO, crash_line, strlen(crash_line)) >= 0 &&
        write(STDOUT_FILENO, repeat_line, strlen(repeat_line)) < 0)
        _exit(1);
    raise(number);
}

/* Replaces only the handler `from`, so that a sanitizer keeps its own. SIGBUS belongs to libbus. */
static void
replace_crash_handlers(void (*from)(int), void (*to)(int))
{
    static const int signals[] = {SIGABRT, SIGFPE, SIGINT, SIGSEGV};
    const struct sigaction action = {.sa_handler = to, .sa_flags = (int)SA_RESETHAND};

    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++) {
        struct sigaction previous;
        if (sigaction(signals[i], NULL, &previous) == 0 && previous.sa_handler == from)
            sigaction(signals[i], &action, NULL);
    }
}

/* Some cases start a child in order to see it crash. */
static void
stop_reporting_crashes(void)
{
    replace_crash_handlers(report_crash, SIG_DFL);
}

/* ---- selection ------------------------------------------------------------------------------ */

static bool
is_selected(const char *name, char **names, int count)
{
    for (int i = 0; i < count; i++) {
        bool exclude = names[i][0] == '-';
        if (strcmp(name, names[i] + exclude) == 0)
            return !exclude;
    }
    return count == 0 || names[0][0] == '-';
}

static bool
has_suite(const char *name)
{
    for (size_t i = 0; i < sizeof suites / sizeof suites[0]; i++)
        if (strcmp(name, suites[i].name) == 0)
            return true;
    return false;
}

/* Applies the options, and moves the other arguments to the front of argv. Returns their number. */
static int
parse_arguments(int argc, char **argv)
{
    int count = 0;

    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "-k") == 0 && i + 1 < argc) {
            case_filter = argv[++i];
        } else if (strcmp(argv[i], "--log") == 0) {
            trace_open(TRACE_INFO);
        } else if (has_suite(argv[i] + (argv[i][0] == '-'))) {
            argv[count++] = argv[i];
        } else {
            fprintf(stderr,
                "unit: '%s' is not a suite; tests/" UNIT_SUITES " has their names\n"
                "usage: " UNIT_PROGRAM " [SUITE... | -SUITE...] [-k TEXT] [--log]\n",
                argv[i]);
            exit(2);
        }
    }
    return count;
}

/*
 * `unit [SUITE...]` runs the named suites, or all. `unit -SUITE...` runs all except those named.
 * `-k TEXT` selects the cases whose names contain TEXT, and `--log` prints what busd would log.
 */
int
main(int argc, char **argv)
{
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL); /* as in busd */
    if (CU_initialize_registry() != CUE_SUCCESS)
        die("registry");

    int count = parse_arguments(argc, argv);
    for (size_t i = 0; i < sizeof suites / sizeof suites[0]; i++)
        if (is_selected(suites[i].name, argv, count))
            suites[i].register_suite();
    if (CU_get_registry()->uiNumberOfTests == 0) {
        fprintf(stderr, "unit: the name of no selected case contains '%s'\n", case_filter);
        return 2;
    }

    replace_crash_handlers(SIG_DFL, report_crash);
    pthread_atfork(NULL, NULL, stop_reporting_crashes);
    CU_set_test_start_handler(start_case);
    CU_set_test_complete_handler(report_case);
    if (CU_run_all_tests() != CUE_SUCCESS)
        die("run");
    stop_reporting_crashes();

    unsigned failed = CU_get_number_of_tests_failed() + CU_get_number_of_suites_failed();
    printf("# %u cases, %u failed, %u assertions\n", CU_get_number_of_tests_run(), failed,
        CU_get_number_of_asserts());
    printf("1..%u\n", CU_get_number_of_tests_run());
    CU_cleanup_registry();
    return failed == 0 ? 0 : 1;
}
