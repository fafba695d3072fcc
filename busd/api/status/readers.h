/* SPDX-License-Identifier: Apache-2.0
 * What a writer can learn about the readers of a topic on this broker: whether there are any
 * (FindReaders), and whether a subscriber still needs old records (when.full=wait). The facts come
 * from activity.h. See docs/design/publish-subscribe.md.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_STATUS_READERS_H
#define API_STATUS_READERS_H

#include <stdint.h>

struct api_request;
struct topic_image;

/**
 * Returns 0 if no subscriber of this broker needs a record of the partition before `end_offset`.
 * Otherwise fails with THROTTLING_QUOTA_EXCEEDED, and a message for the client of `r`.
 */
int readers_check_deletion(const struct api_request *r, const struct topic_image *topic,
    int32_t partition, int64_t end_offset);

#endif
