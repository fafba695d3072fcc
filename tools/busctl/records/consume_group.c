/* SPDX-License-Identifier: Apache-2.0
 * `consume -G`: prints records as a member of a consumer group. A record is committed only after
 * the reader of stdout has taken it, so that the end of either process skips no records.
 *
 * A record passes through these states:
 *
 *   polled     it is in `pending`, without a position in the output
 *   printed    its end in the output is known, but it may still be in a buffer or in the pipe
 *   delivered  the reader has taken the output up to that end; it is dropped from `pending`
 *   committed  by the next commit: periodic, before a revocation, or at the end
 *
 * No commit passes a pending record, and each pending record belongs to an assigned partition.
 */
#include "busctl/records/consume.h"

#include "base/array.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/err_class.h"
#include "base/math.h"
#include "busctl/cli/interrupt.h"
#include "busctl/output/stdout.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>

enum {
    POLL_RECORDS_MAX = 1000,
    WAIT_MS = 500,
    COMMIT_MS = 1000,  /* commit interval while records are arriving */
    EMPTY_MS = 1000,   /* how long -e waits for an assignment in one member epoch */
    RECHECK_MS = 200,  /* between two checks of -e for the end of a rebalance */
    STALL_MINUTES = 5, /* the usual max.poll.interval.ms */
    LINE_BYTES_MAX = 1000,
    MEMBER_ID_BYTES = 256,
};

/** A partition assigned to this member. */
struct assigned_partition {
    const char *topic; /* owned */
    int32_t partition;
    bool is_removed;  /* only within remove_partitions() */
    int64_t end;      /* the log end at the time of the assignment */
    int64_t position; /* at the last check of has_moved() */
};

/** A record that a poll has returned, and that the reader of stdout may not have taken. */
struct pending_record {
    const char *topic; /* belongs to the assigned_partition */
    int32_t partition;
    int64_t offset;
    uint64_t end; /* its end in the output; UINT64_MAX until it is printed */
};

struct group_consumer {
    struct ctl *ctl;
    struct bus *bus;
    const struct consume_group *request;
    struct bus_consumer *consumer;
    struct assigned_partition *assigned; /* owned; sorted */
    size_t assigned_count, held_capacity;
    struct pending_record *pending; /* owned; in the order of the output */
    size_t pending_count, pending_capacity;
    uint64_t delivered;  /* stdout_delivered() at the last commit */
    size_t ended_count;  /* this many of the first assigned partitions have reached their end */
    int64_t remaining;   /* records to print; -1: no limit */
    int64_t commit_ms;   /* time of the next periodic commit */
    int32_t empty_epoch; /* member epoch with an empty assignment; -1: not empty */
    int64_t empty_ms;    /* when the assignment became empty */
    int64_t recheck_ms;  /* when may_get_partitions() next describes the group */
    bool has_printed;    /* at least one record */
    bool is_done;        /* -e has reached the end */
    bool reported_empty; /* see report_no_assignment() */
    bool needs_commit;   /* records printed or partitions assigned since the last commit */
    int code;            /* exit code of a failure after which nothing is committed */
};

/* ---- Assignment ------------------------------------------------------------------------------ */

static void
report_rebalance(const struct group_consumer *g, enum bus_rebalance event,
    const struct bus_assignment *list, size_t count)
{
    static const char *const words[] = {
        [BUS_ASSIGNED] = "assigned", [BUS_REVOKED] = "revoked", [BUS_LOST] = "lost"};

    /* Each normal exit revokes the partitions, and a report of that would look like an error. */
    if (event == BUS_REVOKED && !g->ctl->is_verbose)
        return;

    char line[LINE_BYTES_MAX];
    size_t used = 0;
    for (size_t i = 0; i < count && used < sizeof line; i++)
        used += (size_t)snprintf(line + used, sizeof line - used, " %s-%d@%lld", list[i].topic,
            (int)list[i].partition, (long long)list[i].offset);

    ctl_note(g->ctl, "group %s, epoch %d: %s%s%s", g->request->group,
        (int)bus_consumer_member(g->consumer, NULL, 0), words[event], line,
        used < sizeof line ? "" : "...");
}

static int
compare_partitions(const void *a, const void *b)
{
    const struct assigned_partition *left = a, *right = b;
    int order = strcmp(left->topic, right->topic);
    return order != 0 ? order
                      : (left->partition > right->partition) - (left->partition < right->partition);
}

