/* SPDX-License-Identifier: Apache-2.0
 * Passes each call of replication/calls.def to the component that serves it.
 */
#include "api/admin/group_config.h"
#include "api/group/oldest_record.h"
#include "api/request/leader_wait.h"
#include "api/status/renewal.h"
#include "base/err.h"
#include "broker.h"
#include "coordinator/txn/txns.h"
#include "mover/movers.h"
#include "replication/moves/space_survey.h"
#include "replication/read_wait.h"
#include "share/share.h"

#include <string.h>

/** Returns true for a valid id of a share group. Otherwise responds with an error. */
static bool
accept_group_id(struct broker *b, struct peer_caller caller, const char *id)
{
    if (strlen(id) <= SHARE_GROUP_ID_BYTES_MAX)
        return true;

    int rc = err_set(BUS_ERR_INVALID_REQUEST, "the id of the share group is too long");
    peer_call_respond(&b->calls, caller, rc, NULL);
    return false;
}

static void
serve_share_load(struct broker *b, struct peer_caller caller, const struct share_load_call *call)
{
    if (accept_group_id(b, caller, call->group_id))
        share_entries_serve_load(&b->shares->entries, caller, call);
}

static void
serve_share_store(struct broker *b, struct peer_caller caller, const struct share_store_call *call)
{
    if (accept_group_id(b, caller, call->group_id))
        share_entries_serve_store(&b->shares->entries, caller, call);
}

static void
serve_share_append(
    struct broker *b, struct peer_caller caller, const struct share_append_call *call)
{
    share_appends_serve(&b->shares->appends, caller, call);
}

static void
serve_share_describe(
    struct broker *b, struct peer_caller caller, const struct share_describe_call *call)
{
    share_retention_reschedule(&b->shares->retention, call);
    if (accept_group_id(b, caller, call->group_id))
        share_leaders_describe(&b->shares->leaders, caller, call);
}

static void
serve_share_list_jobs(
    struct broker *b, struct peer_caller caller, const struct share_list_jobs_call *call)
{
    if (accept_group_id(b, caller, call->group_id))
        share_leaders_list_jobs(&b->shares->leaders, caller, call);
}

static void
serve_share_find_start(
    struct broker *b, struct peer_caller caller, const struct share_find_start_call *call)
{
    if (accept_group_id(b, caller, call->group_id))
        share_retention_serve(&b->shares->groups, caller, call);
}

static void
serve_share_find_unread(
    struct broker *b, struct peer_caller caller, const struct share_find_unread_call *call)
{
    share_retention_serve_unread(&b->shares->groups, caller, call);
}

static void
serve_mover_count(struct broker *b, struct peer_caller caller, const struct mover_count_call *call)
{
    movers_serve_count(b->movers, caller, call);
}

static void
serve_log_flush(struct broker *b, struct peer_caller caller, const struct log_flush_call *call)
{
    read_wait_serve(&b->calls, caller, call);
}

static void
serve_state_renew(struct broker *b, struct peer_caller caller, const struct state_renew_call *call)
{
    (void)caller;
    renewal_serve(b->api, call->names);
}

static void
serve_broker_probe(
    struct broker *b, struct peer_caller caller, const struct broker_probe_call *call)
{
    leader_wait_serve(b->api, caller, call);
}

static void
serve_broker_space(
    struct broker *b, struct peer_caller caller, const struct broker_space_call *call)
{
    (void)call;
    space_survey_serve(&b->calls, caller);
}

static void
serve_group_topics(
    struct broker *b, struct peer_caller caller, const struct group_topics_call *call)
{
    group_config_serve_topics(b->api, caller, call);
}

static void
serve_group_oldest(
    struct broker *b, struct peer_caller caller, const struct group_oldest_call *call)
{
    oldest_record_serve(b->api, caller, call);
}

static void
serve_txn_admit(struct broker *b, struct peer_caller caller, const struct txn_admit_call *call)
{
    txn_coordinator_serve_admit(&b->txns->coordinator, caller, call);
}

static void
serve_txn_query(struct broker *b, struct peer_caller caller, const struct txn_query_call *call)
{
    txn_coordinator_serve_query(&b->txns->coordinator, caller, call);
}

static void
serve_txn_mark(struct broker *b, struct peer_caller caller, const struct txn_mark_call *call)
{
    txn_participant_serve_mark(&b->txns->participant, caller, call);
}

static void
serve_txn_flush(struct broker *b, struct peer_caller caller, const struct txn_flush_call *call)
{
    txn_participant_serve_flush(&b->txns->participant, caller, call);
}

void
broker_serve_call(void *broker, struct peer_caller caller, const struct call_request *request)
{
    switch (request->type) {
#define X(number, type, name, result)                                                              \
    case type:                                                                                     \
        serve_##name(broker, caller, &request->as.name);                                           \
        break;
#include "replication/calls.def"
#undef X
    }
}
