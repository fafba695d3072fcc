/* SPDX-License-Identifier: Apache-2.0
 * Measures the cleaner's speed in MB of log per second on one core, and its memory usage.
 *
 *   bench_clean [DIR [MIB [VALUE_BYTES [CODEC]]]]
 *
 * Fills one partition with records of VALUE_BYTES (default 1024), half of which are superseded, and
 * compacts it. The baseline is reading and writing the same bytes on the same disk. Keys are
 * random, so nearly every batch loses some records and must be rebuilt.
 */
#include "base/clock.h"
#include "base/err.h"
#include "lib/codec_lookup.h"
#include "record/builder.h"
#include "record/codec.h"
#include "shm/append.h"
#include "shm/control.h"
#include "storage/log/data_dir.h"
#include "storage/log/log.h"
#include "storage/manager/manager.h"

#include <fcntl.h>
#include <ftw.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    BATCH_RECORDS = 64,
    SEGMENT_BYTES = 128 << 20,
    MAP_BYTES = 128 << 20,
    BASELINE_BLOCK_BYTES = 1 << 20
};

static char data[256];
static struct log_manager *manager;
static struct log *opened;
static struct log_checkpoint saved;
static bool has_checkpoint;
static bool *used; /* indexed by key */
static int64_t superseded;

static void
die(const char *what)
{
    fprintf(stderr, "bench_clean: %s: %s\n", what, err_text());
    exit(1);
}

static int
load(void *context, const uint8_t *topic_id, int32_t partition, struct log_checkpoint *checkpoint)
{
    (void)context;
    (void)topic_id;
    (void)partition;
    *checkpoint = saved;
    return has_checkpoint ? 0 : CHECKPOINT_NONE;
}

static int
save(void *context, const struct log_checkpoint *checkpoints, size_t count)
{
    (void)context;
    saved = checkpoints[count - 1];
    has_checkpoint = true;
    return 0;
}

static int
drop(void *context, const uint8_t *topic_id, int32_t partition)
{
    (void)context;
    (void)topic_id;
    (void)partition;
    has_checkpoint = false;
    return 0;
}

static void
start(const char *dir)
{
    snprintf(data, sizeof data, "%s/bench-clean-XXXXXX", dir);
    if (!mkdtemp(data)) {
        perror(data);
        exit(1);
    }
    struct log_manager_options options = {.data_dir = data,
        .checkpoints = {.load = load, .save = save, .drop = drop},
        .append_lock_timeout_ms = 100};
    struct log_options settings = {.topic = "bench",
        .topic_id = {1},
        .flags = SHM_FLAG_COMPACTED,
        .max_message_bytes = 4 << 20,
        .segment_bytes = SEGMENT_BYTES,
        .preallocate_bytes = 16 << 20,
        .index_interval_bytes = 4096,
        .cleanup = {
            .compact = true, .retention_ms = -1, .retention_bytes = -1, .max_lag_ms = INT64_MAX}};
    if (log_manager_open(&options, &manager) < 0 || log_open(manager, &settings, &opened) < 0)
        die("open");
}

/* Generates slightly compressible text. */
static void
fill(char *value, size_t bytes, uint64_t number)
{
    for (size_t i = 0; i < bytes; i++) {
        if (i % 16 == 0)
            number = number * UINT64_C(6364136223846793005) + 1;
        value[i] = (char)('a' + (number >> (32 + i % 16)) % 16);
    }
}

static uint64_t
draw_key(uint64_t keys)
{
    uint64_t key = (uint64_t)random() % keys;
    superseded += used[key];
    used[key] = true;
    return key;
}

static void
append_batch(struct batch_builder *builder, uint64_t first, uint64_t keys, size_t value_bytes)
{
    static char value[1 << 20];
    for (uint64_t i = first; i < first + BATCH_RECORDS; i++) {
        char key[24];
        int n = snprintf(key, sizeof key, "key-%" PRIu64, draw_key(keys));
        fill(value, value_bytes, i);
        struct builder_record record = {.ts = clock_wall_ms(),
            .key = key,
            .key_bytes = n,
            .value = value,
            .value_bytes = (int32_t)value_bytes};
        if (builder_append(builder, &record) != BUILDER_OK)
            die("build");
    }
    struct append_batch batch = {.offset_count = BATCH_RECORDS};
    struct append_result result;
    if (builder_finish(builder, &batch.bytes, &batch.size_bytes) < 0 ||
        log_append(opened, &batch, 1000, &result) != LOG_APPENDED)
        die("append");
}

