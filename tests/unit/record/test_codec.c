/* SPDX-License-Identifier: Apache-2.0
 * Tests of the compression codecs.
 */
#ifdef HAVE_CONFIG_H
#include "config.h"
#endif

#include "base/bytes.h"
#include "base/err.h"
#include "lib/codec_lookup.h"
#include "record/codec.h"
#include "unit/unit.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { BYTES_MAX = 300000 };

/* Compressible but not trivial: words of a pseudo-random text. */
static void
fill(uint8_t *bytes, size_t n)
{
    static const char *const words[] = {"offset ", "segment ", "leader ", "\n", "x", "acks=all "};
    uint32_t state = 99;
    for (size_t at = 0; at < n;) {
        state = state * 1103515245 + 12345;
        const char *word = words[(state >> 16) % 6];
        for (; *word && at < n; word++)
            bytes[at++] = (uint8_t)*word;
    }
}

static void
fill_noise(uint8_t *bytes, size_t n)
{
    uint32_t state = 7;
    for (size_t i = 0; i < n; i++) {
        state = state * 1103515245 + 12345;
        bytes[i] = (uint8_t)(state >> 16);
    }
}

/* Returns true if `bytes` round-trip and the buffers' existing contents are preserved. */
static bool
round_trips(int codec, int level, const uint8_t *bytes, size_t n)
{
    struct buf compressed;
    struct buf out;
    buf_init(&compressed);
    buf_init(&out);
    buf_put(&compressed, "head", 4);
    buf_put(&out, "top", 3);

    bool same = codec_compress(codec, level, bytes, n, &compressed) == 0 &&
                memcmp(compressed.data, "head", 4) == 0 &&
                codec_decompress(codec, compressed.data + 4, compressed.length - 4, n, &out) == 0 &&
                out.length == n + 3 && memcmp(out.data, "top", 3) == 0 &&
                (n == 0 || memcmp(out.data + 3, bytes, n) == 0);

    buf_fini(&compressed);
    buf_fini(&out);
    return same;
}

static void
test_round_trip(void)
{
    static const size_t sizes[] = {
        1, 2, 100, 16383, 16384, 16385, 32768, 32769, 65536, 65537, BYTES_MAX};
    uint8_t *text = malloc(BYTES_MAX);
    uint8_t *noise = malloc(BYTES_MAX);
    CU_ASSERT_FATAL(text && noise);
    fill(text, BYTES_MAX);
    fill_noise(noise, BYTES_MAX);

    for (int codec = 0; codec < CODEC_COUNT; codec++)
        for (size_t i = 0; unit_require_codec(codec) && i < sizeof sizes / sizeof sizes[0]; i++) {
            CU_ASSERT(round_trips(codec, 0, text, sizes[i]));
            CU_ASSERT(round_trips(codec, 0, noise, sizes[i]));
        }

    free(text);
    free(noise);
}

static void
test_levels(void)
{
    uint8_t text[5000];
    fill(text, sizeof text);
    static const int levels[] = {INT32_MIN, -1, 0, 1, 3, 9, 12, 17, 22, INT32_MAX};
    for (int codec = 0; codec < CODEC_COUNT; codec++)
        for (size_t i = 0; unit_require_codec(codec) && i < sizeof levels / sizeof levels[0]; i++)
            CU_ASSERT(round_trips(codec, levels[i], text, sizeof text));
}

