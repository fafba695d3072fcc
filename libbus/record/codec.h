/* SPDX-License-Identifier: Apache-2.0
 * Compression of a batch's records, in the formats that Kafka clients use: gzip, snappy (written
 * with xerial framing, read with or without it), LZ4 frame, and zstd. zstd is always available, and
 * the others if configure found their libraries.
 *
 * Compression contexts are cached per thread and freed on thread exit or by codec_thread_fini().
 */
#ifndef RECORD_CODEC_H
#define RECORD_CODEC_H

#include "base/buf.h"

#include <stdbool.h>
#include <stddef.h>

/** The values are those used in the batch attributes. */
enum codec {
    CODEC_NONE = 0,
    CODEC_GZIP = 1,
    CODEC_SNAPPY = 2,
    CODEC_LZ4 = 3,
    CODEC_ZSTD = 4,
};

enum { CODEC_COUNT = 5 };

/** Returns true if `codec` is valid and this build supports it. Thread: any. */
bool codec_available(int codec);

/** Returns the static string "none", "gzip", "snappy", "lz4", "zstd" or "unknown". Thread: any. */
const char *codec_name(int codec);

/**
 * Validates a compression level. 0 selects the default and is the only level of CODEC_NONE and
 * snappy. Returns 0, or -BUS_ERR_INVALID_CONFIG with the valid range in the message. Thread: any.
 */
int codec_level_check(int codec, int level);

/**
 * Compresses `n` bytes and appends the result to `out`. `level` 0 is the codec's default, and
 * levels out of range are clamped. CODEC_NONE copies. Returns 0, -BUS_ERR_UNSUPPORTED_CODEC or
 * -BUS_ERR_NO_MEMORY. On failure, the length of `out` is unchanged. Thread: one at a time per
 * `out`. Blocks: no.
 */
int codec_compress(int codec, int level, const void *bytes, size_t n, struct buf *out);

/**
 * Decompresses `n` bytes and appends at most `limit_bytes` to `out`. The input must not change
 * during the call. Returns 0, -BUS_ERR_MESSAGE_TOO_LARGE if the limit is exceeded,
 * -BUS_ERR_CORRUPT_MESSAGE, -BUS_ERR_UNSUPPORTED_CODEC or -BUS_ERR_NO_MEMORY. On failure, the
 * length of `out` is unchanged. Thread: one at a time per `out`. Blocks: no.
 */
int codec_decompress(int codec, const void *bytes, size_t n, size_t limit_bytes, struct buf *out);

/** Frees this thread's cached contexts. They are allocated again on the next use. */
void codec_thread_fini(void);

#endif
