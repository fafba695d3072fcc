/* SPDX-License-Identifier: Apache-2.0
 * The source topics of a link and their targets; see topics.h and docs/design/forwarding.md.
 *
 * On a slow link, round trips are costly, so each step is taken for all topics at once. A topic's
 * `lookup` says which step it needs next:
 *
 *     PENDING  it is part of the next lookup; then DONE, or MISSING for a target
 *     MISSING  its target must be created; then CREATED
 *     CREATED  its target is looked up again; then DONE
 *
 * Between the calls of this module, every topic is DONE.
 */
#include "forward/topics.h"

#include "base/programs.h"
#include "text/later.h"
#include "text/link_status.h"
#include "text/topic_pattern.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define UNLIMITED "9223372036854775807"

enum {
    DEFAULT_MESSAGE_BYTES = 1048588, /* Kafka's defaults */
    DEFAULT_RETENTION_MS = 604800000,
    ORIGIN_BYTES_MAX = 512,
    /* What the remote cluster can make a local topic cost. */
    LOCAL_PARTITIONS_MAX = 128,
    LOCAL_MESSAGE_BYTES_MAX = 16 << 20,
};

/*
 * Indexes of setting_names. A new target copies the settings before MESSAGE_BYTES from its source.
 * Those from there up to STORAGE_TYPE are limits, which should be no lower at the target.
 */
enum { CLEANUP_POLICY, MESSAGE_BYTES = 3, RETENTION, BEFORE_MAX, AFTER_MAX, STORAGE_TYPE };
static const char *const setting_names[INHERITED_SETTINGS] = {"cleanup.policy",
    "delete.retention.ms", "min.compaction.lag.ms", "max.message.bytes", "retention.ms",
    "message.timestamp.before.max.ms", "message.timestamp.after.max.ms", "storage.type"};

/** The names of some topics at both ends. */
struct names {
    const char **sources, **targets; /* one allocation */
    size_t count;
};

static struct names
collect_names(const struct link *link, bool (*matches)(const struct topic *))
{
    size_t max = HASH_COUNT(link->topics) + 1;
    struct names names = {.sources = link_alloc(2 * max, sizeof *names.sources)};
    names.targets = names.sources + max;
    for (const struct topic *t = link->topics; t; t = t->hh.next)
        if (matches(t)) {
            names.sources[names.count] = t->name;
            names.targets[names.count++] = t->target;
        }
    return names;
}

static bool
is_queried(const struct topic *t)
{
    return t->lookup == LOOKUP_PENDING || t->lookup == LOOKUP_CREATED;
}

/* ---- sources --------------------------------------------------------------------------------- */

static bool
is_named(const struct link *link, const char *name)
{
    for (size_t i = 0; i < link->selector_count; i++)
        if (strcmp(link->selectors[i], name) == 0)
            return true;
    return false;
}

/* A scheduled job is forwarded once it is due. A copy of its later topic would run it again. */
static bool
is_reserved(const char *name)
{
    return link_is_name(name) || later_is_topic(name) || strcmp(name, "__consumer_offsets") == 0 ||
           strcmp(name, "__transaction_state") == 0 || strcmp(name, "__share_group_state") == 0;
}

/*
 * Returns true if the link forwards a source topic. Whatever the selectors say, it neither reads
 * nor writes internal topics, those of links, or its own dead letters.
 */
static bool
is_selected(const struct link *link, const char *name)
{
    char local[NAME_BYTES];
    snprintf(local, sizeof local, "%s%s", link->is_inbound ? link->prefix : "", name);
    bool is_own = link->dead_letters && strcmp(local, link->dead_letters) == 0;
    if (is_own || is_reserved(name) || is_reserved(local))
        return false;

    for (size_t i = 0; i < link->selector_count; i++)
        if (topic_is_pattern(link->selectors[i]) && topic_pattern_matches(&link->patterns[i], name))
            return true;
    return is_named(link, name);
}

int
topics_check_selectors(struct link *link)
{
    int rc = 0;
    link->patterns = link_alloc(link->selector_count, sizeof *link->patterns);
    for (size_t i = 0; i < link->selector_count && rc == 0; i++)
        if (topic_is_pattern(link->selectors[i]))
            rc = topic_pattern_compile(&link->patterns[i], link->selectors[i]);

    for (size_t i = 0; i < link->selector_count && rc == 0; i++) {
        const char *name = link->selectors[i];
        if (!topic_is_pattern(name) && (!is_selected(link, name) || !topic_get(link, name)))
            rc = err_set(BUS_ERR_INVALID_ARGUMENT,
                "cannot forward topic '%s': its name is invalid, internal or a link's own", name);
    }
    return rc;
}

