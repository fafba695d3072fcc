/* SPDX-License-Identifier: Apache-2.0
 * Reads and validates single records of an untrusted MCAP file. Functions return 0 or a negated
 * error, whose message names the position, and block for the disk.
 */
#ifndef BUSCTL_MCAP_INPUT_H
#define BUSCTL_MCAP_INPUT_H

#include "busctl/mcap/format.h"

#include <stdio.h>

/** A file, and its current record. The owner frees `body`. */
struct mcap_input {
    FILE *file; /* borrowed; seekable */
    uint64_t size;
    int opcode;
    uint64_t start, end; /* of the record */
    struct buf body;
};

/** The first fields of a chunk. */
struct mcap_chunk_header {
    uint64_t start_ns, end_ns;
    uint64_t size; /* uncompressed */
    uint32_t crc;  /* 0: none */
};

/** What an attachment with extras says about the next chunk. */
struct mcap_link {
    uint32_t crc;
    uint32_t messages;
};

/** Checks the magic string, and makes the header the current record. `input` must be zeroed. */
int mcap_input_open(struct mcap_input *input, FILE *file);

/** Makes the record at `offset` current, if all of it is in the file. */
int mcap_input_seek(struct mcap_input *input, uint64_t offset);

/** Reads the body of the current record, which is valid until the next read. */
int mcap_input_read(struct mcap_input *input, struct mcap_cursor *body);

/** Reads the header of the current chunk and, unless `records` is NULL, its verified contents. */
int mcap_input_read_chunk(
    struct mcap_input *input, struct mcap_chunk_header *header, struct buf *records);

/**
 * Returns 0 if the current attachment has no extras. Otherwise, returns 1 and reads its link and,
 * unless `extras` is NULL, its verified contents.
 */
int mcap_input_read_extras(struct mcap_input *input, struct mcap_link *link, struct buf *extras);

/** Verifies the CRC of the data section, if it has one. The current record must be its end. */
int mcap_input_check_data(struct mcap_input *input);

/** Verifies the last magic string and the summary's CRC. The current record must be the footer. */
int mcap_input_check_footer(struct mcap_input *input);

/** Fails with CORRUPT_MESSAGE for the current record. `why` may be err_text(). */
int mcap_input_corrupt(const struct mcap_input *input, const char *why);

#endif
