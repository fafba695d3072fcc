/* SPDX-License-Identifier: Apache-2.0
 * A producer is killed, or stopped and evicted, at every instruction of an
 * append, a short append with and without the bias, a roll, a loan with its commit, and a flush.
 *
 * For n = 0, 1, 2, …, the victim stops itself n instructions into the operation. Once it reaches
 * the end of the operation, every instruction has been covered.
 *
 * Kill: this process, which maps the same partition, then appends and flushes with a short deadline
 * and reads everything back. It must get the locks, no batch may be torn, and the victim's batch
 * must be either complete or absent.
 *
 * Eviction: the shm generation is fenced, then the victim runs to the end. The published position
 * must not change, and the victim must see success if and only if its batch is in the log.
 *
 * Foreign kill: the victim is in another PID namespace, as far as it knows. Its death must not
 * change the lock, also if a thread with the same id holds that. If it dies in the lock, it is
 * evicted.
 *
 * Revocation: this process appends while the victim is stopped, if it gets the lock, and then the
 * victim runs to the end. Neither batch may be lost or torn.
 *
 * Concurrent append: the victim reads the tail while the log and its preallocated space grow. It
 * must see a consistent tail.
 *
 * Recycling: the victim pins a recyclable file, reads it and releases it. Wherever it is
 * stopped, the file must be pinned unless the victim has read it already. The pin must end when the
 * victim releases the segment or is killed.
 */
#include "lib/single_step.h"
#include "base/clock.h"
#include "base/err.h"
#include "lib/shm_fixture.h"
#include "process/bias.h"
#include "record/builder.h"
#include "shm/append.h"
#include "shm/cursor.h"
#include "shm/flush.h"
#include "shm/pin.h"
#include "shm/window.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#ifdef __x86_64__

enum {
    SEGMENT_BYTES = 16 * 1024, /* small, so that the operations include rolls */
    MARGIN_NS = 2000000000,    /* far longer than a lock handover takes */
    STEPS_MAX = 200000,
};

static struct shm_fixture fixture;
static struct shm_partition mapping;
static struct shm_window window; /* the victim's */
static struct cursor cursor;
static struct batch_builder builder;
static int64_t own_batches,
    victim_batches;      /* batches in the log, from this process and from victims */
static int64_t survived; /* victims' batches, summed over all fixtures */
static bool victims_are_foreign;

/* Shared with the victim. */
static struct {
    int result;                        /* the operation's return value */
    bool finished;                     /* the victim completed the operation */
    int short_appends, biased_appends; /* begun by all victims */
} * victim_state;

_Noreturn static void
fail(const char *what, int64_t step)
{
    printf("not ok - %s at instruction %lld: %s\n", what, (long long)step, err_text());
    exit(1);
}

/*
 * Builds a batch whose value identifies its writer, so that the CRC detects a mix of two batches.
 */
static struct append_batch
build_batch(char writer_tag)
{
    char value[90];
    memset(value, writer_tag, sizeof value);
    struct builder_options options = {.producer_id = -1, .producer_epoch = -1, .base_sequence = -1};
    struct builder_record record = {
        .ts = 1, .key_bytes = -1, .value = value, .value_bytes = sizeof value};
    struct append_batch batch = {.offset_count = 1};
    builder_reset(&builder, &options);
    if (builder_append(&builder, &record) < 0 ||
        builder_finish(&builder, &batch.bytes, &batch.size_bytes) < 0)
        fail("building a batch", 0);
    return batch;
}

static void
victim_append(const struct append_batch *batch)
{
    struct append_result result;
    victim_state->result = shm_append(&mapping, batch, INT64_MAX, &result);
}

/* Appends through the pwrite() path. */
static void
victim_write(const struct append_batch *batch)
{
    struct append_batch flushed = *batch;
    flushed.flush = true;
    victim_append(&flushed);
}

static void
victim_roll(const struct append_batch *batch)
{
    (void)batch;
    victim_state->result = shm_roll(&mapping, INT64_MAX);
}

static void
victim_roll_and_append(const struct append_batch *batch)
{
    victim_roll(batch);
    victim_append(batch);
}

static void
victim_loan(const struct append_batch *batch)
{
    struct append_loan loan;
    victim_state->result = shm_loan_begin(&mapping, batch->size_bytes, INT64_MAX, &loan);
    if (victim_state->result != APPEND_DONE)
        return;
    memcpy(loan.bytes, batch->bytes, batch->size_bytes);
    batch_patch(loan.bytes, loan.base_offset, loan.leader_epoch);
    victim_state->result = shm_loan_commit(&mapping, &loan, 1);
}

