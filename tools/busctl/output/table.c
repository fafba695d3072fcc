/* SPDX-License-Identifier: Apache-2.0
 * Computes column widths and writes aligned tables.
 */
#include "busctl/output/table.h"

#include "base/array.h"
#include "base/check.h"
#include "busctl/output/text.h"

#include <stdlib.h>
#include <string.h>

void
table_clear(struct table *table)
{
    for (size_t i = 0; i < table->count; i++)
        free(table->cells[i].text);
    free(table->cells);
    table->cells = NULL;
    table->count = table->capacity = 0;
}

bool
table_add(struct table *table, char *text, bool right_aligned)
{
    if (!ARRAY_RESERVE(table->cells, table->capacity, table->count + 1)) {
        free(text);
        return false;
    }
    table->cells[table->count++] =
        (struct table_cell){.text = text, .right_aligned = right_aligned};
    return true;
}

void
table_write_title(FILE *to, const char *key, bool upper)
{
    for (; *key; key++) {
        char c = *key == '_' ? ' ' : *key;
        fputc(upper && c >= 'a' && c <= 'z' ? c - 'a' + 'A' : c, to);
    }
}

static void
put_cell(FILE *to, const struct table_cell *cell, size_t width, bool last)
{
    size_t own = text_columns(cell->text);
    int pad = own < width ? (int)(width - own) : 0;
    if (cell->right_aligned)
        fprintf(to, "%*s%s", pad, "", cell->text);
    else
        fprintf(to, "%s%*s", cell->text, last ? 0 : pad, "");
    if (!last)
        fputs("  ", to);
}

static void
update_widths(struct table *table)
{
    for (size_t i = 0; i < table->columns; i++)
        if (table->widths[i] < strlen(table->titles[i]))
            table->widths[i] = strlen(table->titles[i]);

    for (size_t i = 0; i < table->count; i++) {
        size_t *width = &table->widths[i % table->columns];
        size_t own = text_columns(table->cells[i].text);
        if (own > *width)
            *width = own;
    }
}

static void
write_header(struct table *table, FILE *to)
{
    for (size_t i = 0; i < table->columns; i++) {
        bool last = i + 1 == table->columns;
        int pad = (int)(table->widths[i] - strlen(table->titles[i]));
        bool right_aligned = table->cells[i].right_aligned;
        fprintf(to, "%*s", right_aligned ? pad : 0, "");
        table_write_title(to, table->titles[i], true);
        fprintf(to, "%*s%s", right_aligned || last ? 0 : pad, "", last ? "\n" : "  ");
    }
    table->header_written = true;
}

void
table_write_table(struct table *table, FILE *to)
{
    if (table->count == 0)
        return;

    MUST(table->columns > 0);
    update_widths(table);
    if (!table->header_written)
        write_header(table, to);

    for (size_t i = 0; i < table->count; i++) {
        bool last = (i + 1) % table->columns == 0;
        put_cell(to, &table->cells[i], table->widths[i % table->columns], last);
        if (last)
            fputc('\n', to);
    }
    table_clear(table);
}

void
table_write_fields(struct table *table, FILE *to)
{
    size_t width = 0;
    for (size_t i = 0; i < table->count; i++)
        if (strlen(table->titles[i]) > width)
            width = strlen(table->titles[i]);

    for (size_t i = 0; i < table->count; i++) {
        table_write_title(to, table->titles[i], false);
        fprintf(to, ":%*s %s\n", (int)(width - strlen(table->titles[i])), "", table->cells[i].text);
    }

    table_clear(table);
    table->columns = 0;
}
