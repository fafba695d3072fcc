/* SPDX-License-Identifier: Apache-2.0
 * meta/backup: a text copy of the identity and the state entries, ending with a CRC.
 *
 *     shmbus-metadata 1
 *     cluster <22 characters>
 *     instance <hex>
 *     node <number>
 *     origin restore                         only if `busctl restore` has written the file
 *     row <key in hex> <value in hex>        one line per entry
 *     end <CRC-32C of all lines above, 8 hex digits>
 */
#include "base/buf.h"
#include "base/err.h"
#include "base/file.h"
#include "base/hex.h"
#include "base/programs.h"
#include "base/trace.h"
#include "metastore/metastore_internal.h"
#include "record/crc32c.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    BACKUP_FORMAT_VERSION = 1,
    BACKUP_BYTES_MAX = 1 << 30,
    PATH_BYTES_MAX = 300,
    END_LINE_BYTES = 13, /* "end 01234567\n" */
};

static void
put_hex(struct buf *out, const void *bytes, size_t n)
{
    char *to = (char *)buf_extend(out, HEX_BYTES(n));
    if (to) {
        hex_format(to, bytes, n);
        out->length--; /* drop the NUL */
    }
}

static int
put_entry(void *context, const struct metastore_entry *entry)
{
    struct buf *out = context;
    buf_put(out, "row ", 4);
    put_hex(out, entry->key, entry->key_bytes);
    buf_put(out, " ", 1);
    put_hex(out, entry->value, entry->value_bytes);
    buf_put(out, "\n", 1);
    return buf_failed(out) ? err_no_memory() : 0;
}

static int
format_backup(struct metastore *metastore, struct buf *out)
{
    buf_printf(out, "shmbus-metadata %d\n", BACKUP_FORMAT_VERSION);
    buf_printf(out, "cluster %s\ninstance ", metastore->identity.cluster_id);
    put_hex(out, metastore->identity.instance_id, sizeof metastore->identity.instance_id);
    buf_printf(out, "\nnode %" PRId32 "\n", metastore->identity.node_id);

    int rc = metastore_each_entry(metastore, put_entry, out);
    if (rc < 0)
        return rc;
    buf_printf(out, "end %08" PRIx32 "\n", crc32c(out->data, out->length));
    return buf_failed(out) ? err_no_memory() : 0;
}

static int
read_all(const char *path, struct buf *content)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT ? BACKUP_NONE : err_sys(errno, "cannot open %s", path);

    struct stat st;
    int rc = 0;
    if (fstat(fd, &st) < 0)
        rc = err_sys(errno, "stat %s", path);
    else if (st.st_size > BACKUP_BYTES_MAX)
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "%s is too large", path);
    uint8_t *to = rc == 0 ? buf_extend(content, (size_t)st.st_size + 1) : NULL;
    if (rc == 0 && !to)
        rc = err_no_memory();

    /* If the file ends early, the caller gets the bytes that were there. */
    size_t done = 0;
    while (rc == 0 && done < (size_t)st.st_size) {
        ssize_t n = read(fd, to + done, (size_t)st.st_size - done);
        if (n == 0)
            break;
        if (n < 0 && errno != EINTR)
            rc = err_sys(errno, "cannot read %s", path);
        done += n > 0 ? (size_t)n : 0;
    }

    close(fd);
    content->length = done;
    return rc;
}

