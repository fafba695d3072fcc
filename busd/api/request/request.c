/* SPDX-License-Identifier: Apache-2.0
 * The life of a request behind its dispatch: parking, waking, answering.
 */
#include "api/request/request.h"
#include "api/request/file_region.h"
#include "api/request/throttle.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "controller/controller.h"
#include "coordinator/group/coordinator.h"
#include "quota/resource_limit.h"
#include "runtime/clock_source.h"
#include "storage/log/log.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PASSING_BYTES_MAX = 65536 }; /* what a request may keep in memory while others pass it */

void
api_answer_fini(struct api_answer *answer)
{
    for (int i = 0; i < answer->fd_count; i++)
        close(answer->fds[i]);
    answer->fd_count = 0;
    for (size_t i = 0; i < answer->piece_count; i++)
        log_slice_release(&answer->pieces[i].slice);
    free(answer->pieces);
    answer->pieces = NULL;
    answer->piece_count = 0;
    buf_fini(&answer->frame);
}

int64_t
request_now_ms(const struct api_request *r)
{
    return clock_source_mono_ms(r->api->wiring.clock);
}

bool
request_yields(struct api_request *r, int64_t since_ms)
{
    int64_t now_ms = request_now_ms(r);
    if (now_ms - since_ms < REQUESTS_TURN_MS)
        return false;
    r->deadline_ms = now_ms;
    return true;
}

int64_t
request_wall_ms(const struct api_request *r)
{
    return clock_source_wall_ms(r->api->wiring.clock);
}

const struct cluster *
request_cluster(const struct api_request *r)
{
    return &r->api->wiring.controller->cluster;
}

void
request_wait(struct api_request *r, struct wait_list *list)
{
    wait_list_add(list, &r->waiter, &r->task);
}

static void
run_task(void *context)
{
    struct api_request *r = context;
    /* A completed request may still be woken while its response waits for earlier ones. */
    if (r->parked)
        request_wake(r);
}

struct api_request *
request_new(struct api *api, struct api_peer *peer)
{
    struct api_request *r = calloc(1, sizeof *r);
    if (!r) {
        err_no_memory();
        return NULL;
    }
    if (task_init(&r->task, api->wiring.tasks, TASK_REQUEST, run_task, r) < 0) {
        free(r);
        return NULL;
    }
    r->api = api;
    r->peer = peer;
    r->deadline_ms = -1;
    arena_init(&r->arena, REQUEST_ARENA_BYTES_MAX);
    buf_init(&r->answer.frame);
    return r;
}

static void
line_up(struct api_request *r)
{
    MUST(!r->peer->request || r->peer->request->prev->passed);
    DL_APPEND2(r->peer->request, r, prev, behind);
    r->in_line = true;
    r->peer->request_count++;
}

static void
leave_line(struct api_request *r)
{
    if (!r->in_line)
        return;
    DL_DELETE2(r->peer->request, r, prev, behind);
    r->in_line = false;
    r->peer->request_count--;
}

static void
request_free(struct api_request *r)
{
    leave_line(r);
    if (r->peer->quota)
        quota_release(r->peer->quota, QUOTA_BYTES, r->charged);
    if (r->end)
        r->end(r);
    wait_list_remove(&r->waiter);
    task_fini(&r->task);
    api_answer_fini(&r->answer);
    arena_fini(&r->arena);
    free(r);
}

/** What it keeps in memory while it waits is the peer's expense, turn by turn. */
static int
charge(struct api_request *r)
{
    int64_t bytes = (int64_t)(r->arena.used + sizeof *r + r->answer.frame.capacity);
    if (!r->peer->quota || bytes <= r->charged)
        return 0;
    int rc = quota_charge(r->peer->quota, QUOTA_BYTES, bytes - r->charged);
    if (rc < 0)
        return err_prefix(rc, "%s cannot wait", r->info->name);
    r->charged = bytes;
    return 0;
}

/** Puts the request aside. */
static int
park(struct api_request *r)
{
    int rc = charge(r);
    /* Who was passed has little, and its end would leave a gap in front of other answers. */
    if (r->passed)
        return 0;
    if (rc < 0 || r->parked)
        return rc;
    line_up(r);
    r->parked = true;
    return 0;
}

