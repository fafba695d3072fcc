/* SPDX-License-Identifier: Apache-2.0
 * Tests of the controller with a real metastore.
 */
#include "controller/controller.h"

#include "base/err.h"
#include "metastore/metastore.h"
#include "runtime/clock_source.h"
#include "unit/unit.h"

#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct fixture {
    char dir[64];
    size_t map_bytes;
    struct metastore *metastore;
    struct controller controller;
    struct controller_listener first, second;
    char events[256];
};

static const char *
path_of(const struct fixture *fixture, const char *name)
{
    static char paths[2][128];
    static int next;
    char *path = paths[next++ % 2];
    snprintf(path, sizeof paths[0], "%s/%s", fixture->dir, name);
    return path;
}

static int
try_open(struct fixture *fixture)
{
    struct metastore_options options = {path_of(fixture, "meta"), fixture->map_bytes, 1};
    CU_ASSERT_EQUAL_FATAL(metastore_open(&options, &fixture->metastore), 0);
    return controller_open(&fixture->controller, fixture->metastore, NULL);
}

static void
open_fixture(struct fixture *fixture)
{
    CU_ASSERT_EQUAL_FATAL(try_open(fixture), 0);
}

static void
close_fixture(struct fixture *fixture)
{
    controller_close(&fixture->controller);
    metastore_close(&fixture->metastore);
}

static void
begin(struct fixture *fixture)
{
    *fixture = (struct fixture){.dir = "/tmp/shmbus-test-controller-XXXXXX", .map_bytes = 16 << 20};
    CU_ASSERT_PTR_NOT_NULL_FATAL(mkdtemp(fixture->dir));
    open_fixture(fixture);
}

static int
remove_entry(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    (void)st;
    (void)type;
    (void)ftw;
    return remove(path);
}

static void
remove_tree(const char *path)
{
    CU_ASSERT_EQUAL(nftw(path, remove_entry, 16, FTW_DEPTH | FTW_PHYS), 0);
}

static void
end(struct fixture *fixture)
{
    close_fixture(fixture);
    unit_remove_directory(fixture->dir);
}

static int
create(struct fixture *fixture, const char *name, struct uuid *id)
{
    CU_ASSERT_EQUAL(controller_new_id(id), 0);
    struct metadata_record record = {.type = METADATA_TOPIC_CREATE,
        .name = name,
        .id = *id,
        .topic.partition_count = 3,
        .replicas = {{1}, 1}};
    return controller_propose_and_wait(&fixture->controller, &record);
}

/* Every record exists since version 1, so only an image without a version is too old for one. */
static void
test_version_too_low(void)
{
    struct fixture fixture;
    struct uuid id;
    begin(&fixture);

    fixture.controller.image.version = 0;
    CU_ASSERT_EQUAL(create(&fixture, "t", &id), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "needs metadata.version 1"));

    fixture.controller.image.version = 1;
    CU_ASSERT_EQUAL(create(&fixture, "t", &id), 0);
    end(&fixture);
}

static void
on_change_first(void *context, const struct metadata_delta *delta)
{
    struct fixture *fixture = context;
    size_t used = strlen(fixture->events);
    snprintf(fixture->events + used, sizeof fixture->events - used, "1:%d:%s ", (int)delta->type,
        delta->topic->name);
}

static void
on_change_second(void *context, const struct metadata_delta *delta)
{
    struct fixture *fixture = context;
    size_t used = strlen(fixture->events);
    snprintf(fixture->events + used, sizeof fixture->events - used, "2:%d ", (int)delta->type);
    CU_ASSERT(delta->committed);
}

static void
test_state_persists(void)
{
    struct fixture fixture;
    struct uuid a, b;
    begin(&fixture);

    CU_ASSERT_EQUAL(create(&fixture, "a", &a), 0);
    CU_ASSERT_EQUAL(create(&fixture, "b", &b), 0);
    struct metadata_record record = {.type = METADATA_TOPIC_DELETE, .id = a};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &record), 0);
    record = (struct metadata_record){.type = METADATA_TOPIC_ADD_PARTITIONS,
        .id = b,
        .topic.partition_count = 9,
        .replicas = {{1}, 1}};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &record), 0);

    close_fixture(&fixture);
    open_fixture(&fixture);

    CU_ASSERT_EQUAL(fixture.controller.image.topic_count, 1);
    const struct topic_image *topic = image_find_topic(&fixture.controller.image, "b");
    CU_ASSERT_PTR_NOT_NULL_FATAL(topic);
    CU_ASSERT_EQUAL(topic->partition_count, 9);
    CU_ASSERT_EQUAL(memcmp(&topic->id, &b, sizeof b), 0);
    CU_ASSERT_EQUAL(controller_node_id(&fixture.controller), 1);
    end(&fixture);
}

