/* SPDX-License-Identifier: Apache-2.0
 * The client's side of request/reply: a producer for the service, a consumer of one partition of
 * the reply topic, and the table of requests in flight.
 *
 * A correlation id is a tag and the number of the request. The tag is the SipHash of that number
 * under the requester's random secret, so earlier ids reveal nothing about the next. The first
 * result removes the request from the table. So other requesters' replies, repeated ones and late
 * ones match nothing.
 */
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/heap.h"
#include "base/math.h"
#include "client/metadata.h"
#include "client/router.h"
#include "process/fork.h"
#include "reqrep/envelope.h"
#include "reqrep/find_readers.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

enum {
    TAG_BYTES = 16,
    CORRELATION_ID_BYTES = TAG_BYTES + 8,
    CHECK_MS = 100,    /* a request waits this long before a check for servers, and between two */
    RECHECK_MS = 1000, /* after a check that has found a server, or has failed */
    READS_PER_TIMER_CHECK = 1024,
};

/** A request in flight. */
struct pending {
    int64_t id;
    uint64_t tag[2];
    int64_t started_ns;
    struct heap_node deadline; /* the key is monotonic nanoseconds, or INT64_MAX */
    UT_hash_handle hh;
};

struct bus_requester {
    unsigned fork_depth; /* of the process that opened the handle */
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *requests;
    struct bus_consumer *consumer;
    char service[REPLY_TOPIC_BYTES_MAX], reply_topic[REPLY_TOPIC_BYTES_MAX];
    int32_t reply_partition;
    bool is_reply_topic_deleted; /* the next request assigns it again */
    uint64_t secret[2];

    int64_t last_request_id;
    struct pending *pending; /* owned; a hash table by id, the oldest first */
    struct heap deadlines;   /* of all of them */
    unsigned reads;
    _Atomic bool is_woken;

    /* A partition that moves within a group has no reader for a moment. So a request fails only if
     * two checks in a row have found no server since it started. */
    int64_t next_check_ns;
    int64_t last_miss_ns;       /* when the last check began, if it found no server; otherwise 0 */
    int64_t unserved_before_ns; /* the requests that started before this time fail */
};

/* ---- opening and closing --------------------------------------------------------------------- */

static int
choose_reply_topic(struct bus_requester *self, const char *service, const char *configured)
{
    int rc = service_get_reply_topic(service, self->reply_topic);
    if (rc < 0)
        return rc;
    memcpy(self->service, service, strlen(service) + 1);
    if (!*configured)
        return 0;
    if (!service_has_reply_topic(self->reply_topic, configured))
        return err_set(BUS_ERR_INVALID_CONFIG, "invalid reply.topic %s: expected %s.NAME",
            configured, self->reply_topic);
    memcpy(self->reply_topic, configured, strlen(configured) + 1);
    return 0;
}

/* Chooses at random, among the partitions that the local broker leads if there are any. */
static int
choose_reply_partition(struct bus_requester *self)
{
    int64_t deadline_ns = bus_request_deadline_ns(self->bus);
    struct metadata_topic topic;
    int rc = metadata_find(self->bus, self->reply_topic, false, deadline_ns, &topic);
    if (rc < 0)
        return rc;
    uint32_t count = (uint32_t)topic.partitions;
    uint32_t first = (uint32_t)hash_bytes(self->secret, sizeof self->secret) % count;
    self->reply_partition = (int32_t)first;
    for (uint32_t i = 0; i < count && rc == 0; i++) {
        int32_t partition = (int32_t)((first + i) % count);
        struct partition_route route;
        rc =
            router_find_leader(self->bus, self->reply_topic, partition, false, deadline_ns, &route);
        if (rc == 0 && route.leader == router_local_node(self->bus)) {
            self->reply_partition = partition;
            break;
        }
    }
    return rc;
}

static int
assign_replies(struct bus_requester *self)
{
    int rc = choose_reply_partition(self);
    const struct bus_assignment replies = {
        .topic = self->reply_topic, .partition = self->reply_partition, .offset = BUS_OFFSET_END};
    if (rc == 0 && (rc = bus_assign(self->consumer, &replies, 1)) == 0)
        self->is_reply_topic_deleted = false;
    return rc;
}

