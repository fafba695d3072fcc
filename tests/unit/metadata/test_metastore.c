/* SPDX-License-Identifier: Apache-2.0
 * Tests of the metastore: commits, checkpoints, the backup, and corrupt files.
 */
#include "metastore/metastore.h"

#include "base/buf.h"
#include "base/err.h"
#include "base/math.h"
#include "metastore/env.h"
#include "record/crc32c.h"
#include "unit/unit.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static char dir[64];

static const char *
path_of(const char *name)
{
    static char path[128];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    return path;
}

static void
make_dir(void)
{
    snprintf(dir, sizeof dir, "/tmp/shmbus-test-meta-XXXXXX");
    CU_ASSERT_PTR_NOT_NULL_FATAL(mkdtemp(dir));
}

static void
remove_dir(void)
{
    static const char *const names[] = {"data.mdb", "lock.mdb", "backup", "backup.new", "kept"};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        unlink(path_of(names[i]));
    CU_ASSERT_EQUAL(rmdir(dir), 0);
}

static int
open_metastore(struct metastore **metastore)
{
    struct metastore_options options = {dir, 16 << 20, 7};
    return metastore_open(&options, metastore);
}

static int
commit(struct metastore *metastore, const char *key, const char *value)
{
    struct metastore_entry entry = {key, value, strlen(key), strlen(value)};
    struct metastore_change change = {.entries = &entry, .entry_count = 1};
    return metastore_commit(metastore, &change);
}

/** Appends an entry to the text as "key=value;". */
static int
join(void *context, const struct metastore_entry *entry)
{
    char *text = context;
    size_t used = strlen(text);
    snprintf(text + used, 1024 - used, "%.*s=%.*s;", (int)entry->key_bytes,
        (const char *)entry->key, (int)entry->value_bytes, (const char *)entry->value);
    return 0;
}

static const char *
all_entries(struct metastore *metastore)
{
    static char text[1024];
    text[0] = '\0';
    if (metastore_each_entry(metastore, join, text) < 0)
        return err_text();
    return text;
}

static void
test_truncated_while_open(void)
{
    for (long pages = 0; pages <= 2; pages += 2) {
        struct metastore *metastore;
        make_dir();
        CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
        CU_ASSERT_EQUAL(commit(metastore, "a", "1"), 0);

        CU_ASSERT_EQUAL(truncate(path_of("data.mdb"), pages * sysconf(_SC_PAGESIZE)), 0);
        CU_ASSERT_PTR_NOT_NULL(strstr(all_entries(metastore), "cannot read metadata"));
        CU_ASSERT(commit(metastore, "b", "2") < 0);
        CU_ASSERT(commit(metastore, "b", "2") < 0);

        metastore_close(&metastore);
        remove_dir();
    }
}

static void
test_entries(void)
{
    struct metastore *metastore;
    make_dir();
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);

    CU_ASSERT_EQUAL(commit(metastore, "b", "2"), 0);
    CU_ASSERT_EQUAL(commit(metastore, "a", "1"), 0);
    CU_ASSERT_EQUAL(commit(metastore, "b", "3"), 0);
    CU_ASSERT_STRING_EQUAL(all_entries(metastore), "a=1;b=3;");

    metastore_close(&metastore);
    CU_ASSERT_PTR_NULL(metastore);

    /* An empty value deletes the key, which need not exist. */
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_EQUAL(commit(metastore, "a", ""), 0);
    CU_ASSERT_EQUAL(commit(metastore, "gone", ""), 0);
    CU_ASSERT_STRING_EQUAL(all_entries(metastore), "b=3;");

    metastore_close(&metastore);
    metastore_close(&metastore);
    remove_dir();
}

static void
test_identity(void)
{
    struct metastore *metastore;
    make_dir();
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    struct metastore_identity original = *metastore_identity(metastore);
    CU_ASSERT_EQUAL(strlen(original.cluster_id), METASTORE_CLUSTER_ID_BYTES);
    CU_ASSERT_EQUAL(original.node_id, 7);
    metastore_close(&metastore);

    /* The stored node id wins over that of the options. */
    struct metastore_options options = {dir, 16 << 20, 8};
    CU_ASSERT_EQUAL_FATAL(metastore_open(&options, &metastore), 0);
    CU_ASSERT_EQUAL(memcmp(&original, metastore_identity(metastore), sizeof original), 0);

    metastore_close(&metastore);
    remove_dir();
}

