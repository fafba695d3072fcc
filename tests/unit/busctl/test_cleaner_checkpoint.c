/* SPDX-License-Identifier: Apache-2.0
 * Tests the text and the path of the cleaner-checkpoint file.
 */
#include "busctl/log/cleaner_checkpoint.h"

#include "base/err.h"
#include "record/text_crc.h"
#include "unit/unit.h"

#include <stdio.h>
#include <string.h>

/* Parses these lines with their checksum. What is accepted must be written back unchanged. */
static int
parse(const char *lines, struct cleaner_file *file)
{
    char text[CLEANER_FILE_BYTES], written[CLEANER_FILE_BYTES];
    snprintf(text, sizeof text, "%s", lines);
    text_crc_append(text, sizeof text);

    int rc = cleaner_file_parse(text, "the file", file);
    cleaner_file_format(file, written);
    CU_ASSERT(text_crc_strip(written) && (rc < 0 || strcmp(written, lines) == 0));
    return rc;
}

static void
test_reads(void)
{
    struct cleaner_file file;
    CU_ASSERT_EQUAL(parse("0\nclean 17\nrewritten 12\n", &file), 0);
    CU_ASSERT_EQUAL(file.rewritten, 12);
    CU_ASSERT_EQUAL(file.swap_base, -1);

    CU_ASSERT_EQUAL(parse("0\nclean 17\nrewritten 12\nleft 5\n", &file), 0);
    CU_ASSERT_EQUAL(file.rewritten, 12);

    CU_ASSERT_EQUAL(
        parse("0\nclean 17\nrewritten 9223372036854775807\nleft 0\nswap 3 17 4096\n", &file), 0);
    CU_ASSERT_EQUAL(file.rewritten, INT64_MAX);
    CU_ASSERT_EQUAL(file.swap_base, 3);
    CU_ASSERT_EQUAL(file.swap_end, 17);
    CU_ASSERT_EQUAL(file.swap_bytes, 4096);

    CU_ASSERT_EQUAL(parse("0\nclean 17\nrewritten 12\npurged 9\n", &file), 0);
    CU_ASSERT(file.clean == 17 && file.left == -1 && file.purged == 9);
    CU_ASSERT_EQUAL(parse("1\nclean 17\nrewritten 12\n", &file), -BUS_ERR_DATA_VERSION);
}

/* A corrupt file allows offset gaps everywhere. */
static void
test_rejects(void)
{
    static const char *const bad[] = {
        "",
        "\n",
        "0",
        "0\nclean 17\n",
        "0\nclean 17\nrewritten\n",
        "0\nclean 17\nrewritten -1\n",
        "0\nclean -1\nrewritten 12\n",
        "00x\nclean 17\nrewritten 12\n",
        "0\nrewritten 12\nclean 17\n",
        "0\nclean 17\nrewritten 99999999999999999999\n",
        "0\nclean 17\nrewritten 12\nswap\n",
        "0\nclean 17\nrewritten 12\nswap 3 17\n",
        "0\nclean 17\nrewritten 12\nswap 3 3 10\n",
        "0\nclean 17\nrewritten 12\nswap 3 17 -1\n",
        "0\nclean 17\nrewritten 12\nswap 3 17 4096 1\n",
        "0\nclean 17\nrewritten 12\nmore\n",
    };

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        struct cleaner_file file;
        CU_ASSERT_EQUAL(parse(bad[i], &file), -BUS_ERR_INVALID_FORMAT);
        CU_ASSERT_EQUAL(file.rewritten, INT64_MAX);
        CU_ASSERT_EQUAL(file.swap_base, -1);
    }
}

static void
test_path(void)
{
    char path[PATH_MAX], longer[PATH_MAX + 10];
    CU_ASSERT(cleaner_checkpoint_path("/a/t-0/00000000000000000000.log", path));
    CU_ASSERT_STRING_EQUAL(path, "/a/t-0/cleaner-checkpoint");

    CU_ASSERT(cleaner_checkpoint_path("x.log", path));
    CU_ASSERT_STRING_EQUAL(path, "cleaner-checkpoint");

    memset(longer, 'a', sizeof longer);
    memcpy(longer + PATH_MAX, "/x", 3);
    CU_ASSERT_FALSE(cleaner_checkpoint_path(longer, path));
}

static const struct unit_case cases[] = {
    {"parses a valid checkpoint", test_reads},
    {"rejects a corrupt checkpoint", test_rejects},
    {"is located in the segment's directory", test_path},
    {NULL, NULL},
};

void
register_cleaner_checkpoint(void)
{
    unit_register("cleaner_checkpoint", cases);
}
