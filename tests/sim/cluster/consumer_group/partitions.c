/* SPDX-License-Identifier: Apache-2.0
 * Creates, grows and deletes the subscribed topics, and numbers their ids.
 */
#include "sim/cluster/consumer_group/partitions.h"

#include "base/check.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/operator/proposal.h"

#include <string.h>

enum { STEPS_PER_GROWTH = 300, STEPS_PER_DELETION = 500 };

static const char *const topic_names[TOPIC_NAMES] = {"x", "y"};

static struct known_topic {
    struct uuid id;
    int name;
} known[TOPIC_IDS];

static int known_count;
static unsigned deleted_names;

static const struct topic_image *
find_topic(int name)
{
    return image_find_topic(sim_metadata(), topic_names[name]);
}

/** Returns known_count for a new id. */
static int
index_of(const struct uuid *id)
{
    int index = 0;
    while (index < known_count && !uuid_equal(&known[index].id, id))
        index++;
    return index;
}

/* ---- the operator ---------------------------------------------------------------------------- */

static void
propose(const struct metadata_record *record)
{
    int32_t via = random_node();
    if (sim_broker_is_serving(via) && controller_is_registered(sim_broker(via)->controller))
        sim_propose(via, record);
}

/** Each attempt has its own id, because one that is delayed may follow a deletion. */
static void
create(int name)
{
    struct metadata_record record = {.type = METADATA_TOPIC_CREATE,
        .name = topic_names[name],
        .id = {{UINT8_MAX, (uint8_t)name}},
        .topic.partition_count = (int32_t)random_between(1, TOPIC_PARTITIONS - 3),
        .factor = 1};
    memcpy(record.id.b + 2, &cluster.sim->step, sizeof cluster.sim->step);
    propose(&record);
}

void
partitions_grow(void)
{
    const struct topic_image *topic = find_topic((int)random_below(TOPIC_NAMES));
    if (topic && topic->partition_count < TOPIC_PARTITIONS)
        propose(&(struct metadata_record){.type = METADATA_TOPIC_ADD_PARTITIONS,
            .id = topic->id,
            .topic.partition_count = topic->partition_count + 1});
}

void
partitions_step(void)
{
    for (int name = 0; name < TOPIC_NAMES; name++) {
        const struct topic_image *topic = find_topic(name);
        if (!topic && random_chance(5))
            create(name);
        if (topic && index_of(&topic->id) == known_count) {
            MUST(known_count < TOPIC_IDS);
            known[known_count++] = (struct known_topic){topic->id, name};
        }
    }

    if (cluster.is_calm)
        return;
    if (random_below(STEPS_PER_GROWTH) == 0)
        partitions_grow();

    /* The first topic stays, so that all checks apply to some partitions of classic members. */
    const struct topic_image *last = find_topic(TOPIC_NAMES - 1);
    if (last && known_count <= TOPIC_IDS - TOPIC_NAMES && random_below(STEPS_PER_DELETION) == 0) {
        deleted_names |= 1U << (TOPIC_NAMES - 1);
        propose(&(struct metadata_record){.type = METADATA_TOPIC_DELETE, .id = last->id});
    }
}

/* ---- sets ------------------------------------------------------------------------------------ */

static partition_set
first_partitions(int index, int32_t count)
{
    return (((partition_set)1 << count) - 1) << index * TOPIC_PARTITIONS;
}

partition_set
partitions_existing(unsigned subscription)
{
    partition_set set = 0;
    for (int name = 0; name < TOPIC_NAMES; name++) {
        const struct topic_image *topic = find_topic(name);
        if (topic && subscription >> name & 1)
            set |= first_partitions(index_of(&topic->id), topic->partition_count);
    }
    return set;
}

partition_set
partitions_ambiguous(void)
{
    partition_set set = 0;
    for (int index = 0; index < known_count; index++)
        if (deleted_names >> known[index].name & 1)
            set |= first_partitions(index, TOPIC_PARTITIONS);
    return set;
}

partition_set
partitions_by_id(const struct uuid *id, const int32_t *partitions, int32_t count)
{
    partition_set set = 0;
    int index = index_of(id);
    MUST(index < known_count);
    for (int32_t i = 0; i < count; i++) {
        MUST(partitions[i] >= 0 && partitions[i] < TOPIC_PARTITIONS);
        set |= (partition_set)1 << (index * TOPIC_PARTITIONS + partitions[i]);
    }
    return set;
}

partition_set
partitions_by_name(const char *name, const int32_t *partitions, int32_t count)
{
    const struct topic_image *topic = image_find_topic(sim_metadata(), name);
    return topic ? partitions_by_id(&topic->id, partitions, count) : 0;
}

void
partitions_list(partition_set set, struct partition_list *list)
{
    list->count = 0;
    for (int index = 0; index < known_count; index++) {
        struct listed_topic *topic = &list->topics[list->count];
        *topic =
            (struct listed_topic){.name = topic_names[known[index].name], .id = known[index].id};
        for (int32_t i = 0; i < TOPIC_PARTITIONS; i++)
            if (set >> (index * TOPIC_PARTITIONS + i) & 1)
                topic->partitions[topic->count++] = i;
        list->count += topic->count > 0;
    }
}

int32_t
subscription_names(unsigned subscription, const char *names[TOPIC_NAMES])
{
    int32_t count = 0;
    for (int name = 0; name < TOPIC_NAMES; name++)
        if (subscription >> name & 1)
            names[count++] = topic_names[name];
    return count;
}

unsigned
subscription_of(const char *const *names, int32_t count)
{
    unsigned subscription = 0;
    for (int32_t i = 0; i < count; i++)
        for (int name = 0; name < TOPIC_NAMES; name++)
            subscription |= (strcmp(names[i], topic_names[name]) == 0 ? 1U : 0U) << name;
    return subscription;
}
