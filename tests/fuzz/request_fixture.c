/* SPDX-License-Identifier: Apache-2.0
 * The request fuzzer's fixture; see request_fixture.h.
 */
#include "fuzz/request_fixture.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "metastore/metastore.h"
#include "protocol/frame.h"
#include "protocol/wire.h"
#include "runtime/worker.h"
#include "storage/log/data_dir.h"

#include <fcntl.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum { START_MS = 1000000, WALL_MS = 1700000000, RESPONSE_MS_MAX = 1000, ARENA_BYTES = 1 << 20 };

/* ---- stubs for the daemon and the network layer ---------------------------------------------- */

static int64_t
mono_ms(void *context)
{
    return ((const struct fuzz_fixture *)context)->mono_ms;
}

static int64_t
wall_ms(void *context)
{
    return ((const struct fuzz_fixture *)context)->wall_ms;
}

static void
arm(void *context, int64_t deadline_mono_ms)
{
    (void)context;
    MUST(deadline_mono_ms >= -1);
}

static int
connections(void *context)
{
    (void)context;
    return FUZZ_SESSIONS;
}

static const char *
listeners(void *context)
{
    (void)context;
    return "127.0.0.1:9092";
}

static const struct api_daemon_ops daemon_ops = {
    .connections = connections, .listeners = listeners};

/* Copies the file regions into the frame, as sending the response would. */
static void
inline_file_regions(struct encoded_response *response)
{
    struct buf whole;
    size_t at = 0;
    buf_init(&whole);

    for (size_t i = 0; i < response->region_count; i++) {
        const struct file_region *region = &response->regions[i];
        MUST(region->at >= at && region->at <= response->frame.length && region->slice.bytes > 0);
        buf_put(&whole, response->frame.data + at, region->at - at);
        MUST(log_slice_copy(&region->slice, &whole) == 0);
        at = region->at;
    }
    buf_put(&whole, response->frame.data + at, response->frame.length - at);

    buf_fini(&response->frame);
    response->frame = whole;
}

static void
store_response(struct session *session, struct encoded_response *response)
{
    struct fuzz_session *p = (struct fuzz_session *)session;
    encoded_response_fini(&p->response);
    p->response = *response;
    if (response->region_count > 0)
        inline_file_regions(&p->response);
    p->responses++;
}

static int
kick_fd(struct session *session)
{
    struct fuzz_session *p = (struct fuzz_session *)session;
    if (p->kick_fd < 0)
        p->kick_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return p->kick_fd;
}

static bool
may_pass_fds(struct session *session)
{
    (void)session;
    return true;
}

static const struct session_ops unix_ops = {
    .respond = store_response, .kick_fd = kick_fd, .may_pass_fds = may_pass_fds};
static const struct session_ops kafka_ops = {.respond = store_response};

static bool
lookup_none(void *context, const char *name, int64_t since_ms, uint32_t *id)
{
    (void)context;
    (void)since_ms;
    (void)name;
    (void)id;
    return false;
}

/* Without a checkpoint the log is scanned, which is also correct. */
static int
load_checkpoint(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition,
    struct log_checkpoint *checkpoint)
{
    (void)context;
    (void)topic_id;
    (void)partition;
    (void)checkpoint;
    return CHECKPOINT_NONE;
}

static int
save_checkpoints(void *context, const struct log_checkpoint *checkpoints, size_t count)
{
    (void)context;
    (void)checkpoints;
    (void)count;
    return 0;
}

static int
drop_checkpoint(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition)
{
    (void)context;
    (void)topic_id;
    (void)partition;
    return 0;
}

/* ---- the fixture ----------------------------------------------------------------------------- */

