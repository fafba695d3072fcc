/* SPDX-License-Identifier: Apache-2.0
 * The shadow copy of flushed data; see shadow.h.
 */
#include "lib/shadow.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/falloc.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

/*
 * Calls that the shim intercepts are made as raw system calls here, so that the shadow code neither
 * triggers a fault nor recurses.
 */
enum { KEY_BYTES_MAX = 64, COPY_BYTES_MAX = 1 << 14 };

static char shadow_dir[2048];

static _Noreturn void
die(const char *what)
{
    char text[256];
    int length = snprintf(text, sizeof text, "faultshim: %s: %s\n", what, strerror(errno));
    syscall(SYS_write, STDERR_FILENO, text, length);
    syscall(SYS_exit_group, 2);
    abort();
}

static int
open_raw(const char *path, int flags)
{
    return (int)syscall(SYS_openat, AT_FDCWD, path, flags | O_CLOEXEC, 0600);
}

void
shadow_open(const char *dir)
{
    char path[sizeof shadow_dir + 16];
    snprintf(shadow_dir, sizeof shadow_dir, "%s", dir);
    static const char *const parts[] = {"", "/files", "/dirs"};
    for (size_t i = 0; i < sizeof parts / sizeof parts[0]; i++) {
        snprintf(path, sizeof path, "%s%s", shadow_dir, parts[i]);
        if (mkdir(path, 0700) < 0 && errno != EEXIST)
            die(path);
    }
}

/* Builds an inode's name in the shadow directory, and returns its type in `mode`. */
static bool
key_of(int dir, const char *name, int flags, char key[KEY_BYTES_MAX], mode_t *mode)
{
    struct statx st;
    if (statx(dir, name, flags, STATX_TYPE | STATX_INO | STATX_BTIME, &st) < 0)
        return false;

    /* An inode number may be reused, so the key also has the time of creation. */
    int64_t birth_ns =
        st.stx_mask & STATX_BTIME ? st.stx_btime.tv_sec * 1000000000 + st.stx_btime.tv_nsec : 0;
    snprintf(key, KEY_BYTES_MAX, "%" PRIu64 "-%" PRId64, (uint64_t)st.stx_ino, birth_ns);
    *mode = st.stx_mode;
    return true;
}

/* Opens a file's shadow, locked against other processes that flush the same file. */
static int
open_shadow(int fd, const char *key)
{
    char path[sizeof shadow_dir + 16 + KEY_BYTES_MAX];
    snprintf(path, sizeof path, "%s/files/%s", shadow_dir, key);
    int shadow = open_raw(path, O_RDWR | O_CREAT);
    if (shadow < 0)
        die(path);
    while (syscall(SYS_flock, shadow, 2 /* LOCK_EX */) < 0)
        if (errno != EINTR)
            die(path);

    /* A flush also makes the size durable. */
    struct stat st;
    if (fstat(fd, &st) < 0)
        die(path);
    struct stat shadow_st;
    if (fstat(shadow, &shadow_st) < 0)
        die(path);
    if (st.st_size != shadow_st.st_size && syscall(SYS_ftruncate, shadow, st.st_size) < 0)
        die(path);
    return shadow;
}

static void
copy_through_memory(int from, int to, off_t at, off_t n)
{
    char bytes[COPY_BYTES_MAX]; /* small, because the calling thread's stack may be */
    while (n > 0) {
        size_t part = n < COPY_BYTES_MAX ? (size_t)n : COPY_BYTES_MAX;
        ssize_t got = syscall(SYS_pread64, from, bytes, part, at);
        if (got == 0)
            return; /* the file was truncated meanwhile */
        if (got < 0 || syscall(SYS_pwrite64, to, bytes, got, at) != got)
            die("cannot copy the flushed data");
        at += got;
        n -= got;
    }
}

static void
copy_range(int from, int to, off_t at, off_t n)
{
    while (n > 0) {
        off_t in = at;
        off_t out = at;
        ssize_t got = copy_file_range(from, &in, to, &out, (size_t)n, 0);
        if (got <= 0) {
            copy_through_memory(from, to, at, n);
            return;
        }
        at += got;
        n -= got;
    }
}

static void
clear_range(int to, off_t at, off_t n)
{
    if (n > 0)
        syscall(SYS_fallocate, to, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, at, n);
}

/* Copies a range, preserving holes. */
static void
copy_sparse(int from, int to, off_t at, off_t end)
{
    while (at < end) {
        off_t data = lseek(from, at, SEEK_DATA);
        if (data < 0 && errno != ENXIO) {
            copy_range(from, to, at, end - at); /* the file system does not support holes */
            return;
        }

        if (data < 0 || data > end)
            data = end;
        clear_range(to, at, data - at);
        if (data == end)
            return;

        off_t hole = lseek(from, data, SEEK_HOLE);
        if (hole < 0 || hole > end)
            hole = end;
        copy_range(from, to, data, hole - data);
        at = hole;
    }
}

