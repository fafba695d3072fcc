/* SPDX-License-Identifier: Apache-2.0
 * Measures the shared-memory layer without busd or the client library: the round trip through two
 * logs between two pinned processes (against a bare cache line), single-record appends, and batches
 * from one writer to one reader.
 *
 *     bench_shm [DIR]        DIR holds the segments (default: ".")
 */
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "bench/lib/results.h"
#include "lib/shm_fixture.h"
#include "record/builder.h"
#include "shm/append.h"
#include "shm/cursor.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { ROUNDS = 300000, SEGMENT_BYTES = 1 << 30, WARM_UP = 50000 };

static void
must(int rc, const char *what)
{
    if (rc >= 0)
        return;
    fprintf(stderr, "bench_shm: %s: %s\n", what, err_text());
    exit(1);
}

static void
bench_baseline(void)
{
    static int64_t ns[ROUNDS];
    struct line {
        _Alignas(64) _Atomic int64_t ping;
        _Alignas(64) _Atomic int64_t pong;
    } *line = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pid_t child = fork();
    if (child == 0) {
        pin_to_cpu(1);
        for (int64_t i = 1; i <= ROUNDS; i++) {
            while (atomic_load_explicit(&line->ping, memory_order_acquire) != i) {
            }
            atomic_store_explicit(&line->pong, i, memory_order_release);
        }
        _exit(0);
    }
    pin_to_cpu(0);
    for (int64_t i = 1; i <= ROUNDS; i++) {
        int64_t start = clock_mono_ns();
        atomic_store_explicit(&line->ping, i, memory_order_release);
        while (atomic_load_explicit(&line->pong, memory_order_acquire) != i) {
        }
        ns[i - 1] = clock_mono_ns() - start;
    }
    waitpid(child, NULL, 0);
    results_report("baseline: cache line", ns, ROUNDS);
}

static void
append_one(
    struct shm_partition *mapping, struct batch_builder *builder, const void *value, int bytes)
{
    struct builder_record record = {.ts = 1, .key_bytes = -1, .value = value};
    record.value_bytes = bytes;
    struct builder_options options = {.producer_id = -1, .producer_epoch = -1, .base_sequence = -1};
    builder_reset(builder, &options);
    must(builder_append(builder, &record), "append to the batch");
    struct append_batch batch = {.offset_count = 1};
    must(builder_finish(builder, &batch.bytes, &batch.size_bytes), "finish the batch");
    struct append_result result;
    int rc = shm_append(mapping, &batch, INT64_MAX, &result);
    must(rc > 0 ? -1 : rc, "append");
}

static void
read_one(struct cursor *cursor)
{
    const uint8_t *bytes;
    struct batch_header header;
    struct batch_iter iter;
    struct record record;
    int rc;
    while ((rc = cursor_next(cursor, &bytes, &header)) == CURSOR_EMPTY)
        cpu_relax();
    must(rc, "read");
    must(batch_iter_init(&iter, bytes, batch_bytes(&header), &header, NULL, 0), "open the batch");
    while (batch_iter_next(&iter, &record) == 1) {
    }
}

static void
bench_round_trip(const char *dir)
{
    static int64_t ns[ROUNDS];
    char value[32] = "round trip";
    struct shm_fixture ping, pong;
    struct shm_fixture_options options = {
        .dir = dir, .segment_bytes = SEGMENT_BYTES, .max_message_bytes = 1 << 20};
    must(shm_fixture_init(&ping, &options), "create a partition");
    must(shm_fixture_init(&pong, &options), "create a partition");
    struct shm_partition out, in;
    struct cursor cursor;
    struct batch_builder builder;
    must(builder_init(&builder, 4096, 4096), "create a builder");
    pid_t child = fork();
    pin_to_cpu(child == 0 ? 1 : 0);
    must(shm_fixture_map(child == 0 ? &pong : &ping, true, &out), "attach");
    must(shm_fixture_map(child == 0 ? &ping : &pong, false, &in), "attach");
    cursor_init(&cursor, &in, 0, CURSOR_UNCOMMITTED);
    for (int i = -WARM_UP; i < ROUNDS; i++) {
        int64_t start = clock_mono_ns();
        if (child == 0) {
            read_one(&cursor);
            append_one(&out, &builder, value, sizeof value);
        } else {
            append_one(&out, &builder, value, sizeof value);
            read_one(&cursor);
            if (i >= 0)
                ns[i] = clock_mono_ns() - start;
        }
    }
    if (child == 0)
        _exit(0);
    waitpid(child, NULL, 0);
    results_report("round trip, 32 B records", ns, ROUNDS);
    shm_fixture_fini(&ping);
    shm_fixture_fini(&pong);
}

