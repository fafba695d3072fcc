/* SPDX-License-Identifier: Apache-2.0
 * Compares a batch with the earlier one that has its sequence numbers, its *original*.
 *
 * Equal numbers do not prove a retry. After a lost response, kafkajs gives the numbers of the
 * failed batch to whichever send() comes next. A producer that is resumed from a snapshot of its
 * memory repeats its numbers too. See docs/design/requests.md.
 *
 * Thread: event loop.
 */
#ifndef API_DATA_DUPLICATE_H
#define API_DATA_DUPLICATE_H

#include <stdint.h>

struct api_request;
struct bytes;
struct log;

/** A comparison of the records of two batches, which runs on the validator thread. */
struct duplicate_comparison;

/** A result of duplicate_check(), besides those of enum producer_state_result. */
enum { DUPLICATE_PENDING = 2 };

/**
 * Checks a validated batch whose sequence numbers are those of the batch at `original_offset`.
 * Blocks: to read the original. Returns one of these, or an error of the comparison:
 *
 * - PRODUCER_STATE_DUPLICATE if the batch is a retry, or if the original is no longer complete.
 * - PRODUCER_STATE_NEW if a Kafka client has sent other keys or values.
 * - OUT_OF_ORDER_SEQUENCE_NUMBER if libbus has sent other bytes. It then renumbers the batch.
 * - DUPLICATE_PENDING while the validator thread works. The caller repeats the call with the same
 *   `*comparison` (NULL at first) when the request is woken.
 *
 * `*comparison` keeps its result for further calls, until duplicate_check_end() frees it.
 */
int duplicate_check(struct api_request *r, struct log *log, const struct bytes *batch,
    int64_t original_offset, struct duplicate_comparison **comparison);

/** Frees a comparison, cancelling it if necessary, and clears the pointer, which may be NULL. */
void duplicate_check_end(struct duplicate_comparison **comparison);

#endif
