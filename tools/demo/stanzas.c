/* SPDX-License-Identifier: Apache-2.0
 * Reads the demo's input file and splits it into stanzas.
 */
#include "demo/stanzas.h"

#include "base/array.h"

#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { STANZA_BYTES_MAX = 64 * 1024 };

static char *
read_all(const char *path, size_t *size)
{
    FILE *file = fopen(path, "rb");
    char *text = NULL;
    size_t capacity = 0, used = 0;

    while (file && !ferror(file) && !feof(file)) {
        /* One byte stays free for the final NUL. */
        if (used + 1 >= capacity) {
            capacity = capacity ? 2 * capacity : 1 << 16;
            char *more = realloc(text, capacity);
            if (!more)
                break;
            text = more;
        }
        used += fread(text + used, 1, capacity - used - 1, file);
    }

    /* If realloc() has failed, the loop has ended before the end of the file. */
    bool good = file && !ferror(file) && feof(file) && text;
    if (!good)
        fprintf(stderr, "demo: cannot read %s: %s\n", path, strerror(errno));
    if (file)
        fclose(file);
    if (!good) {
        free(text);
        return NULL;
    }

    text[used] = '\0';
    *size = used;
    return text;
}

/* The key is the text after ": " in the stanza's first line, or else the whole line. */
static void
find_key(struct stanza *stanza)
{
    const char *end = memchr(stanza->text, '\n', stanza->text_size);
    size_t line = end ? (size_t)(end - stanza->text) : stanza->text_size;
    const char *colon = memchr(stanza->text, ':', line);
    const char *key =
        colon && colon + 1 < stanza->text + line && colon[1] == ' ' ? colon + 2 : stanza->text;
    stanza->key = key;
    stanza->key_size = line - (size_t)(key - stanza->text);
}

static int
add(struct stanzas *stanzas, const char *text, size_t size)
{
    if (size == 0)
        return 0;
    if (!ARRAY_RESERVE(stanzas->list, stanzas->capacity, stanzas->count + 1))
        return -1;

    struct stanza *stanza = &stanzas->list[stanzas->count++];
    *stanza = (struct stanza){.text = text, .text_size = size};
    find_key(stanza);
    stanzas->bytes += stanza->text_size + stanza->key_size;
    return 0;
}

/* Returns the end of the stanza at `at`, excluding any separator. */
static const char *
end_of(const char *at, const char *end, const char *separator)
{
    size_t left = (size_t)(end - at), length = strlen(separator);
    size_t near = left < STANZA_BYTES_MAX + length ? left : STANZA_BYTES_MAX + length;
    const char *found = memmem(at, near, separator, length);
    if (found || left <= STANZA_BYTES_MAX)
        return found ? found : end;

    /* The stanza is too long for one record. Split it, at the end of a line if there is one. */
    const char *line = memrchr(at, '\n', STANZA_BYTES_MAX);
    return line && line > at ? line : at + STANZA_BYTES_MAX;
}

int
stanzas_read(const char *path, struct stanzas *stanzas)
{
    size_t size = 0;
    *stanzas = (struct stanzas){0};
    stanzas->text = read_all(path, &size);
    if (!stanzas->text)
        return -1;

    const char *end = stanzas->text + size;
    const char *separator = memmem(stanzas->text, size, "\n\n", 2) ? "\n\n" : "\n";
    int rc = 0;
    for (const char *at = stanzas->text, *to; rc == 0 && at < end; at = to) {
        to = end_of(at, end, separator);
        rc = add(stanzas, at, (size_t)(to - at));
        while (to < end && *to == '\n')
            to++;
    }

    if (rc == 0 && stanzas->count > 0)
        return 0;
    fprintf(stderr, "demo: %s: %s\n", path, rc < 0 ? "out of memory" : "the file is empty");
    stanzas_free(stanzas);
    return -1;
}

void
stanzas_free(struct stanzas *stanzas)
{
    free(stanzas->list);
    free(stanzas->text);
    *stanzas = (struct stanzas){0};
}
