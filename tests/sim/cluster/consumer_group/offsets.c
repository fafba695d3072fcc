/* SPDX-License-Identifier: Apache-2.0
 * The model "group-offsets": groups that run now and then, while their topics grow and their
 * coordinator crashes. One client does everything in turn, so the right result is always known.
 *
 * - Added partitions: a group starts at 0 in a partition that has appeared since it subscribed,
 * even if it had no coordinator then. It gets no offset for an older one, nor if it only commits.
 * - Lifetime: an offset lasts for offsets.retention.minutes plus the retention of its topic, and
 * for ever if the topic is compacted or has no limit of age.
 * - Space: above a half of groups.max, the longest-idle group expires sooner, and no other.
 * - Lost host: a member with a session of 10 s is removed within 15 s of the loss of its host, even
 *   if its coordinator was there too.
 */
#include "base/trace.h"
#include "coordinator/state_log/state_log.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/machine/network.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/operator/proposal.h"

#include <inttypes.h>
#include <stdio.h>

enum {
    RECOVERY_MS = 60000,
    OFFSETS_RETENTION_MS = 60000,
    SHORT_RETENTION_MS = 30000,
    SESSION_MS = 10000,
    TAKEOVER_MS = 15000,
    ROUNDS = 5,
};

/* The groups subscribe to the first two topics, of which the second is created later. */
enum { OLD, NEW, SHORT, COMPACTED, TOPIC_COUNT, PARTITIONS_MAX = 2 + ROUNDS };
static const char *topics[TOPIC_COUNT] = {"s-old", "s-new", "short", "compacted"};

enum { BY_NAME, BY_PATTERN, CLASSIC, ONLY_COMMITS, GROUP_COUNT };
static const char *groups[GROUP_COUNT] = {"by-name", "by-pattern", "classic", "only-commits"};

enum start { NO_OFFSET, BEGINNING, COMMITTED };
static enum start expected[GROUP_COUNT][TOPIC_COUNT][PARTITIONS_MAX];

static struct sim_connection connection;
static char classic_id[128];
static int64_t short_commit_ms; /* just before the only commit for the topic SHORT */

/* ---- steps ----------------------------------------------------------------------------------- */

static void
step(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    cluster.sim->step++;
    sim_cluster_step_brokers();
}

static void
pass(int64_t ms)
{
    for (int64_t end_ms = sim_now() + ms; sim_now() < end_ms && !cluster.sim->failed;)
        step();
}

/** Takes a step of a wait that began at `since_ms`. Returns false once the run has failed. */
static bool
may_wait(int64_t since_ms, const char *what)
{
    step();
    SIM_MUST(sim_now() < since_ms + RECOVERY_MS, "no recovery: cannot %s", what);
    return !cluster.sim->failed;
}

/** Sends a request to the coordinator once it has the latest metadata. Returns NULL on failure. */
static const void *
call(int16_t key, int16_t version, const void *request)
{
    int32_t node = sim_partition(OFFSETS_TOPIC)->leader;
    if (node != connection.node)
        sim_disconnect(&connection);
    if (node <= 0 || !sim_broker_is_serving(node) ||
        sim_broker(node)->controller->applied_index < sim_metadata_index() ||
        !sim_connect(&connection, node))
        return NULL;

    sim_send(&connection, key, version, request);
    const void *response = NULL;
    while (!sim_is_idle(&connection) && !(response = sim_receive(&connection)))
        step();
    return response;
}

/* ---- the operator ---------------------------------------------------------------------------- */

static int32_t
count_partitions(int topic)
{
    const struct topic_image *found = image_find_topic(sim_metadata(), topics[topic]);
    return found ? found->partition_count : 0;
}

static void
propose(const struct metadata_record *record)
{
    int32_t via = random_node();
    if (sim_broker_is_serving(via) && controller_is_registered(sim_broker(via)->controller))
        sim_propose(via, record);
}

/** Adds a partition to a topic, or creates the topic with one. */
static void
grow(int topic)
{
    int32_t count = count_partitions(topic);
    struct sim_settings s = {
        {{"cleanup.policy", "compact", SETTING_OP_SET}}, .count = topic == COMPACTED};
    sim_settings_add(&s, "retention.ms", topic >= SHORT ? SHORT_RETENTION_MS : -1);
    const struct metadata_record create = {.type = METADATA_TOPIC_CREATE,
        .name = topics[topic],
        .id = {{200, (uint8_t)topic}},
        .topic.partition_count = 1,
        .factor = 2, /* a broker may be down */
        .settings = s.changes,
        .setting_count = s.count};
    const struct metadata_record add = {
        .type = METADATA_TOPIC_ADD_PARTITIONS, .id = create.id, .topic.partition_count = count + 1};

    for (int64_t since_ms = sim_now();
         count_partitions(topic) == count && may_wait(since_ms, "add a partition");)
        if (random_chance(20))
            propose(count == 0 ? &create : &add);
}