static struct assigned_partition *
find_partition(const struct group_consumer *g, const char *topic, int32_t partition)
{
    struct assigned_partition key = {.topic = topic, .partition = partition};
    if (g->assigned_count == 0)
        return NULL;
    return bsearch(&key, g->assigned, g->assigned_count, sizeof key, compare_partitions);
}

static void
remove_partitions(struct group_consumer *g, const struct bus_assignment *list, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct assigned_partition *found = find_partition(g, list[i].topic, list[i].partition);
        if (found)
            found->is_removed = true;
    }

    /* Drop the pending records first, because they borrow their topic names from the partitions. */
    size_t kept = 0;
    for (size_t i = 0; i < g->pending_count; i++)
        if (!find_partition(g, g->pending[i].topic, g->pending[i].partition)->is_removed)
            g->pending[kept++] = g->pending[i];
    g->pending_count = kept;

    kept = 0;
    for (size_t i = 0; i < g->assigned_count; i++) {
        if (g->assigned[i].is_removed)
            free((char *)g->assigned[i].topic);
        else
            g->assigned[kept++] = g->assigned[i];
    }
    g->assigned_count = kept;
    g->ended_count = 0;
}

static void
add_partition(struct group_consumer *g, const struct bus_assignment *one)
{
    char *topic = strdup(one->topic);
    if (!topic || !ARRAY_RESERVE(g->assigned, g->held_capacity, g->assigned_count + 1)) {
        free(topic);
        g->code = ctl_no_memory(g->ctl);
        return;
    }
    struct assigned_partition *assigned = &g->assigned[g->assigned_count++];
    *assigned = (struct assigned_partition){.topic = topic, .partition = one->partition};

    /* -e stops at the present end. A topic that was deleted has nothing more to read. */
    int rc = g->request->exit_at_end
                 ? bus_end_offset(g->consumer, topic, one->partition, &assigned->end)
                 : 0;
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        assigned->end = one->offset;
    else if (rc < 0 && g->code == CTL_OK)
        g->code = ctl_fail_bus(g->ctl, rc, NULL);
}

/* ---- Commits --------------------------------------------------------------------------------- */

static void
drop_delivered(struct group_consumer *g, uint64_t delivered)
{
    size_t count = 0;
    while (count < g->pending_count && g->pending[count].end <= delivered)
        count++;
    g->pending_count -= count;
    if (count > 0)
        memmove(g->pending, g->pending + count, g->pending_count * sizeof *g->pending);
}

/** Commits each partition up to its first pending record. Fails like bus_commit_sync(). */
static int
commit_before_pending(struct group_consumer *g)
{
    struct bus_assignment *offsets = calloc(g->assigned_count, sizeof *offsets);
    if (!offsets)
        return err_no_memory();

    for (size_t i = 0; i < g->assigned_count; i++) {
        struct bus_assignment *one = &offsets[i];
        one->topic = g->assigned[i].topic;
        one->partition = g->assigned[i].partition;
        if (bus_position(g->consumer, one->topic, one->partition, &one->offset) < 0)
            one->offset = -1;
    }

    for (size_t i = 0; i < g->pending_count; i++) {
        const struct pending_record *record = &g->pending[i];
        struct bus_assignment *one =
            &offsets[find_partition(g, record->topic, record->partition) - g->assigned];
        one->offset = min_i64(one->offset, record->offset);
    }

    size_t count = 0;
    for (size_t i = 0; i < g->assigned_count; i++)
        if (offsets[i].offset >= 0)
            offsets[count++] = offsets[i];
    int rc = count > 0 ? bus_commit_offsets(g->consumer, offsets, count, -1) : 0;
    free(offsets);
    return rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION ? 0 : rc; /* the others are committed */
}

/** Commits the delivered records. Retriable errors are fatal only if `last`. */
static int
commit(struct group_consumer *g, bool last)
{
    enum { NEW_EPOCH_MS = 5000, RETRY_MS = 20 };
    g->delivered = stdout_delivered();
    drop_delivered(g, g->delivered);

    int rc = 0;
    /* The last commit has no successor that could make up for it, so retry it during a rebalance.
     * That needs no poll, because the heartbeat thread learns the new epoch. */
    for (int64_t until_ms = clock_mono_ms() + NEW_EPOCH_MS; g->request->commits;
         poll(NULL, 0, RETRY_MS)) {
        rc = g->pending_count > 0 ? commit_before_pending(g) : bus_commit_sync(g->consumer, -1);
        if (!last || rc != -BUS_ERR_REBALANCE_IN_PROGRESS || clock_mono_ms() >= until_ms)
            break;
    }

    g->commit_ms = clock_mono_ms() + COMMIT_MS;
    g->needs_commit = rc < 0 && g->needs_commit;

    /* During a rebalance or while busd is unavailable, the next commit retries. A member that has
     * lost its partitions has nothing to commit. */
    bool may_continue = err_is_retriable(rc) || rc == -BUS_ERR_REBALANCE_IN_PROGRESS ||
                        rc == -BUS_ERR_UNKNOWN_MEMBER_ID;
    if (rc == 0 || (may_continue && !last))
        return CTL_OK;
    return ctl_fail_bus(g->ctl, rc, NULL);
}

