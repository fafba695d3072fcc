/* SPDX-License-Identifier: Apache-2.0
 * Tests of the offset and time index files.
 */
#include "base/bytes.h"
#include "storage/manager/manager.h"
#include "storage/segment/files.h"
#include "storage/segment/index.h"
#include "unit/fixture/storage.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { BASE = 500 };

static const char first_index[] = "00000000000000000000.index";
static const char first_timeindex[] = "00000000000000000000.timeindex";

struct index_fixture {
    char dir[64];
    struct index_files files;
};

static void
index_fixture_init(struct index_fixture *fixture)
{
    snprintf(fixture->dir, sizeof fixture->dir, "/tmp/shmbus-unit-XXXXXX");
    CU_ASSERT_PTR_NOT_NULL_FATAL(mkdtemp(fixture->dir));
    fixture->files = (struct index_files){.dir = fixture->dir, .base_offset = BASE};
}

static void
index_fixture_fini(struct index_fixture *fixture)
{
    CU_ASSERT_EQUAL(files_remove_dir(fixture->dir), 0);
}

static int64_t
size_of(const struct index_fixture *fixture, const char *suffix)
{
    char name[FILES_NAME_BYTES_MAX];
    struct stat status;
    files_name(name, BASE, suffix);
    char *path = files_path(fixture->dir, name);
    int rc = stat(path, &status);
    free(path);
    return rc < 0 ? -1 : status.st_size;
}

static void
write_bytes(const struct index_fixture *fixture, const char *suffix, const void *bytes, size_t n)
{
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, BASE, suffix);
    char *path = files_path(fixture->dir, name);
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    CU_ASSERT_FATAL(fd >= 0);
    CU_ASSERT_EQUAL(write(fd, bytes, n), (ssize_t)n);
    close(fd);
    free(path);
}

/* Adds `count` entries: offset BASE + 10 i + 9 at position 100 i, time 1000 + 10 i. */
static void
add_entries(struct index *index, const struct index_fixture *fixture, int first, int count)
{
    struct index_batch *batch = calloc(1, sizeof *batch);
    for (int i = first; i < first + count; i++) {
        batch->entries[batch->count++] =
            (struct index_entry){.offset = BASE + 10 * i + 9, .position = 100 * i};
        batch->time_entries[batch->time_count++] =
            (struct index_time_entry){.timestamp = 1000 + 10 * i, .offset = BASE + 10 * i + 9};
    }

    CU_ASSERT_EQUAL(index_append(index, &fixture->files, batch), 0);
    index->entries += (uint32_t)count;
    index->time_entries += (uint32_t)count;
    free(batch);
}

static void
test_missing_files_are_empty(void)
{
    struct index_fixture fixture;
    struct index index;
    struct index_entry entry;
    struct index_time_entry time;
    index_fixture_init(&fixture);

    CU_ASSERT_EQUAL(index_load(&index, &fixture.files, BASE + 100, 1000), 0);
    CU_ASSERT(index.loaded);
    CU_ASSERT_FALSE(index.complete);
    CU_ASSERT_EQUAL(index.entries, 0);
    CU_ASSERT_EQUAL(index.position, 0);
    CU_ASSERT_EQUAL(index.offset, -1);
    CU_ASSERT_EQUAL(index.max_timestamp, -1);

    CU_ASSERT_EQUAL(index_find_offset(&index, &fixture.files, BASE, &entry), 0);
    CU_ASSERT_EQUAL(entry.offset, -1);
    CU_ASSERT_EQUAL(entry.position, 0);
    CU_ASSERT_EQUAL(index_find_time(&index, &fixture.files, 5, &time), 0);
    CU_ASSERT_EQUAL(time.offset, -1);
    CU_ASSERT_EQUAL(size_of(&fixture, ".index"), -1);

    index_fixture_fini(&fixture);
}

