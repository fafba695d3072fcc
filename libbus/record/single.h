/* SPDX-License-Identifier: Apache-2.0
 * A batch of one record that is built in place around its value, for loans.
 *
 * The value is aligned in memory, and its size may shrink after it has been written. Both are
 * possible because a varint may be encoded in more bytes than it needs: the varints before the
 * value are stretched to fill the space. Only the record's length is always minimal, because sarama
 * checks that.
 */
#ifndef RECORD_SINGLE_H
#define RECORD_SINGLE_H

#include "record/builder.h"

enum { BATCH_SINGLE_ALIGNMENT = 16 };

/** A batch between batch_single_begin() and batch_single_end(). All fields are private. */
struct batch_single {
    uint8_t *batch; /* borrowed */
    uint8_t *value; /* preceded by the key, and followed by the headers after `capacity` bytes */
    size_t capacity;
    size_t headers_bytes;
    int32_t header_count;
    int32_t key_bytes;
    int64_t ts;
};

/**
 * Returns the space that a batch with this record needs at any address. record->value_bytes is the
 * capacity for the value, and must not be negative.
 */
size_t batch_single_bytes_max(const struct builder_record *record);

/**
 * Copies the record's key and headers to `space`, which holds batch_single_bytes_max() bytes (at
 * most INT32_MAX). Returns the aligned address at which the caller writes the value.
 */
uint8_t *batch_single_begin(
    struct batch_single *single, uint8_t *space, const struct builder_record *record);

/**
 * Completes the batch with a value of `value_bytes`, at most the capacity, and returns its size.
 * It has base offset 0, leader epoch -1, no producer id and no CRC; see batch_seal(). The value
 * stays in place, unless a capacity of about 128 MiB or more has shrunk to almost nothing.
 */
size_t batch_single_end(struct batch_single *single, size_t value_bytes);

#endif