/* Appends through the window, or like a producer through the general path if that is closed. */
static void
victim_short(const struct append_batch *batch)
{
    struct window_append append;
    uint32_t bytes = (uint32_t)batch->size_bytes;
    if (!window.control || !shm_window_enter(&mapping, &window, &append) ||
        !shm_window_begin(&window, bytes, &append)) {
        victim_append(batch);
        return;
    }
    victim_state->short_appends++;
    victim_state->biased_appends += append.entered != NULL;
    memcpy(append.bytes, batch->bytes, bytes);
    batch_patch(append.bytes, shm_window_offset(&window, &append), 0);
    victim_state->result = (int)shm_window_commit(&mapping, &window, bytes, &append);
}

/* Takes the bias over from the last victim, which is dead, and appends. */
static void
victim_exclusive(const struct append_batch *batch)
{
    if (shm_partition_bias(&mapping) != 0)
        abort();
    victim_short(batch);
}

/* Does what a producer has done before its first short append. */
static void
prepare_window(void)
{
    _Atomic uint32_t word = 0;
    bias_register();
    shm_lock(&word, 0); /* initializes the thread */
    shm_unlock(&word);
    if (!shm_window_open(&mapping, false, &window))
        window.control = NULL;
}

static void
victim_flush(const struct append_batch *batch)
{
    (void)batch;
    victim_state->result = shm_flush(&mapping, cursor.offset, INT64_MAX);
}

static void
victim_read_tail(const struct append_batch *batch)
{
    struct shm_tail tail;
    (void)batch;
    victim_state->result = shm_partition_tail(&mapping, &tail);
}

/* ---- single-stepping ------------------------------------------------------------------------- */

static void
await_stop(pid_t victim, int64_t at)
{
    int status;
    if (waitpid(victim, &status, WUNTRACED) != victim || !WIFSTOPPED(status))
        fail("the victim did not stop", at);
}

/* Starts a victim that stops after `steps` instructions or at the end of the operation. */
static pid_t
start_victim(void (*operation)(const struct append_batch *), int64_t steps)
{
    struct append_batch batch = build_batch('v');
    victim_state->finished = false;
    pid_t victim = fork();
    if (victim == 0) {
        if (victims_are_foreign)
            shm_lock_set_foreign();
        prepare_window();
        steps_left = steps;
        begin_steps();
        operation(&batch);
        end_steps();
        victim_state->finished = true;
        raise(SIGSTOP);
        _exit(0);
    }
    await_stop(victim, steps);
    return victim;
}

/* ---- kill and eviction ----------------------------------------------------------------------- */

static void
ensure_spare(int64_t at)
{
    struct shm_tail tail;
    if (shm_partition_tail(&mapping, &tail) < 0)
        fail("reading the tail", at);
    shm_fixture_close(&fixture, tail.seq, &tail);
    fixture.segments[tail.seq].next_offset = -1;
    if (!tail.has_spare && fixture.segment_count < FIXTURE_SEGMENTS_MAX &&
        shm_fixture_spare(&fixture, &mapping) < 0)
        fail("creating the spare segment", at);
}

/* Checks that another producer can continue at once, and that every batch is intact. */
static void
append_and_check(int64_t at)
{
    struct append_batch batch = build_batch('o');
    struct append_result result;
    int rc = shm_append(&mapping, &batch, clock_mono_ns() + MARGIN_NS, &result);
    if (rc == APPEND_NO_SPACE) {
        ensure_spare(at);
        rc = shm_append(&mapping, &batch, clock_mono_ns() + MARGIN_NS, &result);
    }
    if (rc != APPEND_DONE)
        fail("the lock was not handed over", at);
    int64_t seen_ours = 0;
    const uint8_t *bytes;
    struct batch_header header;
    while ((rc = cursor_next(&cursor, &bytes, &header)) == CURSOR_BATCH) {
        if (!batch_crc_ok(bytes, batch_bytes(&header)))
            fail("a torn batch was read", at);
        bool is_ours = bytes[BATCH_HEADER_BYTES + 20] == 'o';
        seen_ours += is_ours;
        victim_batches += !is_ours;
        survived += !is_ours;
        own_batches += is_ours;
    }
    if (rc != CURSOR_EMPTY || seen_ours != 1 || cursor.offset != own_batches + victim_batches)
        fail("a batch is missing or duplicated", at);
    if (shm_flush(&mapping, cursor.offset, clock_mono_ns() + MARGIN_NS) != FLUSH_DONE)
        fail("the flush lock was not handed over", at);
    ensure_spare(at);
}

