/* SPDX-License-Identifier: Apache-2.0
 * Tests for consumers of transactional data, in place and with Fetch. The test keeps a copy of the
 * log, from which a naive reader derives what the consumer must return.
 */
#include "base/clock.h"
#include "base/math.h"
#include "lib/fake_busd.h"
#include "record/builder.h"
#include "record/codec.h"
#include "record/transactions.h"
#include "shm/append.h"
#include "shm/broker_page.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { WAIT_MS = 20000, BATCHES_MAX = 400, SEGMENT_BYTES = 4096, FETCH_BATCHES = 7 };
enum kind { PLAIN, DATA, COMMIT, ABORT, OPEN };
enum { COMMITTED = 1, LATEST = 2, FETCHED = 4, FOLLOWER = 8, COMPACTED = 16 }; /* of set_up() */

static struct fake_busd fake;
static struct shm_broker_page *page;
static int page_fd, mode;
static struct bus *bus;
static struct bus_consumer *consumer;
static struct bus_record record;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* for `copy` and the fixture's segments */

static struct {
    struct entry {
        enum kind kind;
        int64_t producer, offset, next, seq;
        size_t at, size; /* in `bytes` */
        bool is_removed;
    } batches[BATCHES_MAX];
    int count;
    int64_t end;
    uint8_t bytes[BATCHES_MAX * 256];
    size_t size;
} copy;

/* ---- the naive reader ------------------------------------------------------------------------ */

/* Returns the index of the marker that ends a DATA batch's transaction, or copy.count. */
static int
marker_of(int index)
{
    int i = index;
    while (i < copy.count && (copy.batches[i].producer != copy.batches[index].producer ||
                                 copy.batches[i].kind < COMMIT))
        i++;
    return i;
}

static bool
has_status(int index, enum kind status)
{
    int marker = marker_of(index);
    return copy.batches[index].kind == DATA &&
           (marker == copy.count ? OPEN : copy.batches[marker].kind) == status;
}

static int64_t
stable_end(void)
{
    for (int i = 0; i < copy.count; i++)
        if (has_status(i, OPEN))
            return copy.batches[i].offset;
    return copy.end;
}

static int64_t
visible_end(void)
{
    return mode & COMMITTED ? stable_end() : copy.end;
}

static bool
is_returned(int64_t offset)
{
    int i = 0;
    while (copy.batches[i].next <= offset)
        i++;
    return copy.batches[i].kind == PLAIN ||
           (mode & COMMITTED ? has_status(i, COMMIT) : copy.batches[i].kind == DATA);
}

/* Returns the offset of the newest visible record, or -1. */
static int64_t
last_returned(void)
{
    int64_t offset = visible_end() - 1;
    while (offset >= 0 && !is_returned(offset))
        offset--;
    return offset;
}

/* ---- the broker ------------------------------------------------------------------------------ */

/* Lists the transactions that are aborted at or after batch `first`, the newest first. */
static int32_t
list_aborted(int first, struct fetch_response_topic_partition_aborted_transaction *list)
{
    int32_t count = 0;
    for (int marker = copy.count - 1; marker >= first; marker--) {
        for (int i = 0; i < marker && copy.batches[marker].kind == ABORT; i++) {
            if (copy.batches[i].kind == DATA && marker_of(i) == marker) {
                list[count].producer_id = copy.batches[i].producer;
                list[count++].first_offset = copy.batches[i].offset;
                break;
            }
        }
    }
    return count;
}

static void
handle_fetch(const struct fake_request *request)
{
    const struct fetch_request *body = request->message;
    struct fetch_response_topic_partition_aborted_transaction aborted[BATCHES_MAX];
    struct fetch_response_topic_partition entry = {.high_watermark = copy.end,
        .last_stable_offset = stable_end(),
        .aborted_transactions = aborted};
    int64_t end = body->isolation_level == 1 ? entry.last_stable_offset : copy.end;

    int first = 0;
    while (first < copy.count && copy.batches[first].next <= body->topics->partitions->fetch_offset)
        first++;
    entry.records.data = copy.bytes + copy.batches[first].at;
    for (int i = first; i < copy.count && i < first + FETCH_BATCHES; i++)
        entry.records.len += copy.batches[i].next <= end ? (int32_t)copy.batches[i].size : 0;
    entry.aborted_transactions_count =
        body->isolation_level == 1 ? list_aborted(first, aborted) : -1;

    struct fetch_response_topic topic = {.partitions = &entry, .partitions_count = 1};
    fake_respond(
        request, &(struct fetch_response){.responses = &topic, .responses_count = 1}, NULL, 0);
}

