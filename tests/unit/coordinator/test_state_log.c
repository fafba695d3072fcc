/* SPDX-License-Identifier: Apache-2.0
 * Tests the entries and objects of the state log, with an owner whose state is a string.
 */
#include "api/status/health.h"
#include "base/err.h"
#include "controller/image_store.h"
#include "coordinator/state_log/entry.h"
#include "coordinator/state_log/object_internal.h"
#include "coordinator/state_log/replay.h"
#include "metastore/metastore.h"
#include "unit/fixture/offsets.h"

#include <stdio.h>
#include <string.h>

enum { TYPE = 1999, THINGS = 2, TEXT_BYTES = 4000 };

/** An object with the name "g", and with its index as the suffix. */
static struct thing {
    struct state_log_object *object;
    char text[TEXT_BYTES];   /* "" is written as a tombstone */
    int encoded, stored;     /* the number of callbacks */
    bool with_group_removal; /* its job also deletes the classic record of "g" */
} things[THINGS];

static int load_error;

static struct state_log *
the_log(void)
{
    return offsets_fx_state_log();
}

static int
open_thing(uint8_t index)
{
    const struct state_log_key key = {TYPE, "g", {&index, 1}};
    return state_log_open(the_log(), &key, &things[index], &things[index].object);
}

static int
load(void *context, const struct state_log_key *key, struct bytes value)
{
    (void)context;
    CU_ASSERT_STRING_EQUAL(key->name, "g");
    CU_ASSERT_FATAL(key->suffix.len == 1 && key->suffix.data[0] < THINGS && value.len < TEXT_BYTES);

    memcpy(things[key->suffix.data[0]].text, value.data, (size_t)value.len);
    int rc = open_thing(key->suffix.data[0]);
    return rc < 0 ? rc : load_error;
}

static void
unload(void *context, int32_t partition)
{
    (void)context;
    for (int i = 0; i < THINGS && partition == state_log_partition_for(the_log(), "g"); i++) {
        state_log_close(&things[i].object);
        things[i] = (struct thing){0};
    }
}

static int
encode(void *context, void *state, struct buf *value, struct state_log_job *job)
{
    struct thing *thing = state;
    (void)context;
    thing->encoded++;
    if (thing->with_group_removal)
        CU_ASSERT_EQUAL(offsets_put_group(offsets_fx_offsets(), job, "g", NULL), 0);

    if (!thing->text[0])
        return STATE_LOG_TOMBSTONE;
    buf_put(value, thing->text, strlen(thing->text));
    return 0;
}

static void
stored(void *context, void *state)
{
    (void)context;
    ((struct thing *)state)->stored++;
}

static struct state_log_owner owner = {
    .type = TYPE, .load = load, .unload = unload, .encode = encode, .stored = stored};

static void
set_up(void)
{
    offsets_fx_set_up();
    CU_ASSERT_EQUAL_FATAL(state_log_add_owner(the_log(), &owner), 0);
    CU_ASSERT_EQUAL_FATAL(open_thing(0), 0);
}

static void
restart(void)
{
    api_fixture_restart(&offsets_fx);
    CU_ASSERT_PTR_NULL(things[0].object);
    CU_ASSERT_EQUAL(state_log_add_owner(the_log(), &owner), 0);
}

static void
change(int index, const char *text)
{
    snprintf(things[index].text, TEXT_BYTES, "%s", text);
    state_log_touch(things[index].object);
}

static void
store(int index, const char *text)
{
    change(index, text);
    state_log_run(the_log());
    CU_ASSERT(state_log_is_stored(things[index].object));
}

static const char *
text_of(size_t n)
{
    static char text[TEXT_BYTES];
    memset(text, 'x', n);
    text[n] = '\0';
    return text;
}

static struct state_log_partition *
the_partition(void)
{
    return &the_log()->partitions[state_log_partition_for(the_log(), "g")];
}

/** Makes the appends wait for `ms`, as they do while the log is busy. */
static void
delay_appends(int64_t ms)
{
    the_partition()->retry_ms = offsets_fx.mono_ms + ms;
}

