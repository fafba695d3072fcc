/* SPDX-License-Identifier: Apache-2.0
 * The api as a whole: set up, told of changes, taken down.
 */
#include "api/api.h"
#include "api/request/attachments.h"
#include "api/request/request.h"
#include "api/request/throttle.h"
#include "base/check.h"
#include "base/err.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/offsets_link.h"
#include "partition/producer_tracker.h"
#include "runtime/loop.h"
#include "runtime/worker.h"

#include <stdlib.h>

enum { CHECKS_MAX = 64 }; /* batches that wait for the checker; each is held as a copy */

/** Any thread: a watched log has moved, or files are gone. */
static void
tell_loop(void *context)
{
    struct api *api = context;
    loop_post_send(api->news);
}

/** Any thread. */
static void
tell_flushed(void *context)
{
    struct api *api = context;
    loop_post_send(api->flushed);
}

static void
tick(void *context)
{
    api_tick(context);
}

static void
after_flush(void *context)
{
    api_flushed(context);
}

static void
apply(void *context, const struct changes *changes)
{
    struct api *api = context;
    switch (changes->type) {
    case COMMAND_TOPIC_DELETE:
        logs_delete(&api->logs, changes->topic);
        producings_delete(api->producings, changes->topic);
        if (api->news)
            tell_loop(api); /* those who wait on the topic are told */
        return;
    case COMMAND_TOPIC_ALTER:
        logs_configure(&api->logs, changes->topic);
        attach_review(api);
        return;
    case COMMAND_BROKER_ALTER:
        logs_configure(&api->logs, NULL);
        coordinator_configure(api->coordinator);
        producings_configure(api->producings);
        attach_review(api);
        return;
    case COMMAND_ACL_ADD:
    case COMMAND_ACL_REMOVE:
        attach_review(api);
        return;
    default:
        return;
    }
}

static int
start(struct api *api)
{
    static const struct worker_options checker = {.name = "busd-checker", .jobs_max = CHECKS_MAX};
    struct api_wiring *w = &api->wiring;
    int rc = 0;
    if (w->loop)
        rc = loop_post_new(w->loop, tick, api, &api->news);
    if (rc == 0 && w->loop)
        rc = loop_post_new(w->loop, after_flush, api, &api->flushed);
    if (rc == 0 && w->loop)
        rc = worker_start(&checker, &api->checker);
    if (rc == 0 && w->loop)
        rc = watcher_start(tell_loop, api, &api->watcher);
    if (rc < 0)
        return rc;
    api->logs = (struct logs){
        .store = w->store,
        .flusher = w->flusher,
        .loop = w->loop,
        .watcher = api->watcher,
        .cluster = &w->controller->cluster,
        .removals =
            {
                .store = w->store,
                .controller = w->controller,
                .remover = w->remover,
                .news = api->news ? tell_loop : NULL,
                .context = api,
            },
        .news = tell_flushed,
        .context = api,
    };
    rc = logs_init(&api->logs);
    if (rc == 0)
        rc = producings_new(api, &api->producings);
    if (rc == 0)
        rc = offsets_link_open(api);
    return rc < 0 ? rc : coordinator_new(api, &api->coordinator);
}

int
api_new(const struct api_wiring *wiring, struct api **made)
{
    MUST(wiring->loop || (!wiring->flusher && !wiring->remover && !wiring->clerk));
    struct api *api = calloc(1, sizeof *api);
    if (!api)
        return err_no_memory();
    api->wiring = *wiring;
    api->armed_ms = -1;
    api->review_ms = -1;
    api->started_ms = wiring->ops->mono_ms(wiring->context);
    int rc = start(api);
    if (rc < 0) {
        api_free(&api);
        return rc;
    }
    api->listener = (struct controller_listener){.changed = apply, .context = api};
    controller_listen(wiring->controller, &api->listener);
    *made = api;
    return 0;
}

void
api_free(struct api **api)
{
    if (!*api)
        return;
    MUST(!(*api)->parked);
    offsets_close(&(*api)->offsets);
    coordinator_free(&(*api)->coordinator);
    producings_settle((*api)->producings);
    logs_fini(&(*api)->logs);
    producings_free(&(*api)->producings);
    watcher_stop(&(*api)->watcher);
    worker_stop(&(*api)->checker);
    if ((*api)->wiring.clerk)
        worker_drain((*api)->wiring.clerk); /* it tells us of abandoned logins too */
    throttle_forget_all(*api);
    if ((*api)->news)
        loop_post_free(&(*api)->news);
    if ((*api)->flushed)
        loop_post_free(&(*api)->flushed);
    free(*api);
    *api = NULL;
}

void
api_kicked(struct api *api, struct api_peer *peer)
{
    attach_make_room(&api->wiring, peer);
}
