/* SPDX-License-Identifier: Apache-2.0
 * Tests of segment file operations and the batch reader.
 */
#include "base/err.h"
#include "record/batch.h"
#include "storage/segment/batch_reader.h"
#include "storage/segment/files.h"
#include "unit/fixture/storage.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

static void
make_dir(char dir[64])
{
    snprintf(dir, 64, "/tmp/shmbus-unit-XXXXXX");
    CU_ASSERT_PTR_NOT_NULL_FATAL(mkdtemp(dir));
}

static int
make_file(const char *dir, const char *name, size_t bytes)
{
    char *path = files_path(dir, name);
    int fd = open(path, O_RDWR | O_CREAT, 0600);
    free(path);
    CU_ASSERT_FATAL(fd >= 0);
    CU_ASSERT_EQUAL(ftruncate(fd, (off_t)bytes), 0);
    return fd;
}

static void
test_make_dir_again(void)
{
    char dir[64];
    make_dir(dir);
    char *path = files_path(dir, "new");

    fixture_disk.dir_sync_fails = true;
    CU_ASSERT_EQUAL(files_make_dir(path), -BUS_ERR_KAFKA_STORAGE_ERROR);
    CU_ASSERT_EQUAL(files_make_dir(path), -BUS_ERR_KAFKA_STORAGE_ERROR);

    fixture_disk.dir_sync_fails = false;
    CU_ASSERT_EQUAL(files_make_dir(path), 0);

    CU_ASSERT(rmdir(path) == 0 && rmdir(dir) == 0);
    free(path);
}

static void
test_names(void)
{
    char name[FILES_NAME_BYTES_MAX];
    int64_t number;
    files_name(name, 0, ".log");
    CU_ASSERT_STRING_EQUAL(name, "00000000000000000000.log");

    files_name(name, INT64_MAX, ".timeindex");
    CU_ASSERT_STRING_EQUAL(name, "09223372036854775807.timeindex");
    CU_ASSERT_EQUAL(files_parse_name(name, &number), FILES_INDEX);
    CU_ASSERT_EQUAL(number, INT64_MAX);

    files_spare_name(name, INT64_MAX);
    CU_ASSERT_EQUAL(files_parse_name(name, &number), FILES_SPARE);
    CU_ASSERT_EQUAL(number, INT64_MAX);

    CU_ASSERT_EQUAL(files_parse_name("00000000000000000017.log", &number), FILES_LOG);
    CU_ASSERT_EQUAL(number, 17);

    static const char *const others[] = {"", ".log", "17.log", "0000000000000000017.log",
        "000000000000000000017.log", "00000000000000000017.log.cut", "00000000000000000017.lo",
        "0000000000000000001x.log", "09223372036854775808.log", "99999999999999999999.log",
        "-0000000000000000001.log", "spare-.log", "spare-1", "spare--1.log", "spare-1.index",
        "writers.lock", "leader-epoch-checkpoint"};
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++)
        CU_ASSERT_EQUAL(files_parse_name(others[i], &number), FILES_OTHER);
}

static void
test_list(void)
{
    char dir[64];
    make_dir(dir);
    static const char *const names[] = {"00000000000000000200.log", "00000000000000000000.log",
        "00000000000000000030.log", "spare-12.log", "spare-9.log", "00000000000000000030.index",
        "00000000000000000031.index", "00000000000000000031.timeindex", "writers.lock"};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        close(make_file(dir, names[i], i));

    struct files_list list;
    CU_ASSERT_EQUAL_FATAL(files_list_read(dir, &list), 0);
    static const struct files_entry expected[] = {
        {0, 1, false}, {30, 2, false}, {200, 0, false}, {9, 4, true}, {12, 3, true}};
    CU_ASSERT_EQUAL_FATAL(list.count, 5);
    for (size_t i = 0; i < 5; i++) {
        CU_ASSERT_EQUAL(list.entries[i].number, expected[i].number);
        CU_ASSERT_EQUAL(list.entries[i].bytes, expected[i].bytes);
        CU_ASSERT_EQUAL(list.entries[i].spare, expected[i].spare);
    }
    files_list_fini(&list);

    /* Orphaned indexes were deleted, and the others kept. */
    char *path = files_path(dir, "00000000000000000031.index");
    CU_ASSERT_EQUAL(access(path, F_OK), -1);
    free(path);
    path = files_path(dir, "00000000000000000030.index");
    CU_ASSERT_EQUAL(access(path, F_OK), 0);
    free(path);

    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
    CU_ASSERT_EQUAL(files_list_read(dir, &list), -BUS_ERR_SYSTEM);
}

