/* SPDX-License-Identifier: Apache-2.0
 * Tests for the connection, against well-behaved and misbehaving servers.
 */
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "client/conn.h"
#include "client/conn_internal.h"
#include "lib/fake_busd.h"
#include "process/fd.h"
#include "shm/wait.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <dirent.h>
#include <fcntl.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static struct fake_busd fake;
static struct conn *conn;

static int64_t
test_deadline(void)
{
    return clock_mono_ns() + INT64_C(10000000000);
}

static struct settings
settings_for(const char *path)
{
    struct settings settings;
    settings_from_config(NULL, &settings);
    memcpy(settings.socket_path, path, strlen(path) + 1);
    settings.reconnect_backoff_ms = 1;
    settings.reconnect_backoff_max_ms = 500; /* a restart may take five times this long */
    return settings;
}

static void
set_up(void)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    struct settings settings = settings_for(fake.path);
    CU_ASSERT_EQUAL_FATAL(conn_open(NULL, &settings, &conn), 0);
}

static void
tear_down(void)
{
    conn_close(&conn);
    fake_busd_fini(&fake);
}

static int
call_metadata(unsigned flags, struct conn_response **response)
{
    struct metadata_request_topic topic = {.name = "t"};
    struct metadata_request request = {.topics = &topic, .topics_count = 1};
    return conn_call(conn, API_METADATA, &request, flags, test_deadline(), response);
}

static int
open_fds(void)
{
    int count = 0;
    DIR *dir = opendir("/proc/self/fd");
    while (dir && readdir(dir))
        count++;
    closedir(dir);
    return count;
}

static void
test_call(void)
{
    set_up();

    struct conn_response *response;
    CU_ASSERT_EQUAL_FATAL(call_metadata(0, &response), 0);
    const struct metadata_response *body = response->message;
    CU_ASSERT_EQUAL(body->topics_count, 1);
    CU_ASSERT_STRING_EQUAL(body->topics[0].name, "t");

    conn_response_free(&response);
    CU_ASSERT_PTR_NULL(response);

    CU_ASSERT(conn_is_connected(conn));
    CU_ASSERT_EQUAL(conn_epoch(conn), 1);
    tear_down();
}

static void
test_no_listener(void)
{
    struct settings settings = settings_for("/tmp/shmbus-nobody/bus.sock");
    CU_ASSERT_EQUAL(conn_open(NULL, &settings, &conn), -BUS_ERR_DAEMON_UNAVAILABLE);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "/tmp/shmbus-nobody/bus.sock"));
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "BUS_SOCKET or socket.path"));

    /* This path exists, but is not a socket. */
    settings = settings_for("/dev/null");
    CU_ASSERT_EQUAL(conn_open(NULL, &settings, &conn), -BUS_ERR_DAEMON_UNAVAILABLE);
}

static void
test_reconnect(void)
{
    set_up();

    fake_busd_stop(&fake);
    struct conn_response *response = NULL;
    /* Until the thread notices the disconnect, a request may still be sent and then lost. */
    int rc = call_metadata(0, &response);
    CU_ASSERT(rc == -BUS_ERR_DAEMON_UNAVAILABLE || rc == -BUS_ERR_NETWORK_EXCEPTION);
    CU_ASSERT_EQUAL(
        conn_await(conn, clock_mono_ns() + INT64_C(20000000)), -BUS_ERR_DAEMON_UNAVAILABLE);
    CU_ASSERT_FALSE(conn_is_connected(conn));

    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    CU_ASSERT_EQUAL_FATAL(call_metadata(CONN_WAIT, &response), 0);
    conn_response_free(&response);
    CU_ASSERT_EQUAL(conn_epoch(conn), 2);
    tear_down();
}

/* Closes the first connection in the middle of a response. */
static bool
half_response(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (fake.connections > 1)
        return false;

    uint8_t half[8];
    bytes_put_i32(half, 1000);
    bytes_put_i32(half + 4, request->header.correlation_id);
    fake_send(request->fd, half, sizeof half);
    shutdown(request->fd, SHUT_RDWR);
    return true;
}