/* Opens a new file description, because seeking in the caller's would move its offset. */
static int
reopen(int fd)
{
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return open_raw(link, O_RDONLY);
}

static void
flush_bytes(int fd, const char *key, off_t at, off_t n)
{
    int from = reopen(fd);
    if (from < 0)
        die("cannot open the flushed file");
    int to = open_shadow(from, key);

    struct stat st;
    if (fstat(from, &st) < 0)
        die("cannot stat the flushed file");
    off_t end = n < 0 || at + n > st.st_size ? st.st_size : at + n;
    copy_sparse(from, to, at, end);

    close(to);
    close(from);
}

static void
write_entries(FILE *to, DIR *dir)
{
    for (struct dirent *entry; (entry = readdir(dir));) {
        char key[KEY_BYTES_MAX];
        mode_t mode;
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0)
            continue;
        if (!key_of(dirfd(dir), entry->d_name, AT_SYMLINK_NOFOLLOW, key, &mode))
            continue; /* removed since readdir() */
        fprintf(to, "%s %c %s\n", key, S_ISDIR(mode) ? 'd' : 'f', entry->d_name);
    }
}

/*
 * Other threads may flush the same directory. The lock keeps an older listing from replacing a
 * newer one, and the rename keeps a kill from leaving half of one.
 */
static void
flush_entries(int fd, const char *key)
{
    char path[sizeof shadow_dir + 16 + KEY_BYTES_MAX];
    char tmp_path[sizeof path + 32];
    int lock = open_raw(shadow_dir, O_RDONLY);
    while (syscall(SYS_flock, lock, 2 /* LOCK_EX */) < 0)
        if (errno != EINTR)
            die(shadow_dir);

    snprintf(path, sizeof path, "%s/dirs/%s", shadow_dir, key);
    snprintf(tmp_path, sizeof tmp_path, "%s.%ld", path, (long)syscall(SYS_gettid));
    int dir_fd = reopen(fd);
    DIR *dir = dir_fd < 0 ? NULL : fdopendir(dir_fd);
    int file = open_raw(tmp_path, O_WRONLY | O_CREAT | O_TRUNC);
    FILE *to = file < 0 ? NULL : fdopen(file, "w");
    if (!dir || !to)
        die("cannot list the flushed directory");

    write_entries(to, dir);
    closedir(dir);
    if (fclose(to) != 0 || syscall(SYS_renameat, AT_FDCWD, tmp_path, AT_FDCWD, path) < 0)
        die(path);
    close(lock);
}

void
shadow_flush(int fd)
{
    if (!shadow_dir[0])
        return;

    int saved_errno = errno;
    char key[KEY_BYTES_MAX];
    mode_t mode;
    if (key_of(fd, "", AT_EMPTY_PATH, key, &mode)) {
        if (S_ISREG(mode))
            flush_bytes(fd, key, 0, -1);
        else if (S_ISDIR(mode))
            flush_entries(fd, key);
    }
    errno = saved_errno;
}

void
shadow_flush_range(int fd, off_t at, off_t n)
{
    if (!shadow_dir[0])
        return;

    int saved_errno = errno;
    char key[KEY_BYTES_MAX];
    mode_t mode;
    if (n > 0 && key_of(fd, "", AT_EMPTY_PATH, key, &mode) && S_ISREG(mode))
        flush_bytes(fd, key, at, n);
    errno = saved_errno;
}

/* If this line of /proc/self/maps overlaps the range, flushes that part of the mapped file. */
static void
flush_mapping(const char *line, uintptr_t from, uintptr_t to)
{
    uintptr_t first;
    uintptr_t end;
    uintmax_t offset;
    int path_at = 0;
    if (sscanf(line, "%" SCNxPTR "-%" SCNxPTR " %*3cs %" SCNxMAX " %*s %*s %n", &first, &end,
            &offset, &path_at) != 3 ||
        line[path_at] != '/')
        return;

    uintptr_t low = first > from ? first : from;
    uintptr_t high = end < to ? end : to;
    if (low >= high)
        return;

    int fd = open_raw(line + path_at, O_RDONLY);
    if (fd < 0)
        return; /* deleted, so it would not survive a power loss */
    shadow_flush_range(fd, (off_t)(offset + (low - first)), (off_t)(high - low));
    close(fd);
}

void
shadow_flush_memory(const void *at, size_t n)
{
    if (!shadow_dir[0])
        return;

    int saved_errno = errno;
    char line[4096];
    int fd = open_raw("/proc/self/maps", O_RDONLY);
    FILE *maps = fd < 0 ? NULL : fdopen(fd, "r");
    if (!maps)
        die("/proc/self/maps");

    while (fgets(line, sizeof line, maps)) {
        line[strcspn(line, "\n")] = '\0';
        flush_mapping(line, (uintptr_t)at, (uintptr_t)at + n);
    }
    fclose(maps);
    errno = saved_errno;
}
