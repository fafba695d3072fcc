/* SPDX-License-Identifier: Apache-2.0
 * Fuzz target for the metastore's LMDB file.
 */
#include "base/check.h"
#include "base/err.h"
#include "fuzz/target.h"
#include "metastore/metastore.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PAGE_BYTES = 4096 };

static char dir[64];

static const char *
path_of(const char *name)
{
    static char path[128];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    return path;
}

static void
remove_all(void)
{
    unlink(path_of("data.mdb"));
    unlink(path_of("lock.mdb"));
    unlink(path_of("backup"));
    rmdir(dir);
}

static void
make_dir(void)
{
    snprintf(dir, sizeof dir, "/dev/shm/shmbus-fuzz-meta-XXXXXX");
    MUST(mkdtemp(dir));
    atexit(remove_all);
}

/** Writes the input as the LMDB file, truncated to whole pages like a real one. */
static void
write_file(const uint8_t *data, size_t size)
{
    int fd = open(path_of("data.mdb"), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    size -= size % PAGE_BYTES;
    MUST(fd >= 0 && write(fd, data, size) == (ssize_t)size);
    close(fd);
    unlink(path_of("backup"));
}

static int
touch(void *context, const struct metastore_entry *entry)
{
    unsigned *sum = context;
    for (size_t i = 0; i < entry->value_bytes; i++)
        *sum += ((const uint8_t *)entry->value)[i];
    return 0;
}

/** Reads and writes a file that passed validation. */
static void
use(struct metastore *metastore)
{
    static char large[6000];
    unsigned sum = 0;
    struct metastore_checkpoint checkpoint = {.bytes = "12345678", .byte_count = 8};
    memset(large, 'x', sizeof large);

    metastore_each_entry(metastore, touch, &sum);
    metastore_checkpoints_save(metastore, &checkpoint, 1);

    for (int i = 0; i < 6; i++) {
        char key = (char)('a' + i);
        struct metastore_entry entry = {&key, large, 1, i % 2 ? sizeof large : 10};
        struct metastore_change change = {.entries = &entry, .entry_count = 1};
        if (metastore_commit(metastore, &change) < 0)
            break;
    }

    metastore_each_entry(metastore, touch, &sum);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (!dir[0])
        make_dir();
    write_file(data, size);

    struct metastore *metastore;
    struct metastore_options options = {dir, 1 << 20, 1};
    int rc = metastore_open(&options, &metastore);
    MUST(rc == 0 || err_text()[0] != '\0');
    if (rc == 0)
        use(metastore);

    metastore_close(&metastore);
    return 0;
}
