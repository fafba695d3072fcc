/* SPDX-License-Identifier: Apache-2.0
 * The quorum's view of the image, and the records of its decisions.
 */
#include "controller/quorum_view.h"

_Static_assert((int)CLUSTER_NODES_MAX == QUORUM_NODES_MAX, "every broker can be a member");

void
quorum_view_init(struct quorum_view *view, const struct metadata_image *image, bool hears_others)
{
    *view = (struct quorum_view){
        .session_timeout_ms = settings_int(&image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS),
        .restart_grace_ms = settings_int(&image->settings, BROKER_BROKER_RESTART_GRACE_MS),
        .voters = settings_int(&image->settings, BROKER_CLUSTER_VOTERS),
    };
    for (size_t i = 0; i < image->node_count; i++) {
        const struct node_info *node = &image->nodes[i];
        if (hears_others || node->id == image->local_node)
            view->nodes[view->node_count++] = (struct quorum_node){.node = node->id,
                .raft_id = node->raft_id,
                .is_fenced = node->is_fenced,
                .is_standby_only = !node_may_vote(node),
                .lacks_roles = !node_has_any_role(node),
                .is_removing = node->is_removing,
                .fault = node->fault,
                .has_fault_history = node->fault_count > 0,
                .can_be_deposed = node_can_be_deposed(image, node)};
    }
    view->is_partial = view->node_count < image->node_count;
}

int
quorum_view_encode_decision(int32_t node, enum quorum_decision decision, struct buf *out)
{
    static const struct metadata_record records[] = {
        [DECISION_FENCE] = {.type = METADATA_NODE_FENCE},
        [DECISION_UNFENCE] = {.type = METADATA_NODE_UNFENCE},
        [DECISION_REMOVE] = {.type = METADATA_NODE_REMOVE, .removal.step = REMOVAL_FINISH},
        [DECISION_LOST] = {.type = METADATA_NODE_LOST},
        [DECISION_DEPOSE] = {.type = METADATA_NODE_DEPOSE},
    };
    struct metadata_record record = {
        .type = METADATA_NODE_FAULT, .fault.cause = (int32_t)decision - DECISION_FAULT};
    if (decision < DECISION_FAULT)
        record = records[decision];
    record.node = node;
    return metadata_record_encode(&record, out);
}