static int
open_producer_and_consumer(struct bus_requester *self, struct bus_config *config)
{
    /* The consumer must return every reply, and must leave the application's group alone. */
    static const char *const fixed[][2] = {{"group.id", ""}, {"consume.mode", "all"},
        {"auto.offset.reset", "earliest"}, {"allow.missing.topics", "false"},
        {"allow.auto.create.topics", "false"}};
    int rc = 0;
    for (size_t i = 0; i < sizeof fixed / sizeof *fixed && rc == 0; i++)
        rc = bus_config_set(config, fixed[i][0], fixed[i][1]);
    if (rc == 0)
        rc = bus_producer_open(self->bus, config, &self->producer);
    if (rc == 0)
        rc = bus_producer_topic(self->producer, self->service, &self->requests);
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return err_set(BUS_ERR_NO_RESPONDERS,
            "service %s does not exist: start a server, which creates its topics", self->service);
    if (rc == 0)
        rc = bus_consumer_open(self->bus, config, &self->consumer);
    return rc < 0 ? rc : assign_replies(self);
}

int
bus_requester_open(struct bus *bus, const struct bus_config *config, const char *service,
    struct bus_requester **requester)
{
    struct bus_requester *self = *requester = calloc(1, sizeof *self);
    if (!self)
        return err_no_memory();
    self->fork_depth = fork_depth;
    self->bus = bus;
    struct bus_config *own = settings_copy_config(config);
    int rc = own ? choose_reply_topic(self, service, bus_config_get(own, "reply.topic"))
                 : -BUS_ERR_NO_MEMORY;
    if (rc == 0 && getrandom(self->secret, sizeof self->secret, 0) != (ssize_t)sizeof self->secret)
        rc = err_sys(errno, "getrandom");
    if (rc == 0)
        rc = open_producer_and_consumer(self, own);
    bus_config_free(&own);
    if (rc < 0)
        bus_requester_close(requester);
    return rc;
}

static void
remove_pending(struct bus_requester *self, struct pending *pending)
{
    HASH_DEL(self->pending, pending);
    heap_remove(&self->deadlines, &pending->deadline);
    free(pending);
}

void
bus_requester_close(struct bus_requester **requester)
{
    struct bus_requester *old = *requester;
    *requester = NULL;
    if (!old || fork_is_inherited(old->fork_depth))
        return;
    char text[ERR_TEXT_BYTES_MAX]; /* the caller may have yet to read it */
    err_save(text, sizeof text);
    bus_consumer_close(&old->consumer);
    (void)bus_producer_close(&old->producer, 0);
    while (old->pending)
        remove_pending(old, old->pending);
    heap_fini(&old->deadlines);
    free(old);
    err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "%s", text);
}

/* ---- sending --------------------------------------------------------------------------------- */

static int64_t
deadline_after(int64_t now_ns, int timeout_ms)
{
    return timeout_ms < 0 ? INT64_MAX : now_ns + timeout_ms * NS_PER_MS;
}

static struct pending *
add_pending(struct bus_requester *self, int timeout_ms)
{
    struct pending *pending = calloc(1, sizeof *pending);
    if (!pending || !heap_reserve(&self->deadlines, self->deadlines.count + 1)) {
        free(pending);
        return NULL;
    }
    pending->id = ++self->last_request_id;
    siphash128(self->secret, &pending->id, sizeof pending->id, pending->tag);
    pending->started_ns = clock_mono_ns();
    HASH_ADD(hh, self->pending, id, sizeof pending->id, pending);
    if (!hash_added(&pending->hh)) {
        free(pending);
        return NULL;
    }
    heap_set(&self->deadlines, &pending->deadline, deadline_after(pending->started_ns, timeout_ms));
    return pending;
}

