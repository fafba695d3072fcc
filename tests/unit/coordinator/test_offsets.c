/* SPDX-License-Identifier: Apache-2.0
 * Tests of committed offsets: commits, deletions and failures.
 */
#include "base/bytes.h"
#include "base/err.h"
#include "coordinator/offsets/offsets_internal.h"
#include "coordinator/offsets/record.h"
#include "coordinator/state_log/state_log_internal.h"
#include "lib/offsets_count.h"
#include "protocol/wire.h"
#include "record/batch_iter.h"
#include "storage/log/log_internal.h"
#include "unit/fixture/offsets.h"
#include "unit/fixture/storage.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

/* ---- commits -------------------------------------------------------------------------------- */

static void
test_commit(void)
{
    offsets_fx_set_up();
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);
    CU_ASSERT_FALSE(offsets_has_group(offsets_fx_offsets(), "g"));

    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 0, 7, "note"), 0);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);

    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 7);
    struct offsets_position position;
    CU_ASSERT_TRUE(offsets_find(offsets_fx_offsets(), "g", "t", 0, &position));
    CU_ASSERT_STRING_EQUAL(position.metadata, "note");
    CU_ASSERT_EQUAL(position.commit_ms, offsets_fx.wall_ms);

    offsets_fx_commit("g", "t", 0, 6);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 6);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), -1);
    CU_ASSERT_EQUAL(offsets_fx_committed("h", "t", 0), -1);
    CU_ASSERT_EQUAL(offsets_count(offsets_fx_offsets(), "g"), 1);
    offsets_fx_tear_down();
}

static void
test_cancel_wait(void)
{
    offsets_fx_set_up();
    struct offsets_item item = {"t", 0, 5, 9, NULL};
    struct offsets_commit one = {"g", &item, 1, -1, NULL};
    struct state_log_job *job;
    offsets_fx_calls = 0;

    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &one, &offsets_fx_waiter, &job), 0);
    state_log_job_cancel_callback(job);
    state_log_run(offsets_fx_state_log());

    CU_ASSERT_EQUAL(offsets_fx_calls, 0);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 9);
    offsets_fx_tear_down();
}

static int
list(void *context, const char *topic, int32_t partition, const struct offsets_position *position)
{
    char *text = context;
    size_t n = strlen(text);
    snprintf(text + n, 200 - n, "%s-%d=%lld ", topic, partition, (long long)position->offset);
    return 0;
}

static void
test_each(void)
{
    char text[200] = "";
    offsets_fx_set_up();
    offsets_fx_commit("g", "u", 0, 1);
    offsets_fx_commit("g", "t", 3, 2);
    offsets_fx_commit("g", "t", 1, 3);
    offsets_fx_commit("h", "t", 1, 4);

    CU_ASSERT_EQUAL(offsets_each(offsets_fx_offsets(), "g", list, text), 0);
    CU_ASSERT_STRING_EQUAL(text, "t-1=3 t-3=2 u-0=1 ");
    CU_ASSERT_EQUAL(offsets_each(offsets_fx_offsets(), "nobody", list, text), 0);
    offsets_fx_tear_down();
}

static void
test_one_batch(void)
{
    struct buf bytes;
    struct batch_header header;
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    int64_t before = offsets_fx_end_of("g");

    for (int i = 0; i < 50; i++)
        CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", i % 4, i, NULL), 0);

    offsets_fx_result = 99;
    offsets_fx_calls = 0;
    struct state_log_job *job =
        offsets_fx_state_log()
            ->partitions[state_log_partition_for(offsets_fx_state_log(), "g")]
            .jobs;
    for (; job->next; job = job->next)
        job->callback.done = NULL;

    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_calls, 1);
    CU_ASSERT_EQUAL(offsets_fx_end_of("g"), before + 50);

    buf_init(&bytes);
    offsets_fx_read_log("g", before, &bytes);
    CU_ASSERT_EQUAL(batch_header_read(bytes.data, bytes.length, &header), BATCH_OK);
    CU_ASSERT_EQUAL(header.count, 50);
    CU_ASSERT_EQUAL(batch_bytes(&header), bytes.length);
    buf_fini(&bytes);

    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), 49);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 48);
    offsets_fx_tear_down();
}

