/* SPDX-License-Identifier: Apache-2.0
 * The demo's input: a file split into stanzas, each keyed by the value in its first line.
 */
#ifndef DEMO_STANZAS_H
#define DEMO_STANZAS_H

#include <stddef.h>

struct stanza {
    const char *key; /* points into the text: "adduser" in "Package: adduser" */
    size_t key_size;
    const char *text; /* excludes the empty line that follows */
    size_t text_size;
};

struct stanzas {
    char *text; /* owned: the whole file */
    struct stanza *list;
    size_t count, capacity;
    size_t bytes; /* of all keys and texts */
};

/**
 * Reads `path` and splits it at empty lines, or into single lines if it has none. A stanza longer
 * than 64 KiB is split further, at a line end if possible. Returns 0, or prints an error and
 * returns -1.
 */
int stanzas_read(const char *path, struct stanzas *stanzas);

/** Frees the stanzas. */
void stanzas_free(struct stanzas *stanzas);

#endif
