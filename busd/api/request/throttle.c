/* SPDX-License-Identifier: Apache-2.0
 * Per-user rate quotas, implemented with token buckets.
 */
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
    /* Requests that the client has already sent wait out the delay and must not time out. */
    PAUSE_MS_MAX = 10000,
    BUSY_PAUSE_MS_MAX = 1000, /* as in Kafka; this quota also delays heartbeats */
    NAME_BYTES = API_PRINCIPAL_BYTES + 64,
};

/** The quantities that have a quota. */
enum usage {
    USAGE_PRODUCED, /* bytes */
    USAGE_FETCHED,  /* bytes */
    USAGE_BUSY,     /* milliseconds of event loop time */
    USAGES
};

static const unsigned quota_settings[USAGES] = {
    BROKER_QUOTA_PRODUCER_DEFAULT, BROKER_QUOTA_CONSUMER_DEFAULT, BROKER_QUOTA_REQUEST_DEFAULT};

/** The usage of one user, or of one host for anonymous clients. */
struct client_quota {
    UT_hash_handle hh; /* in api.quotas, by name */
    int sessions;
    struct token_bucket buckets[USAGES];
    char name[NAME_BYTES];
};

/** Returns the quota per second; INT64_MAX if unlimited. */
static int64_t
limit_of(const struct api_request *r, enum usage usage)
{
    int64_t limit = settings_int(&request_cluster(r)->settings, quota_settings[usage]);
    if (usage != USAGE_BUSY)
        return limit;
    return limit == 100 ? INT64_MAX : limit * WINDOW_MS / 100;
}

/* ---- users ----------------------------------------------------------------------------------- */

/** Frees the entries that have no sessions and no debt. */
static void
free_idle_quotas(struct api *api, int64_t now_ms)
{
    for (struct client_quota *user = api->quotas, *next; user; user = next) {
        next = user->hh.next;
        bool idle = user->sessions == 0;
        for (int i = 0; i < USAGES; i++)
            idle = idle && token_bucket_is_full(&user->buckets[i], now_ms);
        if (!idle)
            continue;
        HASH_DEL(api->quotas, user);
        free(user);
    }
}

/**
 * Finds or creates the quota state of a request's user. Returns NULL if out of memory, in which
 * case the request is not throttled.
 */
static struct client_quota *
get_client_quota(const struct api_request *r)
{
    struct api *api = r->api;
    struct session *session = r->session;
    char name[NAME_BYTES];
    if (session->client_quota)
        return session->client_quota;

    /* All anonymous clients have one principal, so they are distinguished by their address. */
    const char *principal = authorize_principal(api, session);
    bool anonymous = strcmp(principal, "User:ANONYMOUS") == 0;
    snprintf(name, sizeof name, "%s%s", principal, anonymous ? session->address : "");

    free_idle_quotas(api, request_now_ms(r));
    struct client_quota *user;
    HASH_FIND_STR(api->quotas, name, user);
    if (!user) {
        user = calloc(1, sizeof *user);
        if (!user)
            return NULL;
        memcpy(user->name, name, strlen(name) + 1);
        HASH_ADD_STR(api->quotas, name, user);
        if (!hash_added(&user->hh)) {
            free(user);
            return NULL;
        }
    }

    user->sessions++;
    session->client_quota = user;
    return user;
}

void
throttle_release_session(struct api *api, struct session *session)
{
    if (!session->client_quota)
        return;
    session->client_quota->sessions--;
    session->client_quota = NULL;
    free_idle_quotas(api, clock_source_mono_ms(api->deps.clock));
}

void
throttle_free_all(struct api *api)
{
    while (api->quotas) {
        struct client_quota *user = api->quotas;
        HASH_DEL(api->quotas, user);
        free(user);
    }
}

/* ---- accounting ------------------------------------------------------------------------------ */

static void
trace_throttled(const struct api_request *r, enum usage usage)
{
    trace_failure(r->session->account, "throttling %s (%s): it exceeds %s", r->session->name,
        authorize_principal(r->api, r->session),
        setting_table_broker.defs[quota_settings[usage]].name);
}

/** Records usage and returns the throttle time in milliseconds. */
static int64_t
record_usage(const struct api_request *r, enum usage usage, int64_t amount)
{
    int64_t limit = limit_of(r, usage);
    struct client_quota *user = limit < INT64_MAX ? get_client_quota(r) : NULL;
    if (!user)
        return 0;

    struct token_rate size = {
        limit, WINDOW_MS, usage == USAGE_BUSY ? BUSY_PAUSE_MS_MAX : PAUSE_MS_MAX};
    int64_t pause_ms = token_bucket_take(&user->buckets[usage], &size, amount, request_now_ms(r));
    if (pause_ms > 0)
        trace_throttled(r, usage);
    return pause_ms;
}

/** Sets throttle_time_ms in the response, if it has that field. */
static void
set_throttle_time(const struct api_request *r, int32_t pause_ms)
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
throttle_end(struct api_request *r, bool done)
{
    int64_t pause_ms = 0, bytes_ms = 0;
    if (!r->session->authenticated || !r->response)
        return;

    /* Most handlers take less than one clock tick and measure 0. Those that span a tick make up for
     * them, so the sum is accurate. */
    if (r->since_ms >= 0)
        pause_ms = record_usage(r, USAGE_BUSY, request_now_ms(r) - r->since_ms);
    if (!done)
        return;

    /* Time is charged after each time slice, but bytes only once, when the request is done. */
    if (r->info->key == API_PRODUCE || r->info->key == API_APPEND_IF)
        bytes_ms = record_usage(r, USAGE_PRODUCED, (int64_t)r->bytes);
    else if (r->info->key == API_FETCH || r->info->key == API_SHARE_FETCH)
        bytes_ms = record_usage(r, USAGE_FETCHED, (int64_t)r->bytes);

    r->encoded.mute_ms = bytes_ms > pause_ms ? bytes_ms : pause_ms;
    if (r->encoded.mute_ms > 0)
        set_throttle_time(r, (int32_t)r->encoded.mute_ms);
}
