/* SPDX-License-Identifier: Apache-2.0
 * The busd of a sandbox; see daemon.h.
 */
#include "busctl/sandbox/daemon.h"

#include "base/err.h"
#include "base/programs.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

/* ---- finding the program --------------------------------------------------------------------- */

/** Tries the directory that consists of `length` bytes of `prefix`, and `suffix`. */
static bool
find_in_dir(char program[PATH_MAX], const char *prefix, size_t length, const char *suffix)
{
    struct stat status;

    if (snprintf(program, PATH_MAX, "%.*s%s/" BUSD, (int)length, prefix, suffix) >= PATH_MAX)
        return false;
    return stat(program, &status) == 0 && S_ISREG(status.st_mode) && access(program, X_OK) == 0;
}

/** Finds the busd that was built or installed with this program, and so has its version. */
static bool
find_beside_tool(char program[PATH_MAX])
{
    static const struct {
        const char *tool, *daemon; /* their directories, below a common one */
    } layouts[] = {
        {"/bin", "/sbin"},
        {"/tools/busctl", "/busd"},
        {"", ""},
    };
    char tool[PATH_MAX];

    if (!realpath("/proc/self/exe", tool))
        return false;
    const char *dir = dirname(tool);

    for (size_t i = 0; i < sizeof layouts / sizeof layouts[0]; i++) {
        if (strlen(dir) < strlen(layouts[i].tool))
            continue;
        size_t common = strlen(dir) - strlen(layouts[i].tool);
        if (strcmp(dir + common, layouts[i].tool) == 0 &&
            find_in_dir(program, dir, common, layouts[i].daemon))
            return true;
    }
    return false;
}

static bool
find_in_path(char program[PATH_MAX])
{
    const char *dirs = getenv("PATH");

    while (dirs && *dirs) {
        size_t length = strcspn(dirs, ":");
        if (length > 0 && find_in_dir(program, dirs, length, ""))
            return true;
        dirs += length + (dirs[length] == ':');
    }
    return false;
}

int
sandbox_daemon_find(char program[PATH_MAX])
{
    if (find_beside_tool(program) || find_in_path(program))
        return 0;
    return err_set(BUS_ERR_SYSTEM,
        "cannot find " BUSD " beside this program or in PATH: install the Debian package "
        "shmbus, the bundle, or with pip the wheel shmbus_daemon");
}

/* ---- preparation ----------------------------------------------------------------------------- */

/**
 * Kafka clients must find busd at the same port after a restart. The socket stays open and never
 * listens: with SO_REUSEADDR busd can bind its port, but the kernel does not offer it as a free
 * one.
 */
static int
reserve_port(struct sandbox_daemon *daemon)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof address;
    int on = 1;

    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || bind(fd, (struct sockaddr *)&address, size) < 0 ||
        setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) < 0 ||
        getsockname(fd, (struct sockaddr *)&address, &size) < 0)
        return err_hint(err_sys(errno, "cannot reserve a port on 127.0.0.1"),
            "check that the loopback interface is up");

    snprintf(daemon->kafka_address, sizeof daemon->kafka_address, "127.0.0.1:%hu",
        ntohs(address.sin_port));
    return 0;
}

static bool
has_kafka_listener(const struct opt_settings *settings)
{
    for (size_t i = 0; i < settings->count; i++)
        if (strcmp(settings->items[i].name, "listeners") == 0 && !*settings->items[i].value)
            return false;
    return true;
}

int
sandbox_daemon_prepare(struct sandbox_daemon *daemon, const struct opt_settings *settings)
{
    struct sandbox_dir dir;

    daemon->kafka_address[0] = '\0';
    int rc = sandbox_daemon_find(daemon->program);
    if (rc == 0 && has_kafka_listener(settings))
        rc = reserve_port(daemon);
    if (rc == 0)
        rc = sandbox_dir_create(&dir);
    if (rc != 0)
        return rc;

    daemon->dir = dir;
    daemon->settings = settings;
    snprintf(daemon->socket, sizeof daemon->socket, "%s" SANDBOX_BUS_SOCKET, dir.path);
    snprintf(daemon->log, sizeof daemon->log, "%s" SANDBOX_LOG, dir.path);
    return 0;
}

