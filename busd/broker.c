/* SPDX-License-Identifier: Apache-2.0
 * Creates the components of the broker and passes metadata changes on to them.
 */
#include "broker.h"

#include "api/api.h"
#include "api/group/membership.h"
#include "coordinator/group/coordinator.h"
#include "partition/append_watcher.h"
#include "partition/producer_tracker.h"
#include "runtime/loop.h"

/** Any thread: a watched log has moved, or files are gone. */
static void
tell_loop(void *context)
{
    struct broker *broker = context;
    loop_post_send(broker->news);
}

/** Any thread. */
static void
tell_flushed(void *context)
{
    struct broker *broker = context;
    if (broker->flushed)
        loop_post_send(broker->flushed);
}

static void
tick(void *context)
{
    struct broker *broker = context;
    api_tick(broker->api);
}

static void
after_flush(void *context)
{
    struct broker *broker = context;
    api_flushed(broker->api);
}

static void
apply(void *context, const struct changes *changes)
{
    struct broker *broker = context;
    switch (changes->type) {
    case COMMAND_TOPIC_DELETE:
        logs_delete(&broker->logs, changes->topic);
        producings_delete(broker->producings, changes->topic);
        if (broker->news)
            tell_loop(broker); /* those who wait on the topic are told */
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
    int rc = options->loop ? watcher_start(tell_loop, broker, &broker->watcher) : 0;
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
                .news = broker->news ? tell_loop : NULL,
                .context = broker,
            },
        .news = tell_flushed,
        .context = broker,
    };
    const struct producer_tracker_options trackers = {
        .clock = deps->clock,
        .news = broker->news,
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
        .news = broker->news,
        .controller = deps->controller,
        .logs = &broker->logs,
        .worker = options->flusher,
    };
    int rc = offsets_open(&offsets, &broker->offsets);
    if (rc < 0)
        return rc;
    const struct coordinator_options groups = {
        .clock = deps->clock,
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
    deps.news = broker->news;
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
    int rc = 0;
    if (options->loop)
        rc = loop_post_new(options->loop, tick, broker, &broker->news);
    if (rc == 0 && options->loop)
        rc = loop_post_new(options->loop, after_flush, broker, &broker->flushed);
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
    loop_post_free(&broker->news);
    loop_post_free(&broker->flushed);
}