/*
 * Applies the source's metadata of a topic, which has `count` partitions now; 0 if it is missing.
 */
static void
update_partitions(struct link *link, struct topic *t, int32_t count, const struct leader *leaders)
{
    if (count > t->source_partitions)
        t->target_partitions = 0; /* the target may have grown too */
    t->source_partitions = count;

    for (int32_t i = 0; i < count; i++) {
        struct partition *p = partition_get(link, t, i);
        if (!p) {
            failure_record(&t->read_failure, 0, "%s: only %d partitions are forwarded", t->name, i);
            return;
        }

        if (leaders[i].id < 0) {
            err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "the partition has no leader");
            partition_fail_read(p);
        } else if (p->leader < 0) {
            /* The partition has a leader again, so it need not wait for the end of its backoff. */
            p->read_failure.retry_ms = 0;
        }

        p->leader = leaders[i].id;
        p->leader_epoch = leaders[i].epoch;
        /* `is_deleted` is stored, so the return of a partition must be saved. */
        p->is_dirty |= p->is_deleted;
        p->is_deleted = false;
    }

    /* We know more partitions than the source has, so the topic was deleted, and perhaps recreated
     * with fewer. Report their unread records once. Forget what identified the old topic, or its
     * successor would be reported as another loss. */
    for (int32_t i = count; i < t->capacity; i++) {
        struct partition *p = t->partitions[i];
        if (p && !p->is_deleted)
            partition_record_unread(p, INCIDENT_LOG_LOST, p->end_offset);
        /* An invalid position (-1) gives no start to count from. This step needs no test of
         * `is_deleted`: it zeroes the end, so a repetition finds no records to count. */
        if (p && p->read.offset >= 0) {
            partition_count_loss(p, p->read.offset, p->end_offset, "were deleted with their topic");
            p->end_offset = p->listed_end = 0;
        }
        if (p && !p->is_deleted) {
            p->is_deleted = true;
            p->has_commit = false;
            p->topic_hash = 0;
            p->sample.offset = -1;
        }
    }
}

static void
visit_source(struct link *link, const char *name, int32_t partitions, const struct leader *leaders)
{
    struct topic *t = is_selected(link, name) ? topic_get(link, name) : NULL;
    if (!t)
        return;

    t->lookup = LOOKUP_DONE;
    if (partitions < 0) {
        t->source_partitions = 0;
        t->is_new |= link->is_new && link->is_inbound;
        failure_record(&t->read_failure, 0, "%s waits: cannot read it: %s", name, err_text());
        return;
    }

    /* A name that has never existed may be misspelled. A topic that was deleted is no problem. */
    if (partitions == 0 && t->capacity == 0 && is_named(link, name))
        failure_record(&t->read_failure, 0,
            "%s does not exist at the source: create it, or correct the name", name);
    else
        t->read_failure = (struct failure){0};
    update_partitions(link, t, partitions, leaders);
    t->is_new = false;
}

int
topics_refresh(struct link *link)
{
    bool has_pattern = false;
    for (size_t i = 0; i < link->selector_count; i++) {
        const char *name = link->selectors[i];
        if (topic_is_pattern(name))
            has_pattern = true;
        else
            topic_get(link, name);
    }

    /* The list of all topics omits one that the link may no longer read, just like one that was
     * deleted. Only a lookup by name distinguishes the two, so each known topic gets one unless the
     * list has it. That ends once a pattern's topic is known to be deleted. A topic with a read
     * failure also has 0 partitions, but may still exist. A named topic is always looked up, since
     * no list is requested without a pattern. The store may also have topics that the arguments no
     * longer select. */
    for (struct topic *t = link->topics; t; t = t->hh.next) {
        bool is_deleted = t->is_listed && t->source_partitions == 0 && t->read_failure.count == 0;
        bool is_expected = !is_deleted || is_named(link, t->name);
        t->lookup = is_expected && is_selected(link, t->name) ? LOOKUP_PENDING : LOOKUP_DONE;
    }

    int rc = has_pattern ? link->source_cluster->lookup(link, NULL, 0, visit_source) : 0;
    struct names names = collect_names(link, is_queried);
    if (rc == 0 && names.count > 0)
        rc = link->source_cluster->lookup(link, names.sources, names.count, visit_source);
    free(names.sources);

    for (struct topic *t = link->topics; t; t = t->hh.next) {
        t->is_listed |= t->lookup == LOOKUP_DONE;
        t->lookup = LOOKUP_DONE;
    }
    if (rc < 0)
        return rc;

    /* If positions were lost, this listing has added the partitions that have none, as outdated.
     * Store that for all of them. Partitions that appear from now on are really new. */
    for (struct partition *p = link->partitions; p && link->has_lost_positions; p = p->next)
        p->is_dirty = true;
    link->is_new = link->has_lost_positions = false;
    return 0;
}

