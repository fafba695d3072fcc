/* SPDX-License-Identifier: Apache-2.0
 * The zstd codec.
 */
#include "base/err.h"
#include "record/codec_impl.h"

#include <stdbool.h>
#include <zstd.h>
#include <zstd_errors.h>

enum { CONTEXT_BYTES_MAX = 16 << 20 }; /* largest context to cache between batches */

/* Creating a context costs far more than processing a small batch. */
static _Thread_local ZSTD_CCtx *compressor;
static _Thread_local ZSTD_DCtx *decompressor;

static int
zstd_compress(int level, const void *bytes, size_t n, struct buf *out)
{
    codec_thread_register_cleanup();
    if (!compressor)
        compressor = ZSTD_createCCtx();
    size_t bound = ZSTD_compressBound(n);
    if (!compressor || buf_reserve(out, bound) < 0)
        return err_no_memory();
    size_t done = ZSTD_compressCCtx(compressor, out->data + out->length, bound, bytes, n, level);
    /* With `bound` bytes of output space and valid parameters, only an allocation can fail. */
    if (ZSTD_isError(done))
        return err_no_memory();
    out->length += done;
    return 0;
}

static int
zstd_failed(size_t code)
{
    if (ZSTD_getErrorCode(code) == ZSTD_error_memory_allocation)
        return err_no_memory();
    return codec_corrupt("zstd", ZSTD_getErrorName(code));
}

/* Decompresses a single frame of known size, the common case, without a window buffer. */
static int
decompress_known(const void *bytes, size_t n, size_t size, struct buf *out)
{
    if (buf_reserve(out, size + 1) < 0)
        return err_no_memory();
    size_t done = ZSTD_decompressDCtx(decompressor, out->data + out->length, size, bytes, n);
    if (ZSTD_isError(done))
        return zstd_failed(done);
    out->length += done;
    return 0;
}

/*
 * Decompresses frames of unknown size, as written by streaming encoders like Kafka's Java client.
 */
static int
decompress_stream(const void *bytes, size_t n, size_t limit_bytes, struct buf *out)
{
    struct codec_sink sink = {out, out->length, limit_bytes};
    ZSTD_inBuffer in = {bytes, n, 0};
    size_t pending;
    bool filled;
    ZSTD_DCtx_reset(decompressor, ZSTD_reset_session_only);
    do {
        size_t available;
        int rc = codec_sink_reserve(&sink, &available);
        if (rc < 0)
            return rc;
        ZSTD_outBuffer to = {out->data + out->length, available, 0};
        pending = ZSTD_decompressStream(decompressor, &to, &in);
        if (ZSTD_isError(pending))
            return zstd_failed(pending);
        out->length += to.pos;
        filled = to.pos == available;
    } while (in.pos < n || (pending > 0 && filled));
    if (pending > 0)
        return codec_corrupt("zstd", "the frame is truncated");
    return codec_sink_check(&sink);
}

/* A frame can demand a window of up to 128 MiB. Do not cache a context that large. */
static void
drop_large_window(void)
{
    if (ZSTD_sizeof_DCtx(decompressor) <= CONTEXT_BYTES_MAX)
        return;
    ZSTD_freeDCtx(decompressor);
    decompressor = NULL;
}

static int
decompress_by_stream(const void *bytes, size_t n, size_t limit_bytes, struct buf *out)
{
    int rc = decompress_stream(bytes, n, limit_bytes, out);
    drop_large_window();
    return rc;
}

static int
zstd_decompress(const void *bytes, size_t n, size_t limit_bytes, struct buf *out)
{
    if (n == 0)
        return codec_corrupt("zstd", "the input is empty");
    codec_thread_register_cleanup();
    if (!decompressor)
        decompressor = ZSTD_createDCtx();
    if (!decompressor)
        return err_no_memory();
    unsigned long long size = ZSTD_getFrameContentSize(bytes, n);
    if (size == ZSTD_CONTENTSIZE_ERROR)
        return codec_corrupt("zstd", "not a frame");
    if (size == ZSTD_CONTENTSIZE_UNKNOWN || ZSTD_findFrameCompressedSize(bytes, n) != n)
        return decompress_by_stream(bytes, n, limit_bytes, out);
    if (size > limit_bytes)
        return codec_too_large(limit_bytes);
    return decompress_known(bytes, n, (size_t)size, out);
}

static void
zstd_thread_fini(void)
{
    ZSTD_freeCCtx(compressor);
    ZSTD_freeDCtx(decompressor);
    compressor = NULL;
    decompressor = NULL;
}

const struct codec_impl codec_zstd = {
    .level_min = -50, /* libzstd has lower levels, but they barely compress */
    .level_max = 22,
    .compress = zstd_compress,
    .decompress = zstd_decompress,
    .thread_fini = zstd_thread_fini,
};