/** Verifies the header line and the CRC. Sets `*lines` to the NUL-terminated text between them. */
static int
check_frame(struct buf *content, char **lines)
{
    static const char head[] = "shmbus-metadata ";
    char *text = (char *)content->data;
    /* `busctl restore` keeps this word in the file until it has written everything else. */
    if (content->length > strlen("unfinished") &&
        memcmp(text, "unfinished", strlen("unfinished")) == 0)
        return err_set(BUS_ERR_INVALID_FORMAT,
            "`" BUSCTL " restore` did not finish: empty the data directory, and run it again");

    if (content->length < sizeof head + END_LINE_BYTES || memcmp(text, head, sizeof head - 1) != 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "not a metadata backup");

    /* Every version ends with this line. Check it first, so that a flipped bit in the version does
     * not pass for a newer format. */
    char *end = text + content->length - END_LINE_BYTES;
    char expected[END_LINE_BYTES + 1];
    snprintf(expected, sizeof expected, "end %08" PRIx32 "\n", crc32c(text, (size_t)(end - text)));
    if (memcmp(end, expected, END_LINE_BYTES) != 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "checksum mismatch");

    long version = strtol(text + sizeof head - 1, lines, 10);
    if (version > BACKUP_FORMAT_VERSION)
        return err_set(BUS_ERR_DATA_VERSION, "written by a newer busd; start that version");
    if (version < 1 || **lines != '\n')
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "not a metadata backup");

    ++*lines;
    *end = '\0';
    return 0;
}

/** Writes the backup, unless it already has this content, as is usual at start-up. */
static int
update_backup(const struct metastore *metastore, const struct buf *content)
{
    char path[PATH_BYTES_MAX];
    char *lines;
    struct buf existing;
    snprintf(path, sizeof path, "%s/backup", metastore->env.dir);
    buf_init(&existing);

    bool exists = read_all(path, &existing) == 0;
    bool is_current = exists && existing.length == content->length &&
                      memcmp(existing.data, content->data, content->length) == 0;
    int rc = exists ? check_frame(&existing, &lines) : 0;
    buf_fini(&existing);

    /* A corrupt file is replaced. One from a newer busd may have what this one cannot write. */
    if (rc == -BUS_ERR_DATA_VERSION)
        return err_prefix(rc, "%s", path);
    return is_current ? 0 : file_replace(path, content->data, content->length, FILE_SYNC_ALL);
}

int
metastore_backup(struct metastore *metastore)
{
    pthread_mutex_lock(&metastore->backup_mutex);
    int rc = 0;
    /* Acquire: pairs with the store in metastore_commit(), so the commit is visible here. */
    if (atomic_exchange_explicit(&metastore->backup_due, false, memory_order_acquire)) {
        struct buf content;
        buf_init(&content);
        rc = format_backup(metastore, &content);
        if (rc == 0)
            rc = update_backup(metastore, &content);
        buf_fini(&content);
        if (rc < 0)
            atomic_store_explicit(&metastore->backup_due, true, memory_order_release);
    }
    pthread_mutex_unlock(&metastore->backup_mutex);
    return err_prefix(rc, "metadata backup");
}

/* ---- restoring ------------------------------------------------------------------------------ */

static int
hex_digit(char c)
{
    if (c >= '0' && c <= '9')
        return c - '0';
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

/** Decodes the hex digits at `*at` in place and advances past them. Returns the byte count. */
static size_t
parse_hex(char **at)
{
    uint8_t *to = (uint8_t *)*at;
    size_t n = 0;
    while (hex_digit((*at)[0]) >= 0 && hex_digit((*at)[1]) >= 0) {
        to[n++] = (uint8_t)(hex_digit((*at)[0]) * 16 + hex_digit((*at)[1]));
        *at += 2;
    }
    return n;
}

static int
bad_line(const char *line)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, "invalid line \"%.40s\"", line);
}

static int
parse_entry(struct metastore *metastore, MDB_txn *txn, char *at)
{
    struct metastore_entry entry = {0};
    const char *line = at;
    entry.key = at;
    entry.key_bytes = parse_hex(&at);
    if (entry.key_bytes == 0 || *at != ' ')
        return bad_line(line);

    entry.value = ++at;
    entry.value_bytes = parse_hex(&at);
    if (entry.value_bytes == 0 || *at != '\0')
        return bad_line(line);
    return env_put(&metastore->env, txn, TABLE_STATE, &entry);
}

static int
parse_instance(struct metastore *metastore, char *at)
{
    char *bytes = at;
    if (parse_hex(&at) != sizeof metastore->identity.instance_id || *at != '\0')
        return bad_line(bytes);
    memcpy(metastore->identity.instance_id, bytes, sizeof metastore->identity.instance_id);
    return 0;
}