static void
limit_batches(const char *bytes)
{
    struct setting_change limit = {"message.max.bytes", bytes, SETTING_OP_SET};
    struct metadata_record alter = {
        .type = METADATA_BROKER_ALTER, .node = -1, .settings = &limit, .setting_count = 1};
    CU_ASSERT_EQUAL_FATAL(controller_propose_and_wait(&offsets_fx.controller, &alter), 0);
}

static bool
is_reported_unwritable(void)
{
    struct health_report report;
    struct arena arena;
    arena_init(&arena, 1 << 20);
    CU_ASSERT_EQUAL(health_check(offsets_fx.api, NULL, &arena, &report), 0);

    const struct health_problem *problem = health_find_problem(&report, "coordinator_stalled");
    bool is_found = problem && strstr(problem->message, "cannot store a change of a group");
    arena_fini(&arena);
    return is_found;
}

/* ---- writes ---------------------------------------------------------------------------------- */

static void
test_change_during_write(void)
{
    set_up();
    delay_appends(10);

    change(0, "a");
    change(0, "b");
    offsets_fx_advance(0);
    change(0, "c");
    offsets_fx_advance(0);
    change(0, "d");
    CU_ASSERT(things[0].encoded == 1 && things[0].stored == 0);

    offsets_fx_advance(10);
    CU_ASSERT(things[0].stored == 1 && !state_log_is_stored(things[0].object));
    CU_ASSERT(state_log_deadline_ms(the_log()) <= offsets_fx.mono_ms);

    offsets_fx_advance(0);
    CU_ASSERT(things[0].stored == 2 && state_log_is_stored(things[0].object));
    CU_ASSERT_EQUAL(offsets_fx_end_of("g"), 2);

    restart();
    CU_ASSERT_STRING_EQUAL(things[0].text, "d");
    offsets_fx_tear_down();
}

static void
test_retry(void)
{
    set_up();
    delay_appends(6000);
    change(0, "a");
    offsets_fx_advance(0);
    CU_ASSERT_FALSE(is_reported_unwritable());

    offsets_fx_advance(5000); /* offsets.commit.timeout.ms */
    CU_ASSERT(is_reported_unwritable() && !state_log_is_stored(things[0].object));

    change(0, "b");
    offsets_fx_advance(0);
    CU_ASSERT(things[0].encoded == 1 && things[0].stored == 0); /* in its backoff */
    CU_ASSERT_EQUAL(state_log_deadline_ms(the_log()), offsets_fx.mono_ms + 50);

    offsets_fx_advance(1000);
    CU_ASSERT(things[0].stored == 1 && !is_reported_unwritable());

    restart();
    CU_ASSERT_STRING_EQUAL(things[0].text, "b");
    offsets_fx_tear_down();
}

static void
test_atomic_job(void)
{
    set_up();
    offsets_fx_store_group("g", 1);
    limit_batches("1000");
    things[0].with_group_removal = true;

    /* The value does not fit into a batch, so the group is not removed either. */
    change(0, text_of(1000));
    offsets_fx_advance(0);
    CU_ASSERT(offsets_has_group(offsets_fx_offsets(), "g") && is_reported_unwritable());

    change(0, text_of(state_log_value_bytes_max(things[0].object)));
    offsets_fx_advance(50);
    CU_ASSERT_EQUAL(things[0].stored, 1);
    CU_ASSERT_FALSE(offsets_has_group(offsets_fx_offsets(), "g"));
    offsets_fx_tear_down();
}

static void
test_close(void)
{
    set_up();
    delay_appends(10);
    change(0, "in flight");
    offsets_fx_advance(0);

    change(0, "dropped");
    state_log_close(&things[0].object);
    offsets_fx_advance(10);
    CU_ASSERT_EQUAL(things[0].stored, 0);

    restart();
    CU_ASSERT_STRING_EQUAL(things[0].text, "in flight");
    offsets_fx_tear_down();
}

