/* SPDX-License-Identifier: Apache-2.0
 * Tests of truncating and restarting a follower's log, with crashes and failures, against a model.
 */
#include "record/batch_header.h"
#include "shm/cursor.h"
#include "storage/log/generation.h"
#include "storage/log/log_internal.h"
#include "storage/log/tail.h"
#include "unit/fixture/cleaner.h"
#include "unit/fixture/follower.h"
#include "unit/fixture/storage_client.h"
#include "unit/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

static struct follower_fixture *f; /* shared with child processes, which save checkpoints in it */

static void
set_up(void)
{
    f = mmap(NULL, sizeof *f, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    CU_ASSERT_PTR_NOT_EQUAL_FATAL(f, MAP_FAILED);
    follower_fixture_init(f);
}

static void
tear_down(void)
{
    follower_fixture_fini(f);
    munmap(f, sizeof *f);
}

/* Appends offsets 0 to 99 in three segments and two epochs. Half of them are flushed. */
static void
fill(void)
{
    follower_fixture_fill(f, 25);
    log_set_watermarks(f->storage.log, 30, 30);
    follower_fixture_settle(f);
    follower_fixture_set_role(f, LOG_ROLE_FOLLOWER, 2);
    follower_fixture_fill(f, 25);
}

/* Appends other records where the removed ones were, and checks that only those come back. */
static void
check_log_continues(void)
{
    follower_fixture_check(f);
    follower_fixture_set_role(f, LOG_ROLE_FOLLOWER, f->storage.options.leader_epoch + 1);
    follower_fixture_fill(f, 1);
    follower_fixture_reopen(f, FOLLOWER_REBOOT);
    follower_fixture_settle(f);
    follower_fixture_check(f);
}

static void
test_truncation_offsets(void)
{
    /* The requested offset and the resulting end offset. Each batch has two records. */
    static const int64_t offsets[][2] = {
        {100, 100}, {99, 98}, {76, 76}, {77, 76}, {50, 50}, {38, 38}, {11, 10}, {1, 0}, {0, 0}};
    for (size_t i = 0; i < sizeof offsets / sizeof offsets[0]; i++) {
        int64_t end = offsets[i][1];
        set_up();
        fill();

        CU_ASSERT_EQUAL(log_truncate(f->storage.log, offsets[i][0]), 0);
        follower_fixture_truncate_model(f, end);

        struct log_bounds bounds = fixture_bounds(&f->storage);
        CU_ASSERT_EQUAL(bounds.visible_offset, end < 30 ? end : 30);
        CU_ASSERT_EQUAL(bounds.replicated_offset, bounds.visible_offset);
        CU_ASSERT_EQUAL(bounds.durable_offset, end < 50 ? end : 50);
        check_log_continues();
        CU_ASSERT_FALSE(log_has_loss(f->storage.log));

        tear_down();
    }
}

static void
test_below_the_start(void)
{
    int64_t start;
    set_up();
    fill();
    CU_ASSERT_EQUAL(log_delete_records(f->storage.log, 21, &start), 0);

    CU_ASSERT_EQUAL(log_truncate(f->storage.log, 21), 0);
    follower_fixture_restart_model(f, 20);
    CU_ASSERT_EQUAL(fixture_bounds(&f->storage).start_offset, 20);
    check_log_continues();

    tear_down();
}

static void
test_start_copy(void)
{
    static const struct {
        int64_t truncate_offset, start_offset;
    } examples[] = {{24, 21}, {10, 10}};

    for (size_t i = 0; i < sizeof examples / sizeof examples[0]; i++) {
        int64_t start;
        set_up();
        fill();
        CU_ASSERT_EQUAL(log_delete_records(f->storage.log, 21, &start), 0);
        CU_ASSERT_EQUAL(log_truncate(f->storage.log, examples[i].truncate_offset), 0);

        fixture_reboot(&f->storage);
        f->storage.checkpoint_count = 0;
        CU_ASSERT_EQUAL_FATAL(fixture_open(&f->storage), 0);
        CU_ASSERT_EQUAL(fixture_bounds(&f->storage).start_offset, examples[i].start_offset);
        CU_ASSERT_EQUAL(fixture_bounds(&f->storage).end_offset, examples[i].truncate_offset);

        tear_down();
    }
}

/* An operation that the tests interrupt. */
struct operation {
    int64_t offset;
    bool restarts;
};

static const struct operation operations[] = {
    {10, false}, {38, false}, {80, false}, {20, true}, {500, true}};

static int
run_operation(const struct operation *operation)
{
    return operation->restarts ? log_restart_at(f->storage.log, operation->offset, NULL)
                               : log_truncate(f->storage.log, operation->offset);
}

/*
 * Asserts that the operation took effect either completely or not at all. With `must_be_done`, it
 * must have taken effect.
 */
static void
check_outcome(const struct operation *operation, bool must_be_done)
{
    struct log_bounds bounds = fixture_bounds(&f->storage);
    bool is_done = must_be_done || bounds.end_offset != f->end_offset;
    if (is_done && operation->restarts)
        follower_fixture_restart_model(f, operation->offset);
    else if (is_done)
        follower_fixture_truncate_model(f, operation->offset);

    CU_ASSERT_EQUAL(bounds.start_offset, is_done && operation->restarts ? operation->offset : 0);
    check_log_continues();
}

/* Opens the log and runs the operation, if any. Returns true if it crashed at call `after`. */
static bool
crash_in_child(const struct operation *operation, int after)
{
    log_close(&f->storage.log);
    fflush(stdout);
    pid_t child = fork();
    if (child == 0) {
        fixture_crash_after = operation ? 0 : after;
        int rc = fixture_open(&f->storage);
        fixture_crash_after = operation ? after : 0;
        if (rc == 0 && operation)
            rc = run_operation(operation);
        _exit(rc == 0 ? 0 : 1);
    }

    int status = -1;
    CU_ASSERT_EQUAL(waitpid(child, &status, 0), child);
    CU_ASSERT(WIFEXITED(status) && WEXITSTATUS(status) != 1);
    f->storage.log = NULL;
    return WEXITSTATUS(status) == 77;
}

static void
test_crash_at_every_call(void)
{
    for (size_t i = 0; i < 2 * sizeof operations / sizeof operations[0]; i++) {
        const struct operation *operation = &operations[i / 2];
        int after = 1;
        for (bool crashed = true; crashed; after++) {
            set_up();
            fill();

            crashed = crash_in_child(operation, after);
            if (after % 2 == 0)
                crash_in_child(NULL, 1 + after * 7 % 23); /* recovery crashes too */

            follower_fixture_reopen(f, i % 2 ? FOLLOWER_REBOOT : FOLLOWER_RESTART);
            CU_ASSERT_EQUAL(log_clear_loss(f->storage.log), 0);
            check_outcome(operation, !crashed);
            tear_down();
        }
        CU_ASSERT(after > 8);
    }
}

static void
test_failure_of_every_call(void)
{
    for (size_t i = 0; i < sizeof operations / sizeof operations[0]; i++) {
        bool failed = true;
        for (int after = 0; failed; after++) {
            set_up();
            fill();

            f->storage.save_fails = after == 0;
            fixture_fail_after = after;
            int rc = run_operation(&operations[i]);
            failed = fixture_fail_after == 0;
            f->storage.save_fails = false;
            fixture_fail_after = 0;

            fixture_maintain(&f->storage);
            CU_ASSERT_FALSE(log_has_loss(f->storage.log));
            check_outcome(&operations[i], rc == 0);
            tear_down();
        }
    }
}

/* Only the name of the empty segment hides the removed batches, while it is being replaced. */
static void
test_crash_while_the_empty_segment_is_replaced(void)
{
    bool crashed = true;
    for (int after = 1; crashed; after++) {
        set_up();
        fill();
        CU_ASSERT_EQUAL(log_truncate(f->storage.log, 60), 0);
        follower_fixture_truncate_model(f, 60);

        WITH_LOCK(&f->storage.log->mutex, generation_fence_current(f->storage.log));
        crashed = crash_in_child(NULL, after);
        follower_fixture_reopen(f, FOLLOWER_REBOOT);

        check_log_continues();
        tear_down();
    }
}

static void
truncate_and_refill(void)
{
    CU_ASSERT_EQUAL(log_truncate(f->storage.log, 60), 0);
    follower_fixture_truncate_model(f, 60);
    follower_fixture_set_role(f, LOG_ROLE_FOLLOWER, 3);
    for (int i = 0; i < 60; i++)
        follower_fixture_add(f, 0, 1, 10);
    CU_ASSERT_EQUAL(follower_fixture_send(f), 0);
}

static void
test_truncation_during_a_flush(void)
{
    set_up();
    fill();
    fixture_maintain(&f->storage);

    fixture_disk.on_flush = truncate_and_refill;
    CU_ASSERT_EQUAL(log_manager_flush(f->storage.manager), 0);
    CU_ASSERT(f->storage.checkpoints[0].durable_offset <= 60);

    follower_fixture_reopen(f, FOLLOWER_REBOOT);
    check_log_continues();

    tear_down();
}

static void
test_reader_keeps_its_pointers(void)
{
    struct shm_partition mapping;
    struct cursor cursor;
    struct batch_header header;
    const uint8_t *batches[10];
    set_up();
    follower_fixture_fill(f, 10);
    follower_fixture_set_role(f, LOG_ROLE_LEADER, 2);
    log_set_watermarks(f->storage.log, 20, 20);
    storage_client_open(&f->storage, &mapping, NULL);
    f->storage.log->access.has_direct_writer = false; /* the mapping only reads */

    cursor_init(&cursor, &mapping, 0, CURSOR_UNCOMMITTED);
    for (int i = 0; i < 10; i++)
        CU_ASSERT_EQUAL_FATAL(cursor_next(&cursor, &batches[i], &header), CURSOR_BATCH);

    /* The change of role alone does not fence a reader. */
    follower_fixture_set_role(f, LOG_ROLE_FOLLOWER, 3);
    const uint8_t *none;
    CU_ASSERT_EQUAL(cursor_next(&cursor, &none, &header), CURSOR_EMPTY);

    size_t bytes = f->model.length;
    uint8_t *before = malloc(bytes);
    memcpy(before, f->model.data, bytes);

    CU_ASSERT_EQUAL(log_truncate(f->storage.log, 4), 0);
    follower_fixture_truncate_model(f, 4);
    follower_fixture_fill(f, 10);
    follower_fixture_settle(f);
    follower_fixture_reopen(f, FOLLOWER_RESTART);
    follower_fixture_settle(f);
    CU_ASSERT_EQUAL(log_restart_at(f->storage.log, 0, NULL), 0);
    int64_t retry_ms;
    CU_ASSERT_EQUAL(log_manager_empty_trash(f->storage.manager, &retry_ms), 0);

    CU_ASSERT_EQUAL(memcmp(batches[0], before, bytes), 0);
    CU_ASSERT_EQUAL(cursor_next(&cursor, &none, &header), CURSOR_FENCED);

    free(before);
    cursor_fini(&cursor);
    shm_partition_fini(&mapping);
    tear_down();
}

static void
take_random_step(unsigned *seed)
{
    struct log_bounds bounds = fixture_bounds(&f->storage);
    int64_t offset = bounds.start_offset + rand_r(seed) % (f->end_offset - bounds.start_offset + 1);
    int32_t epoch = f->storage.options.leader_epoch;
    int what = rand_r(seed) % 16;

    if (what < 6) {
        for (int n = 1 + rand_r(seed) % 20; n > 0; n--)
            follower_fixture_add(f, rand_r(seed) % 8 == 0 ? 5 : 0, rand_r(seed) % 4, 7000);
        CU_ASSERT_EQUAL_FATAL(follower_fixture_send(f), 0);
    } else if (what < 8) {
        CU_ASSERT_EQUAL_FATAL(log_truncate(f->storage.log, offset), 0);
        struct log_bounds after = fixture_bounds(&f->storage);
        follower_fixture_truncate_model(f, offset);
        /* A log that keeps no batch continues at the offset or below it. */
        if (after.start_offset == after.end_offset && log_last_epoch(f->storage.log) < 0)
            follower_fixture_restart_model(f, after.end_offset);
        CU_ASSERT(after.end_offset <= offset);
    } else if (what < 10) {
        follower_fixture_set_role(f, LOG_ROLE_LEADER, epoch + 1);
        follower_fixture_settle(f);
        follower_fixture_set_role(f, LOG_ROLE_FOLLOWER, epoch + 2);
    } else if (what < 12) {
        log_set_watermarks(f->storage.log, offset, offset);
        log_raise_start_offset(f->storage.log, offset / 2);
        follower_fixture_settle(f);
    } else if (what < 15) {
        follower_fixture_reopen(f, (enum follower_outage)(what - 12));
        CU_ASSERT_EQUAL(log_clear_loss(f->storage.log), 0);
    } else if (rand_r(seed) % 2 == 0) {
        WITH_LOCK(&f->storage.log->mutex, (void)log_mark_corrupt(f->storage.log, "test"));
        fixture_maintain(&f->storage);
    } else {
        CU_ASSERT_EQUAL_FATAL(log_restart_at(f->storage.log, 2 * offset, NULL), 0);
        follower_fixture_restart_model(f, 2 * offset);
    }
}

static void
test_random_histories(void)
{
    unsigned failures = CU_get_number_of_failures();
    for (unsigned history = 1; history <= 20; history++) {
        unsigned seed = history;
        set_up();
        for (int step = 0; step < 60 && CU_get_number_of_failures() == failures; step++) {
            take_random_step(&seed);
            follower_fixture_check(f);
        }
        tear_down();

        if (CU_get_number_of_failures() > failures) {
            printf("# seed %u\n", history);
            return;
        }
    }
}

static const struct unit_case cases[] = {
    {"a log is truncated at the end of a batch", test_truncation_offsets},
    {"a truncation below the start restarts the log", test_below_the_start},
    {"only such a truncation removes the copy of the start offset", test_start_copy},
    {"a crash leaves the old log or the truncated one", test_crash_at_every_call},
    {"a failed call leaves the old log or the truncated one", test_failure_of_every_call},
    {"a crash in a later eviction brings no batch back",
        test_crash_while_the_empty_segment_is_replaced},
    {"a running flush saves no checkpoint past the truncation offset",
        test_truncation_during_a_flush},
    {"a reader keeps valid pointers and is fenced", test_reader_keeps_its_pointers},
    {"random histories match the model", test_random_histories},
    {NULL, NULL},
};

void
register_truncate(void)
{
    unit_register("truncate", cases);
}
