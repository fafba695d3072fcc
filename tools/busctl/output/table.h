/* SPDX-License-Identifier: Apache-2.0
 * Aligned text: fields one a line, or the rows of a table.
 */
#ifndef BUSCTL_OUTPUT_TABLE_H
#define BUSCTL_OUTPUT_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>

enum { TABLE_COLUMNS_MAX = 24 };

struct table_cell {
    char *text;         /* owned */
    bool right_aligned; /* aligned */
};

/** Fields of an object, or the rows of a table. All zeros: empty. */
struct table {
    const char *titles[TABLE_COLUMNS_MAX];
    size_t widths[TABLE_COLUMNS_MAX]; /* of what was written before */
    size_t columns;
    struct table_cell *cells; /* owned; row by row */
    size_t count, capacity;   /* of cells */
    bool header_written;      /* the line of titles was written */
};

/** Removes the cells; titles and widths stay. */
void table_clear(struct table *table);

/** Adds a cell; takes the text, also when memory is out (false). */
bool table_add(struct table *table, char *text, bool right_aligned);

/** Writes a key as words, in capitals or not. */
void table_write_title(FILE *to, const char *key, bool upper);

/** Writes the rows as a table and removes them; the titles come the first time. */
void table_write_table(struct table *table, FILE *to);

/** Writes the cells one a line behind their titles, and empties the grid. */
void table_write_fields(struct table *table, FILE *to);

#endif