static void
test_foreign_files(void)
{
    char dir[64];
    make_dir(dir);

    char *path = files_path(dir, "00000000000000000000.log");
    CU_ASSERT_EQUAL(symlink("/etc/passwd", path), 0);
    struct files_list list;
    CU_ASSERT_EQUAL(files_list_read(dir, &list), -BUS_ERR_SYSTEM);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "not a regular file"));
    unlink(path);
    free(path);

    close(make_file(dir, "plain", 0));
    path = files_path(dir, "plain");
    CU_ASSERT(files_make_dir(path) < 0);
    free(path);

    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

static void
test_preallocate(void)
{
    char dir[64];
    struct stat status;
    int64_t allocated;
    bool full;
    make_dir(dir);
    int fd = make_file(dir, "x", 0);

    struct prealloc_request request = {.current = 0, .target = 1 << 20};
    CU_ASSERT_EQUAL(files_preallocate(fd, &request, &allocated, &full), 0);
    CU_ASSERT_EQUAL(allocated, 1 << 20);
    CU_ASSERT_FALSE(full);
    CU_ASSERT_EQUAL(fstat(fd, &status), 0);
    CU_ASSERT_EQUAL(status.st_size, 1 << 20);
    CU_ASSERT(status.st_blocks * 512 >= 1 << 20);

    request = (struct prealloc_request){.current = 1 << 20, .target = 1 << 20};
    CU_ASSERT_EQUAL(files_preallocate(fd, &request, &allocated, &full), 0);
    CU_ASSERT_EQUAL(allocated, 1 << 20);

    CU_ASSERT_EQUAL(files_punch_hole(fd, 4096, 1 << 20), 0);
    CU_ASSERT_EQUAL(files_punch_hole(fd, 4096, 4096), 0);
    CU_ASSERT_EQUAL(fstat(fd, &status), 0);
    CU_ASSERT_EQUAL(status.st_size, 1 << 20);
    CU_ASSERT(status.st_blocks * 512 <= getpagesize() + 4096);

    close(fd);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

static void
test_preallocate_full_disk(void)
{
    char dir[64];
    int64_t allocated;
    bool full;
    make_dir(dir);
    int fd = make_file(dir, "x", 0);
    fixture_disk.full = true;
    fixture_disk.fallocate_calls = 0;

    struct prealloc_request request = {.current = 0, .target = 64 << 20};
    CU_ASSERT_EQUAL(files_preallocate(fd, &request, &allocated, &full), 0);
    CU_ASSERT_EQUAL(allocated, 0);
    CU_ASSERT(full);
    /* 64 MiB, then halved down to FILES_PREALLOC_MIN. */
    CU_ASSERT_EQUAL(fixture_disk.fallocate_calls, 9);

    fixture_disk.fallocate_calls = 0;
    request.min = 32 << 20;
    CU_ASSERT_EQUAL(files_preallocate(fd, &request, &allocated, &full), 0);
    CU_ASSERT_EQUAL(fixture_disk.fallocate_calls, 2);

    fixture_disk.full = false;
    close(fd);
    CU_ASSERT_EQUAL(files_preallocate(-1, &request, &allocated, &full), -BUS_ERR_SYSTEM);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

/* 800 KiB are free and 700 are needed: 1 MiB is too much, and half of it too little. */
static void
test_preallocate_minimum(void)
{
    char dir[64];
    struct stat status;
    int64_t allocated;
    bool full;
    make_dir(dir);
    int fd = make_file(dir, "x", 0);
    struct prealloc_request request = {.target = 1 << 20, .min = 700000};
    fixture_disk.fallocate_limit = 800 << 10;

    CU_ASSERT_EQUAL(files_preallocate(fd, &request, &allocated, &full), 0);
    /* The minimum is rounded up to a multiple of 4096. */
    CU_ASSERT_EQUAL(allocated, 700416);
    CU_ASSERT(full);
    CU_ASSERT_EQUAL(fstat(fd, &status), 0);
    CU_ASSERT(status.st_blocks * 512 <= 700416 + getpagesize());

    fixture_disk.fallocate_limit = 0;
    close(fd);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

static int64_t
allocated_bytes(int fd)
{
    struct stat status;
    CU_ASSERT_EQUAL_FATAL(fstat(fd, &status), 0);
    return (int64_t)status.st_blocks * 512;
}

/* A store to a page of which a part is a hole would raise SIGBUS on a full disk. */
static void
test_large_pages(void)
{
    enum { PAGE = 65536 };
    char dir[64];
    int64_t allocated;
    bool full;
    make_dir(dir);
    int fd = make_file(dir, "x", 0);
    fixture_disk.page_bytes = PAGE;

    struct prealloc_request request = {.target = 8 * PAGE + 1};
    CU_ASSERT_EQUAL(files_preallocate(fd, &request, &allocated, &full), 0);
    CU_ASSERT_EQUAL(lseek(fd, 0, SEEK_END), request.target);
    CU_ASSERT_EQUAL(files_release(fd, 4096, 9 * PAGE), 0);
    CU_ASSERT_EQUAL(allocated_bytes(fd) / PAGE, 1);

    request = (struct prealloc_request){.current = 4096, .target = PAGE + 4096};
    CU_ASSERT_EQUAL(files_preallocate(fd, &request, &allocated, &full), 0);
    CU_ASSERT_EQUAL(allocated, request.target);
    CU_ASSERT_EQUAL(allocated_bytes(fd) / PAGE, 2);

    fixture_disk.fallocate_limit = PAGE;
    request = (struct prealloc_request){.current = allocated, .target = 8 * PAGE};
    CU_ASSERT_EQUAL(files_preallocate(fd, &request, &allocated, &full), 0);
    CU_ASSERT(full && allocated == request.current);
    CU_ASSERT_EQUAL(allocated_bytes(fd) / PAGE, 2);

    fixture_disk.fallocate_limit = fixture_disk.page_bytes = 0;
    close(fd);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

static void
test_shared_file(void)
{
    char dir[64];
    struct log_file *file, *other;
    make_dir(dir);
    close(make_file(dir, "x", 10));
    char *path = files_path(dir, "x");
    CU_ASSERT_EQUAL_FATAL(log_file_open(path, &file), 0);
    other = log_file_ref(file);
    int fd = file->fd;

    log_file_unref(&file);
    CU_ASSERT_PTR_NULL(file);
    CU_ASSERT(fcntl(fd, F_GETFD) >= 0);

    log_file_unref(&other);
    CU_ASSERT_EQUAL(fcntl(fd, F_GETFD), -1);
    log_file_unref(&other);

    unlink(path);
    CU_ASSERT(log_file_open(path, &file) < 0);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), path));

    free(path);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

/* Writes batches of several sizes, one larger than the read window, followed by zeros. */
static int
make_log(const char *dir, int64_t positions[6])
{
    static const size_t sizes[] = {10, 3000, 200000, 1, 70000};
    int fd = make_file(dir, "log", 1 << 20);
    int64_t position = 0;
    for (int i = 0; i < 5; i++) {
        size_t bytes;
        void *batch = fixture_batch(2, sizes[i] / 2, 5, &bytes);
        batch_patch(batch, 2 * i, 0);
        CU_ASSERT_EQUAL(pwrite(fd, batch, bytes, position), (ssize_t)bytes);
        positions[i] = position;
        position += (int64_t)bytes;
        free(batch);
    }
    positions[5] = position;
    return fd;
}

static void
test_reader(void)
{
    char dir[64];
    int64_t positions[6];
    struct batch_reader reader;
    make_dir(dir);
    int fd = make_log(dir, positions);
    CU_ASSERT_EQUAL_FATAL(batch_reader_init(&reader, fd, 0, 1 << 20), 0);

    for (int i = 0; i < 5; i++) {
        CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);
        CU_ASSERT_EQUAL(reader.batch_position, positions[i]);
        CU_ASSERT_EQUAL(reader.batch.base_offset, 2 * i);
        CU_ASSERT_EQUAL(batch_reader_crc_ok(&reader), 1);
    }
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_END);
    CU_ASSERT_EQUAL(reader.position, positions[5]);

    batch_reader_seek(&reader, positions[3], -1);
    reader.end = positions[5];
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_END);

    batch_reader_seek(&reader, positions[4], -1);
    reader.end = positions[5] - 1;
    CU_ASSERT_EQUAL(batch_reader_next(&reader), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(reader.position, positions[4]);

    batch_reader_fini(&reader);
    close(fd);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

static void
test_reader_resync(void)
{
    char dir[64];
    int64_t positions[6];
    struct batch_reader reader;
    make_dir(dir);
    int fd = make_log(dir, positions);

    int64_t from;
    CU_ASSERT_EQUAL(pwrite(fd, "\xff\xff\xff", 3, positions[1] + BATCH_AT_LENGTH), 3);
    CU_ASSERT_EQUAL(pwrite(fd, "!", 1, positions[3] - 1), 1);

    CU_ASSERT_EQUAL_FATAL(batch_reader_init(&reader, fd, 0, 1 << 20), 0);
    struct offset_bounds range = {.min_offset = 0, .end_offset = 10};
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), -BUS_ERR_CORRUPT_MESSAGE);

    /* Batch 2 has a bad CRC, so batch 3 is the next valid one. */
    CU_ASSERT_EQUAL(batch_reader_resync(&reader, &range, &from), READER_BATCH);
    CU_ASSERT_EQUAL(from, 2);
    CU_ASSERT_EQUAL(reader.batch.base_offset, 6);
    CU_ASSERT_EQUAL(reader.batch_position, positions[3]);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);

    batch_reader_seek(&reader, positions[1], 2);
    range.end_offset = 7;
    CU_ASSERT_EQUAL(batch_reader_resync(&reader, &range, &from), READER_END);
    CU_ASSERT_EQUAL(reader.position, reader.end);

    batch_reader_seek(&reader, positions[1], 8);
    range.end_offset = 10;
    CU_ASSERT_EQUAL(batch_reader_resync(&reader, &range, &from), READER_BATCH);
    CU_ASSERT_EQUAL(reader.batch.base_offset, 8);

    /* A truncated file. */
    CU_ASSERT_EQUAL(ftruncate(fd, positions[3] + 5), 0);
    batch_reader_seek(&reader, positions[3], -1);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), -BUS_ERR_CORRUPT_MESSAGE);

    batch_reader_fini(&reader);
    close(fd);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

