/* SPDX-License-Identifier: Apache-2.0
 * The syntax of a file of definitions; see shmbus-definitions(5). The parser splits the text into
 * sections and entries, and leaves their meaning to definition.h.
 */
#ifndef BUSCTL_APPLY_PARSER_H
#define BUSCTL_APPLY_PARSER_H

#include "text/setting_file.h"

#include <stdbool.h>
#include <stddef.h>

/** A line "KEY = VALUE". The value may be empty. */
struct section_entry {
    const char *key, *value;
    unsigned line;
    bool is_malformed;  /* the line has another form, and `key` has its text up to any '=' */
    bool may_hide_user; /* see struct setting_line */
};

/** A line "[KIND NAME]", and the entries after it. */
struct section {
    const char *kind, *name;
    unsigned line;
    struct section_entry *entries; /* owned */
    size_t entry_count, entry_capacity;
};

/** The sections of one file. */
struct section_list {
    struct setting_file file; /* all strings of the sections point into its text */
    struct section *items;    /* owned */
    size_t count, capacity;
};

/**
 * Parses an untrusted stream. Returns 0, after which the caller calls section_list_fini().
 * Otherwise returns an error, sets *line (to 0 if no line is at fault), and leaves the list empty.
 */
int section_list_parse(struct section_list *list, FILE *stream, unsigned *line);

/** Frees the list, and leaves it empty. */
void section_list_fini(struct section_list *list);

/**
 * Like strcspn(), but skips the text between double quotes, in which a backslash also protects the
 * next character. A quote that is not closed extends to the end.
 */
size_t span_unquoted(const char *text, const char *stops);

#endif
