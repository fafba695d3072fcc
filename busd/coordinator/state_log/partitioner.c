/* SPDX-License-Identifier: Apache-2.0
 * Maps the name of a group or a transactional id to a partition of the state log, as Kafka does.
 */
#include "coordinator/state_log/state_log_internal.h"

enum { REPLACEMENT_CHARACTER = 0xfffd }; /* Java's substitute for invalid UTF-8 */

/** Returns the number of bytes that follow the first byte of a UTF-8 sequence. */
static int
count_trailing_bytes(uint8_t first)
{
    if (first < 0x80)
        return 0;
    if ((first & 0xe0) == 0xc0)
        return 1;
    if ((first & 0xf0) == 0xe0)
        return 2;
    return 3;
}

/** Decodes the UTF-8 code point at `*at` and advances past it. */
static uint32_t
next_code_point(const char **at)
{
    const uint8_t *p = (const uint8_t *)*at;
    int trailing = count_trailing_bytes(p[0]);
    bool valid = p[0] < 0x80 || (p[0] >= 0xc2 && p[0] <= 0xf4);
    uint32_t code = trailing == 0 ? p[0] : p[0] & (0x3fu >> trailing);

    int n = 1;
    while (valid && n <= trailing && (p[n] & 0xc0) == 0x80)
        code = code << 6 | (p[n++] & 0x3f);
    *at += n;
    return valid && n == trailing + 1 ? code : REPLACEMENT_CHARACTER;
}

/** Computes Java's String.hashCode(), which is defined over UTF-16 code units. */
static int32_t
java_hash(const char *text)
{
    uint32_t hash = 0;
    while (*text) {
        uint32_t code = next_code_point(&text);
        if (code > 0xffff) {
            code -= 0x10000;
            hash = hash * 31 + (0xd800 | code >> 10);
            code = 0xdc00 | (code & 0x3ff);
        }
        hash = hash * 31 + code;
    }
    return (int32_t)hash;
}

int32_t
state_log_partition_for(const struct state_log *log, const char *name)
{
    int32_t hash = java_hash(name);
    if (log->partition_count == 0 || hash == INT32_MIN)
        return 0;
    return (hash < 0 ? -hash : hash) % log->partition_count;
}
