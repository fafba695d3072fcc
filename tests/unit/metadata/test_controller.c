/* SPDX-License-Identifier: Apache-2.0
 * Tests of the controller with a real metastore.
 */
#include "controller/controller.h"

#include "base/err.h"
#include "metastore/metastore.h"
#include "unit/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct fixture {
    char dir[64];
    struct metastore *metastore;
    struct controller controller;
    struct controller_listener first, second;
    char events[256];
};

static void
open_fixture(struct fixture *fixture)
{
    struct metastore_options options = {fixture->dir, 16 << 20, 1};
    CU_ASSERT_EQUAL_FATAL(metastore_open(&options, &fixture->metastore), 0);
    CU_ASSERT_EQUAL_FATAL(controller_open(&fixture->controller, fixture->metastore, NULL), 0);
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
    *fixture = (struct fixture){.dir = "/tmp/shmbus-test-controller-XXXXXX"};
    CU_ASSERT_PTR_NOT_NULL_FATAL(mkdtemp(fixture->dir));
    open_fixture(fixture);
    struct metadata_record node = {.type = METADATA_NODE_REGISTER, .node = 1};
    CU_ASSERT_EQUAL_FATAL(controller_propose_and_wait(&fixture->controller, &node), 0);
}

static void
end(struct fixture *fixture)
{
    static const char *const names[] = {"data.mdb", "lock.mdb", "backup"};
    close_fixture(fixture);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        char path[128];
        snprintf(path, sizeof path, "%s/%s", fixture->dir, names[i]);
        unlink(path);
    }
    CU_ASSERT_EQUAL(rmdir(fixture->dir), 0);
}

static int
create(struct fixture *fixture, const char *name, struct uuid *id)
{
    CU_ASSERT_EQUAL(controller_new_id(id), 0);
    struct metadata_record record = {
        .type = METADATA_TOPIC_CREATE, .name = name, .id = *id, .count = 3, .replicas = {{1}, 1}};
    return controller_propose_and_wait(&fixture->controller, &record);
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
    record = (struct metadata_record){
        .type = METADATA_TOPIC_ADD_PARTITIONS, .id = b, .count = 9, .replicas = {{1}, 1}};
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
    CU_ASSERT_STRING_EQUAL(fixture.events, "1:1:a 2:1 1:2:a 2:2 ");
    end(&fixture);
}

/** A record that cannot be stored changes nothing. */
static void
test_full_disk(void)
{
    struct fixture fixture;
    struct metastore *metastore;
    char dir[] = "/tmp/shmbus-test-controller-XXXXXX";
    CU_ASSERT_PTR_NOT_NULL_FATAL(mkdtemp(dir));
    struct metastore_options options = {dir, 100 * 4096, 1};
    CU_ASSERT_EQUAL_FATAL(metastore_open(&options, &metastore), 0);
    CU_ASSERT_EQUAL_FATAL(controller_open(&fixture.controller, metastore, NULL), 0);
    struct metadata_record node = {.type = METADATA_NODE_REGISTER, .node = 1};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &node), 0);
    struct uuid id = {{9}};
    struct metadata_record record = {.type = METADATA_TOPIC_CREATE,
        .name = "large",
        .id = id,
        .count = 10000,
        .replicas = {{1}, 1}};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&fixture.controller, &record), 0);
    record.id.b[0]++;
    record.name = "larger";
    for (int i = 0; i < 4; i++)
        CU_ASSERT(controller_propose_and_wait(&fixture.controller, &record) < 0);
    CU_ASSERT_EQUAL(fixture.controller.image.topic_count, 1);
    CU_ASSERT_PTR_NULL(image_find_topic(&fixture.controller.image, "larger"));
    fixture.metastore = metastore;
    snprintf(fixture.dir, sizeof fixture.dir, "%s", dir);
    end(&fixture);
}

static const struct unit_case cases[] = {
    {"the image survives a restart", test_state_persists},
    {"listeners are notified in order, and only of committed changes", test_listeners},
    {"a record that cannot be stored changes nothing", test_full_disk},
    {NULL, NULL},
};

void
register_controller(void)
{
    unit_register("controller", cases);
}
