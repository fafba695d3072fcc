/* SPDX-License-Identifier: Apache-2.0
 * Compares a copy of a data directory with the control pages of its original; see outdated_copy.h.
 */
#include "storage/recovery/outdated_copy.h"

#include "base/err.h"
#include "base/hex.h"
#include "shm/append.h"
#include "storage/log/data_dir.h"
#include "storage/recovery/recovery.h"
#include "storage/segment/batch_reader.h"
#include "storage/segment/files.h"
#include "storage/shm/shm_dir.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#define ACCEPT_LOSS_FILE "accept-loss"

struct comparison {
    const char *topics_dir;                                   /* of the copy; borrowed */
    char shm_dir[sizeof SHM_DIR_PARENT + SHM_DIR_NAME_BYTES]; /* of the original */
    int outdated_count;                                       /* partitions that lack records */
    char first_outdated[NAME_MAX + 1];
};

/** A partition of the copy. */
struct copied_partition {
    char *dir;                                          /* owned */
    char page_prefix[HEX_BYTES(STORAGE_ID_BYTES) + 16]; /* of the names of its control pages */
};

/* ---- one partition --------------------------------------------------------------------------- */

enum file_state { FILE_MISSING, FILE_OUTDATED, FILE_COMPLETE };

/** Checks whether the segment file `name` has all that a slot has published. */
static enum file_state
compare_file(const char *dir, const char *name, const struct shm_tail *slot)
{
    char *path = files_path(dir, name);
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    free(path);
    if (fd < 0)
        return FILE_MISSING;

    /* The size of a preallocated file proves nothing. The last batch needs its CRC too, because it
     * may have been copied while it was being written. */
    struct batch_reader reader = {0};
    bool is_complete = slot->position == 0;
    if (batch_reader_init(&reader, fd, 0, slot->position) == 0) {
        reader.allow_gaps = true;
        while (!is_complete && batch_reader_next(&reader) == READER_BATCH)
            is_complete = reader.position == slot->position && batch_reader_crc_ok(&reader) == 1;
    }

    batch_reader_fini(&reader);
    close(fd);
    return is_complete ? FILE_COMPLETE : FILE_OUTDATED;
}

static bool
has_all_records(const char *dir, const struct shm_control *control, const struct shm_tail *tail)
{
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, tail->base_offset, ".log");
    enum file_state state = compare_file(dir, name, tail);
    if (state != FILE_MISSING)
        return state == FILE_COMPLETE;

    /* Without busd, writers can roll once, and the new segment keeps the name of a spare. The one
     * before it may then have grown too, unless retention had already deleted it. */
    struct shm_tail closed;
    files_spare_name(name, tail->seq);
    if (compare_file(dir, name, tail) != FILE_COMPLETE ||
        !shm_slot_read(control, tail->seq - 1, &closed))
        return false;
    files_name(name, closed.base_offset, ".log");
    return compare_file(dir, name, &closed) != FILE_OUTDATED;
}

/** Stops the writers of a page, so that its end is final. Returns true if `dir` ends before it. */
static bool
fence_and_compare(const char *dir, struct shm_partition *mapping)
{
    /* A memory topic is not in the copy, and a replica gets its records from the others. Relaxed:
     * no busd runs that could change the flags. */
    uint32_t flags = atomic_load_explicit(&mapping->control->flags, memory_order_relaxed);
    if (mapping->control->layout != SHM_LAYOUT_VERSION ||
        flags & (SHM_FLAG_MEMORY | SHM_FLAG_REPLICATED | SHM_FLAG_FOLLOWER | SHM_FLAG_MIRROR))
        return false;

    struct shm_tail tail;
    if (shm_partition_tail(mapping, &tail) < 0 || tail.state == SHM_STATE_DELETED)
        return false;
    if (tail.state == SHM_STATE_OPEN)
        shm_fence(mapping, SHM_STATE_FENCED);

    return shm_partition_tail(mapping, &tail) == 0 &&
           !has_all_records(dir, mapping->control, &tail);
}

/** Returns 1 if the entry of the shm directory is a page of the partition that shows more records.
 */
