/* SPDX-License-Identifier: Apache-2.0
 * Compares a batch with the earlier one that has its sequence numbers. They differ if the producer
 * was resumed from a snapshot of its memory.
 */
#ifndef API_DATA_DUPLICATE_H
#define API_DATA_DUPLICATE_H

#include <stdint.h>

struct api_request;
struct bytes;
struct log;

/**
 * Checks a validated batch whose sequence numbers are those of the batch at `original_offset`.
 * Returns PRODUCER_STATE_DUPLICATE, or OUT_OF_ORDER_SEQUENCE_NUMBER if libbus has sent other bytes.
 * For another client, Kafka's rule holds, and other keys or values are reported as lost. Nothing
 * is compared if the original has lost records. Thread: event loop. Blocks: to read the original.
 */
int duplicate_check(const struct api_request *r, struct log *log, const struct bytes *batch,
    int64_t original_offset);

#endif
