/* SPDX-License-Identifier: Apache-2.0
 * Start-up checks of the kernel, the process limits and the file systems. Features that have a
 * fallback, such as hard links, the flags of renameat2() and futex_waitv(), are not checked.
 */
#include "environment.h"

#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "network/fd_passing.h"
#include "process/mapping.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/utsname.h>
#include <unistd.h>

enum {
    OPEN_FILES_MIN = 64, /* busd's own, and those of a few partitions and clients */
    PROBE_BYTES = 4096,
};

/** Returns true for the errors with which file systems and seccomp filters reject an operation. */
static bool
is_refusal(int error)
{
    switch (error) {
    case EOPNOTSUPP:
    case ENOSYS:
    case EINVAL:
    case ENODEV:
    case EPERM:
    case EACCES:
    case EROFS:
        return true;
    default:
        return false;
    }
}

/* ---- the kernel ------------------------------------------------------------------------------ */

/* Each probe returns 0 or an errno. */

static int
probe_eventfd(void)
{
    uint64_t count;
    int fd = eventfd(1, EFD_CLOEXEC);
    if (fd < 0)
        return errno;
    int error =
        preadv2(fd, &(struct iovec){&count, sizeof count}, 1, -1, RWF_NOWAIT) < 0 ? errno : 0;
    close(fd);
    return error;
}

static int
probe_memfd(void)
{
    int fd = memfd_create("shmbus-probe", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0)
        return errno;
    int error = fcntl(fd, F_ADD_SEALS, F_SEAL_FUTURE_WRITE) < 0 ? errno : 0;
    close(fd);
    return error;
}

static int
probe_statx(void)
{
    struct statx status;
    return statx(AT_FDCWD, "/", 0, STATX_INO, &status) < 0 ? errno : 0;
}

static int
probe_getrandom(void)
{
    char byte;
    return getrandom(&byte, 1, GRND_NONBLOCK) < 0 ? errno : 0;
}

/*
 * Features are tried, because a kernel version says nothing about a sandbox. The first feature is
 * the newest, from Linux 5.8. That release also made syncfs() report errors, which cannot be tried.
 */
int
environment_check_kernel(void)
{
    static const struct {
        int (*probe)(void);
        const char *name;
    } features[] = {
        {probe_eventfd, "preadv2() with RWF_NOWAIT on an eventfd"},
        {probe_memfd, "memfd_create() with F_SEAL_FUTURE_WRITE"},
        {probe_statx, "statx()"},
        {probe_getrandom, "getrandom()"},
    };

    for (size_t i = 0; i < sizeof features / sizeof features[0]; i++) {
        int error = features[i].probe();
        struct utsname system;
        if (is_refusal(error))
            return err_hint(err_sys(error, "cannot use %s", features[i].name),
                "busd needs Linux 5.8 or later, and this is %s; upgrade the kernel, or allow the "
                "call in the seccomp filter of the container or the service",
                uname(&system) == 0 ? system.release : "unknown");
    }

    if (access("/proc/self/fd", F_OK) < 0)
        return err_hint(err_sys(errno, "cannot access /proc/self/fd"), "mount /proc");
    return 0;
}

/* ---- resource limits ------------------------------------------------------------------------- */

static int
raise_limit(unsigned resource, rlim_t min, const char *what, const char *hint)
{
    struct rlimit limit;
    if (getrlimit(resource, &limit) < 0)
        return 0;

    const struct rlimit raised = {limit.rlim_max, limit.rlim_max};
    if (limit.rlim_cur == limit.rlim_max || setrlimit(resource, &raised) == 0)
        limit = raised;
    else
        trace(TRACE_WARNING, "cannot raise the %s limit: %s", what, strerror(errno));

    if (limit.rlim_cur >= min)
        return 0;
    return err_set(BUS_ERR_SYSTEM, "the %s limit is %ju, but busd needs at least %ju: raise %s",
        what, (uintmax_t)limit.rlim_cur, (uintmax_t)min, hint);
}

int
environment_raise_limits(void)
{
    int rc = raise_limit(
        RLIMIT_NOFILE, OPEN_FILES_MIN, "open file", "ulimit -n, or LimitNOFILE= of the service");
    /* Any topic may be given segments of the largest size, and SIGXFSZ would then kill busd. */
    return rc < 0 ? rc
                  : raise_limit(RLIMIT_FSIZE, (rlim_t)INT32_MAX + 1, "file size",
                        "ulimit -f, or LimitFSIZE= of the service");
}

/** Returns true if the kernel rejects a descriptor under this limit on open files. */
static bool
exceeds_fd_limit(const struct rlimit *limit)
{
    int pair[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0)
        return false;

    const struct encoded_response probe = {.fds = {pair[0]}, .fd_count = 1};
    union fd_passing_buffer control;
    struct msghdr message = {.msg_iov = &(struct iovec){pair, 1}, .msg_iovlen = 1};
    fd_passing_attach(&message, &control, &probe);

    struct rlimit before;
    MUST(getrlimit(RLIMIT_NOFILE, &before) == 0);
    bool exceeds = setrlimit(RLIMIT_NOFILE, limit) == 0 && sendmsg(pair[0], &message, 0) < 0 &&
                   errno == ETOOMANYREFS;
    MUST(setrlimit(RLIMIT_NOFILE, &before) == 0);

    close(pair[1]);
    close(pair[0]);
    return exceeds;
}

