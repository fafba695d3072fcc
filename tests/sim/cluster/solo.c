/* SPDX-License-Identifier: Apache-2.0
 * The model "solo": a memory topic on one broker, whose right to write passes between two users
 * that are not trusted. Root writes too, via busd and directly. Meanwhile busd is killed, and the
 * users store invalid batches, request any segment, and keep the files that they have received.
 * The rules are:
 *
 * - Marking: a file with SHM_MODE_SOLO has the records of only one user.
 * - Isolation: a user that is not trusted can write to no segment without that mark, and to none
 *   with a record of another user. Without the right to read, it can read no such record either.
 * - Return: after the faults of each round, the sole writer appends directly again.
 *
 * Each value has the signature of its user. The checks search whole files for those, and so also
 * find what a recycled file has after its end.
 */
#include "base/check.h"
#include "base/trace.h"
#include "record/batch_header.h"
#include "record/builder.h"
#include "shm/append.h"
#include "sim/cluster/checks/loop.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/operator/proposal.h"

#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define TOPIC "ring"

enum {
    RING_BYTES = 256 << 10,
    VALUE_BYTES_MAX = 8000, /* so that the ring recycles its files within a round */
    KEPT_MAX = 8,
    CHECK_STEPS = 8,
    RETURN_MS = 60000, /* busd pauses for ten seconds after the end of a solo generation */
    ACCESS_WRITE = 2,
};

/** The descriptors of an AttachPartition response. */
enum { FD_CONTROL, FD_DOORBELL, FD_KICK, FD_LOCK, FD_SEGMENTS };

enum { ROOT, USER_A, USER_B, USERS };

static struct user {
    struct sim_connection connection;
    const char *signature;
    bool is_writing;
    bool corrupts_next;
    int64_t direct_appends;

    bool is_attached;
    struct shm_partition mapping;
    int32_t generation;
    int64_t missing_seq; /* a segment to request, or -1 */

    int kept_fds[KEPT_MAX]; /* some of the segments that it has received */
    int kept_count;
} users[USERS] = {
    [ROOT] = {.signature = "<root>"},
    [USER_A] = {.connection.session.uid = 1001, .signature = "<user a>"},
    [USER_B] = {.connection.session.uid = 1002, .signature = "<user b>"},
};

static const struct uuid topic_id = {{100}};
static bool may_read;            /* both users */
static struct user *sole_writer; /* at the end of this round */
static int64_t awaited_appends;
static int32_t client_epoch;

/* ---- the checks ------------------------------------------------------------------------------ */

static bool
is_marked(int fd)
{
    struct stat status;
    MUST(fstat(fd, &status) == 0);
    return status.st_mode & SHM_MODE_SOLO;
}

/** Returns a bit for each user that has a record in a file. */
static unsigned
find_authors(int fd)
{
    static char content[RING_BYTES + 1];
    ssize_t n = pread(fd, content, sizeof content, 0);
    MUST(n >= 0 && n <= RING_BYTES);

    unsigned authors = 0;
    for (int i = 0; i < USERS; i++)
        if (memmem(content, (size_t)n, users[i].signature, strlen(users[i].signature)))
            authors |= 1U << i;
    return authors;
}

static void
check_marked_files(void)
{
    char pattern[HOST_PATH_BYTES + 32];
    glob_t found = {0};
    snprintf(pattern, sizeof pattern, "%s/shm-*/" TOPIC "-0/*", sim_host(1)->dir);
    glob(pattern, 0, NULL, &found);

    for (size_t i = 0; i < found.gl_pathc; i++) {
        int fd = open(found.gl_pathv[i], O_RDONLY | O_CLOEXEC);
        MUST(fd >= 0);
        unsigned authors = is_marked(fd) ? find_authors(fd) : 0;
        SIM_MUST(__builtin_popcount(authors) <= 1 && authors != 1U << ROOT,
            "marking: %s has records of the users %#x", strrchr(found.gl_pathv[i], '/'), authors);
        close(fd);
    }
    globfree(&found);
}

static void
check_kept_file(const struct user *user, int fd)
{
    unsigned others = find_authors(fd) & ~(1U << (user - users));
    SIM_MUST(others == 0, "isolation: %s has a file with records of the users %#x", user->signature,
        others);
}

static void
check_files(void)
{
    check_marked_files();
    for (const struct user *user = users; user < users + USERS; user++)
        for (int i = 0; i < user->kept_count; i++)
            check_kept_file(user, user->kept_fds[i]);
}

