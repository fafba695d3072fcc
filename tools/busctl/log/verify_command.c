/* SPDX-License-Identifier: Apache-2.0
 * `log verify`: checks segment files and their indexes for corruption.
 */
#include "busctl/cli/command.h"
#include "busctl/log/index_file.h"
#include "busctl/log/verify.h"
#include "datadir/format_file.h"

#include <libgen.h>
#include <stdio.h>

static const struct opt_def options[] = {
    {'C', "compacted", NULL,
        "allow offset gaps everywhere; for compacted segments that were moved out of their "
        "partition directory",
        OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 log verify /var/lib/shmbus",
    "$0 log verify /var/lib/shmbus/topics/orders-0",
    "$0 log verify --json /var/lib/shmbus/topics/orders-0/00000000000000000000.log",
    NULL,
};

enum { FILE_MOVED = 1 };

/**
 * Checks one file, quietly at first. If that finds a problem, returns FILE_MOVED if busd has
 * replaced the file since the scan, and otherwise repeats the check to report the problem.
 */
static int
verify_file(struct verify *verify, const struct segment_list *list, size_t i)
{
    struct verify before = *verify;
    verify->quiet = true;
    int rc = verify_segment(verify, &list->files[i]);
    verify->quiet = false;
    if (rc == 0 && verify->corruptions == before.corruptions)
        return 0;

    /* Undo the counts of the quiet check. */
    before.progress = verify->progress;
    *verify = before;
    return segment_list_is_stale(list, i) ? FILE_MOVED : verify_segment(verify, &list->files[i]);
}

/** Returns the format version of `path`, or 0 if that is not a data directory. */
static int
read_directory_version(const char *path)
{
    char format[PATH_MAX];
    if (snprintf(format, sizeof format, "%s/format", path) >= PATH_MAX)
        return 0;
    FILE *file = fopen(format, "re");
    if (!file)
        return 0;

    char text[FORMAT_FILE_BYTES];
    text[fread(text, 1, sizeof text - 1, file)] = '\0';
    fclose(file);
    return format_file_parse(text).version;
}

/**
 * Returns the path of the segments that `path` stands for, which may be stored in `buffer`. The
 * index of aborted transactions belongs to its whole directory, and any other index to the segment
 * of the same name.
 */
static const char *
find_segments(const char *path, char buffer[PATH_MAX])
{
    if (index_file_kind(path) == INDEX_FILE_TXN &&
        snprintf(buffer, PATH_MAX, "%s", path) < PATH_MAX)
        return dirname(buffer);
    if (index_file_kind(path) != INDEX_FILE_NONE && index_file_sibling(path, ".log", buffer))
        return buffer;
    return path;
}

/** Checks everything under `path`. An index can only be checked together with its segments. */
static int
verify_path(struct ctl *ctl, struct verify *verify, const char *path)
{
    struct segment_list list;
    char segment[PATH_MAX];
    int code = CTL_OK;

    /* The sound files of another version could be reported as corrupt. */
    int version = read_directory_version(path);
    if (version != 0 && version != DATA_FORMAT_VERSION)
        return ctl_fail(ctl,
            "%s has format version %d, but this program reads only version %d: verify it with the "
            "version of shmbus that wrote it",
            path, version, DATA_FORMAT_VERSION);

    if (segment_list_init(&list, find_segments(path, segment)) < 0)
        code = ctl_fail(ctl, "%s", bus_error());
    for (size_t i = 0; i < list.count; i++)
        verify->progress.total += list.files[i].size;

    bool listed = true;
    int64_t corruptions = verify->corruptions; /* before file `first` */
    for (size_t i = 0, first = 0; i < list.count && listed;) {
        /* If busd has replaced the file, list its directory again, and retry at the same index. */
        int rc = verify_file(verify, &list, i);
        if (rc == FILE_MOVED) {
            rc = segment_list_refresh(&list, i);
            listed = rc >= 0;
        } else {
            verify->corruptions += rc < 0; /* a read error does not stop the other files */
            i++;
        }

        /* A directory is complete. Its index of aborted transactions covers all its segments, so it
         * can be checked only if they were all listed and are all intact. `i` equals `first` while
         * the first file of a directory is retried, and `from_scan` is false if the user has named
         * a single file. */
        if (listed && i > first &&
            (i == list.count || !segment_list_is_same_dir(&list, first, i))) {
            if (list.from_scan && verify->corruptions == corruptions)
                rc = verify_transactions(verify, &list, first, i);
            first = i;
            corruptions = verify->corruptions;
        }

        if (rc < 0) {
            progress_clear(&verify->progress);
            code = ctl_fail(ctl, "%s", bus_error());
        }
    }

    segment_list_fini(&list);
    return code;
}

static void
print_summary(struct out *out, const struct verify *verify)
{
    out_object(out, NULL);
    out_integer(out, "files", verify->files);
    out_integer(out, "indexes", verify->indexes);
    out_integer(out, "batches", verify->batches);
    out_integer(out, "records", verify->records);
    out_integer(out, "bytes", verify->bytes);
    out_integer(out, "damages", verify->corruptions);
    out_end(out);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct verify verify = {.ctl = ctl};
    while (opts_next(opts) != OPTS_END)
        verify.compacted = true;
    int code = opts_expect(opts, 1, -1, "segment file or directory");
    if (code != CTL_OK)
        return code;

    progress_init(&verify.progress, "verified", 0);
    for (char **path = opts_arguments(opts); *path; path++)
        if (verify_path(ctl, &verify, *path) != CTL_OK)
            code = CTL_FAILED;
    progress_clear(&verify.progress);

    if (code == CTL_OK || verify.files > 0)
        print_summary(ctl->out, &verify);
    return verify.corruptions > 0 ? CTL_FAILED : code;
}

const struct command command_log_verify = {
    .group = "log",
    .name = "verify",
    .arguments = "PATH...",
    .text = "Check segment files and their indexes for corruption; busd is not needed.",
    .options = options,
    .examples = examples,
    .first = OPT_FILE,
    .others = OPT_FILE,
    .run = run,
};