static void
test_checkpoints(void)
{
    static const uint8_t id[16] = {1, 2, 3};
    struct metastore *metastore;
    struct buf bytes = {0};
    make_dir();
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_EQUAL(metastore_checkpoint_load(metastore, id, 3, &bytes), METASTORE_CHECKPOINT_NONE);

    struct metastore_checkpoint two[2] = {{"12345678", 8, {0}, 3}, {"abcdefgh", 8, {0}, 4}};
    memcpy(two[0].topic_id, id, 16);
    memcpy(two[1].topic_id, id, 16);
    CU_ASSERT_EQUAL(metastore_checkpoints_save(metastore, two, 2), 0);
    CU_ASSERT_EQUAL(metastore_checkpoint_load(metastore, id, 3, &bytes), 0);
    CU_ASSERT(bytes.length == 8 && memcmp(bytes.data, "12345678", 8) == 0);

    /* A checkpoint without bytes is deleted, and a second deletion is harmless. */
    two[0].bytes = NULL;
    CU_ASSERT_EQUAL(metastore_checkpoints_save(metastore, two, 1), 0);
    CU_ASSERT_EQUAL(metastore_checkpoints_save(metastore, two, 1), 0);
    CU_ASSERT_EQUAL(metastore_checkpoint_load(metastore, id, 3, &bytes), METASTORE_CHECKPOINT_NONE);
    CU_ASSERT_EQUAL(metastore_checkpoint_load(metastore, id, 4, &bytes), 0);

    buf_fini(&bytes);
    metastore_close(&metastore);
    remove_dir();
}

static void
test_replace_all(void)
{
    struct metastore *metastore;
    make_dir();
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    for (int i = 0; i < 100; i++)
        CU_ASSERT_EQUAL(commit(metastore, "k", "v"), 0);

    struct metastore_identity identity = *metastore_identity(metastore);
    identity.node_id++;
    struct metastore_entry entry = {"a", "1", 1, 1};
    struct metastore_change change = {
        .entries = &entry, .entry_count = 1, .replaces_all = true, .identity = &identity};
    CU_ASSERT_EQUAL(metastore_commit(metastore, &change), 0);

    metastore_close(&metastore);
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0); /* also verifies the free-page lists */
    CU_ASSERT_STRING_EQUAL(all_entries(metastore), "a=1;");
    CU_ASSERT_EQUAL(metastore_identity(metastore)->node_id, identity.node_id);

    metastore_close(&metastore);
    remove_dir();
}

static void
test_full(void)
{
    static char large[1 << 16];
    struct metastore_options options = {dir, 1 << 20, 1};
    struct metastore *metastore;
    int rc = 0;
    make_dir();
    CU_ASSERT_EQUAL_FATAL(metastore_open(&options, &metastore), 0);

    memset(large, 'x', sizeof large - 1);
    char key[16];
    for (int i = 0; rc == 0 && i < 100; i++) {
        snprintf(key, sizeof key, "k%d", i);
        rc = commit(metastore, key, large);
    }
    CU_ASSERT_EQUAL(rc, -BUS_ERR_DISK_FULL);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "metadata.map.bytes"));

    /* A full map still allows entries to be deleted or to shrink. */
    CU_ASSERT_EQUAL(commit(metastore, "k1", ""), 0);
    CU_ASSERT_EQUAL(commit(metastore, "k2", "small"), 0);

    struct metastore_entry entry = {"", "v", 0, 1};
    struct metastore_change change = {.entries = &entry, .entry_count = 1};
    CU_ASSERT_EQUAL(metastore_commit(metastore, &change), -BUS_ERR_INVALID_ARGUMENT);

    metastore_close(&metastore);
    CU_ASSERT_EQUAL_FATAL(metastore_open(&options, &metastore), 0);
    metastore_close(&metastore);
    remove_dir();
}

