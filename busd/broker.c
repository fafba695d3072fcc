/* SPDX-License-Identifier: Apache-2.0
 * Creates the components of the broker and passes metadata changes on to them.
 */
#include "broker.h"

#include "api/api.h"
#include "api/group/membership.h"
#include "api/request/request.h"
#include "coordinator/group/coordinator.h"
#include "partition/append_watcher.h"
#include "partition/producer_tracker.h"

static void
apply(void *context, const struct changes *changes)
{
    struct broker *broker = context;
    switch (changes->type) {
    case COMMAND_TOPIC_DELETE:
        logs_delete(&broker->logs, changes->topic);
        producings_delete(broker->producings, changes->topic);
        return;
    case COMMAND_TOPIC_ALTER:
        logs_configure(&broker->logs, changes->topic);
        api_reauthorize(broker->api);
        return;
    case COMMAND_BROKER_ALTER:
        logs_configure(&broker->logs, NULL);
        coordinator_configure(broker->coordinator);
        producings_configure(broker->producings);
        api_reauthorize(broker->api);
        return;
    case COMMAND_ACL_ADD:
    case COMMAND_ACL_REMOVE:
        api_reauthorize(broker->api);
        return;
    default:
        return;
    }
}

/** While the offsets are being opened there are no groups yet. */
static enum offsets_usage
usage(void *context, const char *group, offsets_topic_read *each, void *each_context)
{
    const struct broker *broker = context;
    return broker->coordinator ? coordinator_usage(broker->coordinator, group, each, each_context)
                               : OFFSETS_UNUSED;
}

static void
forgotten(void *context, const char *group)
{
    const struct broker *broker = context;
    if (broker->coordinator)
        coordinator_forgotten(broker->coordinator, group);
}

static int
open_partitions(struct broker *broker, const struct broker_options *options)
{
    const struct api_wiring *deps = &options->api;
    int rc = options->loop ? watcher_start(broker->tasks, &broker->watcher) : 0;
    if (rc < 0)
        return rc;
    broker->logs = (struct logs){
        .store = deps->store,
        .flusher = options->flusher,
        .loop = options->loop,
        .watcher = broker->watcher,
        .cluster = &deps->controller->cluster,
        .removals =
            {
                .store = deps->store,
                .controller = deps->controller,
                .remover = options->remover,
                .clock = deps->clock,
            },
        .tasks = broker->tasks,
    };
    const struct producer_tracker_options trackers = {
        .clock = deps->clock,
        .tasks = broker->tasks,
        .controller = deps->controller,
        .store = deps->store,
        .flusher = options->flusher,
    };
    rc = logs_init(&broker->logs);
    return rc < 0 ? rc : producings_new(&trackers, &broker->producings);
}

static int
open_coordinators(struct broker *broker, const struct broker_options *options)
{
    static const struct offsets_ops ops = {.usage = usage, .forgotten = forgotten};
    const struct api_wiring *deps = &options->api;
    const struct offsets_options offsets = {
        .ops = &ops,
        .context = broker,
        .clock = deps->clock,
        .tasks = broker->tasks,
        .controller = deps->controller,
        .logs = &broker->logs,
        .worker = options->flusher,
    };
    int rc = offsets_open(&offsets, &broker->offsets);
    if (rc < 0)
        return rc;
    const struct coordinator_options groups = {
        .clock = deps->clock,
        .tasks = broker->tasks,
        .cluster = &deps->controller->cluster,
        .offsets = broker->offsets,
        .joined = joining_answered,
        .synced = syncing_answered,
    };
    return coordinator_new(&groups, &broker->coordinator);
}

static int
open_api(struct broker *broker, const struct broker_options *options)
{
    struct api_wiring deps = options->api;
    deps.tasks = broker->tasks;
    deps.logs = &broker->logs;
    deps.producings = broker->producings;
    deps.offsets = broker->offsets;
    deps.coordinator = broker->coordinator;
    return api_new(&deps, &broker->api);
}

int
broker_open(struct broker *broker, const struct broker_options *options)
{
    *broker = (struct broker){.listener = {.changed = apply, .context = broker}};
    const struct task_queue_options tasks = {
        .clock = options->api.clock,
        .loop = options->loop,
        .arm = options->arm,
        .context = options->api.context,
        .time_slice_ms = REQUESTS_TURN_MS,
    };
    int rc = task_queue_new(&tasks, &broker->tasks);
    if (rc == 0)
        rc = open_partitions(broker, options);
    if (rc == 0)
        rc = open_coordinators(broker, options);
    if (rc == 0)
        rc = open_api(broker, options);
    if (rc < 0) {
        broker_close(broker);
        return rc;
    }
    controller_listen(options->api.controller, &broker->listener);
    return 0;
}

void
broker_close(struct broker *broker)
{
    api_free(&broker->api);
    offsets_close(&broker->offsets);
    coordinator_free(&broker->coordinator);
    producings_settle(broker->producings);
    logs_fini(&broker->logs);
    producings_free(&broker->producings);
    watcher_stop(&broker->watcher);
    task_queue_free(&broker->tasks);
}
