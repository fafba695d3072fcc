/* SPDX-License-Identifier: Apache-2.0
 * The users' allowances of the partitions that exist, and of those that are open.
 */
#include "api/request/partition_limits.h"

#include "api/request/authorize.h"
#include "api/request/request.h"
#include "base/err.h"
#include "base/hash.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "protocol/apis.h"

#include <inttypes.h>
#include <stdlib.h>

enum { RESERVE_DIVISOR = 10 };

struct topic_charge {
    struct uuid id;
    struct quota_charge partitions;
    UT_hash_handle hh;
};

/* ---- partitions.max -------------------------------------------------------------------------- */

/**
 * Returns true if the request adds partitions, and may use only its user's allowance. A client that
 * may raise partitions.max is exempt, except when Metadata creates topics merely because it names
 * them.
 */
static bool
is_restricted(const struct api_request *r)
{
    int key = r->info->key;
    if (key == API_METADATA)
        return !authorize_is_super(r->api, r->session);
    return (key == API_CREATE_TOPICS || key == API_CREATE_PARTITIONS) &&
           !authorize(r, ACL_ALTER_CONFIGS, ACL_CLUSTER, ACL_CLUSTER_NAME, false);
}

/** Returns the number of partitions that the restricted clients share; it may be negative. */
static int64_t
shared_partitions(const struct api *api)
{
    const struct metadata_image *image = &api->deps.controller->image;
    int64_t max = settings_int(&image->settings, BROKER_PARTITIONS_MAX);
    int64_t uncharged = image->partition_total - api->partition_limits.created.total;
    return max - max / RESERVE_DIVISOR - uncharged;
}

static int64_t
remaining_partitions(const struct api_request *r)
{
    return fair_quota_remaining(
        &r->api->partition_limits.created, r->session->account, shared_partitions(r->api));
}

/* The limit travels in the record, so it also holds for records that are pending together. */
void
partition_limits_restrict(const struct api_request *r, struct metadata_record *record)
{
    if (!is_restricted(r))
        return;
    int64_t limit = request_cluster(r)->partition_total + remaining_partitions(r) + 1;
    if (limit < record->limit)
        record->limit = limit;
}

/** A topic is charged to the last user that added partitions. Out of memory, it is not charged. */
static void
charge_topic(struct partition_limits *limits, const char *user, const struct metadata_delta *delta)
{
    struct topic_charge *charge;
    HASH_FIND(hh, limits->topics, &delta->topic->id, sizeof charge->id, charge);
    if (!charge) {
        charge = calloc(1, sizeof *charge);
        if (!charge)
            return;
        charge->id = delta->topic->id;
        HASH_ADD(hh, limits->topics, id, sizeof charge->id, charge);
        if (!hash_added(&charge->hh)) {
            free(charge);
            return;
        }
    }

    int32_t added = delta->topic->partition_count - delta->first_partition;
    fair_quota_charge(
        &limits->created, &charge->partitions, user, charge->partitions.amount + added);
}

void
partition_limits_on_result(const struct api_request *r, int rc, const struct metadata_delta *delta)
{
    if (rc == 0 && delta && delta->committed && is_restricted(r))
        charge_topic(&r->api->partition_limits, r->session->account, delta);
    else if (rc == -BUS_ERR_POLICY_VIOLATION && is_restricted(r))
        (void)err_set(BUS_ERR_POLICY_VIOLATION,
            "%s may add only %" PRId64 " more partitions, its share of partitions.max=%" PRId64
            ": delete topics, raise the setting, or have an administrator add the partitions",
            r->session->account, remaining_partitions(r),
            settings_int(&request_cluster(r)->settings, BROKER_PARTITIONS_MAX));
}

static void
release_topic(struct partition_limits *limits, struct topic_charge *charge)
{
    fair_quota_release(&limits->created, &charge->partitions);
    HASH_DEL(limits->topics, charge);
    free(charge);
}

void
partition_limits_on_metadata_change(struct api *api, const struct metadata_delta *delta)
{
    struct partition_limits *limits = &api->partition_limits;
    struct topic_charge *charge, *next;
    if (delta->type == METADATA_TOPIC_DELETE) {
        HASH_FIND(hh, limits->topics, &delta->topic->id, sizeof charge->id, charge);
        if (charge)
            release_topic(limits, charge);
    } else if (delta->type == METADATA_SNAPSHOT) {
        for (charge = limits->topics; charge; charge = next) {
            next = charge->hh.next;
            if (!image_find_topic_by_id(&api->deps.controller->image, &charge->id))
                release_topic(limits, charge);
        }
    }
}

void
partition_limits_fini(struct partition_limits *limits)
{
    while (limits->topics)
        release_topic(limits, limits->topics);
}

/* ---- max.open.partitions --------------------------------------------------------------------- */

/*
 * Many pins may be on one log, so their number overstates what a user keeps open. A user's
 * allowance is therefore enforced only within the last tenth of the limit, and only for a log that
 * is not pinned yet.
 */
int
partition_limits_charge_pin(struct api *api, struct session *session, const struct cached_log *log)
{
    struct fair_quota *pins = &api->partition_limits.pins;
    int64_t max = settings_int(&api->deps.controller->image.settings, BROKER_MAX_OPEN_PARTITIONS);
    int64_t unpinned = max - api->deps.cache->pinned_count;
    if (log->pins == 0 && unpinned <= max / RESERVE_DIVISOR && !authorize_is_super(api, session) &&
        !fair_quota_allows(pins, session->account, 1, pins->total + unpinned))
        return err_set(BUS_ERR_LIMIT_REACHED,
            "%s keeps its share of max.open.partitions=%" PRId64
            " open: use fewer partitions, or raise the setting",
            session->account, max);

    if (session->pins.amount == 0)
        fair_quota_charge(pins, &session->pins, session->account, 0);
    fair_quota_adjust(pins, &session->pins, 1);
    return 0;
}

void
partition_limits_release_pin(struct api *api, struct session *session)
{
    fair_quota_adjust(&api->partition_limits.pins, &session->pins, -1);
    if (session->pins.amount == 0)
        fair_quota_release(&api->partition_limits.pins, &session->pins);
}

void
partition_limits_report(const struct api *api, const struct limit_visitor *visitor)
{
    const struct metadata_image *image = &api->deps.controller->image;
    const struct limit_usage totals[] = {
        {BROKER_PARTITIONS_MAX, "partitions", NULL, image->partition_total,
            settings_int(&image->settings, BROKER_PARTITIONS_MAX)},
        {BROKER_MAX_OPEN_PARTITIONS, "partitions in use", NULL, api->deps.cache->pinned_count,
            settings_int(&image->settings, BROKER_MAX_OPEN_PARTITIONS)},
    };
    for (size_t i = 0; i < sizeof totals / sizeof totals[0]; i++)
        visitor->visit(visitor->context, &totals[i]);

    fair_quota_report(&api->partition_limits.created, shared_partitions(api), BROKER_PARTITIONS_MAX,
        "partitions", visitor);
}
