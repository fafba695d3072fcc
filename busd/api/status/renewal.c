/* SPDX-License-Identifier: Apache-2.0
 * The renewal of the groups and transactional ids that clients use.
 */
#include "api/status/renewal.h"

#include "api/request/authorize.h"
#include "api/request/request.h"
#include "api/status/activity.h"
#include "base/math.h"
#include "controller/controller.h"
#include "coordinator/offsets/offsets.h"
#include "coordinator/state_log/object.h"
#include "replication/call.h"
#include "runtime/clock_source.h"

#include <string.h>

enum {
    NAMES_MAX = 1024, /* of one session, like the next limit; further names can expire */
    NAMES_BYTES_MAX = INT16_MAX,
    INTERVAL_MS_MIN = 100,
    INTERVAL_MS_MAX = 600000,
    FIRST_DELAY_MS = 1000,
    RENEWALS_PER_LIFETIME = 4,
};

static int64_t
broker_setting_value(const struct api *api, enum broker_setting id)
{
    return settings_int(&api->deps.controller->image.settings, id);
}

/**
 * Schedules the next renewal within `delay_ms`, and early enough for several to fall within the
 * shortest lifetime. It never postpones one.
 */
static void
schedule_within(struct api *api, int64_t delay_ms)
{
    int64_t lifetime_ms = min_i64(broker_setting_value(api, BROKER_TRANSACTIONAL_ID_EXPIRATION_MS),
        broker_setting_value(api, BROKER_OFFSETS_RETENTION_MINUTES) * 60000);
    delay_ms = min_i64(delay_ms, max_i64(lifetime_ms / RENEWALS_PER_LIFETIME, INTERVAL_MS_MIN));
    api->renewal_ms = min_i64(api->renewal_ms, clock_source_mono_ms(api->deps.clock) + delay_ms);
    task_set_deadline(&api->renewal_task, api->renewal_ms);
}

void
renewal_schedule(struct api *api)
{
    if (api->renewal_ms != INT64_MAX)
        schedule_within(api, FIRST_DELAY_MS);
}

void
renewal_set_names(const struct api_request *r)
{
    const struct report_positions_request *request = r->message;
    struct buf names = {0}, *old = &r->session->activity->names;
    for (int32_t i = 0; i < request->names_count && i < NAMES_MAX; i++) {
        const char *name = request->names[i].name;
        bool is_group = request->names[i].is_group;
        size_t bytes = strlen(name) + 1;
        if (names.length + bytes >= NAMES_BYTES_MAX ||
            !authorize(r, is_group ? ACL_READ : ACL_WRITE,
                is_group ? ACL_GROUP : ACL_TRANSACTIONAL_ID, name, true))
            continue;

        buf_put(&names, is_group ? "g" : "t", 1);
        buf_put(&names, name, bytes);
    }

    /* A new name may be about to expire, so it does not wait for the periodic renewal. */
    if (names.length > 0 &&
        (names.length != old->length || memcmp(names.data, old->data, names.length) != 0))
        schedule_within(r->api, FIRST_DELAY_MS);

    buf_fini(old);
    *old = names;
}

void
renewal_serve(struct api *api, struct bytes names)
{
    if (names.len <= 0 || names.len > NAMES_BYTES_MAX || names.data[names.len - 1] != '\0')
        return;

    const char *at = (const char *)names.data, *end = at + names.len;
    for (; at < end; at += strlen(at) + 1) {
        const struct state_log_key key = {.type = STATE_LOG_TRANSACTION, .name = at + 1};
        if (*at == 'g')
            offsets_renew(api->deps.offsets, at + 1);
        else if (*at == 't')
            state_log_renew(api->deps.state_log, &key,
                broker_setting_value(api, BROKER_TRANSACTIONAL_ID_EXPIRATION_MS));
    }
}

/**
 * Sends the names to all brokers, without waiting for responses. A broker that misses this renewal
 * gets the next one.
 */
static void
send_names(struct api *api, const struct buf *names)
{
    const struct metadata_image *image = &api->deps.controller->image;
    const struct call_request request = {.type = STATE_CALL_RENEW,
        .as.state_renew = {.names = {names->data, (int32_t)names->length}}};

    for (size_t i = 0; i < image->node_count; i++) {
        struct peer_call call = {0};
        int32_t node = image->nodes[i].id;
        (void)peer_call_start(api->deps.calls, &call, node, &request, &api->renewal_task);
        peer_call_end(&call);
    }
}

void
renewal_run(void *context)
{
    struct api *api = context;
    api->renewal_ms = INT64_MAX;
    for (const struct activity *activity = api->activities; activity; activity = activity->next)
        if (activity->names.length > 0) {
            send_names(api, &activity->names);
            schedule_within(api, INTERVAL_MS_MAX);
        }
}