static void
test_closed_in_the_middle(void)
{
    set_up();
    fake.hook = half_response;

    struct conn_response *response;
    CU_ASSERT_EQUAL(call_metadata(0, &response), -BUS_ERR_NETWORK_EXCEPTION);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "Metadata"));

    CU_ASSERT_EQUAL_FATAL(call_metadata(CONN_WAIT | CONN_RETRY, &response), 0);
    conn_response_free(&response);
    tear_down();
}

static void
test_retry(void)
{
    set_up();
    fake.hook = half_response;

    struct conn_response *response;
    CU_ASSERT_EQUAL_FATAL(call_metadata(CONN_WAIT | CONN_RETRY, &response), 0);
    conn_response_free(&response);
    CU_ASSERT_EQUAL(fake.connections, 2);
    tear_down();
}

/* A non-idempotent request is not retried, and the error says that its result is unknown. */
static void
test_in_doubt(void)
{
    set_up();
    fake.hook = half_response;

    struct conn_response *response;
    CU_ASSERT_EQUAL(call_metadata(CONN_WAIT_RESTART | CONN_NOT_IDEMPOTENT, &response),
        -BUS_ERR_NETWORK_EXCEPTION);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "Metadata; the request may have taken effect"));
    CU_ASSERT_EQUAL(fake.requests, 1);

    CU_ASSERT_EQUAL_FATAL(call_metadata(CONN_WAIT_RESTART | CONN_NOT_IDEMPOTENT, &response), 0);
    conn_response_free(&response);
    tear_down();
}

/* Goes down on the first request and stays down. */
static bool
die(struct fake_busd *busd, const struct fake_request *request)
{
    shutdown(busd->listen_fd, SHUT_RDWR);
    shutdown(request->fd, SHUT_RDWR);
    return true;
}

/* If busd does not restart, the call fails long before its deadline. */
static void
test_restart(void)
{
    set_up();
    struct metadata_request request = {.topics_count = -1};
    struct conn_response *response;

    fake.hook = die;
    CU_ASSERT_EQUAL(conn_call(conn, API_METADATA, &request, CONN_WAIT_RESTART | CONN_RETRY,
                        clock_mono_ns() + INT64_C(900000000000), &response),
        -BUS_ERR_DAEMON_UNAVAILABLE);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "BUS_SOCKET or socket.path"));

    fake_busd_stop(&fake);
    fake.hook = NULL;
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    CU_ASSERT_EQUAL_FATAL(call_metadata(CONN_WAIT, &response), 0);
    conn_response_free(&response);
    tear_down();
}

static bool
wrong_correlation(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    struct fake_request other = *request;
    struct metadata_response response = {.cluster_id = "x"};
    other.header.correlation_id += 7;
    if (fake.connections > 1)
        return false;
    fake_respond(&other, &response, NULL, 0);
    return true;
}

static void
test_wrong_correlation(void)
{
    set_up();
    fake.hook = wrong_correlation;

    struct conn_response *response;
    CU_ASSERT_EQUAL(call_metadata(0, &response), -BUS_ERR_NETWORK_EXCEPTION);

    CU_ASSERT_EQUAL_FATAL(call_metadata(CONN_WAIT, &response), 0);
    conn_response_free(&response);
    tear_down();
}

static bool
garbage(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (fake.connections > 1)
        return false;

    uint8_t frame[12] = {0};
    bytes_put_i32(frame, 8);
    bytes_put_i32(frame + 4, request->header.correlation_id);
    memset(frame + 8, 0xff, 4);
    fake_send(request->fd, frame, sizeof frame);
    return true;
}

static void
test_garbage(void)
{
    set_up();
    fake.hook = garbage;

    struct conn_response *response;
    CU_ASSERT_EQUAL(call_metadata(0, &response), -BUS_ERR_NETWORK_EXCEPTION);

    CU_ASSERT_EQUAL_FATAL(call_metadata(CONN_WAIT, &response), 0);
    conn_response_free(&response);
    tear_down();
}

/* Attaches descriptors to a response that should have none. */
static bool
unwanted_fds(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    int fds[3];
    for (int i = 0; i < 3; i++)
        fds[i] = open("/dev/null", O_RDONLY | O_CLOEXEC);

    struct metadata_response response = {.cluster_id = "x"};
    fake_respond(request, &response, fds, 3);
    for (int i = 0; i < 3; i++)
        close(fds[i]);
    return true;
}