static void
test_listeners(void)
{
    struct fixture fixture;
    struct uuid id;
    begin(&fixture);
    fixture.first = (struct controller_listener){.changed = on_change_first, .context = &fixture};
    fixture.second = (struct controller_listener){.changed = on_change_second, .context = &fixture};
    controller_listen(&fixture.controller, &fixture.first);
    controller_listen(&fixture.controller, &fixture.second);

    CU_ASSERT_EQUAL(create(&fixture, "a", &id), 0);
    CU_ASSERT_EQUAL(create(&fixture, "a", &id), -BUS_ERR_TOPIC_ALREADY_EXISTS);

    struct metadata_record record = {
        .type = METADATA_TOPIC_DELETE, .id = image_find_topic(&fixture.controller.image, "a")->id};
    CU_ASSERT_EQUAL(controller_check(&fixture.controller, &record), 0);
    CU_ASSERT_PTR_NOT_NULL(image_find_topic(&fixture.controller.image, "a"));
    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &record), 0);

    /* Each event is LISTENER:TYPE, with the topic for the first listener. */
    CU_ASSERT_STRING_EQUAL(fixture.events, "1:1:a 2:1 1:2:a 2:2 ");
    end(&fixture);
}

/** What is in the log is applied even if the image cannot be saved, but nothing more is created. */
static void
test_full_map(void)
{
    struct fixture fixture;
    struct uuid id;
    begin(&fixture);
    close_fixture(&fixture);
    fixture.map_bytes = 60 * 4096;
    open_fixture(&fixture);

    struct metadata_record record = {.type = METADATA_TOPIC_CREATE,
        .name = "large",
        .id = {{9}},
        .topic.partition_count = 10000};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &record), 0);

    for (int i = 0; i < 2; i++) {
        CU_ASSERT_PTR_NOT_NULL(image_find_topic(&fixture.controller.image, "large"));
        CU_ASSERT_EQUAL(create(&fixture, "small", &id), -BUS_ERR_DISK_FULL);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "metadata.map.bytes"));
        CU_ASSERT_EQUAL(fixture.controller.image.topic_count, 1);
        close_fixture(&fixture);
        open_fixture(&fixture);
    }

    record = (struct metadata_record){.type = METADATA_TOPIC_DELETE, .id = record.id};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &record), 0);

    close_fixture(&fixture);
    fixture.map_bytes = 16 << 20;
    open_fixture(&fixture);
    CU_ASSERT_EQUAL(create(&fixture, "small", &id), 0);
    CU_ASSERT_EQUAL(fixture.controller.image.topic_count, 1);
    end(&fixture);
}

static void
ignore_deadline(void *context, int64_t deadline_ms)
{
    (void)context;
    (void)deadline_ms;
}

static void
count_outcome(void *context, int rc, const struct metadata_delta *delta)
{
    int *count = context;
    CU_ASSERT(rc == 0 && delta->committed);
    ++*count;
}

/** Proposes the creation of the topics t0, t1, …, and waits for all of them. */
static void
create_many(struct fixture *fixture, int count)
{
    struct task_queue *tasks;
    struct task_queue_options options = {.clock = &clock_source_system, .arm = ignore_deadline};
    CU_ASSERT_EQUAL_FATAL(task_queue_new(&options, &tasks), 0);
    CU_ASSERT_EQUAL_FATAL(controller_start(&fixture->controller, tasks, &clock_source_system), 0);

    int done = 0;
    for (int i = 0; i < count; i++) {
        char name[16];
        snprintf(name, sizeof name, "t%d", i);
        struct metadata_record record = {
            .type = METADATA_TOPIC_CREATE, .name = name, .topic.partition_count = 1};
        CU_ASSERT_FATAL(
            controller_new_id(&record.id) == 0 &&
            controller_propose(&fixture->controller, &record, -1, count_outcome, &done, NULL) == 0);
    }
    CU_ASSERT_EQUAL(done, 0);

    for (int i = 0; i < 2 * count; i++)
        task_queue_run(tasks);
    CU_ASSERT_EQUAL(done, count);

    controller_stop(&fixture->controller);
    task_queue_free(&tasks);
}

static int
count_deletion(void *context, const struct pending_deletion *deletion)
{
    CU_ASSERT_STRING_EQUAL(deletion->topic, "gone");
    ++*(int *)context;
    return 0;
}

