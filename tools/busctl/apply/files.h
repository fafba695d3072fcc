/* SPDX-License-Identifier: Apache-2.0
 * Finds and reads the files of definitions.
 */
#ifndef BUSCTL_APPLY_FILES_H
#define BUSCTL_APPLY_FILES_H

#include "busctl/apply/parser.h"

#include <stdbool.h>

struct definition_file {
    char *path;                   /* owned */
    bool is_from_dir;             /* not named by an argument */
    struct section_list sections; /* empty until the file has been parsed */
};

/** Files in the order in which they are applied. Initialize it with zeros. */
struct definition_files {
    struct definition_file *items; /* owned */
    size_t count, capacity;
};

/**
 * Adds the files of the system's two directories, sorted by name. A file in /etc replaces one of
 * the same name in /usr/lib. Fails if a directory exists but cannot be read.
 */
int definition_files_add_system(struct definition_files *files);

/** Adds a file, or the files *.conf of a directory, sorted by name. Returns 0 or an error. */
int definition_files_add(struct definition_files *files, const char *path);

/**
 * Reads and parses a file. Returns 0 or an error. Sets *line to the line of a syntax error, or to 0
 * if the file cannot be read.
 */
int definition_file_load(struct definition_file *file, unsigned *line);

/** Returns the first section of this kind and name (borrowed), or NULL. */
const struct section *definition_files_find(
    const struct definition_files *files, const char *kind, const char *name);

/** Frees the files and their sections. */
void definition_files_fini(struct definition_files *files);

#endif
