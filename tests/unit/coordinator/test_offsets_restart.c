/* SPDX-License-Identifier: Apache-2.0
 * Tests of committed offsets across restarts, with a snapshot that is stale, missing, corrupt, or
 * ahead of the log.
 */
#include "base/bytes.h"
#include "coordinator/offsets/offsets_internal.h"
#include "coordinator/state_log/replay.h"
#include "coordinator/state_log/snapshot.h"
#include "coordinator/state_log/state_log_internal.h"
#include "metastore/metastore.h"
#include "partition/data_loss.h"
#include "storage/log/log_internal.h"
#include "storage/log/segments.h"
#include "unit/fixture/offsets.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void
test_restart(void)
{
    offsets_fx_set_up();
    offsets_fx_store_group("g", 1);
    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 0, 7, "note"), 0);

    api_fixture_restart(&offsets_fx); /* shutdown completes pending commits */
    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    struct offsets_position position;
    CU_ASSERT_TRUE_FATAL(offsets_find(offsets_fx_offsets(), "g", "t", 0, &position));
    CU_ASSERT_EQUAL(position.offset, 7);
    CU_ASSERT_STRING_EQUAL(position.metadata, "note");

    offsets_fx_commit("g", "t", 1, 8);
    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 7);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), 8);
    offsets_fx_tear_down();
}

static void
test_snapshot_lags(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    offsets_fx_commit("h", "t", 0, 2);
    offsets_fx_freeze_lmdb();

    offsets_fx_commit("g", "t", 0, 3);
    offsets_fx_commit("g", "t", 2, 4);
    offsets_fx_commit("i", "u", 0, 5);

    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 3);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 2), 4);
    CU_ASSERT_EQUAL(offsets_fx_committed("h", "t", 0), 2);
    CU_ASSERT_EQUAL(offsets_fx_committed("i", "u", 0), 5);
    offsets_fx_tear_down();
}

static int
count_groups(void *context, const char *group, const struct group_metadata_value *metadata)
{
    int *counts = context;
    (void)group;
    counts[metadata ? 1 : 0]++;
    if (metadata) {
        CU_ASSERT_STRING_EQUAL(metadata->protocol_type, "consumer");
        CU_ASSERT_EQUAL(metadata->members_count, 1);
        CU_ASSERT_STRING_EQUAL(metadata->members[0].member_id, "m");
    }
    return 0;
}

static struct metastore_entry entry;
static uint8_t entry_key[32];

static int
find_entry(void *context, const struct metastore_entry *stored)
{
    (void)context;
    if (*(const char *)stored->key == '4' && stored->key_bytes <= sizeof entry_key) {
        memcpy(entry_key, stored->key, stored->key_bytes);
        entry = (struct metastore_entry){.key = entry_key, .key_bytes = stored->key_bytes};
    }
    return 0;
}

/* Records covered by the snapshot are not replayed, so an entry removed from it stays missing. */
static void
test_topic_is_not_read_again(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    offsets_fx_freeze_lmdb();

    entry = (struct metastore_entry){0};
    CU_ASSERT_EQUAL(
        metastore_table_each(offsets_fx.metastore, METASTORE_OFFSETS, find_entry, NULL), 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(entry.key);
    CU_ASSERT_EQUAL(metastore_table_save(offsets_fx.metastore, METASTORE_OFFSETS, &entry, 1), 0);

    offsets_fx_commit("g", "t", 1, 2); /* only this one is replayed */
    api_fixture_restart(&offsets_fx);

    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), 2);
    offsets_fx_tear_down();
}

enum { WIDE = 1000, MANY_GROUPS = 20 };

/* Commits far more offsets than one snapshot transaction holds. */
static void
commit_many(int64_t offset)
{
    static struct offsets_item items[WIDE];
    for (int g = 0; g < MANY_GROUPS; g++) {
        char name[16];
        snprintf(name, sizeof name, "g%d", g);
        for (int32_t i = 0; i < WIDE; i++)
            items[i] = (struct offsets_item){"wide", i, 5, offset, NULL};

        struct offsets_commit commit = {name, items, WIDE, -1, NULL};
        offsets_fx_result = 99;
        CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &commit, &offsets_fx_waiter, NULL), 0);
        while (offsets_fx_result == 99)
            state_log_run(offsets_fx_state_log());
    }
}