/** Reads the only record of the batch at `offset`. */
static void
one_record(const char *group, int64_t offset, struct buf *bytes, struct record *record)
{
    struct batch_header header;
    struct batch_iter it;
    struct buf scratch;
    buf_init(&scratch);

    offsets_fx_read_log(group, offset, bytes);
    CU_ASSERT_EQUAL_FATAL(batch_header_read(bytes->data, bytes->length, &header), BATCH_OK);
    CU_ASSERT_EQUAL(header.count, 1);
    CU_ASSERT_EQUAL_FATAL(
        batch_iter_init(&it, bytes->data, batch_bytes(&header), &header, &scratch, 1000), 0);
    CU_ASSERT_EQUAL_FATAL(batch_iter_next(&it, record), 1);
    buf_fini(&scratch);
}

static void
test_kafka_records(void)
{
    static const uint8_t key[] = {0, 1, 0, 2, 'g', 'g', 0, 1, 't', 0, 0, 0, 3};
    static const uint8_t value[] = {0, 3, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 5, 0, 1, 'x'};
    static const uint8_t group_key[] = {0, 2, 0, 2, 'g', 'g'};
    struct buf bytes;
    struct record record;

    offsets_fx_set_up();
    buf_init(&bytes);

    CU_ASSERT_EQUAL(offsets_fx_submit("gg", "t", 3, 258, "x"), 0);
    state_log_run(offsets_fx_state_log());
    one_record("gg", 0, &bytes, &record);
    CU_ASSERT_EQUAL(record.key_bytes, sizeof key);
    CU_ASSERT_EQUAL(memcmp(record.key, key, sizeof key), 0);
    CU_ASSERT_EQUAL(record.value_bytes, sizeof value + 8);
    CU_ASSERT_EQUAL(memcmp(record.value, value, sizeof value), 0);
    CU_ASSERT_EQUAL(bytes_get_i64(record.value + sizeof value), offsets_fx.wall_ms);

    buf_clear(&bytes);
    offsets_fx_store_group("gg", 1);
    one_record("gg", 1, &bytes, &record);
    CU_ASSERT_EQUAL(record.key_bytes, sizeof group_key);
    CU_ASSERT_EQUAL(memcmp(record.key, group_key, sizeof group_key), 0);
    CU_ASSERT_EQUAL(bytes_get_i16(record.value), 3);
    buf_fini(&bytes);
    offsets_fx_tear_down();
}

static void
test_partition(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1); /* creates the topic */

    static const struct {
        const char *group;
        int64_t hash; /* as computed by Java */
    } known[] = {{"", 0}, {"hello", 99162322}, {"group-1", 293427299},
        {"polygenelubricants", 0 /* |MIN_VALUE| */}, {"\xc3\xa9", 233}, {"\xe2\x82\xac", 8364},
        {"\xf0\x9f\x98\x80", 1772899}, {"a\xff", 97 * 31 + 0xfffd}};

    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++)
        CU_ASSERT_EQUAL(
            state_log_partition_for(offsets_fx_state_log(), known[i].group), known[i].hash % 3);
    offsets_fx_tear_down();
}

/** Returns the name of a throwaway group. */
static const char *
unused_group_name(int number)
{
    static char name[1001];
    memset(name, 'n', sizeof name - 1);
    name[0] = (char)('a' + number / 26 % 26);
    name[1] = (char)('a' + number % 26);
    return name;
}

/** Commits for throwaway groups until space runs out. Returns the number of groups. */
static int
fill_up(bool at_once)
{
    static char text[4000];
    memset(text, 'x', sizeof text - 1);
    const struct offsets_item item = {"t", 0, 5, 5, text};

    int added = 0, rc = 0;
    while (added < 26 * 26) {
        const struct offsets_commit commit = {unused_group_name(added), &item, 1, -1, NULL};
        rc = offsets_commit(offsets_fx_offsets(), &commit, NULL, NULL);
        if (rc < 0)
            break;
        added++;
        if (!at_once)
            state_log_run(offsets_fx_state_log());
    }

    CU_ASSERT_EQUAL(rc, -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);
    state_log_run(offsets_fx_state_log());
    return added;
}

/** A client that creates many groups cannot use up the space of other metadata. */
static void
test_no_space(void)
{
    offsets_fx_set_up();
    CU_ASSERT_EQUAL_FATAL(
        settings_set_named(&offsets_fx.static_settings, "metadata.map.bytes", "1048576"), 0);
    offsets_fx_commit("old", "t", 0, 5);

    int count = fill_up(false);
    CU_ASSERT(count > 80 && count < 128);

    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(fill_up(false), count); /* all were loaded, and no more fit */

    /* Existing offsets can still be updated, and deletions free space. */
    offsets_fx_commit("old", "t", 0, 6);
    for (int i = 0; i < count; i++) {
        CU_ASSERT_EQUAL(
            offsets_delete_group(offsets_fx_offsets(), unused_group_name(i), NULL, NULL), 0);
        state_log_run(offsets_fx_state_log());
    }

    /* Pending commits count too. */
    CU_ASSERT_EQUAL(fill_up(true), count);
    offsets_fx_tear_down();
}