/** Restores the metastore from an old backup, after `count` more topics and a deletion. */
static void
catch_up(int count)
{
    struct fixture fixture;
    struct metadata_record deletion = {.type = METADATA_TOPIC_DELETE};
    begin(&fixture);
    CU_ASSERT_EQUAL(create(&fixture, "gone", &deletion.id), 0);
    CU_ASSERT_EQUAL(metastore_backup(fixture.metastore), 0);
    CU_ASSERT_EQUAL(link(path_of(&fixture, "meta/backup"), path_of(&fixture, "old")), 0);

    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &deletion), 0);
    create_many(&fixture, count);
    struct uuid id;
    CU_ASSERT_EQUAL(create(&fixture, "last", &id), 0);
    int64_t index = fixture.controller.applied_index;
    close_fixture(&fixture);

    CU_ASSERT_EQUAL(rename(path_of(&fixture, "old"), path_of(&fixture, "meta/backup")), 0);
    CU_ASSERT_EQUAL(unlink(path_of(&fixture, "meta/data.mdb")), 0);

    for (int i = 0; i < 2; i++) {
        int deletions = 0;
        open_fixture(&fixture);
        CU_ASSERT_EQUAL(fixture.controller.applied_index, index);
        CU_ASSERT_EQUAL(fixture.controller.image.topic_count, (size_t)count + 1);
        CU_ASSERT_EQUAL(
            controller_each_deletion(&fixture.controller, count_deletion, &deletions), 0);
        CU_ASSERT_EQUAL(deletions, 1);
        close_fixture(&fixture);
    }
    remove_tree(fixture.dir);
}

static void
test_replay(void)
{
    catch_up(10);
}

static void
test_snapshot(void)
{
    catch_up(4500);
}

static void
test_lost_log(void)
{
    struct fixture fixture;
    struct uuid id;
    begin(&fixture);
    CU_ASSERT_EQUAL(create(&fixture, "a", &id), 0);

    close_fixture(&fixture);
    remove_tree(path_of(&fixture, "raft"));
    open_fixture(&fixture);

    CU_ASSERT_EQUAL(create(&fixture, "b", &id), 0);
    CU_ASSERT_EQUAL(fixture.controller.image.topic_count, 2);

    /* With a second broker, the loss of the log prevents every start. */
    struct metadata_record other = {.type = METADATA_NODE_REGISTER, .node = 2};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &other), 0);
    close_fixture(&fixture);
    remove_tree(path_of(&fixture, "raft"));
    for (int i = 0; i < 2; i++) {
        CU_ASSERT_EQUAL(try_open(&fixture), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "forgotten its votes"));
        close_fixture(&fixture);
    }

    remove_tree(path_of(&fixture, "meta"));
    CU_ASSERT_EQUAL(try_open(&fixture), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "belongs to other metadata"));
    end(&fixture);
}

static void
test_join(void)
{
    struct fixture fixture;
    begin(&fixture);
    CU_ASSERT(!controller_is_member(&fixture.controller));

    CU_ASSERT_EQUAL(controller_join(&fixture.controller, "AAAAAAAAAAAAAAAAAAAAAA", 7, 3), 0);
    for (int64_t i = 0; i < 2; i++) {
        CU_ASSERT(controller_is_member(&fixture.controller));
        CU_ASSERT_EQUAL(controller_node_id(&fixture.controller), 7);
        CU_ASSERT_EQUAL(fixture.controller.image.node_count, 0);
        close_fixture(&fixture);
        open_fixture(&fixture);
    }
    end(&fixture);
}

static int view_count;

void __real_consensus_set_view(struct consensus *c, const struct quorum_view *view);
void __wrap_consensus_set_view(struct consensus *c, const struct quorum_view *view);

void
__wrap_consensus_set_view(struct consensus *c, const struct quorum_view *view)
{
    view_count++;
    __real_consensus_set_view(c, view);
}

static int
lack_memory(void *context, const struct topic_image *topic)
{
    (void)context;
    (void)topic;
    return err_no_memory();
}

static void
test_no_view_while_stuck(void)
{
    struct fixture fixture;
    struct controller *controller = &fixture.controller;
    struct metadata_record deletion = {.type = METADATA_TOPIC_DELETE};
    begin(&fixture);
    CU_ASSERT_EQUAL(create(&fixture, "t", &deletion.id), 0);

    view_count = 0;
    controller_report_faults(controller, &(struct fault_report){0});
    CU_ASSERT_EQUAL(view_count, 1);

    fixture.first = (struct controller_listener){.prepare_deletion = lack_memory};
    controller_listen(controller, &fixture.first);
    CU_ASSERT_EQUAL(controller_propose_and_wait(controller, &deletion), -BUS_ERR_NO_MEMORY);

    view_count = 0;
    controller_report_faults(controller, &(struct fault_report){0});
    controller_report_blocked(controller, &controller->report.blocked);
    CU_ASSERT_EQUAL(view_count, 0);
    end(&fixture);
}

static const struct unit_case cases[] = {
    {"the image survives a restart", test_state_persists},
    {"listeners are notified in order, and only of committed changes", test_listeners},
    {"a full metastore refuses new topics, but not a deletion", test_full_map},
    {"an old image catches up from the log", test_replay},
    {"an old image catches up from a snapshot", test_snapshot},
    {"only a single broker may lose its log", test_lost_log},
    {"a broker that joins gets a new identity", test_join},
    {"a record needs its metadata.version", test_version_too_low},
    {"a broker that cannot apply entries sends no sign of life", test_no_view_while_stuck},
    {NULL, NULL},
};

void
register_controller(void)
{
    unit_register("controller", cases);
}
