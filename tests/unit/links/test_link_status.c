/* SPDX-License-Identifier: Apache-2.0
 * Tests the text of a link's status, and with it the reader of stored text.
 */
#include "text/link_status.h"

#include "text/stored_text.h"
#include "unit/unit.h"

#include <bus/errors.h>
#include <string.h>

static void
test_round_trip(void)
{
    const struct link_status written = {true, 1, 2, 3, 4, 5, 6, 7, {"a\nstuck=b", "", "c"}};
    struct link_status s;
    char text[LINK_STATUS_BYTES];

    link_status_format(&written, text);
    CU_ASSERT_STRING_EQUAL(text, "version=0 connected=1 contact=1 lag=3 waiting=4 skipped=5 dead=6 "
                                 "looped=7 loss=2\ndown=a?stuck=b\nlost=c");

    CU_ASSERT_EQUAL(link_status_parse(text, &s), 0);
    CU_ASSERT(s.is_connected && s.contact_ms == 1 && s.loss_ms == 2 && s.lag == 3);
    CU_ASSERT(s.waiting == 4 && s.skipped == 5 && s.dead_letters == 6 && s.looped == 7);
    CU_ASSERT_STRING_EQUAL(s.problems[LINK_DOWN], "a?stuck=b");
    CU_ASSERT_STRING_EQUAL(s.problems[LINK_STUCK], "");
    CU_ASSERT_STRING_EQUAL(s.problems[LINK_SKIPPED], "c");
}

static void
test_versions(void)
{
    struct link_status s;

    CU_ASSERT_EQUAL(
        link_status_parse("version=0 lags=x flag=1 lag=3\nnew= dead=1\nstuck=a", &s), 0);
    CU_ASSERT(s.lag == 3 && s.dead_letters == 0);
    CU_ASSERT_STRING_EQUAL(s.problems[LINK_STUCK], "a");

    CU_ASSERT_EQUAL(link_status_parse("version=1 lag=3", &s), -BUS_ERR_DATA_VERSION);
    CU_ASSERT_EQUAL(s.lag, 0);
    CU_ASSERT_EQUAL(link_status_parse("lag=3", &s), -BUS_ERR_CORRUPT_MESSAGE);
}

static void
test_hostile_text(void)
{
    const char *const invalid[] = {
        "", " ", "n", "n=", "n=-", "n= 1", "n=1x", "n=1000000000000000000"};
    for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++)
        CU_ASSERT_EQUAL(stored_text_get(invalid[i], "n", 7), 7);
    CU_ASSERT_EQUAL(stored_text_get("n=-1", "n", 7), -1);

    struct link_status s;
    char text[LINK_STATUS_BYTES] = "version=0\nlost=";
    memset(text + strlen(text), '\033', 2 * LINK_PROBLEM_BYTES);
    CU_ASSERT_EQUAL(link_status_parse(text, &s), 0);
    CU_ASSERT_EQUAL(strspn(s.problems[LINK_SKIPPED], "?"), LINK_PROBLEM_BYTES - 1);
}

static const struct unit_case cases[] = {
    {"each field is stored under its name", test_round_trip},
    {"unknown fields are skipped, and a newer version is an error", test_versions},
    {"invalid numbers are ignored, and long problems truncated", test_hostile_text},
    {NULL, NULL},
};

void
register_link_status(void)
{
    unit_register("link_status", cases);
}
