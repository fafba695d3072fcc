/* SPDX-License-Identifier: Apache-2.0
 * Pins, which keep busd from recycling a segment file that is being read.
 *
 * A pin is a read lock on an open file description (F_OFD_SETLK in fcntl(2)). It lasts until the
 * last descriptor and the last mapping of that description are gone, so it ends with its process.
 * No process can remove the pin of another, and a reader cannot refuse pins to others, because a
 * write lock needs a descriptor that is open for writing.
 *
 * busd pins a descriptor before it passes it on. It removes a segment from the log and unlinks its
 * name before it looks for pins. A program that opens the file itself must therefore pin it first,
 * and then check that it still has that name, or that the segment is not closed yet.
 * tests/model/recycle.pml checks the protocol.
 */
#ifndef SHM_PIN_H
#define SHM_PIN_H

#include <fcntl.h>
#include <stdbool.h>

/** How a segment is passed to a client that keeps recyclable files mapped. */
enum shm_reuse {
    SHM_REUSE_NONE = 0,   /* one descriptor, which is pinned if the file is recyclable */
    SHM_REUSE_READER = 1, /* one descriptor to map, and a second one that is pinned */
    SHM_REUSE_WRITER = 2, /* no pin: a writer stores only into the active segment, under the lock */
};

/** Pins the file. Returns false if a writer has locked it, or on an error. Blocks: no. */
static inline bool
shm_pin(int fd)
{
    return fcntl(fd, F_OFD_SETLK, &(struct flock){.l_type = F_RDLCK}) == 0;
}

/** Removes the pin of this open file description, if it has one. Blocks: no. */
static inline void
shm_unpin(int fd)
{
    (void)fcntl(fd, F_OFD_SETLK, &(struct flock){.l_type = F_UNLCK});
}

/** Returns true if another open file description pins the file, or on an error. Blocks: no. */
static inline bool
shm_is_pinned(int fd)
{
    struct flock lock = {.l_type = F_WRLCK};
    return fcntl(fd, F_OFD_GETLK, &lock) < 0 || lock.l_type != F_UNLCK;
}

#endif
