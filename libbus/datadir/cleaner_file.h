/* SPDX-License-Identifier: Apache-2.0
 * The text of cleaner-checkpoint, in which compaction records its progress for a partition:
 *
 *     0                                     version
 *     clean <offset>                        the log is compacted up to this offset
 *     rewritten <offset>                    segments below may have been rewritten
 *     left <offset>                         the oldest skipped segment, if any
 *     swap <base> <end offset> <bytes>      a swap is in progress
 *     purged <offset>                       tombstones and markers below may have been removed
 *     <8 hex digits>                        the CRC of the other lines
 *
 * Thread: any. No function blocks.
 */
#ifndef DATADIR_CLEANER_FILE_H
#define DATADIR_CLEANER_FILE_H

#include <stddef.h>
#include <stdint.h>

#define CLEANER_FILE_NAME "cleaner-checkpoint"

enum { CLEANER_FILE_BYTES = 1024 };

struct cleaner_file {
    int64_t clean, rewritten;
    int64_t left, swap_base, purged; /* -1 if the line is missing */
    int64_t swap_end, swap_bytes;
};

/** The state of a log that has never been compacted, and so has no file. */
#define CLEANER_FILE_EMPTY ((struct cleaner_file){.left = -1, .swap_base = -1, .purged = -1})

/** Writes the whole text of the file, and returns its length. */
size_t cleaner_file_format(const struct cleaner_file *file, char text[CLEANER_FILE_BYTES]);

/**
 * Parses and modifies the text of a file, which an error calls `path`. Returns 0, INVALID_FORMAT or
 * DATA_VERSION. After an error, `file` says that nothing is clean, and that gaps can be anywhere.
 */
int cleaner_file_parse(char *text, const char *path, struct cleaner_file *file);

#endif