static void
test_layout_is_kafkas(void)
{
    struct index_fixture fixture;
    struct index index;
    uint8_t bytes[INDEX_TIME_ENTRY_BYTES];
    index_fixture_init(&fixture);
    index_reset(&index);
    add_entries(&index, &fixture, 1, 1);

    char path[128];
    snprintf(path, sizeof path, "%s/00000000000000000500.index", fixture.dir);
    int fd = open(path, O_RDONLY);
    CU_ASSERT_EQUAL(read(fd, bytes, sizeof bytes), INDEX_ENTRY_BYTES);
    close(fd);
    CU_ASSERT_EQUAL(bytes_get_i32(bytes), 19);
    CU_ASSERT_EQUAL(bytes_get_i32(bytes + 4), 100);

    snprintf(path, sizeof path, "%s/00000000000000000500.timeindex", fixture.dir);
    fd = open(path, O_RDONLY);
    CU_ASSERT_EQUAL(read(fd, bytes, sizeof bytes), INDEX_TIME_ENTRY_BYTES);
    close(fd);
    CU_ASSERT_EQUAL(bytes_get_i64(bytes), 1010);
    CU_ASSERT_EQUAL(bytes_get_i32(bytes + 8), 19);

    index_fixture_fini(&fixture);
}

static void
test_lookups_at_the_edges(void)
{
    struct index_fixture fixture;
    struct index index;
    struct index_entry entry;
    struct index_time_entry time;
    index_fixture_init(&fixture);
    index_reset(&index);
    add_entries(&index, &fixture, 1, 300);
    add_entries(&index, &fixture, 301, 400);

    for (int i = 1; i <= 700; i++) {
        CU_ASSERT_EQUAL(index_find_offset(&index, &fixture.files, BASE + 10 * i + 8, &entry), 0);
        CU_ASSERT_EQUAL(entry.position, 100 * (i - 1));
        CU_ASSERT_EQUAL(index_find_offset(&index, &fixture.files, BASE + 10 * i + 9, &entry), 0);
        CU_ASSERT_EQUAL(entry.position, 100 * i);

        CU_ASSERT_EQUAL(index_find_time(&index, &fixture.files, 1000 + 10 * i, &time), 0);
        CU_ASSERT_EQUAL(time.offset, i == 1 ? -1 : BASE + 10 * i - 1);
        CU_ASSERT_EQUAL(index_find_time(&index, &fixture.files, 1000 + 10 * i + 1, &time), 0);
        CU_ASSERT_EQUAL(time.offset, BASE + 10 * i + 9);
    }

    CU_ASSERT_EQUAL(index_find_offset(&index, &fixture.files, INT64_MAX, &entry), 0);
    CU_ASSERT_EQUAL(entry.position, 70000);
    CU_ASSERT_EQUAL(index_sync(&fixture.files), 0);

    index_fixture_fini(&fixture);
}

static void
test_load_keeps_valid_entries(void)
{
    struct index_fixture fixture;
    struct index index;
    index_fixture_init(&fixture);
    index_reset(&index);
    add_entries(&index, &fixture, 1, 10);

    CU_ASSERT_EQUAL(index_load(&index, &fixture.files, BASE + 1000, 100000), 0);
    CU_ASSERT_EQUAL(index.entries, 10);
    CU_ASSERT_EQUAL(index.time_entries, 10);
    CU_ASSERT_EQUAL(index.position, 1000);
    CU_ASSERT_EQUAL(index.last.offset, BASE + 109);
    CU_ASSERT_EQUAL(index.max_timestamp, 1100);

    /* The segment ends just after, at, and before the last entry. */
    CU_ASSERT_EQUAL(index_load(&index, &fixture.files, BASE + 110, 1001), 0);
    CU_ASSERT_EQUAL(index.entries, 10);

    CU_ASSERT_EQUAL(index_load(&index, &fixture.files, BASE + 110, 1000), 0);
    CU_ASSERT_EQUAL(index.entries, 9);
    CU_ASSERT_EQUAL(index.time_entries, 10);
    CU_ASSERT_EQUAL(size_of(&fixture, ".index"), 9 * INDEX_ENTRY_BYTES);

    CU_ASSERT_EQUAL(index_load(&index, &fixture.files, BASE + 99, 100000), 0);
    CU_ASSERT_EQUAL(index.entries, 8);
    CU_ASSERT_EQUAL(index.time_entries, 8);
    CU_ASSERT_EQUAL(size_of(&fixture, ".timeindex"), 8 * INDEX_TIME_ENTRY_BYTES);

    index_fixture_fini(&fixture);
}