static void
bench_single(const char *dir, int size)
{
    struct shm_fixture fixture;
    struct shm_fixture_options options = {
        .dir = dir, .segment_bytes = SEGMENT_BYTES, .max_message_bytes = 1 << 20};
    must(shm_fixture_init(&fixture, &options), "create a partition");
    struct shm_partition mapping;
    struct batch_builder builder;
    char value[1024] = {0};
    must(builder_init(&builder, 4096, 4096), "create a builder");
    must(shm_fixture_map(&fixture, true, &mapping), "attach");
    int count = SEGMENT_BYTES / 2 / (size + 80);
    int64_t start = clock_mono_ns();
    for (int i = 0; i < count; i++)
        append_one(&mapping, &builder, value, size);
    double seconds = (double)(clock_mono_ns() - start) / 1e9;
    printf("one-record appends, %4d B     %6.2f M/s\n", size, count / seconds / 1e6);
    shm_partition_fini(&mapping);
    shm_fixture_fini(&fixture);
}

static void
produce_batches(struct shm_fixture *fixture, int size, int batches)
{
    struct shm_partition mapping;
    struct batch_builder builder;
    char value[65536] = {0};
    must(builder_init(&builder, 2 << 20, 2 << 20), "create a builder");
    must(shm_fixture_map(fixture, true, &mapping), "attach");
    struct builder_record record = {.ts = 1, .key_bytes = -1, .value = value};
    record.value_bytes = size;
    struct builder_options plain = {.producer_id = -1, .producer_epoch = -1, .base_sequence = -1};
    for (int i = 0; i < batches; i++) {
        builder_reset(&builder, &plain);
        for (int j = 0; j < 1000; j++)
            must(builder_append(&builder, &record), "append to the batch");
        struct append_batch batch = {.offset_count = 1000};
        must(builder_finish(&builder, &batch.bytes, &batch.size_bytes), "finish");
        struct append_result result;
        int rc = shm_append(&mapping, &batch, INT64_MAX, &result);
        must(rc > 0 ? -1 : rc, "append");
    }
    shm_partition_fini(&mapping);
}

static void
bench_batches(const char *dir, int size)
{
    struct shm_fixture fixture;
    struct shm_fixture_options options = {
        .dir = dir, .segment_bytes = SEGMENT_BYTES, .max_message_bytes = 2 << 20};
    must(shm_fixture_init(&fixture, &options), "create a partition");
    int batches = SEGMENT_BYTES / 1000 / (size + 10) - 1;
    pid_t child = fork();
    if (child == 0) {
        pin_to_cpu(1);
        produce_batches(&fixture, size, batches);
        _exit(0);
    }
    pin_to_cpu(0);
    struct shm_partition mapping;
    struct cursor cursor;
    must(shm_fixture_map(&fixture, false, &mapping), "attach");
    cursor_init(&cursor, &mapping, 0, CURSOR_UNCOMMITTED);
    int64_t start = clock_mono_ns();
    for (int i = 0; i < batches; i++)
        read_one(&cursor);
    double seconds = (double)(clock_mono_ns() - start) / 1e9;
    waitpid(child, NULL, 0);
    printf("batches of 1000, %4d B        %6.2f M/s  %6.2f GB/s\n", size,
        batches * 1000.0 / seconds / 1e6, batches * 1000.0 * size / seconds / 1e9);
    cursor_fini(&cursor);
    shm_partition_fini(&mapping);
    shm_fixture_fini(&fixture);
}

int
main(int argc, char **argv)
{
    signal(SIGPIPE, SIG_IGN); /* so that the segments are removed even if stdout is closed */
    const char *dir = argc > 1 ? argv[1] : ".";
    setvbuf(stdout, NULL, _IOLBF, 0);
    bench_baseline();
    bench_round_trip(dir);
    bench_single(dir, 32);
    bench_single(dir, 100);
    bench_batches(dir, 32);
    bench_batches(dir, 100);
    bench_batches(dir, 1024);
    return 0;
}
