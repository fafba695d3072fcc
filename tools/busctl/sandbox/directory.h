/* SPDX-License-Identifier: Apache-2.0
 * The temporary directory of a sandbox, and the shared memory that belongs to it.
 *
 * A live sandbox holds a flock() on its directory. The kernel releases the lock when the sandbox's
 * processes have ended, so an unlocked directory is abandoned, whatever has become of their pids.
 */
#ifndef BUSCTL_SANDBOX_DIRECTORY_H
#define BUSCTL_SANDBOX_DIRECTORY_H

/* The entries of the directory. */
#define SANDBOX_DATA "/data"
#define SANDBOX_LOG "/busd.log"
#define SANDBOX_BUS_SOCKET "/bus.sock"
#define SANDBOX_NOTIFY_SOCKET "/notify.sock"
#define SANDBOX_RESTART_SOCKET "/restart.sock"

enum {
    SANDBOX_PATH_BYTES = 108, /* for the path of an entry: the size of a Unix socket's address */
    SANDBOX_DIR_BYTES = SANDBOX_PATH_BYTES - sizeof SANDBOX_RESTART_SOCKET,
};

struct sandbox_dir {
    char path[SANDBOX_DIR_BYTES]; /* absolute, and free of symbolic links */
    int lock_fd;                  /* close-on-exec; a forked child shares the lock */
};

/**
 * Removes this user's abandoned sandboxes. Then creates and locks a private directory in $TMPDIR,
 * or in /tmp if busd could not use that. Returns 0 or an error. Blocks: for the disk.
 */
int sandbox_dir_create(struct sandbox_dir *dir);

/**
 * Removes the shared memory and the directory, unless another process has done so, and closes
 * dir->lock_fd. busd must have ended. Returns 0, or an error if the directory remains.
 */
int sandbox_dir_remove(struct sandbox_dir *dir);

/** Returns true if `path` has the form of the socket of a sandbox's busd. */
bool sandbox_owns_socket(const char *path);

#endif