/*
 * The kernel does not show the number of descriptors in flight, but rejects a send while that
 * number exceeds the limit on open files; see unix(7). A binary search finds the lowest limit at
 * which a send succeeds.
 */
int64_t
environment_count_fds_in_flight(void)
{
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) < 0)
        return 0;

    rlim_t low = 0, high = limit.rlim_cur;
    for (limit.rlim_cur = 0; low < high; limit.rlim_cur = low + (high - low) / 2) {
        if (exceeds_fd_limit(&limit))
            low = limit.rlim_cur + 1;
        else
            high = limit.rlim_cur;
    }
    return (int64_t)low;
}

/* ---- the address space ----------------------------------------------------------------------- */

/*
 * A process maps up to two segments of each partition in each of its roles, at their full capacity.
 * The kernel of a Raspberry Pi gives it 512 GiB, which the default segments of 250 partitions fill.
 * With the small ones, a process that both writes and reads 2,000 partitions uses half of that.
 */
#define AMPLE_ADDRESS_SPACE_BYTES ((size_t)4 << 40)
enum { SMALL_SEGMENT_BYTES = 32 << 20 };

uint32_t
environment_segment_bytes_max(void)
{
    /* No interface reports the kernel's limit, so try. The sanitizers would intercept mmap(). */
    long area = syscall(SYS_mmap, NULL, AMPLE_ADDRESS_SPACE_BYTES, PROT_NONE,
        MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0L);
    if (area == -1)
        return SMALL_SEGMENT_BYTES;

    syscall(SYS_munmap, area, AMPLE_ADDRESS_SPACE_BYTES);
    return 0;
}

/* ---- file systems ---------------------------------------------------------------------------- */

/** Maps the active segment and the spare of one partition. */
static int
probe_mapping(int fd, size_t segment_bytes)
{
    void *mapping = mmap_unlocked(NULL, 2 * segment_bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd);
    if (mapping != MAP_FAILED)
        munmap(mapping, 2 * segment_bytes);
    else if (errno == ENOMEM)
        return err_set(BUS_ERR_NO_MEMORY,
            "cannot map two segments of %zu bytes: raise ulimit -v, or lower log.segment.bytes",
            segment_bytes);
    else if (is_refusal(errno))
        return err_sys(errno, "cannot map a file for shared writing");
    return 0;
}

/**
 * Returns true if the file system ignores case. Topics whose names differ only in case would then
 * share their directories.
 */
static bool
ignores_case(int dir_fd, int fd)
{
    struct stat lower, upper;
    return fstat(fd, &lower) == 0 && fstatat(dir_fd, "PROBE", &upper, 0) == 0 &&
           lower.st_ino == upper.st_ino;
}

/*
 * There is no fallback for fallocate(). Without preallocation, a full disk raises SIGBUS in
 * producers, and without holes, recovery cannot clear the end of a segment in bounded time.
 */
static int
probe_file(int dir_fd, int fd, size_t segment_bytes)
{
    if (fallocate(fd, 0, 0, PROBE_BYTES) < 0 && is_refusal(errno))
        return err_sys(errno, "cannot preallocate space with fallocate()");
    if (fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, PROBE_BYTES) < 0 &&
        is_refusal(errno))
        return err_sys(errno, "cannot punch holes with fallocate()");
    if (ignores_case(dir_fd, fd))
        return err_set(BUS_ERR_SYSTEM, "file names are not case-sensitive");
    return probe_mapping(fd, segment_bytes);
}

static int
probe_dir(const char *path, const char *name, size_t segment_bytes, const char *hint)
{
    int dir_fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir_fd < 0)
        return err_sys(errno, "cannot open %s", path);

    int rc = 0;
    int fd = openat(dir_fd, "probe", O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 && is_refusal(errno))
        rc = err_sys(errno, "cannot create a file");
    if (fd >= 0) {
        rc = probe_file(dir_fd, fd, segment_bytes);
        if (rc == 0 && files_check_use(fd) == FILES_USE_UNKNOWN)
            trace(TRACE_NOTICE,
                "%s does not support file leases; space and shared memory are freed later", name);
        close(fd);
        unlinkat(dir_fd, "probe", 0);
    }

    close(dir_fd);

    /* A lack of address space has its own hint, and another directory would not help. */
    if (rc < 0 && rc != -BUS_ERR_NO_MEMORY)
        rc = err_hint(err_prefix(rc, "cannot store logs in %s", name), "%s", hint);
    return rc;
}

int
environment_check(const char *data_dir, const char *shm_dir, int64_t segment_bytes)
{
    int rc = probe_dir(data_dir, data_dir, (size_t)segment_bytes,
        "choose a directory on ext4, XFS, Btrfs or tmpfs with --data");
    return rc < 0 ? rc
                  : probe_dir(shm_dir, "/dev/shm", (size_t)segment_bytes, "mount a tmpfs there");
}
