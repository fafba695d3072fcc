/* SPDX-License-Identifier: Apache-2.0
 * Admin API: verifying a backup, and making a data directory of it. The metadata becomes the file
 * meta/backup, with a new identity, from which busd creates its databases when it first starts.
 *
 * Until all files are copied, meta/backup has a text with which busd does not start, so an
 * restore that was killed is never taken for a complete one. After any other failure, it removes
 * its files; see backup_file.h and docs/design/administration.md.
 */
#include "backup/backup_file.h"
#include "base/buf.h"
#include "base/bytes.h"
#include "base/disk.h"
#include "base/err.h"
#include "base/hex.h"
#include "base/math.h"
#include "base/trusted_path.h"
#include "datadir/cleaner_file.h"
#include "datadir/format_file.h"
#include "record/crc32c.h"

#include <bus/cluster.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    CHUNK_BYTES = 1 << 20,
    TEXT_BYTES_MAX = 1 << 30, /* of the manifest and the metadata */
    END_LINE_BYTES = 13,      /* "end 01234567\n" */
    ID_BYTES = 16,
    CLUSTER_ID_BYTES = 22,
};

struct restore {
    const char *dir;
    const struct bus_backup_options *options;
    struct backup_target target; /* its `dir` is NULL if the backup is only verified */
    struct buf manifest, metadata;
    int64_t bytes;
};

static int
corrupt(const struct restore *restore, const char *name, const char *problem)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, "the backup in %s is corrupt: %.320s %s", restore->dir,
        name, problem);
}

/**
 * If `rc` is CORRUPT_MESSAGE and there is a callback, passes the error text to the callback and
 * returns 0, so that the restore continues. Otherwise returns `rc`.
 */
static int
report_backup_problem(const struct restore *restore, enum bus_backup_problem problem, int rc)
{
    if (rc != -BUS_ERR_CORRUPT_MESSAGE || !restore->options->on_problem)
        return rc;
    restore->options->on_problem(restore->options->context, problem, err_text());
    return 0;
}

/** A file of the backup that is being read, and where its contents go. */
struct source {
    const char *name;
    struct buf *text;         /* or NULL */
    struct backup_file *file; /* or NULL */
    int64_t bytes;
    uint32_t crc;
};

/**
 * Opens a file of the backup. A backup defines the users and ACLs of the new bus, so no other user
 * may be able to change the file. Even a private backup may have been unpacked from an untrusted
 * archive, so no symbolic link may lead out of it. Returns a descriptor or an error.
 */
static int
open_file(const struct restore *restore, const char *name, char path[PATH_MAX])
{
    char real_dir[PATH_MAX], real[PATH_MAX], expected[PATH_MAX];
    int rc = backup_path(path, restore->dir, name);
    if (rc < 0 || (rc = trusted_path_check(path, TRUSTED_PRIVATE)) < 0)
        return rc;

    if (!realpath(restore->dir, real_dir) || !realpath(path, real))
        return errno == ENOENT ? corrupt(restore, name, "is missing")
                               : err_sys(errno, "cannot open %s", path);
    if ((rc = backup_path(expected, real_dir[1] ? real_dir : "", name)) < 0)
        return rc;
    if (strcmp(real, expected) != 0)
        return err_set(BUS_ERR_PERMISSION,
            "%.400s is reached through a symbolic link: use another backup", path);

    return trusted_path_open(path, TRUSTED_REGULAR);
}

static int
read_file(const struct restore *restore, struct source *source)
{
    char path[PATH_MAX];
    int fd = open_file(restore, source->name, path);
    if (fd < 0)
        return fd;

    uint8_t *chunk = malloc(CHUNK_BYTES);
    int rc = chunk ? 0 : err_no_memory();
    for (ssize_t n; rc == 0 && (n = read(fd, chunk, CHUNK_BYTES)) != 0;) {
        if (n < 0) {
            rc = errno == EINTR ? 0 : corrupt(restore, source->name, "cannot be read to its end");
            continue;
        }

        source->bytes += n;
        source->crc = crc32c_extend(source->crc, chunk, (size_t)n);
        if (source->file)
            rc = backup_file_write(source->file, chunk, (size_t)n);
        if (source->text)
            buf_put(source->text, chunk, (size_t)n);
        if (source->text && buf_failed(source->text))
            rc = err_no_memory();
    }

    free(chunk);
    close(fd);
    return rc;
}

/** Returns the number after the first word of a manifest, or 0 if there is none. */
static long
manifest_version(const char *text)
{
    return strtol(text + strcspn(text, " "), NULL, 10);
}

