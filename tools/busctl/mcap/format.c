/* SPDX-License-Identifier: Apache-2.0
 * The fields and the checksum of MCAP.
 */
#include "busctl/mcap/format.h"

#ifdef HAVE_CONFIG_H
#include "config.h"
#endif

#ifdef HAVE_ISAL
#include <isa-l/crc.h>
#endif

void
mcap_put(struct buf *to, uint64_t value, size_t width)
{
    value = htole64(value);
    buf_put(to, &value, width);
}

void
mcap_put_string(struct buf *to, struct slice string)
{
    mcap_put(to, string.size, 4);
    buf_put(to, string.data, string.size);
}

uint32_t
mcap_crc(uint32_t crc, struct slice bytes)
{
#ifdef HAVE_ISAL
    return crc32_gzip_refl(crc, bytes.data, bytes.size);
#else
    /* The first call fills the table. Its last entry is not zero after that. */
    static uint32_t table[256];
    for (uint32_t byte = 0; table[255] == 0; byte++) {
        uint32_t sum = byte;
        for (int bit = 0; bit < 8; bit++)
            sum = (sum >> 1) ^ (sum & 1 ? 0xedb88320 : 0);
        table[byte] = sum;
    }

    crc = ~crc;
    for (size_t i = 0; i < bytes.size; i++)
        crc = (crc >> 8) ^ table[(crc ^ bytes.data[i]) & 0xff];
    return ~crc;
#endif
}

void
mcap_channel_encode(const struct mcap_channel *channel, struct buf *to)
{
    mcap_put_string(to, channel->name);
    mcap_put_string(to, channel->encoding);
    mcap_put_string(to, channel->schema_name);
    mcap_put_string(to, channel->schema_encoding);
    mcap_put_string(to, channel->schema);
    mcap_put_string(to, channel->metadata);
    mcap_put_string(to, channel->profile);
}

bool
mcap_channel_decode(struct slice definition, struct mcap_channel *channel)
{
    struct mcap_cursor from = {.unread = definition};
    channel->name = mcap_get_string(&from);
    channel->encoding = mcap_get_string(&from);
    channel->schema_name = mcap_get_string(&from);
    channel->schema_encoding = mcap_get_string(&from);
    channel->schema = mcap_get_string(&from);
    channel->metadata = mcap_get_string(&from);
    channel->profile = mcap_get_string(&from);

    /* The metadata must consist of whole pairs of strings. */
    struct mcap_cursor pairs = {.unread = channel->metadata};
    while (pairs.unread.size > 0) {
        mcap_get_string(&pairs);
        mcap_get_string(&pairs);
    }
    return !from.failed && !pairs.failed;
}