static void
test_too_large(void)
{
    enum { MANY = 20000 };
    struct offsets_item *items = calloc(MANY, sizeof *items);
    char *text = malloc(3000);
    CU_ASSERT_PTR_NOT_NULL_FATAL(items);
    CU_ASSERT_PTR_NOT_NULL_FATAL(text);
    memset(text, 'x', 2999);
    text[2999] = '\0';
    for (int i = 0; i < MANY; i++)
        items[i] = (struct offsets_item){"t", i % 4, 5, i, text};

    offsets_fx_set_up();
    struct offsets_commit large = {"g", items, MANY, -1, NULL};
    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &large, &offsets_fx_waiter, NULL),
        -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);

    large.count = 348; /* too large only once the record overhead is included */
    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &large, &offsets_fx_waiter, NULL), 0);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_result, -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);

    large.count = 300;
    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &large, &offsets_fx_waiter, NULL), 0);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 296);

    large.count = 0;
    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &large, &offsets_fx_waiter, NULL), 0);
    CU_ASSERT_EQUAL(offsets_fx_result, 99);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_result, 0);

    offsets_fx_tear_down();
    free(items);
    free(text);
}

static void
test_nul_is_one_byte(void)
{
    static struct offsets_item items[200];
    static char text[4096 * (sizeof WIRE_NUL - 1) + 1];
    for (char *at = text; at < text + sizeof text - 1;)
        at = mempcpy(at, WIRE_NUL, sizeof WIRE_NUL - 1);
    for (int i = 0; i < 200; i++)
        items[i] = (struct offsets_item){"t", i % 4, 5, i, text};

    offsets_fx_set_up();
    struct offsets_commit large = {"g", items, 200, -1, NULL};
    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &large, NULL, NULL), 0);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 3), 199);
    offsets_fx_tear_down();
}

/* ---- deletions ------------------------------------------------------------------------------- */

static void
test_delete(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    offsets_fx_commit("g", "t", 1, 2);

    struct offsets_item items[] = {{.topic = "t", .partition = 1}, {.topic = "u", .partition = 7}};
    struct offsets_commit request = {"g", items, 2, -1, NULL};
    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(offsets_delete(offsets_fx_offsets(), &request, &offsets_fx_waiter, NULL), 0);
    state_log_run(offsets_fx_state_log());

    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), -1);

    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), -1);
    offsets_fx_tear_down();
}

enum { LONG_NAME_BYTES = 32000, LONG_NAME_OFFSETS = 40 };

/* Every record contains the group name, so 40 of these records exceed a batch. */
static const char *
commit_under_a_long_name(struct offsets_item items[LONG_NAME_OFFSETS])
{
    static char name[LONG_NAME_BYTES + 1];
    memset(name, 'g', LONG_NAME_BYTES);
    api_fixture_create_topic(&offsets_fx, "wide", LONG_NAME_OFFSETS, NULL);
    for (int32_t i = 0; i < LONG_NAME_OFFSETS; i++) {
        items[i] = (struct offsets_item){"wide", i, 5, 1, NULL};
        offsets_fx_commit(name, "wide", i, 1);
    }
    return name;
}

/** A deletion builds all tombstones in one step, so their total size must be limited. */
static void
test_long_name_takes_space(void)
{
    struct offsets_item items[LONG_NAME_OFFSETS];
    offsets_fx_set_up();
    const char *name = commit_under_a_long_name(items);
    CU_ASSERT_EQUAL_FATAL(
        settings_set_named(&offsets_fx.static_settings, "metadata.map.bytes", "2097152"), 0);

    /* The space is used up: an existing offset can be replaced, but none can be added. */
    struct offsets_commit commit = {name, items, 1, -1, NULL};
    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &commit, NULL, NULL), 0);

    commit.items = &(struct offsets_item){"t", 0, 5, 1, NULL};
    CU_ASSERT(offsets_commit(offsets_fx_offsets(), &commit, NULL, NULL) < 0);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "metadata.map.bytes"));
    offsets_fx_tear_down();
}

