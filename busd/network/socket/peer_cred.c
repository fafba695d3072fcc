/* SPDX-License-Identifier: Apache-2.0
 * Peer credentials, from SO_PEERCRED, SO_PEERGROUPS and /proc.
 */
#include "network/socket/peer_cred.h"

#include "api/request/session.h"
#include "base/err.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#ifndef SO_PEERGROUPS
#define SO_PEERGROUPS 59
#endif

static int
read_groups(int fd, gid_t primary, struct session *session)
{
    socklen_t bytes = 0;
    /* Query the size first, which fails with ERANGE if there are any groups. Kernels before 4.13
     * lack SO_PEERGROUPS; only the primary group is known then. */
    /* NOLINTNEXTLINE(*.StdCLibraryFunctions): a buffer of no bytes may be NULL */
    if (getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, NULL, &bytes) < 0 && errno != ERANGE &&
        errno != ENOPROTOOPT)
        return err_sys(errno, "SO_PEERGROUPS");

    session->groups = malloc(sizeof primary + bytes);
    if (!session->groups)
        return err_no_memory();
    session->groups[0] = primary;
    if (bytes > 0 && getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, session->groups + 1, &bytes) < 0)
        return err_sys(errno, "SO_PEERGROUPS");

    session->group_count = 1 + (int)(bytes / sizeof primary);
    gids_sort(session->groups, (size_t)session->group_count);
    return 0;
}

/** Returns true if /proc belongs to this process's PID namespace. */
static bool
proc_is_ours(void)
{
    char self[16], text[16];
    ssize_t n = readlink("/proc/self", text, sizeof text - 1);
    text[n > 0 ? n : 0] = '\0';
    snprintf(self, sizeof self, "%d", (int)getpid());
    return strcmp(text, self) == 0;
}

/**
 * Returns true if a process is in our PID namespace, and false if it is in a nested one or that
 * cannot be determined. (A process in a parent or sibling namespace has no pid here.) The NSpid
 * line of its status file lists its pid in each namespace, from ours inwards.
 */
static bool
in_our_pid_namespace(pid_t pid)
{
    char path[32], line[256];
    bool one = false;
    if (pid <= 0 || !proc_is_ours())
        return false;

    snprintf(path, sizeof path, "/proc/%d/status", (int)pid);
    FILE *status = fopen(path, "re");
    if (!status)
        return false;

    while (fgets(line, sizeof line, status)) {
        int seen, id, more;
        if (strncmp(line, "NSpid:", 6) != 0)
            continue;
        seen = sscanf(line + 6, "%d %d", &id, &more);
        one = seen == 1 && id == pid;
        break;
    }
    fclose(status);
    return one;
}

static int
read_socket_name(int fd, struct session *session)
{
    struct sockaddr_un address = {0};
    socklen_t bytes = sizeof address;
    if (getpeername(fd, (struct sockaddr *)&address, &bytes) < 0)
        return err_sys(errno, "getpeername");

    /* An abstract address begins with a NUL. Those that the kernel assigns have five digits. */
    if (address.sun_path[0] == '\0')
        memcpy(session->socket_name, address.sun_path + 1, sizeof session->socket_name - 1);
    return 0;
}

int
peer_cred_read(int fd, struct session *session)
{
    struct ucred cred;
    socklen_t bytes = sizeof cred;
    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &cred, &bytes) < 0)
        return err_sys(errno, "SO_PEERCRED");

    session->uid = cred.uid;
    session->pid = cred.pid;
    session->same_pid_namespace = in_our_pid_namespace(cred.pid);

    int rc = read_socket_name(fd, session);
    return rc < 0 ? rc : read_groups(fd, cred.gid, session);
}
