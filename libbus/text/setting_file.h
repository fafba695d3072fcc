/* SPDX-License-Identifier: Apache-2.0
 * The reader of files with lines NAME = VALUE: busd.conf, the definitions, and the forwarder's
 * properties. It knows what they share: the limit on the size, the encoding, line endings, blanks,
 * and lines that are comments. Each format says where a comment may follow a value, and what its
 * sections and names mean.
 */
#ifndef TEXT_SETTING_FILE_H
#define TEXT_SETTING_FILE_H

#include "base/buf.h"

#include <stdbool.h>
#include <stdio.h>

#define SETTING_FILE_BLANKS " \t"

enum { SETTING_FILE_MIB_MAX = 1 };

/** Returns the length of `line` without the comment at its end. */
typedef size_t setting_file_span(const char *line);

struct setting_file {
    struct buf text; /* the lines point into it */
    size_t position; /* where the next line begins */
    unsigned line;   /* the number of the last line that was read, from 1; 0 before the first */
};

/** A line that is neither empty nor a comment. */
struct setting_line {
    char *text; /* UTF-8, without the comment and the blanks around it */
    bool is_indented;
    /* A comment such as "; user:anna" follows. Other lists have semicolons between their users, so
     * its author may not have meant a comment. */
    bool may_hide_user;
};

/**
 * Reads all of an untrusted `stream`, but stops when it exceeds SETTING_FILE_MIB_MAX. Returns 0 or
 * an error; in both cases the caller calls setting_file_fini(). Blocks: for the stream.
 */
int setting_file_read(struct setting_file *file, FILE *stream);

/**
 * Gets the next line, which is valid until setting_file_fini(). `span` is NULL if no comment can
 * follow a value. Returns 1, 0 at the end, or INVALID_CONFIG if line file->line is not text.
 */
int setting_file_next(
    struct setting_file *file, setting_file_span *span, struct setting_line *line);

/** Frees the text. */
void setting_file_fini(struct setting_file *file);

/**
 * Splits `text` in place at the first of `separators`, and removes the blanks around both parts.
 * Returns the name. Sets *value, to NULL if there is no separator.
 */
char *setting_file_split(char *text, const char *separators, char **value);

#endif
