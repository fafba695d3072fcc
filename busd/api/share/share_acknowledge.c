/* SPDX-License-Identifier: Apache-2.0
 * ShareAcknowledge (KIP-932).
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/share/share_request.h"
#include "base/err.h"

static int
respond(struct api_request *r)
{
    const struct share_request *s = r->state;
    struct share_acknowledge_response *out = r->response;
    struct share_acknowledge_response_topic_partition *entry =
        arena_array(&r->arena, s->count, sizeof *entry);
    struct share_acknowledge_response_topic *topic = NULL;
    if (!entry || !(out->responses = arena_array(&r->arena, s->count, sizeof *topic)))
        return -BUS_ERR_NO_MEMORY;

    out->acquisition_lock_timeout_ms = share_request_lock_ms(r);
    for (const struct share_item *item = s->items; item < s->items + s->count; item++) {
        const struct session_partition_key *key = &item->partition->key;
        if (!item->is_listed)
            continue;
        if (!topic || !uuid_equal(&topic->topic_id, &key->topic_id)) {
            topic = &out->responses[out->responses_count++];
            *topic = (struct share_acknowledge_response_topic){key->topic_id, entry, 0};
        }

        *entry =
            (struct share_acknowledge_response_topic_partition){key->index, item->ack_error.code,
                item->ack_error.message, arena_alloc(&r->arena, sizeof *entry->current_leader)};
        if (!entry->current_leader)
            return -BUS_ERR_NO_MEMORY;
        *entry->current_leader = share_request_leader(r, item->partition, entry->error_code, out);
        topic->partitions_count++;
        entry++;
    }
    return HANDLED_DONE;
}

static int
await_store(struct api_request *r)
{
    return share_request_confirm(r) ? respond(r) : HANDLED_PARKED;
}

int
handle_share_acknowledge(struct api_request *r)
{
    const struct share_acknowledge_request *request = r->message;
    struct share_acknowledge_response *out = r->response;
    if (!(r->state = arena_alloc(&r->arena, sizeof(struct share_request))))
        return -BUS_ERR_NO_MEMORY;
    r->wake = await_store;
    r->end = share_request_end;

    int rc = request->share_session_epoch == SHARE_EPOCH_OPEN
                 ? err_set(BUS_ERR_INVALID_SHARE_SESSION_EPOCH,
                       "only a ShareFetch can open a share session")
                 : share_request_begin(r, request, false);
    if (rc == 0)
        return await_store(r);

    out->error_code = request_error_code(r, rc);
    out->error_message = request_error_text(r);
    return HANDLED_DONE;
}
