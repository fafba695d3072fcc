/* SPDX-License-Identifier: Apache-2.0
 * The first header of a job that was sent back for only one of the queues of its topic. Its value
 * is "TOPIC QUEUE", so that it has no effect on a copy of the record in another topic.
 */
#ifndef TEXT_RETRY_HEADER_H
#define TEXT_RETRY_HEADER_H

#include <stdbool.h>
#include <string.h>

#define RETRY_HEADER "bus_retry"

/** Returns true if `key`, which need not end with NUL, is RETRY_HEADER. */
static inline bool
retry_header_matches(const void *key, size_t bytes)
{
    return bytes == sizeof RETRY_HEADER - 1 && memcmp(key, RETRY_HEADER, bytes) == 0;
}

#endif
