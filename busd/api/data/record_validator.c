/* SPDX-License-Identifier: Apache-2.0
 * Validation of record keys and timestamps, and of the header that names the sender.
 */
#include "api/data/record_validator.h"

#include "base/err.h"
#include "base/math.h"
#include "protocol/schema.h"
#include "record/batch.h"
#include "record/batch_header.h"
#include "record/batch_iter.h"
#include "record/builder.h"
#include "record/codec.h"
#include "shm/solo_batch.h"
#include "text/later.h"
#include "text/user_header.h"

/** Returns why a record of a later topic is invalid, or NULL. */
static const char *
fault_of_job(const struct record_policy *policy, const struct record *record, int *code)
{
    size_t key_bytes = (size_t)max_i64(record->key_bytes, 0);
    const char *fault =
        job_id_check(record->key, key_bytes, record->value_bytes < 0, policy->now_ms);
    *code = BUS_ERR_INVALID_RECORD;
    if (fault || record->value_bytes < 0)
        return fault;

    /* The job is moved without its batch, so it must fit the parent without compression. */
    int64_t bytes = BATCH_HEADER_BYTES + BUILDER_RECORD_OVERHEAD_MAX + (int64_t)key_bytes +
                    record->value_bytes + (int64_t)record->headers_bytes;
    *code = BUS_ERR_MESSAGE_TOO_LARGE;
    if (bytes > policy->job_bytes_max)
        return "without compression, the job exceeds max.message.bytes of the topic for which it "
               "is "
               "scheduled";
    return NULL;
}

/** Returns why a record is invalid, or NULL. A missing timestamp (-1) is never out of range. */
static const char *
fault_of(const struct record_policy *policy, const struct record *record, int *code)
{
    *code = BUS_ERR_INVALID_RECORD;
    if (policy->checks_user && record_names_other_user(record, policy->user))
        return "the header " USER_HEADER " does not name the user that sends the record: remove "
               "that header from a record that you copy";

    if (policy->has_jobs)
        return fault_of_job(policy, record, code);

    if (policy->require_keys && record->key_bytes < 0)
        return "a compacted topic requires a key in every record";

    *code = BUS_ERR_INVALID_TIMESTAMP;
    if (record->timestamp >= 0 && record->timestamp < policy->oldest_ms)
        return "the timestamp is older than message.timestamp.before.max.ms allows";
    if (record->timestamp > policy->newest_ms)
        return "the timestamp is newer than message.timestamp.after.max.ms allows";
    return NULL;
}

/** Collects the records that violate the policy. Returns the error of the first one, or 0. */
static int
find_faults(
    struct batch_iter *it, const struct record_policy *policy, struct record_validation *found)
{
    struct record record;
    int failure = 0;
    int rc;
    while (found->fault_count < RECORD_FAULTS_MAX && (rc = batch_iter_next(it, &record)) != 0) {
        int code;
        const char *fault = rc > 0 ? fault_of(policy, &record, &code) : NULL;
        if (rc < 0)
            return rc;
        found->tombstones += policy->require_keys && record.value_bytes < 0;
        if (!fault)
            continue;

        found->faults[found->fault_count++] = (struct record_fault){(int32_t)record.offset, fault};
        if (failure == 0)
            failure = err_set((enum bus_err)code, "record %lld of the batch: %s",
                (long long)record.offset, fault);
    }
    return failure;
}

int
record_validate(const struct bytes *batch, const struct batch_header *header,
    const struct record_policy *policy, struct record_validation *found)
{
    struct batch_iter it;
    struct buf scratch;
    size_t size = (size_t)batch->len;
    struct batch_summary summary = {.prefix = USER_HEADER, .prefix_bytes = sizeof USER_HEADER - 1};
    found->fault_count = 0;
    found->tombstones = 0;
    buf_init(&scratch);
    int rc = batch_verify_produced(batch->data, size, header, &scratch, policy->decompressed_max,
        policy->crc_verified ? BATCH_VERIFY_SKIP_CRC : 0, &summary);
    found->max_timestamp = summary.max_timestamp;

    /* For most batches the summary suffices, so the records need no second pass. */
    bool needs_scan = policy->require_keys || summary.has_prefix ||
                      policy->oldest_ms != INT64_MIN || found->max_timestamp > policy->newest_ms;
    if (rc == 0 && needs_scan) {
        if (batch_codec(header) == CODEC_NONE)
            batch_iter_over(
                &it, header, batch->data + BATCH_HEADER_BYTES, size - BATCH_HEADER_BYTES);
        else
            batch_iter_over(&it, header, scratch.data, scratch.length);
        rc = find_faults(&it, policy, found);
    }

    buf_fini(&scratch);
    return rc;
}