/** Returns true if the reader has taken records since the last commit. */
static bool
has_delivered(const struct group_consumer *g)
{
    return stdout_delivered() > g->delivered;
}

/** Works like stdout_wait(), and commits meanwhile. Returns an exit code. */
static int
await_reader(struct group_consumer *g, enum stdout_goal goal)
{
    /* Only a commit needs to know that the reader has taken the output. */
    if (goal == STDOUT_DELIVERED && !g->request->commits)
        goal = STDOUT_WRITTEN;

    int64_t stall_ms = 0;
    for (int timeout_ms = 0; !stdout_wait(goal, timeout_ms); timeout_ms = WAIT_MS) {
        if (stdout_error())
            return CTL_FAILED;

        /* Warn once if the reader takes nothing for a long time. Any progress restarts the
         * timer. */
        if (stall_ms == 0 || has_delivered(g)) {
            stall_ms = clock_mono_ms() + STALL_MINUTES * 60000;
        } else if (clock_mono_ms() >= stall_ms) {
            stall_ms = INT64_MAX;
            ctl_note(g->ctl,
                "group %s: the output has not been read for %d minutes; the partitions of this "
                "member wait until its reader continues or ends",
                g->request->group, STALL_MINUTES);
        }

        /* A slow reader can keep this loop busy for long, so commit what it has taken so far.
         * Without a connection, a commit would wait for busd, and stop the output meanwhile. */
        if (clock_mono_ms() < g->commit_ms || !has_delivered(g) || !bus_connected(g->bus))
            continue;
        g->needs_commit = true;
        if ((g->code = commit(g, false)) != CTL_OK)
            return g->code;
    }
    return CTL_OK;
}

/**
 * Waits until the reader has taken all output, and commits it, so that the next owner of the
 * partitions does not print those records again.
 */
static int
drain_and_commit(struct group_consumer *g, bool last)
{
    (void)await_reader(g, STDOUT_DELIVERED); /* ctl_flush() reports an error of stdout */
    g->needs_commit |= has_delivered(g);
    return g->code == CTL_OK ? commit(g, last && g->needs_commit) : g->code;
}

static void
on_rebalance(void *context, struct bus_consumer *consumer, enum bus_rebalance event,
    const struct bus_assignment *list, size_t count)
{
    struct group_consumer *g = context;
    (void)consumer;

    if (event == BUS_REVOKED && g->code == CTL_OK)
        g->code = drain_and_commit(g, false);

    report_rebalance(g, event, list, count);
    remove_partitions(g, list, count);
    for (size_t i = 0; event == BUS_ASSIGNED && i < count; i++)
        add_partition(g, &list[i]);
    if (g->assigned_count > 0)
        qsort(g->assigned, g->assigned_count, sizeof *g->assigned, compare_partitions);

    /* Commit the initial position, so that a member that started at the end resumes there. */
    g->needs_commit |= event == BUS_ASSIGNED;
}

/* ---- Main loop ------------------------------------------------------------------------------- */

/**
 * Returns true if other members seem to hold all partitions. This is assumed only after a delay,
 * because a new member receives its partitions only once the others have revoked them.
 */
static bool
has_no_assignment(struct group_consumer *g)
{
    int32_t epoch = g->assigned_count > 0 ? -1 : bus_consumer_member(g->consumer, NULL, 0);
    if (epoch != g->empty_epoch) {
        g->empty_epoch = epoch;
        g->empty_ms = clock_mono_ms();
    }
    return epoch >= 0 && clock_mono_ms() - g->empty_ms >= EMPTY_MS;
}

/** Says once that the member has nothing to read: a mistyped pattern should not hang silently. */
static void
report_no_assignment(struct group_consumer *g)
{
    if (g->reported_empty || !has_no_assignment(g))
        return;
    g->reported_empty = true;
    ctl_note(g->ctl,
        "group %s: no partitions are assigned to this member: no topic matches, or other members "
        "have all partitions",
        g->request->group);
}

