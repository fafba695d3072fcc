/* SPDX-License-Identifier: Apache-2.0 */
#include "consumer/commit.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "client/bus.h"
#include "consumer/commit_filter.h"
#include "consumer/membership.h"

#include <stdlib.h>
#include <string.h>

enum { COMMIT_BYTES_MAX = 64 << 20 };

/* A commit under way, or answered and not yet told. */
struct commit {
    struct commit *prev, *next;
    struct bus_consumer *consumer;
    uint64_t call;
    int32_t generation;
    bus_commit_done *done; /* may be NULL */
    void *context;
    uint64_t number;       /* of note_sent(); 0: nothing was */
    int left_out;          /* why an offset was, in words in `text`; or 0 */
    _Atomic bool answered; /* what follows is there */
    int rc;                /* without a reply: why, and in words */
    char text[ERR_TEXT_BYTES_MAX];
    struct conn_reply *reply; /* owned */
    size_t count;
    struct bus_assignment offsets[]; /* sorted; the topics' names lie behind it */
};

/* A request and what it consists of. */
struct draft {
    struct offset_commit_request request;
    struct arena arena;
    char id[MEMBER_ID_BYTES_MAX];
};

/* ---- the request ----------------------------------------------------------------------------- */

static int
by_partition(const void *a, const void *b)
{
    const struct bus_assignment *left = a, *right = b;
    int order = strcmp(left->topic, right->topic);
    if (order != 0)
        return order;
    return left->partition < right->partition ? -1 : left->partition > right->partition;
}

/* The list, sorted, by topics. */
static int
fill_request(struct offset_commit_request *request, const struct bus_assignment *sorted,
    size_t count, struct arena *arena)
{
    struct offset_commit_request_topic *topics = arena_array(arena, count, sizeof *topics);
    struct offset_commit_request_topic_partition *partitions =
        arena_array(arena, count, sizeof *partitions);
    if (!topics || !partitions)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < count; i++) {
        partitions[i] =
            (struct offset_commit_request_topic_partition){.partition_index = sorted[i].partition,
                .committed_offset = sorted[i].offset,
                .committed_leader_epoch = -1,
                .committed_metadata = ""};
        if (i == 0 || strcmp(sorted[i].topic, sorted[i - 1].topic) != 0)
            topics[request->topics_count++] = (struct offset_commit_request_topic){
                .name = sorted[i].topic, .partitions = &partitions[i]};
        topics[request->topics_count - 1].partitions_count++;
    }
    request->topics = topics;
    return 0;
}

/* So that who goes on there finds out when the log has lost its end; see commit_find.c. */
static void
fill_epochs(const struct bus_consumer *consumer, const struct offset_commit_request *request,
    const struct bus_assignment *sorted, size_t count)
{
    for (size_t i = 0; count > 0 && i < consumer->count; i++) {
        const struct part *part = consumer->parts[i];
        struct bus_assignment key = {part->topic, part->partition, 0};
        const struct bus_assignment *found = bsearch(&key, sorted, count, sizeof key, by_partition);
        /* The partitions of all topics are one array. */
        if (found)
            request->topics[0].partitions[found - sorted].committed_leader_epoch = part_epoch(part);
    }
}

/* Sorts the list and makes the request of it; draft_fini() in any case. */
static int
draft_init(struct draft *draft, const struct bus_consumer *consumer, struct bus_assignment *list,
    size_t count)
{
    const char *instance = consumer->settings.group_instance_id;
    arena_init(&draft->arena, COMMIT_BYTES_MAX);
    draft->id[0] = '\0';
    draft->request = (struct offset_commit_request){.group_id = consumer->settings.group_id,
        .generation_id_or_member_epoch = -1,
        .member_id = draft->id,
        .retention_time_ms = -1};
    if (consumer->membership) {
        membership_identity(
            consumer->membership, draft->id, &draft->request.generation_id_or_member_epoch);
        draft->request.group_instance_id = *instance ? instance : NULL;
        /* Without a generation it would pass for somebody from outside. */
        if (draft->request.generation_id_or_member_epoch < 0)
            return err_set(BUS_ERR_UNKNOWN_MEMBER_ID,
                "the consumer is not in group %s at this moment: go on with bus_poll()",
                draft->request.group_id);
    }
    qsort(list, count, sizeof *list, by_partition);
    int rc = fill_request(&draft->request, list, count, &draft->arena);
    if (rc == 0)
        fill_epochs(consumer, &draft->request, list, count);
    return rc;
}

