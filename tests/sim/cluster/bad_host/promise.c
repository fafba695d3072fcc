/* SPDX-License-Identifier: Apache-2.0
 * The time limit and the health reports.
 */
#include "sim/cluster/bad_host/promise.h"

#include "api/status/health.h"
#include "base/check.h"
#include "base/math.h"
#include "coordinator/offsets/offsets.h"
#include "protocol/arena.h"
#include "replication/component.h"
#include "replication/replica_state.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    WAIT_MS_MAX = 15000,
    UNREPORTED_MS_MAX = 11000, /* 10 s, and the time in which a request reaches the leader */
    UNOPENED_MS_MAX = 30000,   /* in which a disk that fails half of the time lets a log open */
    ARENA_BYTES = 1 << 20,
};

static int64_t start_ms, extension_ms;
static int64_t producer_excused_ms[TOPICS];
static int64_t down_ms[NODES]; /* when each broker was last down */
static int64_t resumed_ms;     /* when the partitions first had their ISRs again after that */

/** Returns the report of a broker, which is valid until the next call, or NULL if it is silent. */
static const struct health_report *
query_health(int32_t node)
{
    static struct arena arena;
    static struct health_report report;
    if (!sim_broker_is_serving(node))
        return NULL;

    arena_fini(&arena);
    arena_init(&arena, ARENA_BYTES);
    MUST(health_check(sim_broker_enter(node)->api, NULL, &arena, &report) == 0);
    sim_broker_leave();
    return &report;
}

void
promise_restart_clock(void)
{
    start_ms = sim_now();
}

void
promise_extend(int64_t ms)
{
    extension_ms = ms;
}

void
promise_excuse_producer(int topic)
{
    producer_excused_ms[topic] = sim_now();
}

int64_t
promise_elapsed_ms(void)
{
    return sim_now() - start_ms;
}

/* Checks that a client has not waited too long, and that health reports a long wait. */
static void
check_wait(int topic, bool is_commit)
{
    const char *what = is_commit ? "an offset commit" : "a producer";
    struct sim_wait wait = is_commit ? sim_commit_wait(topic) : sim_producer_wait(topic);
    int64_t excused_ms = is_commit ? 0 : producer_excused_ms[topic];
    if (wait.since_ms == 0)
        return;

    int64_t waited_ms = sim_now() - max_i64(wait.since_ms, max_i64(start_ms, excused_ms));
    SIM_MUST(waited_ms <= WAIT_MS_MAX + extension_ms,
        "%s: %s on a healthy host has waited for more than 15 s", sim_topic_name(topic), what);

    /* The faulty host may start last, and cannot know of the wait before then. */
    bool must_report = waited_ms > UNREPORTED_MS_MAX && wait.node > 0 &&
                       sim_now() - max_i64(down_ms[wait.node], resumed_ms) > UNREPORTED_MS_MAX;

    /* A coordinator also waits for the committed records, and their leader reports that stall. */
    int32_t leader = must_report && is_commit ? sim_partition(sim_topic_name(topic))->leader : -1;
    if (leader > 0 && promise_is_reported_by(leader, "could not commit"))
        return;

    const struct health_report *report = must_report ? query_health(wait.node) : NULL;
    SIM_MUST(!report || report->severity != HEALTH_OK,
        "%s: the health of node %d is OK, although %s has waited for %" PRId64 " ms",
        sim_topic_name(topic), wait.node, what, waited_ms);
}

static bool
is_writable(const char *name)
{
    const struct topic_image *topic = image_find_topic(sim_metadata(), name);
    const struct partition_info *p = topic ? topic->partitions : NULL;
    return p && p->leader > 0 && image_has_min_isr(topic, p);
}

/**
 * Updates `resumed_ms`. After a restart of healthy brokers, health first reports the small ISRs. A
 * stall can begin only when the partitions are writable again.
 */
