/* SPDX-License-Identifier: Apache-2.0
 * Tests of when deleted segments are freed, and by which thread.
 */
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static const char first[] = "00000000000000000000.log";

struct trash_fixture {
    struct cleaner_fixture fixture;
    int path_fd; /* the first segment; O_PATH does not count as open */
};

/* Files are freed in chunks of the largest folio: 2 MiB with pages of 4 KiB. */
static off_t
chunk_bytes(void)
{
    return (off_t)getpagesize() * (getpagesize() / 8);
}

static off_t
large_bytes(void)
{
    return chunk_bytes() * 7 / 2;
}

/* Creates one closed segment whose file spans several chunks. */
static void
set_up(struct trash_fixture *test)
{
    struct cleaner_fixture *fixture = &test->fixture;
    cleaner_fixture_init(fixture, 1);
    fixture->cleanup.delete_enabled = true;
    cleaner_fixture_open(fixture);
    cleaner_fixture_append_key(fixture, 1, 10);
    cleaner_fixture_append_key(fixture, 1, 10);
    cleaner_fixture_roll(fixture);

    int fd = open(fixture_path(&fixture->storage, first), O_WRONLY | O_CLOEXEC);
    CU_ASSERT_EQUAL_FATAL(posix_fallocate(fd, 0, large_bytes()), 0);
    close(fd);
    test->path_fd = open(fixture_path(&fixture->storage, first), O_PATH | O_CLOEXEC);
}

static void
tear_down(struct trash_fixture *test)
{
    close(test->path_fd);
    cleaner_fixture_fini(&test->fixture);
}

static struct stat
segment_stat(const struct trash_fixture *test)
{
    struct stat status;
    CU_ASSERT_EQUAL_FATAL(fstat(test->path_fd, &status), 0);
    return status;
}

static bool
is_intact(const struct trash_fixture *test, nlink_t names)
{
    return segment_stat(test).st_nlink == names && segment_stat(test).st_size == large_bytes();
}

static bool
was_freed_in_chunks(const struct trash_fixture *test)
{
    return segment_stat(test).st_nlink == 0 && segment_stat(test).st_size == chunk_bytes();
}

static void
expire_all(struct trash_fixture *test)
{
    struct storage_fixture *fixture = &test->fixture.storage;
    fixture->options.cleanup.retention_bytes = 0;
    log_configure(fixture->log, &fixture->options);
    fixture->log->maintenance.retention_checked_ms = -1;
    cleaner_fixture_maintain(&test->fixture);
    CU_ASSERT_EQUAL(fixture_size(fixture, first), -1);
}

/* Runs the deleter until it would sleep. Returns true if nothing is left to retry. */
static bool
empty_trash(struct trash_fixture *test)
{
    int64_t retry_ms = 0;
    while (retry_ms == 0)
        CU_ASSERT_EQUAL(log_manager_empty_trash(test->fixture.storage.manager, &retry_ms), 0);
    return retry_ms < 0;
}

static void
test_retention(void)
{
    struct trash_fixture test;
    set_up(&test);
    CU_ASSERT(empty_trash(&test));

    expire_all(&test);
    CU_ASSERT(is_intact(&test, 1));

    CU_ASSERT(empty_trash(&test));
    CU_ASSERT(was_freed_in_chunks(&test));

    tear_down(&test);
}

static void
test_compaction(void)
{
    struct trash_fixture test;
    set_up(&test);
    cleaner_fixture_run(&test.fixture);
    CU_ASSERT(is_intact(&test, 1));

    CU_ASSERT(empty_trash(&test));
    CU_ASSERT(was_freed_in_chunks(&test));
    cleaner_fixture_check(&test.fixture, true);

    tear_down(&test);
}

static void
test_reader(void)
{
    struct trash_fixture test;
    set_up(&test);
    int reader = open(fixture_path(&test.fixture.storage, first), O_RDONLY | O_CLOEXEC);

    expire_all(&test);
    CU_ASSERT_FALSE(empty_trash(&test));

    close(reader);
    CU_ASSERT(is_intact(&test, 1));
    CU_ASSERT(empty_trash(&test));
    CU_ASSERT(was_freed_in_chunks(&test));

    tear_down(&test);
}