static void
test_load_truncates_invalid_entries(void)
{
    static const struct {
        int32_t offset, position;
    } bad[] = {{19, 300}, {29, 100}, {5, 300}, {-1, 300}, {29, -5}, {0, 0}};
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        struct index_fixture fixture;
        struct index index;
        uint8_t bytes[3 * INDEX_ENTRY_BYTES + 3] = {0};
        index_fixture_init(&fixture);
        index_reset(&index);
        add_entries(&index, &fixture, 1, 3);

        /* The second of three entries is invalid. */
        bytes_put_i32(bytes, 19);
        bytes_put_i32(bytes + 4, 100);
        bytes_put_i32(bytes + 8, bad[i].offset);
        bytes_put_i32(bytes + 12, bad[i].position);
        bytes_put_i32(bytes + 16, 39);
        bytes_put_i32(bytes + 20, 900);
        write_bytes(&fixture, ".index", bytes, sizeof bytes);

        CU_ASSERT_EQUAL(index_load(&index, &fixture.files, BASE + 1000, 100000), 0);
        CU_ASSERT_EQUAL(index.entries, 1);
        CU_ASSERT_EQUAL(size_of(&fixture, ".index"), INDEX_ENTRY_BYTES);

        index_fixture_fini(&fixture);
    }
}

static void
test_time_index_bounds_the_other(void)
{
    struct index_fixture fixture;
    struct index index;
    index_fixture_init(&fixture);
    index_reset(&index);
    add_entries(&index, &fixture, 1, 10);

    /* The time index is truncated inside an entry. The offset index must not extend past the
     * remaining time entries. */
    char path[128];
    snprintf(path, sizeof path, "%s/00000000000000000500.timeindex", fixture.dir);
    CU_ASSERT_EQUAL(truncate(path, 4 * INDEX_TIME_ENTRY_BYTES + 1), 0);
    CU_ASSERT_EQUAL(index_load(&index, &fixture.files, BASE + 1000, 100000), 0);
    CU_ASSERT_EQUAL(index.time_entries, 4);
    CU_ASSERT_EQUAL(index.entries, 4);
    CU_ASSERT_EQUAL(index.position, 400);

    unlink(path);
    CU_ASSERT_EQUAL(index_load(&index, &fixture.files, BASE + 1000, 100000), 0);
    CU_ASSERT_EQUAL(index.entries, 0);

    index_fixture_fini(&fixture);
}

static void
test_reset_truncates_files(void)
{
    struct index_fixture fixture;
    struct index index;
    index_fixture_init(&fixture);
    index_reset(&index);
    add_entries(&index, &fixture, 1, 50);

    index_reset(&index);
    add_entries(&index, &fixture, 1, 2);
    CU_ASSERT_EQUAL(size_of(&fixture, ".index"), 2 * INDEX_ENTRY_BYTES);
    CU_ASSERT_EQUAL(size_of(&fixture, ".timeindex"), 2 * INDEX_TIME_ENTRY_BYTES);

    index_fixture_fini(&fixture);
}

static void
test_lost_file_is_an_error(void)
{
    struct index_fixture fixture;
    struct index index;
    struct index_entry entry;
    index_fixture_init(&fixture);
    index_reset(&index);
    add_entries(&index, &fixture, 1, 50);

    write_bytes(&fixture, ".index", "", 0);
    CU_ASSERT(index_find_offset(&index, &fixture.files, BASE + 200, &entry) < 0);
    CU_ASSERT_EQUAL(entry.position, 0);

    index_fixture_fini(&fixture);
}

/* Corrupts one index file, then checks that all lookups work and that the file is rebuilt. */
static void
check_index_rebuild(const char *name, void (*corrupt)(const struct storage_fixture *, const char *))
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 60; n++)
        fixture_append(&fixture, 1, 5000, 1000 + 10 * n);
    fixture_maintain(&fixture);
    int64_t size = fixture_size(&fixture, name);
    CU_ASSERT(size > 24);

    log_close(&fixture.log);
    corrupt(&fixture, name);

    for (int round = 0; round < 2; round++) {
        fixture_restart(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        for (int offset = 0; offset < 60; offset++) {
            struct timestamp_offset found;
            CU_ASSERT(fixture_read(&fixture, offset) > offset);
            CU_ASSERT_EQUAL(log_find_time(fixture.log, 1000 + 10 * offset, &found), 0);
            CU_ASSERT_EQUAL(found.offset, offset);
        }

        struct timestamp_offset latest;
        CU_ASSERT_EQUAL(log_find_max_time(fixture.log, &latest), 0);
        CU_ASSERT_EQUAL(latest.offset, 59);

        fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(fixture_size(&fixture, name), size);
    }

    fixture_fini(&fixture);
}