int64_t
bus_request_start(
    struct bus_requester *requester, const struct bus_message *request, int timeout_ms)
{
    if (fork_is_inherited(requester->fork_depth)) /* it would repeat the ids of its parent */
        return fork_error();
    int rc = requester->is_reply_topic_deleted ? assign_replies(requester) : 0;
    if (rc < 0)
        return rc;
    struct pending *pending = add_pending(requester, timeout_ms);
    if (!pending)
        return err_no_memory();
    uint8_t id[CORRELATION_ID_BYTES], partition[sizeof(int32_t)], deadline[sizeof(int64_t)];
    memcpy(id, pending->tag, TAG_BYTES);
    bytes_put_i64(id + TAG_BYTES, pending->id);
    bytes_put_i32(partition, requester->reply_partition);
    bytes_put_i64(deadline, clock_wall_ms() + timeout_ms);
    const struct envelope envelope = {{
        [ENVELOPE_CORRELATION_ID] = {id, sizeof id},
        [ENVELOPE_REPLY_TOPIC] = {requester->reply_topic, strlen(requester->reply_topic)},
        [ENVELOPE_REPLY_PARTITION] = {partition, sizeof partition},
        [ENVELOPE_DEADLINE] = {timeout_ms < 0 ? NULL : deadline, sizeof deadline},
    }};
    rc = envelope_send(&envelope, requester->requests, request);
    if (rc == 0)
        return pending->id;
    remove_pending(requester, pending);
    return rc;
}

static struct pending *
find_pending(const struct bus_requester *self, int64_t id)
{
    struct pending *pending;
    HASH_FIND(hh, self->pending, &id, sizeof id, pending);
    return pending;
}

void
bus_request_cancel(struct bus_requester *requester, int64_t id)
{
    struct pending *pending = find_pending(requester, id);
    if (pending)
        remove_pending(requester, pending);
}

/* ---- results --------------------------------------------------------------------------------- */

/* Ends a request. Returns true. */
static bool
finish(struct bus_requester *self, struct pending *pending, int error,
    struct bus_request_result *result)
{
    *result = (struct bus_request_result){.id = pending->id, .error = error};
    remove_pending(self, pending);
    return true;
}

/* The text goes to logs and terminals, so it loses its control characters. */
static int
remote_error(const struct envelope_value *error)
{
    char text[ERR_TEXT_BYTES_MAX];
    size_t size = error->size < sizeof text ? error->size : sizeof text - 1;
    memcpy(text, error->bytes, size);
    for (size_t i = 0; i < size; i++)
        if ((unsigned char)text[i] < ' ' || text[i] == 0x7f)
            text[i] = ' ';
    return err_set(BUS_ERR_REMOTE_ERROR, "%.*s", (int)size, text);
}

/* Returns true if the record is the reply to a request in flight, which then ends. */
static bool
take_reply(
    struct bus_requester *self, const struct bus_record *record, struct bus_request_result *result)
{
    struct envelope envelope;
    envelope_from_record(&envelope, record);
    const struct envelope_value *id = &envelope.fields[ENVELOPE_CORRELATION_ID];
    const struct envelope_value *error = &envelope.fields[ENVELOPE_ERROR];
    if (id->size != CORRELATION_ID_BYTES)
        return false;
    struct pending *pending =
        find_pending(self, bytes_get_i64((const uint8_t *)id->bytes + TAG_BYTES));
    if (!pending || memcmp(id->bytes, pending->tag, TAG_BYTES) != 0)
        return false;
    finish(self, pending, error->bytes ? remote_error(error) : 0, result);
    result->reply = *record;
    return true;
}

/* Returns true if a request has timed out or has no server, and ends it. */
static bool
take_failure(struct bus_requester *self, int64_t now_ns, struct bus_request_result *result)
{
    struct heap_node *first = heap_first(&self->deadlines);
    if (!first)
        return false;
    if (self->pending->started_ns < self->unserved_before_ns)
        return finish(self, self->pending,
            err_set(BUS_ERR_NO_RESPONDERS,
                "service %s has no responders: no consumer reads its topic: start a server",
                self->service),
            result);
    if (first->key > now_ns)
        return false;
    struct pending *late = HEAP_OWNER(first, struct pending, deadline);
    return finish(self, late,
        err_set(BUS_ERR_TIMED_OUT,
            "service %s has not replied within %lld ms: the request may or may not have been "
            "processed",
            self->service, (long long)((first->key - late->started_ns) / NS_PER_MS)),
        result);
}

