/* SPDX-License-Identifier: Apache-2.0
 * The api as a whole: set up, told of changes, taken down.
 */
#include "api/api.h"
#include "api/request/attachments.h"
#include "api/request/request.h"
#include "api/request/throttle.h"
#include "base/check.h"
#include "base/err.h"
#include "runtime/clock_source.h"
#include "runtime/worker.h"
#include "security/login_limiter.h"

#include <stdlib.h>

int
api_new(const struct api_wiring *wiring, struct api **made)
{
    struct api *api = calloc(1, sizeof *api);
    struct suspects *suspects = calloc(1, sizeof *suspects);
    if (!api || !suspects) {
        free(api);
        free(suspects);
        return err_no_memory();
    }
    api->wiring = *wiring;
    api->suspects = suspects;
    api->armed_ms = -1;
    api->review_ms = -1;
    api->started_ms = clock_source_mono_ms(wiring->clock);
    *made = api;
    return 0;
}

void
api_free(struct api **api)
{
    if (!*api)
        return;
    MUST(!(*api)->parked);
    worker_drain((*api)->wiring.checker);
    worker_drain((*api)->wiring.clerk); /* it tells us of abandoned logins too */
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