static void
set(const char *name, unsigned id, int64_t value)
{
    for (int64_t since_ms = sim_now(); settings_int(&sim_metadata()->settings, id) != value &&
                                       may_wait(since_ms, "change a setting");) {
        int32_t via = random_node();
        if (sim_broker_is_serving(via) && controller_is_registered(sim_broker(via)->controller))
            sim_propose_setting(via, name, value);
    }
}

/* ---- requests -------------------------------------------------------------------------------- */

static bool
try_heartbeat(int group, int32_t epoch)
{
    const struct consumer_group_heartbeat_response *response = call(API_CONSUMER_GROUP_HEARTBEAT, 1,
        &(struct consumer_group_heartbeat_request){.group_id = groups[group],
            .member_id = "member",
            .member_epoch = epoch,
            .rebalance_timeout_ms = SESSION_MS,
            .subscribed_topic_names = topics,
            .subscribed_topic_names_count = group == BY_NAME ? 2 : 0,
            .subscribed_topic_regex = group == BY_PATTERN ? "s-.*" : NULL,
            .session_timeout_ms = SESSION_MS});
    return response && response->error_code == 0;
}

static bool
try_classic_join(void)
{
    static const uint8_t subscription[] = "\0\0\0\0\0\2\0\5s-old\0\5s-new\0\0\0";
    struct join_group_request_protocol protocol = {"range", {subscription, sizeof subscription}};
    const struct join_group_response *joined = call(API_JOIN_GROUP, 3,
        &(struct join_group_request){.group_id = groups[CLASSIC],
            .session_timeout_ms = 2000,
            .rebalance_timeout_ms = 500,
            .member_id = "",
            .protocol_type = "consumer",
            .protocols = &protocol,
            .protocols_count = 1});
    if (!joined || joined->error_code != 0)
        return false;

    snprintf(classic_id, sizeof classic_id, "%s", joined->member_id);
    const struct sync_group_response *synced = call(API_SYNC_GROUP, 2,
        &(struct sync_group_request){.group_id = groups[CLASSIC],
            .generation_id = joined->generation_id,
            .member_id = classic_id});
    return synced && synced->error_code == 0;
}

static void
join(int group)
{
    int64_t since_ms = sim_now();
    while (group != ONLY_COMMITS &&
           !(group == CLASSIC ? try_classic_join() : try_heartbeat(group, 0)) &&
           may_wait(since_ms, "join"))
        ;
}

/** If this fails, the session expires instead. */
static void
leave(int group)
{
    if (group == CLASSIC)
        call(API_LEAVE_GROUP, 2,
            &(struct leave_group_request){.group_id = groups[group], .member_id = classic_id});
    else if (group != ONLY_COMMITS)
        try_heartbeat(group, -1);
}

/** Commits as a tool does, which succeeds once the group is empty. */
static void
commit(int group, int topic, int32_t partition)
{
    struct offset_commit_request_topic_partition entry = {
        .partition_index = partition, .committed_leader_epoch = -1, .committed_metadata = "mine"};
    struct offset_commit_request_topic list = {
        .name = topics[topic], .partitions = &entry, .partitions_count = 1};
    const struct offset_commit_request request = {.group_id = groups[group],
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &list,
        .topics_count = 1};

    for (int64_t since_ms = sim_now(); may_wait(since_ms, "commit");) {
        const struct offset_commit_response *response = call(API_OFFSET_COMMIT, 9, &request);
        if (response && response->topics->partitions->error_code == 0)
            break;
    }
    expected[group][topic][partition] = COMMITTED;
}