static void
test_unwanted_fds(void)
{
    set_up();
    int before = open_fds();
    fake.hook = unwanted_fds;

    struct conn_response *response;
    for (int i = 0; i < 5; i++) {
        CU_ASSERT_EQUAL_FATAL(call_metadata(0, &response), 0);
        CU_ASSERT_EQUAL(response->fd_count, 0);
        conn_response_free(&response);
    }

    fake.hook = NULL;
    /* The thread closes leftover descriptors before it reads the next response. */
    CU_ASSERT_EQUAL_FATAL(call_metadata(0, &response), 0);
    conn_response_free(&response);
    CU_ASSERT_EQUAL(open_fds(), before);
    tear_down();
}

static _Atomic int sent_fd_count; /* 0 or 1 */

/* Sends an AttachPartition response with too few descriptors. */
static bool
missing_fds(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key != API_ATTACH_PARTITION)
        return false;
    struct attach_partition_response response = {.access = 1};
    fake_respond(request, &response, &(int){STDERR_FILENO}, sent_fd_count);
    return true;
}

static int
call_attach(struct conn_response **response)
{
    struct attach_partition_request request = {
        .topic_name = "t", .access = 1, .layout_version = SHM_LAYOUT_VERSION};
    return conn_call(conn, API_ATTACH_PARTITION, &request, 0, test_deadline(), response);
}

static void
test_fds(void)
{
    set_up();
    int before = open_fds();

    struct conn_response *response;
    CU_ASSERT_EQUAL_FATAL(call_attach(&response), 0);
    CU_ASSERT_EQUAL(response->fd_count, 3);

    /* A descriptor can be taken only once. */
    int fd = conn_response_take_fd(response, 0);
    CU_ASSERT(fd >= 0 && (fcntl(fd, F_GETFD) & FD_CLOEXEC));
    CU_ASSERT_EQUAL(conn_response_take_fd(response, 0), -1);
    CU_ASSERT_EQUAL(conn_response_take_fd(response, 3), -1);
    conn_response_free(&response);
    fd_close(fd);

    /* None at all arrive if busd does not see that the socket is forwarded. No retry helps. */
    sent_fd_count = 0;
    fake.hook = missing_fds;
    CU_ASSERT_EQUAL(call_attach(&response), -BUS_ERR_UNSUPPORTED_VERSION);
    CU_ASSERT(strstr(err_text(), "forwarded socket") != NULL);

    sent_fd_count = 1;
    int connections = fake.connections;
    CU_ASSERT_EQUAL(call_attach(&response), -BUS_ERR_NETWORK_EXCEPTION);

    /* Missing descriptors close the connection, so retries are subject to the reconnect backoff. */
    struct attach_partition_request request = {
        .topic_name = "t", .access = 1, .layout_version = SHM_LAYOUT_VERSION};
    CU_ASSERT(conn_call(conn, API_ATTACH_PARTITION, &request, CONN_WAIT | CONN_RETRY,
                  clock_mono_ns() + INT64_C(50000000), &response) < 0);

    fake.hook = NULL;
    CU_ASSERT_EQUAL_FATAL(call_metadata(CONN_WAIT | CONN_RETRY, &response), 0);
    CU_ASSERT(fake.connections > connections);
    conn_response_free(&response);
    CU_ASSERT_EQUAL(open_fds(), before);
    tear_down();
}

static bool
silent(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    return request->api->key == API_DAEMON_STATUS;
}

static void
test_no_response(void)
{
    set_up();
    fake.hook = silent;

    struct daemon_status_request request = {0};
    struct conn_response *response;
    CU_ASSERT_EQUAL(conn_call(conn, API_DAEMON_STATUS, &request, 0,
                        clock_mono_ns() + INT64_C(10000000), &response),
        -BUS_ERR_REQUEST_TIMED_OUT);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "DaemonStatus"));
    tear_down();
}

struct completions {
    int count;
    int order[32];
};

struct pending_call {
    struct completions *done;
    int number;
};

static void
on_done(void *context, int rc, struct conn_response *response)
{
    struct pending_call *call = context;
    if (rc == 0)
        call->done->order[call->done->count++] = call->number;
    conn_response_free(&response);
}

