/* SPDX-License-Identifier: Apache-2.0
 * Validation of the records in a batch. This is the expensive part of produce validation; it does
 * not depend on the request, so it can run on any thread.
 */
#ifndef API_DATA_RECORD_VALIDATOR_H
#define API_DATA_RECORD_VALIDATOR_H

#include <bus/reqrep.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct bytes;
struct batch_header;

enum { RECORD_FAULTS_MAX = 100 }; /* records listed in RecordErrors */

/** A topic's requirements for its records. */
struct record_policy {
    int64_t oldest_ms, newest_ms; /* range of valid timestamps */
    bool require_keys;
    /* For a later topic: the parent's limit for a batch, and the time for job_id_check(). */
    bool has_jobs;
    int64_t job_bytes_max, now_ms;
    /* Whether USER_HEADER must have the value `user`. If that is empty, no value is valid. */
    bool checks_user;
    char user[BUS_USER_BYTES];
    bool crc_verified;       /* skip the CRC check, which has already passed */
    size_t decompressed_max; /* bytes */
};

struct record_fault {
    int32_t record;
    const char *text; /* static */
};

/** The result of validating the records. */
struct record_validation {
    int64_t max_timestamp;
    int32_t tombstones; /* counted only with `require_keys` */
    size_t fault_count; /* invalid records, at most RECORD_FAULTS_MAX */
    struct record_fault faults[RECORD_FAULTS_MAX];
};

/**
 * Validates all records of a produced batch. Returns 0; INVALID_RECORD, INVALID_TIMESTAMP or
 * MESSAGE_TOO_LARGE with the records that violate the policy in `found`; or an error of
 * batch_verify_produced(). Thread: any. Blocks: no, but decompression takes time.
 */
int record_validate(const struct bytes *batch, const struct batch_header *header,
    const struct record_policy *policy, struct record_validation *found);

#endif