/* ---- the settings of targets ----------------------------------------------------------------- */

static struct topic *
find_by_target(const struct link *link, const char *target)
{
    size_t length = strlen(link->prefix);
    return strncmp(target, link->prefix, length) == 0 ? topic_find(link, target + length) : NULL;
}

static void
visit_source_setting(struct link *link, const char *topic, const char *name, const char *value)
{
    struct topic *t = topic_find(link, topic);
    for (int i = 0; t && value && i < INHERITED_SETTINGS; i++)
        if (strcmp(name, setting_names[i]) == 0)
            snprintf(t->settings[i], sizeof t->settings[i], "%s", value);
}

bool
topics_is_compacted(struct link *link, struct topic *t)
{
    if (!strstr(t->settings[CLEANUP_POLICY], "compact"))
        link->source_cluster->describe(link, (const char *[]){t->name}, 1, visit_source_setting);
    return strstr(t->settings[CLEANUP_POLICY], "compact");
}

int
topics_check_compacted(struct link *link, struct topic *t)
{
    const char *policy = t->settings[CLEANUP_POLICY];
    int rc = 0;
    if (!*policy)
        rc = link->source_cluster->describe(
            link, (const char *[]){t->name}, 1, visit_source_setting);
    return rc < 0 ? rc : strstr(policy, "compact") != NULL;
}

static int64_t
parse_limit(const char *text)
{
    int64_t limit = strtoll(text, NULL, 10);
    return limit < 0 ? INT64_MAX : limit;
}

/*
 * Returns a limit of the source, or 0 if it is unknown. The retention.ms of a memory topic counts
 * as unknown, because the topic's size decides how long it keeps a record.
 */
static int64_t
source_limit(const struct topic *t, int setting)
{
    bool is_unused = setting == RETENTION && strcmp(t->settings[STORAGE_TYPE], "memory") == 0;
    return is_unused ? 0 : parse_limit(t->settings[setting]);
}

/* Returns true if the source is a table whose keys expire. Its retention.ms is then its ttl. */
static bool
is_table_with_ttl(const struct topic *t)
{
    const char *policy = t->settings[CLEANUP_POLICY];
    return t->source_partitions == 1 && strstr(policy, "compact") && strstr(policy, "delete");
}

/* Records whether a setting of the target lets keys expire at other times than in its source. */
static void
compare_table_setting(struct topic *t, const char *name, const char *value)
{
    if (strcmp(name, setting_names[CLEANUP_POLICY]) == 0) {
        t->is_target_compacted = strstr(value, "compact") != NULL;
        t->has_other_expiry |= !strstr(value, "delete");
    } else if (strcmp(name, setting_names[RETENTION]) == 0) {
        t->has_other_expiry |= parse_limit(value) != parse_limit(t->settings[RETENTION]);
    } else if (strcmp(name, "retention.bytes") == 0) {
        t->has_other_expiry |= parse_limit(value) != INT64_MAX;
    }
}

/*
 * Logs how to repair the copy of a table. The operator may have chosen its settings, so they are
 * not changed. A target that is not compacted is a history of the table, and no copy.
 */
static void
warn_of_other_expiry(struct topic *t)
{
    if (t->is_target_compacted && t->has_other_expiry)
        trace(TRACE_WARNING,
            "the copy of a table has another ttl or a size limit, so it may keep expired keys or "
            "lose live ones; at the target, run: " BUSCTL " topic alter %s -c "
            "cleanup.policy=compact,delete -c retention.ms=%s -c retention.bytes=-1",
            t->target, t->settings[RETENTION]);
    t->has_other_expiry = false;
}