static enum start
fetch(int group, int topic, int32_t partition)
{
    struct offset_fetch_request_group_topic list = {
        .name = topics[topic], .partition_indexes = &partition, .partition_indexes_count = 1};
    struct offset_fetch_request_group requested = {
        .group_id = groups[group], .member_epoch = -1, .topics = &list, .topics_count = 1};

    for (int64_t since_ms = sim_now(); may_wait(since_ms, "fetch an offset");) {
        const struct offset_fetch_response *response = call(API_OFFSET_FETCH, 9,
            &(struct offset_fetch_request){.groups = &requested, .groups_count = 1});
        if (!response || response->groups->error_code != 0)
            continue;

        const struct offset_fetch_response_group_topic_partition *p =
            response->groups->topics->partitions;
        if (p->error_code == 0 && p->committed_offset < 0)
            return NO_OFFSET;
        if (p->error_code == 0)
            return p->metadata[0] ? COMMITTED : BEGINNING;
    }
    return NO_OFFSET;
}

/* ---- the rules ------------------------------------------------------------------------------- */

static void
check_starts(int group)
{
    for (int topic = OLD; topic <= NEW; topic++)
        for (int32_t p = 0; p < count_partitions(topic); p++) {
            enum start start = fetch(group, topic, p), right = expected[group][topic][p];
            SIM_MUST(start == right, "%s: group %s has the start %d in %s-%d, and not %d",
                right == COMMITTED ? "lifetime" : "added partitions", groups[group], start,
                topics[topic], p, right);
        }
}

/** Returns true if the offset for the topic SHORT has expired. */
static bool
check_lifetimes(void)
{
    SIM_MUST(fetch(ONLY_COMMITS, COMPACTED, 0) == COMMITTED,
        "lifetime: the offset of a compacted topic has expired");

    bool has_expired = fetch(ONLY_COMMITS, SHORT, 0) != COMMITTED;
    SIM_MUST(
        !has_expired || sim_now() - short_commit_ms >= OFFSETS_RETENTION_MS + SHORT_RETENTION_MS,
        "lifetime: an offset has expired after %" PRId64 " ms", sim_now() - short_commit_ms);
    return has_expired;
}

static const char *
cluster_problem(void)
{
    const struct partition_info *p = sim_partition(OFFSETS_TOPIC);
    if (!p || p->leader <= 0 || p->isr_count < cluster.size)
        return OFFSETS_TOPIC " has not recovered";
    return sim_cluster_leader_problem();
}

/** Adds a partition while the coordinator is down. Some groups have a member, and some do not. */
static void
run_round(void)
{
    for (int group = 0; group < GROUP_COUNT; group++)
        if (random_chance(30))
            join(group);

    enum sim_crash crash = (enum sim_crash)random_below(CRASH_KINDS);
    sim_broker_crash(sim_partition(OFFSETS_TOPIC)->leader, crash, random_between(1, 4000));
    int topic = random_chance(50) ? OLD : NEW;
    grow(topic);
    for (int group = 0; group < ONLY_COMMITS; group++)
        expected[group][topic][count_partitions(topic) - 1] = BEGINNING;
    sim_cluster_run_until_solved(step, cluster_problem, "no recovery", RECOVERY_MS);

    for (int group = 0; group < GROUP_COUNT; group++) {
        if (random_chance(30))
            continue;
        join(group);
        check_starts(group);
        leave(group);
        if (random_chance(50))
            commit(group, topic, count_partitions(topic) - 1);
    }
    check_lifetimes();
}

static bool
may_have_member(int group)
{
    const struct consumer_group_describe_response *response = call(API_CONSUMER_GROUP_DESCRIBE, 1,
        &(struct consumer_group_describe_request){
            .group_ids = &groups[group], .group_ids_count = 1});
    return !response || response->groups->error_code != 0 || response->groups->members_count > 0;
}

/** The host falls silent without closing a connection, as when its cable is pulled. */
static void
lose_host(void)
{
    cluster.has_local_clients = true;
    join(BY_NAME);
    int32_t lost = connection.node;
    int64_t lost_ms = sim_now();
    cluster.is_calm = false;
    for (int32_t node = 1; node <= cluster.size; node++) {
        if (node == lost)
            continue;
        sim_network_block(lost, node, INT64_MAX);
        sim_network_block(node, lost, INT64_MAX);
    }

    while ((sim_partition(OFFSETS_TOPIC)->leader == lost || may_have_member(BY_NAME)) &&
           may_wait(lost_ms, "remove the member"))
        ;
    int64_t elapsed_ms = sim_now() - lost_ms;
    SIM_TRACE("the member of the lost host is removed after %" PRId64 " ms", elapsed_ms);
    SIM_MUST(elapsed_ms >= SESSION_MS && elapsed_ms <= TAKEOVER_MS,
        "lost host: its member is removed after %" PRId64 " ms", elapsed_ms);

    cluster.is_calm = true;
    sim_cluster_run_until_solved(step, cluster_problem, "no recovery", RECOVERY_MS);
}

