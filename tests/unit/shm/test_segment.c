/* SPDX-License-Identifier: Apache-2.0
 * Tests of segment prefaulting, and of the descriptors that caches keep.
 */
#include "base/check.h"
#include "shm/segment.h"
#include "unit/unit.h"

#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MIB = 1 << 20, CAPACITY = 8 * MIB, RECORD = 100 };

static struct shm_segment *
open_segment(void)
{
    int fd = memfd_create("segment", MFD_CLOEXEC);
    MUST(fd >= 0);
    CU_ASSERT_EQUAL_FATAL(ftruncate(fd, CAPACITY), 0);
    struct shm_segment *segment;
    CU_ASSERT_EQUAL_FATAL(shm_segment_open(fd, CAPACITY, true, &segment), 0);
    return segment;
}

/* Returns the bytes allocated to the file. */
static size_t
allocated_bytes(const struct shm_segment *segment)
{
    struct stat status;
    CU_ASSERT_EQUAL_FATAL(fstat(segment->fd, &status), 0);
    return (size_t)status.st_blocks * 512;
}

static void
test_prefault_follows_use(void)
{
    struct shm_segment *segment = open_segment();
    size_t page = (size_t)getpagesize();

    CU_ASSERT(shm_segment_prefault(segment, RECORD, CAPACITY));
    CU_ASSERT(allocated_bytes(segment) <= 2 * page);

    int calls = 0;
    for (size_t end = RECORD; end < 4 * MIB; end += RECORD) {
        calls += shm_segment_prefault(segment, end, CAPACITY);
        size_t allocated = allocated_bytes(segment);
        if (allocated < end || allocated > end + MIB + page || allocated > 2 * end + 3 * page)
            CU_FAIL_FATAL("too few or too many pages are allocated");
    }
    CU_ASSERT(calls < 30);

    shm_segment_unref(&segment);
}

static void
test_prefault_stops_at_limit(void)
{
    struct shm_segment *segment = open_segment();
    for (size_t end = 0; end < 3 * MIB; end += RECORD)
        (void)shm_segment_prefault(segment, end, 3 * MIB);
    CU_ASSERT_EQUAL(allocated_bytes(segment), 3 * MIB);
    shm_segment_unref(&segment);
}

/* Opens a file twice, as a reader does if it is recycled. Returns true if `cache` has kept it. */
static bool
keeps_descriptor(struct shm_segment_cache *cache)
{
    int fd = memfd_create("segment", MFD_CLOEXEC);
    MUST(fd >= 0);
    CU_ASSERT_EQUAL_FATAL(ftruncate(fd, MIB), 0);
    *cache = (struct shm_segment_cache){.mutex = PTHREAD_MUTEX_INITIALIZER, .keeps_fds = true};

    struct shm_segment *segment;
    CU_ASSERT_EQUAL_FATAL(shm_segment_cache_open(cache, dup(fd), MIB, false, &segment), 0);
    shm_segment_unref(&segment);

    CU_ASSERT_EQUAL_FATAL(shm_segment_cache_open(cache, fd, MIB, false, &segment), 0);
    bool is_kept = segment->pin_fd >= 0;
    shm_segment_unref(&segment);
    return is_kept;
}

static void
test_kept_descriptors_are_bounded(void)
{
    enum { REQUESTERS = 100 };
    static struct shm_segment_cache caches[REQUESTERS];

    /* The second round shows that a cleared cache returns its share. */
    for (int round = 0; round < 2; round++) {
        int kept = 0;
        for (int i = 0; i < REQUESTERS; i++)
            kept += keeps_descriptor(&caches[i]);
        CU_ASSERT_EQUAL(kept, SHM_KEPT_FDS_MAX);

        for (int i = 0; i < REQUESTERS; i++)
            shm_segment_cache_clear(&caches[i]);
    }
}

static const struct unit_case cases[] = {
    {"prefaulting grows with use", test_prefault_follows_use},
    {"prefaulting stops at the limit", test_prefault_stops_at_limit},
    {"the caches of a process keep few descriptors", test_kept_descriptors_are_bounded},
    {NULL, NULL},
};

void
register_segment(void)
{
    unit_register("segment", cases);
}