/* ---- starting, in the forked child ----------------------------------------------------------- */

static _Noreturn void
exit_with_errno(const struct sandbox_daemon *daemon)
{
    fprintf(stderr, "cannot run %s: %s\n", daemon->program, strerror(errno));
    _exit(EXIT_FAILURE);
}

/** Removes the settings that are meant for the host's own busd from the environment. */
static void
unset_host_settings(void)
{
    char **kept = environ;

    for (char **entry = environ; *entry; entry++)
        if (strncmp(*entry, "BUSD_", strlen("BUSD_")) != 0)
            *kept++ = *entry;
    *kept = NULL;
    unsetenv("BUS_SOCKET");
}

static char *
format_setting(const struct sandbox_daemon *daemon, const char *name, const char *value)
{
    char *option;

    if (asprintf(&option, "--set=%s=%s", name, value) < 0)
        exit_with_errno(daemon);
    return option;
}

static char *const *
build_arguments(const struct sandbox_daemon *daemon)
{
    char data[SANDBOX_PATH_BYTES];
    snprintf(data, sizeof data, "%s" SANDBOX_DATA, daemon->dir.path);

    const char *fixed[] = {
        daemon->program,
        "--config=/dev/null",
        format_setting(daemon, "data.dir", data),
        format_setting(daemon, "socket.path", daemon->socket),
        format_setting(daemon, "listeners", daemon->kafka_address),
        /* Otherwise each test with a Kafka consumer would wait 3 s for more members. */
        format_setting(daemon, "group.initial.rebalance.delay.ms", "0"),
    };
    size_t count = sizeof fixed / sizeof fixed[0];

    char **arguments = calloc(count + daemon->settings->count + 1, sizeof *arguments);
    if (!arguments)
        exit_with_errno(daemon);
    memcpy(arguments, fixed, sizeof fixed);
    for (size_t i = 0; i < daemon->settings->count; i++) {
        const struct bus_setting *setting = &daemon->settings->items[i];
        arguments[count++] = format_setting(daemon, setting->name, setting->value);
    }
    return arguments;
}

void
sandbox_daemon_exec(const struct sandbox_daemon *daemon)
{
    umask(077);
    int log = open(daemon->log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (log < 0 || dup2(log, STDOUT_FILENO) < 0 || dup2(log, STDERR_FILENO) < 0)
        exit_with_errno(daemon);

    char notify[SANDBOX_PATH_BYTES];
    snprintf(notify, sizeof notify, "%s" SANDBOX_NOTIFY_SOCKET, daemon->dir.path);
    if (setenv("NOTIFY_SOCKET", notify, 1) < 0)
        exit_with_errno(daemon);
    unset_host_settings();

    sigset_t none;
    sigemptyset(&none);
    pthread_sigmask(SIG_SETMASK, &none, NULL);
    execv(daemon->program, build_arguments(daemon));
    exit_with_errno(daemon);
}

/* ---- failures -------------------------------------------------------------------------------- */

int
sandbox_daemon_exit_error(const struct sandbox_daemon *daemon, int status)
{
    if (WIFSIGNALED(status))
        return err_set(BUS_ERR_SYSTEM, BUSD " was killed by signal %d", WTERMSIG(status));

    /* The log is removed with the sandbox, so quote its last line, which has the reason. */
    char line[4096] = "its log is empty";
    FILE *log = fopen(daemon->log, "re");
    if (log) {
        while (fgets(line, sizeof line, log))
            line[strcspn(line, "\n")] = '\0';
        fclose(log);
    }
    return err_set(BUS_ERR_SYSTEM, BUSD " exited with status %d: %s", WEXITSTATUS(status), line);
}
