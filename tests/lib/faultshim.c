/* SPDX-License-Identifier: Apache-2.0
 * faultshim.so: external fault injection for system tests.
 */
/*
 * Loaded with LD_PRELOAD, the shim intercepts disk, memory and socket calls, and fails or delays
 * them, or stops or kills the process. The programs under test are unaware of it.
 *
 *   SHMBUS_FAULT="RULE[;RULE...]"
 *
 *     RULE is  when:call[@path]:n:action
 *       when    before or after the call. With "after" and an errno, the call takes effect but
 *               reports failure. "main" means before, and only on the process's first thread;
 *               "worker" means before, and only on its other threads.
 *       call    a name from CALLS below, or "any". Variants count as one call: pwrite includes
 *               pwrite64, pwritev and pwritev64; pread includes pread64; rename includes renameat
 *               and renameat2; open includes openat; write includes writev; unlink includes
 *               unlinkat.
 *       @path   match only calls whose path contains this text. The path is either path of a
 *               rename, the name of a shared-memory object or, for a descriptor, its link in
 *               /proc/self/fd, plus "+dsync" if O_DSYNC is set (as for LMDB's meta pages).
 *       n       the nth matching call, counting from 1; "n+" for the nth and all later ones
 *       action  kill (raise SIGKILL), stop (raise SIGSTOP), delay:MS, hold (block until the test
 *               removes the SHMBUS_FAULT_WHEN file), overflow (of the stack), or an errno name:
 *               EIO ENOSPC EMFILE ENFILE ENOMEM EDQUOT EACCES EINTR EAGAIN
 *
 *     Calls are counted per process and per rule. An invalid rule makes the process exit with
 *     status 2 at startup, because a fault that never fires would let every test pass.
 *
 *   SHMBUS_FAULT_WHEN=FILE  count calls only while FILE exists, so that a test can let a program
 *                           start normally and then create FILE. If FILE is not empty, only the
 *                           rules that it quotes count calls.
 *   SHMBUS_FAULT_LOG=FILE   append a line "pid when call n action path" when a rule fires.
 *   SHMBUS_WALL=FILE        move the clocks. FILE holds up to three 8-byte numbers in host byte
 *                           order, which the test may overwrite at any time; see struct clocks.
 *   SHMBUS_SHADOW=DIR       copy all flushed data to DIR (see shadow.h), from which powerloss.py
 *                           builds the state after a power loss. The flushes are fsync, fdatasync,
 *                           msync(MS_SYNC), and writes with O_DSYNC or O_SYNC (which LMDB uses for
 *                           its meta pages). syncfs() flushes only the two directories above its
 *                           file. sync() is not intercepted.
 */
#include "lib/shadow.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/timex.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { RULES_MAX = 16, RULE_BYTES_MAX = 512, PATH_TEXT_BYTES_MAX = 512 };

#define CALLS(X)                                                                                   \
    X(accept)                                                                                      \
    X(chmod)                                                                                       \
    X(eventfd)                                                                                     \
    X(fallocate)                                                                                   \
    X(fdatasync)                                                                                   \
    X(fsync)                                                                                       \
    X(ftruncate)                                                                                   \
    X(memfd_create)                                                                                \
    X(mmap)                                                                                        \
    X(msync)                                                                                       \
    X(open)                                                                                        \
    X(pread)                                                                                       \
    X(pwrite)                                                                                      \
    X(recvmsg)                                                                                     \
    X(rename)                                                                                      \
    X(send)                                                                                        \
    X(sendmsg)                                                                                     \
    X(shm_open)                                                                                    \
    X(socket)                                                                                      \
    X(unlink)                                                                                      \
    X(write)                                                                                       \
    X(any)

enum call {
#define X(name) CALL_##name,
    CALLS(X)
#undef X
        CALLS_COUNT
};

static const char *const calls[] = {
#define X(name) #name,
    CALLS(X)
#undef X
};

enum action { ACTION_ERROR, ACTION_KILL, ACTION_STOP, ACTION_DELAY, ACTION_HOLD, ACTION_OVERFLOW };

static const struct {
    const char *name;
    int number;
} errors[] = {{"EIO", EIO}, {"ENOSPC", ENOSPC}, {"EMFILE", EMFILE}, {"ENFILE", ENFILE},
    {"ENOMEM", ENOMEM}, {"EDQUOT", EDQUOT}, {"EACCES", EACCES}, {"EINTR", EINTR},
    {"EAGAIN", EAGAIN}};

