/* SPDX-License-Identifier: Apache-2.0
 * `cluster status`: shows the brokers, the controller and the health of the partitions, and
 * explains what is wrong, including all that the health checks of any broker report.
 *
 * Scripts run this command before they stop the next broker. So a problem is an error, and fails
 * the command, only if stopping a broker is not known to be safe; see
 * docs/design/administration.md.
 */
#include "busctl/cli/command.h"
#include "busctl/cli/replicas.h"
#include "busctl/cluster/health.h"
#include "busctl/cluster/health_queries.h"
#include "busctl/output/text.h"

#include <bus/cluster.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

enum { TEXT_BYTES = 4096, BROKERS_MAX = 64, NAMED_TOPICS_MAX = 5, USUAL_FACTOR = 3 };

static const struct opt_def options[] = {
    {'l', "local", NULL, "do not query the health of the other brokers", 0},
    {'t', "timeout", "SECONDS", "wait this long for each response (default 4)", 0},
    {0},
};

static const char *const examples[] = {
    "$0 cluster status",
    "$0 cluster status --json",
    NULL,
};

static const char *
state_of(const struct bus_broker_state *broker)
{
    if (broker->is_lost)
        return "lost";
    if (broker->is_fenced || !broker->is_reachable)
        return broker->is_fenced ? "fenced" : "unreachable";
    if (broker->is_removing)
        return "leaving";
    if (broker->is_draining)
        return broker->replicas > 0 ? "draining" : "drained";
    return "up";
}

static const char *
roles_of(const struct bus_broker_state *broker)
{
    if (broker->has_replica_role)
        return broker->has_voter_role ? "replica,voter" : "replica";
    return broker->has_voter_role ? "voter" : "none";
}

static void
put_brokers(struct out *out, const struct bus_cluster *cluster)
{
    struct bus_broker_state broker;
    out_list(out, "brokers");
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++) {
        char address[TEXT_BYTES];
        snprintf(address, sizeof address, strchr(broker.host, ':') ? "[%s]:%d" : "%s:%d",
            broker.host, broker.port);

        out_object(out, NULL);
        out_integer(out, "id", broker.id);
        out_text(out, "address", broker.port > 0 ? address : NULL);
        out_text(out, "state", state_of(&broker));
        out_boolean(out, "fenced", broker.is_fenced);
        out_boolean(out, "voter", broker.is_voter);
        out_integer(out, "leaders", broker.leaders);
        out_integer(out, "replicas", broker.replicas);
        out_offset(out, "last_heard_ms", broker.silent_ms);
        out_text(out, "roles", roles_of(&broker));
        out_offset(out, "max_metadata_version", broker.max_metadata_version);
        out_end(out);
    }
    out_end(out);
}

/* ---- problems -------------------------------------------------------------------------------- */

struct report {
    struct ctl *ctl;
    bool has_error;
};

/** The health check that has found a problem, and the brokers on which it has. */
struct source {
    const char *check;
    enum bus_problem_class problem_class;
    bool is_unsafe_to_stop; /* on any of them */
    int32_t nodes[BROKERS_MAX];
    size_t count;
};

/** Adds a problem to the JSON list, or prints it as a line of its own, since it is a sentence. */
static void
put_problem(struct report *report, bool is_error, const char *text, const struct source *source)
{
    const char *severity = is_error ? "error" : "warning";
    report->has_error |= is_error;
    if (!report->ctl->json) {
        char *visible = text_visible(text, strlen(text));
        printf("\n%s: %s\n", severity, visible ? visible : "out of memory");
        free(visible);
        return;
    }

    out_object(report->ctl->out, NULL);
    out_text(report->ctl->out, "severity", severity);
    out_text(report->ctl->out, "text", text);
    if (source) {
        out_text(report->ctl->out, "check", source->check);
        out_text(report->ctl->out, "class", health_class_text(source->problem_class));
        out_integers(report->ctl->out, "brokers", source->nodes, source->count);
    }
    out_end(report->ctl->out);
}

static void __attribute__((format(printf, 3, 4)))
add_problem(struct report *report, bool is_error, const char *format, ...)
{
    char text[TEXT_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    put_problem(report, is_error, text, NULL);
}

static void
check_voters(struct report *report, const struct bus_cluster *cluster)
{
    struct bus_broker_state broker;
    int candidates = 0, with_roles = 0;
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++) {
        candidates += broker.has_voter_role && !broker.is_lost;
        with_roles += broker_has_roles(&broker);
    }

    if (with_roles == 2 && candidates == 2)
        add_problem(report, false,
            "a cluster of two brokers cannot survive a crash, because the other one alone is no "
            "majority. Add a third with '%s cluster invite'; with node.roles=voter it is a "
            "witness, which stores no records. For a host that comes and goes, see the guide "
            "\"A second computer\".",
            report->ctl->program);
    else if (with_roles > 1 && candidates < 3)
        add_problem(report, false,
            "only %d broker%s may vote, so the crash of one voter stops the cluster. Run three "
            "with "
            "\"voter\" in node.roles.",
            candidates, candidates == 1 ? "" : "s");
}