/* Fills the log and returns its size in bytes. */
static int64_t
fill_log(int64_t bytes, size_t value_bytes, int codec)
{
    struct batch_builder builder;
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    struct log_usage usage;
    options.codec = codec;
    if (builder_init(&builder, 4 << 20, 4 << 20) < 0)
        die("builder");
    uint64_t records = (uint64_t)bytes / value_bytes;
    uint64_t keys = records * 63 / 100; /* so that half of the records repeat a key */
    used = calloc(keys, sizeof *used);
    if (!used)
        abort();
    for (uint64_t i = 0; i < records; i += BATCH_RECORDS) {
        builder_reset(&builder, &options);
        append_batch(&builder, i, keys, value_bytes);
        if (i % (BATCH_RECORDS * 64) == 0)
            log_manager_maintain(manager, true);
    }
    builder_fini(&builder);
    free(used);
    while (log_manager_maintain(manager, true) > 0)
        continue;
    if (log_manager_flush(manager) < 0 || log_manager_flush(manager) < 0)
        die("flush");
    log_usage(opened, &usage);
    return usage.bytes;
}

static int64_t
cpu_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

/* Returns the process's anonymous memory, which excludes mapped files. */
static long
own_kib(void)
{
    char line[128];
    long kib = 0;
    FILE *file = fopen("/proc/self/status", "re");
    while (file && fgets(line, sizeof line, file))
        if (sscanf(line, "RssAnon: %ld", &kib) == 1)
            break;
    if (file)
        fclose(file);
    return kib;
}

static void
compact(int64_t bytes, int64_t value_bytes)
{
    struct maintenance_config maintenance = {
        .dedupe_bytes = MAP_BYTES, .bytes_per_second_max = INT64_MAX, .cleaner_enabled = true};
    struct log_compaction_status status;
    int64_t wall = 0, cpu = 0;
    long before_kib = own_kib(), max_kib = 0;
    log_manager_configure(manager, &maintenance);
    if (log_request_compaction(opened) < 0)
        die("compact");
    do {
        log_manager_maintain(manager, true);
        log_manager_flush(manager);
        int64_t wall_ns = clock_mono_ns(), began_ns = cpu_ns();
        log_manager_compact(manager);
        cpu += cpu_ns() - began_ns;
        wall += clock_mono_ns() - wall_ns;
        log_compaction_status(opened, &status);
        long now_kib = own_kib();
        max_kib = now_kib > max_kib ? now_kib : max_kib;
    } while (status.runs == 0);
    if (status.records_dropped != superseded) {
        fprintf(stderr, "bench_clean: removed %" PRId64 " records, expected %" PRId64 "\n",
            status.records_dropped, superseded);
        exit(1);
    }
    printf("compacted         %8.0f MB/s   %" PRId64 " -> %" PRId64 " MB, %" PRId64
           " records removed\n",
        (double)bytes * 1e3 / (double)wall, bytes / 1000000, status.bytes_after / 1000000,
        status.records_dropped);
    printf(
        "values            %8.0f MB/s   uncompressed\n", (double)value_bytes * 1e3 / (double)wall);
    printf("per CPU time      %8.0f MB/s\n", (double)bytes * 1e3 / (double)cpu);
    printf("memory            %8ld KiB more than before\n", max_kib - before_kib);
}

/* Measures the baseline: the same I/O as a compaction, which reads twice and writes once. */
static void
measure_baseline(int64_t bytes)
{
    static char block[BASELINE_BLOCK_BYTES];
    char path[300];
    snprintf(path, sizeof path, "%s/floor", data);
    int fd = open(path, O_RDWR | O_CREAT, 0600);
    int64_t began_ns = clock_mono_ns();
    for (int64_t at = 0; at < bytes / 2; at += BASELINE_BLOCK_BYTES)
        if (pwrite(fd, block, sizeof block, at) < 0)
            die("write");
    fdatasync(fd);
    for (int pass = 0; pass < 4; pass++)
        for (int64_t at = 0; at < bytes / 2; at += BASELINE_BLOCK_BYTES)
            if (pread(fd, block, sizeof block, at) < 0)
                die("read");
    printf("baseline          %8.0f MB/s   the same reads and writes, with one flush\n",
        (double)bytes * 1e3 / (double)(clock_mono_ns() - began_ns));
    close(fd);
}

static int
remove_one(const char *path, const struct stat *status, int type, struct FTW *ftw)
{
    (void)status;
    (void)type;
    (void)ftw;
    return remove(path);
}

int
main(int argc, char **argv)
{
    const char *dir = argc > 1 ? argv[1] : "/tmp";
    int64_t mib = argc > 2 ? strtol(argv[2], NULL, 10) : 512;
    size_t value_bytes = argc > 3 ? strtoul(argv[3], NULL, 10) : 1024;
    int codec = argc > 4 ? codec_from_name(argv[4]) : CODEC_NONE;
    if (mib < 1 || value_bytes < 1 || value_bytes > 60000 || codec < 0) {
        fprintf(stderr, "usage: bench_clean [DIR [MIB [VALUE_BYTES [CODEC]]]]\n");
        return 2;
    }
    start(dir);
    int64_t bytes = fill_log(mib << 20, value_bytes, codec);
    compact(bytes, mib << 20);
    measure_baseline(bytes);
    if (log_delete(&opened) < 0)
        die("delete");
    log_manager_close(&manager);
    nftw(data, remove_one, 8, FTW_DEPTH | FTW_PHYS);
    return 0;
}