static int
add_applied(void *context, const struct metastore_entry *stored)
{
    if (*(const char *)stored->key == '1')
        *(int64_t *)context += bytes_get_i64((const uint8_t *)stored->value + 2 + 16);
    return 0;
}

/* There are always unsaved changes, yet a restart replays only the most recent ones. */
static void
test_commits_never_end(void)
{
    const int64_t rounds = 10, each = MANY_GROUPS * WIDE;
    int64_t applied = 0;
    offsets_fx_set_up();
    api_fixture_create_topic(&offsets_fx, "wide", WIDE, NULL);

    for (int64_t round = 1; round <= rounds; round++) {
        commit_many(round);
        offsets_fx_advance(1000);
    }

    offsets_fx_state_log()->snapshot.broken = true;
    CU_ASSERT_EQUAL(
        metastore_table_each(offsets_fx.metastore, METASTORE_OFFSETS, add_applied, &applied), 0);
    CU_ASSERT(applied >= (rounds - 1) * each);

    api_fixture_restart(&offsets_fx);
    for (int g = 0; g < MANY_GROUPS; g++) {
        char name[16];
        snprintf(name, sizeof name, "g%d", g);
        for (int32_t i = 0; i < WIDE; i++)
            CU_ASSERT_EQUAL(offsets_fx_committed(name, "wide", i), rounds);
    }
    offsets_fx_tear_down();
}

/* __consumer_offsets is on disk regardless of the default storage type. */
static void
test_on_disk(void)
{
    offsets_fx_set_up();
    CU_ASSERT_EQUAL_FATAL(
        settings_set_named(&offsets_fx.static_settings, "log.storage.type", "memory"), 0);
    api_fixture_restart(&offsets_fx);

    offsets_fx_commit("g", "t", 0, 1);
    int32_t index;
    CU_ASSERT_FALSE(offsets_fx_log_of("g", &index)->in_memory);
    offsets_fx_tear_down();
}

static void
test_lmdb_lost(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    offsets_fx_commit("g", "t", 0, 2);
    offsets_fx_store_group("h", 1);

    offsets_fx_lose_lmdb();
    api_fixture_restart(&offsets_fx);

    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 2);
    int counts[2] = {0};
    CU_ASSERT_EQUAL(offsets_each_group(offsets_fx_offsets(), count_groups, counts), 0);
    CU_ASSERT_EQUAL(counts[0], 1);
    CU_ASSERT_EQUAL(counts[1], 1);
    offsets_fx_tear_down();
}

static void
store_lost_partition(
    void *context, const struct topic_image *topic, int32_t partition, const char *cause)
{
    CU_ASSERT_STRING_EQUAL(topic->name, OFFSETS_TOPIC);
    CU_ASSERT_PTR_NOT_NULL(strstr(cause, "commits"));
    *(int32_t *)context = partition;
}

/** After the second restart, the snapshot covers the corrupt batch, so nothing reads it. */
static void
test_commit_corrupt(void)
{
    int32_t index;
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    offsets_fx_commit("g", "t", 1, 2);
    api_fixture_restart(&offsets_fx);

    struct log *log = offsets_fx_log_of("g", &index);
    pthread_mutex_lock(&log->mutex);
    char *path = segment_path(log, log->segments[0]);
    pthread_mutex_unlock(&log->mutex);
    FILE *file = fopen(path, "r+e");
    CU_ASSERT_FATAL(file && fseek(file, BATCH_HEADER_BYTES, SEEK_SET) == 0);
    CU_ASSERT(fputs("corrupt", file) >= 0 && fclose(file) == 0);
    free(path);

    offsets_fx_lose_lmdb();
    for (int restart = 0; restart < 2; restart++) {
        int32_t lost = -1;
        api_fixture_restart(&offsets_fx);
        CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);
        CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), 2);
        CU_ASSERT_EQUAL(data_loss_each(&offsets_fx.broker.cache, store_lost_partition, &lost), 0);
        CU_ASSERT_EQUAL(lost, index);
    }
    offsets_fx_tear_down();
}

