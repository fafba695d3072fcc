/* SPDX-License-Identifier: Apache-2.0
 * The health checks, and DescribeHealth. They only collect what the components already know, so a
 * problem disappears as soon as its cause does.
 */
#include "api/status/health.h"

#include "api/request/authorize.h"
#include "api/request/handlers.h"
#include "api/status/viewer.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "partition/log_cache.h"
#include "protocol/wire.h"
#include "replication/mirror/mirror.h"
#include "replication/replica.h"
#include "runtime/clock_source.h"
#include "storage/manager/manager.h"
#include "storage/shm/shm_dir.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>

enum {
    PROBLEMS_MAX = 24,
    NAMED_MAX = 3,        /* partitions or brokers that a message names */
    NAME_BYTES = 320,     /* of each */
    MESSAGE_BYTES = 2048, /* enough for those names and an error text */
    MIB = 1 << 20,
    LOW_SPACE_PERCENT = 10,    /* less free space is a warning, */
    LOW_SPACE_MIB_MAX = 10240, /* unless it is still this much */
    NO_SPACE_MIB = 2,          /* less is not enough for the first write to a partition */
    LOW_LIMIT_DIVISOR = 10,    /* a limit of which at most a tenth remains is a warning */
    OPEN_FAILURE_MS = 60000,   /* a log that no client has asked for since then may work again */
};

/** The partitions or brokers that have one kind of problem. */
struct subjects {
    int count;
    char names[NAMED_MAX * (NAME_BYTES + 2) + 32];
};

struct survey {
    const struct api *api;
    const struct metadata_image *image;
    struct viewer viewer;
    struct arena *arena;
    struct health_report *report;
    bool is_out_of_memory;

    struct subjects offline, below_min_isr, under_replicated;
    struct subjects blocked[2]; /* for lack of space: on the disk, and in shared memory */
    struct subjects failed, corrupt, unmaintained, uncompacted;
};

static void __attribute__((format(printf, 2, 3)))
add_subject(struct subjects *subjects, const char *format, ...)
{
    if (subjects->count++ >= NAMED_MAX)
        return;
    char *end = subjects->names + strlen(subjects->names);
    if (subjects->count > 1)
        end += snprintf(end, sizeof ", ", ", ");
    va_list args;
    va_start(args, format);
    vsnprintf(end, NAME_BYTES, format, args);
    va_end(args);
}

/** Returns "a, b, c and 4 more". Call it once, after the last add_subject(). */
static const char *
name_subjects(struct subjects *subjects)
{
    size_t used = strlen(subjects->names);
    if (subjects->count > NAMED_MAX)
        snprintf(subjects->names + used, sizeof subjects->names - used, " and %d more",
            subjects->count - NAMED_MAX);
    return subjects->names;
}

/** Inserts a problem after those that are at least as severe. `kind` lacks only the message. */
static void __attribute__((format(printf, 3, 4)))
add_problem(struct survey *s, struct health_problem kind, const char *format, ...)
{
    char message[MESSAGE_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof message, format, args);
    va_end(args);
    kind.message = arena_string(s->arena, message, strlen(message));
    s->is_out_of_memory |= !kind.message;

    struct health_report *report = s->report;
    MUST(report->count < PROBLEMS_MAX);
    size_t at = report->count++;
    for (; at > 0 && report->problems[at - 1].severity < kind.severity; at--)
        report->problems[at] = report->problems[at - 1];
    report->problems[at] = kind;
    report->severity = report->problems[0].severity;
}

static struct health_problem
warning(const char *check, const char *remedy)
{
    return (struct health_problem){.severity = HEALTH_WARNING, .check = check, .remedy = remedy};
}

static struct health_problem
critical(const char *check, const char *remedy)
{
    return (struct health_problem){.severity = HEALTH_CRITICAL, .check = check, .remedy = remedy};
}

static void
report_subjects(
    struct survey *s, struct subjects *subjects, const char *what, struct health_problem kind)
{
    if (subjects->count > 0)
        add_problem(s, kind, "%s: %s", what, name_subjects(subjects));
}

/* ---- the cluster ----------------------------------------------------------------------------- */