static int
version_error(const struct restore *restore, const char *manifest)
{
    long version = manifest_version(manifest), supported = manifest_version(BACKUP_MAGIC);
    return err_set(BUS_ERR_DATA_VERSION,
        "the backup in %s has format version %ld, but this program supports only %ld: restore it "
        "with the %s version of shmbus that made it",
        restore->dir, version, supported, version > supported ? "newer" : "older");
}

/** Reads and verifies a manifest, and ends its text before the last line. */
static int
read_manifest(const struct restore *restore, const char *name, struct buf *text)
{
    char end[END_LINE_BYTES + 1];
    buf_clear(text);
    int rc = read_file(restore, &(struct source){.name = name, .text = text});
    if (rc < 0)
        return rc;

    if (text->length < strlen(BACKUP_MAGIC) + END_LINE_BYTES)
        return corrupt(restore, name, "is truncated");
    text->length -= END_LINE_BYTES;
    snprintf(end, sizeof end, "end %08" PRIx32 "\n", crc32c(text->data, text->length));
    if (memcmp(end, text->data + text->length, END_LINE_BYTES) != 0)
        return corrupt(restore, name, "has a wrong checksum");

    text->data[text->length] = '\0';
    if (memcmp(text->data, BACKUP_MAGIC, strlen(BACKUP_MAGIC)) != 0)
        return version_error(restore, (const char *)text->data);
    return 0;
}

static bool
is_missing(const struct restore *restore, const char *name)
{
    char path[PATH_MAX];
    return backup_path(path, restore->dir, name) == 0 && access(path, F_OK) < 0 && errno == ENOENT;
}

static int
check_exists(const char *dir)
{
    struct stat status;
    if (stat(dir, &status) == 0 && S_ISDIR(status.st_mode))
        return 0;

    if (access(dir, F_OK) == 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s is not a directory: specify the directory of a backup, and unpack an archive first",
            dir);
    if (errno == ENOENT)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND,
            "the directory %s does not exist: check its name, and that its disk is mounted", dir);
    return err_sys(errno, "cannot access %s", dir);
}

/** Loads the manifest or else its copy, and verifies both. */
static int
load_manifest(struct restore *restore)
{
    static const char copy[] = BACKUP_MANIFEST BACKUP_COPY;
    if (is_missing(restore, BACKUP_MANIFEST) && is_missing(restore, copy))
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "%s has no manifest, so it is not a backup, or an incomplete one: use another",
            restore->dir);

    int rc = read_manifest(restore, BACKUP_MANIFEST, &restore->manifest);
    if (is_missing(restore, copy))
        return rc;
    if (rc < 0)
        return report_backup_problem(restore, BUS_BACKUP_CORRUPT, rc) < 0
                   ? rc
                   : read_manifest(restore, copy, &restore->manifest);

    /* The manifest is intact. Read its copy only to report any corruption there. */
    struct buf text = {.limit = TEXT_BYTES_MAX};
    rc = report_backup_problem(restore, BUS_BACKUP_CORRUPT, read_manifest(restore, copy, &text));
    buf_fini(&text);
    return rc;
}

/** Returns true for the name of a file that a backup can have in "topics/<topic>-<number>". */
static bool
is_log_file(const char *name)
{
    char dir[NAME_MAX + 1];
    int file = 0, segment_end = 0;
    sscanf(name, "topics/%255[A-Za-z0-9._-]/%n%*20[0-9].log%n", dir, &file, &segment_end);
    if (file == 0 || !strchr(dir, '-'))
        return false;

    if (segment_end > 0)
        return name[segment_end] == '\0';
    return strcmp(name + file, CLEANER_FILE_NAME) == 0 || strcmp(name + file, BACKUP_AGES) == 0;
}

static int
create_copy(struct restore *restore, char *name, struct backup_file *file)
{
    char *slash = strrchr(name, '/');
    *slash = '\0';
    int rc = backup_make_dir(&restore->target, name);
    *slash = '/';
    return rc < 0 ? rc : backup_file_create(file, &restore->target, name);
}

/* What the manifest says about one file. */
struct manifest_entry {
    char *name; /* points into the line */
    unsigned long crc;
    long long bytes;
    bool is_metadata;
};

/* Parses a line "CRC SIZE NAME". Returns false if it is invalid. */
static bool
parse_entry(char *line, struct manifest_entry *entry)
{
    char *at;
    entry->crc = strtoul(line, &at, 16);
    entry->bytes = strtoll(at, &at, 10);
    if (*at++ != ' ')
        return false;

    /* The name is used as a path in both directories, so accept only the names that a backup can
     * have. */
    entry->name = at;
    entry->is_metadata =
        strcmp(at, BACKUP_METADATA) == 0 || strcmp(at, BACKUP_METADATA BACKUP_COPY) == 0;
    return entry->is_metadata || is_log_file(at);
}