static void
test_pipelined(void)
{
    set_up();
    struct completions done = {0};
    struct pending_call calls[32];
    uint64_t ids[32];
    struct metadata_request_topic topic = {.name = "t"};
    struct metadata_request request = {.topics = &topic, .topics_count = 1};

    for (int i = 0; i < 32; i++) {
        calls[i] = (struct pending_call){&done, i};
        CU_ASSERT_EQUAL_FATAL(
            conn_start(conn, API_METADATA, &request, on_done, &calls[i], &ids[i]), 0);
    }

    struct conn_response *response;
    CU_ASSERT_EQUAL_FATAL(call_metadata(0, &response), 0); /* completes after all of them */
    conn_response_free(&response);

    CU_ASSERT_EQUAL_FATAL(done.count, 32);
    for (int i = 0; i < 32; i++)
        CU_ASSERT_EQUAL(done.order[i], i);
    tear_down();
}

struct receipt {
    _Atomic uint32_t is_done;
    int rc;
    pthread_t thread;
};

static void
on_receipt(void *context, int rc, struct conn_response *response)
{
    struct receipt *receipt = context;
    conn_response_free(&response);
    receipt->rc = rc;
    receipt->thread = pthread_self();
    wait_word_wake(&receipt->is_done);
}

static void
test_close_with_calls(void)
{
    set_up();
    fake.hook = silent;
    struct receipt receipt = {0};
    struct daemon_status_request request = {0};
    CU_ASSERT_EQUAL(conn_start(conn, API_DAEMON_STATUS, &request, on_receipt, &receipt, NULL), 0);

    tear_down();
    CU_ASSERT_EQUAL(receipt.rc, -BUS_ERR_DAEMON_UNAVAILABLE);
}

static void
start_as_reader(struct receipt *receipt)
{
    struct metadata_request_topic topic = {.name = "t"};
    struct metadata_request request = {.topics = &topic, .topics_count = 1};
    atomic_store(&receipt->is_done, 0);
    conn_set_reader(conn, CONN_READER_CALLER);
    CU_ASSERT_EQUAL_FATAL(conn_start(conn, API_METADATA, &request, on_receipt, receipt, NULL), 0);
}

static int
await_receipt(struct receipt *receipt)
{
    struct wait_set set;
    int64_t deadline_ns = test_deadline();
    wait_init(&set);
    wait_add_seen(&set, &receipt->is_done, 0);

    while (!atomic_load(&receipt->is_done) && clock_mono_ns() < deadline_ns)
        wait_sleep(&set, deadline_ns);
    CU_ASSERT_FATAL(atomic_load(&receipt->is_done) != 0);
    return receipt->rc;
}

/* The connection's thread may read one more response before it sees that the caller reads. */
static void
test_caller_reads(void)
{
    struct receipt receipt;
    int passed_on = 0;
    set_up();

    for (int i = 0; i < 50; i++) {
        start_as_reader(&receipt);
        conn_receive(conn, test_deadline());
        CU_ASSERT_FATAL(atomic_load(&receipt.is_done) && receipt.rc == 0);
        passed_on += !pthread_equal(receipt.thread, pthread_self());
    }
    CU_ASSERT(passed_on <= 1);

    /* The caller does not wait, and leaves the response to the connection's thread. */
    for (int i = 0; i < 50; i++) {
        start_as_reader(&receipt);
        conn_receive(conn, 0);
        CU_ASSERT_EQUAL(await_receipt(&receipt), 0);
    }
    tear_down();
}

static void
start_lazy(struct receipt *receipt)
{
    struct metadata_request_topic topic = {.name = "t"};
    struct metadata_request request = {.topics = &topic, .topics_count = 1};
    int64_t deadline_ns = test_deadline();
    atomic_store(&receipt->is_done, 0);

    /* The connection's thread may be holding the lock. */
    while (!conn_try_start(conn, API_METADATA, &request, CONN_LAZY, on_receipt, receipt, NULL))
        CU_ASSERT_FATAL(clock_mono_ns() < deadline_ns);
}