struct rule {
    char text[RULE_BYTES_MAX];
    bool after;
    bool only_main, only_workers;
    enum call call;
    char path[128]; /* "" matches every path */
    unsigned long n;
    bool and_later;
    enum action action;
    char action_text[16];
    int error;
    long delay_ms;
    _Atomic unsigned long count; /* matching calls; relaxed, it publishes nothing */
};

static struct rule rules[RULES_MAX];
static size_t rules_count;
static const char *arm_path; /* SHMBUS_FAULT_WHEN, or NULL */
static const char *log_path; /* SHMBUS_FAULT_LOG, or NULL */

/* What a call operates on: a descriptor, or up to two paths. */
struct subject {
    int fd; /* -1: use the paths */
    const char *path;
    const char *other_path;
};

/* ---- parsing the rules ----------------------------------------------------------------------- */

static _Noreturn void
reject_rule(const char *rule, const char *why)
{
    char text[256];
    int length = snprintf(text, sizeof text, "faultshim: SHMBUS_FAULT \"%s\": %s\n", rule, why);
    syscall(SYS_write, STDERR_FILENO, text, length);
    syscall(SYS_exit_group, 2);
    abort();
}

static void
parse_call(struct rule *rule, char *text, const char *rule_text)
{
    char *at = strchr(text, '@');
    if (at) {
        *at++ = '\0';
        if (strlen(at) >= sizeof rule->path)
            reject_rule(rule_text, "the path is too long");
        memcpy(rule->path, at, strlen(at) + 1);
    }

    for (size_t i = 0; i < CALLS_COUNT; i++) {
        if (strcmp(text, calls[i]) == 0) {
            rule->call = (enum call)i;
            return;
        }
    }
    reject_rule(rule_text, "no such call");
}

static void
parse_action(struct rule *rule, const char *text, const char *delay, const char *rule_text)
{
    snprintf(rule->action_text, sizeof rule->action_text, "%s", text);
    if (strcmp(text, "kill") == 0) {
        rule->action = ACTION_KILL;
        return;
    }
    if (strcmp(text, "stop") == 0) {
        rule->action = ACTION_STOP;
        return;
    }
    if (strcmp(text, "overflow") == 0) {
        rule->action = ACTION_OVERFLOW;
        return;
    }
    if (strcmp(text, "delay") == 0 && delay) {
        rule->action = ACTION_DELAY;
        rule->delay_ms = strtol(delay, NULL, 10);
        return;
    }
    if (strcmp(text, "hold") == 0) {
        rule->action = ACTION_HOLD;
        if (!arm_path)
            reject_rule(rule_text, "hold requires SHMBUS_FAULT_WHEN");
        return;
    }

    for (size_t i = 0; i < sizeof errors / sizeof errors[0]; i++) {
        if (strcmp(text, errors[i].name) == 0) {
            rule->action = ACTION_ERROR;
            rule->error = errors[i].number;
            return;
        }
    }
    reject_rule(rule_text, "no such action");
}

static void
parse_rule(struct rule *rule, const char *rule_text)
{
    char text[RULE_BYTES_MAX];
    if (strlen(rule_text) >= sizeof text)
        reject_rule(rule_text, "too long");
    memcpy(text, rule_text, strlen(rule_text) + 1);
    memcpy(rule->text, rule_text, strlen(rule_text) + 1);

    char *rest = text;
    char *when = strsep(&rest, ":");
    char *call = strsep(&rest, ":");
    char *n = strsep(&rest, ":");
    char *action = strsep(&rest, ":");
    if (!action)
        reject_rule(rule_text, "expected when:call:n:action");

    rule->after = strcmp(when, "after") == 0;
    rule->only_main = strcmp(when, "main") == 0;
    rule->only_workers = strcmp(when, "worker") == 0;
    if (!rule->after && !rule->only_main && !rule->only_workers && strcmp(when, "before") != 0)
        reject_rule(rule_text, "expected before, after, main or worker");
    parse_call(rule, call, rule_text);

    char *end;
    rule->n = strtoul(n, &end, 10);
    rule->and_later = *end == '+';
    if (rule->n == 0 || (*end != '\0' && strcmp(end, "+") != 0))
        reject_rule(rule_text, "expected a count of at least 1, optionally followed by +");

    parse_action(rule, action, rest, rule_text);
}

