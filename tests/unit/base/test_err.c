/* SPDX-License-Identifier: Apache-2.0
 * Tests of error codes and the thread-local error message.
 */
#include "base/check.h"
#include "base/err.h"
#include "unit/unit.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

static void
test_set(void)
{
    CU_ASSERT_EQUAL(err_set(BUS_ERR_TIMED_OUT, "waited %d ms", 7), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_STRING_EQUAL(err_text(), "waited 7 ms");
    CU_ASSERT_STRING_EQUAL(bus_error(), "waited 7 ms");

    CU_ASSERT_EQUAL(err_no_memory(), -BUS_ERR_NO_MEMORY);
    CU_ASSERT_STRING_EQUAL(err_text(), "out of memory");
}

static void
test_sys(void)
{
    CU_ASSERT_EQUAL(err_sys(ENOSPC, "grow %s", "x.log"), -BUS_ERR_DISK_FULL);
    CU_ASSERT_STRING_EQUAL(err_text(), "grow x.log: No space left on device: free some disk space");

    CU_ASSERT_EQUAL(err_from_errno(ENOMEM), BUS_ERR_NO_MEMORY);
    CU_ASSERT_EQUAL(err_from_errno(EACCES), BUS_ERR_PERMISSION);
    CU_ASSERT_EQUAL(err_from_errno(EPERM), BUS_ERR_PERMISSION);
    CU_ASSERT_EQUAL(err_from_errno(EDQUOT), BUS_ERR_DISK_FULL);
    CU_ASSERT_EQUAL(err_from_errno(EMFILE), BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_EQUAL(err_from_errno(ENFILE), BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_EQUAL(err_from_errno(ETIMEDOUT), BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(err_from_errno(EIO), BUS_ERR_KAFKA_STORAGE_ERROR);
    CU_ASSERT_EQUAL(err_from_errno(ENOTDIR), BUS_ERR_SYSTEM);
}

static void
test_prefix(void)
{
    int rc = err_set(BUS_ERR_SYSTEM, "below");
    CU_ASSERT_EQUAL(err_prefix(rc, "topic %s", "a"), rc);
    CU_ASSERT_STRING_EQUAL(err_text(), "topic a: below");

    CU_ASSERT_EQUAL(err_prefix(0, "not %s", "this"), 0);
    CU_ASSERT_EQUAL(err_prefix(5, "nor this"), 5);
    CU_ASSERT_STRING_EQUAL(err_text(), "topic a: below");

    /* A prefix that the message already has is not repeated. A part of a word does not count. */
    CU_ASSERT_EQUAL(err_prefix(rc, "topic %s", "a"), rc);
    CU_ASSERT_STRING_EQUAL(err_text(), "topic a: below");

    err_prefix(rc, "top");
    CU_ASSERT_STRING_EQUAL(err_text(), "top: topic a: below");

    rc = err_set(BUS_ERR_SYSTEM, "topic %s is full", "a");
    CU_ASSERT_EQUAL(err_prefix(rc, "topic %s", "a"), rc);
    CU_ASSERT_STRING_EQUAL(err_text(), "topic a is full");
}

static void
test_hint(void)
{
    int rc = err_sys(ENOENT, "make a");
    CU_ASSERT_EQUAL(err_hint(rc, "choose %s", "b"), rc);
    CU_ASSERT_STRING_EQUAL(err_text(), "make a: No such file or directory: choose b");

    CU_ASSERT_EQUAL(err_hint(0, "not this"), 0);
    CU_ASSERT_STRING_EQUAL(err_text(), "make a: No such file or directory: choose b");
}

static void
test_never_garbled_or_repeated(void)
{
    /* The current message may be an argument of the next. */
    int rc = err_set(BUS_ERR_SYSTEM, "the cause");
    err_set(BUS_ERR_SYSTEM, "a much longer context (%s)", err_text());
    CU_ASSERT_STRING_EQUAL(err_text(), "a much longer context (the cause)");

    err_set(BUS_ERR_SYSTEM, "cause");
    err_sys(EIO, "after the %s", err_text());
    CU_ASSERT_STRING_EQUAL(err_text(), "after the cause: Input/output error");

    err_set(BUS_ERR_SYSTEM, "timed out: t-0: no leader");
    err_prefix(rc, "t-0: not delivered");
    err_hint(rc, "start a broker");
    err_hint(rc, "t-0: start a broker");
    CU_ASSERT_STRING_EQUAL(err_text(), "t-0: not delivered: timed out: no leader: start a broker");

    /* A UTF-8 character that does not fit is dropped whole. */
    err_set(BUS_ERR_SYSTEM, "%*s\xe2\x82\xac", ERR_TEXT_BYTES_MAX - 3, "");
    CU_ASSERT_EQUAL(strlen(err_text()), ERR_TEXT_BYTES_MAX - 3);
}

static void
test_long_text_is_truncated(void)
{
    char words[ERR_TEXT_BYTES_MAX + 2];
    memset(words, 'w', sizeof words);

    for (size_t length = ERR_TEXT_BYTES_MAX - 2; length <= ERR_TEXT_BYTES_MAX; length++) {
        err_set(BUS_ERR_SYSTEM, "%.*s", (int)length, words);
        size_t kept = length < ERR_TEXT_BYTES_MAX - 1 ? length : ERR_TEXT_BYTES_MAX - 1;
        CU_ASSERT_EQUAL(strlen(err_text()), kept);

        err_sys(EIO, "%.*s", (int)length, words);
        CU_ASSERT_EQUAL(strlen(err_text()), ERR_TEXT_BYTES_MAX - 1);

        err_hint(-1, "%.*s", (int)length, words);
        CU_ASSERT_EQUAL(strlen(err_text()), ERR_TEXT_BYTES_MAX - 1);

        err_prefix(-1, "%.*s", (int)length, words);
        CU_ASSERT_EQUAL(strlen(err_text()), ERR_TEXT_BYTES_MAX - 1);
    }
}

static void
test_names(void)
{
    CU_ASSERT_STRING_EQUAL(bus_err_name(BUS_ERR_TOPIC_ALREADY_EXISTS), "TOPIC_ALREADY_EXISTS");
    CU_ASSERT_STRING_EQUAL(bus_err_name(-BUS_ERR_TOPIC_ALREADY_EXISTS), "TOPIC_ALREADY_EXISTS");
    CU_ASSERT_STRING_EQUAL(bus_err_name(0), "NONE");
    CU_ASSERT_STRING_EQUAL(bus_err_name(999), "UNKNOWN");

    CU_ASSERT_STRING_EQUAL(bus_err_text(999), "unknown error");
    CU_ASSERT_STRING_EQUAL(bus_err_text(-BUS_ERR_TIMED_OUT), "the timeout expired");

    CU_ASSERT(bus_err_retriable(-BUS_ERR_QUEUE_FULL));
    CU_ASSERT_FALSE(bus_err_retriable(BUS_ERR_INVALID_ARGUMENT));
    CU_ASSERT_FALSE(bus_err_retriable(999));
}

static void
test_wire(void)
{
    CU_ASSERT_EQUAL(err_to_wire(0), 0);
    CU_ASSERT_EQUAL(err_to_wire(-BUS_ERR_OFFSET_OUT_OF_RANGE), 1);
    CU_ASSERT_EQUAL(err_to_wire(-BUS_ERR_UNKNOWN_SERVER_ERROR), -1);

    CU_ASSERT_EQUAL(err_from_wire(0), 0);
    CU_ASSERT_EQUAL(err_from_wire(1), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL(err_from_wire(-1), -BUS_ERR_UNKNOWN_SERVER_ERROR);

    /* An undefined negative code must still map to a failure. */
    CU_ASSERT_EQUAL(err_from_wire(-5), -BUS_ERR_UNKNOWN_SERVER_ERROR);
}

static void *
set_on_other_thread(void *unused)
{
    (void)unused;
    err_set(BUS_ERR_SYSTEM, "elsewhere");
    return strcmp(err_text(), "elsewhere") == 0 ? (void *)1 : NULL;
}

static void
test_a_text_per_thread(void)
{
    err_set(BUS_ERR_SYSTEM, "here");

    pthread_t thread;
    void *seen = NULL;
    CU_ASSERT_EQUAL_FATAL(pthread_create(&thread, NULL, set_on_other_thread, NULL), 0);
    CU_ASSERT_EQUAL(pthread_join(thread, &seen), 0);

    CU_ASSERT_PTR_NOT_NULL(seen);
    CU_ASSERT_STRING_EQUAL(err_text(), "here");
}

/* Every code must be unique and have a description. */
static void
test_table(void)
{
    static const struct {
        int number;
        int retriable;
        const char *name;
        const char *text;
    } defs[] = {
#define BUS_DEF(number, name, retriable, text) {(number), (retriable), #name, (text)},
#include <bus/errors.def>
#undef BUS_DEF
    };

    size_t count = sizeof defs / sizeof defs[0];
    for (size_t i = 0; i < count; i++) {
        CU_ASSERT(defs[i].text[0] != '\0');
        CU_ASSERT(defs[i].number >= 0 && defs[i].number <= INT16_MAX);
        CU_ASSERT(defs[i].retriable == 0 || defs[i].retriable == 1);
        CU_ASSERT_STRING_EQUAL(bus_err_name(defs[i].number), defs[i].name);
    }
}

static void
test_failed_invariant(void)
{
    int ends[2];
    CU_ASSERT_EQUAL_FATAL(pipe(ends), 0);
    pid_t child = fork();
    CU_ASSERT_FATAL(child >= 0);
    if (child == 0) {
        prctl(PR_SET_DUMPABLE, 0); /* leave no core file */
        signal(SIGABRT, SIG_DFL);
        dup2(ends[1], STDERR_FILENO);
        MUST(getpid() == 0);
        _exit(0);
    }

    int status = 0;
    close(ends[1]);
    CU_ASSERT_EQUAL(waitpid(child, &status, 0), child);
    CU_ASSERT(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);

    char text[256] = "";
    CU_ASSERT(read(ends[0], text, sizeof text - 1) > 0);
    CU_ASSERT_PTR_NOT_NULL(strstr(text, "test_err.c:"));
    CU_ASSERT_PTR_NOT_NULL(strstr(text, "assertion failed: getpid() == 0\n"));
    close(ends[0]);
}

static const struct unit_case cases[] = {
    {"err_set stores the message and negates the code", test_set},
    {"err_sys appends the description of errno", test_sys},
    {"a prefix is added only on failure, and only once", test_prefix},
    {"a hint is appended only on failure", test_hint},
    {"a message is never garbled or repeated", test_never_garbled_or_repeated},
    {"a long message is truncated without overflow", test_long_text_is_truncated},
    {"names, texts and retriable take either sign", test_names},
    {"the unknown error is -1 on the wire", test_wire},
    {"each thread has its own message", test_a_text_per_thread},
    {"every error has a unique number and a description", test_table},
    {"a failed MUST() names its condition and aborts", test_failed_invariant},
    {NULL, NULL},
};

void
register_err(void)
{
    unit_register("err", cases);
}