static void
test_long_name(void)
{
    struct offsets_item items[LONG_NAME_OFFSETS];
    for (int expires = 0; expires < 2; expires++) {
        offsets_fx_set_up();
        const char *name = commit_under_a_long_name(items);

        struct offsets_commit all = {name, items, LONG_NAME_OFFSETS, -1, NULL};
        CU_ASSERT_EQUAL(offsets_delete(offsets_fx_offsets(), &all, NULL, NULL),
            -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);

        if (expires)
            offsets_fx_advance(INT64_C(15) * 86400000);
        else
            CU_ASSERT_EQUAL(offsets_delete_group(offsets_fx_offsets(), name, NULL, NULL), 0);
        offsets_fx_advance(0);
        CU_ASSERT_FALSE(offsets_has_group(offsets_fx_offsets(), name));
        offsets_fx_tear_down();
    }
}

static void
limit_batches(const char *bytes)
{
    struct setting_change small = {"message.max.bytes", bytes, SETTING_OP_SET};
    struct metadata_record alter = {
        .type = METADATA_BROKER_ALTER, .node = -1, .settings = &small, .setting_count = 1};
    CU_ASSERT_EQUAL_FATAL(controller_propose_and_wait(&offsets_fx.controller, &alter), 0);
}

/* The last batch of the deletion would fit, but the earlier ones do not. */
static void
test_delete_group_fails_early(void)
{
    struct offsets_item items[LONG_NAME_OFFSETS];
    offsets_fx_set_up();
    const char *name = commit_under_a_long_name(items);

    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(offsets_delete_group(offsets_fx_offsets(), name, &offsets_fx_waiter, NULL), 0);
    limit_batches("400000");
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_result, -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);
    CU_ASSERT_EQUAL(offsets_count(offsets_fx_offsets(), name), LONG_NAME_OFFSETS);

    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(offsets_delete_group(offsets_fx_offsets(), name, &offsets_fx_waiter, NULL), 0);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    CU_ASSERT_FALSE(offsets_has_group(offsets_fx_offsets(), name));
    offsets_fx_tear_down();
}

static void
test_delete_group(void)
{
    offsets_fx_set_up();
    offsets_fx_store_group("g", 0);
    for (int i = 0; i < 4; i++)
        offsets_fx_commit("g", "t", i, i);
    offsets_fx_commit("h", "t", 0, 5);

    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(offsets_delete_group(offsets_fx_offsets(), "g", &offsets_fx_waiter, NULL), 0);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    CU_ASSERT_FALSE(offsets_has_group(offsets_fx_offsets(), "g"));
    CU_ASSERT_TRUE(offsets_has_group(offsets_fx_offsets(), "h"));

    offsets_fx_lose_lmdb();
    api_fixture_restart(&offsets_fx);
    CU_ASSERT_FALSE(offsets_has_group(offsets_fx_offsets(), "g"));
    CU_ASSERT_EQUAL(offsets_fx_committed("h", "t", 0), 5);
    offsets_fx_tear_down();
}

/** Deleting a group also deletes the commits queued before the deletion. */
static void
test_delete_group_with_commits(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);

    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 1, 2, NULL), 0);
    CU_ASSERT_EQUAL(offsets_delete_group(offsets_fx_offsets(), "g", NULL, NULL), 0);
    state_log_run(offsets_fx_state_log());

    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    CU_ASSERT_FALSE(offsets_has_group(offsets_fx_offsets(), "g"));
    offsets_fx_tear_down();
}

static void
test_topic_deleted(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    offsets_fx_commit("g", "u", 0, 2);
    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 1, 3, NULL), 0); /* still pending */

    offsets_fx_delete_topic("t");
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);

    api_fixture_create_topic(&offsets_fx, "t", 4, NULL);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), -1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "u", 0), 2);

    offsets_fx_commit("g", "t", 0, 9);
    offsets_fx_lose_lmdb();
    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 9);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), -1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "u", 0), 2);
    offsets_fx_tear_down();
}

/** The offsets store misses the deletion of a topic, as it would after a crash. */
static void
test_topic_deleted_unseen(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    offsets_fx_commit("g", "u", 0, 2);
    offsets_fx_freeze_lmdb();
    offsets_fx_commit("g", "t", 1, 3);

    offsets_fx_state_log()->started = false;
    offsets_fx_delete_topic("t");
    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_count(offsets_fx_offsets(), "g"), 1);

    api_fixture_create_topic(&offsets_fx, "t", 4, NULL);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);

    offsets_fx_lose_lmdb();
    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), -1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "u", 0), 2);
    offsets_fx_tear_down();
}

