/* SPDX-License-Identifier: Apache-2.0
 * The supervisor of a sandbox, and the calls that talk to it; see supervisor.h.
 *
 * A connection to SANDBOX_RESTART_SOCKET requests a restart. The supervisor answers it, and the
 * first start, with one packet: the text of an error, or an empty string.
 */
#include "busctl/sandbox/supervisor.h"

#include "base/err.h"
#include "base/programs.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

struct supervisor {
    struct sandbox_daemon *daemon;
    pid_t busd;      /* 0 while it does not run */
    int busd_status; /* from waitpid(), after EVENT_BUSD_ENDED */
    int owner_fd;    /* the socket to busctl */
    int sigchld_fd, notify_fd, restart_fd;
};

enum event { EVENT_READABLE, EVENT_BUSD_ENDED, EVENT_OWNER_ENDED };

pid_t
sandbox_fork_dependent(void)
{
    pid_t parent = getpid(), pid = fork();

    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, (long)SIGKILL);
        if (getppid() != parent) /* it has ended before the call above */
            _exit(EXIT_FAILURE);
    }
    return pid;
}

static void
send_result(int fd, int rc)
{
    const char *text = rc < 0 ? err_text() : "";

    (void)send(fd, text, strlen(text) + 1, MSG_NOSIGNAL);
}

static int
fail_sandbox_ended(void)
{
    return err_set(BUS_ERR_SYSTEM, "the sandbox ended before " BUSD " was ready");
}

static int
receive_result(int fd)
{
    char text[ERR_TEXT_BYTES_MAX + 1] = "";

    if (recv(fd, text, sizeof text - 1, 0) <= 0)
        return fail_sandbox_ended();
    return text[0] ? err_set(BUS_ERR_SYSTEM, "%s", text) : 0;
}

/* ---- in the supervisor ----------------------------------------------------------------------- */

/** Waits until `fd` (-1: none) is readable, or until busd or busctl has ended. */
static enum event
await_event(struct supervisor *self, int fd)
{
    struct pollfd fds[] = {
        {self->owner_fd, POLLIN, 0},
        {self->sigchld_fd, POLLIN, 0},
        {fd, POLLIN, 0},
    };

    for (;;) {
        struct signalfd_siginfo info;

        if (poll(fds, sizeof fds / sizeof fds[0], -1) < 0)
            continue;
        if (fds[0].revents)
            return EVENT_OWNER_ENDED;
        if (read(self->sigchld_fd, &info, sizeof info) > 0 &&
            waitpid(-1, &self->busd_status, WNOHANG) > 0) {
            self->busd = 0;
            return EVENT_BUSD_ENDED;
        }
        if (fds[2].revents)
            return EVENT_READABLE;
    }
}

/** Reads all pending notifications of busd. Returns true if one says that it is ready. */
static bool
read_notifications(const struct supervisor *self)
{
    char text[256];
    bool is_ready = false;

    for (ssize_t length; (length = recv(self->notify_fd, text, sizeof text - 1, 0)) >= 0;) {
        text[length] = '\0';
        is_ready |= strstr(text, "READY=1") != NULL;
    }
    return is_ready;
}

static int
start_busd(struct supervisor *self)
{
    (void)read_notifications(self); /* those of the previous busd */

    pid_t pid = sandbox_fork_dependent();
    if (pid < 0)
        return err_sys(errno, "cannot start " BUSD);
    if (pid == 0)
        sandbox_daemon_exec(self->daemon);
    self->busd = pid;

    do {
        enum event event = await_event(self, self->notify_fd);
        if (event == EVENT_OWNER_ENDED)
            return fail_sandbox_ended();
        if (event == EVENT_BUSD_ENDED)
            return sandbox_daemon_exit_error(self->daemon, self->busd_status);
    } while (!read_notifications(self));
    return 0;
}

static int
restart_busd(struct supervisor *self)
{
    if (self->busd) {
        kill(self->busd, SIGTERM);
        kill(self->busd, SIGCONT); /* the test may have paused it */
        if (await_event(self, -1) == EVENT_OWNER_ENDED)
            return fail_sandbox_ended();
    }
    return start_busd(self);
}

/** Returns when busctl has ended. */
static void
serve_restarts(struct supervisor *self, const struct ctl *ctl)
{
    for (enum event event; (event = await_event(self, self->restart_fd)) != EVENT_OWNER_ENDED;) {
        /* A restart would hide the crash, or end an outage that the test has caused on purpose. */
        if (event == EVENT_BUSD_ENDED) {
            (void)sandbox_daemon_exit_error(self->daemon, self->busd_status);
            ctl_note(ctl, "%s", err_text());
            continue;
        }

        int client = accept4(self->restart_fd, NULL, NULL, SOCK_CLOEXEC);
        if (client >= 0) {
            send_result(client, restart_busd(self));
            close(client);
        }
    }
}

