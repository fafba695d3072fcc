/* SPDX-License-Identifier: Apache-2.0
 * The send queue of a connection: frame bytes, the fds that accompany them, and regions of segment
 * files, which go from the file to the socket without being copied, unless they are recyclable.
 *
 * A response's frame lacks the records. Each region names the position in the frame at which it
 * belongs, so sending alternates between runs of frame bytes and regions. Only the first response
 * can be partly sent. See docs/design/requests.md.
 */
#include "api/request/session.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "network/connection.h"
#include "network/fd_passing.h"
#include "storage/log/log.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

enum {
    IOV_MAX_ONCE = 16,
    COPY_BYTES = 64 * 1024,
    SEND_CHUNK_BYTES = 1 << 20, /* per connection and loop iteration; may need disk reads */
};

static bool
region_is_next(const struct send_entry *entry)
{
    return entry->region < entry->response.region_count &&
           entry->response.regions[entry->region].at == entry->frame_sent;
}

static bool
is_sent(const struct send_entry *entry)
{
    return entry->frame_sent == entry->response.frame.length &&
           entry->region == entry->response.region_count;
}

/** Returns the number of unsent frame bytes before the next file region. */
static size_t
next_run_bytes(const struct send_entry *entry)
{
    size_t end = entry->region < entry->response.region_count
                     ? entry->response.regions[entry->region].at
                     : entry->response.frame.length;
    return end - entry->frame_sent;
}

static size_t
response_bytes(const struct encoded_response *response)
{
    size_t bytes = response->frame.length;
    for (size_t i = 0; i < response->region_count; i++)
        bytes += response->regions[i].slice.bytes;
    return bytes;
}

static size_t
bytes_left(const struct send_entry *entry)
{
    size_t left = entry->response.frame.length - entry->frame_sent;
    for (size_t i = entry->region; i < entry->response.region_count; i++)
        left += entry->response.regions[i].slice.bytes;
    return left - entry->region_sent;
}

void
send_queue_pop(struct connection *c)
{
    struct send_entry *entry = c->first;
    MUST(entry);
    DL_DELETE(c->first, entry);
    c->output_bytes -= (int64_t)bytes_left(entry);
    MUST(c->output_bytes >= 0);
    resource_limit_release(&c->limits, RESOURCE_BYTES, entry->charged);
    encoded_response_fini(&entry->response);
    free(entry);
}

int
send_queue_push(struct connection *c, struct encoded_response *response)
{
    int64_t bytes = (int64_t)(response->frame.capacity + sizeof(struct send_entry) +
                              response->region_count * sizeof *response->regions);
    for (size_t i = 0; i < response->region_count; i++)
        bytes += (int64_t)response->regions[i].slice.copy.capacity;

    int rc = resource_limit_charge(&c->limits, RESOURCE_BYTES, bytes);
    if (rc < 0)
        return rc;

    rc = resource_limit_charge(&c->limits, RESOURCE_FDS, response->fd_count);
    struct send_entry *entry = rc < 0 ? NULL : calloc(1, sizeof *entry);
    if (!entry) {
        resource_limit_release(&c->limits, RESOURCE_BYTES, bytes);
        if (rc == 0)
            resource_limit_release(&c->limits, RESOURCE_FDS, response->fd_count);
        return rc < 0 ? rc : err_no_memory();
    }

    entry->response = *response;
    entry->charged = bytes;
    DL_APPEND(c->first, entry);
    c->output_bytes += (int64_t)response_bytes(response);
    if (c->stalled_since_ms < 0)
        c->stalled_since_ms = clock_mono_ms();
    return 0;
}

/** Completes the first response after its last byte was sent. */
static void
finish_response(struct connection *c)
{
    const struct send_entry *entry = c->first;
    if (entry->response.close)
        connection_begin_close(c);
    fd_passing_count_sent(c, entry->response.fd_count);
    send_queue_pop(c);
}

/** Advances the queue by `n` frame bytes that were sent. */
static void
advance_frames(struct connection *c, size_t n)
{
    for (struct send_entry *entry = c->first; entry; entry = c->first) {
        size_t run = next_run_bytes(entry);
        if (run > n)
            run = n;
        entry->frame_sent += run;
        c->output_bytes -= (int64_t)run;
        n -= run;

        if (!is_sent(entry))
            return;
        finish_response(c);
        if (n == 0)
            return;
    }
}

