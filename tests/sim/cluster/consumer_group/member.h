/* SPDX-License-Identifier: Apache-2.0
 * The members of the model "consumer-group", and what their protocols share. A struct sim_member
 * is a place in a group, in which one process after another runs.
 */
#ifndef SIM_CLUSTER_CONSUMER_GROUP_MEMBER_H
#define SIM_CLUSTER_CONSUMER_GROUP_MEMBER_H

#include "sim/cluster/clients/connection.h"
#include "sim/cluster/consumer_group/partitions.h"

enum {
    GROUPS = 3,
    GROUP_MEMBERS = 5,
    MEMBERS = GROUPS * GROUP_MEMBERS,
    ID_BYTES = 128,
    HEARTBEAT_MS_MAX = 500,
};

struct sim_member;

/** A kind of member. */
struct sim_protocol {
    const char *name;
    bool is_classic;
    bool replaces; /* a static member fences a predecessor that still runs */
    void (*start)(struct sim_member *m);
    /** Runs the process once. It ends by itself once `is_closing` is set. */
    void (*step)(struct sim_member *m);
};

extern const struct sim_protocol sim_eager_protocol;       /* JoinGroup; revokes all first */
extern const struct sim_protocol sim_cooperative_protocol; /* JoinGroup with KIP-429 */
extern const struct sim_protocol sim_kafka_protocol;       /* KIP-848 as in Kafka's clients */
extern const struct sim_protocol sim_libbus_protocol;      /* libbus/group/member.h */

struct sim_member {
    int index;                           /* in sim_members */
    const struct sim_protocol *protocol; /* NULL while no process runs */
    int32_t process;                     /* a number that no other process has */

    /* The settings of the process. */
    const char *instance_id; /* static; NULL for a dynamic member */
    const char *assignor;    /* static; NULL for the default */
    unsigned subscription;
    bool uses_pattern;
    int32_t session_ms, rebalance_ms;
    bool is_closing;

    /* Its faults. */
    int64_t paused_until_ms, unreachable_until_ms;
    int64_t delayed_until_ms; /* its next response; then it becomes unreachable. Or 0. */

    /* What the coordinator has sent it. */
    char id[ID_BYTES];
    int32_t epoch; /* or generation; 0 while it is joining or leaving */
    partition_set assigned;
    partition_set withdrawn; /* all that has left `assigned`, until the checks clear it */
    int64_t assigned_step;   /* when it received the epoch and the assignment */
    int64_t renewed_ms;      /* when it sent the last heartbeat that was answered */

    partition_set owned; /* the application reads these */
    /* It may have been removed after the first two of these times, and before the third. */
    int64_t session_end_ms, rebalance_end_ms, replaced_until_ms;

    struct sim_connection connection;
};

extern struct sim_member sim_members[MEMBERS];

#define EACH_MEMBER(m, group)                                                                      \
    for (struct sim_member *m = &sim_members[(group)*GROUP_MEMBERS];                               \
         m < &sim_members[((group) + 1) * GROUP_MEMBERS]; m++)

/** Returns the number of a member's group. */
static inline int
sim_member_group(const struct sim_member *m)
{
    return m->index / GROUP_MEMBERS;
}

/** Returns the id of a group. */
const char *sim_group_id(int group);

/** Returns true if a broker is serving, and knows that it is the latest coordinator. */
bool sim_is_coordinator(int32_t node);

/** Returns true if the member runs, and no rule allows the coordinator to have removed it. */
bool sim_member_is_valid(const struct sim_member *m);

/** Ends the process at once. The kernel closes its connections. */
void sim_member_end(struct sim_member *m);

/** Sends a request, usually to the coordinator, and gives it up after `timeout_ms`. */
void sim_member_send(
    struct sim_member *m, int16_t key, int16_t version, const void *request, int64_t timeout_ms);

/** Works like sim_receive(), but responses are also delayed, or lost with the connection. */
const void *sim_member_receive(struct sim_member *m);

/** Returns true, and disconnects, if an error says to find the coordinator and to try again. */
bool sim_member_must_retry(struct sim_member *m, int16_t error);

/** Records an epoch and an assignment from the coordinator. Call it before sim_member_renew(). */
void sim_member_assign(struct sim_member *m, int32_t epoch, partition_set assigned);

/** Records that the coordinator may have started the member's rebalance timeout. */
void sim_member_expect_rebalance(struct sim_member *m);

/** Starts a new session at `sent_ms`, when the answered request was sent. */
void sim_member_renew(struct sim_member *m, int64_t sent_ms);

/** Forgets the epoch and the assignment, before the member joins again or leaves. */
void sim_member_reset(struct sim_member *m);

/** Records a response to ConsumerGroupHeartbeat without an error, with sim_member_assign(). */
void sim_member_read_heartbeat(
    struct sim_member *m, const struct consumer_group_heartbeat_response *response);

#endif
