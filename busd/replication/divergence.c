/* SPDX-License-Identifier: Apache-2.0
 * The rules by which a follower's log becomes a prefix of its leader's.
 */
#include "replication/divergence.h"

enum divergence
divergence_check(const struct follower_log *follower, const struct leader_log *leader)
{
    /* The leader has deleted the records that the follower needs next, or the follower has
     * requested a new copy. That request is granted only once no election can choose the follower,
     * which would otherwise be able to lead with an empty log. */
    if (follower->end_offset < leader->start_offset ||
        (follower->is_corrupt && !leader->is_electable))
        return DIVERGENCE_RESTART;

    if (follower->last_epoch < 0) {
        /* An empty log has no epoch to compare. The end of an electable replica is valid and
         * must not fall. On any other, its end may date from before an unclean election. */
        bool is_valid = leader->is_electable ? follower->end_offset <= leader->end_offset
                                             : follower->end_offset == leader->start_offset;
        return is_valid ? DIVERGENCE_NONE : DIVERGENCE_RESTART;
    }

    /* The leader has no records of the follower's last epoch, or fewer of them. */
    if (leader->epoch_end.epoch != follower->last_epoch ||
        leader->epoch_end.end_offset < follower->end_offset)
        return DIVERGENCE_TRUNCATE;

    /* The two logs have no record in common. A leader that has itself started again at this offset
     * knows no earlier epoch, so it cannot vouch for the follower's records. An electable follower
     * keeps its log, which is valid, and with which it may have to lead. */
    if (!leader->is_electable && follower->end_offset == leader->start_offset)
        return DIVERGENCE_RESTART;

    /* A stale follower may have missed tombstones or markers that compaction has removed here.
     * Compaction stays below the committed offset, so a follower that has reached the high
     * watermark has missed none. Any other stale follower must start again, even if it is
     * electable, because it lacks committed records anyway. */
    if (follower->is_stale && follower->end_offset < leader->high_watermark)
        return DIVERGENCE_RESTART;
    return DIVERGENCE_NONE;
}

int64_t
divergence_offset(struct epoch_end leader, struct epoch_end own)
{
    return own.end_offset < leader.end_offset ? own.end_offset : leader.end_offset;
}
