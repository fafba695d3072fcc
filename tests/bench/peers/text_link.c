/* SPDX-License-Identifier: Apache-2.0
 * A buffered client for line-based protocols.
 */
#include "bench/peers/peers.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

enum { BUFFER_BYTES = 1 << 18 };

struct text_link {
    int fd;
    size_t at, end; /* the unread part of the buffer */
    char buffer[BUFFER_BYTES + 1];
};

void
peer_fail(const char *what, const char *reason)
{
    fprintf(stderr, "bench_peers: %s: %s\n", what, reason);
    exit(1);
}

static int
connect_unix(const char *path)
{
    struct sockaddr_un to = {.sun_family = AF_UNIX};
    snprintf(to.sun_path, sizeof to.sun_path, "%s", path);
    int fd = socket(AF_UNIX, SOCK_STREAM, 0);
    return connect(fd, (struct sockaddr *)&to, sizeof to) < 0 ? -1 : fd;
}

static int
connect_tcp(const char *port)
{
    struct sockaddr_in to = {.sin_family = AF_INET,
        .sin_port = htons((uint16_t)strtoul(port, NULL, 10)),
        .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    return connect(fd, (struct sockaddr *)&to, sizeof to) < 0 ? -1 : fd;
}

struct text_link *
text_open(const char *address)
{
    struct text_link *link = calloc(1, sizeof *link);
    if (!link)
        peer_fail(address, "out of memory");
    link->fd = address[0] == '/' ? connect_unix(address) : connect_tcp(address);
    if (link->fd < 0)
        peer_fail(address, strerror(errno));
    return link;
}

char *
text_repeat(const char *head, const char *value, size_t size, int count, size_t *bytes)
{
    size_t head_size = strlen(head), one = head_size + size + 2;
    char *commands = malloc(one * (size_t)count);
    if (!commands)
        peer_fail(head, "out of memory");
    for (int i = 0; i < count; i++) {
        char *to = commands + one * (size_t)i;
        memcpy(to, head, head_size);
        memcpy(to + head_size, value, size);
        memcpy(to + head_size + size, "\r\n", 2);
    }
    *bytes = one * (size_t)count;
    return commands;
}

void
text_send(struct text_link *link, const void *bytes, size_t size)
{
    const char *from = bytes;
    while (size > 0) {
        ssize_t sent = send(link->fd, from, size, MSG_NOSIGNAL);
        if (sent < 0)
            peer_fail("send", strerror(errno));
        from += sent;
        size -= (size_t)sent;
    }
}

/* Receives more data into the buffer. */
static void
fill(struct text_link *link)
{
    if (link->at > 0) {
        memmove(link->buffer, link->buffer + link->at, link->end - link->at);
        link->end -= link->at;
        link->at = 0;
    }
    ssize_t got = recv(link->fd, link->buffer + link->end, BUFFER_BYTES - link->end, 0);
    if (got <= 0)
        peer_fail("receive", got < 0 ? strerror(errno) : "the server closed the connection");
    link->end += (size_t)got;
}

char *
text_line(struct text_link *link)
{
    char *end;
    while (!(end = memchr(link->buffer + link->at, '\n', link->end - link->at)))
        fill(link);
    char *line = link->buffer + link->at;
    link->at = (size_t)(end - link->buffer) + 1;
    if (end > line && end[-1] == '\r')
        end--;
    *end = '\0';
    return line;
}

void
text_skip(struct text_link *link, size_t size)
{
    while (link->end - link->at < size) {
        size -= link->end - link->at;
        link->at = link->end;
        fill(link);
    }
    link->at += size;
}

void
text_close(struct text_link *link)
{
    close(link->fd);
    free(link);
}
