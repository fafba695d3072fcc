/* SPDX-License-Identifier: Apache-2.0
 * A replay is a Kafka client's reading of a log from its start. It is the only sign that a group
 * without commits gets the oldest record, since a Fetch names no group.
 *
 * A client that fails at one of the waiting records ends soon, or stays at that record. So a replay
 * is excused if the client still fetches after those records some time later. It takes that time
 * because librdkafka fetches ahead of its program.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef PARTITION_REPLAYS_H
#define PARTITION_REPLAYS_H

#include <stdint.h>

/** The replays of a log. Bit 0 of each set stands for the latest one. */
struct replays {
    uint32_t count;
    uint32_t suspects;       /* not excused for a member that vanishes */
    uint32_t brief_suspects; /* not even excused for one that leaves its group */
};

/** The last replay of one client. */
struct replay {
    int64_t start_ms;
    int64_t end_offset; /* of the records that waited at that time */
    uint32_t number;
    bool is_suspect;
};

/** Records that a client begins a replay, which it returns. */
struct replay replays_begin(struct replays *replays, int64_t now_ms, int64_t end_offset);

/** Records that the client of `replay` fetches at or after its end offset. */
void replays_excuse(struct replays *replays, struct replay *replay, int64_t now_ms);

/** Returns true if a replay after the first `count` may be that of a member which has failed. */
bool replays_have_suspect(const struct replays *replays, uint32_t count, bool has_left);

#endif