static void
init_session(struct fuzz_fixture *w, int index, uid_t uid, const char *name)
{
    static const struct listener_info listener = {
        .name = "PLAINTEXT://127.0.0.1:9092", .host = "127.0.0.1", .port = 9092, .loopback = true};
    struct fuzz_session *p = &w->sessions[index];
    bool local = uid != (uid_t)-1;
    *p = (struct fuzz_session){.kick_fd = -1, .gid = uid};
    buf_init(&p->response.frame);
    resource_limit_init(&p->limits, name, NULL);

    p->session = (struct session){
        .ops = local ? &unix_ops : &kafka_ops,
        .listener_kind = local ? API_LISTENER_UNIX : API_LISTENER_TCP,
        .uid = uid,
        .groups = &p->gid,
        .group_count = local,
        .same_pid_namespace = local,
        .limits = &p->limits,
        .name = name,
        .address = local ? "" : "/192.0.2.1",
        .listener = local ? NULL : &listener,
        .owner.is_admin = !local,
        .authenticated = true,
    };
    snprintf(p->session.principal, sizeof p->session.principal, "User:%s", name);
}

static void
init_guest(struct fuzz_fixture *w)
{
    static const struct listener_info listener = {
        .name = "SASL_SSL://0.0.0.0:9093", .host = "here", .port = 9093, .tls = true, .sasl = true};
    init_session(w, FUZZ_GUEST, (uid_t)-1, "");
    struct session *guest = &w->sessions[FUZZ_GUEST].session;
    guest->listener = &listener;
    guest->authenticated = false;
}

void
fuzz_fixture_reconnect_guest(struct fuzz_fixture *w)
{
    api_session_closed(w->api, &w->sessions[FUZZ_GUEST].session);
    encoded_response_fini(&w->sessions[FUZZ_GUEST].response);
    init_guest(w);
    api_session_opened(w->api, &w->sessions[FUZZ_GUEST].session);
}

static void
set(struct fuzz_fixture *w, const char *name, const char *value)
{
    MUST(settings_set_named(&w->fixed, name, value) == 0);
}

static void
start(struct fuzz_fixture *w)
{
    char path[FUZZ_DIR_BYTES + 8];
    snprintf(path, sizeof path, "%s/meta", w->dir);
    const struct metastore_options metastore_options = {
        .dir = path, .map_bytes = 16 << 20, .node_id = FUZZ_NODE};
    const struct log_manager_options storage_options = {
        .data_dir = w->dir,
        .checkpoints = {load_checkpoint, save_checkpoints, drop_checkpoint, w},
        .append_lock_timeout_ms = 100,
    };
    struct api_deps deps = {
        .ops = &daemon_ops,
        .context = w,
        .clock = &w->clock,
        .controller = &w->controller,
        .validator = worker_inline(),
        .auth_worker = worker_inline(),
        .names = &w->names,
        .own_uid = FUZZ_UID,
        .version = "1",
        .data_dir = w->dir,
    };

    const struct metadata_record node = {.type = METADATA_NODE_REGISTER, .node = FUZZ_NODE};
    MUST(log_manager_open(&storage_options, &w->manager) == 0);
    MUST(metastore_open(&metastore_options, &w->metastore) == 0);
    MUST(controller_open(&w->controller, w->metastore, &w->fixed) == 0);
    MUST(controller_propose_and_wait(&w->controller, &node) == 0);

    deps.manager = w->manager;
    const struct broker_options options = {.api = deps,
        .arm = arm,
        .flusher = worker_inline(),
        .checkpointer = worker_inline(),
        .deleter = worker_inline()};
    MUST(broker_open(&w->broker, &options) == 0);
    w->api = w->broker.api;

    for (int i = 0; i < FUZZ_SESSIONS; i++)
        api_session_opened(w->api, &w->sessions[i].session);
}

