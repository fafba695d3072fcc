/* SPDX-License-Identifier: Apache-2.0
 * The api as a whole: set up, told of changes, taken down.
 */
#include "api/api.h"
#include "api/request/attachments.h"
#include "api/request/request.h"
#include "api/request/throttle.h"
#include "base/err.h"
#include "runtime/clock_source.h"
#include "security/login_limiter.h"

#include <stdlib.h>

static void
retry_reauthorize(void *context)
{
    attach_review(context);
}

int
api_new(const struct api_wiring *wiring, struct api **made)
{
    struct api *api = calloc(1, sizeof *api);
    struct suspects *suspects = calloc(1, sizeof *suspects);
    if (!api || !suspects ||
        task_init(&api->reauthorize_task, wiring->tasks, TASK_SYSTEM, retry_reauthorize, api) < 0) {
        free(api);
        free(suspects);
        return err_no_memory();
    }
    api->wiring = *wiring;
    api->suspects = suspects;
    api->started_ms = clock_source_mono_ms(wiring->clock);
    *made = api;
    return 0;
}

void
api_free(struct api **api)
{
    if (!*api)
        return;
    task_fini(&(*api)->reauthorize_task);
    throttle_forget_all(*api);
    free((*api)->suspects);
    free(*api);
    *api = NULL;
}

void
api_reauthorize(struct api *api)
{
    attach_review(api);
}

void
api_kicked(struct api *api, struct api_peer *peer)
{
    attach_make_room(&api->wiring, peer);
}
