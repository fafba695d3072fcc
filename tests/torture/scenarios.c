/* SPDX-License-Identifier: Apache-2.0
 * The torture program: runs the scenarios, and self-tests of the harness.
 */
#include "torture/scenarios.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static const struct {
    const char *name;
    torture_scenario *run;
} scenarios[] = {
#define X(name) {#name, scenario_##name},
#include "torture/scenarios.def"
#undef X
};

static bool
is_selected(const char *name, int argc, char **argv)
{
    for (int i = 1; i < argc; i++)
        if (strcmp(name, argv[i]) == 0)
            return true;
    return argc == 1;
}

int
torture_run_all(int argc, char **argv)
{
    int failed = 0;
    for (size_t i = 0; i < sizeof scenarios / sizeof scenarios[0]; i++)
        if (is_selected(scenarios[i].name, argc, argv))
            failed += !torture_run(scenarios[i].name, scenarios[i].run, NULL);
    return failed;
}

/* ---- deliberately buggy scenarios, which the harness must catch ------------------------------ */

/* The pointers are volatile, because a compiler may remove an allocation that is not used. */

/* Leaks the second block if the third allocation fails. */
static int
leaks_a_block(void *unused)
{
    (void)unused;
    char *volatile first = malloc(10);
    char *volatile second = first ? malloc(20) : NULL;
    char *volatile third = second ? malloc(30) : NULL;
    int rc = third ? 0 : -1;
    if (third || !second)
        free(second);
    free(third);
    free(first);
    return rc;
}

static int
leaks_a_file(void *unused)
{
    (void)unused;
    int first = open("/dev/null", O_RDONLY | O_CLOEXEC);
    if (first < 0)
        return -1;
    int second = open("/dev/null", O_RDONLY | O_CLOEXEC);
    if (second < 0)
        return -1;
    close(second);
    close(first);
    return 0;
}

static int
leaks_a_mapping(void *unused)
{
    (void)unused;
    void *page = mmap(NULL, 4096, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (page == MAP_FAILED)
        return -1;
    char *volatile block = malloc(10);
    if (!block)
        return -1;
    free(block);
    munmap(page, 4096);
    return 0;
}

static int
leaks_an_object(void *unused)
{
    (void)unused;
    char name[64];
    snprintf(name, sizeof name, "/shmbus-torture-%ld", (long)getpid());
    int fd = shm_open(name, O_CREAT | O_RDWR | O_CLOEXEC, 0600);
    if (fd < 0)
        return -1;

    int rc = ftruncate(fd, 4096);
    close(fd);
    if (rc == 0)
        shm_unlink(name);
    return rc;
}

static int
returns_wrong_result(void *unused)
{
    (void)unused;
    char *volatile block = calloc(1, 10);
    free(block);
    return block ? 0 : 7;
}

static int
never_works(void *unused)
{
    (void)unused;
    return -1;
}

/* Each buggy scenario, with text that the harness's report must contain. */
static const struct {
    const char *name;
    torture_scenario *run;
    const char *expected;
} bad_scenarios[] = {
    {"a leaked block", leaks_a_block, "allocation 3 failing"},
    {"a leaked descriptor", leaks_a_file, "/dev/null"},
    {"a leaked mapping", leaks_a_mapping, "bytes mapped"},
    {"a leaked shared-memory object", leaks_an_object, "shmbus-torture"},
    {"a wrong result after a failure", returns_wrong_result, "returns 7"},
    {"a scenario that never works", never_works, "without any fault"},
};

static int
run_bad_scenarios(void)
{
    int missed = 0;
    char object[64];
    for (size_t i = 0; i < sizeof bad_scenarios / sizeof bad_scenarios[0]; i++) {
        char why[TORTURE_WHY_BYTES_MAX];
        bool passed = torture_check(bad_scenarios[i].name, bad_scenarios[i].run, NULL, why);
        bool seen = !passed && strstr(why, bad_scenarios[i].expected);
        printf("%s - torture detects %s%s%s\n", seen ? "ok" : "not ok", bad_scenarios[i].name,
            seen ? "" : ", but reported: ", seen ? "" : why);
        missed += !seen;
    }

    snprintf(object, sizeof object, "/shmbus-torture-%ld", (long)getpid());
    shm_unlink(object);
    return missed;
}

/* Usage: torture [SCENARIO...]. Without arguments, runs the self-tests and all scenarios. */
int
main(int argc, char **argv)
{
    int failed = argc == 1 ? run_bad_scenarios() : 0;
    failed += torture_run_all(argc, argv);
    return failed == 0 ? 0 : 1;
}