static void
test_lazy_calls(void)
{
    struct receipt receipt;
    int64_t deadline_ns = test_deadline();
    set_up();

    /* The connection's thread reads the first response, and any that follows a pause. */
    do {
        start_lazy(&receipt);
        while (!atomic_load(&receipt.is_done) && clock_mono_ns() < deadline_ns)
            conn_poll(conn);
        CU_ASSERT_FATAL(clock_mono_ns() < deadline_ns);
    } while (!pthread_equal(receipt.thread, pthread_self()));

    /* The last call completes without a poll. */
    start_lazy(&receipt);
    CU_ASSERT_EQUAL(await_receipt(&receipt), 0);
    tear_down();
}

/* Makes the connection's thread go on ignoring the socket, as another lazy call would. */
static void
prolong_lazy_reading(void)
{
    atomic_store(&conn->lazy_calls.has_new_call, true);
}

static void
await_lazy_reading(void)
{
    int64_t deadline_ns = test_deadline();
    while (!atomic_load(&conn->lazy_calls.ignores_responses)) {
        CU_ASSERT_FATAL(clock_mono_ns() < deadline_ns);
        prolong_lazy_reading();
        conn_wake(conn);
    }
    prolong_lazy_reading();
}

static void
test_lazy_calls_without_polls(void)
{
    struct receipt receipt;
    int64_t deadline_ns = test_deadline();
    set_up();

    await_lazy_reading();
    start_lazy(&receipt);
    while (!atomic_load(&receipt.is_done) && clock_mono_ns() < deadline_ns)
        prolong_lazy_reading();
    CU_ASSERT(atomic_load(&receipt.is_done));
    tear_down();
}

static bool
ignore_metadata(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    return request->api->key == API_METADATA;
}

static void
test_many_lazy_calls(void)
{
    struct receipt receipts[100];
    set_up();
    fake.hook = ignore_metadata;

    for (size_t i = 0; i < sizeof receipts / sizeof *receipts; i++)
        start_lazy(&receipts[i]);
    pthread_mutex_lock(&conn->lock);
    CU_ASSERT_EQUAL(conn->head->urgency, CONN_LAZY);
    CU_ASSERT_EQUAL(conn->head->prev->urgency, CONN_URGENT);
    pthread_mutex_unlock(&conn->lock);
    tear_down();
}

static void
test_caller_loses_connection(void)
{
    struct receipt receipt;
    for (int receives = 0; receives < 2; receives++) {
        set_up();
        fake.hook = half_response;

        start_as_reader(&receipt);
        if (receives)
            conn_receive(conn, test_deadline());
        CU_ASSERT_EQUAL(await_receipt(&receipt), -BUS_ERR_NETWORK_EXCEPTION);

        CU_ASSERT_EQUAL(conn_await(conn, test_deadline()), 0);
        start_as_reader(&receipt);
        conn_receive(conn, test_deadline());
        CU_ASSERT_EQUAL(await_receipt(&receipt), 0);
        tear_down();
    }
}

static const struct unit_case cases[] = {
    {"a call returns the response", test_call},
    {"the error has a hint when busd is not running", test_no_listener},
    {"reconnects after busd restarts", test_reconnect},
    {"survives a disconnect in the middle of a response", test_closed_in_the_middle},
    {"retries an idempotent request", test_retry},
    {"reports when a request's result is unknown", test_in_doubt},
    {"waits for a restart, but not forever", test_restart},
    {"disconnects on a wrong correlation id", test_wrong_correlation},
    {"disconnects on a malformed response", test_garbage},
    {"closes unexpected descriptors", test_unwanted_fds},
    {"returns the descriptors of a response", test_fds},
    {"times out at the deadline", test_no_response},
    {"completes pipelined calls in order", test_pipelined},
    {"closing fails the calls in flight", test_close_with_calls},
    {"a caller reads its responses, or leaves them to the thread", test_caller_reads},
    {"a caller polls for lazy responses, or leaves them to the thread", test_lazy_calls},
    {"lazy responses are read although new calls keep coming", test_lazy_calls_without_polls},
    {"only a limited number of calls is lazy", test_many_lazy_calls},
    {"reconnects while the caller is the reader", test_caller_loses_connection},
    {NULL, NULL},
};

void
register_client_conn(void)
{
    unit_register("client_conn", cases);
}