/* The holes are so large that a search that reads them does not end within the test's timeout. */
static void
test_reader_holes(void)
{
    const int64_t hole_bytes = INT64_C(1) << 40;
    const int64_t leading_zeros = 7; /* of a small base offset */
    char dir[64];
    int64_t positions[6], from;
    struct batch_reader reader;
    struct offset_bounds range = {.min_offset = 0, .end_offset = 10};
    make_dir(dir);
    int fd = make_log(dir, positions);

    /* Move the last batch so far that it begins in the end of a hole. Another hole follows it. */
    size_t bytes = (size_t)(positions[5] - positions[4] - leading_zeros);
    uint8_t *batch = malloc(bytes);
    CU_ASSERT_PTR_NOT_NULL_FATAL(batch);
    CU_ASSERT_EQUAL(pread_exact(fd, batch, bytes, positions[4] + leading_zeros), 0);
    CU_ASSERT_EQUAL(ftruncate(fd, positions[4]), 0);
    CU_ASSERT_EQUAL_FATAL(ftruncate(fd, 2 * hole_bytes), 0);
    CU_ASSERT_EQUAL(pwrite(fd, batch, bytes, hole_bytes), (ssize_t)bytes);
    free(batch);

    CU_ASSERT_EQUAL_FATAL(batch_reader_init(&reader, fd, positions[4], 2 * hole_bytes), 0);
    CU_ASSERT_EQUAL(batch_reader_resync(&reader, &range, &from), READER_BATCH);
    CU_ASSERT_EQUAL(reader.batch.base_offset, 8);
    CU_ASSERT_EQUAL(reader.batch_position, hole_bytes - leading_zeros);
    CU_ASSERT_EQUAL(batch_reader_resync(&reader, &range, &from), READER_END);

    batch_reader_fini(&reader);
    close(fd);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

/* Corruption that leaves every header plausible. */
static void
test_reader_plausible_corruption(void)
{
    char dir[64];
    int64_t positions[6];
    struct batch_reader reader;
    struct offset_bounds range = {.min_offset = 0, .end_offset = 10};
    int64_t from;
    uint8_t byte;
    make_dir(dir);
    int fd = make_log(dir, positions);
    CU_ASSERT_EQUAL_FATAL(batch_reader_init(&reader, fd, 0, 1 << 20), 0);

    /* The length of batch 1 is slightly off, so that it overlaps batch 2. */
    CU_ASSERT_EQUAL(pread(fd, &byte, 1, positions[1] + 11), 1);
    byte ^= 2;
    CU_ASSERT_EQUAL(pwrite(fd, &byte, 1, positions[1] + 11), 1);
    batch_reader_seek(&reader, 0, 0);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);
    CU_ASSERT_EQUAL(batch_reader_crc_ok(&reader), 0);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(batch_reader_resync(&reader, &range, &from), READER_BATCH);
    CU_ASSERT_EQUAL(from, 2);
    CU_ASSERT_EQUAL(reader.batch.base_offset, 4);

    /* The base offset of batch 3 is wrong, which the CRC does not detect. */
    CU_ASSERT_EQUAL(pwrite(fd, "\x08", 1, positions[3] + 7), 1);
    batch_reader_seek(&reader, positions[2], 4);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(batch_reader_resync(&reader, &range, &from), READER_BATCH);
    CU_ASSERT_EQUAL(from, 6);
    CU_ASSERT_EQUAL(reader.batch_position, positions[4]);

    /* The search for a valid batch does not accept batch 3 either. */
    batch_reader_seek(&reader, positions[2], 4);
    CU_ASSERT_EQUAL(batch_reader_resync(&reader, &range, &from), READER_BATCH);
    CU_ASSERT_EQUAL(reader.batch_position, positions[4]);

    /* Even if gaps are allowed and its check bits match, batch 3 overlaps batch 4. */
    reader.allow_gaps = true;
    const uint8_t check = (uint8_t)(batch_offset_check(8) >> 8);
    CU_ASSERT_EQUAL(pwrite(fd, &check, 1, positions[3] + BATCH_AT_ATTRIBUTES), 1);
    batch_reader_seek(&reader, positions[2], 4);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);
    CU_ASSERT_EQUAL(batch_reader_next(&reader), -BUS_ERR_CORRUPT_MESSAGE);

    /* Without batch 4, only the end offset shows that batch 3 is wrong. */
    reader.end = positions[4];
    reader.end_offset = 9;
    CU_ASSERT_EQUAL(batch_reader_next(&reader), -BUS_ERR_CORRUPT_MESSAGE);
    reader.end_offset = 10;
    CU_ASSERT_EQUAL(batch_reader_next(&reader), READER_BATCH);

    batch_reader_fini(&reader);
    close(fd);
    CU_ASSERT_EQUAL(files_remove_dir(dir), 0);
}

static const struct unit_case cases[] = {
    {"file names are formatted and parsed", test_names},
    {"a directory is listed in order", test_list},
    {"files of the wrong type are rejected", test_foreign_files},
    {"space is preallocated and released", test_preallocate},
    {"preallocation on a full disk retries with smaller sizes", test_preallocate_full_disk},
    {"preallocation falls back to the minimum size", test_preallocate_minimum},
    {"space is allocated and released by whole pages", test_large_pages},
    {"a directory that exists is still made durable", test_make_dir_again},
    {"a file stays open until its last reference is dropped", test_shared_file},
    {"the batch reader returns every batch", test_reader},
    {"the batch reader resynchronizes after corruption", test_reader_resync},
    {"the batch reader's search skips the holes of a file", test_reader_holes},
    {"the batch reader detects corrupt but plausible headers", test_reader_plausible_corruption},
    {NULL, NULL},
};

void
register_files(void)
{
    unit_register("files", cases);
}
