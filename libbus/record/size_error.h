/* SPDX-License-Identifier: Apache-2.0
 * The error for a batch that is too large for its topic, worded alike wherever that is detected.
 */
#ifndef RECORD_SIZE_ERROR_H
#define RECORD_SIZE_ERROR_H

#include <bus/errors.h>
#include <stddef.h>

/**
 * Sets and returns the error for a batch of `bytes` that exceeds `limit`. `code` is
 * MESSAGE_TOO_LARGE if the limit is max.message.bytes, and RECORD_LIST_TOO_LARGE if it is
 * segment.bytes. The text names a value that admits the batch. Thread: any.
 */
int batch_size_error(enum bus_err code, size_t bytes, size_t limit);

#endif
