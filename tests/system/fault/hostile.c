/* SPDX-License-Identifier: Apache-2.0
 * A malicious client that abuses all the access that busd grants it. hostile.py runs it
 * next to well-behaved clients and checks the effect on them.
 *
 *   hostile SOCKET TOPIC MODE SEED ROUNDS [PARTITIONS]
 *
 * SEED determines all its actions. It attaches partition 0 of the topic through the real protocol,
 * attaches again whenever it is evicted, and prints "done MODE …" on exit. MODE is an entry of
 * `modes` below.
 *
 * With PARTITIONS, each round takes the next partition. busd does not let a sole writer return to
 * a partition for some seconds after it has corrupted that.
 */
#include "base/buf.h"
#include "lib/forgery.h"
#include "protocol/apis.h"
#include "protocol/frame.h"
#include "protocol/wire.h"
#include "shm/control.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

enum {
    FDS_MAX = 16,
    RESPONSE_BYTES_MAX = 1 << 16,
    ARENA_BYTES_MAX = 1 << 20,
    WAIT_MS = 20000, /* a slower response fails the test */
    ACCESS_READ = 1,
    ACCESS_WRITE = 2,
    STORES = 4000, /* random stores per round */
    FORGERIES = 4, /* batches per round */
    FLOOD = 3000,  /* requests whose responses are never read */
    SOCKETS_MAX = 64,
};

/* The order of the fds in an AttachPartition response. The segments come last. */
enum { FD_CONTROL, FD_DOORBELL, FD_KICK, FD_WRITERS, FD_SEGMENTS };

static const char *socket_path, *topic;
static uint64_t seed, state;
static long rounds, partitions = 1;
static int32_t partition;

static uint64_t
random_next(void)
{
    /* splitmix64 */
    uint64_t z = (state += UINT64_C(0x9e3779b97f4a7c15));
    z = (z ^ (z >> 30)) * UINT64_C(0xbf58476d1ce4e5b9);
    z = (z ^ (z >> 27)) * UINT64_C(0x94d049bb133111eb);
    return z ^ (z >> 31);
}

static uint64_t
random_below(uint64_t n)
{
    return random_next() % n;
}

_Noreturn static void
die(const char *what)
{
    printf("failed %s: %s\n", what, strerror(errno));
    exit(1);
}

/* ---- requests to busd ------------------------------------------------------------------------ */

static int
connect_to_busd(void)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    struct timeval timeout = {.tv_sec = WAIT_MS / 1000};
    snprintf(address.sun_path, sizeof address.sun_path, "%s", socket_path);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (const struct sockaddr *)&address, sizeof address) < 0)
        die("connecting to busd");
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    return fd;
}

static void
put_request(struct buf *out, int16_t key, const void *message)
{
    const struct api_info *api = api_find(key);
    struct request_header header = {
        .api_key = key, .api_version = api->max, .correlation_id = 7, .client_id = "hostile"};
    size_t start = frame_begin(out);
    request_header_encode(out, api, &header);
    if (wire_encode(api->request, api->max, message, out) < 0 || frame_end(out, start, 0) < 0)
        die("encoding a request");
}

static void
put_attach(struct buf *out, int8_t access)
{
    struct attach_partition_request request = {.topic_name = topic,
        .partition = partition,
        .access = access,
        .layout_version = SHM_LAYOUT_VERSION,
        .checks_caller = true};
    put_request(out, API_ATTACH_PARTITION, &request);
}

/* Sends without blocking. Returns the number of bytes sent, or -1 if the connection is closed. */
static ssize_t
send_now(int fd, const void *bytes, size_t n)
{
    ssize_t sent = send(fd, bytes, n, MSG_NOSIGNAL | MSG_DONTWAIT);
    return sent < 0 && errno == EAGAIN ? 0 : sent;
}

struct response {
    uint8_t bytes[RESPONSE_BYTES_MAX];
    size_t n;
    int fds[FDS_MAX];
    int fd_count;
};