/** Returns a non-blocking socket at the entry `name` of the directory, or an error. */
static int
bind_socket(const struct sandbox_dir *dir, const char *name, int type)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s%s", dir->path, name);

    int fd = socket(AF_UNIX, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 || bind(fd, (struct sockaddr *)&address, sizeof address) < 0 ||
        (type != SOCK_DGRAM && listen(fd, SOMAXCONN) < 0))
        return err_sys(errno, "cannot create the socket %s", address.sun_path);
    return fd;
}

/** The descriptors stay open until the supervisor exits, which it does after an error too. */
static int
open_descriptors(struct supervisor *self)
{
    sigset_t sigchld;
    sigemptyset(&sigchld);
    sigaddset(&sigchld, SIGCHLD);
    self->sigchld_fd = signalfd(-1, &sigchld, SFD_CLOEXEC | SFD_NONBLOCK);
    if (self->sigchld_fd < 0)
        return err_sys(errno, "cannot create a signalfd");

    self->notify_fd = bind_socket(&self->daemon->dir, SANDBOX_NOTIFY_SOCKET, SOCK_DGRAM);
    if (self->notify_fd < 0)
        return self->notify_fd;

    self->restart_fd = bind_socket(&self->daemon->dir, SANDBOX_RESTART_SOCKET, SOCK_SEQPACKET);
    return self->restart_fd < 0 ? self->restart_fd : 0;
}

static _Noreturn void
supervise(const struct ctl *ctl, struct sandbox_daemon *daemon, int owner_fd)
{
    struct supervisor self = {.daemon = daemon, .owner_fd = owner_fd};

    /* A signal that ends the test, or all processes named busctl, must not prevent the removal. */
    sigset_t all;
    sigfillset(&all);
    sigdelset(&all, SIGBUS); /* a blocked fault would bypass the guard in sandbox_dir_remove() */
    pthread_sigmask(SIG_BLOCK, &all, NULL);
    setsid();
    prctl(PR_SET_NAME, "bus-supervisor");

    int rc = open_descriptors(&self);
    if (rc == 0)
        rc = start_busd(&self);
    send_result(owner_fd, rc);
    if (rc == 0)
        serve_restarts(&self, ctl);

    /* A clean shutdown would only flush files that are about to be removed. */
    if (self.busd) {
        kill(self.busd, SIGKILL);
        waitpid(self.busd, NULL, 0);
    }
    (void)sandbox_dir_remove(&daemon->dir); /* busctl tries again, and reports a failure */
    _exit(EXIT_SUCCESS);
}

/* ---- in other processes ---------------------------------------------------------------------- */

int
sandbox_supervisor_start(
    struct sandbox_supervisor *supervisor, const struct ctl *ctl, struct sandbox_daemon *daemon)
{
    int pair[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, pair) < 0)
        return err_sys(errno, "cannot create a socket for the supervisor");

    *supervisor = (struct sandbox_supervisor){.pid = fork(), .fd = pair[0]};
    if (supervisor->pid == 0) {
        close(pair[0]);
        supervise(ctl, daemon, pair[1]);
    }
    int rc = supervisor->pid < 0 ? err_sys(errno, "cannot start the supervisor") : 0;
    close(pair[1]);

    if (rc == 0)
        rc = receive_result(supervisor->fd);
    if (rc < 0)
        sandbox_supervisor_stop(supervisor);
    return rc;
}

void
sandbox_supervisor_stop(struct sandbox_supervisor *supervisor)
{
    close(supervisor->fd);
    if (supervisor->pid > 0)
        waitpid(supervisor->pid, NULL, 0);
}

int
sandbox_request_restart(const char *bus_socket)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const char *slash = strrchr(bus_socket, '/');

    if (!slash || slash - bus_socket >= SANDBOX_DIR_BYTES)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "%s is not in a running sandbox", bus_socket);
    snprintf(address.sun_path, sizeof address.sun_path, "%.*s" SANDBOX_RESTART_SOCKET,
        (int)(slash - bus_socket), bus_socket);

    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return err_sys(errno, "cannot create a socket");

    int rc;
    if (connect(fd, (struct sockaddr *)&address, sizeof address) == 0)
        rc = receive_result(fd);
    else
        rc = err_sys(errno, "%s is not in a running sandbox: cannot connect to %s", bus_socket,
            address.sun_path);
    close(fd);
    return rc;
}