static int64_t
check_due_ns(const struct bus_requester *self)
{
    if (!self->pending)
        return INT64_MAX;
    return max_i64(self->pending->started_ns + CHECK_MS * NS_PER_MS, self->next_check_ns);
}

static void
check_servers(struct bus_requester *self, int64_t now_ns)
{
    int64_t deadline_ns = min_i64(now_ns + CHECK_MS * NS_PER_MS, heap_first(&self->deadlines)->key);
    bool is_miss = topic_lacks_readers(self->bus, self->service, deadline_ns);
    if (is_miss)
        self->unserved_before_ns = self->last_miss_ns;
    self->last_miss_ns = is_miss ? now_ns : 0;
    self->next_check_ns = now_ns + (is_miss ? CHECK_MS : RECHECK_MS) * NS_PER_MS;
}

/* Returns how long a poll may wait, which is until the caller's deadline or the next timer. */
static int
wait_ms(const struct bus_requester *self, int64_t now_ns, int64_t until_ns)
{
    if (self->pending && self->pending->started_ns < self->unserved_before_ns)
        return 0;
    if (self->pending)
        until_ns =
            min_i64(until_ns, min_i64(heap_first(&self->deadlines)->key, check_due_ns(self)));
    if (until_ns == INT64_MAX)
        return -1;
    return until_ns <= now_ns ? 0 : (int)((until_ns - now_ns + NS_PER_MS - 1) / NS_PER_MS);
}

static bool
take_wakeup(struct bus_requester *self)
{
    /* Sequentially consistent: both pair with bus_requester_wakeup(). */
    return atomic_load_explicit(&self->is_woken, memory_order_seq_cst) &&
           atomic_exchange_explicit(&self->is_woken, false, memory_order_seq_cst);
}

int
bus_request_poll(struct bus_requester *requester, struct bus_request_result *result, int timeout_ms)
{
    int64_t now_ns = clock_mono_ns(), until_ns = deadline_after(now_ns, timeout_ms);
    for (;; now_ns = clock_mono_ns()) {
        /* Replies come first, but a stream of them must not defer the timeouts for ever. */
        bool is_streaming = ++requester->reads % READS_PER_TIMER_CHECK == 0;
        if (is_streaming && take_failure(requester, now_ns, result))
            return 1;
        struct bus_record record;
        if (take_wakeup(requester))
            until_ns = now_ns;
        int rc = bus_poll(requester->consumer, &record, 1, wait_ms(requester, now_ns, until_ns));
        if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
            requester->is_reply_topic_deleted = true;
        if (rc < 0 || (rc > 0 && take_reply(requester, &record, result)))
            return rc;
        if (rc > 0 && !is_streaming)
            continue;
        now_ns = clock_mono_ns();
        if (take_failure(requester, now_ns, result))
            return 1;
        if (now_ns >= check_due_ns(requester))
            check_servers(requester, now_ns);
        if (now_ns >= until_ns)
            return 0;
    }
}

void
bus_requester_wakeup(struct bus_requester *requester)
{
    /* Sequentially consistent: pairs with take_wakeup(). A poll that the next line ends sees it. */
    atomic_store_explicit(&requester->is_woken, true, memory_order_seq_cst);
    bus_wakeup(requester->consumer);
}

int
bus_request(struct bus_requester *requester, const struct bus_message *request,
    struct bus_record *reply, int timeout_ms)
{
    if (requester->pending)
        return err_set(BUS_ERR_WRONG_STATE,
            "cannot wait for one reply while other requests are in flight: use bus_request_start() "
            "and bus_request_poll()");
    int64_t id = bus_request_start(requester, request, timeout_ms);
    if (id < 0)
        return (int)id;
    struct bus_request_result result = {0};
    int rc;
    while ((rc = bus_request_poll(requester, &result, -1)) == 0)
        continue;
    if (rc < 0)
        bus_request_cancel(requester, id);
    *reply = result.reply;
    return rc < 0 ? rc : result.error;
}