/** Checks a segment that a user has received, and keeps it for later checks. */
static void
keep_file(struct user *user, int fd)
{
    bool is_writable = (fcntl(fd, F_GETFL) & O_ACCMODE) != O_RDONLY;
    if (user == &users[ROOT] || (may_read && !is_writable))
        return;

    SIM_MUST(is_marked(fd), "isolation: %s gets a file without the mark", user->signature);
    check_kept_file(user, fd);

    int place = user->kept_count;
    if (place < KEPT_MAX) {
        user->kept_count++;
    } else {
        place = (int)random_below(KEPT_MAX);
        check_kept_file(user, user->kept_fds[place]);
        close(user->kept_fds[place]);
    }
    MUST((user->kept_fds[place] = dup(fd)) >= 0);
}

/* ---- attaching ------------------------------------------------------------------------------- */

static int
request_segment(
    void *context, int64_t seq, int64_t offset, struct shm_segment **segment, uint32_t *position)
{
    (void)offset, (void)segment, (void)position;
    ((struct user *)context)->missing_seq = seq;
    return err_set(BUS_ERR_DAEMON_UNAVAILABLE, "the segment has not arrived yet");
}

static void
kick(void *context)
{
    sim_kick(&((struct user *)context)->connection);
}

static void
detach(struct user *user)
{
    if (user->is_attached)
        shm_partition_fini(&user->mapping);
    user->is_attached = false;
}

static void
map_segment(struct user *user, int fd, int64_t seq, int64_t base_offset, int64_t capacity)
{
    struct shm_segment *segment;
    MUST(shm_segment_open(fd, (size_t)capacity, true, &segment) == 0);
    segment->seq = seq;
    segment->base_offset = base_offset;
    shm_partition_add(&user->mapping, segment);
}

static void
on_attach(struct user *user, const struct attach_partition_response *response)
{
    struct sim_connection *c = &user->connection;
    if (response->error_code != 0 || response->access != ACCESS_WRITE)
        return;

    SIM_TRACE("%s attaches to generation %d", user->signature, response->generation);
    struct shm_partition_fds fds = {sim_take_fd(c, FD_CONTROL), sim_take_fd(c, FD_DOORBELL)};
    struct shm_source source = {.open = request_segment, .kick = kick, .context = user};
    detach(user);
    MUST(shm_partition_init(&user->mapping, fds, true, topic_id.b, 0, source) == 0);
    user->is_attached = true;
    user->generation = response->generation;
    user->missing_seq = -1;

    for (int i = 0; i < response->segments_count; i++) {
        int fd = sim_take_fd(c, FD_SEGMENTS + i);
        keep_file(user, fd);
        map_segment(user, fd, response->segments[i].seq, response->segments[i].base_offset,
            response->segments[i].reserved_bytes);
    }
}

static void
on_segment(struct user *user, const struct open_segment_response *response)
{
    int64_t missing_seq = user->missing_seq;
    user->missing_seq = -1;
    if (response->error_code != 0)
        return;

    int fd = sim_take_fd(&user->connection, 0);
    keep_file(user, fd);
    bool is_writable = (fcntl(fd, F_GETFL) & O_ACCMODE) != O_RDONLY;
    if (user->is_attached && is_writable && missing_seq >= 0 && response->seq == missing_seq)
        map_segment(user, fd, response->seq, response->base_offset, response->capacity);
    else
        close(fd);
}

static void
send_attach(struct user *user)
{
    sim_send(&user->connection, API_ATTACH_PARTITION, 0,
        &(struct attach_partition_request){.topic_name = TOPIC,
            .access = ACCESS_WRITE,
            .layout_version = SHM_LAYOUT_VERSION,
            .leader_epoch = -1,
            .checks_caller = true});
}

static void
send_open_segment(struct user *user, int32_t generation, int64_t seq, int64_t offset)
{
    sim_send(&user->connection, API_OPEN_SEGMENT, 0,
        &(struct open_segment_request){.topic_id = topic_id,
            .generation = generation,
            .seq = seq,
            .offset = offset,
            .layout_version = SHM_LAYOUT_VERSION});
}

/** Requests a segment that the user does not need, of its own or a neighboring shm generation. */
static void
request_any_segment(struct user *user)
{
    static int64_t offset;
    int32_t generation = user->generation + (int32_t)random_between(-1, 2);
    offset = random_chance(50) ? random_below(1000) : offset + 7;
    if (random_chance(50))
        send_open_segment(user, generation, random_below(3), -1);
    else
        send_open_segment(user, generation, -1, offset);
}

/* ---- writing --------------------------------------------------------------------------------- */

