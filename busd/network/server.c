/* SPDX-License-Identifier: Apache-2.0 */
#include "network/server.h"

#include "base/clock.h"
#include "base/list.h"
#include "base/trace.h"
#include "network/connection.h"
#include "network/fd_passing.h"
#include "network/in_flight.h"
#include "network/time_slice.h"
#include "runtime/loop.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    HALL_SHARE = 16, /* all clients together may have so many times client.max.fds under way */
    ROOM_SHARE = 8,  /* one part in so many is not for those who leave room */
};

/* ---- the trace ------------------------------------------------------------------------------ */

void
hall_tell(struct hall *hall, const char *who, const char *what)
{
    int64_t now = clock_mono_ms();
    int64_t suppressed = log_limit_advance(&hall->log_limit, now);
    if (suppressed > 0)
        trace(TRACE_NOTICE, "%d more such lines were left out", (int)suppressed);
    if (log_limit_allow(&hall->log_limit, now, TOLD_MAX))
        trace(TRACE_NOTICE, "%s: %s", who, what);
}

/* ---- accepting ------------------------------------------------------------------------------ */

/** Without fds a client cannot even be turned away: the spare one serves for that. */
static void
turn_away(struct hall *hall, int listening_fd)
{
    hall_tell(hall, "a client was turned away",
        "busd is out of file descriptors; raise LimitNOFILE or ulimit -n");
    if (hall->spare_fd >= 0)
        close(hall->spare_fd);
    int fd = accept4(listening_fd, NULL, NULL, SOCK_CLOEXEC);
    if (fd >= 0)
        close(fd);
    hall->spare_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
}

int
hall_accept(struct hall *hall, int listening_fd)
{
    int fd = accept4(listening_fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0 && (errno == EMFILE || errno == ENFILE))
        turn_away(hall, listening_fd);
    else if (fd < 0 && errno != EAGAIN && errno != EINTR && errno != ECONNABORTED)
        hall_tell(hall, "accepting a client", strerror(errno));
    return fd;
}

bool
hall_may_greet(struct hall *hall)
{
    int64_t turn_ms = loop_now_ms(hall->options.loop), now_ms = clock_mono_ms();
    if (turn_ms != hall->greeting_turn_ms) {
        hall->greeting_turn_ms = turn_ms;
        hall->greeting_since_ms = now_ms;
    }
    return now_ms - hall->greeting_since_ms < GREETING_MS;
}

/* ---- parties -------------------------------------------------------------------------------- */

struct party *
hall_party(
    struct hall *hall, const struct connection_kind *kind, const uint8_t key[PARTY_KEY_BYTES])
{
    static_assert(offsetof(struct party, key) == sizeof kind, "the hash key has no padding");
    enum { KEY_BYTES = offsetof(struct party, key) + PARTY_KEY_BYTES };
    struct party probe = {.kind = kind}, *party;
    memcpy(probe.key, key, PARTY_KEY_BYTES);
    HASH_FIND(hh, hall->parties, &probe.kind, KEY_BYTES, party);
    if (party)
        return party;
    party = calloc(1, sizeof *party);
    if (!party) {
        err_no_memory();
        return NULL;
    }
    party->kind = kind;
    memcpy(party->key, key, PARTY_KEY_BYTES);
    quota_init(&party->quota, kind->party, kind->leaves_room ? &hall->most : &hall->quota);
    kind->limit(hall->options.settings, party);
    HASH_ADD(hh, hall->parties, kind, KEY_BYTES, party);
    if (!hash_added(&party->hh)) {
        free(party);
        err_no_memory();
        return NULL;
    }
    return party;
}

void
hall_forget_party(struct hall *hall, struct party *party)
{
    if (party->quota.used[QUOTA_CONNECTIONS] > 0)
        return;
    HASH_DEL(hall->parties, party);
    free(party);
}

/* ---- what comes round ----------------------------------------------------------------------- */

