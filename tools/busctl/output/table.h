/* SPDX-License-Identifier: Apache-2.0
 * Aligned text output: one field per line, or the rows of a table.
 */
#ifndef BUSCTL_OUTPUT_TABLE_H
#define BUSCTL_OUTPUT_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>

enum { TABLE_COLUMNS_MAX = 24 };

struct table_cell {
    char *text; /* owned */
    bool right_aligned;
};

/** The fields of an object, or the rows of a table. All zeros is an empty table. */
struct table {
    const char *titles[TABLE_COLUMNS_MAX];
    size_t widths[TABLE_COLUMNS_MAX]; /* of the rows written so far */
    size_t columns;
    struct table_cell *cells; /* owned; row by row */
    size_t count, capacity;   /* of cells */
    bool header_written;
};

/** Removes the cells, but keeps the titles and widths. */
void table_clear(struct table *table);

/** Adds a cell. Takes ownership of `text` even on failure. Returns false if memory runs out. */
bool table_add(struct table *table, char *text, bool right_aligned);

/** Writes a key with spaces in place of underscores, optionally in upper case. */
void table_write_title(FILE *to, const char *key, bool upper);

/** Writes the rows and removes them. The first call also writes the header line. */
void table_write_table(struct table *table, FILE *to);

/** Writes each cell on its own line after its title, and empties the table. */
void table_write_fields(struct table *table, FILE *to);

#endif