/** Returns a batch of one record, which is valid until the next call. */
static struct buf *
build_batch(const struct user *user)
{
    static struct buf batch;
    char value[VALUE_BYTES_MAX] = "";
    struct builder_record record = {.ts = sim_host_wall_ms(sim_host(1)),
        .key_bytes = -1,
        .value = value,
        .value_bytes = (int32_t)random_between(16, sizeof value)};
    snprintf(value, sizeof value, "%s", user->signature);

    struct batch_builder builder;
    const void *built;
    size_t size;
    MUST(builder_init(&builder, 2 * sizeof value, 2 * sizeof value) == 0);
    MUST(builder_append(&builder, &record) == 0 && builder_finish(&builder, &built, &size) == 0);
    buf_clear(&batch);
    buf_put(&batch, built, size);
    builder_fini(&builder);
    return &batch;
}

static void
send_produce(struct user *user)
{
    const struct buf *batch = build_batch(user);
    struct produce_request_topic_partition partition = {
        .records = {batch->data, (int32_t)batch->length}};
    struct produce_request_topic data = {
        .name = TOPIC, .partition_data = &partition, .partition_data_count = 1};
    sim_send(&user->connection, API_PRODUCE, 9,
        &(struct produce_request){
            .acks = 1, .timeout_ms = 1000, .topic_data = &data, .topic_data_count = 1});
}

static void
append(struct user *user)
{
    struct buf *batch = build_batch(user);
    if (user->corrupts_next) {
        batch->data[BATCH_AT_ATTRIBUTES + 1] |= BATCH_ATTR_TRANSACTIONAL;
        batch_seal(batch->data, batch->length);
    }

    struct append_batch request = {
        .bytes = batch->data, .size_bytes = batch->length, .offset_count = 1};
    struct append_result result;
    int rc = shm_append(&user->mapping, &request, 0, &result);
    if (rc == APPEND_DONE) {
        user->direct_appends++;
        user->corrupts_next = false;
    } else if (rc != APPEND_NO_SPACE && user->missing_seq < 0) {
        detach(user);
    }
}

static void
step_user(struct user *user)
{
    struct sim_connection *c = &user->connection;
    const void *response = sim_receive(c);
    if (response && c->key == API_ATTACH_PARTITION)
        on_attach(user, response);
    else if (response && c->key == API_OPEN_SEGMENT)
        on_segment(user, response);

    if (user->is_writing && user->is_attached)
        append(user);

    bool was_connected = c->session.node != 0;
    if (!user->is_writing || !sim_is_idle(c) || !sim_connect(c, 1))
        return;

    if (user->is_attached ? !was_connected : random_chance(20))
        send_attach(user);
    else if (user->is_attached && user->missing_seq >= 0)
        send_open_segment(user, user->generation, user->missing_seq, -1);
    else if (user != &users[ROOT] && random_chance(20))
        request_any_segment(user);
    else if (!user->is_attached || random_chance(20))
        send_produce(user);
}

/** Ends the process of a user. It may have passed its files on, so those are still checked. */
static void
restart_user(struct user *user)
{
    detach(user);
    sim_disconnect(&user->connection);
}

/** Reads the latest records, so that busd meets the invalid batches. */
static void
step_reader(void)
{
    static struct sim_connection c;
    static int64_t offset;
    const struct fetch_response *response = sim_receive(&c);
    if (response && response->responses_count > 0) {
        const struct fetch_response_topic_partition *p = response->responses->partitions;
        offset = p->error_code == 0 ? p->high_watermark - random_below(20) : p->log_start_offset;
    }
    if (!sim_is_idle(&c) || !random_chance(20))
        return;

    struct fetch_request_topic_partition partition = {.current_leader_epoch = -1,
        .fetch_offset = offset > 0 ? offset : 0,
        .partition_max_bytes = RING_BYTES};
    struct fetch_request_topic data = {
        .topic = TOPIC, .partitions = &partition, .partitions_count = 1};
    sim_send(&c, API_FETCH, 11,
        &(struct fetch_request){.replica_id = -1,
            .max_bytes = RING_BYTES,
            .session_epoch = -1,
            .topics = &data,
            .topics_count = 1});
}

/* ---- the operator ---------------------------------------------------------------------------- */

static char writers[48]; /* access.write, as it should be */

static void
allow_only(struct user *user)
{
    sole_writer = user;
    snprintf(writers, sizeof writers, "self,user:%u", user->connection.session.uid);
}