static void
collect_fds(struct msghdr *message, struct response *response)
{
    for (struct cmsghdr *at = CMSG_FIRSTHDR(message); at; at = CMSG_NXTHDR(message, at)) {
        if (at->cmsg_level != SOL_SOCKET || at->cmsg_type != SCM_RIGHTS)
            continue;
        int count = (int)((at->cmsg_len - CMSG_LEN(0)) / sizeof(int));
        memcpy(response->fds + response->fd_count, CMSG_DATA(at), (size_t)count * sizeof(int));
        response->fd_count += count;
    }
}

/* Reads one frame. Returns false if busd closed the connection. */
static bool
receive(int fd, struct response *response)
{
    union {
        struct cmsghdr align;
        char space[CMSG_SPACE(FDS_MAX * sizeof(int))];
    } control;
    response->n = 0;
    response->fd_count = 0;
    size_t frame_bytes = FRAME_PREFIX_BYTES;
    while (response->n < frame_bytes) {
        struct iovec iov = {response->bytes + response->n, frame_bytes - response->n};
        struct msghdr message = {.msg_iov = &iov,
            .msg_iovlen = 1,
            .msg_control = control.space,
            .msg_controllen = sizeof control.space};
        ssize_t n = recvmsg(fd, &message, MSG_CMSG_CLOEXEC);
        if (n < 0 && errno == EAGAIN)
            die("busd does not respond");
        if (n <= 0)
            return false;
        collect_fds(&message, response);
        response->n += (size_t)n;
        if (response->n == FRAME_PREFIX_BYTES && frame_bytes == FRAME_PREFIX_BYTES)
            frame_bytes += (size_t)response->bytes[0] << 24 | (size_t)response->bytes[1] << 16 |
                           (size_t)response->bytes[2] << 8 | (size_t)response->bytes[3];
        if (frame_bytes > sizeof response->bytes)
            die("a response is too large");
    }
    return true;
}

struct attached_partition {
    int socket;
    struct response response;
    uint8_t *maps[FDS_MAX]; /* NULL if the fd is not a mappable file */
    size_t sizes[FDS_MAX];
};

static void
detach(struct attached_partition *a)
{
    for (int i = 0; i < a->response.fd_count; i++) {
        if (a->maps[i])
            munmap(a->maps[i], a->sizes[i]);
        close(a->response.fds[i]);
    }
    close(a->socket);
}

static void
map_files(struct attached_partition *a)
{
    for (int i = 0; i < a->response.fd_count; i++) {
        struct stat st;
        a->maps[i] = NULL;
        if (fstat(a->response.fds[i], &st) < 0 || !S_ISREG(st.st_mode) || st.st_size == 0)
            continue;
        a->sizes[i] = (size_t)st.st_size;
        a->maps[i] =
            mmap(NULL, a->sizes[i], PROT_READ | PROT_WRITE, MAP_SHARED, a->response.fds[i], 0);
        if (a->maps[i] == MAP_FAILED)
            a->maps[i] = NULL;
    }
}

/* Returns true if the response grants `access`. Stores the response's error code in `*error`. */
static bool
is_granted(const struct response *response, int8_t access, int16_t *error)
{
    const struct api_info *api = api_find(API_ATTACH_PARTITION);
    struct attach_partition_response decoded;
    struct arena arena;
    int32_t correlation;
    const uint8_t *frame = response->bytes + FRAME_PREFIX_BYTES;
    size_t n = response->n - FRAME_PREFIX_BYTES;
    int body = response_header_decode(api, api->max, frame, n, &correlation);
    arena_init(&arena, ARENA_BYTES_MAX);
    if (body < 0 ||
        wire_decode(api->response, api->max, frame + body, n - (size_t)body, &decoded, &arena) < 0)
        die("cannot decode a response");
    *error = decoded.error_code;
    bool granted = decoded.error_code == 0 && decoded.access == access;
    arena_fini(&arena);
    return granted;
}