static void
on_resume(void *context)
{
    struct hall *hall = context;
    struct connection *next = hall->resume;
    const struct connection *last = next ? next->resume_prev : NULL;
    /* Visit each queued connection once: one that is queued again comes after `last` and waits for
     * the next loop iteration. No connection is freed before it has been visited. */
    while (next) {
        struct connection *c = next;
        next = c == last ? NULL : c->resume_next;
        if (share_keeps_place(c)) {
            /* It stays in the queue, before the connections that were served. */
            loop_post_send(hall->post);
            connection_settle(c); /* it may have more to send */
            continue;
        }
        DL_DELETE2(hall->resume, c, resume_prev, resume_next);
        c->resuming = false;
        connection_resume(c);
    }
}

/** Looks whether those that are held have taken their file descriptors. */
static void
on_hold(void *context)
{
    struct hall *hall = context;
    for (struct connection *c = hall->connections, *next; c; c = next) {
        next = c->next;
        if (c->held_since_ms >= 0)
            connection_resume(c);
    }
}

static void
on_sweep(void *context)
{
    struct hall *hall = context;
    int64_t now = clock_mono_ms();
    for (struct connection *c = hall->connections, *next; c; c = next) {
        next = c->next;
        connection_sweep(c, now);
    }
}

/* ---- open, close ---------------------------------------------------------------------------- */

/** The kernel refuses to send more than a process may have open, unless it is root's. */
static int64_t
fds_of_all(const struct settings *settings)
{
    struct rlimit files;
    int64_t most = HALL_SHARE * passing_most(settings);
    if (getrlimit(RLIMIT_NOFILE, &files) < 0 || files.rlim_cur / 2 >= (rlim_t)most)
        return most;
    return (int64_t)(files.rlim_cur / 2);
}

/** An address costs nothing, so what counts for each of them keeps nobody from taking all. */
static void
limit(struct hall *hall, enum quota_kind kind, enum broker_setting setting)
{
    int64_t most = settings_int(hall->options.settings, setting);
    quota_limit(&hall->quota, kind, most, setting);
    quota_limit(&hall->most, kind, most - most / ROOM_SHARE, setting);
}

void
hall_configure(struct hall *hall)
{
    const struct settings *settings = hall->options.settings;
    quota_limit(&hall->quota, QUOTA_FDS, fds_of_all(settings), BROKER_CLIENT_MAX_FDS);
    limit(hall, QUOTA_CONNECTIONS, BROKER_MAX_CONNECTIONS);
    limit(hall, QUOTA_BYTES, BROKER_CLIENTS_MAX_BYTES);
    for (struct party *party = hall->parties; party; party = party->hh.next) {
        party->kind->limit(settings, party);
        turns_review(party);
    }
    for (struct connection *c = hall->connections; c; c = c->next)
        connection_configure(c);
}

static int
start(struct hall *hall)
{
    struct loop *loop = hall->options.loop;
    int rc = loop_post_new(loop, on_resume, hall, &hall->post);
    if (rc == 0)
        rc = loop_timer_new(loop, on_sweep, hall, &hall->sweep);
    if (rc == 0)
        rc = loop_timer_new(loop, on_hold, hall, &hall->hold);
    return rc;
}

int
hall_open(const struct hall_options *options, struct hall **hall)
{
    *hall = NULL;
    struct hall *h = calloc(1, sizeof *h);
    if (!h)
        return err_no_memory();
    h->options = *options;
    h->spare_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
    quota_init(&h->quota, "busd", NULL);
    quota_init(&h->most, "everybody over TCP", &h->quota);
    hall_configure(h);
    int rc = start(h);
    if (rc < 0)
        hall_close(&h);
    *hall = h;
    return rc;
}

void
hall_quiesce(struct hall *hall)
{
    hall->quiet = true;
    for (struct connection *c = hall->connections, *next; c; c = next) {
        next = c->next;
        connection_settle(c);
    }
}

bool
hall_busy(const struct hall *hall)
{
    for (const struct connection *c = hall->connections; c; c = c->next)
        if (c->first || c->passed > 0)
            return true;
    return false;
}

void
hall_close(struct hall **hall)
{
    struct hall *h = *hall;
    if (!h)
        return;
    while (h->connections)
        connection_free(h->connections);
    loop_post_free(&h->post);
    loop_timer_free(&h->sweep);
    loop_timer_free(&h->hold);
    if (h->spare_fd >= 0)
        close(h->spare_fd);
    free(h);
    *hall = NULL;
}

int
hall_connections(const struct hall *hall)
{
    return hall->connection_count;
}
