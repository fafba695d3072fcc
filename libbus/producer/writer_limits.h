/* SPDX-License-Identifier: Apache-2.0
 * A topic's requirements for batches: the maximum size, and what each record must satisfy. They can
 * change while the producer runs.
 */
#ifndef PRODUCER_WRITER_LIMITS_H
#define PRODUCER_WRITER_LIMITS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct partition_writer;

enum {
    REQUEST_OVERHEAD_BYTES = 1024, /* allowance for the rest of a Produce request */
    REQUEST_LIMIT_MIN = 65536,     /* minimum of socket.request.max.bytes */
};

/** Protected by the writer lock. */
struct writer_limits {
    bool is_known;                          /* the limits have been read or fetched at least once */
    uint32_t max_batch;                     /* the topic's max.message.bytes */
    uint32_t builder_capacity, builder_max; /* the arguments of builder_init() that follow */
    uint32_t max_grown;                     /* to which a waiting batch may grow; 0: it may not */
    uint32_t max_request;                   /* busd's socket.request.max.bytes; 0: unknown */
    /* Via broker: how far a timestamp may be from busd's clock, if `checks_timestamps`. */
    int64_t timestamp_before_max_ms, timestamp_after_max_ms;
    bool needs_key;            /* the topic is compacted */
    bool checks_timestamps;    /* via broker: busd may reject a record for its timestamp */
    bool is_stale;             /* via broker: the limits may have changed */
    bool is_max_request_stale; /* refetch max_request before a large batch */
};

/** What a via-broker writer has last learnt about its topic, for writer_open_without_busd(). */
struct shared_limits {
    int path_reason;
    struct writer_limits limits;
};

/** Reads the limits from the control page. Builder empty, writer lock held, direct mode. */
void writer_read_mapped_limits(struct partition_writer *writer);

/**
 * Takes over the limits that another writer of the topic has fetched, as stale ones, and that
 * writer's enum path_reason. Returns false if there are none. Writer lock held.
 */
bool writer_copy_shared_limits(struct partition_writer *writer, int *path_reason);

/**
 * Fetches the limits of a via-broker writer from busd, keeping the old ones if busd does not
 * respond. Builder empty, writer lock held. Blocks: until `deadline_ns`.
 */
void writer_fetch_limits(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/** Makes a via-broker writer fetch the limits before it begins a batch. Writer lock held. */
void writer_mark_limits_stale(struct partition_writer *writer);

/** Like writer_mark_limits_stale(), and also before it sends a large batch that exists already. */
void writer_mark_all_limits_stale(struct partition_writer *writer);

/**
 * Fetches only `max_request`, so the builder need not be empty. Fails only if busd is unavailable.
 * Writer lock held. Blocks: for the response.
 */
int writer_fetch_max_request(struct partition_writer *writer);

/**
 * Checks the size of a compressed record before its compression, as busd does for the records that
 * it receives. Returns 0 or MESSAGE_TOO_LARGE. Writer lock held. Blocks: for a response of busd.
 */
int writer_check_unpacked_size(struct partition_writer *writer, size_t bytes);

/**
 * Returns true if the currently mapped log requires keys. It may not be the log that was mapped
 * when the batch was started. Writer lock held, direct mode.
 */
bool writer_is_compacted(const struct partition_writer *writer);

/**
 * Returns true if busd will probably reject a record with this timestamp. That is not certain,
 * because its clock may differ. Writer lock held.
 */
bool writer_expects_rejection(const struct partition_writer *writer, int64_t timestamp_ms);

/** Sets and returns the INVALID_RECORD error for a record without a key. */
int writer_reject_null_key(const struct partition_writer *writer);

#endif