static void
handle_list_offsets(const struct fake_request *request)
{
    const struct list_offsets_request *body = request->message;
    struct list_offsets_response_topic_partition entry = {0};
    if (body->topics->partitions->timestamp == BUS_OFFSET_END)
        entry.offset = body->isolation_level == 1 ? stable_end() : copy.end;
    struct list_offsets_response_topic topic = {"t", &entry, 1};
    fake_respond(
        request, &(struct list_offsets_response){.topics = &topic, .topics_count = 1}, NULL, 0);
}

static int
open_file(int64_t seq, bool replaces)
{
    char path[128];
    snprintf(path, sizeof path, "%s/%d.log", fake.fixture.dir, (int)seq);
    if (replaces)
        unlink(path);
    return open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
}

/* Unlike the fake's own handler, this runs under the lock. */
static void
handle_open_segment(const struct fake_request *request)
{
    const struct open_segment_request *body = request->message;
    const struct shm_fixture_segment *known = fake.fixture.segments + max_i64(body->seq, 0);
    while (body->seq < 0 && known->next_offset >= 0 && known->next_offset <= body->offset)
        known++;

    struct open_segment_response response = {.seq = known - fake.fixture.segments,
        .base_offset = known->base_offset,
        .next_base_offset = known->next_offset,
        .bytes = known->next_offset >= 0 ? (int64_t)known->end : -1,
        .capacity = SEGMENT_BYTES};
    int fd = open_file(response.seq, false);
    fake_respond(request, &response, &fd, 1);
    close(fd);
}

static bool
play_broker(struct fake_busd *busd, const struct fake_request *request)
{
    struct attach_broker_response attached = {.clock_ms = clock_mono_ms()};
    struct attach_partition_response rejected = {.error_code = BUS_ERR_NOT_LEADER_OR_FOLLOWER};
    bool is_handled = true;
    pthread_mutex_lock(&lock);
    if (request->api->key == API_ATTACH_BROKER)
        fake_respond(request, &attached, &page_fd, 1);
    else if (request->api->key == API_FETCH)
        handle_fetch(request);
    else if (request->api->key == API_LIST_OFFSETS)
        handle_list_offsets(request);
    else if (request->api->key == API_OPEN_SEGMENT)
        handle_open_segment(request);
    else if (request->api->key == API_ATTACH_PARTITION && !busd->is_local_in_sync)
        fake_respond(request, &rejected, NULL, 0);
    else
        is_handled = false;
    pthread_mutex_unlock(&lock);
    return is_handled;
}

/* Builds a batch whose values are their offsets. Returns its size. */
static size_t
build(uint8_t *to, enum kind kind, int64_t producer, int count)
{
    if (kind >= COMMIT) {
        batch_write_marker(
            to, &(struct txn_marker){.producer_id = producer, .commits = kind == COMMIT}, 0);
        return BATCH_MARKER_BYTES;
    }

    struct batch_builder builder;
    struct builder_options options = {.producer_id = producer, .codec = count == 3 ? CODEC_LZ4 : 0};
    const void *bytes;
    size_t size;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1024, 1024), 0);
    builder_reset(&builder, &options);
    for (int64_t offset = copy.end; offset < copy.end + count; offset++) {
        struct builder_record one = {
            .key_bytes = -1, .value = &offset, .value_bytes = sizeof offset};
        CU_ASSERT_EQUAL(builder_append(&builder, &one), BUILDER_OK);
    }

    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &bytes, &size), 0);
    memcpy(to, bytes, size);
    builder_fini(&builder);

    to[BATCH_AT_ATTRIBUTES + 1] |= kind == DATA ? BATCH_ATTR_TRANSACTIONAL : 0;
    batch_seal(to, size);
    return size;
}

