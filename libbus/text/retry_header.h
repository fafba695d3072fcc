/* SPDX-License-Identifier: Apache-2.0
 * The first header of a job that `queue retry` has sent back. The other queues and the consumer
 * groups of the topic have got the original, and skip such a record. The value is "TOPIC QUEUE", so
 * that the header has no effect on a copy of the record in another topic.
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

/**
 * Returns the length of the "TOPIC " with which the header's value begins, or 0 if the value does
 * not name `topic`. The name of the queue follows.
 */
static inline size_t
retry_header_topic_bytes(const void *value, size_t bytes, const char *topic)
{
    const char *text = value;
    size_t length = strlen(topic);
    if (bytes <= length || memcmp(text, topic, length) != 0 || text[length] != ' ')
        return 0;
    return length + 1;
}

#endif