static void
draft_fini(struct draft *draft)
{
    arena_fini(&draft->arena);
}

static int
check_group(const struct bus_consumer *consumer)
{
    return *consumer->settings.group_id
               ? 0
               : err_set(BUS_ERR_INVALID_GROUP_ID, "the consumer has no group: set group.id");
}

/* ---- the answer ------------------------------------------------------------------------------ */

/* The first error of the answer. */
static int16_t
error_of(const struct offset_commit_response *answer, const char **topic, int32_t *partition)
{
    for (int32_t i = 0; i < answer->topics_count; i++) {
        for (int32_t j = 0; j < answer->topics[i].partitions_count; j++) {
            *topic = answer->topics[i].name;
            *partition = answer->topics[i].partitions[j].partition_index;
            if (answer->topics[i].partitions[j].error_code != 0)
                return answer->topics[i].partitions[j].error_code;
        }
    }
    return 0;
}

/* What the answer to a commit of `generation` says. */
static int
judge(
    struct bus_consumer *consumer, int32_t generation, const struct offset_commit_response *answer)
{
    const char *topic = "", *group = consumer->settings.group_id;
    int32_t partition = -1;
    int16_t error = error_of(answer, &topic, &partition);
    if (consumer->membership)
        error = membership_commit_answered(consumer->membership, generation, error);
    if (error == BUS_ERR_REBALANCE_IN_PROGRESS)
        return err_set(BUS_ERR_REBALANCE_IN_PROGRESS,
            "group %s is being rebalanced: go on with bus_poll(), then commit again", group);
    return err_prefix(conn_refused(error, NULL), "group %s, %s-%d", group, topic, partition);
}

/* What is stored of these parts is not known while a commit is under way. Gives it its number. */
static uint64_t
note_sent(struct bus_consumer *consumer, const struct bus_assignment *sorted, size_t count)
{
    uint64_t number = ++consumer->commits.numbered;
    for (size_t i = 0; i < consumer->count; i++) {
        struct part *part = consumer->parts[i];
        struct bus_assignment key = {part->topic, part->partition, 0};
        const struct bus_assignment *found = bsearch(&key, sorted, count, sizeof key, by_partition);
        if (!found)
            continue;
        part->committed = -1;
        part->sent = found->offset;
        part->commit = number;
    }
    return number;
}

/* Only the last commit of a part says what is stored, in whatever order answers are read; after a
 * failure nobody can say. */
static void
note_answer(struct bus_consumer *consumer, uint64_t number, int rc)
{
    for (size_t i = 0; i < consumer->count; i++) {
        struct part *part = consumer->parts[i];
        if (part->commit != number)
            continue;
        part->committed = rc == 0 ? part->sent : -1;
        part->sent = -1;
    }
}

/* ---- with waiting ---------------------------------------------------------------------------- */

static int
commit_list(struct bus_consumer *consumer, struct bus_assignment *list, size_t count,
    unsigned flags, int64_t deadline_ns)
{
    struct draft draft;
    struct conn_reply *reply = NULL;
    if (count == 0)
        return 0;
    int rc = draft_init(&draft, consumer, list, count);
    uint64_t number = note_sent(consumer, list, count);
    if (rc == 0)
        rc = err_prefix(conn_call(consumer->bus->conn, API_OFFSET_COMMIT, &draft.request,
                            flags | CONN_AGAIN, deadline_ns, &reply),
            "group %s", draft.request.group_id);
    if (rc == 0)
        rc = judge(consumer, draft.request.generation_id_or_member_epoch, reply->message);
    note_answer(consumer, number, rc);
    conn_reply_free(&reply);
    draft_fini(&draft);
    return rc;
}

static bool
is_wanted(const struct part *part, enum commit_what what)
{
    if (part->lacks_position || part_is_deleted(part))
        return false;
    if (what == COMMIT_UNSENT && part->position == part->sent)
        return false;
    if (what == COMMIT_ALL || part->position != part->committed)
        return true;
    const struct attachment *attachment = &part->attachment;
    return what == COMMIT_CURRENT && conn_up(attachment->bus->conn) && !attach_stale(attachment) &&
           !part_is_over(part);
}