static bool
is_at_end(struct group_consumer *g)
{
    for (; g->ended_count < g->assigned_count; g->ended_count++) {
        const struct assigned_partition *assigned = &g->assigned[g->ended_count];
        int64_t position;
        int rc = bus_position(g->consumer, assigned->topic, assigned->partition, &position);
        if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE || (rc == 0 && position < assigned->end))
            return false; /* the next poll returns records or the error */
    }
    return has_no_assignment(g) || g->assigned_count > 0;
}

/** Returns true if the group is stable, and this member has received all its partitions. */
static bool
is_assignment_complete(const struct group_consumer *g, const struct bus_groups *groups)
{
    struct bus_group_state state;
    if (bus_groups_get(groups, 0, &state) < 0 || strcmp(state.state, "Stable") != 0)
        return false;

    char id[MEMBER_ID_BYTES];
    struct bus_member_state member;
    bus_consumer_member(g->consumer, id, sizeof id);
    for (int32_t i = 0; i < state.members; i++)
        if (bus_groups_member(groups, 0, (size_t)i, &member) == 0 &&
            strcmp(member.member_id, id) == 0)
            return (size_t)member.partitions <= g->assigned_count;
    return false;
}

/**
 * Returns true while -e must not conclude that there is nothing to read. A member that has ended
 * unnoticed, as while busd was down, keeps its partitions until the coordinator removes it. It does
 * not take part in the rebalance that our join has started, so the group is not stable until then.
 */
static bool
may_get_partitions(struct group_consumer *g)
{
    if (g->has_printed)
        return false;
    if (clock_mono_ms() < g->recheck_ms)
        return true;
    g->recheck_ms = clock_mono_ms() + RECHECK_MS;

    struct bus_groups *groups;
    int rc = bus_groups_fetch(g->bus, g->request->group, &groups);
    /* A permanent error ends the wait: the user may be denied the topics of other members. */
    if (rc < 0)
        return err_is_retriable(rc);

    bool is_complete = is_assignment_complete(g, groups);
    bus_groups_free(&groups);
    return !is_complete;
}

static bool
is_finished(struct group_consumer *g)
{
    if (!g->is_done && g->request->exit_at_end)
        g->is_done = is_at_end(g) && !may_get_partitions(g);
    return interrupted() || g->remaining == 0 || g->is_done;
}

/** Prints the records of one poll, which belong to one partition. */
static int
print_records(struct group_consumer *g, const struct bus_record *records, size_t count)
{
    const struct assigned_partition *from = find_partition(g, records->topic, records->partition);
    MUST(from);

    if (g->pending_count + count > g->pending_capacity) {
        drop_delivered(g, stdout_delivered());
        if (!ARRAY_RESERVE(g->pending, g->pending_capacity, 2 * (g->pending_count + count)))
            return g->code = ctl_no_memory(g->ctl);
    }

    /* The consumer's position is already past all these records, and await_reader() may commit
     * between two of them. So make them all pending before the first is printed. */
    for (size_t i = 0; i < count; i++)
        g->pending[g->pending_count++] =
            (struct pending_record){from->topic, from->partition, records[i].offset, UINT64_MAX};
    g->remaining -= g->remaining > 0 ? (int64_t)count : 0;
    g->has_printed = g->needs_commit = true;

    int code = CTL_OK;
    for (size_t i = 0; code == CTL_OK && i < count; i++) {
        /* Index from the end, because a commit removes records from the start of the array. */
        struct pending_record *pending = &g->pending[g->pending_count - (count - i)];
        code = consume_print_decoded(
            g->ctl, g->request->decoder, g->request->format, &records[i], &pending->end);
        if (code == CTL_OK)
            code = await_reader(g, g->request->decoder ? STDOUT_WRITTEN : STDOUT_HAS_ROOM);
    }
    return code;
}

/**
 * Polls once and prints the records. Polls no more than are needed, because everything that a poll
 * returns is printed.
 */
static int
poll_and_print(struct group_consumer *g, int timeout_ms, int *got)
{
    static struct bus_record records[POLL_RECORDS_MAX];

    /* A decoder takes milliseconds for each record, and many would delay a rebalance. */
    int max = g->request->decoder ? 1 : POLL_RECORDS_MAX;
    if (g->remaining >= 0 && g->remaining < max)
        max = (int)g->remaining;

    *got = bus_poll(g->consumer, records, max, timeout_ms);
    if (*got == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION) {
        ctl_note(g->ctl, "%s: continuing without it", bus_error());
        *got = 0;
    }
    if (*got < 0)
        return ctl_fail_bus(g->ctl, *got, NULL);
    return g->code == CTL_OK && *got > 0 ? print_records(g, records, (size_t)*got) : g->code;
}

