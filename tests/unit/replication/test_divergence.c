/* SPDX-License-Identifier: Apache-2.0
 * Tests of the divergence rules. A log is a string with the epoch of each record as a digit.
 */
#include "replication/divergence.h"

#include "unit/unit.h"

#include <string.h>

enum { LENGTH_MAX = 5, EPOCHS = 4 };

/* Works like log_find_epoch_end(). */
static struct epoch_end
find_epoch_end(const char *log, int64_t length, int32_t epoch)
{
    int64_t end = 0;
    while (end < length && log[end] - '0' <= epoch)
        end++;
    return (struct epoch_end){end > 0 ? log[end - 1] - '0' : epoch, end};
}

/* Returns the length that the follower keeps. */
static int64_t
converge(const char *leader, const char *follower)
{
    int64_t leader_end = (int64_t)strlen(leader), end = (int64_t)strlen(follower);
    for (;;) {
        struct follower_log own = {end, end > 0 ? follower[end - 1] - '0' : -1, false, false};
        struct leader_log other = {.end_offset = leader_end,
            .epoch_end = find_epoch_end(leader, leader_end, own.last_epoch)};
        enum divergence result = divergence_check(&own, &other);
        if (result == DIVERGENCE_NONE)
            return end;

        CU_ASSERT_EQUAL_FATAL(result, DIVERGENCE_TRUNCATE);
        int64_t offset = divergence_offset(
            other.epoch_end, find_epoch_end(follower, end, other.epoch_end.epoch));
        CU_ASSERT_FATAL(offset < end);
        end = offset;
    }
}

/* Decodes the n-th string of digits; returns false unless its epochs rise. */
static bool
make_log(int n, char log[LENGTH_MAX + 1])
{
    int length = 0;
    for (; n > 0 && length < LENGTH_MAX; n = (n - 1) / EPOCHS, length++) {
        log[length] = (char)('0' + (n - 1) % EPOCHS);
        if (length > 0 && log[length] < log[length - 1])
            return false;
    }
    log[length] = '\0';
    return n == 0;
}

static void
test_all_small_logs(void)
{
    char a[LENGTH_MAX + 1], b[LENGTH_MAX + 1];
    for (int i = 0; i < 1400; i++)
        for (int j = 0; make_log(i, a) && j < 1400; j++) {
            if (!make_log(j, b))
                continue;

            size_t common = 0;
            while (a[common] && a[common] == b[common])
                common++;
            /* An epoch has one leader, so two logs never share one after they have diverged. */
            if (!strpbrk(a + common, b + common))
                CU_ASSERT_EQUAL(converge(a, b), (int64_t)common);
        }
}

static void
test_restarts(void)
{
    struct leader_log leader = {
        .start_offset = 10, .high_watermark = 50, .end_offset = 60, .epoch_end = {3, 60}};

    CU_ASSERT_EQUAL(
        divergence_check(&(struct follower_log){9, 3, false, false}, &leader), DIVERGENCE_RESTART);
    CU_ASSERT_EQUAL(
        divergence_check(&(struct follower_log){10, -1, true, false}, &leader), DIVERGENCE_NONE);
    CU_ASSERT_EQUAL(
        divergence_check(&(struct follower_log){50, 3, true, false}, &leader), DIVERGENCE_NONE);

    const struct follower_log stale = {49, 3, true, false}, empty = {20, -1, false, false},
                              old = {10, 3, false, false};
    CU_ASSERT_EQUAL(divergence_check(&old, &leader), DIVERGENCE_RESTART);
    CU_ASSERT_EQUAL(divergence_check(&stale, &leader), DIVERGENCE_RESTART);
    CU_ASSERT_EQUAL(divergence_check(&empty, &leader), DIVERGENCE_RESTART);
    const struct follower_log corrupt = {60, 3, false, true};
    CU_ASSERT_EQUAL(divergence_check(&corrupt, &leader), DIVERGENCE_RESTART);

    leader.is_electable = true;
    CU_ASSERT_EQUAL(divergence_check(&corrupt, &leader), DIVERGENCE_NONE);
    CU_ASSERT_EQUAL(divergence_check(&old, &leader), DIVERGENCE_NONE);
    CU_ASSERT_EQUAL(divergence_check(&stale, &leader), DIVERGENCE_RESTART);
    CU_ASSERT_EQUAL(divergence_check(&empty, &leader), DIVERGENCE_NONE);
}

static const struct unit_case cases[] = {
    {"a follower keeps exactly the common prefix", test_all_small_logs},
    {"a replica that can be elected keeps what the leader still has", test_restarts},
    {NULL, NULL},
};

void
register_divergence(void)
{
    unit_register("divergence", cases);
}