static size_t
list_positions(
    struct part *const *parts, size_t count, enum commit_what what, struct bus_assignment *list)
{
    size_t used = 0;
    for (size_t i = 0; i < count; i++)
        if (is_wanted(parts[i], what))
            list[used++] = (struct bus_assignment){.topic = parts[i]->topic,
                .partition = parts[i]->partition,
                .offset = parts[i]->position};
    return used;
}

int
commit_parts(struct bus_consumer *consumer, struct part *const *parts, size_t count,
    enum commit_what what, unsigned flags, int64_t deadline_ns)
{
    struct bus_assignment *list = calloc(count + 1, sizeof *list);
    if (!list)
        return err_no_memory();
    size_t used = list_positions(parts, count, what, list);
    int rc = commit_list(consumer, list, used, flags, deadline_ns);
    free(list);
    return rc;
}

int
bus_commit_sync(struct bus_consumer *consumer)
{
    int rc = check_group(consumer);
    if (rc == 0)
        rc = commit_parts(consumer, consumer->parts, consumer->count, COMMIT_ALL, CONN_RESTART,
            consumer_deadline_ns(consumer));
    return rc;
}

int
bus_commit_offsets(
    struct bus_consumer *consumer, const struct bus_assignment *offsets, size_t count)
{
    struct commit_choice choice;
    int rc = check_group(consumer);
    if (rc == 0)
        rc = commit_choose(consumer, offsets, count, &choice);
    if (rc < 0)
        return rc;
    rc = commit_list(
        consumer, choice.list, choice.count, CONN_RESTART, consumer_deadline_ns(consumer));
    free(choice.list);
    return rc == 0 && choice.failure < 0
               ? err_set((enum bus_err) - choice.failure, "%s", choice.text)
               : rc;
}

/* ---- without waiting ------------------------------------------------------------------------- */

/* Runs on the connection's thread. */
static void
on_answer(void *context, int rc, struct conn_reply *reply)
{
    struct commit *commit = context;
    commit->rc = rc;
    commit->reply = reply;
    if (rc < 0)
        memcpy(commit->text, err_text(), sizeof commit->text);
    /* The commit may be gone as soon as it is seen to be answered. */
    struct bus_consumer *consumer = commit->consumer;
    /* Release: pairs with the acquire of is_answered(). */
    atomic_store_explicit(&commit->answered, true, memory_order_release);
    wait_word_wake(&consumer->group_word);
}

static bool
is_answered(const struct commit *commit)
{
    return atomic_load_explicit(&commit->answered, memory_order_acquire);
}

static struct commit *
commit_new(struct bus_consumer *consumer, const struct bus_assignment *offsets, size_t count)
{
    size_t bytes = sizeof(struct commit) + count * sizeof *offsets;
    for (size_t i = 0; i < count; i++)
        bytes += strlen(offsets[i].topic) + 1;
    struct commit *commit = calloc(1, bytes);
    if (!commit) {
        err_no_memory();
        return NULL;
    }
    char *name = (char *)&commit->offsets[count];
    for (size_t i = 0; i < count; i++) {
        size_t n = strlen(offsets[i].topic) + 1;
        memcpy(name, offsets[i].topic, n);
        commit->offsets[i] = offsets[i];
        commit->offsets[i].topic = name;
        name += n;
    }
    commit->consumer = consumer;
    commit->count = count;
    return commit;
}

static int
send_commit(struct commit *commit)
{
    struct draft draft;
    struct bus_consumer *consumer = commit->consumer;
    int rc = draft_init(&draft, consumer, commit->offsets, commit->count);
    commit->generation = draft.request.generation_id_or_member_epoch;
    commit->number = note_sent(consumer, commit->offsets, commit->count);
    if (rc == 0)
        rc = err_prefix(conn_start(consumer->bus->conn, API_OFFSET_COMMIT, &draft.request,
                            on_answer, commit, &commit->call),
            "group %s", draft.request.group_id);
    if (rc < 0)
        note_answer(consumer, commit->number, rc);
    draft_fini(&draft);
    return rc;
}

/* Takes the list for the call. With nothing to store it is answered at once. */
static int
begin_list(struct bus_consumer *consumer, const struct commit_choice *choice, bus_commit_done *done,
    void *context)
{
    size_t count = choice->count;
    struct commits *commits = &consumer->commits;
    if (commits->count >= COMMITS_UNDER_WAY_MAX)
        return err_set(
            BUS_ERR_QUEUE_FULL, "%d commits are under way: go on with bus_poll()", commits->count);
    struct commit *commit = commit_new(consumer, choice->list, count);
    if (!commit)
        return -BUS_ERR_NO_MEMORY;
    commit->left_out = choice->failure;
    memcpy(commit->text, choice->text, sizeof commit->text);
    commit->done = done;
    commit->context = context;
    int rc = 0;
    if (count > 0)
        rc = send_commit(commit);
    else
        on_answer(commit, 0, NULL);
    if (rc < 0) {
        free(commit);
        return rc;
    }
    DL_APPEND(commits->first, commit);
    commits->count++;
    return 0;
}