static void
test_backup(void)
{
    struct metastore *metastore;
    make_dir();
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_EQUAL(commit(metastore, "a", "1"), 0);
    CU_ASSERT_EQUAL(commit(metastore, "b", "2"), 0);
    struct metastore_identity original = *metastore_identity(metastore);
    metastore_close(&metastore);

    CU_ASSERT_EQUAL(unlink(path_of("data.mdb")), 0);
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_STRING_EQUAL(all_entries(metastore), "a=1;b=2;");
    CU_ASSERT_EQUAL(memcmp(&original, metastore_identity(metastore), sizeof original), 0);

    metastore_close(&metastore);
    remove_dir();
}

static size_t
read_file(const char *name, uint8_t *bytes, size_t n)
{
    int fd = open(path_of(name), O_RDONLY);
    ssize_t got = read(fd, bytes, n);
    close(fd);
    CU_ASSERT_FATAL(got > 0);
    return (size_t)got;
}

static void
write_file(const char *name, const uint8_t *bytes, size_t n)
{
    int fd = open(path_of(name), O_WRONLY | O_CREAT | O_TRUNC, 0600);
    CU_ASSERT_EQUAL_FATAL(write(fd, bytes, n), (ssize_t)n);
    close(fd);
}

/*
 * If busd is killed between a commit and its backup, the next run updates the backup even without
 * further changes.
 */
static void
test_late_backup(void)
{
    struct metastore *metastore;
    uint8_t old[4096];
    make_dir();
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_EQUAL(commit(metastore, "a", "1"), 0);
    metastore_close(&metastore);
    size_t n = read_file("backup", old, sizeof old);

    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_EQUAL(commit(metastore, "b", "2"), 0);
    metastore_close(&metastore);
    write_file("backup", old, n);

    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_EQUAL(metastore_backup(metastore), 0);
    metastore_close(&metastore);

    CU_ASSERT_EQUAL(unlink(path_of("data.mdb")), 0);
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_STRING_EQUAL(all_entries(metastore), "a=1;b=2;");

    metastore_close(&metastore);
    remove_dir();
}

static void
test_corrupt_backup(void)
{
    static uint8_t good[4096], bad[4096];
    struct metastore *metastore;
    make_dir();
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_EQUAL(commit(metastore, "a", "1"), 0);
    metastore_close(&metastore);
    size_t n = read_file("backup", good, sizeof good);

    for (size_t i = 0; i < n; i++) {
        unlink(path_of("data.mdb"));
        memcpy(bad, good, n);
        bad[i] ^= 1;
        write_file("backup", bad, n);
        CU_ASSERT(open_metastore(&metastore) < 0);
        metastore_close(&metastore);

        write_file("backup", good, i);
        CU_ASSERT_EQUAL(open_metastore(&metastore), -BUS_ERR_CORRUPT_MESSAGE);
        metastore_close(&metastore);
    }

    write_file("backup", good, n);
    CU_ASSERT_EQUAL_FATAL(
        open_metastore(&metastore), 0); /* the failed attempts left nothing behind */
    CU_ASSERT_STRING_EQUAL(all_entries(metastore), "a=1;");

    metastore_close(&metastore);
    remove_dir();
}

static void
test_invalid_backup_lines(void)
{
    static const char *const lines[] = {
        "row", "row 61", "row 61 zz", "instance 00", "cluster short", "unknown 1"};
    struct metastore *metastore;
    make_dir();

    for (size_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
        char body[64], text[128];
        snprintf(body, sizeof body, "shmbus-metadata 1\n%.20s\n", lines[i]);
        snprintf(text, sizeof text, "%send %08x\n", body, (unsigned)crc32c(body, strlen(body)));
        write_file("backup", (const uint8_t *)text, strlen(text));

        CU_ASSERT_EQUAL(open_metastore(&metastore), -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "invalid line"));
        metastore_close(&metastore);
    }
    remove_dir();
}

enum { LMDB_PAGE_BYTES_MAX = 32768, LARGE_BYTES_MAX = 256 * LMDB_PAGE_BYTES_MAX };

static size_t
lmdb_page_bytes(void)
{
    return (size_t)min_i32(getpagesize(), LMDB_PAGE_BYTES_MAX);
}