/* Appends `count` records, or a marker, for which `count` must be 1. Returns the batch. */
static struct entry *
append(enum kind kind, int64_t producer, int count)
{
    struct shm_tail before, after;
    struct append_result result;
    CU_ASSERT_FATAL(copy.count + 1 < BATCHES_MAX);
    struct append_batch batch = {.bytes = copy.bytes + copy.size,
        .size_bytes = build(copy.bytes + copy.size, kind, producer, count),
        .offset_count = (uint32_t)count};
    batch_patch(copy.bytes + copy.size, copy.end, 0);

    pthread_mutex_lock(&lock);
    shm_partition_tail(&fake.mapping, &before);
    if (before.position + batch.size_bytes > SEGMENT_BYTES) /* too late for a prefetch */
        CU_ASSERT_EQUAL(shm_fixture_spare(&fake.fixture, &fake.mapping), 0);
    CU_ASSERT_EQUAL(shm_append(&fake.mapping, &batch, INT64_MAX, &result), APPEND_DONE);
    shm_partition_tail(&fake.mapping, &after);
    if (after.seq > before.seq)
        shm_fixture_close(&fake.fixture, before.seq, &before);

    struct entry *entry = &copy.batches[copy.count++];
    *entry = (struct entry){
        kind, producer, copy.end, copy.end + count, after.seq, copy.size, batch.size_bytes, false};
    copy.end += count;
    copy.size += batch.size_bytes;
    pthread_mutex_unlock(&lock);
    return entry;
}

static void
fill_until_segment(int64_t seq)
{
    while (append(PLAIN, -1, 8)->seq < seq)
        continue;
}

/* Writes the copy's batches to the file of `changed`, or to a new one as compaction does. */
static void
rewrite(const struct entry *changed, bool replaces)
{
    pthread_mutex_lock(&lock);
    int fd = open_file(changed->seq, replaces);
    for (const struct entry *one = copy.batches; one < copy.batches + copy.count; one++)
        if (one->seq == changed->seq && !one->is_removed)
            CU_ASSERT_EQUAL(write(fd, copy.bytes + one->at, one->size), (ssize_t)one->size);
    if (replaces)
        fake.fixture.segments[changed->seq].end = (uint32_t)lseek(fd, 0, SEEK_CUR);
    close(fd);
    pthread_mutex_unlock(&lock);
}

/* ---- the consumer ---------------------------------------------------------------------------- */

static void
assign_at(int64_t offset)
{
    CU_ASSERT_EQUAL_FATAL(
        bus_assign(consumer, &(struct bus_assignment){.topic = "t", .offset = offset}, 1), 0);
}

static void
set_up(int new_mode)
{
    mode = new_mode;
    const struct shm_fixture_options options = {.segment_bytes = SEGMENT_BYTES,
        .max_message_bytes = 1024,
        .flags = (mode & FOLLOWER ? SHM_FLAG_REPLICATED : 0u) |
                 (mode & COMPACTED ? SHM_FLAG_OFFSET_GAPS : 0u)};

    memset(&copy, 0, sizeof copy);
    page_fd = shm_broker_page_create(&page);
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &options), 0);
    fake.is_cluster = mode & (FETCHED | FOLLOWER);
    fake.leader = fake.is_cluster;
    fake.is_local_in_sync = !(mode & FETCHED);
    fake.hook = play_broker;

    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL(bus_config_set(config, "socket.path", fake.path), 0);
    if (!(mode & COMMITTED))
        CU_ASSERT_EQUAL(bus_config_set(config, "isolation.level", "read_uncommitted"), 0);
    if (mode & LATEST)
        CU_ASSERT_EQUAL(bus_config_set(config, "consume.mode", "latest"), 0);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, config, &consumer), 0);
    bus_config_free(&config);

    assign_at(0);
}

static void
tear_down(void)
{
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    fake_busd_fini(&fake);
    shm_broker_page_unmap(page);
    close(page_fd);
}

static int64_t
position(void)
{
    int64_t offset = -1;
    CU_ASSERT_EQUAL(bus_position(consumer, "t", 0, &offset), 0);
    return offset;
}

static int64_t
next_offset(void)
{
    CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &record, 1, WAIT_MS), 1);
    CU_ASSERT_EQUAL(memcmp(record.value, &record.offset, sizeof record.offset), 0);
    return record.offset;
}