static int
compare_page(void *context, int dir_fd, const char *name)
{
    const struct copied_partition *partition = context;
    if (strncmp(name, partition->page_prefix, strlen(partition->page_prefix)) != 0)
        return 0;
    int fd = openat(dir_fd, name, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        return 0;

    struct stat status;
    struct shm_partition mapping = {.control = MAP_FAILED};
    if (fstat(fd, &status) == 0 && status.st_size >= SHM_PAGE_BYTES)
        mapping.control = mmap(NULL, SHM_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (mapping.control == MAP_FAILED)
        return 0;

    bool is_outdated = fence_and_compare(partition->dir, &mapping);
    munmap(mapping.control, SHM_PAGE_BYTES);
    return is_outdated;
}

/** Goes on after a difference, so that the writers of all partitions stop before the next copy. */
static int
compare_partition(void *context, int dir_fd, const char *name)
{
    struct comparison *comparison = context;
    struct copied_partition partition = {.dir = files_path(comparison->topics_dir, name)};
    (void)dir_fd;
    if (!partition.dir)
        return err_no_memory();

    uint8_t id[STORAGE_ID_BYTES];
    const char *dash = strrchr(name, '-');
    if (dash && partition_metadata_read(partition.dir, id) == 1) {
        char hex[HEX_BYTES(STORAGE_ID_BYTES)];
        snprintf(partition.page_prefix, sizeof partition.page_prefix, "%s%.11s-",
            hex_format(hex, id, sizeof id), dash);
        if (files_for_each(comparison->shm_dir, compare_page, &partition) == 1 &&
            comparison->outdated_count++ == 0)
            snprintf(comparison->first_outdated, sizeof comparison->first_outdated, "%s", name);
    }

    free(partition.dir);
    return 0;
}

/* ---- the data directory ---------------------------------------------------------------------- */

/** Returns true if the copy needs a comparison, and stores the shm directory of its original. */
static bool
find_original(const char *data_dir, struct comparison *comparison)
{
    int fd = open(data_dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return false;

    char name[SHM_DIR_NAME_BYTES], id[SHM_FILE_ID_BYTES];
    bool has_name =
        unlinkat(fd, ACCEPT_LOSS_FILE, 0) < 0 && data_dir_read_shm_name(fd, name, sizeof name);
    close(fd);

    /* The name of a data directory's own shm directory contains the identity of its files. */
    if (!has_name || !shm_file_id(comparison->topics_dir, id) || strstr(name, id))
        return false;
    snprintf(comparison->shm_dir, sizeof comparison->shm_dir, SHM_DIR_PARENT "/%s", name);
    return true;
}

static int
outdated_error(const char *data_dir, const struct comparison *comparison, int shm_fd)
{
    /* The origin ends with the path of the original's topics; see shm_origin_new(). */
    char origin[PATH_MAX] = {0};
    const char *original = "a data directory";
    if (readlinkat(shm_fd, SHM_DIR_ORIGIN, origin, sizeof origin - 1) > 0 && strchr(origin, '/')) {
        original = strchr(origin, '/');
        *strrchr(origin, '/') = '\0';
    }

    return err_set(BUS_ERR_INVALID_CONFIG,
        "this copy of %s lacks acknowledged records of %s%s. Their producers now wait: copy it "
        "again (cp -a or rsync -ac), then restart busd. To start without those records, run: "
        "touch %s/" ACCEPT_LOSS_FILE,
        original, comparison->first_outdated,
        comparison->outdated_count > 1 ? " and other partitions" : "", data_dir);
}

static int
compare_with_original(const char *data_dir, struct comparison *comparison)
{
    /* After a reboot, or if the original had no clients, there is nothing to compare with. */
    int fd = shm_open_private_dir(AT_FDCWD, comparison->shm_dir);
    if (fd < 0)
        return 0;

    /* If the busd of the original runs, it holds this lock, and no record is lost. */
    int rc = flock(fd, LOCK_EX | LOCK_NB) == 0
                 ? files_for_each(comparison->topics_dir, compare_partition, comparison)
                 : 0;
    if (rc == 0 && comparison->outdated_count > 0)
        rc = outdated_error(data_dir, comparison, fd);
    close(fd);
    return rc;
}

int
outdated_copy_check(const char *data_dir)
{
    char *topics_dir = files_path(data_dir, "topics");
    if (!topics_dir)
        return err_no_memory();

    struct comparison comparison = {.topics_dir = topics_dir};
    int rc =
        find_original(data_dir, &comparison) ? compare_with_original(data_dir, &comparison) : 0;
    free(topics_dir);
    return rc;
}
