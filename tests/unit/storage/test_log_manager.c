/* SPDX-License-Identifier: Apache-2.0
 * Tests of the data directory: files of other users and other topics, quarantine, and contention
 * with maintenance.
 */
#include "base/clock.h"
#include "base/err.h"
#include "shm/flush.h"
#include "storage/log/log_internal.h"
#include "storage/log/preallocate.h"
#include "storage/log/tail.h"
#include "storage/manager/manager.h"
#include "unit/fixture/storage.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

static void
touch(const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    CU_ASSERT_FATAL(fd >= 0);
    close(fd);
}

/*
 * Once the shm directory has been deleted, any user can reuse its name. A planted link must not
 * trick busd into deleting files that the attacker could not.
 */
static void
test_untrusted_memory_dir(void)
{
    struct storage_fixture fixture;
    char victim[256], path[512], name[SHM_DIR_NAME_BYTES];
    fixture_init(&fixture);
    struct log_options memory = fixture.options;
    memory.flags |= SHM_FLAG_MEMORY;

    snprintf(victim, sizeof victim, "%s/victim", fixture.data_dir);
    CU_ASSERT_EQUAL(mkdir(victim, 0700), 0);
    snprintf(path, sizeof path, "%s/t-3", victim);
    CU_ASSERT_EQUAL(mkdir(path, 0700), 0);
    snprintf(path, sizeof path, "%s/t-3/precious", victim);
    touch(path);

    memcpy(name, fixture.manager->shm.name, sizeof name);
    shm_remove_dir(fixture.manager->shm.fd, name);
    CU_ASSERT_EQUAL(symlink(victim, name), 0);

    for (int round = 0; round < 2; round++) {
        CU_ASSERT_EQUAL(log_remove(fixture.manager, &memory), 0);
        CU_ASSERT_EQUAL_FATAL(log_open(fixture.manager, &memory, &fixture.log), 0);
        CU_ASSERT_EQUAL(log_delete(&fixture.log), 0);
        CU_ASSERT_EQUAL(access(path, F_OK), 0);
        fixture_restart(&fixture);
    }

    CU_ASSERT_EQUAL(unlink(name), 0);
    fixture_fini(&fixture);
}

/* A user who creates the next shared-memory object before busd does would own the control page. */
static void
test_untrusted_shm_object(void)
{
    if (!unit_require(geteuid() == 0, "changing a file's owner requires root"))
        return;

    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);

    struct log_attachment attachment;
    CU_ASSERT_EQUAL_FATAL(log_attach(fixture.log, LOG_ACCESS_WRITE, &attachment), 0);
    CU_ASSERT_EQUAL(fchown(attachment.control, 65534, 65534), 0);
    struct log_attachment another;
    CU_ASSERT_EQUAL(log_attach(fixture.log, LOG_ACCESS_WRITE, &another), -BUS_ERR_PERMISSION);

    log_close(&fixture.log);
    CU_ASSERT_EQUAL(fixture_open(&fixture), -BUS_ERR_PERMISSION);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), ".ctl belongs to another user"));

    CU_ASSERT_EQUAL(fchown(attachment.control, 0, 0), 0);
    log_attachment_close(&attachment);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 1);

    fixture_fini(&fixture);
}

/*
 * busd dies after a topic is deleted but before its files are removed. Then a topic with the same
 * name is created.
 */
static void
test_topic_name_reused(void)
{
    struct storage_fixture fixture;
    char stray[512];
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 10; n++)
        fixture_append(&fixture, 1, 10, 1);
    fixture_maintain(&fixture);

    fixture_reboot(&fixture);
    fixture.options.topic_id[0] = 8;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 1);

    /* The old files must be kept: their topic may have been lost rather than deleted. */
    snprintf(stray, sizeof stray,
        "%s/stray/07070700000000000000000000000000-3/00000000000000000000.log", fixture.data_dir);
    CU_ASSERT_EQUAL(access(stray, F_OK), 0);

    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 1);

    /* Deleting one topic must not remove the files of the other. */
    log_close(&fixture.log);
    fixture.options.topic_id[0] = 9;
    CU_ASSERT_EQUAL(log_remove(fixture.manager, &fixture.options), 0);
    fixture.options.topic_id[0] = 8;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 1);

    fixture_fini(&fixture);
}

