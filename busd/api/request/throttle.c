/* SPDX-License-Identifier: Apache-2.0 */
#include "api/request/throttle.h"

#include "api/request/authorize.h"
#include "api/request/request.h"
#include "api/request/session.h"
#include "base/hash.h"
#include "base/trace.h"
#include "config/settings.h"
#include "metadata/image.h"
#include "quota/token_bucket.h"
#include "runtime/clock_source.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    WINDOW_MS = 1000,
    /* Requests that a client has sent already wait behind the pause, and must not time out. */
    PAUSE_MS_MAX = 10000,
    BUSY_PAUSE_MS_MAX = 1000, /* the same as Kafka's: this one also holds up heartbeats */
    NAME_BYTES = API_PRINCIPAL_BYTES + 64,
    /* Lines in the trace: one a second, and of a user none before he was left alone for so long. */
    TELL_ANEW_MS = 60000,
};

/** What is limited. */
enum usage {
    USAGE_PRODUCED, /* bytes */
    USAGE_FETCHED,  /* bytes */
    USAGE_BUSY,     /* ms of the loop */
    USAGES
};

static const unsigned setting_rows[USAGES] = {
    BROKER_QUOTA_PRODUCER_DEFAULT, BROKER_QUOTA_CONSUMER_DEFAULT, BROKER_QUOTA_REQUEST_DEFAULT};

/** Users, and hosts of those who need not say who they are. */
struct throttled {
    UT_hash_handle hh; /* in api.quotas, by name */
    int peers;
    int64_t held_ms; /* when he had to pause last, from when that was told on */
    struct bucket buckets[USAGES];
    char name[NAME_BYTES];
};

/** What may be used in a second; INT64_MAX: there is no limit. */
static int64_t
limit_of(const struct api_request *r, enum usage usage)
{
    int64_t limit = settings_int(&request_cluster(r)->settings, setting_rows[usage]);
    if (usage != USAGE_BUSY)
        return limit;
    return limit == 100 ? INT64_MAX : limit * WINDOW_MS / 100;
}

/* ---- who ------------------------------------------------------------------------------------ */

/** Releases those who have no peers and owe nothing. */
static void
forget_idle(struct api *api, int64_t now_ms)
{
    for (struct throttled *who = api->quotas, *next; who; who = next) {
        next = who->hh.next;
        bool idle = who->peers == 0;
        for (int i = 0; i < USAGES; i++)
            idle = idle && bucket_is_full(&who->buckets[i], now_ms);
        if (!idle)
            continue;
        HASH_DEL(api->quotas, who);
        free(who);
    }
}

/** The user of a request, made if need be; NULL without memory: then he is let through. */
static struct throttled *
user_of(const struct api_request *r)
{
    struct api *api = r->api;
    struct api_peer *peer = r->peer;
    char name[NAME_BYTES];
    if (peer->throttled)
        return peer->throttled;
    const char *principal = authorize_principal(api, peer);
    bool anonymous = strcmp(principal, "User:ANONYMOUS") == 0;
    snprintf(name, sizeof name, "%s%s", principal, anonymous ? peer->address : "");
    forget_idle(api, request_now_ms(r));
    struct throttled *who;
    HASH_FIND_STR(api->quotas, name, who);
    if (!who) {
        who = calloc(1, sizeof *who);
        if (!who)
            return NULL;
        memcpy(who->name, name, strlen(name) + 1);
        who->held_ms = -TELL_ANEW_MS;
        HASH_ADD_STR(api->quotas, name, who);
        if (!hash_added(&who->hh)) {
            free(who);
            return NULL;
        }
    }
    who->peers++;
    peer->throttled = who;
    return who;
}

void
throttle_leave(struct api *api, struct api_peer *peer)
{
    if (!peer->throttled)
        return;
    peer->throttled->peers--;
    peer->throttled = NULL;
    forget_idle(api, clock_source_mono_ms(api->wiring.clock));
}

void
throttle_forget_all(struct api *api)
{
    while (api->quotas) {
        struct throttled *who = api->quotas;
        HASH_DEL(api->quotas, who);
        free(who);
    }
}

/* ---- how much ------------------------------------------------------------------------------- */

/** Tells of a user who begins to be held back; who is left out here is told of at his next pause.
 */
static void
note_pause(const struct api_request *r, struct throttled *who, enum usage usage)
{
    struct api *api = r->api;
    int64_t now_ms = request_now_ms(r);
    if (now_ms - who->held_ms >= TELL_ANEW_MS) {
        if (!log_limit_allow(&api->throttled_limit, now_ms, 1))
            return;
        trace(TRACE_NOTICE, "%s (%s) is held back: it uses more than %s", r->peer->name,
            authorize_principal(api, r->peer), setting_table_broker.rows[setting_rows[usage]].name);
    }
    who->held_ms = now_ms;
}

/** Counts; gives for how long to pause, ms. */
static int64_t
use(const struct api_request *r, enum usage usage, int64_t amount)
{
    int64_t limit = limit_of(r, usage);
    struct throttled *who = limit < INT64_MAX ? user_of(r) : NULL;
    if (!who)
        return 0;
    struct bucket_size size = {
        limit, WINDOW_MS, usage == USAGE_BUSY ? BUSY_PAUSE_MS_MAX : PAUSE_MS_MAX};
    int64_t pause_ms = bucket_take(&who->buckets[usage], &size, amount, request_now_ms(r));
    if (pause_ms > 0)
        note_pause(r, who, usage);
    return pause_ms;
}

/** Puts the pause into the response, where that has a field for it. */
static void
tell(const struct api_request *r, int32_t pause_ms)
{
    const struct schema *schema = r->info->response;
    for (uint32_t i = 0; i < schema->field_count; i++)
        if (strcmp(schema->fields[i].name, "throttle_time_ms") == 0)
            memcpy((char *)r->response + schema->fields[i].offset, &pause_ms, sizeof pause_ms);
}

bool
throttle_limits_produce(const struct api_request *r)
{
    return limit_of(r, USAGE_PRODUCED) < INT64_MAX || limit_of(r, USAGE_BUSY) < INT64_MAX;
}

void
throttle_begin(struct api_request *r)
{
    r->since_ms = limit_of(r, USAGE_BUSY) < INT64_MAX ? request_now_ms(r) : -1;
}

void
throttle_turn(struct api_request *r, bool done)
{
    int64_t pause_ms = 0, bytes_ms = 0;
    if (!r->peer->authenticated || !r->response)
        return;
    /* Most turns are shorter than the clock's step. Those into which a step falls count for the
     * others, so the sum is right. */
    if (r->since_ms >= 0)
        pause_ms = use(r, USAGE_BUSY, request_now_ms(r) - r->since_ms);
    if (!done)
        return;
    if (r->info->key == API_PRODUCE)
        bytes_ms = use(r, USAGE_PRODUCED, (int64_t)r->bytes);
    else if (r->info->key == API_FETCH)
        bytes_ms = use(r, USAGE_FETCHED, (int64_t)r->bytes);
    r->answer.mute_ms = bytes_ms > pause_ms ? bytes_ms : pause_ms;
    if (r->answer.mute_ms > 0)
        tell(r, (int32_t)r->answer.mute_ms);
}
