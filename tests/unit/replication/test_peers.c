/* SPDX-License-Identifier: Apache-2.0
 * When the link to another broker counts as unstable.
 */
#include "replication/peers.h"
#include "unit/unit.h"

enum { STABLE_MS = 3000, SHORT_MS = 1000 };

static void
test_stability(void)
{
    for (uint8_t restarts = 0; restarts <= 1; restarts++) {
        struct replication_peer peer = {};
        struct uuid process = {.b = {1}};
        int64_t now_ms = 100000;
        peer_track_stability(&peer, &process, now_ms, STABLE_MS);
        CU_ASSERT_FALSE(peer_is_unstable(&peer, now_ms));

        for (int i = 0; i < 3; i++) {
            now_ms += SHORT_MS;
            peer_track_stability(&peer, nullptr, now_ms, STABLE_MS);
            process.b[0] += restarts;
            peer_track_stability(&peer, &process, now_ms, STABLE_MS);
            CU_ASSERT_EQUAL(peer_is_unstable(&peer, now_ms), !restarts);
        }
        CU_ASSERT_FALSE(peer_is_unstable(&peer, now_ms + STABLE_MS));
    }
}

static const struct unit_case cases[] = {
    {"short connections make a link unstable, unless the peer has restarted", test_stability},
    {NULL, NULL},
};

void
register_peers(void)
{
    unit_register("peers", cases);
}
