/* SPDX-License-Identifier: Apache-2.0
 * Tests of segment prefaulting.
 */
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
    CU_ASSERT_FATAL(fd >= 0);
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

static const struct unit_case cases[] = {
    {"prefaulting grows with use", test_prefault_follows_use},
    {"prefaulting stops at the limit", test_prefault_stops_at_limit},
    {NULL, NULL},
};

void
register_segment(void)
{
    unit_register("segment", cases);
}