/* Retries until the attach succeeds: busd rejects it while the partition is being repaired. */
static void
attach(struct attached_partition *a, int8_t access)
{
    struct buf request;
    buf_init(&request);
    put_attach(&request, access);
    for (int i = 0; i < WAIT_MS; i++) {
        int16_t error = -1;
        a->socket = connect_to_busd();
        a->response.fd_count = 0;
        if (send(a->socket, request.data, request.length, MSG_NOSIGNAL) ==
                (ssize_t)request.length &&
            receive(a->socket, &a->response) && is_granted(&a->response, access, &error)) {
            map_files(a);
            buf_fini(&request);
            return;
        }
        for (int f = 0; f < a->response.fd_count; f++)
            close(a->response.fds[f]);
        close(a->socket);
        poll(NULL, 0, 1);
    }
    die("attaching");
}

/* ---- attacks on shared memory ---------------------------------------------------------------- */

static const uint64_t boundary_values[] = {0, 1, 2, 3, 4, 5, 7, 8, 4095, 4096, 0xffff, INT32_MAX,
    UINT64_C(0x80000000), UINT32_MAX, UINT64_C(0x7fffffff00000000), UINT64_C(0x7fffffffffffffff),
    UINT64_C(1) << 63, UINT64_MAX, UINT64_MAX - 7, SHM_CONTROL_MAGIC};

static sigjmp_buf sigbus_jump;

static void
on_bus_error(int number)
{
    (void)number;
    siglongjmp(sigbus_jump, 1);
}

static uint64_t
random_value(void)
{
    switch (random_below(4)) {
    case 0:
        return boundary_values[random_below(sizeof boundary_values / sizeof boundary_values[0])];
    case 1:
        return SHM_PUBLISHED(random_below(1 << 21), random_below(1 << 16)) |
               (random_below(2) << 63);
    case 2:
        return random_below(1 << 22);
    default:
        return random_next();
    }
}

/* Stores 1, 2, 4 or 8 bytes, aligned or not, at a random position in [0, size). */
static void
store_at_random(volatile uint8_t *map, size_t size)
{
    uint64_t value = random_value();
    size_t width = (size_t)1 << random_below(4);
    if (size < width)
        return;
    size_t at = random_below(size - width + 1);
    if (random_below(4) != 0)
        at -= at % width;
    if (width == 8 && at % 8 == 0)
        *(volatile uint64_t *)(map + at) = value;
    else if (width == 4 && at % 4 == 0)
        *(volatile uint32_t *)(map + at) = (uint32_t)value;
    else
        for (size_t i = 0; i < width; i++)
            map[at + i] = (uint8_t)(value >> 8 * i);
}

/* Makes one random store, half of the time near the start. Survives a truncated file. */
static void
overwrite_once(struct attached_partition *a, int which)
{
    volatile bool near = random_below(2) == 0 && a->sizes[which] > sizeof(struct shm_control);
    if (sigsetjmp(sigbus_jump, 1) == 0)
        store_at_random(a->maps[which], near ? sizeof(struct shm_control) : a->sizes[which]);
    else
        a->maps[which] = NULL;
}

/* Makes random stores into the mappings with index in [from, until). */
static void
overwrite_mappings(struct attached_partition *a, int from, int until)
{
    for (int i = 0; i < STORES; i++) {
        int which = from + (int)random_below((uint64_t)(until - from));
        if (which < a->response.fd_count && a->maps[which])
            overwrite_once(a, which);
    }
}

static void
attack_control(struct attached_partition *a)
{
    overwrite_mappings(a, FD_CONTROL, FD_CONTROL + 1);
}

static void
attack_doorbell(struct attached_partition *a)
{
    overwrite_mappings(a, FD_DOORBELL, FD_DOORBELL + 1);
}

static void
attack_data(struct attached_partition *a)
{
    overwrite_mappings(a, FD_SEGMENTS, a->response.fd_count);
}

static void
attack_everything(struct attached_partition *a)
{
    overwrite_mappings(a, 0, a->response.fd_count);
}

/* Sets each word of the control page to each boundary value in turn. */
static void
attack_words(struct attached_partition *a)
{
    static size_t next;
    if (!a->maps[FD_CONTROL])
        return;
    size_t words = offsetof(struct shm_control, channel_seqs) / 8; /* those can have any value */
    size_t values = sizeof boundary_values / sizeof boundary_values[0];
    for (int i = 0; i < 8; i++, next++)
        ((volatile uint64_t *)a->maps[FD_CONTROL])[next / values % words] =
            boundary_values[next % values];
}

