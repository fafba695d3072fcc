/* SPDX-License-Identifier: Apache-2.0
 * Writes an indexed MCAP file with zstd chunks. Its memory does not grow with the file.
 *
 * Functions return 0 or a negated error, and block for the disk. After an error of the disk or of
 * an allocation, nothing more is written, and the file is readable up to its last whole chunk.
 */
#ifndef BUSCTL_MCAP_WRITER_H
#define BUSCTL_MCAP_WRITER_H

#include "busctl/mcap/format.h"

#include <stdio.h>

struct mcap_writer;

/**
 * Creates a file with mode 0600, and fails if it exists. `path` is borrowed. Free `*writer` in any
 * case.
 */
int mcap_writer_open(const char *path, struct slice profile, struct mcap_writer **writer);

/** Writes a channel and its schema. Returns its id, which is positive, or LIMIT_REACHED. */
int mcap_writer_add_channel(struct mcap_writer *writer, const struct mcap_channel *channel);

/** Adds a message to the current chunk. */
int mcap_writer_add_message(
    struct mcap_writer *writer, int channel, uint64_t time_ns, struct slice data);

/** Returns the uncompressed size of the current chunk. */
size_t mcap_writer_chunk_bytes(const struct mcap_writer *writer);

/** Passes `extras` and the current chunk to the kernel, and begins a new chunk. */
int mcap_writer_end_chunk(struct mcap_writer *writer, struct slice extras);

/** Writes the summary after the last chunk has ended, and flushes the file to stable storage. */
int mcap_writer_finish(struct mcap_writer *writer);

/** Returns the size of the file so far. */
int64_t mcap_writer_file_bytes(const struct mcap_writer *writer);

/** Returns about how many bytes mcap_writer_finish() would add to the file now. */
int64_t mcap_writer_summary_bytes(const struct mcap_writer *writer);

/** Closes the file and frees the writer, which may be NULL. */
void mcap_writer_free(struct mcap_writer *writer);

/** Opens a temporary file without a name, next to `path`. The caller closes `*stream`. */
int mcap_open_unlinked(const char *path, FILE **stream);

#endif