/** Moves the slices that records of the response stand for into the answer. */
static int
take_pieces(struct api_answer *answer, const struct wire_gaps *gaps)
{
    if (gaps->bytes == 0)
        return 0;
    answer->pieces = calloc(gaps->count, sizeof *answer->pieces);
    if (!answer->pieces)
        return err_no_memory();
    for (size_t i = 0; i < gaps->count; i++) {
        /* Where the codec sees bytes, the handler put the slice that has them; see request.h. */
        struct log_slice *slice = (struct log_slice *)gaps->items[i].data;
        if (gaps->items[i].bytes == 0)
            continue;
        MUST(slice->bytes == gaps->items[i].bytes);
        answer->pieces[answer->piece_count++] =
            (struct api_piece){.at = gaps->items[i].at, .slice = *slice};
        *slice = (struct log_slice){.fd = -1};
    }
    return 0;
}

static int
encode(struct api_request *r)
{
    struct buf *out = &r->answer.frame;
    struct wire_gaps gaps = {0};
    out->limit = REQUEST_ANSWER_BYTES_MAX; /* bytes that are named often are encoded as often */
    size_t start = frame_begin(out);
    response_header_encode(out, r->info, r->header.api_version, r->header.correlation_id);
    int rc = wire_encode_gaps(r->info->response, r->header.api_version, r->response, out, &gaps);
    if (rc == 0)
        rc = frame_end(out, start, gaps.bytes);
    if (rc == 0)
        rc = take_pieces(&r->answer, &gaps);
    wire_gaps_fini(&gaps);
    if (rc < 0)
        buf_clear(out);
    return err_prefix(rc, "answer to %s", r->info->name);
}

/** Lets the peer's next request be handled, if the last one has nothing against it. */
static void
let_pass(struct api_peer *peer)
{
    struct api_request *last = peer->request ? peer->request->prev : NULL;
    if (!last || !last->lets_pass || last->passed || !peer->ops->pass ||
        peer->request_count > API_PASSING_MAX || last->arena.used > PASSING_BYTES_MAX)
        return;
    last->passed = true;
    peer->ops->pass(peer);
}

/** Gives the answer away; the request is gone then. */
static void
send_answer(struct api_request *r)
{
    struct api_answer answer = {0};
    struct api_peer *peer = r->peer;
    if (!r->cut) {
        answer = r->answer;
        r->answer = (struct api_answer){0};
    }
    if (r->why)
        err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", r->why);
    request_free(r);
    for (struct api_request *next = peer->request; next && answer.close; next = next->behind)
        next->cut = true;
    peer->ops->answer(peer, &answer);
}

/** The answer waits until it is its turn. */
static int
keep_answer(struct api_request *r)
{
    r->answered = true;
    if (r->answer.close)
        r->why = request_error_text(r);
    int rc = charge(r);
    if (rc < 0 && !r->in_line) {
        request_free(r);
        return rc;
    }
    if (!r->in_line)
        line_up(r);
    let_pass(r->peer);
    return API_PARKED;
}

/** The answer is complete: it leaves, and so do those that have waited for that. */
static int
answer(struct api_request *r)
{
    struct api_peer *peer = r->peer;
    if (peer->request && peer->request != r)
        return keep_answer(r);
    send_answer(r);
    while (peer->request && peer->request->answered)
        send_answer(peer->request);
    let_pass(peer);
    return API_ANSWERED;
}

int
request_settle(struct api_request *r, int rc)
{
    if (rc >= 0)
        throttle_turn(r, rc != HANDLED_PARKED);
    if (rc == HANDLED_PARKED && park(r) < 0)
        rc = -BUS_ERR_LIMIT_REACHED;
    if (rc == HANDLED_PARKED) {
        task_set_deadline(&r->task, r->deadline_ms);
        let_pass(r->peer);
        return API_PARKED;
    }
    bool last = rc == HANDLED_LAST;
    if ((rc == HANDLED_DONE || last) && !r->raw)
        rc = encode(r);
    r->parked = false;
    if (rc < 0 && !r->in_line) {
        request_free(r);
        return rc;
    }
    r->answer.close = rc < 0 || rc == HANDLED_CLOSE || last;
    return answer(r);
}

void
request_wake(struct api_request *r)
{
    struct coordinator *coordinator = r->api->wiring.coordinator;
    throttle_begin(r);
    request_settle(r, r->wake(r));
    coordinator_schedule(coordinator);
}

void
request_cancel(struct api_request *r)
{
    r->parked = false;
    request_free(r);
}

bool
request_add_fd(struct api_request *r, int fd)
{
    if (r->answer.fd_count == API_FDS_MAX) {
        close(fd);
        return false;
    }
    r->answer.fds[r->answer.fd_count++] = fd;
    return true;
}

const char *
request_error_text(struct api_request *r)
{
    const char *text = err_text();
    return arena_string(&r->arena, text, strlen(text));
}
