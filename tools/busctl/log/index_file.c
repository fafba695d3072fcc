/* SPDX-License-Identifier: Apache-2.0
 * Reads and decodes index files without busd.
 */
#include "busctl/log/index_file.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/trusted_path.h"
#include "record/transactions.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { OFFSET_ENTRY_BYTES = 8, TIME_ENTRY_BYTES = 12 };

/** Returns the last '.' in the final path component, or the end of the path. */
static const char *
suffix_of(const char *path)
{
    const char *name = strrchr(path, '/') ? strrchr(path, '/') + 1 : path;
    const char *dot = strrchr(name, '.');
    return dot ? dot : name + strlen(name);
}

enum index_file_kind
index_file_kind(const char *path)
{
    const char *suffix = suffix_of(path);
    if (strcmp(suffix, ".index") == 0)
        return INDEX_FILE_OFFSET;
    if (strcmp(suffix, ".txnindex") == 0)
        return INDEX_FILE_TXN;
    return strcmp(suffix, ".timeindex") == 0 ? INDEX_FILE_TIME : INDEX_FILE_NONE;
}

bool
index_file_sibling(const char *path, const char *suffix, char to[PATH_MAX])
{
    int length = (int)(suffix_of(path) - path);
    return snprintf(to, PATH_MAX, "%.*s%s", length, path, suffix) < PATH_MAX;
}

static int
read_all(struct index_file *index, int fd, size_t size)
{
    index->bytes = malloc(size + 1);
    if (!index->bytes)
        return err_no_memory();
    ssize_t got = pread(fd, index->bytes, size, 0);
    if (got < 0)
        return err_sys(errno, "%s", index->path);
    index->used = (size_t)got;
    return 0;
}

/** Drops trailing all-zero entries, which are unused preallocated space. */
static void
trim_zero_entries(struct index_file *index)
{
    size_t size = index->used;
    while (index->used > 0 && index->bytes[index->used - 1] == 0)
        index->used--;

    /* The last entry may itself end with zero bytes, so round up to a whole one. */
    index->used += index->entry_bytes - 1;
    index->used -= index->used % index->entry_bytes;
    if (index->used > size)
        index->used = size;
}

int
index_file_open(struct index_file *index, const char *path)
{
    struct stat status;
    *index = (struct index_file){.kind = index_file_kind(path)};
    index->entry_bytes = index->kind == INDEX_FILE_TIME ? TIME_ENTRY_BYTES : OFFSET_ENTRY_BYTES;
    if (index->kind == INDEX_FILE_TXN)
        index->entry_bytes = ABORTED_TXN_BYTES;
    if (snprintf(index->path, sizeof index->path, "%s", path) >= (int)sizeof index->path)
        return err_sys(ENAMETOOLONG, "%.100s…", path);

    int fd = trusted_path_open(index->path, TRUSTED_REGULAR);
    if (fd < 0 && errno == ENOENT)
        return INDEX_FILE_MISSING;
    if (fd < 0)
        return fd;

    int rc = fstat(fd, &status) < 0 ? err_sys(errno, "%s", index->path) : 0;
    if (rc == 0)
        rc = read_all(index, fd, (size_t)status.st_size);
    close(fd);
    if (rc == 0)
        trim_zero_entries(index);
    return rc;
}

void
index_file_close(struct index_file *index)
{
    free(index->bytes);
    index->bytes = NULL;
}

bool
index_file_entry(const struct index_file *index, size_t at, struct index_file_entry *entry)
{
    MUST(at < index->used);
    const uint8_t *bytes = index->bytes + at;
    if (index->used - at < index->entry_bytes)
        return false;

    *entry = (struct index_file_entry){0};
    if (index->kind == INDEX_FILE_TIME) {
        entry->time_ms = bytes_get_i64(bytes);
        entry->offset = bytes_get_u32(bytes + 8);
    } else {
        entry->offset = bytes_get_u32(bytes);
        entry->position = bytes_get_u32(bytes + 4);
    }
    return true;
}