/** Creates an environment with branch, overflow and free pages, and reads its file. */
static size_t
make_large(uint8_t *bytes, size_t n)
{
    static char value[3 * LMDB_PAGE_BYTES_MAX];
    size_t page_bytes = lmdb_page_bytes();
    struct metastore *metastore;
    char key[16];
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);

    for (int i = 0; i < 60; i++) {
        snprintf(key, sizeof key, "key-%d", i * 7 % 60);
        memset(value, 'v', sizeof value - 1);
        value[i % 10 == 0 ? page_bytes * 11 / 5 : page_bytes / 10] = '\0';
        CU_ASSERT_EQUAL(commit(metastore, key, value), 0);
        if (i % 3 == 0)
            CU_ASSERT_EQUAL(commit(metastore, key, ""), 0);
    }

    metastore_close(&metastore);
    return read_file("data.mdb", bytes, n);
}

/** Opens a corrupt file. If that succeeds, exercises it with reads and writes. */
static void
try_corrupt(unsigned *rejected)
{
    struct metastore *metastore;
    static char text[1024];
    uint8_t id[16] = {0};
    struct buf bytes = {0};

    if (open_metastore(&metastore) < 0) {
        ++*rejected;
        return;
    }

    text[0] = '\0';
    metastore_each_entry(metastore, join, text);
    metastore_checkpoint_load(metastore, id, 0, &bytes);
    buf_fini(&bytes);
    for (int i = 0; i < 8; i++)
        if (commit(metastore, "key-1", "other") < 0)
            break;
    metastore_close(&metastore);
}

static void
test_bit_flips(void)
{
    static uint8_t good[LARGE_BYTES_MAX], bad[LARGE_BYTES_MAX];
    unsigned rejected = 0;
    make_dir();
    size_t n = make_large(good, sizeof good), page_bytes = lmdb_page_bytes();
    CU_ASSERT(n > 30 * page_bytes);
    unlink(path_of("backup"));

    unsigned state = 12345;
    for (int i = 0; i < 600; i++) {
        memcpy(bad, good, n);
        state = state * 1103515245 + 12345;
        size_t page = (state >> 8) % (n / page_bytes);
        state = state * 1103515245 + 12345;
        /* Half of the flips target the start of a page, where most of the structure is. */
        size_t at = page * page_bytes + (state >> 8) % (i % 2 ? 160 : page_bytes);
        bad[at] = (uint8_t)(i % 3 == 0 ? 0xff : bad[at] ^ 1u << (i % 8));

        write_file("data.mdb", bad, n);
        try_corrupt(&rejected);
        unlink(path_of("backup"));
    }

    CU_ASSERT(rejected > 20);
    CU_ASSERT(rejected < 600);
    remove_dir();
}

static void
test_truncated_file(void)
{
    static uint8_t good[LARGE_BYTES_MAX];
    struct metastore *metastore;
    make_dir();
    size_t n = make_large(good, sizeof good);
    unlink(path_of("backup"));

    for (size_t length = 1; length < n; length += lmdb_page_bytes() - (length == 1)) {
        write_file("data.mdb", good, length);
        CU_ASSERT_EQUAL(open_metastore(&metastore), -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "data.mdb"));
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "restore an older copy of meta"));
        CU_ASSERT_PTR_NULL(metastore);
    }

    memset(good, 0, n);
    write_file("data.mdb", good, n);
    CU_ASSERT_EQUAL(open_metastore(&metastore), -BUS_ERR_CORRUPT_MESSAGE);
    remove_dir();
}

static void
test_newer_versions(void)
{
    static uint8_t bytes[LARGE_BYTES_MAX];
    struct metastore *metastore;
    make_dir();
    size_t n = make_large(bytes, sizeof bytes);

    bytes[16 + 4] = bytes[lmdb_page_bytes() + 16 + 4] = 9; /* the version in both meta pages */
    write_file("data.mdb", bytes, n);
    CU_ASSERT_EQUAL(open_metastore(&metastore), -BUS_ERR_DATA_VERSION);

    /* Another version in the backup counts as corruption, unless the checksum matches. */
    unlink(path_of("data.mdb"));
    n = read_file("backup", bytes, sizeof bytes);
    bytes[strlen("shmbus-metadata ")] = '2';
    write_file("backup", bytes, n);
    CU_ASSERT_EQUAL(open_metastore(&metastore), -BUS_ERR_CORRUPT_MESSAGE);

    char end[sizeof "end 01234567\n"];
    size_t covered = n - (sizeof end - 1);
    snprintf(end, sizeof end, "end %08x\n", (unsigned)crc32c(bytes, covered));
    memcpy(bytes + covered, end, sizeof end - 1);
    unlink(path_of("data.mdb"));
    write_file("backup", bytes, n);
    CU_ASSERT_EQUAL(open_metastore(&metastore), -BUS_ERR_DATA_VERSION);
    remove_dir();
}

