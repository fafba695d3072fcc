/* SPDX-License-Identifier: Apache-2.0
 * A member with the state machine of libbus. This file stands in for the membership thread and for
 * bus_poll(), which take turns. The state machine alone decides when the session ends.
 */
#include "base/check.h"
#include "group/member.h"
#include "sim/cluster/consumer_group/application.h"
#include "sim/cluster/consumer_group/member.h"

#include <stdio.h>
#include <stdlib.h>

enum { RETRY_MS = 50, ARENA_BYTES = 1 << 16, STEPS_PER_LONG_JOB = 500 };

static struct libbus_member {
    struct member member;
    unsigned subscription;
    partition_set taken; /* the assignment that the application has taken */
    enum { LIBBUS_POLLING, LIBBUS_REVOKING, LIBBUS_LEAVING } state;
    int64_t next_poll_ms;
} members[MEMBERS];

static void
subscribe(const struct sim_member *m)
{
    static const char *const patterns[ALL_TOPIC_NAMES + 1] = {NULL, "^x", "^y", "^[xy]"};
    struct libbus_member *l = &members[m->index];
    const char *names[TOPIC_NAMES] = {patterns[m->subscription]};
    int32_t count = m->uses_pattern ? 1 : subscription_names(m->subscription, names);
    MUST(member_subscribe(&l->member, sim_now(), names, (size_t)count) == 0);
    l->subscription = m->subscription;
}

static void
start(struct sim_member *m)
{
    struct libbus_member *l = &members[m->index];
    member_fini(&l->member);
    *l = (struct libbus_member){0};

    snprintf(m->id, sizeof m->id, "libbus-%d", m->process);
    member_init(&l->member, &(struct member_config){.group_id = sim_group_id(sim_member_group(m)),
                                .member_id = m->id,
                                .instance_id = m->instance_id,
                                .assignor = m->assignor,
                                .session_ms = m->session_ms,
                                .poll_ms = m->rebalance_ms,
                                .retry_ms = RETRY_MS});
    subscribe(m);
}

/** Copies what the checks need from the state machine. */
static void
publish(struct sim_member *m)
{
    const struct member *member = &members[m->index].member;
    m->session_end_ms = member->epoch > 0 ? member_lease_ms(member) : 0;
    if (member->epoch == 0)
        sim_member_reset(m);
}

/* ---- the membership thread ------------------------------------------------------------------- */

static void
receive(struct sim_member *m)
{
    struct member *member = &members[m->index].member;
    const struct consumer_group_heartbeat_response *response = sim_member_receive(m);
    if (!response) {
        if (member->heartbeat.state != HEARTBEAT_NONE && sim_is_idle(&m->connection))
            member_on_disconnect(member, sim_now());
        return;
    }

    if (response->error_code == 0 && member->heartbeat.epoch == member->epoch) {
        sim_member_read_heartbeat(m, response);
        sim_member_renew(m, member->heartbeat.sent_ms);
    } else if (!sim_member_must_retry(m, response->error_code) && response->error_code != 0) {
        SIM_TRACE("member %d: node %d sends error %d", m->index, m->connection.node,
            response->error_code);
    }
    member_on_response(member, sim_now(), response);
}

static void
send_heartbeat(struct sim_member *m)
{
    struct consumer_group_heartbeat_request request;
    struct arena arena;
    arena_init(&arena, ARENA_BYTES);
    MUST(member_build_heartbeat(&members[m->index].member, &arena, &request) == 0);
    sim_member_send(m, API_CONSUMER_GROUP_HEARTBEAT, 1, &request, INT32_MAX);
    arena_fini(&arena);
}

static void
run_thread(struct sim_member *m)
{
    struct member *member = &members[m->index].member;
    int64_t until_ms;
    receive(m);
    switch (member_next(member, sim_now(), &until_ms)) {
    case MEMBER_WAIT:
        break;
    case MEMBER_SEND_HEARTBEAT:
        send_heartbeat(m);
        break;
    case MEMBER_END_WAIT:
        sim_end_wait(&m->connection);
        break;
    case MEMBER_DISCONNECT:
        sim_disconnect(&m->connection);
        member_on_disconnect(member, sim_now());
        break;
    }
    publish(m);
}

/* ---- the application's thread ---------------------------------------------------------------- */

static void
take_assignment(struct libbus_member *l)
{
    struct member_partition *list;
    size_t count;
    MUST(member_take_assignment(&l->member, &list, &count) == 0);
    l->taken = 0;
    for (size_t i = 0; i < count; i++)
        l->taken |= partitions_by_id(&list[i].topic_id, &list[i].partition, 1);
    free(list);
    l->state = LIBBUS_REVOKING;
}

static void
leave(struct sim_member *m)
{
    struct consumer_group_heartbeat_request request;
    members[m->index].state = LIBBUS_LEAVING;
    sim_member_reset(m);
    sim_disconnect(&m->connection);
    if (member_build_leave(&members[m->index].member, &request))
        sim_member_send(m, API_CONSUMER_GROUP_HEARTBEAT, 1, &request, m->session_ms);
}

/** A revocation can keep the application in one poll for many steps. */
static void
run_poll(struct sim_member *m)
{
    struct libbus_member *l = &members[m->index];
    if (l->state == LIBBUS_POLLING) {
        if (l->subscription != m->subscription)
            subscribe(m);
        member_on_poll(&l->member, sim_now(), INT64_MAX);
        if (member_pending_action(&l->member) == MEMBER_ACTION_LOST) {
            application_lose(m);
            member_on_lost(&l->member);
            l->taken = 0;
        } else if (member_pending_action(&l->member) == MEMBER_ACTION_ASSIGN) {
            take_assignment(l);
        }
        publish(m);
    }

    if (!application_reconcile(m, m->is_closing ? 0 : l->taken))
        return;

    if (l->state == LIBBUS_REVOKING)
        member_on_revoked(&l->member);
    l->state = LIBBUS_POLLING;
    member_on_poll(&l->member, sim_now(), sim_now());
    publish(m);

    if (m->is_closing)
        leave(m);
    else if (random_below(STEPS_PER_LONG_JOB) == 0)
        l->next_poll_ms = sim_now() + random_between(1, 2 * m->rebalance_ms);
}

static void
step(struct sim_member *m)
{
    struct libbus_member *l = &members[m->index];
    if (l->state == LIBBUS_LEAVING) {
        (void)sim_member_receive(m);
        if (sim_is_idle(&m->connection))
            sim_member_end(m);
        return;
    }

    run_thread(m);
    if (l->member.failure < 0) {
        SIM_MUST(m->instance_id && l->member.failure == -BUS_ERR_FENCED_INSTANCE_ID,
            "member %d: unexpected error %d", m->index, -l->member.failure);
        sim_member_end(m);
    } else if (!sim_fault_lasts(l->next_poll_ms)) {
        run_poll(m);
    }
}

const struct sim_protocol sim_libbus_protocol = {
    .name = "libbus", .replaces = true, .start = start, .step = step};
