/* SPDX-License-Identifier: Apache-2.0
 * The topics to which the members subscribe, and sets of their partitions. The topics have no
 * records. They grow, and are deleted and created again.
 */
#ifndef SIM_CLUSTER_CONSUMER_GROUP_PARTITIONS_H
#define SIM_CLUSTER_CONSUMER_GROUP_PARTITIONS_H

#include "protocol/schema.h"

enum {
    TOPIC_NAMES = 2,
    ALL_TOPIC_NAMES = (1 << TOPIC_NAMES) - 1, /* a subscription has a bit for each name */
    TOPIC_IDS = 8,
    TOPIC_PARTITIONS = 8,
    PARTITIONS = TOPIC_IDS * TOPIC_PARTITIONS,
};

/** Has a byte for each topic id, in the order of creation, and a bit for each partition. */
typedef uint64_t partition_set;

/** A set in the form that requests need. */
struct partition_list {
    struct listed_topic {
        const char *name;
        struct uuid id;
        int32_t partitions[TOPIC_PARTITIONS];
        int32_t count;
    } topics[TOPIC_IDS];
    int32_t count;
};

/** Follows the metadata, and sometimes changes a topic. Call it after each step of the brokers. */
void partitions_step(void);

/** Proposes one more partition for some topic. */
void partitions_grow(void);

/** Returns the partitions that the topics of a subscription have now. */
partition_set partitions_existing(unsigned subscription);

/** Returns all partitions, old and new, of the names that the operator has tried to delete. */
partition_set partitions_ambiguous(void);

/** Returns the given partitions of a topic, which must have existed. */
partition_set partitions_by_id(const struct uuid *id, const int32_t *partitions, int32_t count);

/** Returns the given partitions of the topic that has a name now, if there is one. */
partition_set partitions_by_name(const char *name, const int32_t *partitions, int32_t count);

/** Lists a set. */
void partitions_list(partition_set set, struct partition_list *list);

/** Stores the names of a subscription, and returns their number. */
int32_t subscription_names(unsigned subscription, const char *names[TOPIC_NAMES]);

/** Returns the subscription that has these names. */
unsigned subscription_of(const char *const *names, int32_t count);

#endif