static void
attack_sizes(struct attached_partition *a)
{
    static const off_t sizes[] = {
        0, 1, 61, 4095, 4096, 4097, 65536, 1 << 20, (1 << 20) + 1, (off_t)1 << 31, (off_t)1 << 40};
    int fd = a->response.fds[random_below((uint64_t)a->response.fd_count)];
    int rc = ftruncate(fd, sizes[random_below(sizeof sizes / sizeof sizes[0])]);
    (void)rc; /* fails for the eventfd */
}

/* Appends batches that are invalid in random ways, but have valid CRCs. */
static void
attack_batches(struct attached_partition *a)
{
    struct shm_control *control = (void *)a->maps[FD_CONTROL];
    for (int i = 0; control && i < FORGERIES; i++) {
        struct forgery forgery;
        for (size_t at = 0; at < sizeof forgery; at++)
            ((uint8_t *)&forgery)[at] = (uint8_t)random_next();

        /* Single bits more often leave a header that is plausible. */
        forgery.edit_count = i > 0;
        forgery.edits[0].mask = (uint8_t)(1U << random_below(8));
        forgery_append(control, a->response.fds[FD_SEGMENTS], &forgery, time(NULL) * 1000);
    }
}

/* Overwrites just one of the fields that readers use, in turn, so that the page stays plausible. */
static void
attack_field(struct attached_partition *a)
{
#define AT(field) offsetof(struct shm_control, field)
    static const size_t fields[] = {AT(magic), AT(layout), AT(partition), AT(topic_id),
        AT(generation), AT(state), AT(flags), AT(leader_epoch), AT(active_seq), AT(durable_offset),
        AT(high_watermark), AT(log_start_offset), AT(slots[0].seq), AT(slots[0].base_offset),
        AT(slots[0].published), AT(slots[0].limit)};
#undef AT
    static size_t next;
    uint8_t *page = a->maps[FD_CONTROL];
    if (!page)
        return;

    for (int i = 0; i < FORGERIES; i++)
        forgery_append(
            (void *)page, a->response.fds[FD_SEGMENTS], &(struct forgery){0}, time(NULL) * 1000);

    volatile uint32_t *word = (void *)(page + fields[next++ % (sizeof fields / sizeof fields[0])]);
    *word ^= random_below(2) == 0 ? 1U << random_below(12) : (uint32_t)random_value();
}

/* Marks the partition offline, as a well-behaved client does after a failed flush. */
static void
attack_offline(struct attached_partition *a)
{
    struct shm_control *control = (void *)a->maps[FD_CONTROL];
    if (control) /* release: as in shm_fence() */
        atomic_store_explicit(&control->state, SHM_STATE_OFFLINE, memory_order_release);
}

/* Forges a bias of the append lock, its holder and its owner. */
static void
attack_bias(struct attached_partition *a)
{
    struct shm_control *control = (void *)a->maps[FD_CONTROL];
    const uint32_t ids[] = {0, 1, (uint32_t)getpid(), 0x3ffffff0, UINT32_MAX, 0x40000000};
    size_t count = sizeof ids / sizeof ids[0];
    if (!control)
        return;
    /* Relaxed: ordering is irrelevant to the attack. */
    uint32_t bias = 0x2b000000 | atomic_load_explicit(&control->bias_count, memory_order_relaxed);
    atomic_store_explicit(&control->bias_owner, ids[random_below(count)], memory_order_relaxed);
    atomic_store_explicit(&control->bias_holder, ids[random_below(count)], memory_order_relaxed);
    atomic_store_explicit(&control->append_lock,
        (bias + (uint32_t)random_below(2)) | (uint32_t)random_below(4) << 30, memory_order_relaxed);
}

