/* SPDX-License-Identifier: Apache-2.0
 * A consumer's queue of asynchronous commits; see commit.h.
 */
#ifndef CONSUMER_COMMIT_QUEUE_H
#define CONSUMER_COMMIT_QUEUE_H

#include <stdint.h>

struct commit;

/** Empty when zeroed. Only the owner's thread modifies it. */
struct commit_queue {
    struct commit *first; /* owned; in call order */
    int count;
    uint64_t last_seq; /* number of commits sent, including synchronous ones */
};

#endif