/** Leaves the groups idle for long, and then lowers groups.max until one of the three must go. */
static void
age_groups(void)
{
    int oldest = (int)random_below(ONLY_COMMITS);
    for (int i = 0; i < ONLY_COMMITS; i++) {
        join((oldest + i) % ONLY_COMMITS);
        leave((oldest + i) % ONLY_COMMITS);
        commit((oldest + i) % ONLY_COMMITS, OLD, 0);
        pass(3000);
    }

    for (int64_t end_ms = sim_now() + OFFSETS_RETENTION_MS + 2000;
         sim_now() < end_ms && !cluster.sim->failed; pass(2000))
        check_lifetimes();
    for (int64_t since_ms = sim_now();
         !check_lifetimes() && may_wait(since_ms, "expire an offset");)
        pass(2000);
    for (int group = 0; group < GROUP_COUNT; group++)
        check_starts(group);

    set("groups.max", BROKER_GROUPS_MAX, 4);
    pass(5000);
    for (int group = 0; group < GROUP_COUNT; group++)
        SIM_MUST((fetch(group, OLD, 0) == NO_OFFSET) == (group == oldest),
            "space: group %s has %s, and group %s was idle for longest", groups[group],
            group == oldest ? "not expired" : "expired", groups[oldest]);
}

/* ---- a run ----------------------------------------------------------------------------------- */

static void
step_operator(void)
{
    sim_operator_step();

    /* This creates __consumer_offsets, at a broker that knows the operator's settings for it. */
    (void)sim_receive(&connection);
    if (!sim_partition(OFFSETS_TOPIC) && sim_is_idle(&connection) && sim_broker_is_serving(1) &&
        image_find_topic(&sim_broker(1)->controller->image, sim_topic_name(0)) &&
        sim_connect(&connection, 1))
        sim_send(&connection, API_FIND_COORDINATOR, 3,
            &(struct find_coordinator_request){.key = groups[0]});
    step();
}

/** Lets the groups subscribe while OLD has two partitions. An offset keeps each from expiring. */
static void
set_up(void)
{
    sim_cluster_run_until_solved(step_operator, cluster_problem, "no start", RECOVERY_MS);
    sim_disconnect(&connection);
    if (cluster.sim->failed)
        return;

    set("leader.imbalance.check.interval.ms", BROKER_LEADER_IMBALANCE_CHECK_INTERVAL_MS, 0);
    set("offsets.retention.minutes", BROKER_OFFSETS_RETENTION_MINUTES,
        OFFSETS_RETENTION_MS / 60000);
    set("offsets.retention.check.interval.ms", BROKER_OFFSETS_RETENTION_CHECK_INTERVAL_MS, 1000);
    grow(OLD);
    grow(OLD);
    grow(SHORT);
    grow(COMPACTED);

    /* A broker schedules its first check when it starts. */
    for (int32_t node = 1; node <= cluster.size; node++) {
        sim_broker_crash(node, CRASH_KILL, 0);
        pass(500);
        sim_cluster_run_until_solved(step, cluster_problem, "no start", RECOVERY_MS);
    }

    for (int group = 0; group < GROUP_COUNT; group++) {
        commit(group, OLD, 0);
        join(group);
        check_starts(group);
        leave(group);
    }
    short_commit_ms = sim_now();
    commit(ONLY_COMMITS, SHORT, 0);
    commit(ONLY_COMMITS, COMPACTED, 0);
}

static void
run_offsets(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    cluster.size = 3;
    cluster.step_ms = 80;
    cluster.session_ms = 2000;
    cluster.is_calm = cluster.keeps_records = true;
    cluster.is_mixed = true; /* all brokers join first, and __consumer_offsets has one partition */
    sim_cluster_init();
    set_up();

    for (int round = 0; round < ROUNDS && !sim->failed; round++)
        run_round();
    if (!sim->failed)
        lose_host();
    if (!sim->failed)
        age_groups();

    sim_connection_fini(&connection);
    if (!sim->failed)
        sim_brokers_close();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_offsets);
}

const struct sim_model sim_group_offsets = {
    .name = "group-offsets",
    .invariant = "a group reads added partitions, and its offsets outlive their records",
    .steps = 2000,
    .seeds = 4,
    .run = run,
};