/* Sets both locks to a bogus owner, another process or this process, and never releases them. */
static void
attack_locks(struct attached_partition *a)
{
    struct shm_control *control = (void *)a->maps[FD_CONTROL];
    const uint32_t owners[] = {
        (uint32_t)getpid(), 1, 0x3ffffff0, UINT32_MAX, 0x40000000, 0x80000000, 0xc0000001};
    uint32_t owner = owners[random_below(sizeof owners / sizeof owners[0])];
    flock(a->response.fds[FD_WRITERS], LOCK_EX | LOCK_NB);
    if (!control)
        return;
    /* Relaxed: ordering is irrelevant to the attack. */
    atomic_store_explicit(&control->append_lock, owner, memory_order_relaxed);
    atomic_store_explicit(&control->flush_lock, owner, memory_order_relaxed);
}

/*
 * Both ends share the eventfd's flags. Without O_NONBLOCK, the second of two readers would block.
 */
static void
attack_kick(struct attached_partition *a)
{
    uint64_t word = 1;
    int fd = a->response.fds[FD_KICK];
    fcntl(fd, F_SETFL, 0);
    for (int i = 0; i < STORES; i++) {
        struct iovec iov = {&word, sizeof word};
        word = 1;
        ssize_t n = write(fd, &word, sizeof word);
        if (random_below(4) != 0)
            n = preadv2(fd, &iov, 1, -1, RWF_NOWAIT); /* races with busd's read */
        (void)n;
    }
}

static void
repeat_attached(void (*attack)(struct attached_partition *a))
{
    struct attached_partition a;
    for (long i = 0; i < rounds; i++) {
        partition = (int32_t)(i % partitions);
        attach(&a, ACCESS_WRITE);
        attack(&a);
        /* Some rounds detach right after the attack; others stay attached for a while. */
        if (random_below(4) == 0)
            poll(NULL, 0, (int)random_below(150));
        detach(&a);
    }
}

/* ---- attacks on the socket ------------------------------------------------------------------- */

static void
flood_without_reading(void)
{
    struct buf flood;
    buf_init(&flood);
    for (int i = 0; i < FLOOD; i++) {
        if (i % 3 == 0) {
            struct metadata_request all = {.topics_count = -1};
            put_request(&flood, API_METADATA, &all);
        } else {
            put_attach(&flood, ACCESS_READ);
        }
    }
    int sockets[SOCKETS_MAX];
    size_t sent[SOCKETS_MAX] = {0};
    for (int i = 0; i < SOCKETS_MAX; i++)
        sockets[i] = connect_to_busd();
    for (long round = 0; round < rounds; round++) {
        for (int i = 0; i < SOCKETS_MAX; i++) {
            ssize_t n = send_now(sockets[i], flood.data + sent[i], flood.length - sent[i]);
            sent[i] += n > 0 ? (size_t)n : 0;
        }
        poll(NULL, 0, 1);
    }
    for (int i = 0; i < SOCKETS_MAX; i++)
        close(sockets[i]);
    buf_fini(&flood);
}

static void
put_i32(uint8_t *to, uint32_t value)
{
    for (int i = 0; i < 4; i++)
        to[i] = (uint8_t)(value >> (24 - 8 * i));
}

/* Builds a randomly malformed frame. Returns its size. */
static size_t
make_frame(uint8_t *bytes, size_t capacity, const struct buf *good)
{
    static const uint32_t sizes[] = {
        0, 1, 3, 8, 0x7fffffff, 0x80000000, 0xffffffff, 67108864, 67108865, 65536};
    size_t n = 4 + random_below(capacity - 4);
    for (size_t i = 0; i < n; i++)
        bytes[i] = (uint8_t)random_next();
    switch (random_below(5)) {
    case 0: /* garbage with a correct size */
        put_i32(bytes, (uint32_t)(n - 4));
        return n;
    case 1: /* a wrong size */
        put_i32(bytes, sizes[random_below(sizeof sizes / sizeof sizes[0])]);
        return n;
    case 2: /* a known API key, a random version and garbage */
        put_i32(bytes, (uint32_t)(n - 4));
        if (n >= 8) {
            const struct api_info *api = &api_table[random_below(api_table_count)];
            bytes[4] = (uint8_t)((uint16_t)api->key >> 8);
            bytes[5] = (uint8_t)api->key;
            bytes[6] = random_below(8) == 0 ? 0x7f : 0;
            bytes[7] = (uint8_t)random_below(20);
        }
        return n;
    case 3: /* a prefix of a valid frame */
        memcpy(bytes, good->data, good->length);
        return 1 + random_below(good->length - 1);
    default: /* a valid frame with some bytes changed */
        memcpy(bytes, good->data, good->length);
        for (int i = 0; i < 3; i++)
            bytes[4 + random_below(good->length - 4)] = (uint8_t)random_next();
        return good->length;
    }
}

