/* SPDX-License-Identifier: Apache-2.0
 * The list of commits under way that is inside of a consumer: see commit.h.
 */
#ifndef CONSUMER_COMMIT_QUEUE_H
#define CONSUMER_COMMIT_QUEUE_H

#include <stdint.h>

struct commit;

/** All zero is empty. Only the owner's thread changes it. */
struct commit_queue {
    struct commit *first; /* owned; in the order of the calls */
    int count;
    uint64_t last_seq; /* so many were sent, those that were waited for too */
};

#endif