int
commit_begin(
    struct bus_consumer *consumer, enum commit_what what, bus_commit_done *done, void *context)
{
    struct commit_choice choice = {.list = calloc(consumer->count + 1, sizeof *choice.list)};
    if (!choice.list)
        return err_no_memory();
    choice.count = list_positions(consumer->parts, consumer->count, what, choice.list);
    int rc = choice.count > 0 || done ? begin_list(consumer, &choice, done, context) : 0;
    free(choice.list);
    return rc;
}

int
bus_commit_async(struct bus_consumer *consumer, const struct bus_assignment *offsets, size_t count,
    bus_commit_done *done, void *context)
{
    struct commit_choice choice;
    int rc = check_group(consumer);
    if (rc == 0 && !offsets)
        return commit_begin(consumer, COMMIT_ALL, done, context);
    if (rc == 0)
        rc = commit_choose(consumer, offsets, count, &choice);
    if (rc < 0)
        return rc;
    if (choice.count == 0 && choice.failure < 0)
        rc = err_set((enum bus_err) - choice.failure, "%s", choice.text);
    else
        rc = begin_list(consumer, &choice, done, context);
    free(choice.list);
    return rc;
}

/* The answer to a commit wakes the poll: after a failure the next automatic one would follow at
 * once where auto.commit.interval.ms is 0, and so on without end. */
static void
hold_back(struct bus_consumer *consumer)
{
    int64_t until_ms = clock_mono_ms() + consumer->bus->settings.retry_backoff_ms + 1;
    if (consumer->commit_ms < until_ms)
        consumer->commit_ms = until_ms;
}

static void
call_done(const struct commit *commit, int rc)
{
    struct bus_consumer *consumer = commit->consumer;
    bool polls = membership_interrupt(consumer->membership);
    commit->done(commit->context, consumer, rc, commit->offsets, commit->count);
    if (polls)
        membership_enter(consumer->membership);
}

/* Ends the first commit of the list. */
static void
tell_first(struct bus_consumer *consumer)
{
    struct commits *commits = &consumer->commits;
    struct commit *commit = commits->first;
    MUST(commits->count > 0 && is_answered(commit));
    DL_DELETE(commits->first, commit);
    commits->count--;
    /* The connection's thread may still be on its way out of on_answer(). */
    conn_cancel(consumer->bus->conn, commit->call);
    int rc = commit->rc;
    if (rc < 0)
        err_set((enum bus_err) - rc, "%s", commit->text);
    else if (commit->reply)
        rc = judge(consumer, commit->generation, commit->reply->message);
    if (rc < 0)
        hold_back(consumer);
    if (commit->count > 0)
        note_answer(consumer, commit->number, rc);
    if (rc == 0 && commit->left_out < 0)
        rc = err_set((enum bus_err) - commit->left_out, "%s", commit->text);
    if (commit->done)
        call_done(commit, rc);
    conn_reply_free(&commit->reply);
    free(commit);
}

bool
commits_tell(struct bus_consumer *consumer)
{
    bool any = false;
    for (; consumer->commits.first && is_answered(consumer->commits.first); any = true)
        tell_first(consumer);
    return any;
}

void
commits_finish(struct bus_consumer *consumer, int64_t deadline_ns)
{
    struct wait_set set;
    while (consumer->commits.first) {
        struct commit *first = consumer->commits.first;
        wait_init(&set);
        wait_add_word(&set, &consumer->group_word);
        wait_begin(&set);
        if (is_answered(first)) {
            tell_first(consumer);
        } else if (clock_mono_ns() < deadline_ns) {
            wait_sleep(&set, deadline_ns);
        } else {
            conn_cancel(consumer->bus->conn, first->call);
            if (!is_answered(first))
                on_answer(first,
                    err_set(BUS_ERR_REQUEST_TIMED_OUT, "busd did not answer the commit in time"),
                    NULL);
        }
    }
}