static void
check_drains(struct report *report, const struct bus_cluster *cluster)
{
    struct bus_broker_state broker;
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++) {
        if (broker.is_draining && !broker.is_removing && broker.has_replica_role)
            add_problem(report, false,
                "broker %d takes no new replicas, and has %d left. Finish with '%s cluster remove "
                "%d' when it has none, or undo this with '%s cluster drain --cancel %d'.",
                broker.id, broker.replicas, report->ctl->program, broker.id, report->ctl->program,
                broker.id);
    }
}

static void
check_version(
    struct report *report, const struct bus_cluster *cluster, const struct bus_cluster_state *state)
{
    struct bus_broker_state broker;
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++)
        if (broker.max_metadata_version <= state->metadata_version)
            return;

    add_problem(report, false,
        "all brokers support a newer metadata.version than %d. Run '%s cluster upgrade' to enable "
        "its features; the brokers then cannot go back to an older busd.",
        state->metadata_version, report->ctl->program);
}

/**
 * Reports the errors that the snapshot of the cluster shows, if the health checks have found none.
 * The checks can miss one, because they omit the topics that are hidden from the user, and run a
 * moment after the snapshot was taken.
 */
static void
check_snapshot(
    struct report *report, const struct bus_cluster *cluster, const struct bus_cluster_state *state)
{
    struct bus_broker_state broker;
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++)
        if (broker_has_roles(&broker) &&
            (broker.is_lost || broker.is_fenced || !broker.is_reachable))
            add_problem(report, true, "broker %d is %s.", broker.id, state_of(&broker));

    if (state->controller < 0)
        add_problem(report, true, "no controller: the voters are electing one.");

    if (state->offline_partitions > 0 || state->under_min_isr_partitions > 0 ||
        state->under_replicated_partitions > 0)
        add_problem(report, true,
            "partitions lack a leader or in-sync replicas. If this lasts, run the command as a "
            "user that may describe all topics.");
}

/* ---- the health of each broker --------------------------------------------------------------- */

/** Returns true, and fills `*found`, if a broker has a problem with this message. */
static bool
find_problem(const struct health_query *query, const char *message, struct bus_problem *found)
{
    for (size_t i = 0; query->health && bus_health_get(query->health, i, found) == 0; i++)
        if (strcmp(found->message, message) == 0)
            return true;
    return false;
}

/**
 * Reports a problem once, with all brokers that have it. Does nothing if an earlier query has the
 * same problem, which was reported then.
 */
static void
add_health_problem(struct report *report, const struct health_queries *queries,
    const struct health_query *query, const struct bus_problem *problem)
{
    struct source source = {.check = problem->check, .problem_class = problem->problem_class};
    char ids[BROKERS_MAX * sizeof ", -2147483648"] = "", text[TEXT_BYTES];
    for (size_t i = 0; i < queries->count && source.count < BROKERS_MAX; i++) {
        const struct health_query *other = &queries->items[i];
        struct bus_problem same;
        if (!find_problem(other, problem->message, &same))
            continue;
        if (other < query)
            return;

        snprintf(ids + strlen(ids), sizeof ids - strlen(ids), "%s%d", ids[0] ? ", " : "",
            other->broker.id);
        source.nodes[source.count++] = other->broker.id;
        source.is_unsafe_to_stop |= same.is_unsafe_to_stop;
    }

    if (source.count > 1)
        snprintf(text, sizeof text, "brokers %s report: %s. Hint: %s.", ids, problem->message,
            problem->hint);
    else if (query->broker.port > 0)
        snprintf(text, sizeof text, "broker %s (%s) reports: %s. Hint: %s.", ids,
            query->broker.host, problem->message, problem->hint);
    else
        snprintf(text, sizeof text, "broker %s reports: %s. Hint: %s.", ids, problem->message,
            problem->hint);
    put_problem(report, source.is_unsafe_to_stop, text, &source);
}

static void
check_health(struct report *report, const struct health_queries *queries)
{
    struct bus_problem problem;
    for (size_t q = 0; q < queries->count; q++) {
        const struct health_query *query = &queries->items[q];
        if (!query->health)
            add_problem(report, true, "%s. Run '%s health' on %.255s, and see the busd log there.",
                query->error, report->ctl->program,
                query->broker.port > 0 ? query->broker.host : "its host");
        for (size_t i = 0; query->health && bus_health_get(query->health, i, &problem) == 0; i++)
            add_health_problem(report, queries, query, &problem);
    }
}

/* ---- topics with one replica ----------------------------------------------------------------- */

/** Returns the number of replicas to recommend for a topic. */
static int
recommended_factor(const struct bus_cluster *cluster)
{
    struct bus_broker_state broker;
    int count = 0;
    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++)
        count += broker.has_replica_role && !broker.is_draining && !broker.is_lost;
    return count < USUAL_FACTOR ? count : USUAL_FACTOR;
}

/** One replica is the default of a memory topic, and the controller replicates an internal one. */
static bool
is_unreplicated(struct bus *bus, const struct bus_topics *topics, size_t index)
{
    const char *name = bus_topics_name(topics, index);
    struct replica_summary summary;
    replicas_summarize(topics, index, &summary);
    return summary.factor == 1 && strcmp(name, "__consumer_offsets") != 0 &&
           !replicas_are_in_memory(bus, name);
}