static void
test_own_topic_deleted(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 1, 1, NULL), 0);

    offsets_fx_delete_topic(OFFSETS_TOPIC);
    CU_ASSERT_EQUAL(offsets_fx_result, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    CU_ASSERT_FALSE(offsets_has_group(offsets_fx_offsets(), "g"));

    offsets_fx_commit("g", "t", 1, 4);
    api_fixture_restart(&offsets_fx);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), -1);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), 4);
    offsets_fx_tear_down();
}

/* ---- failures -------------------------------------------------------------------------------- */

static void
test_no_topic(void)
{
    offsets_fx_set_up();
    CU_ASSERT_EQUAL_FATAL(
        settings_set_named(&offsets_fx.static_settings, "partitions.max", "8"), 0);
    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 0, 1, NULL), -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "partitions.max"));
    offsets_fx_tear_down();
}

static void
test_lock_held(void)
{
    struct lock_holder holder;
    api_fixture_lock_timeout_ms = 60000;
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);

    int32_t index;
    struct log_attachment attachment;
    CU_ASSERT_EQUAL_FATAL(
        log_attach(offsets_fx_log_of("g", &index), LOG_ACCESS_WRITE, &attachment), 0);
    struct shm_control *control =
        mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, attachment.control, 0);
    CU_ASSERT_PTR_NOT_EQUAL_FATAL(control, MAP_FAILED);
    lock_holder_start(&holder, control);

    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 0, 2, NULL), 0);
    state_log_run(offsets_fx_state_log());
    CU_ASSERT_EQUAL(offsets_fx_result, 99);
    CU_ASSERT_TRUE(
        state_log_deadline_ms(offsets_fx_state_log()) <= offsets_fx.mono_ms + LOG_RETRY_MS);

    offsets_fx_advance(5000);
    CU_ASSERT_EQUAL(offsets_fx_result, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);

    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 0, 3, NULL), 0);
    state_log_run(offsets_fx_state_log());
    lock_holder_release(&holder);
    offsets_fx_advance(LOG_RETRY_MS);
    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 3);

    munmap(control, 4096);
    log_attachment_close(&attachment);
    offsets_fx_tear_down();
    api_fixture_lock_timeout_ms = 100;
}

/** Builds a commit that exceeds the preallocated space, so that the next one must wait for more. */
static size_t
fill_items(struct offsets_item *items, size_t count, const char *text)
{
    for (size_t i = 0; i < count; i++)
        items[i] = (struct offsets_item){"t", (int32_t)(i % 4), 5, (int64_t)i, text};
    return count;
}

/** The disk fails while a commit waits for preallocation. */
static void
test_offline(void)
{
    static struct offsets_item items[300];
    static char text[2500];
    memset(text, 'x', sizeof text - 1);
    struct offsets_commit large = {"g", items, fill_items(items, 300, text), -1, NULL};

    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    int32_t index;
    struct log *log = offsets_fx_log_of("g", &index);

    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &large, NULL, NULL), 0);
    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &large, &offsets_fx_waiter, NULL), 0);

    pthread_mutex_lock(&log->maintenance_lock); /* as the maintenance thread does at times */
    fixture_disk.flush_fails = true;
    state_log_run(offsets_fx_state_log());
    fixture_disk.flush_fails = false;
    pthread_mutex_unlock(&log->maintenance_lock);
    CU_ASSERT_TRUE(offsets_fx_state_log()->partitions[index].failed);

    offsets_fx_advance(5001);
    CU_ASSERT_EQUAL(offsets_fx_result, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    CU_ASSERT_TRUE(state_log_deadline_ms(offsets_fx_state_log()) > offsets_fx.mono_ms);
    offsets_fx_tear_down();
}

/** Each commit fits in a batch, but the commits of one loop iteration together do not. */
static void
test_small_batches(void)
{
    static char text[700];
    memset(text, 'x', sizeof text - 1);
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    limit_batches("1000");

    CU_ASSERT_EQUAL(offsets_fx_submit("g", "t", 1, 2, text), 0);
    struct offsets_item item = {"t", 2, 5, 3, text};
    struct offsets_commit other = {"g", &item, 1, -1, NULL};
    CU_ASSERT_EQUAL(offsets_commit(offsets_fx_offsets(), &other, NULL, NULL), 0);
    state_log_run(offsets_fx_state_log());

    CU_ASSERT_EQUAL(offsets_fx_result, 0);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 1), 2);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 2), 3);
    offsets_fx_tear_down();
}