static void
set_up(void)
{
    struct shm_fixture_options options = {
        .flags = SHM_FLAG_FLUSH_ON_ACK, .segment_bytes = SEGMENT_BYTES, .max_message_bytes = 4096};
    own_batches = victim_batches = 0;
    if (shm_fixture_init(&fixture, &options) < 0 || shm_fixture_map(&fixture, true, &mapping) < 0 ||
        builder_init(&builder, 4096, 4096) < 0)
        fail("set-up", 0);
    cursor_init(&cursor, &mapping, 0, CURSOR_UNCOMMITTED);
    ensure_spare(0);
}

static void
tear_down(void)
{
    cursor_fini(&cursor);
    builder_fini(&builder);
    shm_partition_fini(&mapping);
    shm_fixture_fini(&fixture);
}

static void
kill_at_every_instruction(const char *name, void (*operation)(const struct append_batch *))
{
    bool finished = false, appends = operation != victim_flush;
    int64_t steps = 0;
    survived = 0;
    set_up();
    append_and_check(0); /* faults the pages in before stepping starts */
    while (!finished && steps < STEPS_MAX) {
        if (fixture.segment_count >= FIXTURE_SEGMENTS_MAX - 1) {
            tear_down();
            set_up();
            append_and_check(steps);
        }
        /* Make sure that there is something to flush. */
        atomic_store(&mapping.control->durable_offset, cursor.offset - 1);
        pid_t victim = start_victim(operation, steps);
        finished = victim_state->finished;
        kill(victim, SIGKILL);
        waitpid(victim, NULL, 0);
        append_and_check(steps);
        steps++;
    }
    printf("%s - %s: killed at each of %lld instructions, other producers continued\n",
        finished && (survived > 0 || !appends) ? "ok" : "not ok", name, (long long)steps);
    tear_down();
}

/* Lets the victim complete its operation, then kills it. */
static void
finish_victim(pid_t victim, int64_t at)
{
    if (!victim_state->finished) {
        kill(victim, SIGCONT);
        await_stop(victim, at);
    }
    kill(victim, SIGKILL);
    waitpid(victim, NULL, 0);
}

/* Reads the whole shm generation. Returns true if it contains the victim's batch. */
static bool
read_until_fenced(int64_t at)
{
    const uint8_t *bytes;
    struct batch_header header;
    bool found = false;
    int rc;
    while ((rc = cursor_next(&cursor, &bytes, &header)) == CURSOR_BATCH) {
        if (!batch_crc_ok(bytes, batch_bytes(&header)))
            fail("a late write reached a reader", at);
        found |= bytes[BATCH_HEADER_BYTES + 20] == 'v';
    }
    if (rc != CURSOR_FENCED)
        fail("the cursor did not reach the fence", at);
    return found;
}

/* Runs one eviction in a new shm generation. Returns true if the victim had already finished. */
static bool
evict_at(void (*operation)(const struct append_batch *), int64_t at)
{
    uint64_t published[SHM_SLOTS];
    set_up();
    append_and_check(at);
    victim_state->result = 1;
    pid_t victim = start_victim(operation, at);
    bool finished = victim_state->finished;
    shm_fence(&mapping, SHM_STATE_FENCED);
    for (int i = 0; i < SHM_SLOTS; i++)
        published[i] = atomic_load(&mapping.control->slots[i].published);
    finish_victim(victim, at);
    for (int i = 0; i < SHM_SLOTS; i++)
        if (atomic_load(&mapping.control->slots[i].published) != published[i])
            fail("the published position changed after the fence", at);
    bool found = read_until_fenced(at);
    if (operation != victim_roll && found != (victim_state->result == APPEND_DONE))
        fail("the victim's result does not match the log", at);
    survived += found;
    tear_down();
    return finished;
}

static void
evict_at_every_instruction(const char *name, void (*operation)(const struct append_batch *))
{
    int64_t steps = 0;
    survived = 0;
    while (!evict_at(operation, steps) && steps < STEPS_MAX)
        steps++;
    bool both = operation == victim_roll || (survived > 0 && survived <= steps);
    printf("%s - %s: evicted at each of %lld instructions, no late write was visible\n",
        steps < STEPS_MAX && both ? "ok" : "not ok", name, (long long)steps);
}