/* LMDB takes the page size of the machine that creates the file: 16 KiB on some Arm systems. */
static void
test_large_pages(void)
{
    enum { PAGE = 16384 };
    static uint8_t bytes[2 * PAGE];
    for (size_t i = 0; i < 2; i++) {
        /* The meta pages of an empty database, on a little-endian machine. */
        uint8_t *page = bytes + i * PAGE;
        page[0] = (uint8_t)i;
        page[10] = 0x08;
        memcpy(page + 16, &(uint32_t[]){0xbeefc0de, 1}, 8); /* magic number, version */
        memcpy(page + 40, &(uint32_t[]){PAGE, 0x08}, 8);    /* page size, flags of the free list */
        memset(page + 80, 0xff, 8);                         /* no root of the free list */
        memset(page + 128, 0xff, 8);                        /* no root of the main tree */
        page[136] = 1;                                      /* last page */
    }

    make_dir();
    write_file("data.mdb", bytes, sizeof bytes);

    /* The first open fills the file, and the second verifies what LMDB wrote. */
    for (int i = 0; i < 2; i++) {
        struct metastore *metastore;
        CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
        metastore_close(&metastore);
    }
    remove_dir();
}

/* ---- within a data directory ----------------------------------------------------------------- */

/** Opens <data>/meta, which must fail with an error that contains `message`. */
static void
expect_open_failure(const char *data, const char *message)
{
    char path[300];
    struct metastore *metastore;
    snprintf(path, sizeof path, "%s/meta", data);
    struct metastore_options options = {path, 1 << 20, 1};
    CU_ASSERT_EQUAL(metastore_open(&options, &metastore), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), message));
    metastore_close(&metastore);
}

/* Logs without metadata are detected even if meta is a symlink to another disk. */
static void
test_linked_dir(void)
{
    make_dir();
    CU_ASSERT_EQUAL(mkdir(path_of("topics"), 0700), 0);
    CU_ASSERT_EQUAL(mkdir(path_of("topics/t-0"), 0700), 0);
    CU_ASSERT_EQUAL(mkdir(path_of("disk"), 0700), 0);
    CU_ASSERT_EQUAL(mkdir(path_of("disk/meta"), 0700), 0);
    CU_ASSERT_EQUAL(symlink("disk/meta", path_of("meta")), 0);

    expect_open_failure(dir, "found topic logs but no metadata");
    unit_remove_directory(dir);
}

/* The recovery commands are not truncated, however long the path is. */
static void
test_long_dir(void)
{
    char data[236], path[300];
    make_dir();
    memset(data, 'x', sizeof data - 1);
    memcpy(data, path_of(""), strlen(path_of("")));
    data[sizeof data - 1] = '\0';
    CU_ASSERT_EQUAL(mkdir(data, 0700), 0);

    snprintf(path, sizeof path, "%s/meta", data);
    struct metastore_options options = {path, 1 << 20, 1};
    struct metastore *metastore;
    CU_ASSERT_EQUAL_FATAL(metastore_open(&options, &metastore), 0);
    metastore_close(&metastore);

    snprintf(path, sizeof path, "%s/meta/data.mdb", data);
    CU_ASSERT_EQUAL(truncate(path, 5000), 0);
    expect_open_failure(data, "/meta && mv data.mdb data.mdb.corrupt, then restart busd");

    snprintf(path, sizeof path, "%s/meta/backup", data);
    CU_ASSERT_EQUAL(unlink(path), 0);
    expect_open_failure(data, "x/ && mkdir lost && mv meta raft topics lost, and start busd again");
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "reads lost/topics"));
    unit_remove_directory(dir);
}