static void
test_invalid_records(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    uint8_t key[] = {0, 1, 0, 1, 'g', 0, 1, 't', 0, 0, 0, 0};
    uint8_t value[] = {0, 3, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7};

    /* Truncated keys, and keys of other versions. */
    for (int version = -1; version < 20; version++)
        for (int32_t n = 0; n <= (int32_t)sizeof key; n++) {
            bytes_put_i16(key, (int16_t)version);
            struct state_log_record raw = {{key, n}, {value, (int32_t)sizeof value}};
            if (n < (int32_t)sizeof key || version > 1 || version < 0)
                CU_ASSERT_EQUAL(offsets_apply(offsets_fx_offsets(), &raw, NULL), 0);
        }

    /* Truncated values. */
    bytes_put_i16(key, 1);
    for (int32_t n = 0; n < (int32_t)sizeof value; n++) {
        struct state_log_record raw = {{key, sizeof key}, {value, n}};
        CU_ASSERT_EQUAL(offsets_apply(offsets_fx_offsets(), &raw, NULL), 0);
    }
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 1);

    /* The whole record is valid. */
    struct state_log_record raw = {{key, sizeof key}, {value, sizeof value}};
    CU_ASSERT_EQUAL(offsets_apply(offsets_fx_offsets(), &raw, NULL), 0);
    CU_ASSERT_EQUAL(offsets_fx_committed("g", "t", 0), 9);
    offsets_fx_tear_down();
}

static void
test_topic_is_protected(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);

    struct attach_partition_request attach = {.topic_name = OFFSETS_TOPIC,
        .access = 2,
        .layout_version = SHM_LAYOUT_VERSION,
        .checks_caller = true};
    const struct attach_partition_response *attached =
        api_fixture_call(&offsets_fx, 0, API_ATTACH_PARTITION, 0, &attach);
    CU_ASSERT_EQUAL(attached->error_code, BUS_ERR_INVALID_TOPIC_EXCEPTION);

    struct create_partitions_request_topic more = {
        .name = OFFSETS_TOPIC, .count = 9, .assignments_count = -1};
    struct create_partitions_request grow = {&more, 1, 1000, false};
    const struct create_partitions_response *grown =
        api_fixture_call(&offsets_fx, 2, API_CREATE_PARTITIONS, 2, &grow);
    CU_ASSERT_EQUAL(grown->results[0].error_code, BUS_ERR_INVALID_TOPIC_EXCEPTION);
    offsets_fx_tear_down();
}

static const struct unit_case cases[] = {
    {"a commit becomes visible once it is durable", test_commit},
    {"a commit completes after its waiter is cancelled", test_cancel_wait},
    {"offsets are listed in order", test_each},
    {"the commits of one loop iteration form one batch", test_one_batch},
    {"records use Kafka's format", test_kafka_records},
    {"groups are mapped to partitions as in Kafka", test_partition},
    {"a commit must fit in a batch", test_too_large},
    {"a NUL in the metadata counts as one byte", test_nul_is_one_byte},
    {"many groups cannot use up the space of other metadata", test_no_space},
    {"offsets are deleted", test_delete},
    {"groups are deleted", test_delete_group},
    {"a group with a long name can be deleted and can expire", test_long_name},
    {"a long group name is charged for each offset", test_long_name_takes_space},
    {"a group deletion fails if any of its batches fails", test_delete_group_fails_early},
    {"deleting a group deletes its pending commits", test_delete_group_with_commits},
    {"deleting a topic deletes its offsets", test_topic_deleted},
    {"offsets of a topic deleted before a crash are purged at start-up", test_topic_deleted_unseen},
    {"deleting __consumer_offsets discards all offsets", test_own_topic_deleted},
    {"the error explains why __consumer_offsets cannot be created", test_no_topic},
    {"a held append lock delays commits without blocking", test_lock_held},
    {"a disk failure fails a commit that waits for preallocation", test_offline},
    {"commits that do not fit together are split into batches", test_small_batches},
    {"clients cannot write to __consumer_offsets or add partitions to it", test_topic_is_protected},
    {"invalid records are skipped", test_invalid_records},
    {NULL, NULL},
};

void
register_offsets(void)
{
    unit_register("offsets", cases);
}
