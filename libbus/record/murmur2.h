/* SPDX-License-Identifier: Apache-2.0
 * The hash with which Kafka's Java client maps keys to partitions.
 */
#ifndef RECORD_MURMUR2_H
#define RECORD_MURMUR2_H

#include <stddef.h>
#include <stdint.h>

/** Returns the 32-bit MurmurHash2 with seed 0x9747b28c. Thread: any. Blocks: no. */
uint32_t murmur2(const void *bytes, size_t n);

/** Returns the partition for a key, in [0, partitions). `partitions` must be at least 1. */
static inline int32_t
murmur2_partition(const void *key, size_t n, int32_t partitions)
{
    return (int32_t)(murmur2(key, n) & 0x7fffffff) % partitions;
}

#endif
