/* SPDX-License-Identifier: Apache-2.0
 * Mappings that mlockall(MCL_FUTURE) does not lock.
 */
#include "process/mapping.h"

#include "process/checkers.h"

#include <errno.h>
#include <sys/mman.h>

/*
 * mmap() has no flag to opt out, and munlock() after it would come too late. But a mapping that
 * grows keeps its state, so this maps one page, unlocks it, and then extends it. The kernel does
 * not populate a page that is inaccessible.
 */
void *
mmap_unlocked(void *at, size_t bytes, int protection, int flags, int fd)
{
    /* ThreadSanitizer would record a write here, and not notice that mremap() frees the page. */
    tsan_ignore_begin();
    void *page = mmap(NULL, 1, PROT_NONE, flags, fd, 0);
    tsan_ignore_end();
    if (page == MAP_FAILED)
        return MAP_FAILED;

    munlock(page, 1);
    void *mapping = MAP_FAILED;
    if (mprotect(page, 1, protection) == 0)
        mapping = mremap(page, 1, bytes, at ? MREMAP_MAYMOVE | MREMAP_FIXED : MREMAP_MAYMOVE, at);
    if (mapping == MAP_FAILED) {
        int saved_errno = errno;
        munmap(page, 1);
        errno = saved_errno;
    }
    return mapping;
}
