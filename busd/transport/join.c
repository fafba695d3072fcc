/* SPDX-License-Identifier: Apache-2.0
 * The side of a broker that joins a cluster.
 *
 * The broker connects with the one-time key of its token, on a transport of its own, and sends its
 * permanent key. The response has its ids and the list of members. See docs/design/cluster.md.
 */
#include "config.h"

#include "transport/join.h"

#include "base/buf.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "protocol/messages.h"
#include "transport/key.h"

#include <errno.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    ATTEMPTS = 4, /* to connect */
    /* The kernel drops connection requests during a flood. So attempts that take SLOW_FAILURE_MS to
     * fail are repeated for at least SLOW_RETRY_MS. */
    SLOW_FAILURE_MS = 1000,
    SLOW_RETRY_MS = 30000,
    ANSWER_PENDING = 1,
};

struct join_attempt {
    struct transport *transport;
    struct peer_join_request request;
    const char *path;
    struct join_result *result;
    int failures, quick_failures;
    int64_t start_ms, last_failure_ms;
};

/** Validates the members of an answer and converts them; they borrow from it. Returns 0 or an
 * error. */
static int
convert_members(
    const struct peer_join_response *answer, struct transport_peer peers[TRANSPORT_PEERS_MAX])
{
    bool is_valid = answer->members_count > 0 && answer->members_count <= TRANSPORT_PEERS_MAX &&
                    answer->node_id >= 0 && answer->raft_id > 0;
    for (int32_t i = 0; is_valid && i < answer->members_count; i++) {
        const struct peer_join_response_member *member = &answer->members[i];
        peers[i] = (struct transport_peer){
            .node = member->node_id, .host = member->host, .port = member->port};
        is_valid = member->key.len == PEER_KEY_BYTES;
        if (is_valid)
            memcpy(peers[i].key, member->key.data, PEER_KEY_BYTES);
    }
    return is_valid ? 0 : err_set(BUS_ERR_CORRUPT_MESSAGE, "the list of members is invalid");
}

static int
save_answer(const struct join_attempt *attempt, const struct peer_join_response *answer)
{
    if (answer->error_code != 0)
        return err_restore(err_from_wire(answer->error_code),
            answer->error_message ? answer->error_message : "refused");

    struct transport_peer peers[TRANSPORT_PEERS_MAX];
    struct buf bytes;
    buf_init(&bytes);
    int rc = convert_members(answer, peers);
    if (rc == 0)
        rc = peer_message_encode(PEER_JOIN_RESPONSE, answer, &bytes);
    if (rc == 0)
        rc = file_replace(attempt->path, bytes.data, bytes.length, FILE_SYNC_ALL);
    buf_fini(&bytes);

    *attempt->result = (struct join_result){answer->node_id, answer->raft_id};
    return rc;
}

/** Records a failure to connect. Returns true if it was the last attempt. */
static bool
record_failure(struct join_attempt *attempt, int64_t now_ms)
{
    bool was_slow = now_ms - attempt->last_failure_ms >= SLOW_FAILURE_MS;
    attempt->last_failure_ms = now_ms;
    attempt->failures++;
    attempt->quick_failures += !was_slow;
    return attempt->quick_failures == ATTEMPTS ||
           (attempt->failures >= ATTEMPTS && now_ms - attempt->start_ms >= SLOW_RETRY_MS);
}

/** Returns ANSWER_PENDING, or the outcome of the join. */
static int
handle_event(struct join_attempt *attempt, const struct transport_event *event)
{
    if (event->type == TRANSPORT_CONNECTED)
        transport_send(attempt->transport, event->connection, PEER_JOIN_REQUEST, &attempt->request);

    if (event->type == TRANSPORT_MESSAGE && event->message_type == PEER_JOIN_RESPONSE)
        return save_answer(attempt, event->message);

    /* Only TRANSPORT_CLOSED and TRANSPORT_REFUSED have a reason. The transport dials again by
     * itself, and the request is then repeated. */
    if (event->reason && record_failure(attempt, event->received_ms))
        return err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", event->reason);
    return ANSWER_PENDING;
}

static void
wake(void *context)
{
    sem_post(context);
}

