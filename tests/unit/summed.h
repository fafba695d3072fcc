/* SPDX-License-Identifier: Apache-2.0
 * Counts what goes through CRC-32C: the linker puts this before record/crc32c.h (--wrap).
 */
#ifndef UNIT_SUMMED_H
#define UNIT_SUMMED_H

#include <stddef.h>

/** How many bytes all threads have summed since the last call. */
size_t summed_bytes(void);

#endif