/* Works like read_file(), but also fails if the file differs from its entry in the manifest. */
static int
read_and_verify(struct restore *restore, struct source *source, const struct manifest_entry *entry)
{
    int rc = read_file(restore, source);
    if (rc != 0)
        return rc;

    if (source->bytes != entry->bytes)
        return corrupt(restore, entry->name, "has a wrong size");
    if (source->crc != entry->crc)
        return corrupt(restore, entry->name, "has a wrong checksum");
    return 0;
}

/**
 * Verifies the file in a line of the manifest, and copies it if there is a data directory. What
 * remains of a corrupt segment is copied too, since busd serves only its intact batches.
 */
static int
restore_file(struct restore *restore, char *line)
{
    /* This line names no file. It says what the backup had to omit, which is passed on to the
     * user. */
    if (strncmp(line, BACKUP_OMITTED, strlen(BACKUP_OMITTED)) == 0)
        return report_backup_problem(restore, BUS_BACKUP_OMITTED,
            err_set(BUS_ERR_CORRUPT_MESSAGE, "%s", line + strlen(BACKUP_OMITTED)));

    /* begin_data_dir() has used this line already. */
    if (strncmp(line, BACKUP_AVAILABLE, strlen(BACKUP_AVAILABLE)) == 0)
        return 0;

    struct manifest_entry entry;
    if (!parse_entry(line, &entry))
        return corrupt(restore, BACKUP_MANIFEST, "has an invalid line");

    /* The first intact copy of the metadata is kept in memory; a further one is only verified.
     * Neither is copied as a file, since the metadata needs a new identity first. */
    struct backup_file file = {.fd = -1};
    struct source source = {.name = entry.name,
        .text = entry.is_metadata && restore->metadata.length == 0 ? &restore->metadata : NULL,
        .file = entry.is_metadata || !restore->target.dir ? NULL : &file};
    int rc = source.file ? create_copy(restore, entry.name, &file) : 0;
    if (rc == 0)
        rc = read_and_verify(restore, &source, &entry);
    restore->bytes += source.bytes;

    /* Drop corrupt metadata, so that the other copy takes its place. */
    if (rc < 0 && source.text)
        buf_clear(source.text);

    return backup_file_close(&file, report_backup_problem(restore, BUS_BACKUP_CORRUPT, rc));
}

static void
put_hex(struct buf *text, const char *before, const void *data, size_t bytes)
{
    buf_printf(text, "%s", before);
    char *to = (char *)buf_extend(text, HEX_BYTES(bytes));
    if (to) {
        hex_format(to, data, bytes);
        text->length--; /* the NUL */
    }
}

/** Appends a new cluster id, which is 16 bytes in base64url, and a new instance id. */
static int
put_identity(struct buf *text)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    uint8_t random[CLUSTER_ID_BYTES + ID_BYTES];
    if (getrandom(random, sizeof random, 0) != (ssize_t)sizeof random)
        return err_sys(errno, "getrandom");
    buf_printf(text, "shmbus-metadata 1\ncluster ");
    random[CLUSTER_ID_BYTES - 1] &= 0x30; /* the last digit has only two bits */
    for (int i = 0; i < CLUSTER_ID_BYTES; i++)
        buf_put(text, &digits[random[i] % (sizeof digits - 1)], 1);
    put_hex(text, "\ninstance ", random + CLUSTER_ID_BYTES, ID_BYTES);
    buf_printf(text, "\nnode 1\norigin restore\n");
    return 0;
}

/*
 * Appends a line "row KEY VALUE" in hexadecimal for each entry of the metadata. An entry has the
 * sizes of its key and its value, 32 bits each, and then both.
 */
static int
put_entries(const struct restore *restore, struct buf *text)
{
    for (size_t at = 0; at < restore->metadata.length;) {
        const uint8_t *entry = restore->metadata.data + at;
        size_t left = restore->metadata.length - at;
        uint64_t key_bytes = left >= 8 ? bytes_get_u32(entry) : 0;
        uint64_t value_bytes = left >= 8 ? bytes_get_u32(entry + 4) : 0;
        if (8 + key_bytes + value_bytes > left)
            return corrupt(restore, BACKUP_METADATA, "is truncated");

        put_hex(text, "row ", entry + 8, key_bytes);
        put_hex(text, " ", entry + 8 + key_bytes, value_bytes);
        buf_printf(text, "\n");
        at += 8 + key_bytes + value_bytes;
    }
    return 0;
}