/* Kafka's tools read partition.metadata. If it is corrupt, the directory name is trusted. */
static void
test_partition_metadata(void)
{
    struct storage_fixture fixture;
    char text[128] = {0};
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);

    int fd = open(fixture_path(&fixture, "partition.metadata"), O_RDWR);
    CU_ASSERT_FATAL(fd >= 0);
    CU_ASSERT(read(fd, text, sizeof text - 1) > 0);
    CU_ASSERT_STRING_EQUAL(text, "version: 0\ntopic_id: BwcHAAAAAAAAAAAAAAAAAA");

    CU_ASSERT_EQUAL(ftruncate(fd, 0), 0);
    close(fd);
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 1);
    CU_ASSERT(fixture_size(&fixture, "partition.metadata") > 0);

    fixture_fini(&fixture);
}

/* ---- quarantine ------------------------------------------------------------------------------ */

/* Creates `count` files that were quarantined `hours` ago. */
static void
create_quarantined(const struct storage_fixture *fixture, int first, int count, int hours)
{
    for (int n = first; n < first + count; n++) {
        char name[64];
        struct timespec times[2] = {{.tv_sec = clock_wall_ms() / 1000 - hours * 3600 + n}};
        times[1] = times[0];
        snprintf(name, sizeof name, "%020d.log.cut", n);
        touch(fixture_path(fixture, name));
        CU_ASSERT_EQUAL(utimensat(AT_FDCWD, fixture_path(fixture, name), times, 0), 0);
    }
}

static int
count_after_pruning(struct storage_fixture *fixture)
{
    fixture_restart(fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(fixture), 0);
    fixture_maintain(fixture);
    int left = fixture_count(fixture, ".cut");
    return left;
}

static void
test_quarantine_expires(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    /* A quarantined file is kept for a week, which is 168 hours. */
    create_quarantined(&fixture, 0, 16, 167);
    CU_ASSERT_EQUAL(count_after_pruning(&fixture), 16);
    create_quarantined(&fixture, 0, 3, 169);
    CU_ASSERT_EQUAL(count_after_pruning(&fixture), 13);
    CU_ASSERT_EQUAL(fixture_size(&fixture, "00000000000000000002.log.cut"), -1);

    /* With too many files, the oldest are deleted, but none younger than a day. */
    create_quarantined(&fixture, 20, 4, 25);
    CU_ASSERT_EQUAL(count_after_pruning(&fixture), 16);
    CU_ASSERT_EQUAL(fixture_size(&fixture, "00000000000000000003.log.cut"), -1);
    create_quarantined(&fixture, 30, 20, 23);
    CU_ASSERT_EQUAL(count_after_pruning(&fixture), 20);

    /* Beyond 64 files, even recent ones are deleted. */
    create_quarantined(&fixture, 100, 50, 1);
    CU_ASSERT_EQUAL(count_after_pruning(&fixture), 64);

    /* Unrelated files are not touched. */
    touch(fixture_path(&fixture, "notes.txt"));
    CU_ASSERT_EQUAL(count_after_pruning(&fixture), 64);
    CU_ASSERT_EQUAL(fixture_size(&fixture, "notes.txt"), 0);

    fixture_fini(&fixture);
}

/* By the wall clock, which has jumped forward, the files would have expired. */
static struct age_time
read_after_jump(void *context)
{
    (void)context;
    return (struct age_time){.now_ms = clock_wall_ms() - INT64_C(400) * 86400000};
}

static void
test_quarantine_and_the_clock(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    create_quarantined(&fixture, 0, 20, 300 * 24);

    fixture.manager->options.clock.read = read_after_jump;
    for (int round = 0; round < 2; round++) {
        fixture.log->maintenance.prune_due_ms = 0; /* make pruning due */
        fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(fixture_count(&fixture, ".cut"), round == 0 ? 20 : 0);
        fixture.manager->options.clock.read = NULL;
    }

    fixture_fini(&fixture);
}

