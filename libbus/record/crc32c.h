/* SPDX-License-Identifier: Apache-2.0
 * CRC-32C (Castagnoli), the checksum of RecordBatch v2.
 */
#ifndef RECORD_CRC32C_H
#define RECORD_CRC32C_H

#include <stddef.h>
#include <stdint.h>

/** Returns the checksum of `n` bytes, which is 0 for empty input. Thread: any. Blocks: no. */
uint32_t crc32c(const void *p, size_t n);

/** Returns the checksum `crc` extended by `n` more bytes. Thread: any. Blocks: no. */
uint32_t crc32c_extend(uint32_t crc, const void *p, size_t n);

/**
 * A portable, table-driven crc32c_extend(). It is the fallback when ISA-L is unavailable, and the
 * reference in tests. Thread: any. Blocks: no.
 */
uint32_t crc32c_extend_by_table(uint32_t crc, const void *p, size_t n);

/**
 * Returns the bit of `n` bytes whose change alters their checksum by `difference` (xor), or -1.
 * Bit 0 is the lowest of the first byte. Thread: any. Blocks: no.
 */
int64_t crc32c_find_wrong_bit(uint32_t difference, size_t n);

#endif
