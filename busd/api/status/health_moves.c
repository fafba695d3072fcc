/* SPDX-License-Identifier: Apache-2.0
 * Names the moves that fill a broker, in the hints of the checks that find the effects. A move is
 * started only if it fits, but its partition may grow, and another program may take the space.
 */
#include "api/status/health_survey.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "metadata/reassignment.h"
#include "metadata/space_budget.h"

#include <stdio.h>

struct filling_moves {
    struct subjects moves;
    int32_t draining_node; /* a broker whose drain requires one of them, or -1 */
};

static void
add_moves(const struct survey *s, struct filling_moves *found, const struct topic_image *topic,
    int32_t node)
{
    for (int32_t i = 0; i < topic->partition_count; i++) {
        const struct partition_info *p = &topic->partitions[i];
        if (!nodes_contain(p->adding, p->adding_count, node))
            continue;

        /* The controller would start a move again while the broker that it leaves is draining. */
        int32_t draining_node = -1;
        for (int32_t j = 0; j < p->original_count; j++)
            if (image_find_node(s->image, p->replicas[j])->is_draining)
                draining_node = p->replicas[j];
        if (draining_node < 0 && !reassignment_can_be_cancelled(s->image, topic, p))
            continue;

        subjects_add(&found->moves, "%s-%d to broker %d", topic->name, i, node);
        if (draining_node >= 0)
            found->draining_node = draining_node;
    }
}

void
health_name_moves(struct survey *s, struct health_problem *kind, const int32_t *full,
    int32_t full_count, bool in_memory)
{
    struct filling_moves found = {.draining_node = -1};
    const struct topic_image *topic;
    for (size_t t = 0; full_count > 0 && (topic = image_topic_at(s->image, t)); t++) {
        if ((topic_medium(topic) == MEDIUM_MEMORY) != in_memory ||
            !viewer_sees_topic(&s->viewer, topic))
            continue;
        for (int32_t i = 0; i < full_count; i++)
            add_moves(s, &found, topic, full[i]);
    }
    if (found.moves.count == 0)
        return;

    char drain[80] = "";
    if (found.draining_node >= 0)
        snprintf(drain, sizeof drain, "'" BUSCTL " cluster drain --cancel %d' and then ",
            found.draining_node);

    const char *hint = arena_format(s->arena,
        "the space is being taken by the move of %s: cancel that with %s'" BUSCTL
        " cluster rebalance --cancel'. Otherwise, %s",
        subjects_text(&found.moves), drain, kind->hint);
    if (hint)
        kind->hint = hint;
    else
        s->is_out_of_memory = true;
}

void
health_name_moves_of_fault(struct survey *s, struct health_problem *kind, enum broker_fault fault)
{
    if (!s->quorum || (fault != FAULT_DISK_FULL && fault != FAULT_SHM_FULL))
        return;

    int32_t full[QUORUM_NODES_MAX], count = 0;
    for (size_t i = 0; i < s->quorum->member_count; i++)
        if (s->quorum->members[i].fault == fault)
            full[count++] = s->quorum->members[i].node;
    health_name_moves(s, kind, full, count, fault == FAULT_SHM_FULL);
}
