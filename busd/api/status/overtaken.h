/* SPDX-License-Identifier: Apache-2.0
 * Decides whether health names a reader that has lost records.
 *
 * Thread: event loop.
 */
#ifndef API_STATUS_OVERTAKEN_H
#define API_STATUS_OVERTAKEN_H

struct api_request;
struct usage_key;

/**
 * Records in the session's activity that its reader of a partition has lost records, unless
 * DeleteRecords has removed them. Only a replica knows that, so a broker without one records the
 * loss once the leader has responded, or has failed to. Blocks: like oldest_record_read().
 */
void overtaken_mark(const struct api_request *r, const struct usage_key *key);

#endif