static void
send_garbage(void)
{
    static uint8_t frame[2048];
    struct buf good;
    buf_init(&good);
    put_attach(&good, ACCESS_WRITE);
    for (long i = 0; i < rounds; i++) {
        int fd = connect_to_busd();
        for (uint64_t sends = 1 + random_below(8); sends > 0; sends--)
            if (send_now(fd, frame, make_frame(frame, sizeof frame, &good)) < 0)
                break;
        if (random_below(2) == 0)
            poll(NULL, 0, 1);
        close(fd);
    }
    buf_fini(&good);
}

/* Disconnects after every prefix of a request, and with part of the response unread. */
static void
disconnect_at_every_byte(void)
{
    struct buf good;
    static char partial[RESPONSE_BYTES_MAX];
    buf_init(&good);
    put_attach(&good, ACCESS_WRITE);
    put_attach(&good, ACCESS_READ);
    for (long i = 0; i < rounds; i++) {
        for (size_t n = 0; n <= good.length; n++) {
            int fd = connect_to_busd();
            send_now(fd, good.data, n);
            if (n == good.length && random_below(2) == 0) {
                ssize_t got = recv(fd, partial, 1 + random_below(32), 0);
                (void)got; /* no control buffer, so the kernel drops the fds */
            }
            if (random_below(3) == 0)
                shutdown(fd, random_below(2) == 0 ? SHUT_WR : SHUT_RDWR);
            close(fd);
        }
    }
    buf_fini(&good);
}

