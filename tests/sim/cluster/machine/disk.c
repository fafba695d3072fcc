/* SPDX-License-Identifier: Apache-2.0
 * Keeps two copies of each file and directory: as it was last flushed, and as it was captured.
 *
 * As in POSIX, only a flush of a directory makes its names durable. LMDB flushes inside its shared
 * library, which the linker cannot wrap. Its files count as durable, since it flushes every
 * transaction and no capture happens inside one of its calls.
 */
#include "sim/cluster/machine/disk.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/hash.h"
#include "record/batch_header.h"
#include "record/crc32c.h"
#include "sim/cluster/checks/loop.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <glob.h>
#include <lmdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { SECTOR_BYTES = 512, NAME_BYTES = 96, PATH_BYTES = 256 };

#define WRAP(name) __typeof__(name) __real_##name, __wrap_##name
WRAP(fallocate);
WRAP(fdatasync);
WRAP(fsync);
WRAP(mdb_txn_commit);
WRAP(statvfs);
WRAP(syncfs);
__typeof__(statx) __real_statx;

struct entry {
    char name[NAME_BYTES];
    struct inode *inode;
};

struct inode {
    struct inode_key {
        uint64_t number, birth_s, birth_ns;
    } key;
    int serial;
    bool is_dir;
    struct buf flushed, captured; /* of a directory: its struct entry items */
    int captured_in, restored_in; /* the last capture that included it, and that restored it */
    UT_hash_handle hh;
};

struct disk {
    int64_t fault_until_ms[DISK_FAULTS];
    int capture; /* the number of the last one */
    struct inode *root;
};

static struct disk disks[NODES];
static struct inode *inodes; /* by key; never freed, since a flushed directory may name any */
static int inode_count, capture_count;

/* ---- reading files --------------------------------------------------------------------------- */

static struct inode_key
read_key(int dir_fd, const char *name, struct statx *status)
{
    int flags = AT_EMPTY_PATH | AT_SYMLINK_NOFOLLOW;
    MUST(__real_statx(dir_fd, name, flags, STATX_BASIC_STATS | STATX_BTIME, status) == 0);
    return (struct inode_key){
        status->stx_ino, (uint64_t)status->stx_btime.tv_sec, status->stx_btime.tv_nsec};
}

/** Returns the inode with this name, or with "", that of `dir_fd` itself. */
static struct inode *
get_inode(int dir_fd, const char *name)
{
    struct statx status;
    struct inode_key key = read_key(dir_fd, name, &status);
    struct inode *inode;
    HASH_FIND(hh, inodes, &key, sizeof key, inode);
    if (inode)
        return inode;

    MUST((inode = malloc(sizeof *inode)));
    *inode =
        (struct inode){.key = key, .serial = ++inode_count, .is_dir = S_ISDIR(status.stx_mode)};
    HASH_ADD(hh, inodes, key, sizeof key, inode);
    return inode;
}

static void
read_file(int fd, struct buf *content)
{
    char path[32];
    struct stat status;
    MUST(fstat(fd, &status) == 0 && buf_reserve(content, (size_t)status.st_size) == 0);
    content->length = (size_t)status.st_size;
    if (status.st_size == 0 || pread(fd, content->data, content->length, 0) == status.st_size)
        return;

    snprintf(path, sizeof path, "/proc/self/fd/%d", fd); /* it is open only for writing */
    MUST((fd = open(path, O_RDONLY | O_CLOEXEC)) >= 0);
    MUST(pread(fd, content->data, content->length, 0) == status.st_size);
    close(fd);
}

static void
read_dir(int fd, struct buf *entries)
{
    struct dirent **names;
    int count = scandirat(fd, ".", &names, NULL, versionsort);
    MUST(count >= 0);

    for (int i = 0; i < count; i++) {
        const char *name = names[i]->d_name;
        if (strcmp(name, ".") != 0 && strcmp(name, "..") != 0) {
            struct entry entry = {.inode = get_inode(fd, name)};
            MUST(strlen(name) < sizeof entry.name);
            memcpy(entry.name, name, strlen(name));
            buf_put(entries, &entry, sizeof entry);
        }
        free(names[i]);
    }
    free(names);
}