static int
write_meta(struct restore *restore, const void *text, size_t bytes)
{
    return backup_replace_file(&restore->target, "meta/backup", text, bytes);
}

/*
 * The first busd to start here may be of another release than this library, so state which version
 * the restored files have.
 */
static int
write_format(struct restore *restore)
{
    char text[FORMAT_FILE_BYTES];
    int rc = format_file_generate(text);
    return rc < 0 ? rc : backup_replace_file(&restore->target, "format", text, strlen(text));
}

/** Returns about how many bytes the files in the manifest will occupy in the data directory. */
static int64_t
estimate_bytes(const char *manifest)
{
    /* The two copies of the metadata take as much as the one that is written, in hexadecimal. The
     * lines that name no file have no size. */
    int64_t bytes = 0;
    for (const char *line = manifest; (line = strchr(line, '\n')); line++) {
        char *size;
        (void)strtoul(line, &size, 16);
        int64_t file_bytes = strtoll(size, NULL, 10);
        if (file_bytes >= 0 && file_bytes < DISK_UNLIMITED_BYTES)
            bytes = min_i64(bytes + file_bytes + BACKUP_FILE_OVERHEAD_BYTES, DISK_UNLIMITED_BYTES);
    }
    return bytes;
}

/** Returns the bytes that producers could still write to the original bus, or 0 if unknown. */
static int64_t
original_available(const char *manifest)
{
    static const char start[] = "\n" BACKUP_AVAILABLE;
    const char *line = strstr(manifest, start);
    return line ? max_i64(strtoll(line + strlen(start), NULL, 10), 0) : 0;
}

static int
begin_data_dir(struct restore *restore, struct bus *bus)
{
    static const char unfinished[] = "unfinished restore\n"; /* busd does not start with this */
    const char *dir = restore->target.dir;
    struct stat status;
    if (stat(dir, &status) == 0 && status.st_uid != geteuid())
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s belongs to uid %u: restore as that user, so that its busd can read the files", dir,
            (unsigned)status.st_uid);

    const char *manifest = (const char *)restore->manifest.data;
    restore->target.original_available = original_available(manifest);
    int rc = backup_target_open(&restore->target, bus, estimate_bytes(manifest));
    if (rc == 0)
        rc = backup_make_dir(&restore->target, "meta");
    if (rc == 0)
        rc = write_meta(restore, unfinished, strlen(unfinished));
    return rc < 0 ? rc : write_format(restore);
}

static int
finish_data_dir(struct restore *restore)
{
    struct buf text = {0};
    int rc = put_identity(&text);
    if (rc == 0)
        rc = put_entries(restore, &text);
    buf_printf(&text, "end %08" PRIx32 "\n", crc32c(text.data, text.length));
    if (rc == 0)
        rc = buf_failed(&text) ? err_no_memory() : write_meta(restore, text.data, text.length);
    buf_fini(&text);
    return rc;
}

/* Without `data_dir`, the backup is only verified. */
int64_t
bus_restore(struct bus *bus, const char *dir, const char *data_dir,
    const struct bus_backup_options *options)
{
    static const struct bus_backup_options no_options;
    if (!options)
        options = &no_options;

    struct restore restore = {.dir = dir,
        .options = options,
        .target = {.dir = data_dir, .options = options, .is_data_dir = true},
        .manifest.limit = TEXT_BYTES_MAX,
        .metadata.limit = TEXT_BYTES_MAX};
    int rc = check_exists(dir);
    if (rc == 0)
        rc = load_manifest(&restore);
    if (rc == 0 && data_dir)
        rc = begin_data_dir(&restore, bus);

    char *lines = rc == 0 ? (char *)restore.manifest.data + strlen(BACKUP_MAGIC) : NULL;
    for (char *line; rc == 0 && (line = strsep(&lines, "\n")) && *line;)
        rc = restore_file(&restore, line);

    /* A corrupt file was only reported above. But busd cannot start without the metadata. */
    if (rc == 0 && restore.metadata.length == 0)
        rc = corrupt(&restore, BACKUP_METADATA, "has no intact copy; use another backup");
    if (rc == 0 && data_dir)
        rc = finish_data_dir(&restore);

    rc = backup_target_close(&restore.target, rc);
    buf_fini(&restore.manifest);
    buf_fini(&restore.metadata);
    return rc < 0 ? rc : restore.bytes;
}