static void
test_quarantine_by_size(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    create_quarantined(&fixture, 0, 2, 48);
    for (int n = 0; n < 2; n++) {
        char name[64];
        snprintf(name, sizeof name, "%020d.log.cut", n);
        int fd = open(fixture_path(&fixture, name), O_WRONLY);
        CU_ASSERT_EQUAL(fallocate(fd, 0, 0, 550 << 20), 0);
        close(fd);
    }
    create_quarantined(&fixture, 0, 2, 48);

    CU_ASSERT_EQUAL(count_after_pruning(&fixture), 1);
    CU_ASSERT_EQUAL(fixture_size(&fixture, "00000000000000000001.log.cut"), 550 << 20);

    fixture_fini(&fixture);
}

/* The same segment is corrupted repeatedly; each quarantined file gets its own name. */
static void
test_quarantine_twice(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    for (int round = 1; round <= 3; round++) {
        for (int n = 0; n < 5; n++)
            fixture_append(&fixture, 1, 500, 1);
        fixture_tear(&fixture, "00000000000000000000.log", 512);
        fixture_reboot(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        CU_ASSERT_EQUAL(fixture_count(&fixture, ".cut"), round);
    }
    CU_ASSERT(fixture_size(&fixture, "00000000000000000000.log.3.cut") > 2000);

    fixture_fini(&fixture);
}

/* busd dies while starting a shm generation. The unused next segment holds nothing to inspect. */
static void
test_nothing_to_quarantine(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 500, 1);
    fixture_maintain(&fixture);

    struct shm_control *control = fixture_control(&fixture);
    atomic_store(&control->state, SHM_STATE_FENCED);
    munmap(control, SHM_PAGE_BYTES);
    log_close(&fixture.log);
    const char *next = fixture_path(&fixture, "00000000000000000007.log");
    touch(next);
    int fd = open(next, O_WRONLY);
    CU_ASSERT_EQUAL(fallocate(fd, 0, 0, 1 << 20), 0);
    close(fd);

    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_count(&fixture, ".cut"), 0);
    CU_ASSERT_EQUAL(fixture_size(&fixture, "00000000000000000007.log"), -1);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 1);

    fixture_fini(&fixture);
}

/* Maintenance can hold a log's lock for as long as the disk takes. The event loop must not wait. */
static void
test_maintenance_busy(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(pthread_mutex_lock(&fixture.log->maintenance_lock), 0);

    /* Once the preallocated space is used up, the append returns -1 (busy). */
    int64_t offset = 0;
    for (int n = 0; n < 20 && offset == n; n++)
        offset = fixture_append(&fixture, 1, 20000, 1) + 1;
    CU_ASSERT_EQUAL(offset, 0);
    CU_ASSERT_EQUAL(log_preallocate(fixture.log), 0);

    /* A stalled writer is not evicted until maintenance releases the lock. */
    struct shm_control *control = fixture_control(&fixture);
    uint32_t generation = fixture_bounds(&fixture).generation;
    atomic_store(&control->append_lock, 1);
    int64_t until_ms = clock_mono_ms() + 50;
    int rc = LOG_STALL_WAIT;
    while (rc == LOG_STALL_WAIT && clock_mono_ms() < until_ms)
        rc = log_check_stall(fixture.log, generation);
    CU_ASSERT_EQUAL(rc, LOG_STALL_WAIT);

    CU_ASSERT_EQUAL(pthread_mutex_unlock(&fixture.log->maintenance_lock), 0);
    CU_ASSERT_EQUAL(log_check_stall(fixture.log, generation), LOG_STALL_EVICTED);
    munmap(control, SHM_PAGE_BYTES);
    CU_ASSERT(fixture_append(&fixture, 1, 20000, 1) > 0);
    fixture_maintain(&fixture);

    fixture_fini(&fixture);
}

/*
 * A thread finds maintenance busy but never retries, because the next pass solved its problem. The
 * work that was deferred for it must still be done.
 */
