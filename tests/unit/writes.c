/* SPDX-License-Identifier: Apache-2.0 */
#include "unit/writes.h"

#include <errno.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

struct writes writes;

ssize_t
pwritev(int fd, const struct iovec *parts, int count, off_t at)
{
    writes.count++;
    if (writes.errnum) {
        errno = writes.errnum;
        return -1;
    }
    ssize_t written = syscall(SYS_pwritev, fd, parts, count, at, 0) - writes.missing;
    if (writes.then)
        writes.then();
    return written;
}
