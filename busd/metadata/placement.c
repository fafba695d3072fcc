/* SPDX-License-Identifier: Apache-2.0
 * Greedy placement: each new replica goes to the least loaded broker that does not have one, in a
 * rack that has the fewest of that partition.
 */
#include "metadata/placement.h"

#include "base/check.h"
#include "base/err.h"
#include "metadata/reassignment.h"

#include <stdlib.h>

/** Counts of replicas, indexed like image->nodes. */
struct load {
    int32_t leaders[CLUSTER_NODES_MAX];
    int32_t replicas[CLUSTER_NODES_MAX];
    /* [a][b]: the partitions that b takes over if a fails. */
    int32_t successors[CLUSTER_NODES_MAX][CLUSTER_NODES_MAX];
};

struct placement {
    const struct metadata_image *image;
    struct load topic, cluster;
};

static size_t
index_of(const struct metadata_image *image, int32_t id)
{
    const struct node_info *node = image_find_node(image, id);
    MUST(node);
    return (size_t)(node - image->nodes);
}

/** Counts the replicas of a partition from position `from` on. */
static void
count_replicas(const struct metadata_image *image, struct load *load,
    const struct partition_info *p, int32_t from)
{
    struct replica_assignment replicas = reassignment_result(p);
    for (int32_t i = from; i < replicas.count; i++) {
        size_t node = index_of(image, replicas.nodes[i]);
        load->replicas[node]++;
        if (i == 0)
            load->leaders[node]++;
        if (i == 1)
            load->successors[index_of(image, replicas.nodes[0])][node]++;
    }
}

static int32_t
count_in_rack(const struct placement *s, const struct partition_info *p, size_t node)
{
    int32_t count = 0;
    for (int32_t i = 0; i < p->replica_count; i++)
        count +=
            nodes_share_rack(image_find_node(s->image, p->replicas[i]), &s->image->nodes[node]);
    return count;
}

/** Returns true if broker `a` is a better choice than `b` for the partition's next replica. */
static bool
is_better(const struct placement *s, const struct partition_info *p, size_t a, size_t b)
{
    const struct node_info *nodes = s->image->nodes;
    if (nodes[a].is_fenced != nodes[b].is_fenced)
        return nodes[b].is_fenced;
    if (!nodes_share_rack(&nodes[a], &nodes[b]) && count_in_rack(s, p, a) != count_in_rack(s, p, b))
        return count_in_rack(s, p, a) < count_in_rack(s, p, b);

    /* Compare the load within the topic first, then in the cluster. The first replica is the
     * preferred leader, so leaderships count for it. The second takes over if the first fails, so a
     * tie goes to the broker that inherits the fewest partitions from that leader. */
    const int32_t *criteria[3] = {s->topic.replicas, s->cluster.replicas, s->cluster.leaders};
    if (p->replica_count == 0) {
        criteria[0] = s->topic.leaders;
        criteria[1] = s->cluster.leaders;
        criteria[2] = s->cluster.replicas;
    } else if (p->replica_count == 1) {
        criteria[2] = s->cluster.successors[index_of(s->image, p->replicas[0])];
    }

    for (size_t i = 0; i < 3; i++)
        if (criteria[i][a] != criteria[i][b])
            return criteria[i][a] < criteria[i][b];
    return false;
}

static void
add_replica(struct placement *s, struct partition_info *p)
{
    const struct metadata_image *image = s->image;
    size_t best = image->node_count;
    for (size_t i = 0; i < image->node_count; i++)
        if (node_accepts_replicas(&image->nodes[i]) &&
            !nodes_contain(p->replicas, p->replica_count, image->nodes[i].id) &&
            (best == image->node_count || is_better(s, p, i, best)))
            best = i;

    MUST(best < image->node_count && p->replica_count < CLUSTER_REPLICAS_MAX);
    p->replicas[p->replica_count++] = image->nodes[best].id;
    count_replicas(image, &s->topic, p, p->replica_count - 1);
    count_replicas(image, &s->cluster, p, p->replica_count - 1);
}

int
placement_spread(const struct metadata_image *image, struct partition_info *partitions,
    int32_t first, int32_t count, int32_t factor)
{
    MUST(image->node_count <= CLUSTER_NODES_MAX && factor <= image_replica_node_count(image));
    struct placement *s = calloc(1, sizeof *s);
    if (!s)
        return err_no_memory();
    s->image = image;

    for (size_t t = 0; t < image->topic_count; t++)
        for (int32_t i = 0; i < image->by_name[t]->partition_count; i++)
            count_replicas(image, &s->cluster, &image->by_name[t]->partitions[i], 0);
    for (int32_t i = 0; i < count; i++)
        count_replicas(image, &s->topic, &partitions[i], 0);

    /* All leaders come first, so that the followers can even out the load that they leave. */
    for (int32_t i = first; i < count; i++)
        if (partitions[i].replica_count == 0)
            add_replica(s, &partitions[i]);
    for (int32_t i = first; i < count; i++)
        while (partitions[i].replica_count < factor)
            add_replica(s, &partitions[i]);

    free(s);
    return 0;
}
