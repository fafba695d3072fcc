/* SPDX-License-Identifier: Apache-2.0
 * Torture scenario for the group coordinator: every request gets exactly one response, and a
 * rejected request leaves the group intact.
 */
#include "base/err.h"
#include "coordinator/group/group.h"
#include "torture/scenarios.h"

#include <stdio.h>
#include <string.h>

enum { MEMBERS = 3, TRIES = 4 };

struct client {
    struct group_waiter join, sync; /* must be first: the callbacks cast from them */
    struct group_pending_id *pending_ids;
    char id[32];
    int joins, syncs; /* responses received */
    enum bus_err error;
    int32_t generation;
};

static void
joined(void *context, struct group_waiter *waiter, const struct group_join_result *response)
{
    struct client *a = (struct client *)(void *)waiter;
    (void)context;
    a->joins++;
    a->error = response->error;
    if (!response->error || response->error == BUS_ERR_MEMBER_ID_REQUIRED)
        snprintf(a->id, sizeof a->id, "%s", response->member_id);
    if (!response->error)
        a->generation = response->group->generation;
}

static void
synced(void *context, struct group_waiter *waiter, const struct group_sync_result *response)
{
    struct client *a = (struct client *)(void *)(waiter - 1);
    (void)context;
    a->syncs++;
    a->error = response->error;
}

static int
save(void *context, const struct group *group, uint64_t number)
{
    (void)context;
    (void)group;
    (void)number;
    return GROUP_SAVED;
}

static void
join(struct groups *groups, struct client *a, const char *new_id, const char *instance_id)
{
    static const struct group_protocol protocols[] = {
        {"range", {(const uint8_t *)"metadata", 8}}, {"sticky", {NULL, 0}}};
    char own[32];
    snprintf(own, sizeof own, "%s", a->id);

    struct group_join request = {
        .group_id = "g",
        .member_id = own,
        .instance_id = instance_id,
        .new_id = new_id,
        .pending_ids = &a->pending_ids,
        .client_id = "client",
        .client_host = "host",
        .protocol_type = "consumer",
        .protocols = protocols,
        .protocol_count = 2,
        .session_timeout_ms = 6000,
        .rebalance_timeout_ms = 6000,
        .needs_known_id = true,
    };
    group_join(groups, 0, &request, &a->join);
}

/** Joins all members, retrying rejected requests. */
static int
join_all(struct groups *groups, struct client *clients)
{
    static const char *const new_ids[] = {"a", "b", "c"};
    for (int i = 0; i < MEMBERS; i++) {
        const char *instance = i == 2 ? "instance" : NULL;
        for (int try = 0; try < TRIES && !clients[i].join.member; try++)
            join(groups, &clients[i], new_ids[i], instance);
        if (!clients[i].join.member)
            return 1;
    }
    return 0;
}

static int
sync_all(struct groups *groups, struct client *clients)
{
    struct group_assignment assignments[MEMBERS];
    for (int i = 0; i < MEMBERS; i++)
        assignments[i] = (struct group_assignment){clients[i].id, {(const uint8_t *)"share", 5}};

    /* The leader, member 0, syncs last, so the other members have to wait for it. */
    for (int i = MEMBERS - 1; i >= 0; i--) {
        struct group_sync request = {
            .ref = {"g", clients[i].id, NULL, clients[i].generation},
            .assignments = assignments,
            .assignment_count = i == 0 ? MEMBERS : 0,
        };
        int before = clients[i].syncs;
        group_sync(groups, 7000, &request, &clients[i].sync);
        if (clients[i].syncs == before && !clients[i].sync.member)
            return 2;
    }

    for (int i = 0; i < MEMBERS; i++)
        if (clients[i].sync.member || clients[i].syncs != 1)
            return 3;
    return -(int)clients[0].error;
}

/** Restarts the static member, which indexes it under a new member id. */
static int
replace_static_member(struct groups *groups, struct client *clients)
{
    clients[2].id[0] = '\0';
    join(groups, &clients[2], "replacement", "instance");

    const struct group *group = groups_find(groups, "g");
    if (HASH_CNT(id_hh, group->by_id) != (unsigned)group->member_count)
        return 8;
    for (const struct group_member *m = group->first; m; m = m->next)
        if (group_member_find(group, m->id) != m)
            return 9;
    return -(int)clients[2].error;
}

static int
restore(struct groups *groups)
{
    static const struct group_image_member members[] = {
        {"m1", NULL, "c", "h", 6000, 6000, {(const uint8_t *)"s", 1}, {(const uint8_t *)"a", 1}, 0,
            {{0}}},
        {"m2", "i", "c", "h", 6000, 6000, {NULL, 0}, {NULL, 0}, 0, {{0}}},
    };
    const struct group_image image = {.id = "saved",
        .protocol_type = "consumer",
        .protocol = "range",
        .leader = "m2",
        .generation = 3,
        .members = members,
        .member_count = 2};

    int rc = groups_restore(groups, 7000, &image);
    const struct group *group = groups_find(groups, "saved");
    if (rc < 0)
        return group ? 4 : rc;
    return group->member_count == 2 && group->leader == group->first->prev ? 0 : 5;
}

static int
run_group(struct groups *groups, struct client *clients)
{
    int rc = join_all(groups, clients);
    if (rc > 0)
        return rc;

    for (int64_t now_ms = groups_deadline_ms(groups); now_ms <= 6000;
         now_ms = groups_deadline_ms(groups))
        groups_tick(groups, now_ms);

    for (int i = 0; i < MEMBERS; i++)
        if (clients[i].join.member || clients[i].error || clients[i].generation != 1)
            return groups_find(groups, "g")->state == GROUP_PREPARING ? -BUS_ERR_NO_MEMORY : 6;

    rc = sync_all(groups, clients);
    return rc != 0 ? rc : replace_static_member(groups, clients);
}

int
scenario_groups(void *unused)
{
    static const struct group_ops ops = {.joined = joined, .synced = synced, .save = save};
    static const struct group_config config = {3000, 6000, 60000, 10, 10, 1 << 20};
    struct client clients[MEMBERS] = {0};
    struct groups groups;
    (void)unused;
    groups_init(&groups, &ops, &config);

    int rc = run_group(&groups, clients);
    if (rc <= 0) {
        int restored = restore(&groups);
        rc = restored != 0 ? restored : rc;
    }

    for (int i = 0; i < MEMBERS; i++) {
        group_cancel(&groups, 7000, &clients[i].join);
        group_cancel(&groups, 7000, &clients[i].sync);
    }
    groups_fini(&groups);
    return groups.memory.total == 0 ? rc : 7;
}
