/* SPDX-License-Identifier: Apache-2.0
 * The table of share sessions.
 */
#include "api/share/share_session.h"

#include "api/request/authorize.h"
#include "api/request/request.h"
#include "api/share/trim.h"
#include "base/err.h"
#include "base/list.h"
#include "metadata/image.h"
#include "quota/resource_limit.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    KEY_BYTES_MAX =
        SHARE_GROUP_ID_BYTES_MAX + 1 + SHARE_MEMBER_ID_BYTES_MAX + 1 + API_PRINCIPAL_BYTES,
};

/** Changes the memory that an open session counts against its connection. */
static int
charge(struct share_session *s, int64_t bytes)
{
    struct resource_limit *limits = s->owner->limits;
    if (limits && bytes < 0)
        resource_limit_release(limits, RESOURCE_BYTES, -bytes);
    else if (limits && resource_limit_charge(limits, RESOURCE_BYTES, bytes) < 0)
        return err_prefix(-BUS_ERR_SHARE_SESSION_LIMIT_REACHED, "the share session is too large");
    s->charged_bytes += bytes;
    return 0;
}

/* ---- partitions ------------------------------------------------------------------------------ */

static int64_t
partition_bytes(const struct share_session *s)
{
    const struct share_key key = {.group = s->group};
    return (int64_t)(sizeof(struct session_partition) + share_handle_bytes(&key));
}

const char *
share_session_member_id(const struct share_session *s)
{
    return s->group + strlen(s->group) + 1;
}

struct session_partition *
share_session_find(const struct share_session *s, const struct session_partition_key *key)
{
    struct session_partition *p;
    HASH_FIND(hh, s->partitions, key, sizeof *key, p);
    return p;
}

int
share_session_add(struct share_session *s, const struct session_partition_key *key,
    struct session_partition **out)
{
    if ((*out = share_session_find(s, key)))
        return 0;
    int rc = charge(s, partition_bytes(s));
    if (rc < 0)
        return rc;

    struct session_partition *p = calloc(1, sizeof *p);
    if (p) {
        p->key = *key;
        HASH_ADD(hh, s->partitions, key, sizeof p->key, p);
    }
    if (!p || !hash_added(&p->hh)) {
        free(p);
        charge(s, -partition_bytes(s));
        return err_no_memory();
    }

    s->is_sorted = false;
    *out = p;
    return 0;
}

static int
compare_topics(const struct session_partition *a, const struct session_partition *b)
{
    return memcmp(&a->key.topic_id, &b->key.topic_id, sizeof a->key.topic_id);
}

size_t
share_session_sort(struct share_session *s)
{
    size_t count = 0;
    if (!s->is_sorted)
        HASH_SORT(s->partitions, compare_topics);
    s->is_sorted = true;
    for (struct session_partition *p = s->partitions; p; p = p->hh.next)
        p->position = count++;
    return count;
}

static void
drop_unused_partitions(struct share_session *s)
{
    for (struct session_partition *p = s->partitions, *next; p; p = next) {
        next = p->hh.next;
        if (s->owner && (p->is_fetched || !share_handle_is_idle(&p->handle)))
            continue;
        if (s->owner)
            charge(s, -partition_bytes(s));
        share_handle_close(&p->handle);
        HASH_DEL(s->partitions, p);
        free(p);
    }
}

/* ---- sessions -------------------------------------------------------------------------------- */

void
share_session_unref(struct share_session *s)
{
    /* Requests point to the partitions, so none is dropped until the last request has ended. */
    if (!s || --s->references > (s->owner != NULL))
        return;
    drop_unused_partitions(s);
    if (!s->owner)
        free(s);
}

void
share_session_close(struct api *api, struct share_session *s)
{
    if (!s->owner)
        return;

    for (struct session_partition *p = s->partitions; p; p = p->hh.next)
        share_release(&p->handle);

    charge(s, -s->charged_bytes);
    fair_quota_release(&api->share_session_slots, &s->slot);
    HASH_DEL(api->share_sessions, s);
    DL_DELETE(s->owner->share_sessions, s);
    s->owner = NULL;
    wait_list_wake(&s->close_waiters);
    share_session_unref(s);

    /* A batch whose last job is never sent would otherwise stay in memory. */
    if (!api->share_sessions)
        trim_clear_cache(api);
}

/**
 * Closes a session whose worker may still be running its jobs. They stay locked for a short time,
 * so that the worker can claim them in a new session.
 */
static void
close_lost_session(struct api *api, struct share_session *s)
{
    for (struct session_partition *p = s->partitions; p; p = p->hh.next)
        share_await_claims(&p->handle);
    share_session_close(api, s);
}

void
share_sessions_end(struct api *api, struct session *owner)
{
    bool may_be_running = session_outlives_connection(owner) && !owner->is_closed_by_client;
    while (owner->share_sessions)
        if (may_be_running)
            close_lost_session(api, owner->share_sessions);
        else
            share_session_close(api, owner->share_sessions);
}

static int
open_session(struct api_request *r, const char *key, size_t key_bytes, struct share_session **out)
{
    struct api *api = r->api;
    int64_t max = settings_int(&request_cluster(r)->settings, BROKER_SHARE_SESSIONS_MAX);
    if (!fair_quota_allows(&api->share_session_slots, r->session->account, 1, max))
        return err_set(BUS_ERR_SHARE_SESSION_LIMIT_REACHED,
            "the session would exceed group.share.max.share.sessions, or its user's part of it: "
            "close workers, or raise the setting");

    struct share_session *s = calloc(1, sizeof *s + key_bytes);
    if (s) {
        memcpy(s->group, key, key_bytes);
        HASH_ADD_KEYPTR(hh, api->share_sessions, s->group, key_bytes, s);
    }
    if (!s || !hash_added(&s->hh)) {
        free(s);
        return err_no_memory();
    }

    s->owner = r->session;
    s->references = 1;
    DL_APPEND(r->session->share_sessions, s);
    fair_quota_charge(&api->share_session_slots, &s->slot, r->session->account, 1);
    *out = s;
    return 0;
}

int
share_session_get(struct api_request *r, const char *group, const char *member, int32_t epoch,
    struct share_session **out)
{
    char key[KEY_BYTES_MAX];
    size_t key_bytes = (size_t)snprintf(key, sizeof key, "%s%c%s%c%s", group, '\0', member, '\0',
        authorize_principal(r->api, r->session));
    struct share_session *s;
    HASH_FIND(hh, r->api->share_sessions, key, key_bytes, s);

    if (epoch == SHARE_EPOCH_OPEN) {
        if (s)
            close_lost_session(r->api, s);
        int rc = open_session(r, key, key_bytes, &s);
        if (rc < 0)
            return rc;
    } else if (!s) {
        return err_set(BUS_ERR_SHARE_SESSION_NOT_FOUND,
            "member %s has no share session: open one with the epoch 0", member);
    } else if (epoch != SHARE_EPOCH_CLOSE && epoch != s->next_epoch) {
        return err_set(BUS_ERR_INVALID_SHARE_SESSION_EPOCH,
            "the share session expects the epoch %" PRId32 ", not %" PRId32, s->next_epoch, epoch);
    }

    s->next_epoch = s->next_epoch % INT32_MAX + 1;
    s->references++;
    *out = s;
    return 0;
}