/** Puts or deletes `count` keys in one transaction, in a scattered order. */
static void
change_keys(MDB_env *env, int count, bool deletes)
{
    MDB_txn *txn;
    MDB_dbi table;
    CU_ASSERT_EQUAL_FATAL(mdb_txn_begin(env, NULL, 0, &txn), 0);
    CU_ASSERT_EQUAL_FATAL(mdb_dbi_open(txn, "table", MDB_CREATE, &table), 0);

    for (int i = 0; i < count; i++) {
        char name[16], zeros[100] = {0};
        snprintf(name, sizeof name, "%08d", i * 7919 % count);
        MDB_val key = {8, name}, value = {sizeof zeros, zeros};
        int rc = deletes ? mdb_del(txn, table, &key, NULL) : mdb_put(txn, table, &key, &value, 0);
        CU_ASSERT_EQUAL(rc, 0);
    }
    CU_ASSERT_EQUAL(mdb_txn_commit(txn), 0);
}

static void
test_unwritten_last_pages(void)
{
    MDB_env *env;
    MDB_envinfo info;
    MDB_stat stats;
    make_dir();
    CU_ASSERT_EQUAL_FATAL(mdb_env_create(&env), 0);
    CU_ASSERT_EQUAL(mdb_env_set_maxdbs(env, 1), 0);
    CU_ASSERT_EQUAL(mdb_env_set_mapsize(env, 16 << 20), 0);
    CU_ASSERT_EQUAL_FATAL(mdb_env_open(env, dir, MDB_NOSYNC | MDB_NOLOCK, 0600), 0);
    mdb_env_stat(env, &stats);
    int keys = 250 * (int)(stats.ms_psize / 4096);

    change_keys(env, keys, false);
    change_keys(env, 1, false);
    change_keys(env, 1, false);
    change_keys(env, keys, true);
    mdb_env_info(env, &info);
    mdb_env_close(env);

    /* The file ends before the last page that LMDB has allocated. */
    struct stat file;
    CU_ASSERT_EQUAL_FATAL(stat(path_of("data.mdb"), &file), 0);
    CU_ASSERT((size_t)file.st_size / stats.ms_psize <= info.me_last_pgno);
    CU_ASSERT_EQUAL(lmdb_verify(path_of("data.mdb")), 0);

    CU_ASSERT_EQUAL(truncate(path_of("data.mdb"), 3 * stats.ms_psize), 0);
    CU_ASSERT_EQUAL(lmdb_verify(path_of("data.mdb")), -BUS_ERR_CORRUPT_MESSAGE);
    remove_dir();
}

/* LMDB stores the list of the pages that one commit frees in overflow pages if it is long. */
static void
test_long_free_list(void)
{
    static char large[3 << 19];
    struct metastore *metastore;
    memset(large, 'x', sizeof large - 1);
    make_dir();
    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_EQUAL(commit(metastore, "a", large), 0);
    CU_ASSERT_EQUAL(commit(metastore, "a", "1"), 0);
    metastore_close(&metastore);

    CU_ASSERT_EQUAL_FATAL(open_metastore(&metastore), 0);
    CU_ASSERT_STRING_EQUAL(all_entries(metastore), "a=1;");
    metastore_close(&metastore);
    remove_dir();
}

static const struct unit_case cases[] = {
    {"commits update the entries, and persist", test_entries},
    {"the identity is generated only once", test_identity},
    {"checkpoints are stored and deleted", test_checkpoints},
    {"a commit can replace all entries and the identity", test_replace_all},
    {"a full map causes a clean failure", test_full},
    {"a missing environment is restored from the backup", test_backup},
    {"a stale backup is updated on the next start", test_late_backup},
    {"a corrupt backup is rejected", test_corrupt_backup},
    {"an invalid line in a backup is rejected despite a correct checksum",
        test_invalid_backup_lines},
    {"flipped bits are rejected or harmless", test_bit_flips},
    {"a truncated file is rejected with recovery instructions", test_truncated_file},
    {"a file that is truncated while it is open causes errors", test_truncated_while_open},
    {"newer formats are rejected", test_newer_versions},
    {"a file with 16 KiB pages is accepted", test_large_pages},
    {"logs without metadata are detected when meta is a symlink", test_linked_dir},
    {"recovery instructions are complete even for a long path", test_long_dir},
    {"a file that lacks only free pages is sound", test_unwritten_last_pages},
    {"a file with a long list of free pages is accepted", test_long_free_list},
    {NULL, NULL},
};

void
register_metastore(void)
{
    unit_register("metastore", cases);
}