void
fuzz_fixture_init(struct fuzz_fixture *w)
{
    *w = (struct fuzz_fixture){.mono_ms = START_MS, .wall_ms = WALL_MS * INT64_C(1000)};
    snprintf(w->dir, sizeof w->dir, "/dev/shm/shmbus-fuzz-XXXXXX");
    MUST(mkdtemp(w->dir));
    w->clock = (struct clock_source){mono_ms, wall_ms, w};
    w->names = (struct user_resolver){.uid_of = lookup_none, .gid_of = lookup_none};

    settings_init(&w->fixed, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    set(w, "auto.create.topics.enable", "true");
    set(w, "log.segment.bytes", "1048576");
    set(w, "log.segment.preallocate.bytes", "65536");
    set(w, "partitions.max", "60");
    set(w, "offsets.topic.num.partitions", "2");
    set(w, "sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN");
    set(w, "connections.max.reauth.ms", "3000");

    init_session(w, 0, FUZZ_UID, "busd");
    init_session(w, 1, FUZZ_OTHER_UID, "other");
    init_session(w, 2, (uid_t)-1, "ANONYMOUS");
    init_guest(w);

    start(w);
}

static int
remove_entry(const char *path, const struct stat *about, int type, struct FTW *ftw)
{
    (void)about;
    (void)type;
    (void)ftw;
    return remove(path);
}

void
fuzz_fixture_fini(struct fuzz_fixture *w)
{
    struct metadata_image *image = &w->controller.image;
    for (int i = 0; i < FUZZ_SESSIONS; i++)
        api_session_closed(w->api, &w->sessions[i].session);

    while (image->topic_count > 0) {
        const struct metadata_record record = {
            .type = METADATA_TOPIC_DELETE, .id = image_topic_at(image, 0)->id};
        MUST(controller_propose_and_wait(&w->controller, &record) == 0);
    }

    broker_close(&w->broker);
    controller_close(&w->controller);
    metastore_close(&w->metastore);
    log_manager_close(&w->manager);

    for (int i = 0; i < FUZZ_SESSIONS; i++) {
        encoded_response_fini(&w->sessions[i].response);
        if (w->sessions[i].kick_fd >= 0)
            close(w->sessions[i].kick_fd);
    }
    settings_fini(&w->fixed);
    nftw(w->dir, remove_entry, 16, FTW_DEPTH | FTW_PHYS);
}

void
fuzz_fixture_advance(struct fuzz_fixture *w, int64_t ms)
{
    w->mono_ms += ms;
    w->wall_ms += ms;
    task_queue_run(w->broker.tasks);
}

const uint8_t *
fuzz_fixture_response(struct fuzz_session *session, size_t *n)
{
    const struct buf *frame = &session->response.frame;
    if (session->responses == 0 || frame->length < FRAME_PREFIX_BYTES)
        return NULL;
    *n = frame->length - FRAME_PREFIX_BYTES;
    MUST(bytes_get_i32(frame->data) == (int32_t)*n);
    return frame->data + FRAME_PREFIX_BYTES;
}

const void *
fuzz_fixture_send(struct fuzz_fixture *w, struct fuzz_session *session, int16_t key,
    int16_t version, const void *request, struct arena *arena)
{
    const struct api_info *api = api_find(key);
    struct buf frame = {0};
    request_header_encode(&frame, api,
        &(struct request_header){.api_key = key, .api_version = version, .client_id = "test"});
    MUST(wire_encode(api->request, version, request, &frame) == 0);

    session->responses = 0;
    MUST(api_dispatch(w->api, &session->session, frame.data, frame.length) >= 0);
    for (int ms = 0; session->responses == 0; ms++) {
        MUST(ms < RESPONSE_MS_MAX);
        fuzz_fixture_advance(w, 1);
    }
    buf_fini(&frame);

    size_t size = 0;
    const uint8_t *bytes = fuzz_fixture_response(session, &size);
    int at = response_header_decode(api, version, bytes, size, &(int32_t){0});
    arena_fini(arena);
    arena_init(arena, ARENA_BYTES);
    void *response = wire_array(api->response, arena, 1);
    MUST(at >= 0 && response);
    MUST(wire_decode(api->response, version, bytes + at, size - (size_t)at, response, arena) == 0);
    return response;
}