static void
test_level_check(void)
{
    static const struct {
        int codec, below, min, max;
    } ranges[] = {{CODEC_GZIP, -1, 1, 9}, {CODEC_LZ4, -1, 1, 17}, {CODEC_ZSTD, -51, -50, 22}};
    for (size_t i = 0; i < sizeof ranges / sizeof ranges[0]; i++) {
        int codec = ranges[i].codec;
        if (!unit_require_codec(codec))
            continue;

        CU_ASSERT_EQUAL(codec_level_check(codec, 0), 0);
        CU_ASSERT_EQUAL(codec_level_check(codec, ranges[i].min), 0);
        CU_ASSERT_EQUAL(codec_level_check(codec, ranges[i].max), 0);
        CU_ASSERT_EQUAL(codec_level_check(codec, ranges[i].below), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_EQUAL(codec_level_check(codec, ranges[i].max + 1), -BUS_ERR_INVALID_CONFIG);
    }
    CU_ASSERT_STRING_EQUAL(err_text(), "level 23 is out of range for zstd: expected -50 to 22");

    CU_ASSERT_EQUAL(codec_level_check(CODEC_NONE, 0), 0);
    CU_ASSERT_EQUAL(codec_level_check(CODEC_NONE, 1), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(codec_level_check(CODEC_COUNT, 0), -BUS_ERR_UNSUPPORTED_CODEC);
}

static void
test_limit(void)
{
    uint8_t *zeroes = calloc(1, BYTES_MAX);
    CU_ASSERT_PTR_NOT_NULL_FATAL(zeroes);
    struct buf compressed;
    struct buf out;
    buf_init(&compressed);
    buf_init(&out);

    for (int codec = 0; codec < CODEC_COUNT; codec++) {
        if (!unit_require_codec(codec))
            continue;

        buf_clear(&compressed);
        buf_clear(&out);
        buf_put(&out, "top", 3);
        CU_ASSERT_EQUAL(codec_compress(codec, 0, zeroes, BYTES_MAX, &compressed), 0);
        const uint8_t *p = compressed.data;
        size_t n = compressed.length;

        CU_ASSERT_EQUAL(
            codec_decompress(codec, p, n, BYTES_MAX - 1, &out), -BUS_ERR_MESSAGE_TOO_LARGE);
        CU_ASSERT_EQUAL(out.length, 3);
        CU_ASSERT_EQUAL(codec_decompress(codec, p, n, 0, &out), -BUS_ERR_MESSAGE_TOO_LARGE);
        CU_ASSERT_EQUAL(out.length, 3);

        CU_ASSERT_EQUAL(codec_decompress(codec, p, n, BYTES_MAX, &out), 0);
        CU_ASSERT_EQUAL(out.length, BYTES_MAX + 3);
        buf_clear(&out);
        CU_ASSERT_EQUAL(codec_decompress(codec, p, n, SIZE_MAX, &out), 0);
        CU_ASSERT_EQUAL(out.length, BYTES_MAX);
    }

    buf_fini(&compressed);
    buf_fini(&out);
    free(zeroes);
}

/* A truncated stream must never decompress successfully or be read past its end. */
static void
test_truncated(void)
{
    uint8_t text[3000];
    fill(text, sizeof text);
    struct buf compressed;
    struct buf out;
    buf_init(&compressed);
    buf_init(&out);

    for (int codec = CODEC_GZIP; codec < CODEC_COUNT; codec++) {
        if (!unit_require_codec(codec))
            continue;
        buf_clear(&compressed);
        CU_ASSERT_EQUAL_FATAL(codec_compress(codec, 0, text, sizeof text, &compressed), 0);

        unsigned whole = 0;
        for (size_t n = 0; n < compressed.length; n++) {
            uint8_t *truncated = malloc(n + 1);
            CU_ASSERT_PTR_NOT_NULL_FATAL(truncated);
            memcpy(truncated, compressed.data, n);
            buf_clear(&out);
            int rc = codec_decompress(codec, truncated, n, sizeof text, &out);
            /* A snappy frame may end after any block, so the bare frame header is valid and empty.
             */
            whole += rc == 0 && out.length > 0;
            whole += rc != 0 && rc != -BUS_ERR_CORRUPT_MESSAGE && rc != -BUS_ERR_MESSAGE_TOO_LARGE;
            free(truncated);
        }
        CU_ASSERT_EQUAL(whole, 0);
    }

    buf_fini(&compressed);
    buf_fini(&out);
}

/* One to three bytes after the last snappy block are rejected without reading past them. */
static void
test_snappy_trailing_bytes(void)
{
    if (!unit_require_codec(CODEC_SNAPPY))
        return;

    struct buf compressed;
    struct buf out;
    buf_init(&compressed);
    buf_init(&out);
    CU_ASSERT_EQUAL_FATAL(codec_compress(CODEC_SNAPPY, 0, "some text", 9, &compressed), 0);

    /* The input ends at an inaccessible page, so that any read past it crashes. */
    size_t page = (size_t)sysconf(_SC_PAGESIZE);
    uint8_t *pages =
        mmap(NULL, 2 * page, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CU_ASSERT_FATAL(pages != MAP_FAILED);
    CU_ASSERT_EQUAL_FATAL(mprotect(pages + page, page, PROT_NONE), 0);

    for (size_t trailing = 0; trailing < 4; trailing++) {
        uint8_t *at = pages + page - compressed.length - trailing;
        memcpy(at, compressed.data, compressed.length);
        memset(at + compressed.length, 0, trailing);
        buf_clear(&out);
        int rc = codec_decompress(CODEC_SNAPPY, at, compressed.length + trailing, 100, &out);
        CU_ASSERT_EQUAL(rc, trailing == 0 ? 0 : -BUS_ERR_CORRUPT_MESSAGE);
    }

    munmap(pages, 2 * page);
    buf_fini(&compressed);
    buf_fini(&out);
}

static void
test_corrupt(void)
{
    uint8_t text[2000];
    fill(text, sizeof text);
    struct buf compressed;
    struct buf out;
    buf_init(&compressed);
    buf_init(&out);

    for (int codec = CODEC_GZIP; codec < CODEC_COUNT; codec++) {
        if (!unit_require_codec(codec))
            continue;
        buf_clear(&compressed);
        CU_ASSERT_EQUAL_FATAL(codec_compress(codec, 0, text, sizeof text, &compressed), 0);

        unsigned unexpected = 0;
        for (size_t i = 0; i < compressed.length; i++) {
            compressed.data[i] ^= 0x55;
            buf_clear(&out);
            int rc = codec_decompress(codec, compressed.data, compressed.length, 100000, &out);
            unexpected += rc != 0 && rc != -BUS_ERR_CORRUPT_MESSAGE;
            unexpected += out.length > 100000;
            compressed.data[i] ^= 0x55;
        }
        CU_ASSERT_EQUAL(unexpected, 0);

        CU_ASSERT_EQUAL(
            codec_decompress(codec, compressed.data, compressed.length, 100000, &out), 0);
        CU_ASSERT_EQUAL(
            codec_decompress(codec, "\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", 17, 100, &out),
            -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_EQUAL(codec_decompress(codec, NULL, 0, 100, &out), -BUS_ERR_CORRUPT_MESSAGE);
    }

    buf_fini(&compressed);
    buf_fini(&out);
}

static void
test_names(void)
{
    static const char *const names[CODEC_COUNT] = {"none", "gzip", "snappy", "lz4", "zstd"};
    for (int codec = 0; codec < CODEC_COUNT; codec++) {
        CU_ASSERT_STRING_EQUAL(codec_name(codec), names[codec]);
        int expected = codec_available(codec) ? codec : -BUS_ERR_UNSUPPORTED_CODEC;
        CU_ASSERT_EQUAL(codec_from_name(names[codec]), expected);
    }

    CU_ASSERT_STRING_EQUAL(codec_name(-1), "unknown");
    CU_ASSERT_STRING_EQUAL(codec_name(CODEC_COUNT), "unknown");
    CU_ASSERT_EQUAL(codec_from_name("ZSTD"), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(codec_from_name(""), -BUS_ERR_INVALID_CONFIG);

    CU_ASSERT(codec_available(CODEC_NONE));
    CU_ASSERT(codec_available(CODEC_ZSTD));
    CU_ASSERT_FALSE(codec_available(-1));
    CU_ASSERT_FALSE(codec_available(CODEC_COUNT));
}

static void
test_unknown_codec(void)
{
    struct buf out;
    buf_init(&out);
    static const int unknown[] = {-1, CODEC_COUNT, 7, INT32_MAX};
    for (size_t i = 0; i < sizeof unknown / sizeof unknown[0]; i++) {
        CU_ASSERT_EQUAL(codec_compress(unknown[i], 0, "abc", 3, &out), -BUS_ERR_UNSUPPORTED_CODEC);
        CU_ASSERT_EQUAL(
            codec_decompress(unknown[i], "abc", 3, 100, &out), -BUS_ERR_UNSUPPORTED_CODEC);
    }
    CU_ASSERT_EQUAL(out.length, 0);
    buf_fini(&out);
}

static void
expect_text(int codec, const void *bytes, size_t n, const char *text)
{
    struct buf out;
    buf_init(&out);
    CU_ASSERT_EQUAL(codec_decompress(codec, bytes, n, 1000, &out), 0);
    CU_ASSERT_EQUAL(out.length, strlen(text));
    CU_ASSERT(out.length == strlen(text) && memcmp(out.data, text, out.length) == 0);
    buf_fini(&out);
}

/* Hand-encoded blocks of plain literals, so that no compressor is involved. */
static void
test_snappy_formats(void)
{
    if (!unit_require_codec(CODEC_SNAPPY))
        return;

    static const char raw[] = "\x05\x10hello";
    expect_text(CODEC_SNAPPY, raw, sizeof raw - 1, "hello");

    static const char framed[] =
        "\x82SNAPPY\0\0\0\0\1\0\0\0\1\0\0\0\7\x05\x10hello\0\0\0\7\x05\x10world";
    expect_text(CODEC_SNAPPY, framed, sizeof framed - 1, "helloworld");

    struct buf compressed;
    buf_init(&compressed);
    CU_ASSERT_EQUAL(codec_compress(CODEC_SNAPPY, 0, "hello", 5, &compressed), 0);
    CU_ASSERT_EQUAL(compressed.length, 27);
    CU_ASSERT(compressed.length == 27 && memcmp(compressed.data, framed, 27) == 0);
    buf_fini(&compressed);

    struct buf out;
    buf_init(&out);
    static const char too_long[] = "\x82SNAPPY\0\0\0\0\1\0\0\0\1\xff\xff\xff\xff\x05\x10hello";
    CU_ASSERT_EQUAL(codec_decompress(CODEC_SNAPPY, too_long, sizeof too_long - 1, 1000, &out),
        -BUS_ERR_CORRUPT_MESSAGE);
    /* The block claims to hold 4 GiB. */
    CU_ASSERT_EQUAL(codec_decompress(CODEC_SNAPPY, "\xff\xff\xff\xff\x0f\x00x", 7, 1000, &out),
        -BUS_ERR_MESSAGE_TOO_LARGE);
    buf_fini(&out);
}

/* Whether libzstd reads these depends on how it was built, so some readers could not. */
static void
test_zstd_legacy_frames(void)
{
#define CURRENT "\x28\xb5\x2f\xfd\x20\x05\x29\0\0hello"
#define SKIPPABLE "\x53\x2a\x4d\x18\x01\0\0\0x"
#define LEGACY "\x27\xb5\x2f\xfd\x20\x05\x40\0\x05hello\xc0\0\0" /* of zstd 0.7 */
    static const char first[] = LEGACY, last[] = CURRENT SKIPPABLE LEGACY;
    static const char valid[] = SKIPPABLE CURRENT SKIPPABLE CURRENT;
    expect_text(CODEC_ZSTD, valid, sizeof valid - 1, "hellohello");

    struct buf out;
    buf_init(&out);
    CU_ASSERT_EQUAL(codec_decompress(CODEC_ZSTD, first, sizeof first - 1, 1000, &out),
        -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(
        codec_decompress(CODEC_ZSTD, last, sizeof last - 1, 1000, &out), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(out.length, 0);
    buf_fini(&out);
}

static void
test_zstd_frames(void)
{
    /* A frame with one raw block: first with its size, then (window descriptor) without. */
    static const char sized[] = "\x28\xb5\x2f\xfd\x20\x05\x29\0\0hello";
    static const char unsized[] = "\x28\xb5\x2f\xfd\x00\x58\x29\0\0hello";
    static const char both[] =
        "\x28\xb5\x2f\xfd\x20\x05\x29\0\0hello\x28\xb5\x2f\xfd\x00\x58\x29\0\0world";
    expect_text(CODEC_ZSTD, sized, sizeof sized - 1, "hello");
    expect_text(CODEC_ZSTD, unsized, sizeof unsized - 1, "hello");
    expect_text(CODEC_ZSTD, both, sizeof both - 1, "helloworld");

    struct buf out;
    buf_init(&out);
    CU_ASSERT_EQUAL(codec_decompress(CODEC_ZSTD, unsized, sizeof unsized - 2, 1000, &out),
        -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(codec_decompress(CODEC_ZSTD, unsized, sizeof unsized - 1, 4, &out),
        -BUS_ERR_MESSAGE_TOO_LARGE);

    /* The frame header claims a size of 2^63, and no data follows. */
    CU_ASSERT_EQUAL(codec_decompress(CODEC_ZSTD, "\x28\xb5\x2f\xfd\xe0\0\0\0\0\0\0\0\x80\x01\0\0",
                        16, SIZE_MAX, &out),
        -BUS_ERR_MESSAGE_TOO_LARGE);
    CU_ASSERT_EQUAL(out.length, 0);
    buf_fini(&out);
}

static void
test_gzip_members(void)
{
    if (!unit_require_codec(CODEC_GZIP))
        return;

    struct buf compressed;
    buf_init(&compressed);
    CU_ASSERT_EQUAL(codec_compress(CODEC_GZIP, 0, "hello", 5, &compressed), 0);
    CU_ASSERT_EQUAL(codec_compress(CODEC_GZIP, 9, "world", 5, &compressed), 0);
    expect_text(CODEC_GZIP, compressed.data, compressed.length, "helloworld");
    buf_fini(&compressed);
}

static void
test_lz4_frame(void)
{
    if (!unit_require_codec(CODEC_LZ4))
        return;

    struct buf compressed;
    buf_init(&compressed);
    CU_ASSERT_EQUAL(codec_compress(CODEC_LZ4, 0, "hello", 5, &compressed), 0);

    CU_ASSERT_FATAL(compressed.length > 7);
    CU_ASSERT_EQUAL(memcmp(compressed.data, "\x04\x22\x4d\x18", 4), 0);
    /* Version 1 and independent blocks, as Kafka's Java client requires. */
    CU_ASSERT_EQUAL(compressed.data[4] & 0xe0, 0x60);
    buf_fini(&compressed);
}

/* Decodes `bytes` with a limit, which must fail. Returns true if the codec still works then. */
static bool
survives_failure(int codec, const uint8_t *bytes, size_t n, size_t limit_bytes)
{
    struct buf out;
    buf_init(&out);
    bool has_failed = codec_decompress(codec, bytes, n, limit_bytes, &out) < 0;
    buf_fini(&out);
    return has_failed && round_trips(codec, 0, (const uint8_t *)"hello", 5);
}

/* Each thread reuses its decoders, and in busd, one thread decodes the batches of all clients. */
static void
test_failure_leaves_no_state(void)
{
    uint8_t *text = malloc(BYTES_MAX);
    CU_ASSERT_PTR_NOT_NULL_FATAL(text);
    fill(text, BYTES_MAX);
    struct buf frame;
    buf_init(&frame);

    for (int codec = 0; codec < CODEC_COUNT; codec++) {
        if (codec == CODEC_NONE || !unit_require_codec(codec))
            continue;
        buf_clear(&frame);
        CU_ASSERT_EQUAL(codec_compress(codec, 0, text, BYTES_MAX, &frame), 0);
        CU_ASSERT(survives_failure(codec, frame.data, frame.length, BYTES_MAX / 2));
        CU_ASSERT(survives_failure(codec, frame.data, frame.length - 1, BYTES_MAX));
    }
    buf_fini(&frame);
    free(text);

    /* The header of an lz4 frame that states its size, as kafka-python's do and ours do not. */
    static const uint8_t sized[] = {
        0x04, 0x22, 0x4d, 0x18, 0x68, 0x40, 5, 0, 0, 0, 0, 0, 0, 0, 0x61};
    if (unit_require_codec(CODEC_LZ4))
        CU_ASSERT(survives_failure(CODEC_LZ4, sized, sizeof sized, BYTES_MAX));
}

static void *
use_all_codecs(void *failed)
{
    uint8_t text[1000];
    fill(text, sizeof text);
    for (int codec = 0; codec < CODEC_COUNT; codec++)
        if (codec_available(codec) && !round_trips(codec, 0, text, sizeof text))
            *(bool *)failed = true;
    return NULL;
}

static void
test_threads(void)
{
    pthread_t threads[3];
    bool failed[3] = {false};
    for (size_t i = 0; i < 3; i++)
        CU_ASSERT_EQUAL_FATAL(pthread_create(&threads[i], NULL, use_all_codecs, &failed[i]), 0);

    for (size_t i = 0; i < 3; i++) {
        pthread_join(threads[i], NULL);
        CU_ASSERT_FALSE(failed[i]);
    }
}

static void
test_thread_fini(void)
{
    bool failed = false;
    use_all_codecs(&failed);

    codec_thread_fini();
    codec_thread_fini();
    use_all_codecs(&failed);
    codec_thread_fini();
    CU_ASSERT_FALSE(failed);
}

static const struct unit_case cases[] = {
    {"text and noise round-trip through every codec", test_round_trip},
    {"levels are clamped", test_levels},
    {"the level check rejects levels out of range", test_level_check},
    {"output beyond the limit is rejected", test_limit},
    {"a stream truncated at any byte is rejected", test_truncated},
    {"snappy does not read past a partial block length", test_snappy_trailing_bytes},
    {"corrupt input is rejected or harmless", test_corrupt},
    {"names and numbers agree", test_names},
    {"unknown codecs are rejected", test_unknown_codec},
    {"snappy is read raw and framed, written framed", test_snappy_formats},
    {"zstd frames with and without a size are read", test_zstd_frames},
    {"zstd frames from before 1.0 are rejected", test_zstd_legacy_frames},
    {"gzip members are concatenated", test_gzip_members},
    {"lz4 frames have independent blocks", test_lz4_frame},
    {"a failed stream does not affect the next one", test_failure_leaves_no_state},
    {"threads compress concurrently", test_threads},
    {"a thread's contexts can be freed at any time", test_thread_fini},
    {NULL, NULL},
};

void
register_codec(void)
{
    unit_register("codec", cases);
}
