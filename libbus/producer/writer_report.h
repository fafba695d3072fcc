/* SPDX-License-Identifier: Apache-2.0
 * A writer's path, log messages and counters. The functions require the writer lock.
 */
#ifndef PRODUCER_WRITER_REPORT_H
#define PRODUCER_WRITER_REPORT_H

#include "base/counter.h"

#include <bus/producer.h>

struct partition_writer;

/* Why a writer is in its mode. Each has a text in writer_report.c. */
enum path_reason {
    PATH_NOT_ATTACHED,
    PATH_DIRECT,
    PATH_NEVER,
    PATH_NOT_LEADER,
    PATH_TIME_NAMESPACE,
    PATH_VIA_BROKER, /* plus the enum via_broker_reason */
};

/* Changed with the writer lock held, and read by any thread. */
struct writer_counters {
    _Atomic uint64_t direct_records, broker_records, bytes, batches, failed_records, retries;
};

/* The time in which a writer has had errors, and has written no batch. */
struct writer_delay {
    int64_t since_ms; /* 0: there has been none */
    uint64_t batches; /* counters.batches at that time */
    int logged_rc;    /* or 0 */
};

/** What a writer has logged and reported. */
struct writer_report {
    int path_reason; /* enum path_reason */
    struct writer_delay delay;
    /* The counters.bytes at which a loss is over, or 0. Any thread may read it, like those. */
    _Atomic uint64_t recovery_bytes;
};

/** Returns the static text of an enum path_reason. */
const char *path_reason_text(int reason);

/** Records an enum path_reason, and logs it if it has changed. */
void writer_set_path(struct partition_writer *writer, int reason);

/** Records that the error `rc` delays records. Logs it once if the delay lasts LOG_OUTAGE_MS. */
void writer_report_delay(struct partition_writer *writer, int rc);

/** Counts records that have failed with `rc`, logs that, and fails a transaction. */
void writer_report_failure(struct partition_writer *writer, uint32_t records, int rc);

/** Records that a batch of `bytes` is lost, in the sense of client/outputs.h. */
void writer_await_recovery(struct partition_writer *writer, size_t bytes);

/** Calls outputs_count_recovery() once the partition stores records again after such a loss. */
void writer_check_recovery(struct partition_writer *writer);

/** Adds a writer's counters to `sum`. Thread: any; needs no lock. */
void writer_sum_counters(const struct partition_writer *writer, struct bus_producer_counters *sum);

/** Counts a batch that is in the log. */
static inline void
writer_count_batch(struct writer_counters *counters, bool is_direct, uint32_t records, size_t bytes)
{
    counter_add(is_direct ? &counters->direct_records : &counters->broker_records, records);
    counter_add(&counters->bytes, bytes);
    counter_add(&counters->batches, 1);
}

/** Counts a batch that will be sent again. */
static inline void
writer_count_retry(struct writer_counters *counters)
{
    counter_add(&counters->retries, 1);
}

#endif