/** Connects with the invitation's key and waits for the answer. Each connection has a timeout. */
static int
ask_inviter(const struct join_token *token, int64_t silence_ms, struct join_attempt *attempt)
{
    struct transport_options options = {.seed = token->seed,
        .cluster_id = token->cluster_id,
        .node = -1,
        .host = "",
        .silence_ms = silence_ms};
    struct transport_peer inviter = {.node = 0, .host = token->host, .port = token->port};
    memcpy(inviter.key, token->key, sizeof inviter.key);
    int rc = transport_new(&options, &attempt->transport);
    if (rc < 0)
        return rc;

    attempt->start_ms = attempt->last_failure_ms = clock_mono_ms();
    sem_t woken;
    sem_init(&woken, 0, 0);
    transport_subscribe(attempt->transport, PEER_JOINING, wake, &woken);
    rc = transport_set_peers(attempt->transport, 0, &inviter, 1);
    if (rc == 0)
        rc = transport_start(attempt->transport);

    for (rc = rc < 0 ? rc : ANSWER_PENDING; rc == ANSWER_PENDING;) {
        struct transport_event event;
        while (!transport_next(attempt->transport, PEER_JOINING, &event))
            sem_wait(&woken);
        rc = handle_event(attempt, &event);
        transport_event_fini(attempt->transport, &event);
    }

    transport_free(&attempt->transport);
    sem_destroy(&woken);
    return rc;
}

/** Checks that the broker can listen, so that the cluster gains no member that cannot start. */
static int
check_address(const struct transport_options *self)
{
    struct transport *transport = NULL;
    int rc = transport_new(self, &transport);
    if (rc == 0)
        rc = transport_start(transport);
    if (rc == 0)
        rc = transport_check_listener(transport);
    transport_free(&transport);
    return rc;
}

int
join_cluster(const struct join_token *token, const struct transport_options *self,
    uint8_t omitted_roles, int32_t max_metadata_version, const char *path,
    struct join_result *result)
{
    struct public_key own, invitation;
    uint8_t signature[PEER_SIGNATURE_BYTES];
    int rc = check_address(self);

    /* The cluster answers a repeated join with the same ids. The signature proves that this broker
     * holds the key that it names, so that the holder of a used token cannot pose as that
     * member. */
    if (rc == 0)
        rc = key_derive(self->seed, &own);
    if (rc == 0)
        rc = key_derive(token->seed, &invitation);
    if (rc == 0)
        rc = key_sign(self->seed, invitation.hash, signature);
    if (rc < 0)
        return rc;

    struct join_attempt attempt = {.path = path,
        .result = result,
        .request = {.public_key = {own.bytes, sizeof own.bytes},
            .signature = {signature, sizeof signature},
            .host = self->host,
            .port = self->port,
            .omitted_roles = (int8_t)omitted_roles,
            .max_metadata_version = (int16_t)max_metadata_version}};
    rc = ask_inviter(token, self->silence_ms, &attempt);
    return err_prefix(rc, "cannot join the cluster through %s:%d", token->host, token->port);
}

static int
use_members(const uint8_t *bytes, size_t n, struct transport *transport)
{
    struct peer_header header;
    if (n < PEER_HEADER_BYTES || peer_header_decode(bytes, PEER_JOINING, &header) < 0 ||
        header.type != PEER_JOIN_RESPONSE || header.body_bytes != n - PEER_HEADER_BYTES)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the file is corrupt");

    struct transport_peer peers[TRANSPORT_PEERS_MAX];
    struct arena arena;
    void *message;
    int rc = peer_message_decode(&header, bytes + PEER_HEADER_BYTES, &arena, &message);
    const struct peer_join_response *answer = message;
    if (rc == 0)
        rc = convert_members(answer, peers);
    if (rc == 0)
        rc = transport_set_peers(
            transport, answer->members_index, peers, (size_t)answer->members_count);
    arena_fini(&arena);
    return rc;
}

int
join_load_members(const char *path, struct transport *transport)
{
    enum { FILE_BYTES_MAX = PEER_HEADER_BYTES + PEER_UNTRUSTED_BODY_BYTES_MAX };
    FILE *file = fopen(path, "re");
    if (!file)
        return err_sys(errno, "open %s", path);

    uint8_t *bytes = malloc(FILE_BYTES_MAX);
    int rc = bytes ? use_members(bytes, fread(bytes, 1, FILE_BYTES_MAX, file), transport)
                   : err_no_memory();
    free(bytes);
    fclose(file);
    return err_prefix(rc, "%s", path);
}
