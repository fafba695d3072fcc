/* SPDX-License-Identifier: Apache-2.0
 * Starts and stops the demo's busd.
 */
#include "demo/daemon.h"

#include "demo/process.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <glob.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { POLL_MS = 100 };

static int
report_errno(const char *what)
{
    fprintf(stderr, "demo: %s: %s\n", what, strerror(errno));
    return -1;
}

int
demo_daemon_prepare(struct demo_daemon *daemon, const char *program)
{
    *daemon = (struct demo_daemon){.program = program};
    snprintf(daemon->dir, sizeof daemon->dir, "/var/tmp/shmbus-demo-XXXXXX");
    if (!mkdtemp(daemon->dir))
        return report_errno("cannot create a directory in /var/tmp");
    snprintf(daemon->socket, sizeof daemon->socket, "%s/bus.sock", daemon->dir);
    return 0;
}

int
demo_reserve_port(int *port)
{
    /* The socket stays open and never listens. With SO_REUSEADDR, busd can bind the same port, but
     * the kernel gives it to no other connection while busd is down. */
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof address;
    int on = 1, fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || bind(fd, (struct sockaddr *)&address, size) < 0 ||
        setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) < 0 ||
        getsockname(fd, (struct sockaddr *)&address, &size) < 0)
        return report_errno("cannot find a free port on 127.0.0.1");

    *port = ntohs(address.sin_port);
    return 0;
}

int
demo_daemon_save_token(struct demo_daemon *daemon, const char *token)
{
    snprintf(daemon->token, sizeof daemon->token, "%s/token", daemon->dir);
    int fd = open(daemon->token, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    int rc = fd < 0 || dprintf(fd, "%s\n", token) < 0 ? report_errno(daemon->token) : 0;
    if (fd >= 0)
        close(fd);
    return rc;
}

static int
notify_socket(const struct demo_daemon *daemon, struct sockaddr_un *address)
{
    *address = (struct sockaddr_un){.sun_family = AF_UNIX};
    snprintf(address->sun_path, sizeof address->sun_path, "%s/notify", daemon->dir);
    unlink(address->sun_path);

    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && bind(fd, (struct sockaddr *)address, sizeof *address) == 0)
        return fd;
    if (fd >= 0)
        close(fd);
    return report_errno("cannot create the notification socket");
}

/* Runs busd without a configuration file or Kafka listener, which might conflict with others. */
static void
exec_busd(const struct demo_daemon *daemon, const char *notify)
{
    char data[96], log_path[96], listener[48], http[48];
    snprintf(data, sizeof data, "%s/data", daemon->dir);
    snprintf(log_path, sizeof log_path, "%s/busd.log", daemon->dir);

    int fd = open(log_path, O_WRONLY | O_CREAT | O_APPEND, 0600);
    if (fd >= 0)
        dup2(fd, STDERR_FILENO);
    setenv("NOTIFY_SOCKET", notify, 1);

    const char *argv[20] = {daemon->program, "--data", data, "--socket", daemon->socket, "--config",
        "/dev/null", "--set", "listeners="};
    size_t count = 9;
    if (daemon->port != 0) {
        snprintf(listener, sizeof listener, "cluster.listener=127.0.0.1:%d", daemon->port);
        argv[count++] = "--set";
        argv[count++] = listener;
    }
    if (daemon->http_port != 0) {
        snprintf(http, sizeof http, "http.listener=127.0.0.1:%d", daemon->http_port);
        argv[count++] = "--set";
        argv[count++] = http;
        /* The demo often runs with sudo, and so not as the browser's user. */
        argv[count++] = "--set";
        argv[count++] = "http.anonymous.access=read";
        /* For the console's list of clients. HTTP is read-only, and there is no Kafka listener. */
        argv[count++] = "--set";
        argv[count++] = "allow.everyone.if.no.acl.found=true";
    }
    if (daemon->token[0] != '\0') {
        argv[count++] = "--join";
        argv[count++] = daemon->token;
    }

    execv(daemon->program, (char *const *)argv);
    report_errno(daemon->program);
    _exit(127);
}

static bool
has_exited(pid_t pid)
{
    siginfo_t info = {0};
    return waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT) < 0 || info.si_pid != 0;
}

static int
wait_until_ready(int fd, pid_t pid)
{
    char text[256];
    struct pollfd event = {.fd = fd, .events = POLLIN};
    for (int waited_ms = 0; waited_ms < DEMO_TIMEOUT_MS && !has_exited(pid); waited_ms += POLL_MS) {
        ssize_t got = poll(&event, 1, POLL_MS) > 0 ? recv(fd, text, sizeof text - 1, 0) : 0;
        text[got > 0 ? got : 0] = '\0';
        if (strstr(text, "READY=1"))
            return 0;
    }
    return -1;
}

int
demo_daemon_start(struct demo_daemon *daemon, double *ready_ms)
{
    struct sockaddr_un address;
    struct timespec start, end;
    int fd = notify_socket(daemon, &address);
    if (fd < 0)
        return -1;

    clock_gettime(CLOCK_MONOTONIC, &start);
    daemon->pid = demo_fork();
    if (daemon->pid == 0)
        exec_busd(daemon, address.sun_path);
    int rc = daemon->pid < 0 ? -1 : wait_until_ready(fd, daemon->pid);
    close(fd);
    if (rc < 0) {
        fprintf(
            stderr, "demo: %s failed to start; see %s/busd.log\n", daemon->program, daemon->dir);
        return -1;
    }

    clock_gettime(CLOCK_MONOTONIC, &end);
    *ready_ms =
        (double)(end.tv_sec - start.tv_sec) * 1e3 + (double)(end.tv_nsec - start.tv_nsec) / 1e6;
    return 0;
}

void
demo_daemon_stop(struct demo_daemon *daemon, int signal)
{
    if (daemon->pid <= 0)
        return;
    kill(daemon->pid, signal);
    waitpid(daemon->pid, NULL, 0);
    daemon->pid = 0;
}

static int
remove_one(const char *path, const struct stat *status, int kind, struct FTW *where)
{
    (void)status;
    (void)kind;
    (void)where;
    return remove(path);
}

/* The name of the directory in /dev/shm has the instance id from the file `format`. */
static void
remove_shared_memory(const struct demo_daemon *daemon)
{
    char path[96], line[96], instance[33] = "";
    snprintf(path, sizeof path, "%s/data/format", daemon->dir);
    FILE *file = fopen(path, "re");
    if (!file)
        return;

    while (fgets(line, sizeof line, file) && sscanf(line, "instance %32[0-9a-f]", instance) != 1)
        continue;
    fclose(file);

    glob_t found;
    snprintf(path, sizeof path, "/dev/shm/shmbus-%s-*", instance);
    if (instance[0] == '\0' || glob(path, 0, NULL, &found) != 0)
        return;

    /* Any user can create a matching directory, and put a link into it while it is removed. So
     * remove only the directories of this user. */
    struct stat status;
    for (size_t i = 0; i < found.gl_pathc; i++)
        if (lstat(found.gl_pathv[i], &status) == 0 && status.st_uid == geteuid())
            nftw(found.gl_pathv[i], remove_one, 16, FTW_DEPTH | FTW_PHYS);
    globfree(&found);
}

void
demo_daemon_clean(struct demo_daemon *daemon)
{
    remove_shared_memory(daemon);
    nftw(daemon->dir, remove_one, 16, FTW_DEPTH | FTW_PHYS);
}