static void
follow_restart(void)
{
    static bool was_unwritable;
    bool has_restarted = false, is_all_writable = is_writable(OFFSETS_TOPIC);
    for (int32_t node = 1; node <= cluster.size; node++)
        has_restarted |= node != cluster.bad_host && down_ms[node] > resumed_ms;
    for (int topic = 0; topic < TOPICS; topic++)
        is_all_writable &= is_writable(sim_topic_name(topic));

    if (has_restarted && was_unwritable && is_all_writable)
        resumed_ms = sim_now();
    was_unwritable = !is_all_writable;
}

void
promise_step(void)
{
    follow_restart();

    /* The promise is about one bad host, so no time counts while another one is down. */
    for (int32_t node = 1; node <= cluster.size; node++) {
        if (sim_broker(node))
            continue;
        down_ms[node] = sim_now();
        if (node != cluster.bad_host)
            promise_restart_clock();
    }

    for (int topic = 0; topic < TOPICS; topic++) {
        check_wait(topic, false);
        check_wait(topic, true);
    }
}

static bool
names_bad_host(const char *message)
{
    char with_host[32], with_title[32];
    snprintf(with_host, sizeof with_host, "%d (host", cluster.bad_host);
    snprintf(with_title, sizeof with_title, "broker %d", cluster.bad_host);
    return strstr(message, with_host) || strstr(message, with_title);
}

bool
promise_is_reported_by(int32_t node, const char *words)
{
    const struct health_report *report = query_health(node);
    for (size_t i = 0; report && i < report->count; i++) {
        const char *message = report->problems[i].message;
        if (strstr(message, words) && names_bad_host(message))
            return true;
    }
    return false;
}

static bool
is_reported(const char *words)
{
    for (int32_t node = 1; node <= cluster.size; node++)
        if (node != cluster.bad_host && promise_is_reported_by(node, words))
            return true;
    return false;
}

/** Returns true if the bad host cannot open the log of a replica, and its own health is not OK. */
static bool
reports_unopened_log(void)
{
    const struct health_report *report = query_health(cluster.bad_host);
    if (!report || report->count == 0)
        return false;

    const struct replica *replica = sim_broker(cluster.bad_host)->replication->replicas;
    while (replica && (replica->log || replica->failing_ms < 0))
        replica = replica->hh.next;
    return replica != NULL;
}

void
promise_check_report(const char *words, void (*step)(void))
{
    /* A broker that has only just managed to start is no longer down, and not yet diagnosed. */
    int64_t due_ms =
        sim_broker(cluster.bad_host) ? down_ms[cluster.bad_host] + UNREPORTED_MS_MAX : 0;
    int64_t latest_ms = due_ms + UNOPENED_MS_MAX;
    while (sim_now() < due_ms && !is_reported(words) && !cluster.sim->failed) {
        /* A broker tells the others of a failed flush, which needs an open log. Until then, only
         * its own health names the cause. */
        if (reports_unopened_log())
            due_ms = min_i64(sim_now() + UNREPORTED_MS_MAX, latest_ms);
        step();
    }

    for (int32_t node = 1; node <= cluster.size; node++) {
        const struct health_report *report = query_health(node);
        for (size_t i = 0; report && i < report->count; i++)
            SIM_TRACE("the health of node %d: %s", node, report->problems[i].message);
    }

    SIM_MUST(is_reported(words), "the health of no other broker names node %d and says \"%s\"",
        cluster.bad_host, words);
}

/** Returns true for the report, which lasts a day, of a loss that the run has really caused. */
static bool
is_expected_loss(const struct health_problem *problem)
{
    /* A member may pause for longer than the retention, which then passes its committed offset. */
    if (strcmp(problem->check, "unread_records_deleted") == 0)
        return cluster.has_retention;

    /* The fault has hit all copies of a batch. */
    bool has_one_subject = strchr(problem->message, '(') == strrchr(problem->message, '(');
    return sim_history_has_excused_batch() && has_one_subject &&
           strstr(problem->message, "(records were corrupt or missing on all replicas)");
}

const char *
promise_health_problem(void)
{
    for (int32_t node = 1; node <= cluster.size; node++) {
        const struct health_report *report = query_health(node);
        for (size_t i = 0; report && i < report->count; i++)
            if (!is_expected_loss(&report->problems[i]))
                return report->problems[i].message;
    }
    return NULL;
}