/* Polls until the position is `end`. No poll may return a record. */
static void
expect_idle_at(int64_t end)
{
    int64_t until_ms = clock_mono_ms() + WAIT_MS;
    CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &record, 1, 0), 0);
    while (position() < end && clock_mono_ms() < until_ms)
        CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &record, 1, 1), 0);
    CU_ASSERT_EQUAL_FATAL(position(), end);
}

static void
expect_all(void)
{
    int64_t end = visible_end();
    for (int64_t offset = position(); offset < end; offset++)
        if (is_returned(offset))
            CU_ASSERT_EQUAL_FATAL(next_offset(), offset);
    expect_idle_at(end);
}

/* Appends a few batches of three producers. Some calls append nothing that stays visible. */
static void
append_some(unsigned *seed)
{
    static const enum kind kinds[] = {DATA, DATA, ABORT, DATA, COMMIT, COMMIT, PLAIN};
    int choices = rand_r(seed) % 3 == 0 ? 3 : 7;
    for (int left = rand_r(seed) % 24; left >= 0; left--) {
        enum kind kind = kinds[rand_r(seed) % choices];
        int64_t producer = rand_r(seed) % 3;
        append(kind, producer, kind >= COMMIT ? 1 : 1 + rand_r(seed) % 4);
    }
}

static const int sources[] = {0, COMMITTED, FETCHED, FETCHED | COMMITTED};
enum { SOURCES = sizeof sources / sizeof *sources, ROUNDS = 4 * SOURCES };

static void
test_generated_logs(void)
{
    for (unsigned round = 0, seed = 1; round < ROUNDS; round++) {
        set_up(sources[round % SOURCES]);
        while (copy.count < 200) {
            int64_t end;
            append_some(&seed);
            CU_ASSERT_EQUAL(bus_end_offset(consumer, "t", 0, &end), 0);
            CU_ASSERT_EQUAL(end, visible_end());

            int choice = rand_r(&seed) % 5;
            if (choice == 0)
                CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, rand_r(&seed) % (end + 1)), 0);
            if (choice == 1) {
                CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, BUS_OFFSET_LAST), 0);
                CU_ASSERT_EQUAL(position(), last_returned() < 0 ? end : last_returned());
            }
            expect_all();
        }

        assign_at(BUS_OFFSET_END);
        CU_ASSERT_EQUAL(position(), visible_end());
        tear_down();
    }
}

static void
test_latest(void)
{
    for (unsigned round = 0, seed = 2; round < ROUNDS; round++) {
        set_up(sources[round % SOURCES] | LATEST);
        for (int64_t seen = -1; copy.count < 200;) {
            append_some(&seed);
            for (int64_t producer = 0; producer < 3; producer++)
                append(ABORT, producer, 1);
            append(DATA, 0, 2);

            while (seen < last_returned()) {
                CU_ASSERT_FATAL(next_offset() > seen && is_returned(record.offset));
                seen = record.offset;
                /* A response may be older than the last append. */
                CU_ASSERT(seen == last_returned() || (mode & FETCHED));
            }
            expect_idle_at(visible_end());
        }
        tear_down();
    }
}

static void
test_waiting(void)
{
    set_up(COMMITTED);
    struct pollfd event = {.fd = bus_consumer_fd(consumer), .events = POLLIN};

    /* An open transaction also holds back the plain record after it. */
    append(DATA, 1, 2);
    append(PLAIN, -1, 1);
    expect_idle_at(0);

    fake_busd_stop(&fake);
    expect_idle_at(0);
    CU_ASSERT_EQUAL(poll(&event, 1, 20), 0);

    append(COMMIT, 1, 1);
    CU_ASSERT_EQUAL(poll(&event, 1, WAIT_MS), 1);
    expect_all();
    tear_down();
}

static void
test_high_watermark(void)
{
    set_up(COMMITTED | FOLLOWER);
    append(DATA, 1, 2);
    append(COMMIT, 1, 1);

    /* The marker is at offset 2. */
    fake.mapping.control->high_watermark = 2;
    expect_idle_at(0);

    fake.mapping.control->high_watermark = 3;
    expect_all();
    CU_ASSERT_EQUAL(bus_consumer_path(consumer, "t", 0, NULL), BUS_PATH_DIRECT);
    tear_down();
}