/**
 * Names the topics that could be replicated, and are not, as after the growth of a cluster or a
 * restore. That may be intended, so it is no problem and no warning.
 */
static void
put_unreplicated_topics(struct ctl *ctl, struct bus *bus, const struct bus_cluster *cluster)
{
    struct bus_topics *topics = NULL;
    int factor = recommended_factor(cluster);
    bool has_topics = factor > 1 && bus_topics_fetch(bus, NULL, &topics) == 0;
    char names[TEXT_BYTES] = "";
    size_t count = 0;

    if (ctl->json)
        out_list(ctl->out, "unreplicated_topics");
    for (size_t i = 0; has_topics && i < bus_topics_count(topics); i++) {
        if (!is_unreplicated(bus, topics, i))
            continue;

        if (ctl->json) {
            out_object(ctl->out, NULL);
            out_text(ctl->out, "topic", bus_topics_name(topics, i));
            out_end(ctl->out);
        } else if (count++ < NAMED_TOPICS_MAX) {
            snprintf(names + strlen(names), sizeof names - strlen(names), "%s%s",
                names[0] ? ", " : "", bus_topics_name(topics, i));
        }
    }
    if (ctl->json)
        out_end(ctl->out);
    bus_topics_free(&topics);

    if (count > NAMED_TOPICS_MAX)
        snprintf(names + strlen(names), sizeof names - strlen(names),
            " and %zu more (see '%s topic list')", count - NAMED_TOPICS_MAX, ctl->program);
    if (count > 0)
        printf("\nnote: topics with one replica, which depend on a single host: %s. To replicate "
               "them, run '%s topic alter -r %d TOPIC...'.\n",
            names, ctl->program, factor);
}

/* ---- the command ----------------------------------------------------------------------------- */

/** Prints the status. Returns CTL_FAILED if it is not safe to stop the next broker. */
static int
print(struct ctl *ctl, struct bus *bus, const struct bus_cluster *cluster,
    const struct health_queries *queries)
{
    struct out *out = ctl->out;
    struct report report = {.ctl = ctl};
    struct bus_cluster_state state;
    bus_cluster_summary(cluster, &state);

    out_object(out, NULL);
    out_text(out, "cluster_id", state.cluster_id);
    out_integer(out, "node", state.node_id);
    out_offset(out, "controller", state.controller);
    out_integer(out, "metadata_version", state.metadata_version);
    out_integer(out, "partitions", state.partitions);
    out_integer(out, "under_replicated_partitions", state.under_replicated_partitions);
    out_integer(out, "under_min_isr_partitions", state.under_min_isr_partitions);
    out_integer(out, "offline_partitions", state.offline_partitions);
    put_brokers(out, cluster);

    if (ctl->json)
        out_list(out, "problems");
    check_voters(&report, cluster);
    check_drains(&report, cluster);
    check_version(&report, cluster, &state);
    check_health(&report, queries);
    if (!report.has_error)
        check_snapshot(&report, cluster, &state);

    if (ctl->json)
        out_end(out);

    put_unreplicated_topics(ctl, bus, cluster);
    out_end(out);
    return report.has_error ? CTL_FAILED : CTL_OK;
}

static int
show_status(struct ctl *ctl, int64_t timeout_s, bool is_local)
{
    struct bus *bus = NULL;
    struct bus_cluster *cluster = NULL;
    struct health_queries queries = {0};
    int code, rc = health_connect(ctl, timeout_s, &bus);
    if (rc == 0)
        rc = bus_cluster_fetch(bus, &cluster);

    if (rc < 0 && health_hint(rc)[0])
        code = ctl_fail(ctl, "%s%s; run the command on another host to see the other brokers",
            bus_error(), health_hint(rc));
    else if (rc < 0)
        code = ctl_fail_bus(ctl, rc, bus ? NULL : ctl->socket);
    else if (!health_queries_run(&queries, bus, cluster, is_local))
        code = ctl_no_memory(ctl);
    else
        code = print(ctl, bus, cluster, &queries);

    health_queries_fini(&queries);
    bus_cluster_free(&cluster);
    bus_close(&bus);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    int64_t timeout_s = HEALTH_TIMEOUT_S;
    bool is_local = false;
    int key, code = CTL_OK;
    while (code == CTL_OK && (key = opts_next(opts)) != OPTS_END) {
        if (key == 'l')
            is_local = true;
        else
            code = opts_quantity(opts, "timeout", "s", 1, HEALTH_TIMEOUT_S_MAX, &timeout_s);
    }

    if (code == CTL_OK)
        code = opts_expect(opts, 0, 0, "");
    return code == CTL_OK ? show_status(ctl, timeout_s, is_local) : code;
}

const struct command command_cluster_status = {
    .group = "cluster",
    .name = "status",
    .arguments = "",
    .text = "Show the brokers and the controller, and what is wrong with the cluster.",
    .options = options,
    .examples = examples,
    .run = run,
};
