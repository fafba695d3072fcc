/* SPDX-License-Identifier: Apache-2.0
 * The text of <data>/format, which states the version of a data directory, and identifies it:
 *
 *     shmbus-data <version>
 *     instance <32 hex digits>
 *
 * Thread: any. No function blocks.
 */
#ifndef DATADIR_FORMAT_FILE_H
#define DATADIR_FORMAT_FILE_H

#include <stdbool.h>
#include <stdint.h>

enum {
    DATA_FORMAT_VERSION = 3, /* 1 and 2 were never released */
    FORMAT_FILE_BYTES = 256,
    FORMAT_INSTANCE_BYTES = 16,
};

struct format_file {
    int version;       /* 0 if it is missing */
    bool has_instance; /* a newer version may have another form after its first line */
    uint8_t instance[FORMAT_INSTANCE_BYTES];
};

/** Writes the text for a new data directory, with a random instance id. Returns 0 or SYSTEM. */
int format_file_generate(char text[FORMAT_FILE_BYTES]);

/** Returns what an untrusted text states. */
struct format_file format_file_parse(const char *text);

#endif