static void
read_inode(int fd, const struct inode *inode, struct buf *content)
{
    buf_clear(content);
    (inode->is_dir ? read_dir : read_file)(fd, content);
}

/** Returns entry `index` of the content of a directory, or NULL after the last. */
static const struct entry *
entry_at(const struct buf *entries, size_t index)
{
    return index < entries->length / sizeof(struct entry)
               ? (const struct entry *)(const void *)entries->data + index
               : NULL;
}

static void
copy_content(struct buf *to, const struct buf *from)
{
    buf_clear(to);
    if (from->length > 0)
        buf_put(to, from->data, from->length);
}

/* ---- capturing and restoring ----------------------------------------------------------------- */

static int
remove_entry(const char *path, const struct stat *status, int type, struct FTW *position)
{
    (void)status, (void)type, (void)position;
    return remove(path);
}

void
sim_remove_tree(const char *path)
{
    MUST(nftw(path, remove_entry, 16, FTW_DEPTH | FTW_PHYS) == 0 || errno == ENOENT);
}

/** A link with this name keeps a captured file from being deleted. */
static const char *
link_path(const struct inode *inode, char path[PATH_BYTES])
{
    snprintf(path, PATH_BYTES, "%s/link-%d", cluster.dir, inode->serial);
    return path;
}

/** Captures a tree, or without a `disk`, flushes it. */
static void
read_tree(const struct disk *disk, int dir_fd, const char *name, struct inode *inode)
{
    char path[PATH_BYTES];
    struct buf *content = disk ? &inode->captured : &inode->flushed;
    int fd = openat(dir_fd, name, O_RDONLY | O_CLOEXEC);
    MUST(fd >= 0);
    read_inode(fd, inode, content);

    if (disk && !inode->is_dir && inode->captured_in != disk->capture)
        MUST(linkat(dir_fd, name, AT_FDCWD, link_path(inode, path), 0) == 0);
    if (disk)
        inode->captured_in = disk->capture;

    const struct entry *entry;
    for (size_t i = 0; inode->is_dir && (entry = entry_at(content, i)); i++)
        read_tree(disk, fd, entry->name, entry->inode);
    close(fd);
}

void
sim_disk_capture(struct sim_host *host)
{
    struct disk *disk = &disks[host->node];
    if (host->is_dying)
        return;

    host->is_dying = true;
    disk->capture = ++capture_count;
    disk->root = get_inode(AT_FDCWD, host->dir);
    read_tree(disk, AT_FDCWD, host->dir, disk->root);
}

static void
remove_links(const struct disk *disk)
{
    char path[PATH_BYTES];
    for (const struct inode *inode = inodes; inode; inode = inode->hh.next)
        if (!inode->is_dir &&
            (inode->captured_in == disk->capture || inode->restored_in == disk->capture))
            MUST(unlink(link_path(inode, path)) == 0 || errno == ENOENT);
}

/*
 * Recreates a captured tree. A file whose link still exists keeps its inode, and so the mappings
 * that clients have of it.
 */
