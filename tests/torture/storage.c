/* SPDX-License-Identifier: Apache-2.0
 * Torture scenarios for log storage: appends, recovery and deletion.
 */
#include "base/err.h"
#include "record/single.h"
#include "shm/append.h"
#include "storage/log/log.h"
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "torture/scenarios.h"

#include <dirent.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BATCHES = 8, VALUE_BYTES = 9000, BATCH_BYTES_MAX = VALUE_BYTES + 200 };

/* A data directory and the offsets acknowledged in it. */
struct fixture {
    char dir[64];
    char instance[64];
    struct log_checkpoint checkpoint; /* generation 0: none */
    struct log_manager *manager;
    struct log *log;
    int64_t acknowledged; /* all offsets below this were appended */
    uint8_t batch[BATCH_BYTES_MAX];
    size_t batch_bytes;
};

static const struct log_options log_settings = {.topic = "t",
    .topic_id = {1},
    .flags = SHM_FLAG_FLUSH_ON_ACK,
    .max_message_bytes = 20000,
    .segment_bytes = 30000,
    .preallocate_bytes = 20000,
    .index_interval_bytes = 1000};

static int
load(void *context, const uint8_t *topic_id, int32_t partition, struct log_checkpoint *checkpoint)
{
    const struct fixture *fixture = context;
    (void)topic_id;
    (void)partition;
    *checkpoint = fixture->checkpoint;
    return fixture->checkpoint.generation > 0 ? 0 : CHECKPOINT_NONE;
}

static int
save(void *context, const struct log_checkpoint *checkpoints, size_t count)
{
    struct fixture *fixture = context;
    fixture->checkpoint = checkpoints[count - 1];
    return 0;
}

static int
drop(void *context, const uint8_t *topic_id, int32_t partition)
{
    struct fixture *fixture = context;
    (void)topic_id;
    (void)partition;
    fixture->checkpoint.generation = 0;
    return 0;
}

static int
open_all(struct fixture *fixture)
{
    struct log_manager_options options = {.data_dir = fixture->dir,
        .checkpoints = {.load = load, .save = save, .drop = drop, .context = fixture},
        .append_lock_timeout_ms = 100};
    int rc = log_manager_open(&options, &fixture->manager);
    return rc < 0 ? rc : log_open(fixture->manager, &log_settings, &fixture->log);
}

static void
close_all(struct fixture *fixture)
{
    log_close(&fixture->log);
    log_manager_close(&fixture->manager);
}

static int
append(struct fixture *fixture)
{
    struct append_batch batch = {
        .bytes = fixture->batch, .size_bytes = fixture->batch_bytes, .offset_count = 1};
    struct append_result result;
    int rc = log_append(fixture->log, &batch, 1000, &result);
    if (rc == LOG_APPENDED)
        fixture->acknowledged = result.base_offset + 1;
    return rc;
}

/* Reads the whole log. Returns a positive number if an acknowledged record is missing. */
static int
read_back(struct fixture *fixture)
{
    struct log_bounds bounds;
    int rc = log_bounds(fixture->log, &bounds);
    if (rc < 0)
        return rc;
    if (bounds.end_offset < fixture->acknowledged)
        return 1;

    struct log_read_options options = {.max_bytes = 20000, .at_least_one = true};
    for (options.offset = bounds.start_offset; options.offset < fixture->acknowledged;) {
        struct log_slice slice;
        rc = log_read(fixture->log, &options, &slice);
        if (rc < 0)
            return rc;

        bool ok = slice.bytes > 0 && slice.first_offset == options.offset;
        options.offset = slice.next_offset;
        log_slice_release(&slice);
        if (!ok)
            return 2;
    }
    return 0;
}

static int
run_lookups(struct fixture *fixture)
{
    struct log_attachment attachment;
    struct timestamp_offset found;
    struct log_epoch_end epoch_end;

    int rc = log_attach(fixture->log, LOG_ACCESS_WRITE, &attachment);
    if (rc < 0)
        return rc;
    log_attachment_close(&attachment);

    struct time_lookup *lookup = time_lookup_new(1);
    if (!lookup)
        return err_no_memory();
    while ((rc = time_lookup_step(lookup, fixture->log, &found)) > 0)
        if (rc == TIME_LOOKUP_NEEDS_SCAN)
            time_lookup_scan(lookup);
    time_lookup_free(&lookup);
    if (rc == 0 && found.offset != 0)
        return 3;

    if (rc == 0)
        rc = log_find_epoch_end(fixture->log, 0, &epoch_end);
    return rc;
}

static int
remove_one(const char *path, const struct stat *status, int type, struct FTW *ftw)
{
    (void)status;
    (void)type;
    (void)ftw;
    return remove(path);
}