/* NULL without SHMBUS_WALL. Volatile because the test may change it at any time. */
static const volatile struct clocks {
    int64_t wall_s;   /* added to CLOCK_REALTIME */
    int64_t uptime_s; /* added to CLOCK_MONOTONIC and CLOCK_BOOTTIME; must not fall */
    int64_t is_stale; /* adjtimex() reports that the wall clock is not synchronized */
} * clocks;

static void
open_clocks(const char *path)
{
    int fd = path ? (int)syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0)
        return;

    long at = syscall(SYS_mmap, NULL, sizeof *clocks, PROT_READ, MAP_SHARED, fd, 0L);
    if (at > 0)
        clocks = (const volatile struct clocks *)at;
    syscall(SYS_close, fd);
}

int
clock_gettime(clockid_t clock, struct timespec *now)
{
    int rc = (int)syscall(SYS_clock_gettime, clock, now);
    bool wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    bool uptime =
        clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE || clock == CLOCK_BOOTTIME;
    if (rc != 0 || !clocks)
        return rc;

    if (wall)
        now->tv_sec += clocks->wall_s;
    else if (uptime)
        now->tv_sec += clocks->uptime_s;
    return rc;
}

int
adjtimex(struct timex *status)
{
    if (!clocks)
        return (int)syscall(SYS_adjtimex, status);
    *status = (struct timex){.maxerror = clocks->is_stale ? 16000000 : 0};
    return TIME_OK;
}

__attribute__((constructor)) static void
read_environment(void)
{
    arm_path = getenv("SHMBUS_FAULT_WHEN");
    log_path = getenv("SHMBUS_FAULT_LOG");
    open_clocks(getenv("SHMBUS_WALL"));

    const char *dir = getenv("SHMBUS_SHADOW");
    if (dir && dir[0])
        shadow_open(dir);

    const char *text = getenv("SHMBUS_FAULT");
    while (text && *text) {
        char one[RULE_BYTES_MAX];
        size_t length = strcspn(text, ";");
        if (length >= sizeof one || rules_count == RULES_MAX)
            reject_rule(text, "too long, or too many rules");
        memcpy(one, text, length);
        one[length] = '\0';
        if (length > 0) {
            parse_rule(&rules[rules_count], one);
            rules_count++;
        }
        text += length + (text[length] == ';');
    }
}

/* ---- injecting faults ------------------------------------------------------------------------ */

static bool
exists(const char *path)
{
    return syscall(SYS_faccessat, AT_FDCWD, path, 0 /* F_OK */) == 0;
}