static bool
is_reachable(const struct metadata_image *image, const struct quorum_member *member)
{
    int64_t timeout_ms = settings_int(&image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    return member->node == image->local_node ||
           (member->is_connected && member->silent_ms < timeout_ms);
}

static void
count_voters(const struct metadata_image *image, const struct quorum_status *quorum, int *voters,
    int *reachable)
{
    *voters = *reachable = 0;
    for (size_t i = 0; i < quorum->member_count; i++) {
        *voters += quorum->members[i].is_voter;
        *reachable += quorum->members[i].is_voter && is_reachable(image, &quorum->members[i]);
    }
}

static void
check_quorum(struct survey *s, const struct quorum_status *quorum)
{
    int voters, reachable;
    count_voters(s->image, quorum, &voters, &reachable);
    if (voters > 0 && reachable <= voters / 2)
        add_problem(s,
            critical("quorum", "start the other brokers, or repair the network; if they are gone "
                               "for good, see '" BUSCTL " cluster recover'"),
            "no quorum: this broker reaches %d of %d voters, so the metadata cannot change and "
            "replicated partitions accept no writes",
            reachable, voters);
    else if (quorum->controller < 0)
        add_problem(s,
            critical("quorum", "if this lasts, see the logs of the brokers, and check that each "
                               "reaches all others"),
            "no controller: the voters are electing one");
}

static void
check_brokers(struct survey *s, const struct quorum_status *quorum)
{
    struct subjects down = {0}, fenced = {0}, lost = {0};
    bool is_self_fenced = false;
    for (size_t i = 0; i < quorum->member_count; i++) {
        const struct node_info *node = image_find_node(s->image, quorum->members[i].node);
        if (!node)
            continue;
        struct subjects *subjects = node->is_lost                                  ? &lost
                                    : !is_reachable(s->image, &quorum->members[i]) ? &down
                                    : node->is_fenced                              ? &fenced
                                                                                   : NULL;
        if (subjects)
            add_subject(subjects, "%d (%s)", node->id, node->addresses.host);
        is_self_fenced |= node->is_fenced && node->id == s->image->local_node;
    }
    /* What the absence of another broker breaks is a critical problem of its own. */
    report_subjects(s, &down, "brokers that do not respond",
        warning("broker_down", "start busd there, or check that its cluster.listener is "
                               "reachable"));
    report_subjects(s, &fenced, "brokers that are running, but fenced",
        (is_self_fenced ? critical : warning)("broker_fenced",
            "a broker is fenced until it reaches the controller and has caught up with the "
            "metadata; if this lasts, see its log"));
    report_subjects(s, &lost, "brokers that were given up",
        warning("broker_lost",
            "replace each with '" BUSCTL " cluster invite --replace ID', or drain and remove it"));
}

/* ---- partitions ------------------------------------------------------------------------------ */

static void
survey_log(struct survey *s, const struct topic_image *topic, const struct cached_log *log)
{
    struct log_faults faults;
    log_faults(log->log, &faults);
    bool in_memory = settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY;
    struct subjects *subjects = faults.is_offline          ? &s->failed
                                : faults.lacks_space       ? &s->blocked[in_memory]
                                : replica_is_corrupt(log)  ? &s->corrupt
                                : faults.maintenance_fails ? &s->unmaintained
                                : faults.compaction_fails  ? &s->uncompacted
                                                           : NULL;
    if (subjects)
        add_subject(subjects, "%s-%d", topic->name, log->partition);
}

static void
survey_topic(struct survey *s, const struct topic_image *topic)
{
    for (int32_t i = 0; i < topic->partition_count; i++) {
        const struct partition_info *partition = &topic->partitions[i];
        int32_t expected = partition->replica_count - partition->adding_count;
        struct subjects *subjects = image_leader(s->image, partition) < 0  ? &s->offline
                                    : !image_has_min_isr(topic, partition) ? &s->below_min_isr
                                    : partition->isr_count < expected      ? &s->under_replicated
                                                                           : NULL;
        if (subjects)
            add_subject(subjects, "%s-%d", topic->name, i);
        const struct cached_log *log = log_cache_find(s->api->deps.cache, topic->id.b, i);
        if (log)
            survey_log(s, topic, log);
    }
}

static void
check_partitions(struct survey *s)
{
    for (size_t i = 0; i < s->image->topic_count; i++)
        if (viewer_sees_topic(&s->viewer, image_topic_at(s->image, i)))
            survey_topic(s, image_topic_at(s->image, i));
    report_subjects(s, &s->offline, "offline partitions, which have no leader",
        critical("offline_partitions", "start a broker that has all their records; '" BUSCTL
                                       " topic describe TOPIC' lists the replicas"));
    report_subjects(s, &s->below_min_isr,
        "partitions that reject acks=all, with fewer in-sync replicas than min.insync.replicas",
        critical("under_min_isr", "start the missing brokers, or lower that setting"));
    report_subjects(s, &s->under_replicated, "under-replicated partitions",
        warning("under_replicated", "start the missing brokers; if a broker runs and does not "
                                    "catch up, check its health and its log"));
    report_subjects(s, &s->failed, "partitions that are offline after a storage error",
        critical("storage_error", "see the log of busd, check the disk, and then restart busd"));
    report_subjects(s, &s->corrupt, "replicas with corrupt records that are not repaired yet",
        warning("corrupt_records",
            "start the brokers that have the other replicas, and check this broker's disk"));
    report_subjects(s, &s->unmaintained, "partitions whose rolls, indexing or retention fail",
        warning("log_maintenance", "see the log of busd for the cause"));
    report_subjects(s, &s->uncompacted, "partitions whose last compaction failed",
        warning("compaction", "see the log of busd for the cause, and try again with '" BUSCTL
                              " topic compact TOPIC'"));
}

static void
check_open_failure(struct survey *s)
{
    const struct open_failure *failure = &s->api->deps.cache->open_failure;
    struct uuid id;
    memcpy(id.b, failure->key, sizeof id.b);
    const struct topic_image *topic = image_find_topic_by_id(s->image, &id);
    if (failure->reason[0] && topic && viewer_sees_topic(&s->viewer, topic) &&
        clock_mono_ms() - failure->time_ms < OPEN_FAILURE_MS)
        add_problem(s,
            critical("log_open", "remove the cause; busd tries again when a client needs the "
                                 "partition"),
            "cannot open %s", failure->reason);
}

/* ---- this broker's resources ----------------------------------------------------------------- */

static void
check_space(struct survey *s, bool in_memory)
{
    const char *path = in_memory ? SHM_DIR_PARENT : s->api->deps.data_dir;
    const char *what = in_memory ? "shared memory" : "disk space";
    struct subjects *blocked = &s->blocked[in_memory];
    struct health_problem kind = warning("disk_space",
        "lower retention.bytes or retention.ms, delete records or topics, or enlarge the file "
        "system; '" BUSCTL " top' shows the size of each topic");
    if (in_memory)
        kind = warning("shared_memory",
            "lower retention.bytes of the topics with storage.type=memory, delete their records, "
            "or enlarge " SHM_DIR_PARENT " (mount -o remount,size=SIZE, or --shm-size for a "
            "container)");

    char figures[MESSAGE_BYTES / 4] = "";
    bool is_low = false, is_full = blocked->count > 0;
    struct statvfs fs;
    /* A tmpfs without a limit has no blocks. */
    if (!s->report->is_partial && statvfs(path, &fs) == 0 && fs.f_blocks > 0) {
        uint64_t free_mib = (uint64_t)fs.f_bavail * fs.f_frsize / MIB;
        bool lacks_inodes = fs.f_files > 0 && fs.f_favail == 0;
        is_low =
            fs.f_bavail * 100 < fs.f_blocks * LOW_SPACE_PERCENT && free_mib < LOW_SPACE_MIB_MAX;
        is_full |= free_mib < NO_SPACE_MIB || lacks_inodes;
        snprintf(figures, sizeof figures, " in %.400s (%llu of %llu MiB free%s)", path,
            (unsigned long long)free_mib, (unsigned long long)fs.f_blocks * fs.f_frsize / MIB,
            lacks_inodes ? ", but no inodes" : "");
    }
    if (is_full)
        kind.severity = HEALTH_CRITICAL;
    if (is_full || is_low)
        add_problem(s, kind, "%s %s is left%s%s%s", is_full ? "no" : "little", what, figures,
            blocked->count > 0 ? "; partitions that cannot grow: " : "", name_subjects(blocked));
}

static void
check_daemon(struct survey *s)
{
    const struct api_deps *deps = &s->api->deps;
    if (deps->controller->store.failure < 0 || log_manager_checkpoints_fail(deps->manager))
        add_problem(s,
            critical("metadata_store",
                "see the log of busd; free disk space, or raise metadata.map.bytes"),
            "the metadata or the recovery checkpoints cannot be saved");
    if (s->api->revocation_failed)
        add_problem(s, warning("revocation", "see the log of busd, which keeps trying"),
            "a client may still have direct access to a partition, although its right was revoked");
}

/* ---- limits ---------------------------------------------------------------------------------- */

/** The limits that are nearly used up. Names the first one that each setting determines. */
struct exhausted_limits {
    bool names_owners; /* the names of users and groups are for administrators */
    bool is_named[BROKER_SETTINGS];
    char text[MESSAGE_BYTES];
};

static void
visit_limit(void *context, const struct limit_usage *usage)
{
    struct exhausted_limits *limits = context;
    int64_t high = usage->max - usage->max / LOW_LIMIT_DIVISOR;
    if (usage->used == 0 || usage->used < high || limits->is_named[usage->setting])
        return;
    limits->is_named[usage->setting] = true;
    const char *owner = usage->owner && !limits->names_owners ? "a client" : usage->owner;
    size_t n = strlen(limits->text);
    snprintf(limits->text + n, sizeof limits->text - n, "%s%s (%.100s%s%lld of %lld %s)",
        n > 0 ? ", " : "", setting_table_broker.defs[usage->setting].name, owner ? owner : "",
        owner ? ": " : "", (long long)usage->used, (long long)(usage->max > 0 ? usage->max : 0),
        usage->unit);
}

/* Never critical: any user could otherwise make /healthz fail by using up its own share. */
static void
check_limits(struct survey *s)
{
    const struct api_deps *deps = &s->api->deps;
    struct session *session = s->viewer.request.session;
    struct exhausted_limits limits = {
        .names_owners = session && authorize_is_super(s->api, session)};
    const struct limit_visitor visitor = {visit_limit, &limits};
    if (deps->ops->report_limits)
        deps->ops->report_limits(deps->context, &visitor);
    partition_limits_report(s->api, &visitor);
    groups_report_limits(coordinator_groups(deps->coordinator), &visitor);
    offsets_report_limits(deps->offsets, &visitor);
    mirrors_report_limits(deps->replication, &visitor);
    visit_limit(
        &limits, &(struct limit_usage){BROKER_ACLS_MAX, "ACLs", NULL, (int64_t)s->image->acls.count,
                     settings_int(&s->image->settings, BROKER_ACLS_MAX)});
    visit_limit(&limits,
        &(struct limit_usage){BROKER_USERS_MAX, "credentials", NULL, (int64_t)s->image->users.count,
            settings_int(&s->image->settings, BROKER_USERS_MAX)});
    if (limits.text[0])
        add_problem(s,
            warning("limits", "find the clients with '" BUSCTL " client list', or raise the "
                              "setting; the limit on open files also caps max.connections and "
                              "client.max.fds"),
            "limits that are exhausted, or nearly: %s", limits.text);
}

/* ---- the interface --------------------------------------------------------------------------- */

int
health_check(
    struct api *api, struct session *session, struct arena *arena, struct health_report *report)
{
    struct survey s = {.api = api,
        .image = &api->deps.controller->image,
        .viewer.request = {.api = api, .session = session},
        .arena = arena,
        .report = report};
    *report = (struct health_report){
        .problems = arena_array(arena, PROBLEMS_MAX, sizeof *report->problems),
        .is_partial = !viewer_may_describe(&s.viewer, ACL_CLUSTER, ACL_CLUSTER_NAME, true)};
    if (!report->problems)
        return -BUS_ERR_NO_MEMORY;
    if (!report->is_partial && controller_is_member(api->deps.controller)) {
        struct quorum_status quorum;
        controller_status(api->deps.controller, &quorum);
        check_quorum(&s, &quorum);
        check_brokers(&s, &quorum);
    }
    check_partitions(&s);
    check_space(&s, false);
    check_space(&s, true);
    check_open_failure(&s);
    if (!report->is_partial) {
        check_daemon(&s);
        check_limits(&s);
    }
    return s.is_out_of_memory ? -BUS_ERR_NO_MEMORY : 0;
}

const char *
health_severity_name(enum health_severity severity)
{
    return severity == HEALTH_OK ? "ok" : severity == HEALTH_WARNING ? "warning" : "critical";
}

const char *
health_why_not_ready(struct api *api)
{
    const struct controller *controller = api->deps.controller;
    if (!controller_is_member(controller))
        return NULL;
    const struct node_info *self =
        image_find_node(&controller->image, controller->image.local_node);
    struct quorum_status quorum;
    int voters, reachable;
    controller_status(controller, &quorum);
    count_voters(&controller->image, &quorum, &voters, &reachable);
    if (controller->is_leaving)
        return "this broker is stopping";
    if (voters > 0 && reachable <= voters / 2)
        return "this broker does not reach a quorum";
    if (!self || !controller_is_registered(controller))
        return "this broker has not registered with the controller yet";
    if (self->is_fenced)
        return "this broker is fenced";
    /* The lease outlasts a quick election, in which the broker goes on serving. */
    if (controller_lease_ms(controller) <= clock_source_mono_ms(api->deps.clock))
        return "this broker has no contact with a controller";
    return NULL;
}

int
handle_describe_health(struct api_request *r)
{
    struct describe_health_response *out = r->response;
    struct health_report report;
    int rc = health_check(r->api, r->session, &r->arena, &report);
    if (rc < 0)
        return rc;
    out->is_partial = report.is_partial;
    out->problems = wire_array(&describe_health_response_problem_schema, &r->arena, report.count);
    if (!out->problems)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < report.count; i++)
        out->problems[out->problems_count++] = (struct describe_health_response_problem){
            .severity = (int8_t)report.problems[i].severity,
            .check = report.problems[i].check,
            .message = report.problems[i].message,
            .remedy = report.problems[i].remedy};
    return HANDLED_DONE;
}
