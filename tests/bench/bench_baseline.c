/* SPDX-License-Identifier: Apache-2.0
 * A lower bound for single-record appends to a persistent log on this machine: take a lock, copy a
 * checksummed batch into a mapped file, publish its end and unlock. There is no validation,
 * library, second thread or eviction. The variants differ in whether a reader follows the tail,
 * whether the pages are prefaulted, and whether a checksum is computed.
 *
 *     bench_baseline [DIR]      DIR holds the file (default: "."); needs two CPUs
 */
#include "base/clock.h"
#include "bench/lib/results.h"
#include "record/crc32c.h"

#include <fcntl.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    FILE_BYTES = 512 << 20,
    ZERO_CHUNK_BYTES = 1 << 20, /* zero-filled in advance, as busd does */
    STEP_BYTES = 512 * 1024,    /* populated at a time */
    HEADER_BYTES = 61,          /* RecordBatch v2 */
    CHECKED_FROM = 21,          /* start of the checksummed bytes */
    RECORD_BYTES = 9 + 100,     /* lengths, deltas, value */
    BATCH_BYTES = HEADER_BYTES + RECORD_BYTES,
    BATCHES = FILE_BYTES / BATCH_BYTES,
    RUNS = 5,
};

struct shared {
    _Alignas(128) _Atomic uint32_t lock;
    _Alignas(128) _Atomic int64_t published;
};

struct variant {
    const char *name;
    bool reader, prefaulted, sum;
};

static void
must(bool good, const char *what)
{
    if (good)
        return;
    perror(what);
    exit(1);
}

static int
make_file(const char *dir)
{
    static const char zeros[ZERO_CHUNK_BYTES];
    char path[4096];
    snprintf(path, sizeof path, "%s/bench-least-XXXXXX", dir);
    int fd = mkstemp(path);
    must(fd >= 0, "bench_baseline: cannot create the file");
    unlink(path);
    for (int64_t at = 0; at < FILE_BYTES; at += ZERO_CHUNK_BYTES)
        must(pwrite(fd, zeros, sizeof zeros, at) == sizeof zeros,
            "bench_baseline: cannot write the file");
    return fd;
}

static void
append(struct shared *shared, uint8_t *bytes, uint8_t *batch, int64_t i, bool sum)
{
    uint32_t unlocked = 0;
    uint8_t *at = bytes + i * BATCH_BYTES;
    if (sum) {
        uint32_t crc = crc32c(batch + CHECKED_FROM, BATCH_BYTES - CHECKED_FROM);
        memcpy(batch + CHECKED_FROM - sizeof crc, &crc, sizeof crc);
    }
    /* Acquire: pairs with the unlock below, as in a contended lock. */
    while (!atomic_compare_exchange_strong_explicit(
        &shared->lock, &unlocked, 1, memory_order_acquire, memory_order_relaxed))
        unlocked = 0;
    memcpy(at, batch, BATCH_BYTES);
    memcpy(at, &i, sizeof i);
    /* Release: pairs with the acquire in read_tail(). */
    atomic_store_explicit(&shared->published, i + 1, memory_order_release);
    /* Release: pairs with the acquire above. */
    atomic_store_explicit(&shared->lock, 0, memory_order_release);
}

static void
read_tail(struct shared *shared, const uint8_t *bytes)
{
    uint64_t sum = 0;
    for (int64_t at = 0; at < BATCHES;) {
        /* Acquire: pairs with the release in append(). */
        int64_t end = atomic_load_explicit(&shared->published, memory_order_acquire);
        for (; at < end; at++)
            sum += bytes[at * BATCH_BYTES] + bytes[at * BATCH_BYTES + HEADER_BYTES];
    }
    __asm__ volatile("" : : "r"(sum)); /* keeps the compiler from dropping the reads */
}

/* Returns the appends per second. */
static double
run(int fd, const struct variant *variant)
{
    struct shared *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    uint8_t batch[BATCH_BYTES] = {0};
    pid_t child = variant->reader ? fork() : -1;
    uint8_t *bytes = mmap(NULL, FILE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    must(shared != MAP_FAILED && bytes != MAP_FAILED, "bench_baseline: mmap");
    pin_to_cpu(child == 0 ? 1 : 0);
    if (child == 0) {
        read_tail(shared, bytes);
        _exit(0);
    }
    int64_t populated = 0;
    if (variant->prefaulted)
        must(madvise(bytes, FILE_BYTES, MADV_POPULATE_WRITE) == 0, "bench_baseline: madvise");
    int64_t start = clock_mono_ns();
    for (int64_t i = 0; i < BATCHES; i++) {
        if (!variant->prefaulted && (i + 1) * BATCH_BYTES > populated && populated < FILE_BYTES) {
            madvise(bytes + populated, STEP_BYTES, MADV_POPULATE_WRITE);
            populated += STEP_BYTES;
        }
        append(shared, bytes, batch, i, variant->sum);
    }
    double seconds = (double)(clock_mono_ns() - start) / 1e9;
    if (child > 0)
        waitpid(child, NULL, 0);
    munmap(bytes, FILE_BYTES);
    munmap(shared, sizeof *shared);
    return BATCHES / seconds;
}

int
main(int argc, char **argv)
{
    static const struct variant variants[] = {
        {"no reader", false, false, true},
        {"reader at the tail", true, false, true},
        {"reader, prefaulted", true, true, true},
        {"reader, prefaulted, no CRC", true, true, false},
    };
    setvbuf(stdout, NULL, _IOLBF, 0);
    int fd = make_file(argc > 1 ? argv[1] : ".");
    for (size_t i = 0; i < sizeof variants / sizeof *variants; i++) {
        double rates[RUNS];
        for (int j = 0; j < RUNS; j++)
            rates[j] = run(fd, &variants[i]);
        printf("%-30s %6.2f M/s\n", variants[i].name, results_median(rates, RUNS) / 1e6);
    }
    close(fd);
    return 0;
}