static void
send_fds(int to, const int *fds, size_t count, const void *bytes, size_t n)
{
    union {
        struct cmsghdr align;
        char space[CMSG_SPACE(SOCKETS_MAX * sizeof(int))];
    } control = {0};
    struct iovec iov = {(void *)(uintptr_t)bytes, n};
    struct msghdr message = {.msg_iov = &iov,
        .msg_iovlen = 1,
        .msg_control = control.space,
        .msg_controllen = CMSG_SPACE(count * sizeof(int))};
    struct cmsghdr *head = CMSG_FIRSTHDR(&message);
    head->cmsg_level = SOL_SOCKET;
    head->cmsg_type = SCM_RIGHTS;
    head->cmsg_len = CMSG_LEN(count * sizeof(int));
    memcpy(CMSG_DATA(head), fds, count * sizeof(int));
    sendmsg(to, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
}

/* Sends unsolicited file descriptors, including sockets connected to busd. */
static void
send_rights(void)
{
    struct buf good;
    buf_init(&good);
    put_attach(&good, ACCESS_READ);
    for (long i = 0; i < rounds; i++) {
        int fds[SOCKETS_MAX];
        int fd = connect_to_busd();
        for (int f = 0; f < SOCKETS_MAX; f++)
            fds[f] = f % 2 == 0 ? connect_to_busd() : open("/dev/null", O_RDONLY | O_CLOEXEC);
        for (int round = 0; round < 8; round++)
            send_fds(fd, fds, SOCKETS_MAX, good.data, good.length);
        for (int f = 0; f < SOCKETS_MAX; f++)
            close(fds[f]);
        close(fd);
    }
    buf_fini(&good);
}

/* ---- read-only access ------------------------------------------------------------------------ */

/* Tries to modify each file of a read-only attachment. Prints the errno values, one line per fd. */
static void
try_to_write(void)
{
    struct attached_partition a;
    attach(&a, ACCESS_READ);
    for (int i = 0; i < a.response.fd_count; i++) {
        int fd = a.response.fds[i];
        char path[64];
        snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
        int protect_error = 0;
        void *map = mmap(NULL, SHM_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        int map_error = map == MAP_FAILED ? errno : 0;
        void *later = mmap(NULL, SHM_PAGE_BYTES, PROT_READ, MAP_SHARED, fd, 0);
        if (later == MAP_FAILED || mprotect(later, SHM_PAGE_BYTES, PROT_READ | PROT_WRITE) < 0)
            protect_error = errno;
        int reopened = open(path, O_RDWR | O_CLOEXEC);
        int open_error = reopened < 0 ? errno : 0;
        int size_error = ftruncate(fd, 0) < 0 ? errno : 0;
        int write_error = pwrite(fd, "x", 1, 0) < 0 ? errno : 0;
        printf("fd %d mmap %d mprotect %d reopen %d ftruncate %d pwrite %d\n", i, map_error,
            protect_error, open_error, size_error, write_error);
        if (reopened >= 0)
            close(reopened);
    }
    detach(&a);
}

/*
 * Keeps the active segment of each round pinned, in many ranges, and tries every lock that could
 * keep busd from pinning it for others. In odd rounds, removes every pin that it can instead.
 */
static void
abuse_pins(void)
{
    for (long round = 0; round < rounds; round++) {
        struct attached_partition a;
        attach(&a, ACCESS_READ);
        int fd = dup(a.response.fds[a.response.fd_count - 1]);
        detach(&a);
        flock(fd, LOCK_EX | LOCK_NB);
        if (fcntl(fd, F_OFD_SETLK, &(struct flock){.l_type = F_WRLCK}) == 0)
            die("a reader has taken a write lock");
        for (off_t at = 0; at < (round % 2 ? 1 : 200); at += 2)
            fcntl(fd, F_OFD_SETLK,
                &(struct flock){.l_type = F_UNLCK, .l_start = at, .l_len = round % 2 ? 0 : 1});
        poll(NULL, 0, 10);
    }
}

/* ---- modes ----------------------------------------------------------------------------------- */

static const struct {
    const char *name;
    /* Runs after each attach for writing; if NULL, `run` is used. */
    void (*attack)(struct attached_partition *a);
    void (*run)(void);
} modes[] = {
    {"batches", attack_batches, NULL},
    {"bell", attack_doorbell, NULL},
    {"bias", attack_bias, NULL},
    {"control", attack_control, NULL},
    {"data", attack_data, NULL},
    {"everything", attack_everything, NULL},
    {"field", attack_field, NULL},
    {"frames", NULL, send_garbage},
    {"kick", attack_kick, NULL},
    {"leave", NULL, disconnect_at_every_byte},
    {"locks", attack_locks, NULL},
    {"offline", attack_offline, NULL},
    {"pins", NULL, abuse_pins},
    {"reader", NULL, try_to_write},
    {"rights", NULL, send_rights},
    {"silent", NULL, flood_without_reading},
    {"sizes", attack_sizes, NULL},
    {"words", attack_words, NULL},
};

int
main(int argc, char **argv)
{
    struct sigaction action = {.sa_handler = on_bus_error};
    if (argc != 6 && argc != 7) {
        fprintf(stderr,
            "hostile: wrong number of arguments; see the comment at the top of hostile.c\n");
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    sigaction(SIGBUS, &action, NULL);
    socket_path = argv[1];
    topic = argv[2];
    seed = state = strtoull(argv[4], NULL, 10);
    rounds = strtol(argv[5], NULL, 10);
    if (argc == 7)
        partitions = strtol(argv[6], NULL, 10);
    for (size_t i = 0; i < sizeof modes / sizeof modes[0]; i++) {
        if (strcmp(argv[3], modes[i].name) != 0)
            continue;
        if (modes[i].attack)
            repeat_attached(modes[i].attack);
        else
            modes[i].run();
        printf("done %s %" PRIu64 " %ld\n", argv[3], seed, rounds);
        return 0;
    }
    fprintf(stderr, "hostile: unknown mode %s\n", argv[3]);
    return 2;
}