/** Returns true if a position has changed since the last call. Markers move it without output. */
static bool
has_moved(struct group_consumer *g)
{
    bool any_moved = false;
    for (size_t i = 0; i < g->assigned_count; i++) {
        struct assigned_partition *assigned = &g->assigned[i];
        int64_t before = assigned->position;
        (void)bus_position(g->consumer, assigned->topic, assigned->partition, &assigned->position);
        any_moved |= assigned->position != before;
    }
    return any_moved;
}

static int
consume_loop(struct group_consumer *g)
{
    int got, code = CTL_OK;
    while (code == CTL_OK && !is_finished(g)) {
        /* Poll without waiting first, so that the output is flushed only before a wait. */
        code = poll_and_print(g, 0, &got);
        if (code == CTL_OK && got == 0 && !is_finished(g)) {
            /* Without records, no write fails to reveal that the reader of the output has
             * exited. */
            if (stdout_is_closed() || await_reader(g, STDOUT_WRITTEN) != CTL_OK)
                return CTL_FAILED;
            /* A poll may pass the last markers without returning, so -e waits only briefly. */
            code = poll_and_print(g, g->request->exit_at_end ? CONSUME_END_WAIT_MS : WAIT_MS, &got);
        }

        /* Each commit waits for stable storage, so skip it when nothing has changed. Without a
         * connection, it would block the loop until busd returns. */
        if (code == CTL_OK && clock_mono_ms() >= g->commit_ms && bus_connected(g->bus)) {
            g->needs_commit |= has_moved(g) || has_delivered(g);
            code = g->needs_commit ? commit(g, false) : CTL_OK;
        }
        report_no_assignment(g);
    }
    return code;
}

/** Warns about missing topics: they may be created later, but a typo should not hang silently. */
static int
check_topics(struct ctl *ctl, struct bus *bus, const struct consume_group *request)
{
    for (size_t i = 0; i < request->topic_count; i++) {
        if (request->topics[i][0] == '^')
            continue;
        struct bus_topics *topics;
        int rc = bus_topics_fetch(bus, request->topics[i], &topics);
        if (rc == 0)
            bus_topics_free(&topics);
        else if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION && !request->exit_at_end)
            ctl_note(ctl, "%s; waiting for it to be created", bus_error());
        else
            return ctl_fail_bus(ctl, rc, request->topics[i]);
    }
    return CTL_OK;
}

static int
run(struct group_consumer *g)
{
    bus_consumer_on_rebalance(g->consumer, on_rebalance, g);
    bus_consumer_on_reset(g->consumer, consume_report_reset, g->ctl);
    int rc = bus_subscribe(
        g->consumer, (const char *const *)g->request->topics, g->request->topic_count);
    if (rc < 0)
        return ctl_fail_bus(g->ctl, rc, NULL);

    interrupt_catch(g->consumer);
    int code = consume_loop(g);
    if (code == CTL_FAILED && g->code == CTL_OK && stdout_error())
        code = CTL_OK; /* ctl_flush() decides whether that is a failure */

    /* Commit even after a failed poll, so that earlier records are not printed again. */
    if (g->code == CTL_OK) {
        int last = drain_and_commit(g, true);
        code = code == CTL_OK ? last : code;
    }
    interrupt_release();
    return code;
}

int
consume_group(struct ctl *ctl, struct bus *bus, struct bus_config *config,
    const struct consume_group *request)
{
    struct group_consumer g = {.ctl = ctl,
        .bus = bus,
        .request = request,
        .remaining = request->count,
        .commit_ms = clock_mono_ms() + COMMIT_MS,
        .empty_epoch = -1};
    int code = check_topics(ctl, bus, request);
    if (code != CTL_OK)
        return code;

    int rc = bus_consumer_open(bus, config, &g.consumer);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);
    code = run(&g);

    /* After a failure, keep the final rebalance callback from committing again. */
    g.code = code;
    bus_consumer_close(&g.consumer, -1);

    while (g.assigned_count > 0)
        free((char *)g.assigned[--g.assigned_count].topic);
    free(g.assigned);
    free(g.pending);
    return code;
}
