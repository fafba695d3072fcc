/* SPDX-License-Identifier: Apache-2.0
 * Test helper: finds a compression codec by name.
 */
#ifndef LIB_CODEC_LOOKUP_H
#define LIB_CODEC_LOOKUP_H

#include "base/err.h"
#include "record/codec.h"

#include <string.h>

/**
 * The codec of a name as codec_name() gives it. -BUS_ERR_INVALID_CONFIG when there is none,
 * -BUS_ERR_UNSUPPORTED_CODEC when this build lacks it. Thread: any.
 */
static inline int
codec_from_name(const char *name)
{
    for (int codec = 0; codec < CODEC_COUNT; codec++)
        if (strcmp(name, codec_name(codec)) == 0)
            return codec_level_check(codec, 0) < 0 ? -BUS_ERR_UNSUPPORTED_CODEC : codec;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "compression \"%s\" is none of none, gzip, snappy, lz4, zstd", name);
}

#endif
