/* SPDX-License-Identifier: Apache-2.0
 * Whether the records of a batch may enter a topic. This is the long part of a check, and knows of
 * no request.
 */
#ifndef API_DATA_RECORD_VALIDATOR_H
#define API_DATA_RECORD_VALIDATOR_H

#include "protocol/wire.h"
#include "record/batch.h"

#include <stdbool.h>

enum { RECORD_FAULTS_MAX = 100 }; /* records named in RecordErrors */

/** What is asked of the records of a topic. */
struct record_policy {
    int64_t oldest_ms, newest_ms; /* timestamps */
    bool require_keys;
    bool crc_verified;       /* the checksum was found right before */
    size_t decompressed_max; /* bytes */
};

struct record_fault {
    int32_t record;
    const char *text; /* static */
};

/** What a look at the records has found. */
struct record_validation {
    int64_t max_timestamp;
    size_t fault_count; /* records that break a rule, RECORD_FAULTS_MAX at most */
    struct record_fault faults[RECORD_FAULTS_MAX];
};

/**
 * Checks all records of a batch that a producer sent. 0, or the failure: INVALID_RECORD and
 * INVALID_TIMESTAMP, with the records concerned in `found` when they break a rule of the topic,
 * else as batch_verify_produced(). Thread: any. Blocks: no, but takes the time to decompress.
 */
int record_validate(const struct bytes *batch, const struct batch_header *header,
    const struct record_policy *policy, struct record_validation *found);

#endif