/* Warns of a limit that is lower at the target than at its source. */
static void
visit_target_setting(struct link *link, const char *topic, const char *name, const char *value)
{
    struct topic *t = find_by_target(link, topic);
    if (t && value && is_table_with_ttl(t))
        compare_table_setting(t, name, value);

    for (int i = MESSAGE_BYTES; t && value && i < STORAGE_TYPE; i++)
        if (strcmp(name, setting_names[i]) == 0 && parse_limit(value) < source_limit(t, i))
            trace(TRACE_WARNING, "the target %s has %s=%s, but its source has %s: it may %s", topic,
                name, value, t->settings[i],
                i == RETENTION ? "delete a backlog early" : "reject records");
}

static void
add_setting(struct new_target *target, const char *name, const char *value)
{
    if (*value)
        target->settings[target->setting_count++] = (struct bus_setting){name, value};
}

/*
 * Chooses the partitions and the settings of a new target, so that it accepts what its source did.
 */
static void
plan_target(const struct link *link, struct topic *t, struct new_target *target)
{
    /* Records are batched again, so a small limit would only make the batches small. */
    int64_t bytes = max_i64(source_limit(t, MESSAGE_BYTES), DEFAULT_MESSAGE_BYTES);
    bytes =
        min_i64(bytes, link->is_inbound ? LOCAL_MESSAGE_BYTES_MAX : INT32_MAX - ORIGIN_BYTES_MAX);

    target->topic = t;
    /* A source that was deleted may still have queued records. Use the partitions that it had. */
    target->partitions =
        (int32_t)min_i64(t->source_partitions > 0 ? t->source_partitions : t->capacity,
            link->is_inbound ? LOCAL_PARTITIONS_MAX : INT32_MAX);
    snprintf(
        target->message_bytes, sizeof target->message_bytes, "%" PRId64, bytes + ORIGIN_BYTES_MAX);

    for (int i = 0; i < MESSAGE_BYTES; i++)
        add_setting(target, setting_names[i], t->settings[i]);
    add_setting(target, setting_names[MESSAGE_BYTES], target->message_bytes);

    /* A short retention only reflects the source's disk, so just a long one is inherited. But a
     * key of a table must last exactly as long as in the source. */
    int64_t retention_ms = source_limit(t, RETENTION);
    bool would_fill_gateway = link->is_inbound && retention_ms == INT64_MAX;
    if (is_table_with_ttl(t) || (retention_ms > DEFAULT_RETENTION_MS && !would_fill_gateway))
        add_setting(target, setting_names[RETENTION], t->settings[RETENTION]);
    if (is_table_with_ttl(t))
        add_setting(target, "retention.bytes", "-1");

    add_setting(target, "message.timestamp.type", "CreateTime");
    /* The source has applied its limits on timestamps already, by its own clock and before any
     * outage. The target must not reject a record because it was delayed. These two settings come
     * last, as OPTIONAL_SETTINGS. */
    add_setting(target, setting_names[BEFORE_MAX], UNLIMITED);
    add_setting(target, setting_names[AFTER_MAX], UNLIMITED);
}

/* ---- targets --------------------------------------------------------------------------------- */

/* Applies a target's metadata. `partitions` is its count, 0 if it is missing, or an error. */
static void
visit_target(struct link *link, const char *name, int32_t partitions, const struct leader *leaders)
{
    struct topic *t = find_by_target(link, name);
    if (!t || !is_queried(t))
        return;

    /* A topic that was just created may take a moment to reach this broker. The first time, leave
     * the lookup unfinished, so that it is soon repeated without a report. */
    if (partitions <= 0 && t->lookup == LOOKUP_CREATED && !t->was_created) {
        t->was_created = true;
        return;
    }
    /* If the new topic is still missing, report that instead of creating it again. */
    if (partitions == 0 && t->lookup == LOOKUP_CREATED)
        partitions = err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "the new topic is not ready");

    t->lookup = partitions == 0 ? LOOKUP_MISSING : LOOKUP_DONE;
    t->target_partitions = partitions;
    if (partitions < 0)
        topic_fail_write(t);

    /* A batch for a partition without a leader would stall its channel until the timeout, so delay
     * it. That is reported only if the partition has records to send. A batch that is on its way
     * gets its own result. The target may have fewer partitions than the source, so the index
     * wraps, as it does for a batch. */
    for (int32_t i = 0; partitions > 0 && i < t->capacity; i++) {
        struct partition *p = t->partitions[i];
        if (!p || p->batch.channel)
            continue;
        p->needs_lookup = leaders[i % partitions].id < 0;
        if (p->needs_lookup && partition_may_write(p, clock_mono_ms())) {
            err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "partition %d has no leader", i % partitions);
            partition_fail_write(p);
        }
    }
}