static void
write_tree(const struct disk *disk, int dir_fd, const char *name, struct inode *inode)
{
    char path[PATH_BYTES];
    const struct buf *content = &inode->captured;
    struct statx status;
    MUST(!inode->is_dir || mkdirat(dir_fd, name, 0700) == 0);
    int fd = inode->is_dir ? openat(dir_fd, name, O_RDONLY | O_CLOEXEC)
                           : open(link_path(inode, path), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    MUST(fd >= 0);

    /* A recreated file or directory has a new inode number. */
    HASH_DEL(inodes, inode);
    inode->key = read_key(fd, "", &status);
    HASH_ADD(hh, inodes, key, sizeof inode->key, inode);
    inode->restored_in = disk->capture;

    if (!inode->is_dir) {
        MUST(ftruncate(fd, (off_t)content->length) == 0);
        MUST(content->length == 0 ||
             pwrite(fd, content->data, content->length, 0) == (ssize_t)content->length);
        MUST(linkat(AT_FDCWD, path, dir_fd, name, 0) == 0);
    }

    const struct entry *entry;
    for (size_t i = 0; inode->is_dir && (entry = entry_at(content, i)); i++)
        write_tree(disk, fd, entry->name, entry->inode);
    close(fd);
}

void
sim_disk_restore(struct sim_host *host)
{
    const struct disk *disk = &disks[host->node];
    MUST(host->is_dying);
    sim_remove_tree(host->dir);
    write_tree(disk, AT_FDCWD, host->dir, disk->root);
    remove_links(disk);
    host->is_dying = false;
}

/* ---- losses ---------------------------------------------------------------------------------- */

struct power_loss {
    int capture;
    uint32_t seed;
    uint32_t percent; /* of the unflushed changes reach the disk anyway */
};

/** Draws no random number, since the order of the files may depend on their inode numbers. */
static bool
survives(const struct power_loss *loss, const void *change, size_t n)
{
    return (crc32c_extend(loss->seed, change, n) * UINT32_C(2654435761) >> 16) % 100 <
           loss->percent;
}

/** Changes inode->flushed to what the disk has of a captured file. */
static void
write_back_sectors(const struct power_loss *loss, struct inode *inode)
{
    struct buf *flushed = &inode->flushed;
    const struct buf *captured = &inode->captured;
    /* The new size and each changed sector survive independently of each other. */
    if (survives(loss, &captured->length, sizeof captured->length)) {
        if (captured->length > flushed->length)
            MUST(buf_extend(flushed, captured->length - flushed->length));
        flushed->length = captured->length;
    }

    size_t end = flushed->length < captured->length ? flushed->length : captured->length;
    for (size_t at = 0; at < end; at += SECTOR_BYTES) {
        size_t n = end - at < SECTOR_BYTES ? end - at : SECTOR_BYTES;
        if (memcmp(flushed->data + at, captured->data + at, n) != 0 &&
            survives(loss, captured->data + at, n))
            memcpy(flushed->data + at, captured->data + at, n);
    }
}

/** Changes both copies of a tree to what survives. */
static void
lose_unflushed(const struct power_loss *loss, const char *name, struct inode *inode, bool is_kept)
{
    if (inode->captured_in == loss->capture) {
        if (is_kept || (inode->is_dir && survives(loss, name, strlen(name))))
            copy_content(&inode->flushed, &inode->captured);
        else if (!inode->is_dir)
            write_back_sectors(loss, inode);
    }
    copy_content(&inode->captured, &inode->flushed);

    const struct entry *entry;
    for (size_t i = 0; inode->is_dir && (entry = entry_at(&inode->captured, i)); i++)
        lose_unflushed(loss, entry->name, entry->inode, strstr(entry->name, ".mdb") != NULL);
}

void
sim_disk_remove_shm(struct sim_host *host)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof path, "%s/shm-%d", host->dir, host->shm_losses++);
    sim_remove_tree(path);
}

void
sim_disk_restore_after_power_loss(struct sim_host *host)
{
    const struct disk *disk = &disks[host->node];
    struct power_loss loss = {.capture = disk->capture, .seed = random_below(UINT32_MAX)};
    loss.percent = random_chance(50) ? 0 : (uint32_t)random_between(1, 100);

    lose_unflushed(&loss, "", disk->root, true);
    remove_links(disk); /* the clients of the last boot must not reach the new files */
    sim_disk_restore(host);
    sim_disk_remove_shm(host);
}

void
sim_disk_make_durable(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    MUST(fd >= 0);
    struct inode *inode = get_inode(fd, "");
    read_inode(fd, inode, &inode->flushed);
    close(fd);
}

void
sim_disk_wipe(struct sim_host *host)
{
    sim_remove_tree(host->dir);
    MUST(mkdir(host->dir, 0700) == 0);
}

/**
 * Truncates a segment inside the records of a batch, so that recovery can see the loss. Returns
 * false if it has no records.
 */
static bool
truncate_segment(const char *path)
{
    struct buf content = {0};
    struct batch_header header;
    int fd = open(path, O_RDWR | O_CLOEXEC);
    MUST(fd >= 0);
    read_file(fd, &content);

    /* Choose one of the batches that have records, each with the same probability. */
    size_t at = 0, end = 0;
    for (uint32_t count = 0; at < content.length && batch_header_read(content.data + at,
                                                        content.length - at, &header) == 0;
         at += batch_bytes(&header))
        if (header.count > 0 && random_below(++count) == 0)
            end = at + BATCH_HEADER_BYTES + 1;

    if (end > 0) {
        struct inode *inode = get_inode(fd, "");
        MUST(ftruncate(fd, (off_t)end) == 0);
        read_inode(fd, inode, &inode->flushed);
    }

    buf_fini(&content);
    close(fd);
    return end > 0;
}