static int
remove_saved_page(const char *path, const struct stat *status, int type, struct FTW *ftw)
{
    return strcmp(path + ftw->base, "control-page") == 0 ? remove_one(path, status, type, ftw) : 0;
}

/* Simulates a reboot by removing the shared memory and the saved page, with faults paused. */
static void
reboot(struct fixture *fixture)
{
    char path[512];
    torture_pause();

    /* The instance id in the format file is part of the name of the shared memory. */
    snprintf(path, sizeof path, "%s/format", fixture->dir);
    FILE *file = fopen(path, "r");
    if (file && fscanf(file, "%*s %*s instance %63s", fixture->instance) != 1)
        fixture->instance[0] = '\0';
    if (file)
        fclose(file);

    DIR *dir = opendir("/dev/shm");
    for (struct dirent *entry; dir && fixture->instance[0] && (entry = readdir(dir));)
        if (strstr(entry->d_name, fixture->instance)) {
            snprintf(path, sizeof path, "/dev/shm/%s", entry->d_name);
            nftw(path, remove_one, 8, FTW_DEPTH | FTW_PHYS);
        }
    if (dir)
        closedir(dir);

    nftw(fixture->dir, remove_saved_page, 8, FTW_PHYS);
    torture_resume();
}

static int
fill(struct fixture *fixture)
{
    int rc = open_all(fixture);
    for (int i = 0; rc == 0 && i < BATCHES; i++) {
        rc = append(fixture);
        if (i % 3 == 2)
            (void)log_manager_maintain(fixture->manager, true);
    }

    if (rc == 0)
        rc = run_lookups(fixture);
    if (rc == 0)
        rc = log_manager_flush(fixture->manager);
    if (rc == 0)
        rc = read_back(fixture);
    return rc;
}

static int
run_lifecycle(struct fixture *fixture)
{
    int rc = fill(fixture);
    close_all(fixture);
    if (rc != 0)
        return rc;

    rc = open_all(fixture);
    if (rc == 0)
        rc = append(fixture);
    close_all(fixture);
    if (rc != 0)
        return rc;

    reboot(fixture);
    rc = open_all(fixture);
    if (rc == 0)
        rc = read_back(fixture);
    if (rc == 0)
        rc = append(fixture);
    return rc;
}

static void
set_up(struct fixture *fixture)
{
    *fixture = (struct fixture){0};
    torture_pause();
    snprintf(fixture->dir, sizeof fixture->dir, "/dev/shm/shmbus-torture-XXXXXX");
    if (!mkdtemp(fixture->dir))
        fixture->dir[0] = '\0';

    struct batch_single single;
    const struct builder_record record = {.ts = 5, .key_bytes = -1, .value_bytes = VALUE_BYTES};
    memset(batch_single_begin(&single, fixture->batch, &record), 'x', VALUE_BYTES);
    fixture->batch_bytes = batch_single_end(&single, VALUE_BYTES);
    batch_seal(fixture->batch, fixture->batch_bytes);
    torture_resume();
}

static void
tear_down(struct fixture *fixture)
{
    close_all(fixture);
    reboot(fixture);
    torture_pause();
    nftw(fixture->dir, remove_one, 8, FTW_DEPTH | FTW_PHYS);
    torture_resume();
}

/*
 * Fills a log, reopens it and recovers it. Whatever fails, every acknowledged record must be
 * readable once the faults stop.
 */
int
scenario_storage(void *unused)
{
    (void)unused;
    struct fixture fixture;
    set_up(&fixture);

    int rc = run_lifecycle(&fixture);
    close_all(&fixture);

    torture_pause();
    int after = open_all(&fixture);
    if (after == 0)
        after = read_back(&fixture);
    if (after < 0)
        printf("# afterwards: %s\n", err_text());
    torture_resume();

    tear_down(&fixture);
    return after != 0 ? 10 + abs(after) : rc;
}

/* Deletes a partition. A second attempt without faults must finish what the first left. */
int
scenario_storage_delete(void *unused)
{
    (void)unused;
    struct fixture fixture;
    set_up(&fixture);
    torture_pause();
    int rc = open_all(&fixture);
    if (rc == 0)
        rc = append(&fixture);
    torture_resume();

    if (rc == 0)
        rc = log_delete(&fixture.log);

    torture_pause();
    int after = fixture.manager ? log_remove(fixture.manager, &log_settings) : 0;
    char *path = fixture.manager ? log_dir(fixture.manager, &log_settings) : NULL;
    bool left = path && access(path, F_OK) == 0;
    free(path);
    torture_resume();

    tear_down(&fixture);
    return after < 0 || left ? 1 : rc;
}
