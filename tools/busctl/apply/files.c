/* SPDX-License-Identifier: Apache-2.0
 * Finds and reads the files of definitions; see files.h.
 */
#include "busctl/apply/files.h"

#include "base/array.h"
#include "base/err.h"

#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define LOCAL_DIR "/etc/shmbus/definitions.d"
#define VENDOR_DIR "/usr/lib/shmbus/definitions.d"

/** Appends the file `name` of `dir`, or the path `name` if `dir` is empty. */
static int
append_file(struct definition_files *files, const char *dir, const char *name)
{
    const char *slash = *dir && dir[strlen(dir) - 1] != '/' ? "/" : "";
    char *path;
    if (!ARRAY_RESERVE(files->items, files->capacity, files->count + 1) ||
        asprintf(&path, "%s%s%s", dir, slash, name) < 0)
        return err_no_memory();

    files->items[files->count++] =
        (struct definition_file){.path = path, .is_from_dir = *dir != '\0'};
    return 0;
}

static int
compare_names(const void *a, const void *b)
{
    const struct definition_file *x = a, *y = b;
    return strcmp(strrchr(x->path, '/'), strrchr(y->path, '/'));
}

static bool
has_name(const struct definition_files *files, size_t first, const char *name)
{
    for (size_t i = first; i < files->count; i++)
        if (strcmp(strrchr(files->items[i].path, '/') + 1, name) == 0)
            return true;
    return false;
}

/**
 * Merges the files of `dir` into the sorted files from index `first` on, except for the names that
 * are already there. A directory that does not exist has no files.
 */
static int
merge_dir(struct definition_files *files, size_t first, const char *dir)
{
    struct dirent **entries;
    int count = scandir(dir, &entries, NULL, NULL);
    if (count < 0)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot read the directory %s", dir);

    int rc = 0;
    for (int i = 0; i < count; i++) {
        const char *name = entries[i]->d_name;
        if (rc == 0 && fnmatch("*.conf", name, FNM_PERIOD) == 0 && !has_name(files, first, name))
            rc = append_file(files, dir, name);
        free(entries[i]);
    }
    free(entries);

    if (files->count > first)
        qsort(files->items + first, files->count - first, sizeof *files->items, compare_names);
    return rc;
}

int
definition_files_add_system(struct definition_files *files)
{
    size_t first = files->count;
    int rc = merge_dir(files, first, LOCAL_DIR);
    return rc < 0 ? rc : merge_dir(files, first, VENDOR_DIR);
}

int
definition_files_add(struct definition_files *files, const char *path)
{
    struct stat status;
    if (stat(path, &status) == 0 && S_ISDIR(status.st_mode))
        return merge_dir(files, files->count, path);
    return append_file(files, "", path);
}

int
definition_file_load(struct definition_file *file, unsigned *line)
{
    *line = 0;

    /* Opening a pipe waits for its writer, so only an argument may name one. */
    struct stat status;
    if (file->is_from_dir && stat(file->path, &status) == 0 && S_ISFIFO(status.st_mode))
        return err_set(BUS_ERR_INVALID_CONFIG, "not a regular file, but a pipe: remove it");

    FILE *stream = fopen(file->path, "re");
    if (!stream)
        return err_sys(errno, "cannot open the file");

    int rc = section_list_parse(&file->sections, stream, line);
    fclose(stream);
    return rc;
}

const struct section *
definition_files_find(const struct definition_files *files, const char *kind, const char *name)
{
    for (size_t i = 0; i < files->count; i++) {
        for (size_t j = 0; j < files->items[i].sections.count; j++) {
            const struct section *section = &files->items[i].sections.items[j];
            if (strcmp(section->kind, kind) == 0 && strcmp(section->name, name) == 0)
                return section;
        }
    }
    return NULL;
}

void
definition_files_fini(struct definition_files *files)
{
    for (size_t i = 0; i < files->count; i++) {
        free(files->items[i].path);
        section_list_fini(&files->items[i].sections);
    }
    free(files->items);
    *files = (struct definition_files){0};
}
