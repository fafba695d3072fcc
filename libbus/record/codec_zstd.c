/* SPDX-License-Identifier: Apache-2.0
 * The zstd codec.
 */
#include "base/err.h"
#include "base/math.h"
#include "record/codec_impl.h"

#include <endian.h>
#include <string.h>
#include <zstd.h>
#include <zstd_errors.h>

enum { OUTPUT_GROWTH = 4 };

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

/*
 * Decompresses into at least `size` bytes, and starts again with more while they do not suffice.
 * The streaming decoder would also allocate the window that a frame demands, up to 128 MiB.
 */
static int
decompress_frames(const void *bytes, size_t n, size_t size, size_t limit_bytes, struct buf *out)
{
    for (;; size *= OUTPUT_GROWTH) {
        if (buf_reserve(out, size < limit_bytes ? size : limit_bytes + 1) < 0)
            return err_no_memory();
        size = out->capacity - out->length;
        size = size < limit_bytes ? size : limit_bytes;

        size_t done = ZSTD_decompressDCtx(decompressor, out->data + out->length, size, bytes, n);
        if (!ZSTD_isError(done)) {
            out->length += done;
            return 0;
        }

        if (ZSTD_getErrorCode(done) != ZSTD_error_dstSize_tooSmall)
            return zstd_failed(done);
        if (size == limit_bytes)
            return codec_too_large(limit_bytes);
    }
}

/*
 * Some builds of libzstd also decode the formats from before zstd 1.0. A batch in one of those
 * would stop every reader with another build, so only the frames of RFC 8878 are accepted.
 */
[[nodiscard]] static int
check_frames(const uint8_t *bytes, size_t n)
{
    while (n > 0) {
        uint32_t magic = 0;
        memcpy(&magic, bytes, min_size(n, sizeof magic));
        magic = le32toh(magic);
        if (magic != ZSTD_MAGICNUMBER &&
            (magic & ZSTD_MAGIC_SKIPPABLE_MASK) != ZSTD_MAGIC_SKIPPABLE_START)
            return codec_corrupt("zstd", "not a frame of zstd 1.0 or later");

        size_t size = ZSTD_findFrameCompressedSize(bytes, n);
        if (ZSTD_isError(size))
            return zstd_failed(size);
        bytes += size;
        n -= size;
    }
    return 0;
}

static int
zstd_decompress(const void *bytes, size_t n, size_t limit_bytes, struct buf *out)
{
    if (n == 0)
        return codec_corrupt("zstd", "the input is empty");
    int rc = check_frames(bytes, n);
    if (rc < 0)
        return rc;

    codec_thread_register_cleanup();
    if (!decompressor)
        decompressor = ZSTD_createDCtx();
    if (!decompressor)
        return err_no_memory();

    unsigned long long size = ZSTD_getFrameContentSize(bytes, n);
    if (size == ZSTD_CONTENTSIZE_ERROR)
        return codec_corrupt("zstd", "not a frame");
    if (size == ZSTD_CONTENTSIZE_UNKNOWN) /* from a streaming encoder, like Kafka's Java client */
        size = 2 * OUTPUT_GROWTH * n;
    else if (size > limit_bytes)
        return codec_too_large(limit_bytes);
    return decompress_frames(bytes, n, (size_t)size + 1, limit_bytes, out);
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