/** The last tombstone fails first, and its retry must not delete the value that follows it. */
static void
test_tombstones(void)
{
    set_up();
    store(0, "a");
    store(0, "");
    CU_ASSERT_PTR_NULL(the_partition()->entries);

    store(0, "b");
    state_log_delete(&things[0].object);
    offsets_fx_advance(0);
    CU_ASSERT(!the_partition()->entries && !the_partition()->objects && things[0].stored == 3);

    CU_ASSERT_EQUAL_FATAL(open_thing(0), 0);
    store(0, "c");
    delay_appends(6000);
    state_log_delete(&things[0].object);
    offsets_fx_advance(0);
    offsets_fx_advance(5000);

    CU_ASSERT_EQUAL_FATAL(open_thing(0), 0);
    change(0, "d");
    offsets_fx_advance(1000);
    offsets_fx_advance(1000);
    CU_ASSERT(state_log_is_stored(things[0].object));

    restart();
    CU_ASSERT_STRING_EQUAL(things[0].text, "d");
    offsets_fx_tear_down();
}

static void
test_space(void)
{
    enum { LIMIT = 1 << 19 };
    set_up();
    CU_ASSERT_EQUAL_FATAL(
        settings_set_named(&offsets_fx.static_settings, "metadata.map.bytes", "1048576"), 0);
    struct fair_quota *space = state_log_space(the_log());
    struct state_log_object *object = things[0].object;

    CU_ASSERT_EQUAL(state_log_reserve(object, "ann", LIMIT), -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);
    CU_ASSERT_EQUAL(space->total, 0);

    CU_ASSERT_EQUAL(state_log_reserve(object, "ann", 1000), 0);
    CU_ASSERT_EQUAL(state_log_reserve(object, "ann", 1000), 0);
    int64_t reserved = space->total;
    CU_ASSERT(reserved > 1000 && reserved < 2000);

    store(0, text_of(1000));
    store(0, text_of(1000));
    CU_ASSERT_EQUAL(space->total, reserved);
    CU_ASSERT_STRING_EQUAL(fair_quota_user(&the_partition()->entries->space), "ann");

    /* Above the limit, an entry may keep its size but not grow. */
    struct quota_charge others = {0};
    fair_quota_charge(space, &others, "ann", LIMIT);
    CU_ASSERT_EQUAL(state_log_reserve(object, "ann", 1001), -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);
    CU_ASSERT_EQUAL(state_log_reserve(object, "ann", 1000), 0);
    fair_quota_release(space, &others);

    state_log_delete(&things[0].object);
    offsets_fx_advance(0);
    CU_ASSERT_EQUAL(space->total, 0);
    offsets_fx_tear_down();
}

/* ---- loading --------------------------------------------------------------------------------- */

static void
test_restart(void)
{
    enum { CURRENT, STALE, LOST };
    for (int snapshot = CURRENT; snapshot <= LOST; snapshot++) {
        set_up();
        CU_ASSERT_EQUAL_FATAL(open_thing(1), 0);
        store(0, "old");
        store(1, "deleted");
        offsets_fx_advance(1000);
        if (snapshot == STALE)
            offsets_fx_freeze_lmdb();

        store(0, "new");
        store(1, "");
        if (snapshot == LOST)
            offsets_fx_lose_lmdb();

        restart();
        CU_ASSERT_STRING_EQUAL(things[0].text, "new");
        CU_ASSERT_PTR_NULL_FATAL(things[1].object);
        CU_ASSERT_EQUAL(the_partition()->entries->node.dirty, snapshot != CURRENT);

        /* A new entry must not take the number of a loaded one. */
        CU_ASSERT_EQUAL_FATAL(open_thing(1), 0);
        change(1, "written by the stop");
        restart();
        CU_ASSERT_STRING_EQUAL(things[0].text, "new");
        CU_ASSERT_STRING_EQUAL(things[1].text, "written by the stop");
        offsets_fx_tear_down();
    }
}