static int
parse_line(struct metastore *metastore, MDB_txn *txn, char *line)
{
    char *space = strchr(line, ' ');
    if (!space)
        return bad_line(line);
    *space = '\0';
    char *value = space + 1;

    if (strcmp(line, "row") == 0)
        return parse_entry(metastore, txn, value);
    if (strcmp(line, "instance") == 0)
        return parse_instance(metastore, value);
    if (strcmp(line, "origin") == 0)
        return 0;
    if (strcmp(line, "node") == 0) {
        metastore->identity.node_id = (int32_t)strtol(value, NULL, 10);
        return 0;
    }
    if (strcmp(line, "cluster") != 0 || strlen(value) != METASTORE_CLUSTER_ID_BYTES)
        return bad_line(line);
    memcpy(metastore->identity.cluster_id, value, METASTORE_CLUSTER_ID_BYTES);
    return 0;
}

static int
parse_lines(struct metastore *metastore, MDB_txn *txn, char *lines)
{
    int rc = 0;
    for (char *line; rc == 0 && (line = strsep(&lines, "\n")) && *line;)
        rc = parse_line(metastore, txn, line);
    return rc < 0 ? rc : metastore_put_identity(metastore, txn, &metastore->identity);
}

static int
restore(struct metastore *metastore, MDB_txn *txn, struct buf *content)
{
    char *lines;
    int rc = check_frame(content, &lines);
    if (rc < 0)
        return rc;

    /* `busctl restore` writes no data.mdb, so its absence is then no reason for a warning. */
    bool is_expected = strstr(lines, "\norigin restore\n") != NULL;
    rc = parse_lines(metastore, txn, lines);
    if (rc == 0 && is_expected)
        trace(TRACE_INFO, "starting a new bus from a restored backup");
    else if (rc == 0)
        trace(TRACE_WARNING, "%s/data.mdb was missing: restored the metadata from %s/backup",
            metastore->env.dir, metastore->env.dir);
    return rc;
}

int
backup_restore(struct metastore *metastore, MDB_txn *txn)
{
    char path[PATH_BYTES_MAX];
    struct buf content;
    snprintf(path, sizeof path, "%s/backup", metastore->env.dir);
    buf_init(&content);
    int rc = read_all(path, &content);
    if (rc == 0)
        rc = err_prefix(restore(metastore, txn, &content), "%s", path);
    buf_fini(&content);
    return rc;
}

/** Returns true if a backup exists that this or a newer busd can restore. */
static bool
backup_is_usable(const struct metastore *metastore)
{
    char path[PATH_BYTES_MAX];
    char *lines;
    struct buf content;
    snprintf(path, sizeof path, "%s/backup", metastore->env.dir);
    buf_init(&content);
    int rc = read_all(path, &content);
    if (rc == 0)
        rc = check_frame(&content, &lines);
    buf_fini(&content);
    return rc == 0 || rc == -BUS_ERR_DATA_VERSION;
}

/**
 * Strips the directory from the start of an error message. The hint names it again, and repeating a
 * long path could push the suggested commands out of the message buffer.
 */
static const char *
without_dir(const struct metastore *metastore, const char *reason)
{
    size_t n = strlen(metastore->env.dir);
    return strncmp(reason, metastore->env.dir, n) == 0 && reason[n] == '/' ? reason + n + 1
                                                                           : reason;
}

int
backup_hint(const struct metastore *metastore, int rc)
{
    if (rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;
    char text[ERR_TEXT_BYTES_MAX];
    err_save(text, sizeof text);
    const char *reason = without_dir(metastore, text);

    if (backup_is_usable(metastore))
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "%s. To restore the metadata from its backup, run: cd %s && mv data.mdb "
            "data.mdb.corrupt, then restart busd",
            reason, metastore->env.dir);
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "%s. No usable backup exists: restore an older copy of meta, or cd %s && mkdir "
        "lost && mv meta raft topics lost, and start busd again, without topics; " BUSCTL
        " log dump -r reads lost/topics",
        reason, metastore->data_dir);
}
