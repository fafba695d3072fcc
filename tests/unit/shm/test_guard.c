/* SPDX-License-Identifier: Apache-2.0
 * Tests of the SIGBUS guard.
 */
#include "base/err.h"
#include "shm/guard.h"
#include "unit/unit.h"

#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PAGE = 4096 };

static void *
map_file(int *fd, size_t bytes)
{
    *fd = memfd_create("guard", MFD_CLOEXEC);
    CU_ASSERT_FATAL(*fd >= 0);
    CU_ASSERT_EQUAL_FATAL(ftruncate(*fd, (off_t)bytes), 0);
    void *start = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, *fd, 0);
    CU_ASSERT_PTR_NOT_EQUAL_FATAL(start, MAP_FAILED);
    return start;
}

static void
test_truncated_file_reads_as_zeros(void)
{
    int fd;
    _Atomic bool corrupt = false;
    volatile char *bytes = map_file(&fd, 2 * PAGE);
    memset((void *)bytes, 'x', 2 * PAGE);
    CU_ASSERT_EQUAL(guard_add((void *)bytes, 2 * PAGE, &corrupt), 0);
    CU_ASSERT_EQUAL(bytes[PAGE], 'x');
    CU_ASSERT_FALSE(corrupt);

    CU_ASSERT_EQUAL(ftruncate(fd, 0), 0);
    CU_ASSERT_EQUAL(bytes[PAGE + 7], 0);
    CU_ASSERT(corrupt);
    bytes[0] = 'y'; /* writes go to private pages and are harmless */
    CU_ASSERT_EQUAL(bytes[0], 'y');

    guard_remove((void *)bytes);
    munmap((void *)bytes, 2 * PAGE);
    close(fd);
}

static void
test_unguarded_fault_kills(void)
{
    int fd, status = 0;
    volatile char *bytes = map_file(&fd, PAGE);
    _Atomic bool corrupt = false;
    CU_ASSERT_EQUAL(guard_add((void *)bytes, PAGE, &corrupt), 0);
    guard_remove((void *)bytes);
    CU_ASSERT_EQUAL(ftruncate(fd, 0), 0);

    pid_t child = fork();
    if (child == 0) {
        close(STDERR_FILENO); /* a sanitizer would report the signal */
        _exit(bytes[0]);
    }

    /* If the guard handled the fault, the child would read a zero and exit with it. A sanitizer's
     * handler turns the signal into an exit with another status. */
    CU_ASSERT_EQUAL(waitpid(child, &status, 0), child);
    if (WIFSIGNALED(status)) {
        CU_ASSERT_EQUAL(WTERMSIG(status), SIGBUS);
    } else {
        CU_ASSERT_NOT_EQUAL(WEXITSTATUS(status), 0);
    }

    munmap((void *)bytes, PAGE);
    close(fd);
}

/* The sender of a signal controls its siginfo, including the address. */
static void
test_sent_signal_is_no_fault(void)
{
    int fd, status = 0;
    _Atomic bool *corrupt =
        mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    CU_ASSERT_PTR_NOT_EQUAL_FATAL(corrupt, MAP_FAILED);
    void *bytes = map_file(&fd, PAGE);
    CU_ASSERT_EQUAL(guard_add(bytes, PAGE, corrupt), 0);

    pid_t child = fork();
    if (child == 0) {
        close(STDERR_FILENO); /* a sanitizer would report the signal */
        siginfo_t info = {.si_signo = SIGBUS, .si_code = SI_QUEUE};
        info.si_addr = bytes;
        syscall(SYS_rt_sigqueueinfo, getpid(), SIGBUS, &info);
        _exit(0);
    }

    CU_ASSERT_EQUAL(waitpid(child, &status, 0), child);
    CU_ASSERT_FALSE(WIFEXITED(status) && WEXITSTATUS(status) == 0);
    CU_ASSERT_FALSE(*corrupt);

    guard_remove(bytes);
    munmap(bytes, PAGE);
    munmap(corrupt, PAGE);
    close(fd);
}

static void
test_many_regions(void)
{
    enum { REGIONS = 1000 };
    static char regions[REGIONS][16];
    static _Atomic bool corrupt;

    for (int i = 0; i < REGIONS; i++)
        CU_ASSERT_EQUAL(guard_add(regions[i], sizeof regions[i], &corrupt), 0);
    for (int i = 0; i < REGIONS; i++)
        guard_remove(regions[i]);

    /* The registry entries can be reused. */
    for (int i = 0; i < REGIONS; i++)
        CU_ASSERT_EQUAL(guard_add(regions[i], sizeof regions[i], &corrupt), 0);
    for (int i = 0; i < REGIONS; i++)
        guard_remove(regions[i]);
}

static const struct unit_case cases[] = {
    {"a truncated file reads as zeros", test_truncated_file_reads_as_zeros},
    {"a fault outside the guarded regions still kills the process", test_unguarded_fault_kills},
    {"a SIGBUS sent by a process is not treated as a fault", test_sent_signal_is_no_fault},
    {"many regions can be added and removed", test_many_regions},
    {NULL, NULL},
};

void
register_guard(void)
{
    unit_register("guard", cases);
}
