/* SPDX-License-Identifier: Apache-2.0
 * Looks up a checkpoint in meta/data.mdb. LMDB itself would crash on a file that is corrupt, or
 * that busd is changing, so this reads the pages with pread().
 */
#include "busctl/log/recovery_checkpoint.h"

#include "base/buf.h"
#include "base/bytes.h"
#include "base/math.h"
#include "record/crc32c.h"
#include "text/base64.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The layout of LMDB 0.9 on 64-bit little-endian machines. */
enum {
    META_AT_PAGE_BYTES = 40,
    META_AT_MAIN_TREE = 88,
    META_AT_TRANSACTION = 144,
    TREE_AT_ROOT = 40,
    PAGE_AT_FLAGS = 10,
    PAGE_AT_NODES_END = 12,
    PAGE_AT_NODES = 16,
    PAGE_LEAF = 0x02,
    NODE_AT_KEY_BYTES = 6, /* in a branch, the bytes before it are the number of a page */
    NODE_AT_KEY = 8,
    DEPTH_MAX = 32,
};

enum {
    ID_BYTES = 16,
    KEY_BYTES = ID_BYTES + 4,
    CRC_BYTES = 4,
    VALUE_BYTES = CRC_BYTES + 488,
    VALUE_AT_SEGMENT_BASE = CRC_BYTES + 24,
    VALUE_AT_FLAGS = CRC_BYTES + 88,
    FLAG_TRUNCATING = 4,
};

struct database {
    int fd;
    uint64_t page_bytes;
};

/* Returns the little-endian number at a position of the file, or 0 after an error. */
static uint64_t
number_at(const struct database *db, uint64_t position, size_t bytes)
{
    uint64_t number = 0;
    return pread(db->fd, &number, bytes, (off_t)position) == (ssize_t)bytes ? number : 0;
}

/* Compares the key of a node with one of at most KEY_BYTES, like memcmp(). */
static int
compare_key(const struct database *db, uint64_t node, const void *key, size_t key_bytes)
{
    uint8_t found[KEY_BYTES];
    size_t bytes = number_at(db, node + NODE_AT_KEY_BYTES, 2), common = min_size(bytes, key_bytes);
    if (pread(db->fd, found, common, (off_t)(node + NODE_AT_KEY)) != (ssize_t)common)
        return 1;
    int order = memcmp(found, key, common);
    return order != 0 ? order : (int)bytes - (int)key_bytes;
}

/* Searches the tree whose header is at `tree`. Returns the position of the key's value, or 0. */
static uint64_t
find_value(const struct database *db, uint64_t tree, const void *key, size_t key_bytes)
{
    uint64_t page = number_at(db, tree + TREE_AT_ROOT, 8) * db->page_bytes;
    for (int depth = 0; depth < DEPTH_MAX; depth++) {
        uint64_t node = page + number_at(db, page + PAGE_AT_NODES, 2);
        uint64_t end = number_at(db, page + PAGE_AT_NODES_END, 2);
        for (uint64_t at = PAGE_AT_NODES + 2; at < end; at += 2) {
            uint64_t next = page + number_at(db, page + at, 2);
            if (compare_key(db, next, key, key_bytes) > 0)
                break;
            node = next;
        }
        if (number_at(db, page + PAGE_AT_FLAGS, 2) & PAGE_LEAF)
            return compare_key(db, node, key, key_bytes) == 0 ? node + NODE_AT_KEY + key_bytes : 0;
        page = number_at(db, node, NODE_AT_KEY_BYTES) * db->page_bytes;
    }
    return 0;
}

static bool
read_value(const char *path, const uint8_t key[KEY_BYTES], uint8_t value[VALUE_BYTES])
{
    static const char table[] = "checkpoints";
    struct database db = {.fd = open(path, O_RDONLY | O_CLOEXEC)};
    if (db.fd < 0)
        return false;
    db.page_bytes = number_at(&db, META_AT_PAGE_BYTES, 4);
    bool is_second_newer = number_at(&db, db.page_bytes + META_AT_TRANSACTION, 8) >
                           number_at(&db, META_AT_TRANSACTION, 8);
    uint64_t meta = is_second_newer ? db.page_bytes : 0;
    uint64_t tree = find_value(&db, meta + META_AT_MAIN_TREE, table, strlen(table));
    uint64_t at = tree == 0 ? 0 : find_value(&db, tree, key, KEY_BYTES);
    bool is_found = at != 0 && pread(db.fd, value, VALUE_BYTES, (off_t)at) == VALUE_BYTES;
    close(db.fd);
    return is_found && bytes_get_u32(value) == crc32c_extend(crc32c(key, KEY_BYTES),
                                                   value + CRC_BYTES, VALUE_BYTES - CRC_BYTES);
}

static bool
read_topic_id(const char *path, uint8_t id[ID_BYTES])
{
    char text[32] = "";
    FILE *file = fopen(path, "re");
    if (!file)
        return false;
    bool is_valid = fscanf(file, "version: 0 topic_id: %22s", text) == 1;
    fclose(file);
    /* From base64url to base64. */
    for (char *at = text; (at = strpbrk(at, "-_"));)
        *at = *at == '-' ? '+' : '/';
    memcpy(text + strlen(text), "==", sizeof "==");
    struct buf decoded = {0};
    is_valid =
        is_valid && base64_decode(&decoded, text, strlen(text)) >= 0 && decoded.length == ID_BYTES;
    if (is_valid)
        memcpy(id, decoded.data, ID_BYTES);
    buf_fini(&decoded);
    return is_valid;
}

bool
recovery_checkpoint_read(const char *dir, struct recovery_checkpoint *checkpoint)
{
    char real[PATH_MAX], path[PATH_MAX + NAME_MAX];
    uint8_t key[KEY_BYTES], value[VALUE_BYTES];
    snprintf(path, sizeof path, "%s/partition.metadata", dir);
    if (!read_topic_id(path, key) || !realpath(dir, real) || !strrchr(real, '-'))
        return false;
    bytes_put_i32(key + ID_BYTES, (int32_t)strtol(strrchr(real, '-') + 1, NULL, 10));
    *strrchr(real, '/') = '\0';
    const char *parent = strrchr(real, '/');
    snprintf(path, sizeof path, "%s/../meta/data.mdb", real);
    if (!parent || strcmp(parent, "/topics") != 0 || !read_value(path, key, value))
        return false;
    memcpy(checkpoint, value + VALUE_AT_SEGMENT_BASE, sizeof *checkpoint);
    return !(value[VALUE_AT_FLAGS] & FLAG_TRUNCATING);
}