/* Returns true if SHMBUS_FAULT_WHEN lets a rule count calls now. */
static bool
is_armed(const struct rule *rule)
{
    char text[RULE_BYTES_MAX];
    if (!arm_path || !exists(arm_path))
        return !arm_path;

    int fd = (int)syscall(SYS_openat, AT_FDCWD, arm_path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return errno != ENOENT; /* the process may be out of descriptors */
    ssize_t length = syscall(SYS_read, fd, text, sizeof text - 1);
    syscall(SYS_close, fd);
    if (length <= 0)
        return true;

    text[length] = '\0';
    return strstr(text, rule->text) != NULL;
}

/* Stores the subject's path in `text`, or "" if it has none. */
static void
name_subject(const struct subject *subject, char text[PATH_TEXT_BYTES_MAX])
{
    text[0] = '\0';
    if (subject->path) {
        snprintf(text, PATH_TEXT_BYTES_MAX, "%s%s%s", subject->path, subject->other_path ? " " : "",
            subject->other_path ? subject->other_path : "");
        return;
    }
    if (subject->fd < 0)
        return;

    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", subject->fd);
    ssize_t length = syscall(SYS_readlinkat, AT_FDCWD, link, text, (size_t)PATH_TEXT_BYTES_MAX - 1);
    text[length > 0 ? length : 0] = '\0';
    if (length > 0 && syscall(SYS_fcntl, subject->fd, F_GETFL) & O_DSYNC)
        snprintf(text + length, PATH_TEXT_BYTES_MAX - (size_t)length, "+dsync");
}

static void
write_log(const struct rule *rule, enum call call, unsigned long count, const char *path)
{
    char line[PATH_TEXT_BYTES_MAX + 128];
    if (!log_path)
        return;

    const char *when = "before";
    if (rule->after)
        when = "after";
    else if (rule->only_main)
        when = "main";
    else if (rule->only_workers)
        when = "worker";

    int length = snprintf(line, sizeof line, "%ld %s %s %lu %s %s\n", (long)getpid(), when,
        calls[call], count, rule->action_text, path);
    int fd = (int)syscall(
        SYS_openat, AT_FDCWD, log_path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    syscall(SYS_write, fd, line, length);
    syscall(SYS_close, fd);
}

static void
delay(long ms)
{
    struct timespec left = {.tv_sec = ms / 1000, .tv_nsec = ms % 1000 * 1000000};
    while (clock_nanosleep(CLOCK_MONOTONIC, 0, &left, &left) == EINTR)
        continue;
}

/* `caller` is volatile, so that the compiler keeps every frame. */
static bool
overflow_stack(const volatile bool *caller)
{
    volatile bool goes_on = *caller;
    return goes_on && overflow_stack(&goes_on) && goes_on;
}

/* Performs the rule's action. Returns true, with errno set, if the call must fail. */
static bool
run_action(const struct rule *rule)
{
    switch (rule->action) {
    case ACTION_KILL:
        kill(getpid(), SIGKILL);
        return false;
    case ACTION_STOP:
        kill(getpid(), SIGSTOP);
        return false;
    case ACTION_DELAY:
        delay(rule->delay_ms);
        return false;
    case ACTION_HOLD:
        while (exists(arm_path))
            delay(1);
        return false;
    case ACTION_OVERFLOW:
        return overflow_stack(&(bool){true});
    case ACTION_ERROR:
        errno = rule->error;
        return true;
    }
    return false;
}

/* Fires the rules that match this call. Returns true, with errno set, if the call must fail. */
static bool
inject_fault(bool after, enum call call, const struct subject *subject)
{
    char path[PATH_TEXT_BYTES_MAX];
    bool named = false;
    bool fails = false;
    int saved_errno = errno;

    for (size_t i = 0; i < rules_count; i++) {
        struct rule *rule = &rules[i];
        if (rule->after != after || (rule->call != call && rule->call != CALL_any))
            continue;
        if (rule->only_main && syscall(SYS_gettid) != getpid())
            continue;
        if (rule->only_workers && syscall(SYS_gettid) == getpid())
            continue;

        /* A descriptor's path costs system calls, so it is found only once, and only if needed. */
        if (!named && (rule->path[0] || log_path))
            name_subject(subject, path), named = true;
        if (rule->path[0] && !strstr(path, rule->path))
            continue;
        if (!is_armed(rule))
            continue;

        unsigned long count = atomic_fetch_add_explicit(&rule->count, 1, memory_order_relaxed) + 1;
        if (count != rule->n && !(rule->and_later && count > rule->n))
            continue;

        write_log(rule, call, count, named ? path : "");
        if (run_action(rule)) {
            fails = true;
            saved_errno = errno;
        }
    }

    errno = saved_errno;
    return fails;
}

/* ---- intercepted calls ----------------------------------------------------------------------- */

/*
 * Applies the "before" rules, makes the call unless one failed it, then applies the "after" rules.
 */
#define INTERCEPT(type, call, on, made)                                                            \
    do {                                                                                           \
        const struct subject about = on;                                                           \
        if (inject_fault(false, CALL_##call, &about))                                              \
            return (type)-1;                                                                       \
        type result = (type)(made);                                                                \
        return inject_fault(true, CALL_##call, &about) ? (type)-1 : result;                        \
    } while (0)

#define FILE_OF(descriptor)                                                                        \
    {                                                                                              \
        .fd = (descriptor)                                                                         \
    }
#define PATHS(one, two)                                                                            \
    {                                                                                              \
        .fd = -1, .path = (one), .other_path = (two)                                               \
    }

static int
flush_file(int fd, long number)
{
    shadow_flush(fd);
    return (int)syscall(number, fd);
}

int
fdatasync(int fd)
{
    INTERCEPT(int, fdatasync, FILE_OF(fd), flush_file(fd, SYS_fdatasync));
}

int
fsync(int fd)
{
    INTERCEPT(int, fsync, FILE_OF(fd), flush_file(fd, SYS_fsync));
}

int
syncfs(int fd)
{
    char path[PATH_TEXT_BYTES_MAX], *slash;
    name_subject(&(struct subject)FILE_OF(fd), path);
    for (int i = 0; i < 2 && (slash = strrchr(path, '/')); i++) {
        *slash = '\0';
        int dir_fd = (int)syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC);
        if (dir_fd >= 0) {
            shadow_flush(dir_fd);
            syscall(SYS_close, dir_fd);
        }
    }

    return (int)syscall(SYS_syncfs, fd);
}

static int
flush_memory(void *at, size_t n, int flags)
{
    if (flags & MS_SYNC)
        shadow_flush_memory(at, n);
    return (int)syscall(SYS_msync, at, n, flags);
}

int
msync(void *at, size_t n, int flags)
{
    INTERCEPT(int, msync, FILE_OF(-1), flush_memory(at, n, flags));
}

int
fallocate(int fd, int mode, off_t at, off_t n)
{
    INTERCEPT(int, fallocate, FILE_OF(fd), syscall(SYS_fallocate, fd, mode, at, n));
}

int
fallocate64(int fd, int mode, off64_t at, off64_t n)
{
    return fallocate(fd, mode, at, n);
}

int
ftruncate(int fd, off_t size)
{
    INTERCEPT(int, ftruncate, FILE_OF(fd), syscall(SYS_ftruncate, fd, size));
}

int
ftruncate64(int fd, off64_t size)
{
    return ftruncate(fd, size);
}

/* A write with O_DSYNC counts as a flush of the bytes written. */
static ssize_t
record_sync_write(int fd, off_t at, ssize_t n)
{
    if (n > 0 && fcntl(fd, F_GETFL) & O_DSYNC) {
        if (at < 0)
            at = lseek(fd, 0, SEEK_CUR) - n;
        shadow_flush_range(fd, at, n);
    }
    return n;
}

ssize_t
write(int fd, const void *from, size_t n)
{
    INTERCEPT(
        ssize_t, write, FILE_OF(fd), record_sync_write(fd, -1, syscall(SYS_write, fd, from, n)));
}

ssize_t
writev(int fd, const struct iovec *parts, int count)
{
    INTERCEPT(ssize_t, write, FILE_OF(fd),
        record_sync_write(fd, -1, syscall(SYS_writev, fd, parts, count)));
}

ssize_t
pread(int fd, void *to, size_t n, off_t at)
{
    INTERCEPT(ssize_t, pread, FILE_OF(fd), syscall(SYS_pread64, fd, to, n, at));
}

ssize_t
pread64(int fd, void *to, size_t n, off64_t at)
{
    return pread(fd, to, n, at);
}

/* With _FORTIFY_SOURCE, this replaces the calls whose buffer has a known size. */
ssize_t __pread_chk(int fd, void *to, size_t n, off_t at, size_t size);

ssize_t
__pread_chk(int fd, void *to, size_t n, off_t at, size_t size)
{
    if (n > size)
        abort();
    return pread(fd, to, n, at);
}

ssize_t
pwrite(int fd, const void *from, size_t n, off_t at)
{
    INTERCEPT(ssize_t, pwrite, FILE_OF(fd),
        record_sync_write(fd, at, syscall(SYS_pwrite64, fd, from, n, at)));
}

ssize_t
pwrite64(int fd, const void *from, size_t n, off64_t at)
{
    return pwrite(fd, from, n, at);
}

ssize_t
pwritev(int fd, const struct iovec *iov, int count, off_t at)
{
    /* The kernel takes the offset in two halves; on 64-bit systems the first holds all of it. */
    INTERCEPT(ssize_t, pwrite, FILE_OF(fd),
        record_sync_write(fd, at, syscall(SYS_pwritev, fd, iov, count, at, 0)));
}

ssize_t
pwritev64(int fd, const struct iovec *parts, int count, off64_t at)
{
    return pwritev(fd, parts, count, at);
}

int
renameat2(int from_dir, const char *from, int to_dir, const char *to, unsigned flags)
{
    INTERCEPT(
        int, rename, PATHS(from, to), syscall(SYS_renameat2, from_dir, from, to_dir, to, flags));
}

int
renameat(int from_dir, const char *from, int to_dir, const char *to)
{
    return renameat2(from_dir, from, to_dir, to, 0);
}

int
rename(const char *from, const char *to)
{
    return renameat2(AT_FDCWD, from, AT_FDCWD, to, 0);
}

int
chmod(const char *path, mode_t mode)
{
    INTERCEPT(int, chmod, PATHS(path, NULL), syscall(SYS_fchmodat, AT_FDCWD, path, mode));
}

int
unlinkat(int dir, const char *path, int flags)
{
    INTERCEPT(int, unlink, PATHS(path, NULL), syscall(SYS_unlinkat, dir, path, flags));
}

int
unlink(const char *path)
{
    return unlinkat(AT_FDCWD, path, 0);
}

static int
open_intercepted(int dir, const char *path, int flags, mode_t mode)
{
    INTERCEPT(int, open, PATHS(path, NULL), syscall(SYS_openat, dir, path, flags, mode));
}

#define MODE_OF(flags, mode)                                                                       \
    do {                                                                                           \
        va_list args;                                                                              \
        va_start(args, flags);                                                                     \
        mode = ((flags)&O_CREAT) || ((flags)&O_TMPFILE) == O_TMPFILE ? va_arg(args, mode_t) : 0;   \
        va_end(args);                                                                              \
    } while (0)

int
openat(int dir, const char *path, int flags, ...)
{
    mode_t mode;
    MODE_OF(flags, mode);
    return open_intercepted(dir, path, flags, mode);
}

int
openat64(int dir, const char *path, int flags, ...)
{
    mode_t mode;
    MODE_OF(flags, mode);
    return open_intercepted(dir, path, flags, mode);
}

int
open(const char *path, int flags, ...)
{
    mode_t mode;
    MODE_OF(flags, mode);
    return open_intercepted(AT_FDCWD, path, flags, mode);
}

int
open64(const char *path, int flags, ...)
{
    mode_t mode;
    MODE_OF(flags, mode);
    return open_intercepted(AT_FDCWD, path, flags, mode);
}

/* With _FORTIFY_SOURCE, these replace the calls that have variable flags and no mode. */
int __open_2(const char *path, int flags);
int __openat_2(int dir, const char *path, int flags);

int
__open_2(const char *path, int flags)
{
    return open_intercepted(AT_FDCWD, path, flags, 0);
}

int
__openat_2(int dir, const char *path, int flags)
{
    return open_intercepted(dir, path, flags, 0);
}

int
shm_open(const char *name, int flags, mode_t mode)
{
    char path[512];
    snprintf(path, sizeof path, "/dev/shm/%s", name + (name[0] == '/'));
    INTERCEPT(int, shm_open, PATHS(name, NULL),
        syscall(SYS_openat, AT_FDCWD, path, flags | O_NOFOLLOW | O_CLOEXEC, mode));
}

void *
mmap(void *at, size_t n, int prot, int flags, int fd, off_t from)
{
    INTERCEPT(void *, mmap, FILE_OF(fd), syscall(SYS_mmap, at, n, prot, flags, fd, from));
}

void *
mmap64(void *at, size_t n, int prot, int flags, int fd, off64_t from)
{
    return mmap(at, n, prot, flags, fd, from);
}

int
memfd_create(const char *name, unsigned flags)
{
    INTERCEPT(int, memfd_create, PATHS(name, NULL), syscall(SYS_memfd_create, name, flags));
}

int
eventfd(unsigned value, int flags)
{
    INTERCEPT(int, eventfd, FILE_OF(-1), syscall(SYS_eventfd2, value, flags));
}

int
socket(int domain, int type, int protocol)
{
    INTERCEPT(int, socket, FILE_OF(-1), syscall(SYS_socket, domain, type, protocol));
}

int
accept4(int fd, struct sockaddr *restrict at, socklen_t *restrict n, int flags)
{
    INTERCEPT(int, accept, FILE_OF(fd), syscall(SYS_accept4, fd, at, n, flags));
}

int
accept(int fd, struct sockaddr *restrict at, socklen_t *restrict n)
{
    return accept4(fd, at, n, 0);
}

ssize_t
send(int fd, const void *bytes, size_t n, int flags)
{
    INTERCEPT(ssize_t, send, FILE_OF(fd), syscall(SYS_sendto, fd, bytes, n, flags, NULL, 0));
}

ssize_t
sendmsg(int fd, const struct msghdr *message, int flags)
{
    INTERCEPT(ssize_t, sendmsg, FILE_OF(fd), syscall(SYS_sendmsg, fd, message, flags));
}

ssize_t
recvmsg(int fd, struct msghdr *message, int flags)
{
    INTERCEPT(ssize_t, recvmsg, FILE_OF(fd), syscall(SYS_recvmsg, fd, message, flags));
}