/* Returns 1 if this process could append during the stop, 0 if not, and -1 after the last step. */
static int
revoke_at(int64_t at)
{
    struct append_result result;
    set_up();
    append_and_check(at);
    pid_t victim = start_victim(victim_exclusive, at);
    struct append_batch batch = build_batch('r');
    int rc = shm_append(&mapping, &batch, 0, &result);
    bool is_inside = mapping.control->bias_holder == (uint32_t)victim;
    if (rc != (is_inside ? APPEND_BUSY : APPEND_DONE))
        fail("the lock must be available exactly while the victim is outside it", at);
    bool finished = victim_state->finished;
    finish_victim(victim, at);
    append_and_check(at);
    if (victim_state->result != APPEND_DONE || victim_batches != 1 + !is_inside)
        fail("a batch is missing", at);
    tear_down();
    return finished ? -1 : !is_inside;
}

static void
revoke_at_every_instruction(void)
{
    int64_t steps = 0, revoked = 0;
    for (int rc; (rc = revoke_at(steps)) >= 0 && steps < STEPS_MAX; steps++)
        revoked += rc;
    printf("%s - exclusive append: another producer came at each of %lld instructions\n",
        revoked > 0 && revoked < steps && steps < STEPS_MAX ? "ok" : "not ok", (long long)steps);
}

/* Covers the short path, and checks that the victims did not fall back to the general one. */
static void
step_through_short_appends(void)
{
    kill_at_every_instruction("short append", victim_short);
    evict_at_every_instruction("short append", victim_short);
    if (victim_state->short_appends == 0)
        fail("no victim took the short path", 0);
    if (!bias_is_supported())
        return;
    kill_at_every_instruction("exclusive append", victim_exclusive);
    evict_at_every_instruction("exclusive append", victim_exclusive);
    revoke_at_every_instruction();
    if (victim_state->biased_appends == 0)
        fail("no victim had the bias", 0);
}

static void
append_at_every_instruction(void)
{
    bool finished = false;
    int64_t steps = 0;
    set_up();
    struct shm_slot *slot = &mapping.control->slots[0];
    while (!finished && steps < STEPS_MAX) {
        atomic_store(&slot->published, SHM_PUBLISHED(1000, 10));
        atomic_store(&slot->limit, 1000);
        pid_t victim = start_victim(victim_read_tail, steps);
        finished = victim_state->finished;
        atomic_store(&slot->limit, 2000);
        atomic_store(&slot->published, SHM_PUBLISHED(2000, 20));
        finish_victim(victim, steps);
        if (victim_state->result != 0)
            fail("an advancing tail was reported as corrupt", steps);
        steps++;
    }
    printf("%s - read the tail: concurrent append at each of %lld instructions\n",
        finished ? "ok" : "not ok", (long long)steps);
    tear_down();
}

/* ---- foreign victims ------------------------------------------------------------------------- */

/* Checks that the lock of a dead victim stays taken, and that its eviction leaves no torn batch. */
static void
evict_dead_victim(int64_t at)
{
    struct append_batch batch = build_batch('o');
    struct append_result result;
    if (shm_append(&mapping, &batch, 0, &result) != APPEND_BUSY)
        fail("the lock of a foreign writer was taken from it", at);
    shm_fence(&mapping, SHM_STATE_FENCED);
    survived += read_until_fenced(at);
}

/* Kills one victim in a new shm generation. Returns true if it held the lock. */
static bool
kill_foreign_at(void (*operation)(const struct append_batch *), int64_t at)
{
    set_up();
    append_and_check(at);
    pid_t victim = start_victim(operation, at);

    /* If the lock is free, a thread of busd's namespace that has the victim's id takes it. */
    _Atomic uint32_t *word = &mapping.control->append_lock;
    uint32_t owner = atomic_load(word), namesake = (uint32_t)victim;
    bool is_inside = owner != 0;
    if (owner == namesake)
        fail("the death of a namesake would free the victim's lock", at);
    if (!is_inside)
        atomic_store(word, owner = namesake);

    kill(victim, SIGKILL);
    waitpid(victim, NULL, 0);
    if (atomic_load(word) != owner)
        fail("the death of a foreign writer has changed the lock", at);

    if (is_inside) {
        evict_dead_victim(at);
    } else {
        atomic_store(word, 0);
        append_and_check(at);
    }
    tear_down();
    return is_inside;
}