static void
test_takeover(void)
{
    set_up();
    store(0, "stored");
    change(0, "lost with the role");

    state_log_partition_unload(the_partition());
    CU_ASSERT_PTR_NULL(things[0].object);

    load_error = -BUS_ERR_NO_MEMORY;
    offsets_fx_advance(0);
    CU_ASSERT_PTR_NULL(things[0].object);
    CU_ASSERT_EQUAL(open_thing(1), -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS);

    load_error = 0;
    offsets_fx_advance(1000);
    CU_ASSERT_EQUAL(state_log_ready(the_log(), "g"), 0);
    CU_ASSERT_STRING_EQUAL(things[0].text, "stored");
    offsets_fx_tear_down();
}

static void
test_topic_deleted(void)
{
    set_up();
    store(0, "a");
    offsets_fx_advance(1000);

    offsets_fx_delete_topic(OFFSETS_TOPIC);
    CU_ASSERT(!things[0].object && state_log_space(the_log())->total == 0);

    offsets_fx_commit("g", "t", 0, 1);
    restart();
    CU_ASSERT_PTR_NULL(things[0].object);
    offsets_fx_tear_down();
}

static void
test_invalid_keys(void)
{
    static const struct bytes keys[] = {
        {(const uint8_t *)"\7\317", 2},
        {(const uint8_t *)"\7\317\0", 3},
        {(const uint8_t *)"\7\317\0\2g", 5},
        {(const uint8_t *)"\7\317\377\377g", 5},
        {(const uint8_t *)"\7\317\0\2g\0", 6},
    };

    set_up();
    for (size_t i = 0; i < sizeof keys / sizeof keys[0]; i++) {
        const struct state_log_record record = {keys[i], {(const uint8_t *)"v", 1}};
        CU_ASSERT_EQUAL(state_log_apply(the_log(), &record, NULL), 0);
    }
    CU_ASSERT_EQUAL(state_log_space(the_log())->total, 0);
    offsets_fx_tear_down();
}

/* A StoredEntry with an uptime of 0. The compact encoding stores each length plus one. */
#define NODE(key_length, fields)                                                                   \
    {                                                                                              \
        key, "\0\0\0\0\0\0\0\0\0\0" fields, key_length, 10 + sizeof fields                         \
    }

static void
test_invalid_snapshot(void)
{
    static const char key[] = "5\0\0\0\0\0\0\0\7";
    static const struct metastore_entry nodes[] = {
        NODE(5, "\7\7\317\0\1g\1\1"),
        NODE(9, ""),
        NODE(9, "\77\7\317\0\1g\1\1"),
        NODE(9, "\0\1"),
        NODE(9, "\7\7\317\0\3g\1\1"),
        /* A second node for the key of things[0]. */
        NODE(9, "\7\7\317\0\1g\0\2z"),
    };

    for (size_t i = 0; i < sizeof nodes / sizeof nodes[0]; i++) {
        set_up();
        store(0, "a");
        offsets_fx_freeze_lmdb();
        CU_ASSERT_EQUAL(
            metastore_table_save(offsets_fx.metastore, METASTORE_OFFSETS, &nodes[i], 1), 0);

        restart();
        CU_ASSERT_STRING_EQUAL(things[0].text, "a");
        CU_ASSERT_PTR_NULL(things[1].object);
        offsets_fx_tear_down();
    }
}

/* ---- formats --------------------------------------------------------------------------------- */

static void
test_lossy_version(void)
{
    const struct state_log_format format = {&group_metadata_value_schema, NULL};
    struct group_metadata_value_member member = {.member_id = "m", .group_instance_id = ""};
    const struct group_metadata_value value = {.members = &member, .members_count = 1};
    struct buf out = {0};

    CU_ASSERT_EQUAL(state_log_encode(&(struct state_log_message){&format, 3, &value}, &out), 0);
    CU_ASSERT_EQUAL(state_log_encode(&(struct state_log_message){&format, 2, &value}, &out),
        -BUS_ERR_INVALID_REQUEST);
    buf_fini(&out);
}