static void
test_slow_reader(void)
{
    struct trash_fixture test;
    set_up(&test);
    int reader = open(fixture_path(&test.fixture.storage, first), O_RDONLY | O_CLOEXEC);
    expire_all(&test);

    test.fixture.storage.manager->trash_timeout_ms = 0;
    CU_ASSERT(empty_trash(&test));
    CU_ASSERT(is_intact(&test, 0));

    close(reader);
    tear_down(&test);
}

static void
test_hard_link(void)
{
    struct trash_fixture test;
    set_up(&test);
    char *backup = files_path(test.fixture.storage.data_dir, "backup");
    CU_ASSERT_EQUAL(link(fixture_path(&test.fixture.storage, first), backup), 0);

    expire_all(&test);
    CU_ASSERT_FALSE(empty_trash(&test));

    test.fixture.storage.manager->trash_timeout_ms = 0;
    CU_ASSERT(empty_trash(&test));
    CU_ASSERT(is_intact(&test, 1));

    free(backup);
    tear_down(&test);
}

static void
test_restart(void)
{
    struct trash_fixture test;
    set_up(&test);
    expire_all(&test);

    log_manager_stop_cleanup(test.fixture.storage.manager);
    CU_ASSERT_FALSE(empty_trash(&test));

    cleaner_fixture_restart(&test.fixture);
    CU_ASSERT(is_intact(&test, 1));
    CU_ASSERT(empty_trash(&test));
    CU_ASSERT(was_freed_in_chunks(&test));

    tear_down(&test);
}

static void
test_opening(void)
{
    struct trash_fixture test;
    int64_t start;
    set_up(&test);
    CU_ASSERT_EQUAL(log_delete_records(test.fixture.storage.log, -1, &start), 0);

    cleaner_fixture_restart(&test.fixture);
    CU_ASSERT_EQUAL(fixture_size(&test.fixture.storage, first), -1);
    CU_ASSERT(is_intact(&test, 1));

    CU_ASSERT(empty_trash(&test));
    CU_ASSERT(was_freed_in_chunks(&test));

    tear_down(&test);
}

static void
test_full_disk(void)
{
    struct trash_fixture test;
    struct stat trash;
    set_up(&test);
    CU_ASSERT_EQUAL(mkdir(test.fixture.storage.manager->trash_dir, 0700), 0);
    CU_ASSERT_EQUAL_FATAL(stat(test.fixture.storage.manager->trash_dir, &trash), 0);

    fixture_disk.full_dir_inode = trash.st_ino;
    expire_all(&test);
    fixture_disk.full_dir_inode = 0;
    CU_ASSERT_EQUAL(segment_stat(&test).st_nlink, 0);

    tear_down(&test);
}

static void
test_symbolic_link(void)
{
    struct trash_fixture test;
    set_up(&test);
    char *elsewhere = files_path(test.fixture.storage.data_dir, "elsewhere");
    CU_ASSERT_EQUAL(rename(fixture_path(&test.fixture.storage, first), elsewhere), 0);
    CU_ASSERT_EQUAL(symlink(elsewhere, fixture_path(&test.fixture.storage, first)), 0);

    expire_all(&test);
    CU_ASSERT(empty_trash(&test));
    CU_ASSERT(is_intact(&test, 1));

    free(elsewhere);
    tear_down(&test);
}

void
register_trash(void)
{
    static const struct unit_case cases[] = {
        {"the deleter frees expired segments in chunks", test_retention},
        {"the deleter frees segments replaced by compaction", test_compaction},
        {"the deleter frees segments found below the start offset on open", test_opening},
        {"a file is freed only after its reader closes it, and not by the reader", test_reader},
        {"a slow reader keeps its file intact", test_slow_reader},
        {"a hard-linked backup stays intact", test_hard_link},
        {"the target of a symbolic link stays intact", test_symbolic_link},
        {"neither shutdown nor startup waits for the trash", test_restart},
        {"the trash is bypassed on a full disk", test_full_disk},
        {NULL, NULL},
    };
    unit_register("trash", cases);
}