static void
kill_foreign_at_every_instruction(const char *name, void (*operation)(const struct append_batch *))
{
    int64_t steps = 0, inside = 0;
    survived = 0;
    do
        inside += kill_foreign_at(operation, steps++);
    while (!victim_state->finished && steps < STEPS_MAX);

    bool is_covered = victim_state->finished && inside > 0 && survived > 0 && survived < steps;
    printf("%s - %s: killed at each of %lld instructions, %lld in the lock; no lock was freed\n",
        is_covered ? "ok" : "not ok", name, (long long)steps, (long long)inside);
}

static void
step_through_foreign_writers(void)
{
    victims_are_foreign = true;
    victim_state->short_appends = 0;
    kill_foreign_at_every_instruction("foreign append", victim_append);
    kill_foreign_at_every_instruction("foreign short append", victim_short);
    if (victim_state->short_appends == 0)
        fail("no foreign victim took the short path", 0);
    victims_are_foreign = false;
}

/* ---- recycling ------------------------------------------------------------------------------- */

static struct shm_segment_cache cache = {.mutex = PTHREAD_MUTEX_INITIALIZER};
static struct shm_segment *recyclable;
static int pinned_fd; /* as busd passes it to a reader */

static void
victim_read_pinned(const struct append_batch *batch)
{
    (void)batch;
    if (shm_segment_pin(recyclable, pinned_fd) < 0)
        return;
    victim_state->result = recyclable->bytes[0];
    shm_segment_unref(&recyclable);
}

static void
open_for_reader(int file)
{
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", file);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    pinned_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (pwrite(file, "o", 1, 0) != 1 || !shm_pin(pinned_fd) ||
        shm_segment_cache_open(&cache, fd, SEGMENT_BYTES, false, &recyclable) < 0)
        fail("opening a recyclable file", 0);
}

static void
recycle_at_every_instruction(void)
{
    int file = memfd_create("segment", MFD_CLOEXEC);
    bool finished = false;
    int64_t steps = 0, pinned_steps = 0;
    set_up();
    open_for_reader(file);
    victim_read_pinned(NULL); /* resolves the symbols before stepping starts */
    for (; !finished && steps < STEPS_MAX; steps++) {
        open_for_reader(file);
        victim_state->result = 0;
        pid_t victim = start_victim(victim_read_pinned, steps);
        shm_segment_unref(&recyclable);
        close(pinned_fd);
        finished = victim_state->finished;
        bool is_pinned = shm_is_pinned(file);
        if (is_pinned ? finished : victim_state->result != 'o')
            fail("the pin does not last exactly as long as the read", steps);
        pinned_steps += is_pinned;
        kill(victim, SIGKILL);
        waitpid(victim, NULL, 0);
        if (shm_is_pinned(file))
            fail("a pin has outlasted its process", steps);
    }
    printf("%s - read a recyclable file: killed at each of %lld instructions, %lld with a pin\n",
        finished && pinned_steps > 0 ? "ok" : "not ok", (long long)steps, (long long)pinned_steps);
    shm_segment_cache_clear(&cache);
    close(file);
    tear_down();
}

int
main(void)
{
    setvbuf(stdout, NULL, _IOLBF, 0);
    const char *sanitized = getenv("SANITIZED");
    if (sanitized && strcmp(sanitized, "yes") == 0) {
        puts("a sanitizer adds too many instructions to step through");
        return 77;
    }
    victim_state =
        mmap(NULL, sizeof *victim_state, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (victim_state == MAP_FAILED)
        fail("set-up", 0);
    append_at_every_instruction();
    recycle_at_every_instruction();
    kill_at_every_instruction("append", victim_append);
    kill_at_every_instruction("append by pwrite", victim_write);
    kill_at_every_instruction("roll and append", victim_roll_and_append);
    kill_at_every_instruction("loan and commit", victim_loan);
    kill_at_every_instruction("flush", victim_flush);
    evict_at_every_instruction("append", victim_append);
    evict_at_every_instruction("append by pwrite", victim_write);
    evict_at_every_instruction("roll", victim_roll);
    evict_at_every_instruction("loan and commit", victim_loan);
    step_through_short_appends();
    step_through_foreign_writers();
    return 0;
}

#else

int
main(void)
{
    puts("setting the trap flag requires x86-64");
    return 77;
}

#endif
