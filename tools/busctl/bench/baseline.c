/* SPDX-License-Identifier: Apache-2.0
 * Hardware baselines for the benchmarks: cache line round trip, memcpy() and fdatasync().
 */
#include "base/clock.h"
#include "base/err.h"
#include "busctl/bench/bench.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    LINE_ROUNDS = 200000,
    COPY_AREA_BYTES = 256 << 20, /* larger than any cache */
    DISK_AREA_BYTES = 64 << 20,
    DISK_SYNCS_MAX = 100000,
};

static const int64_t line_ns = 1000000000; /* on a busy machine, a round takes a time slice */
static const int64_t copy_ns = 500000000;
static const int64_t disk_ns = 1500000000;

/** Runs one side of the ping-pong: waits on one cache line and responds on the other. */
static int
ping_pong(struct bench_worker *worker)
{
    struct workers_shared *shared = worker->shared;
    bool first = worker->index == 0;
    _Atomic int64_t *own = first ? &shared->ping : &shared->pong;
    _Atomic int64_t *other = first ? &shared->pong : &shared->ping;

    worker_pin(worker);
    if (!worker_wait_for_start(worker))
        return -1;

    int64_t before = clock_mono_ns(), end_ns = before + line_ns;

    /* The second process echoes each round's number, until it sees -1. Release and acquire: pair
     * with the same operations in the other process. */
    for (int64_t i = 1; !first; i++) {
        int64_t seen;
        while ((seen = atomic_load_explicit(other, memory_order_acquire)) == i - 1) {
        }
        if (seen < 0)
            return 0;
        atomic_store_explicit(own, i, memory_order_release);
    }

    /* The first process starts the rounds, and times them. */
    for (int64_t i = 1; i <= LINE_ROUNDS && before < end_ns; i++) {
        atomic_store_explicit(own, i, memory_order_release);
        while (atomic_load_explicit(other, memory_order_acquire) != i) {
        }
        int64_t now = clock_mono_ns();
        worker_add_sample(worker, now - before);
        before = now;
    }
    atomic_store_explicit(own, -1, memory_order_release);
    return 0;
}

int
bench_baseline_cache_line(struct bench *bench, double *p50_ns)
{
    struct workers workers;
    uint32_t *sorted;
    struct workers_options options = {.count = 2,
        .cpus = bench_cpus(bench, 2),
        .samples_max = LINE_ROUNDS,
        .run_worker = ping_pong,
        .context = bench};

    if (!bench_may_spin(bench, 2))
        return ctl_fail(bench->ctl,
            "this benchmark needs two CPUs, but the process may use only one (see taskset(1))");

    int code = bench_run(bench, &workers, &options);
    if (code == CTL_OK) {
        size_t count = workers_sort_samples(&workers, 0, &sorted);
        *p50_ns = bench_percentile(sorted, count, 0.5);
    }
    workers_fini(&workers);
    return code;
}

void
bench_prefault(int64_t bytes)
{
    int64_t page = sysconf(_SC_PAGESIZE), free_pages = sysconf(_SC_AVPHYS_PAGES);
    if (bytes > free_pages / 2 * page)
        bytes = free_pages / 2 * page;
    if (bytes <= 0)
        return;

    int flags = MAP_PRIVATE | MAP_ANONYMOUS;
    uint8_t *area = mmap(NULL, (size_t)bytes, PROT_READ | PROT_WRITE, flags, -1, 0);
    if (area == MAP_FAILED)
        return;

    for (int64_t at = 0; at < bytes; at += page)
        area[at] = 1;
    munmap(area, (size_t)bytes);
}