static void
index_missing(const struct storage_fixture *fixture, const char *name)
{
    unlink(fixture_path(fixture, name));
}

static void
index_odd(const struct storage_fixture *fixture, const char *name)
{
    CU_ASSERT_EQUAL(
        truncate(fixture_path(fixture, name), fixture_size(fixture, name) / 2 / 24 * 24 + 5), 0);
}

static void
index_garbage(const struct storage_fixture *fixture, const char *name)
{
    fixture_corrupt(fixture, name, 24, 24);
}

static void
index_too_long(const struct storage_fixture *fixture, const char *name)
{
    fixture_corrupt(fixture, name, fixture_size(fixture, name), 240);
}

static void
index_zeroed(const struct storage_fixture *fixture, const char *name)
{
    int64_t size = fixture_size(fixture, name);
    CU_ASSERT_EQUAL(truncate(fixture_path(fixture, name), 24), 0);
    CU_ASSERT_EQUAL(truncate(fixture_path(fixture, name), size), 0);
}

static void
index_shifted(const struct storage_fixture *fixture, const char *name)
{
    /* The entries still increase and lie within the segment, but one points between batches. */
    uint8_t bytes[8];
    int fd = open(fixture_path(fixture, name), O_RDWR);
    CU_ASSERT_EQUAL(pread(fd, bytes, 8, 16), 8);
    bytes[7] ^= 1;
    CU_ASSERT_EQUAL(pwrite(fd, bytes, 8, 16), 8);
    close(fd);
}

/* Shifts the timestamp of a time index entry, which is the first 8 of its 12 bytes. */
static void
shift_time(const struct storage_fixture *fixture, int64_t entry, int64_t by_ms)
{
    uint8_t bytes[8];
    int fd = open(fixture_path(fixture, first_timeindex), O_RDWR);
    CU_ASSERT_EQUAL(pread(fd, bytes, 8, entry * 12), 8);
    bytes_put_i64(bytes, bytes_get_i64(bytes) + by_ms);
    CU_ASSERT_EQUAL(pwrite(fd, bytes, 8, entry * 12), 8);
    close(fd);
}

/* Retention also uses this entry, and would keep the segment too long. */
static void
last_time_later(const struct storage_fixture *fixture, const char *name)
{
    shift_time(fixture, fixture_size(fixture, name) / 12 - 1, 5000);
}

/* The entries still increase, but one would hide its batch from a timestamp lookup. */
static void
time_earlier(const struct storage_fixture *fixture, const char *name)
{
    (void)name;
    shift_time(fixture, 7, -5);
}

static void
test_corrupt_indexes(void)
{
    void (*const corruptions[])(const struct storage_fixture *, const char *) = {
        index_missing, index_odd, index_garbage, index_too_long, index_zeroed};
    for (size_t i = 0; i < sizeof corruptions / sizeof corruptions[0]; i++) {
        check_index_rebuild(first_index, corruptions[i]);
        check_index_rebuild(first_timeindex, corruptions[i]);
    }

    check_index_rebuild(first_index, index_shifted);
    check_index_rebuild(first_timeindex, last_time_later);
    check_index_rebuild(first_timeindex, time_earlier);
}

static const struct unit_case cases[] = {
    {"missing files are empty indexes", test_missing_files_are_empty},
    {"the file format matches Kafka's", test_layout_is_kafkas},
    {"lookups are correct at entry boundaries", test_lookups_at_the_edges},
    {"loading keeps the entries that lie within the segment", test_load_keeps_valid_entries},
    {"loading truncates invalid entries", test_load_truncates_invalid_entries},
    {"a truncated time index truncates the offset index", test_time_index_bounds_the_other},
    {"appending after a reset truncates the files", test_reset_truncates_files},
    {"a lookup in an emptied file fails", test_lost_file_is_an_error},
    {"corrupt indexes are rebuilt", test_corrupt_indexes},
    {NULL, NULL},
};

void
register_index(void)
{
    unit_register("index", cases);
}