bool
sim_disk_lose_tail(struct sim_host *host, const char *topic)
{
    char pattern[PATH_BYTES];
    glob_t found = {0};
    snprintf(pattern, sizeof pattern, "%s/data/topics/%s-0/0*.log", host->dir, topic);
    glob(pattern, 0, NULL, &found);
    bool is_lost = found.gl_pathc > 0 && truncate_segment(found.gl_pathv[found.gl_pathc - 1]);
    globfree(&found);

    if (is_lost)
        sim_disk_remove_shm(host);
    return is_lost;
}

void
sim_disk_flip_bit(int fd, int64_t position, int bit)
{
    char path[32];
    uint8_t byte;
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd); /* it may be open only for reading */
    MUST((fd = open(path, O_RDWR | O_CLOEXEC)) >= 0 && pread(fd, &byte, 1, position) == 1);
    byte ^= (uint8_t)(1U << bit);
    MUST(pwrite(fd, &byte, 1, position) == 1);

    /* The corruption must outlast a power loss. */
    struct buf *flushed = &get_inode(fd, "")->flushed;
    if ((size_t)position < flushed->length)
        flushed->data[position] = byte;
    close(fd);
}

/* ---- rollbacks ------------------------------------------------------------------------------- */

static void
copy_tree(int from_dir, const char *from_name, int to_dir, const char *to_name)
{
    struct buf content = {0};
    const struct entry *entry;
    const struct inode *inode = get_inode(from_dir, from_name);
    MUST(!inode->is_dir || mkdirat(to_dir, to_name, 0700) == 0);
    int from = openat(from_dir, from_name, O_RDONLY | O_CLOEXEC);
    int to =
        openat(to_dir, to_name, O_CLOEXEC | (inode->is_dir ? O_RDONLY : O_WRONLY | O_CREAT), 0600);
    MUST(from >= 0 && to >= 0);

    read_inode(from, inode, &content);
    for (size_t i = 0; inode->is_dir && (entry = entry_at(&content, i)); i++)
        copy_tree(from, entry->name, to, entry->name);
    MUST(inode->is_dir || content.length == 0 ||
         write(to, content.data, content.length) == (ssize_t)content.length);

    buf_fini(&content);
    close(from);
    close(to);
}

void
sim_disk_copy(const struct sim_host *host)
{
    char data[PATH_BYTES], copy[PATH_BYTES];
    snprintf(data, sizeof data, "%s/data", host->dir);
    snprintf(copy, sizeof copy, "%s-copy", host->dir);
    copy_tree(AT_FDCWD, data, AT_FDCWD, copy);
}

void
sim_disk_roll_back(const struct sim_host *host, const char *part)
{
    char data[PATH_BYTES], copy[PATH_BYTES];
    snprintf(data, sizeof data, "%s/data/%s", host->dir, part);
    snprintf(copy, sizeof copy, "%s-copy/%s", host->dir, part);
    sim_remove_tree(data);
    copy_tree(AT_FDCWD, copy, AT_FDCWD, data);
    read_tree(NULL, AT_FDCWD, host->dir, get_inode(AT_FDCWD, host->dir));
}

/* ---- flushes --------------------------------------------------------------------------------- */

void
sim_disk_set_fault(struct sim_host *host, enum sim_disk_fault fault, int64_t until_ms)
{
    disks[host->node].fault_until_ms[fault] = until_ms;
}

static bool
has_fault(const struct sim_host *host, enum sim_disk_fault fault)
{
    return host && !host->is_dying && sim_fault_lasts(disks[host->node].fault_until_ms[fault]);
}

bool
sim_disk_is_failing(const struct sim_host *host)
{
    return has_fault(host, DISK_FAILS_COMMITS) || has_fault(host, DISK_FAILS_FLUSHES) ||
           has_fault(host, DISK_FULL_COMMITS);
}

bool
sim_disk_hangs(const struct sim_host *host)
{
    return has_fault(host, DISK_HANGS_SEGMENTS);
}