/** Sends frame bytes, up to the next file region or the next response that carries fds. */
static ssize_t
send_frames(struct connection *c)
{
    struct iovec iov[IOV_MAX_ONCE];
    union fd_passing_buffer control;
    struct msghdr message = {.msg_iov = iov};
    bool more = false;

    for (struct send_entry *at = c->first; at && message.msg_iovlen < IOV_MAX_ONCE && !more;
         at = at->next) {
        /* Fds travel with the first byte of a message, so a response that has some must start
         * one. */
        bool with_fds = at->response.fd_count > 0 && at->frame_sent == 0;
        if (with_fds && at != c->first)
            break;
        if (with_fds)
            fd_passing_attach(&message, &control, &at->response);

        size_t run = next_run_bytes(at);
        more = at->region < at->response.region_count;
        if (run > 0)
            iov[message.msg_iovlen++] =
                (struct iovec){at->response.frame.data + at->frame_sent, run};
    }

    ssize_t n = c->stream.ops->send(&c->stream, &message, more);
    if (n >= 0)
        advance_frames(c, (size_t)n);
    return n;
}

static ssize_t
send_bytes(struct connection *c, uint8_t *bytes, size_t size, bool more)
{
    struct iovec iov = {bytes, size};
    struct msghdr message = {.msg_iov = &iov, .msg_iovlen = 1};
    return c->stream.ops->send(&c->stream, &message, more);
}

/**
 * Sends the start of a region from a buffer, because its file may be reused for other records.
 * sendfile() would leave references to the file's pages in the socket, and the client would receive
 * whatever they hold when it reads.
 */
static ssize_t
send_copy(struct connection *c, int fd, off_t position, size_t bytes)
{
    uint8_t buffer[COPY_BYTES];
    ssize_t n = pread(fd, buffer, bytes < sizeof buffer ? bytes : sizeof buffer, position);
    return n <= 0 ? n : send_bytes(c, buffer, (size_t)n, (size_t)n < bytes);
}

static ssize_t
send_region(struct connection *c)
{
    struct send_entry *entry = c->first;
    const struct log_slice *slice = &entry->response.regions[entry->region].slice;
    size_t left = slice->bytes - entry->region_sent;
    off_t position = slice->position + (off_t)entry->region_sent;

    ssize_t n;
    if (slice->copy.data)
        n = send_bytes(c, slice->copy.data + entry->region_sent, left, false);
    else if (slice->is_recyclable)
        n = send_copy(c, slice->fd, position, left);
    else
        n = c->stream.ops->send_file(
            &c->stream, slice->fd, position, min_size(left, SEND_CHUNK_BYTES));
    if (n <= 0)
        return n;

    c->output_bytes -= n;
    entry->region_sent += (size_t)n;
    if (entry->region_sent < slice->bytes)
        return n;

    entry->region++;
    entry->region_sent = 0;
    if (is_sent(entry))
        finish_response(c);
    return n;
}

/**
 * Drops the responses to a client that has disconnected. The connection stays open until the
 * requests that the client sent earlier have been handled.
 */
static void
discard_responses(struct connection *c)
{
    c->end.discards_responses = true;
    while (c->first)
        finish_response(c);
}

/** Handles the result `n` of a send call. Returns true if sending may continue. */
static bool
check_send_result(struct connection *c, ssize_t n)
{
    if (n > 0)
        return true;
    if (n == 0)
        connection_fail(c, "a segment file was truncated while it was being sent");
    else if (errno == EPIPE || errno == ECONNRESET)
        discard_responses(c); /* an ordinary disconnect is not logged */
    else if (errno == ETOOMANYREFS)
        connection_fail(c, "the file descriptors in flight exceed busd's limit on open files; "
                           "find their holders with 'grep scm_fds /proc/*/fdinfo/*'");
    else if (errno != EAGAIN && errno != EINTR)
        connection_fail(c, strerror(errno));
    return n < 0 && errno == EINTR;
}

void
send_queue_flush(struct connection *c)
{
    ssize_t n = 0;
    for (ssize_t sent = 0; c->first && c->state != CONNECTION_BROKEN && sent < SEND_CHUNK_BYTES;
         sent += n) {
        n = region_is_next(c->first) ? send_region(c) : send_frames(c);
        if (!check_send_result(c, n))
            break;
        /* A negative result here is an interrupted call, which is repeated. */
        if (n < 0)
            n = 0;
        else
            c->stalled_since_ms = c->active_ms = clock_mono_ms();
        c->full_sent += n;
    }

    /* The client's rate of reading is measured from the moment that the socket is first full, until
     * the queue is empty. See timeout_reason() in connection.c. */
    if (!c->first) {
        c->stalled_since_ms = c->full_since_ms = -1;
    } else if (n < 0 && c->full_since_ms < 0) {
        c->full_since_ms = clock_mono_ms();
        c->full_sent = 0;
    }
}