static void
test_waiter_never_retries(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 3; n++)
        CU_ASSERT(fixture_append(&fixture, 1, 20000, 1) >= 0);

    CU_ASSERT_EQUAL(pthread_mutex_lock(&fixture.log->maintenance_lock), 0);
    CU_ASSERT_EQUAL(log_try_preallocate(fixture.log, 1), LOG_PREALLOC_BUSY);
    CU_ASSERT_EQUAL(pthread_mutex_unlock(&fixture.log->maintenance_lock), 0);

    fixture_maintain(&fixture);
    CU_ASSERT(fixture_size(&fixture, "00000000000000000000.index") > 0);

    fixture_fini(&fixture);
}

/* A failure to create the spare does not affect writers that fit in the active segment. */
static void
test_spare_creation_fails(void)
{
    struct storage_fixture fixture;
    char path[256];
    fixture_init(&fixture);
    fixture.options.segment_bytes = 2000000;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    snprintf(path, sizeof path, "%s/spare-1.log", fixture.log->dir);
    CU_ASSERT_EQUAL(mkdir(path, 0700), 0);

    int64_t count = 0;
    while (fixture_append(&fixture, 1, 20000, 1) == count)
        count++;
    CU_ASSERT(count > 95);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "spare-1.log"));

    CU_ASSERT_EQUAL(rmdir(path), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 20000, 1), count);

    fixture_fini(&fixture);
}

/* A direct writer that saw DELETED would give up, instead of looking for the new leader. */
static void
test_closed_log_moves(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 0);
    struct shm_control *control = fixture_control(&fixture);
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL(control->state, SHM_STATE_OPEN);

    CU_ASSERT_EQUAL(log_fence_moved(fixture.manager, &fixture.options), 0);
    CU_ASSERT_EQUAL(control->state, SHM_STATE_FENCED);
    CU_ASSERT(log_exists(fixture.manager, &fixture.options));

    CU_ASSERT_EQUAL(log_remove_moved(fixture.manager, &fixture.options), 0);
    CU_ASSERT_EQUAL(control->state, SHM_STATE_FENCED);
    CU_ASSERT_FALSE(log_exists(fixture.manager, &fixture.options));

    munmap(control, SHM_PAGE_BYTES);
    fixture_fini(&fixture);
}

static void
expect_reopens(struct shm_source source, int64_t seq, uint64_t inode)
{
    struct stat status;
    int fd = source.open_fd(source.context, seq);
    CU_ASSERT(fstat(fd, &status) == 0 && status.st_ino == inode);
    CU_ASSERT_EQUAL(fcntl(fd, F_GETFL) & O_ACCMODE, O_RDWR);
    close(fd);

    CU_ASSERT_EQUAL(source.open_fd(source.context, seq + 100), -BUS_ERR_RESOURCE_NOT_FOUND);
}

/* When descriptors are scarce, a mapped segment keeps none, and a write has to open the file. */
static void
test_reopens_segment(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 0);
    int64_t seq = fixture_active_segment(&fixture)->seq;
    uint64_t inode = fixture_inode(fixture.log, "00000000000000000000.log");

    expect_reopens(log_source_unlocked(fixture.log), seq, inode);
    WITH_LOCK(&fixture.log->mutex, expect_reopens(log_source_locked(fixture.log), seq, inode));
    fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"a memory directory planted by another user is not used", test_untrusted_memory_dir},
    {"a shared-memory object of another user is not used", test_untrusted_shm_object},
    {"a topic does not inherit records from an older one of the same name", test_topic_name_reused},
    {"partition.metadata records the topic id", test_partition_metadata},
    {"quarantined files expire", test_quarantine_expires},
    {"a clock jump does not expire quarantined files", test_quarantine_and_the_clock},
    {"quarantined files are limited in total size", test_quarantine_by_size},
    {"quarantined files are not overwritten", test_quarantine_twice},
    {"an unused segment is not quarantined", test_nothing_to_quarantine},
    {"requests do not block on maintenance", test_maintenance_busy},
    {"a waiter that never retries does not stall maintenance", test_waiter_never_retries},
    {"appends continue if the spare cannot be created", test_spare_creation_fails},
    {"the writers of a closed log that moves to another broker are fenced", test_closed_log_moves},
    {"the file of a mapped segment can be opened again", test_reopens_segment},
    {NULL, NULL},
};

void
register_log_manager(void)
{
    unit_register("log_manager", cases);
}