static void
step_operator(void)
{
    const struct topic_image *topic = image_find_topic(sim_metadata(), TOPIC);
    if (topic && strcmp(settings_text(&topic->settings, TOPIC_ACCESS_WRITE), writers) == 0)
        return;

    struct sim_settings s = {.count = 1, .changes = {{"access.write", writers, SETTING_OP_SET}}};
    struct metadata_record record = {
        .type = METADATA_TOPIC_ALTER, .id = topic_id, .settings = s.changes};
    if (!topic) {
        s.changes[s.count++] = (struct setting_change){"storage.type", "memory", SETTING_OP_SET};
        s.changes[s.count++] =
            (struct setting_change){"access.read", may_read ? "*" : "self", SETTING_OP_SET};
        sim_settings_add(&s, "retention.bytes", RING_BYTES);
        sim_settings_add(&s, "segment.bytes", RING_BYTES / 4);
        sim_settings_add(&s, "max.message.bytes", 2 * VALUE_BYTES_MAX);

        record.type = METADATA_TOPIC_CREATE;
        record.name = TOPIC;
        record.topic.partition_count = 1;
        record.factor = 1;
    }

    record.setting_count = s.count;
    sim_propose(1, &record);
}

/* ---- the run --------------------------------------------------------------------------------- */

static void
step(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    cluster.sim->step++;
    sim_cluster_step_brokers();
    step_operator();

    if (client_epoch != sim_host(1)->client_epoch)
        for (int i = 0; i < USERS; i++)
            restart_user(&users[i]);
    client_epoch = sim_host(1)->client_epoch;

    for (int i = 0, first = (int)random_below(USERS); i < USERS; i++)
        step_user(&users[(first + i) % USERS]);
    step_reader();

    if (cluster.sim->step % CHECK_STEPS == 0)
        check_files();
}

static void
inject_fault(void)
{
    int64_t ms = random_between(1, 2000);
    switch (random_below(9)) {
    case 0:
        SIM_TRACE("fault: root writes");
        users[ROOT].is_writing = true;
        break;
    case 1:
    case 2:
        SIM_TRACE("fault: the other user becomes the sole writer");
        allow_only(&users[sole_writer == &users[USER_A] ? USER_B : USER_A]);
        break;
    case 3:
        SIM_TRACE("fault: both users may write");
        snprintf(writers, sizeof writers, "self,user:1001,user:1002");
        break;
    case 4:
        SIM_TRACE("fault: the sole writer stores an invalid batch");
        sole_writer->corrupts_next = true;
        break;
    case 5:
        SIM_TRACE("fault: the sole writer restarts");
        restart_user(sole_writer);
        break;
    case 6:
        SIM_TRACE("fault: busd stops or crashes for %d ms", (int)ms);
        if (random_chance(25))
            sim_broker_terminate(1, ms);
        else
            sim_broker_crash(1, random_chance(75) ? CRASH_KILL : random_below(CRASH_KINDS), ms);
        break;
    case 7:
        SIM_TRACE("fault: maintenance keeps its lock for %d ms", (int)ms);
        sim_contend_mutexes(sim_now() + ms);
        break;
    default:
        SIM_TRACE("fault: busd is killed in a write of the next %d ms", (int)ms);
        sim_broker_crash_in_flush(1, CRASH_KILL, ms);
    }
}

static const char *
return_problem(void)
{
    return sole_writer->direct_appends < awaited_appends ? "the sole writer is still via busd"
                                                         : NULL;
}

static void
run_round(void)
{
    for (int64_t faults = random_between(1, 4); faults > 0; faults--) {
        inject_fault();
        for (uint32_t steps = random_below(20); steps > 0 && !cluster.sim->failed; steps--)
            step();
    }

    users[ROOT].is_writing = false;
    restart_user(&users[ROOT]);
    allow_only(sole_writer);
    awaited_appends = sole_writer->direct_appends + random_between(1, 100);
    sim_cluster_run_until_solved(step, return_problem, "return", RETURN_MS);
}

static void
run_solo(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    cluster.size = 1;
    cluster.step_ms = 200;
    cluster.session_ms = 3000;
    may_read = random_chance(30);
    sim_cluster_init();

    users[USER_A].is_writing = users[USER_B].is_writing = true;
    allow_only(&users[USER_A]);
    while (sim->step < sim->steps && !sim->failed)
        run_round();

    check_files();
    for (int i = 0; i < USERS; i++)
        detach(&users[i]);
    if (!sim->failed)
        sim_brokers_close();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_solo);
}

const struct sim_model sim_solo = {
    .name = "solo",
    .invariant = "a marked file has one user's records, and an untrusted writer maps no other",
    .steps = 2000,
    .seeds = 6,
    .run = run,
};