static void
test_lmdb_corrupt(void)
{
    static const struct metastore_entry bad[] = {{"x1234", "value", 5, 5}, {"1234", "v", 4, 1},
        {"4123456789012", "short", 13, 5}, {"3\0\0\0\1", "\0\0\0\0\0\0\0\0\xff\0\0\0x", 5, 13},
        {"2\0\0\0\1", "id", 5, 2}, {"0\0\0\0\0", "x", 5, 1}};

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        offsets_fx_set_up();
        offsets_fx_commit("g", "t", 0, 2);
        offsets_fx_freeze_lmdb();
        CU_ASSERT_EQUAL(
            metastore_table_save(offsets_fx.metastore, METASTORE_OFFSETS, &bad[i], 1), 0);

        api_fixture_restart(&offsets_fx);
        CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 2);
        offsets_fx_tear_down();
    }
}

/** The snapshot claims a position beyond the end of the log, so it must not be trusted. */
static void
test_snapshot_ahead(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);

    int32_t index = state_log_partition_for(offsets_fx_state_log(), "g");
    uint8_t key[5] = {'1', 0, 0, 0, (uint8_t)index};
    uint8_t value[2 + 16 + 8 + 1] = {0}; /* a StoredProgress */
    struct uuid id = api_fixture_topic_id(&offsets_fx, OFFSETS_TOPIC);
    memcpy(value + 2, id.b, sizeof id.b);
    bytes_put_i64(value + 2 + 16, 1000);

    offsets_fx_freeze_lmdb();
    offsets_fx_commit("g", "t", 0, 2);
    struct metastore_entry stored = {key, value, sizeof key, sizeof value};
    CU_ASSERT_EQUAL(metastore_table_save(offsets_fx.metastore, METASTORE_OFFSETS, &stored, 1), 0);

    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 2);
    CU_ASSERT_EQUAL(offsets_fx_state_log()->partitions[index].applied, 2);
    offsets_fx_tear_down();
}

static void
test_crash_after_truncation(void)
{
    offsets_fx_set_up();
    api_fixture_create_topic(&offsets_fx, "wide", WIDE, NULL);
    commit_many(1);
    struct state_log *log = offsets_fx_state_log();
    snapshot_flush(log);

    /* As on a follower that has truncated its logs, and has fetched the same records again. */
    for (int32_t i = 0; i < log->partition_count; i++) {
        log->partitions[i].handle->truncated_to = 0;
        CU_ASSERT_EQUAL(state_log_partition_replay(&log->partitions[i], INT64_MAX), 0);
    }

    /* Only the first transaction of the next round is saved. */
    offsets_fx.mono_ms += 1000;
    snapshot_run(log);
    CU_ASSERT(log->snapshot.round_left > 0);
    log->snapshot.broken = true;
    api_fixture_restart(&offsets_fx);

    for (int g = 0; g < MANY_GROUPS; g++) {
        char name[16];
        snprintf(name, sizeof name, "g%d", g);
        CU_ASSERT_EQUAL(offsets_fx_committed(name, "wide", WIDE - 1), 1);
    }
    offsets_fx_tear_down();
}

/* ---- deferred commits ------------------------------------------------------------------------ */

/** Leaves group g with the offset 2 stored for the memory topic m, and 3 deferred. */
static void
set_up_deferred(void)
{
    offsets_fx_set_up();
    api_fixture_create_topic(
        &offsets_fx, "m", 2, (const char *const[]){"storage.type=memory", NULL});
    for (int64_t offset = 1; offset <= 3; offset++)
        offsets_fx_commit("g", "m", 0, offset);
    CU_ASSERT_EQUAL(offsets_fx_end_of("g"), 2);
}