int
bench_baseline_memcpy(struct bench *bench, size_t block_bytes, double *bytes_per_s)
{
    size_t blocks = COPY_AREA_BYTES / block_bytes ? COPY_AREA_BYTES / block_bytes : 1;
    int code = bench_check_interrupt(bench);
    if (code != CTL_OK)
        return code;

    uint8_t *from = malloc(block_bytes), *to = malloc(blocks * block_bytes);
    if (!from || !to) {
        code = ctl_no_memory(bench->ctl);
    } else {
        /* Fault the pages in first, just as log pages are populated before they are written. */
        memset(from, 1, block_bytes);
        memset(to, 0, blocks * block_bytes);

        int64_t start = clock_mono_ns(), now;
        double bytes = 0;
        do {
            for (size_t i = 0; i < blocks; i++)
                memcpy(to + i * block_bytes, from, block_bytes);
            /* Keeps the compiler from dropping the copies. */
            __asm__ volatile("" : : "r"(to) : "memory");
            bytes += (double)(blocks * block_bytes);
        } while ((now = clock_mono_ns()) - start < copy_ns);
        *bytes_per_s = bytes * 1e9 / (double)(now - start);
    }

    free(from);
    free(to);
    return code;
}

/**
 * Creates an unnamed file whose blocks are allocated and written, because overwriting is the file
 * system's fastest case. Returns the descriptor or a negative error.
 */
static int
open_disk_file(const char *directory, const uint8_t *bytes)
{
    int fd = open(directory, O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_sys(errno, "cannot create a file in %s", directory);

    int rc = 0;
    if (pwrite(fd, bytes, DISK_AREA_BYTES, 0) != DISK_AREA_BYTES || fsync(fd) < 0)
        rc = err_sys(errno, "cannot write to a file in %s", directory);
    if (rc < 0)
        close(fd);
    return rc < 0 ? rc : fd;
}

static int
disk_loop(int fd, const uint8_t *bytes, size_t group_bytes, uint32_t *samples, size_t *count)
{
    int64_t start = clock_mono_ns();
    int64_t groups = DISK_AREA_BYTES / (int64_t)group_bytes;
    while (*count < DISK_SYNCS_MAX && clock_mono_ns() - start < disk_ns) {
        off_t at = (off_t)((int64_t)*count % groups * (int64_t)group_bytes);
        if (pwrite(fd, bytes, group_bytes, at) != (ssize_t)group_bytes)
            return err_sys(errno, "write");

        int64_t before = clock_mono_ns();
        if (fdatasync(fd) < 0)
            return err_sys(errno, "fdatasync");
        int64_t ns = clock_mono_ns() - before;
        samples[(*count)++] = ns < UINT32_MAX ? (uint32_t)ns : UINT32_MAX;
    }
    return 0;
}

static int
by_value(const void *a, const void *b)
{
    uint32_t left = *(const uint32_t *)a, right = *(const uint32_t *)b;
    return left < right ? -1 : left > right;
}

static int
disk_measure(const char *directory, size_t group_bytes, uint8_t *bytes, uint32_t *samples,
    struct bench_disk *disk)
{
    size_t count = 0;
    memset(bytes, 1, DISK_AREA_BYTES);
    int fd = open_disk_file(directory, bytes);
    if (fd < 0)
        return fd;

    int64_t start = clock_mono_ns();
    int rc = disk_loop(fd, bytes, group_bytes, samples, &count);
    double seconds = (double)(clock_mono_ns() - start) / 1e9;
    close(fd);
    if (rc < 0)
        return rc;

    qsort(samples, count, sizeof *samples, by_value);
    disk->bytes_per_s = (double)count * (double)group_bytes / seconds;
    disk->p50_us = bench_percentile(samples, count, 0.5) / 1e3;
    disk->p99_us = bench_percentile(samples, count, 0.99) / 1e3;
    return 0;
}

int
bench_baseline_disk(
    struct bench *bench, const char *directory, size_t group_bytes, struct bench_disk *disk)
{
    int code = bench_check_interrupt(bench);
    if (code != CTL_OK)
        return code;

    uint8_t *bytes = malloc(DISK_AREA_BYTES);
    uint32_t *samples = calloc(DISK_SYNCS_MAX, sizeof *samples);
    if (!bytes || !samples)
        code = ctl_no_memory(bench->ctl);
    else if (group_bytes > DISK_AREA_BYTES)
        code = ctl_fail(
            bench->ctl, "a write of %zu bytes is too large: lower --size or --batch", group_bytes);
    else if (disk_measure(directory, group_bytes, bytes, samples, disk) < 0)
        code = ctl_fail(bench->ctl,
            "%s: to measure the disk baseline, pass --directory with a writable directory on the "
            "same file system",
            bus_error());

    free(bytes);
    free(samples);
    return code;
}