static int
look_up_targets(struct link *link)
{
    struct names names = collect_names(link, is_queried);
    int rc = names.count > 0
                 ? link->target_cluster->lookup(link, names.targets, names.count, visit_target)
                 : 0;
    free(names.sources);
    return rc;
}

/* Creates the missing targets, of which there are at most `max`, and looks them up. */
static int
create_targets(struct link *link, size_t max)
{
    struct new_target *targets = link_alloc(max, sizeof *targets);
    size_t count = 0;
    for (struct topic *t = link->topics; t; t = t->hh.next) {
        if (t->lookup != LOOKUP_MISSING)
            continue;

        /* Every topic has a cleanup.policy, so an empty one means that its settings are unknown. */
        if (*t->settings[CLEANUP_POLICY]) {
            plan_target(link, t, &targets[count++]);
        } else {
            err_set(BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
                "cannot read the source's settings: grant DescribeConfigs, or create the target");
            topic_fail_write(t);
        }
    }

    int rc = count > 0 ? link->target_cluster->create(link, targets, count) : 0;
    for (size_t i = 0; i < count; i++) {
        struct topic *t = targets[i].topic;
        if (rc < 0)
            topic_fail_write(t);
        /* A topic that could not be created has just begun a backoff. */
        if (clock_mono_ms() >= t->write_failure.retry_ms)
            t->lookup = LOOKUP_CREATED;
    }
    free(targets);
    return rc < 0 ? rc : look_up_targets(link);
}

static bool
needs_settings(const struct topic *t)
{
    return t->lookup == LOOKUP_MISSING || (t->target_partitions > 0 && !t->is_compared);
}

void
topics_prepare_targets(struct link *link)
{
    /* Only a record that waits causes a lookup. If targets were created in advance, two links with
     * prefixes would create topics for each other for ever. The lookup is due if the partition has
     * failed or had no leader, or if the target's partition count is unknown (0). */
    int64_t now_ms = clock_mono_ms();
    bool is_needed = false;
    for (struct partition *p = link->partitions; p; p = p->next)
        if (partition_may_write(p, now_ms) && (p->needs_lookup || !p->topic->target_partitions)) {
            p->topic->lookup = LOOKUP_PENDING;
            is_needed = true;
        }
    if (!is_needed)
        return;

    int rc = look_up_targets(link);

    /* The source's settings are needed to create a target, and once to compare an existing one
     * with. The comparison only logs warnings, so its failure is ignored. */
    struct names names = collect_names(link, needs_settings);
    if (rc == 0 && names.count > 0) {
        rc = link->source_cluster->describe(link, names.sources, names.count, visit_source_setting);
        if (rc == 0)
            rc = create_targets(link, names.count);
        if (rc == 0)
            link->target_cluster->describe(link, names.targets, names.count, visit_target_setting);
    }
    free(names.sources);

    /* An unfinished topic counts as failed only if both clusters respond. During an outage, or
     * while a new target is not visible yet, it is just tried again soon. */
    char cause[ERR_TEXT_BYTES_MAX];
    err_save(cause, sizeof cause);
    bool is_fault =
        rc < 0 && link->target_cluster->probe(link) && link->source_cluster->probe(link);
    for (struct topic *t = link->topics; t; t = t->hh.next) {
        if (t->lookup != LOOKUP_DONE && is_fault) {
            err_set(BUS_ERR_INVALID_REQUEST, "%s", cause);
            topic_fail_write(t);
        } else if (t->lookup != LOOKUP_DONE) {
            t->write_failure.retry_ms =
                max_i64(t->write_failure.retry_ms, clock_mono_ms() + RETRY_MS_MIN);
        }
        warn_of_other_expiry(t);
        t->is_compared |= t->target_partitions > 0;
        t->lookup = LOOKUP_DONE;
    }
}
