/* SPDX-License-Identifier: Apache-2.0
 * The interface between codec.c and the individual codecs. Private to libbus/record.
 */
#ifndef RECORD_CODEC_IMPL_H
#define RECORD_CODEC_IMPL_H

#include "base/buf.h"

#include <stddef.h>
#include <stdint.h>

struct codec_impl {
    int level_min;
    int level_max;

    /** Like codec_compress(), but may leave partial output in `out` on failure. */
    int (*compress)(int level, const void *bytes, size_t n, struct buf *out);

    /** Like codec_decompress(), but may leave partial output in `out` on failure. */
    int (*decompress)(const void *bytes, size_t n, size_t limit_bytes, struct buf *out);

    /** Frees this thread's contexts. NULL if the codec caches none. */
    void (*thread_fini)(void);
};

extern const struct codec_impl codec_gzip;
extern const struct codec_impl codec_lz4;
extern const struct codec_impl codec_snappy;
extern const struct codec_impl codec_zstd;

/** The destination for decompressed data whose size is not known in advance. */
struct codec_sink {
    struct buf *out;    /* borrowed */
    size_t start;       /* initial length of `out` */
    size_t limit_bytes; /* maximum number of bytes to append */
};

/**
 * Reserves output space and sets *available to the amount that the decoder may use. This is at
 * least one byte, so that the decoder can reveal that it exceeds the limit. Returns 0,
 * -BUS_ERR_MESSAGE_TOO_LARGE if the limit is already exceeded, or -BUS_ERR_NO_MEMORY.
 */
int codec_sink_reserve(struct codec_sink *sink, size_t *available);

/** Returns -BUS_ERR_MESSAGE_TOO_LARGE if the output exceeds the limit, else 0. */
int codec_sink_check(const struct codec_sink *sink);

/** Sets the error message and returns -BUS_ERR_MESSAGE_TOO_LARGE. */
int codec_too_large(size_t limit_bytes);

/** Sets the error message to "codec: reason" and returns -BUS_ERR_CORRUPT_MESSAGE. */
int codec_corrupt(const char *codec, const char *reason);

/** Arranges for codec_thread_fini() to run on thread exit. Call it before caching a context. */
void codec_thread_register_cleanup(void);

#endif