/** Commits an offset of group g. Returns true if that has written a record. */
static bool
is_stored_at_once(const char *topic, int32_t partition, int64_t offset)
{
    int64_t end = offsets_fx_end_of("g");
    offsets_fx_commit("g", topic, partition, offset);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", topic, partition), offset);
    return offsets_fx_end_of("g") > end;
}

static void
test_deferred_commits(void)
{
    set_up_deferred();
    /* The record of each interval is queued by the advance, and pending during the next commit. */
    for (int64_t offset = 10; offset < 130; offset++) {
        offsets_fx_advance(100);
        (void)is_stored_at_once("m", 0, offset);
    }
    CU_ASSERT_EQUAL(offsets_fx_end_of("g"), 4);

    CU_ASSERT(state_log_deadline_ms(offsets_fx_state_log()) <= offsets_fx.mono_ms + 3000);
    offsets_fx_advance(3000);
    offsets_fx_advance(2000);
    CU_ASSERT(offsets_fx_end_of("g") == 5 && !offsets_fx_offsets()->deferred);

    CU_ASSERT(is_stored_at_once("m", 0, 200));
    CU_ASSERT(!is_stored_at_once("m", 0, 201));
    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "m", 0), 201);
    offsets_fx_tear_down();
}

static void
test_commits_not_deferred(void)
{
    set_up_deferred();
    CU_ASSERT(is_stored_at_once("m", 0, 2)); /* it goes back */
    CU_ASSERT(is_stored_at_once("m", 1, 1)); /* the first of its partition */
    CU_ASSERT(!is_stored_at_once("m", 1, 2));

    CU_ASSERT(is_stored_at_once("t", 0, 1));
    CU_ASSERT(is_stored_at_once("m", 1, 3)); /* the group also reads from the disk */
    offsets_fx_tear_down();
}

static void
test_deferred_commit_is_superseded(void)
{
    enum { REWIND, DELETE_GROUP, DELETE_TOPIC, CHANGES };
    for (int change = 0; change < CHANGES; change++) {
        set_up_deferred();
        if (change == REWIND)
            CU_ASSERT_EQUAL(offsets_fx_submit("g", "m", 0, 1, NULL), 0);
        if (change == DELETE_GROUP)
            CU_ASSERT_EQUAL(offsets_delete_group(offsets_fx_offsets(), "g", NULL, NULL), 0);
        if (change == DELETE_TOPIC)
            offsets_fx_delete_topic("m");

        api_fixture_restart(&offsets_fx);
        CU_ASSERT_EQUAL(offsets_fx_committed("g", "m", 0), change == REWIND ? 1 : -1);
        offsets_fx_tear_down();
    }
}

static const struct unit_case cases[] = {
    {"offsets survive a restart", test_restart},
    {"records covered by the snapshot are not replayed", test_topic_is_not_read_again},
    {"the snapshot advances under continuous commits", test_commits_never_end},
    {"__consumer_offsets is always stored on disk", test_on_disk},
    {"a stale snapshot is completed from the log", test_snapshot_lags},
    {"a missing snapshot is rebuilt from the log", test_lmdb_lost},
    {"a corrupt snapshot is rebuilt from the log", test_lmdb_corrupt},
    {"a snapshot that is ahead of the log is discarded", test_snapshot_ahead},
    {"a corrupt commit is reported as lost", test_commit_corrupt},
    {"a crash while a rebuilt snapshot is saved loses no offset", test_crash_after_truncation},
    {"frequent commits for a memory topic are stored every five seconds", test_deferred_commits},
    {"a commit whose loss could skip records is stored at once", test_commits_not_deferred},
    {"a deferred commit does not overwrite a later change", test_deferred_commit_is_superseded},
    {NULL, NULL},
};

void
register_offsets_restart(void)
{
    unit_register("offsets_restart", cases);
}