static void
maybe_hang(struct sim_host *host, enum sim_disk_fault fault)
{
    if (has_fault(host, fault))
        host->io_ms = disks[host->node].fault_until_ms[fault] - sim_now();
}

static bool
is_full(const char *path)
{
    return has_fault(sim_host_current(), strstr(path, "/data") ? DISK_FULL : DISK_FULL_SHM);
}

static void
maybe_crash(struct sim_host *host)
{
    if (has_fault(host, DISK_CRASHES) && random_chance(8))
        sim_disk_capture(host);
}

/** Returns true if the write fails. `host` is NULL for a client. */
static bool
begin_write(struct sim_host *host, enum sim_disk_fault failure)
{
    sim_check_flush();
    maybe_crash(host);

    if (has_fault(host, DISK_SLOW))
        host->io_ms += random_between(0, cluster.session_ms / 4);
    if (has_fault(host, DISK_TAKES_300_MS))
        host->io_ms += 300;
    maybe_hang(host, DISK_HANGS);

    return has_fault(host, failure) && random_chance(50);
}

static int
flush(int fd)
{
    struct sim_host *host = sim_host_current();
    if (begin_write(host, DISK_FAILS_FLUSHES)) {
        errno = EIO;
        return -1;
    }

    if (!host || !host->is_dying) {
        struct inode *inode = get_inode(fd, "");
        read_inode(fd, inode, &inode->flushed);
    }

    maybe_crash(host);
    return 0;
}

int
__wrap_fdatasync(int fd)
{
    maybe_hang(sim_host_current(), DISK_HANGS_SEGMENTS);
    return cluster.sim ? flush(fd) : __real_fdatasync(fd);
}

int
__wrap_fsync(int fd)
{
    return cluster.sim ? flush(fd) : __real_fsync(fd);
}

static const char *
path_of(int fd, char path[PATH_BYTES])
{
    char name[32];
    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    ssize_t n = readlink(name, path, PATH_BYTES - 1);
    MUST(n > 0);
    path[n] = '\0';
    return path;
}

int
__wrap_syncfs(int fd)
{
    char path[PATH_BYTES];
    if (!cluster.sim)
        return __real_syncfs(fd);

    sim_check_flush();
    path_of(fd, path);
    for (int32_t node = 1; node <= cluster.size; node++) {
        const struct sim_host *host = sim_host(node);
        if (!host->is_dying && strncmp(path, host->dir, strlen(host->dir)) == 0)
            read_tree(NULL, AT_FDCWD, host->dir, get_inode(AT_FDCWD, host->dir));
    }
    return 0;
}

/* Takes no memory for preallocated space, because zeroing it would slow every run down. */
int
__wrap_fallocate(int fd, int mode, off_t offset, off_t n)
{
    char path[PATH_BYTES];
    struct stat status;
    if (!cluster.sim || (mode & ~FALLOC_FL_KEEP_SIZE))
        return __real_fallocate(fd, mode, offset, n);

    MUST(fstat(fd, &status) == 0);
    if (mode == 0 && status.st_size < offset + n && is_full(path_of(fd, path))) {
        errno = ENOSPC;
        return -1;
    }
    return mode == 0 && status.st_size < offset + n ? ftruncate(fd, offset + n) : 0;
}

/* The health checks must not see the free space of the real machine. */
int
__wrap_statvfs(const char *path, struct statvfs *status)
{
    if (!sim_host_current())
        return __real_statvfs(path, status);

    *status = (struct statvfs){.f_bsize = 4096,
        .f_frsize = 4096,
        .f_blocks = 1 << 24,
        .f_bfree = is_full(path) ? 0 : 1 << 23};
    status->f_bavail = status->f_bfree;
    return 0;
}

int
__wrap_mdb_txn_commit(MDB_txn *txn)
{
    struct sim_host *host = sim_host_current();
    if (has_fault(host, DISK_FULL_COMMITS)) {
        mdb_txn_abort(txn);
        return ENOSPC;
    }

    /* A commit that reports an error may or may not have reached the disk. */
    bool fails = begin_write(host, DISK_FAILS_COMMITS);
    int rc = 0;
    if (fails && random_chance(50))
        mdb_txn_abort(txn);
    else
        rc = __real_mdb_txn_commit(txn);

    maybe_crash(host);
    return fails ? EIO : rc;
}
