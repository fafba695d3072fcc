/* SPDX-License-Identifier: Apache-2.0
 * The shm directory: one private directory in /dev/shm that holds all shared-memory objects and
 * memory topics of a data directory.
 *
 * Its name contains the identity of the data directory's inode, so a copy of the data directory
 * gets its own, and a random part, so no other user can create it first. busd locks it while it
 * runs, and accesses it only through its descriptor: once the directory has been deleted, any user
 * can reuse the name.
 */
#ifndef STORAGE_SHM_SHM_DIR_H
#define STORAGE_SHM_SHM_DIR_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <time.h>

#define SHM_DIR_PARENT "/dev/shm"

enum {
    SHM_DIR_ID_BYTES = 16,
    SHM_DIR_NAME_BYTES = 160,
};

struct shm_dir {
    int fd;        /* keeps its number when the directory is replaced; -1 if closed */
    char path[32]; /* refers to `fd` through /proc; constant */
    char prefix[SHM_DIR_NAME_BYTES]; /* the name without its random part */
    char *origin;                    /* owned; identifies the data directory, see reclaim.c */
    pthread_mutex_t mutex;           /* guards the fields below; innermost lock */
    char name[SHM_DIR_NAME_BYTES];   /* absolute path, or "" if there is no directory yet */
    struct timespec modified;        /* as last seen by shm_dir_poll() */
    int unchanged_polls;             /* consecutive polls that saw this time */
};

/**
 * Locks the shm directory of the data directory whose partitions are in `topics_dir`, creating it
 * if necessary, and reclaims the directories of deleted data directories. Returns 0, DATA_LOCKED if
 * another busd uses the directory, or another error, as when /dev/shm is unusable. Call
 * shm_dir_close() only after success.
 */
int shm_dir_open(
    struct shm_dir *dir, const char *topics_dir, const uint8_t instance[SHM_DIR_ID_BYTES]);

/**
 * Removes the objects that no client uses, and the directory if it is then empty. Unlocks it.
 * Returns true if this call has removed the directory.
 */
bool shm_dir_close(struct shm_dir *dir);

/**
 * Creates a new directory if the current one is no longer in /dev/shm. dir->path then refers to the
 * new one. Returns 0 or an error. Thread: any.
 */
int shm_dir_ensure(struct shm_dir *dir);

/**
 * Calls shm_dir_ensure(), and returns true if entries of the directory may have been deleted since
 * the previous call. Thread: any.
 */
bool shm_dir_poll(struct shm_dir *dir);

/* ---- reclaim.c ------------------------------------------------------------------------------- */

/** The symbolic link in a shm directory whose target is shm_dir.origin. */
#define SHM_DIR_ORIGIN "origin"

enum { SHM_FILE_ID_BYTES = 64 };

/**
 * Formats the device, inode number and creation time of a file, which a rename preserves and a copy
 * does not. Returns false and sets errno if the file cannot be examined.
 */
bool shm_file_id(const char *path, char id[SHM_FILE_ID_BYTES]);

/** Sets *origin to the origin of `topics_dir`, which the caller frees. Returns 0 or an error. */
int shm_origin_new(const char *topics_dir, char **origin);

/**
 * Opens entry `name` of directory `parent_fd` if it is a private directory of this user. Returns
 * the descriptor, or -1 and sets errno, to ENOENT if the entry is anything else.
 */
int shm_open_private_dir(int parent_fd, const char *name);

/** Removes the shm directory `name`, which is open as `fd` and locked, with all its contents. */
void shm_remove_dir(int fd, const char *name);

/**
 * Removes the objects that no client uses from the locked shm directory `name`, which is open as
 * `fd`, and then the directory if it is empty.
 */
void shm_remove_unused(int fd, const char *name);

/**
 * Removes the shm directories of this user that no busd has locked, that no client uses, and whose
 * data directory has been deleted. Errors are ignored.
 */
void shm_reclaim_abandoned(void);

#endif