static void
test_invalid_group(void)
{
    struct group_metadata_value_member members[] = {
        {.member_id = "m"}, {.member_id = ""}, {.member_id = "m", .session_timeout = -1}};
    const struct group_metadata_value values[] = {
        {.generation = -1},
        {.protocol = NULL, .members = &members[0], .members_count = 1},
        {.protocol = "", .members = &members[1], .members_count = 1},
        {.protocol = "", .members = &members[2], .members_count = 1},
    };

    set_up();
    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++)
        CU_ASSERT_EQUAL(offsets_store_group(offsets_fx_offsets(), "g", &values[i], NULL, NULL),
            -BUS_ERR_INVALID_REQUEST);
    offsets_fx_tear_down();
}

static void
test_too_large_for_snapshot(void)
{
    static uint8_t assignment[METASTORE_VALUE_BYTES_MAX];
    struct group_metadata_value_member member = {
        .member_id = "m", .assignment = {assignment, sizeof assignment}};
    const struct group_metadata_value value = {
        .protocol = "", .members = &member, .members_count = 1};

    set_up();
    limit_batches("20000000");

    offsets_fx_result = 99;
    CU_ASSERT_EQUAL(
        offsets_store_group(offsets_fx_offsets(), "g", &value, &offsets_fx_waiter, NULL), 0);
    offsets_fx_advance(0);
    CU_ASSERT_EQUAL(offsets_fx_result, -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);
    offsets_fx_tear_down();
}

/** Earlier versions let any client create the topic with such settings. */
static void
test_harmful_settings(void)
{
    offsets_fx_set_up();
    offsets_fx_commit("g", "t", 0, 1);
    struct settings *settings =
        &image_find_topic(&offsets_fx.controller.image, OFFSETS_TOPIC)->settings;
    CU_ASSERT_EQUAL(settings_set(settings, TOPIC_MAX_MESSAGE_BYTES, "0"), 0);
    CU_ASSERT_EQUAL(settings_set(settings, TOPIC_CLEANUP_POLICY, "delete"), 0);

    struct buf encoded = {0};
    struct metadata_image loaded;
    image_init(&loaded, &offsets_fx.static_settings);
    CU_ASSERT_EQUAL(snapshot_encode(&offsets_fx.controller.image, &encoded), 0);
    CU_ASSERT_EQUAL_FATAL(snapshot_decode(encoded.data, encoded.length, &loaded), 0);

    settings = &image_find_topic(&loaded, OFFSETS_TOPIC)->settings;
    CU_ASSERT_FALSE(settings_is_set(settings, TOPIC_MAX_MESSAGE_BYTES));
    CU_ASSERT_STRING_EQUAL(settings_text(settings, TOPIC_CLEANUP_POLICY), "compact");

    image_fini(&loaded);
    buf_fini(&encoded);
    offsets_fx_tear_down();
}

static const struct unit_case cases[] = {
    {"changes during a write cost one more write", test_change_during_write},
    {"a failed write is reported and retried with the current state", test_retry},
    {"the records of an object are stored together or not at all", test_atomic_job},
    {"a closed object gets no callback", test_close},
    {"a tombstone deletes the entry, but not its successor", test_tombstones},
    {"an entry is charged to its user", test_space},
    {"entries survive a restart, whatever the snapshot has", test_restart},
    {"a takeover loads what is stored, and is retried if it fails", test_takeover},
    {"the entries are deleted with their topic", test_topic_deleted},
    {"a record with an invalid key is skipped", test_invalid_keys},
    {"a snapshot with an invalid entry is rebuilt from the log", test_invalid_snapshot},
    {"a value is not stored in a version that loses a field", test_lossy_version},
    {"a group that could not be loaded is not stored", test_invalid_group},
    {"a group that the snapshot could not hold is not stored", test_too_large_for_snapshot},
    {"stored settings that would stop all groups are dropped", test_harmful_settings},
    {NULL, NULL},
};

void
register_state_log(void)
{
    unit_register("state_log", cases);
}