static void
test_retention(void)
{
    set_up(COMMITTED);
    append(DATA, 1, 2);
    expect_idle_at(0);

    append(ABORT, 1, 1);
    append(DATA, 2, 2);
    fake.mapping.control->log_start_offset = 2;
    expect_idle_at(3);

    append(COMMIT, 2, 1);
    expect_all();
    tear_down();
}

/* The aborted batch is in the file that the reader is in, or in one that it has mapped ahead. */
static void
test_two_compactions(void)
{
    for (int64_t seq = 0; seq < 2; seq++) {
        set_up(COMMITTED | COMPACTED);
        append(DATA, 2, 1);
        fill_until_segment(seq);
        struct entry *aborted = append(DATA, 1, 2);
        expect_idle_at(0);

        /* A wait releases deleted files at most once a second, which would hide the case. */
        CU_ASSERT_EQUAL(bus_poll(consumer, &record, 1, 1), 0);

        fill_until_segment(seq + 1);
        struct entry *marker = append(ABORT, 1, 1);
        append(DATA, 1, 1);
        append(COMMIT, 1, 1);
        append(COMMIT, 2, 1);
        fill_until_segment(seq + 2);

        /* Compaction removes the aborted batch and its marker. A reader that still has the old file
         * must not apply the producer's later commit to that batch. */
        aborted->is_removed = marker->is_removed = true;
        rewrite(aborted, true);
        rewrite(marker, true);

        expect_all();
        tear_down();
    }
}

/* No CRC covers the offset, and the gap after the marker looks like one of compaction. */
static void
test_marker_with_low_offset(void)
{
    set_up(COMMITTED | COMPACTED);
    append(DATA, 1, 2);
    const struct entry *marker = append(ABORT, 1, 1);
    append(DATA, 1, 1);
    append(COMMIT, 1, 1);

    pthread_mutex_lock(&lock);
    batch_patch(copy.bytes + marker->at, 0, 0);
    pthread_mutex_unlock(&lock);
    rewrite(marker, false);

    CU_ASSERT_EQUAL(bus_poll(consumer, &record, 1, WAIT_MS), -BUS_ERR_CORRUPT_MESSAGE);
    tear_down();
}

/* Whichever bit of an abort marker flips, the later commit marker must not count for it. */
static void
test_corrupt_marker(void)
{
    for (int source = 0; source <= FETCHED; source += FETCHED) {
        set_up(COMMITTED | source);
        append(DATA, 1, 2);
        const struct entry *marker = append(ABORT, 1, 1);
        append(DATA, 1, 1);
        append(COMMIT, 1, 1);

        size_t step = source == FETCHED ? 37 : 1;
        for (size_t bit = BATCH_AT_MAGIC * 8; bit < BATCH_MARKER_BYTES * 8; bit += step) {
            for (int is_intact = 0; is_intact < 2; is_intact++) {
                pthread_mutex_lock(&lock);
                copy.bytes[marker->at + bit / 8] ^= (uint8_t)(1 << bit % 8);
                pthread_mutex_unlock(&lock);
                rewrite(marker, false);

                /* After the error, the reader would go on fetching. */
                CU_ASSERT_EQUAL(bus_assign(consumer, NULL, 0), 0);
                assign_at(0);
                if (is_intact)
                    expect_all();
                else
                    CU_ASSERT_EQUAL_FATAL(
                        bus_poll(consumer, &record, 1, WAIT_MS), -BUS_ERR_CORRUPT_MESSAGE);
            }
        }
        tear_down();
    }
}

static const struct unit_case cases[] = {
    {"returns what a naive reader does, also after seeks", test_generated_logs},
    {"finds the latest value before markers and aborted records", test_latest},
    {"sleeps until the marker arrives, and needs no busd", test_waiting},
    {"ignores a marker above the high watermark", test_high_watermark},
    {"resets a deleted position to the last stable offset", test_retention},
    {"returns no aborted record after a stall across two compactions", test_two_compactions},
    {"never passes a corrupt marker", test_corrupt_marker},
    {"nor one whose offset is too low", test_marker_with_low_offset},
    {NULL, NULL},
};

void
register_client_isolation(void)
{
    unit_register("client_isolation", cases);
}
