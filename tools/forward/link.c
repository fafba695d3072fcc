/* SPDX-License-Identifier: Apache-2.0
 * What both directions of a link share; see link.h.
 */
#include "forward/link.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "record/crc32c.h"

#include <errno.h>
#include <malloc.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum { STOP_TIMEOUT_S = 5 };

static volatile sig_atomic_t is_stopping;
static int wake_fd = -1;

void
link_check_memory(bool has_succeeded)
{
    if (has_succeeded)
        return;
    trace(TRACE_ERROR, "out of memory");
    _Exit(EXIT_FAILURE);
}

void *
link_alloc(size_t count, size_t size)
{
    void *memory = calloc(count, size);
    link_check_memory(memory != NULL);
    return memory;
}

/* The caller frees `*config`, also after an error. */
static int
build_config(const char *const *pairs, struct bus_config **config)
{
    *config = bus_config_new();
    int rc = *config ? 0 : err_no_memory();
    for (; rc == 0 && pairs[0]; pairs += 2)
        rc = bus_config_set(*config, pairs[0], pairs[1]);
    return rc;
}

int
link_open_consumer(
    const struct link *link, const char *const *settings, struct bus_consumer **consumer)
{
    struct bus_config *config;
    int rc = build_config(settings, &config);
    if (rc == 0)
        rc = bus_consumer_open(link->bus, config, consumer);
    bus_config_free(&config);
    return rc;
}

int
link_open_producer(
    const struct link *link, const char *suffix, int timeout_ms, struct bus_producer **producer)
{
    char id[NAME_BYTES];
    snprintf(id, sizeof id, "%s%s", link->name, suffix);
    const char *const settings[] = {"direct", *suffix ? "auto" : "never", "linger.ms", "2",
        "compression.type", "zstd", "max.block.ms", "5000",
        link->is_exactly_once ? "transactional.id" : NULL, id, NULL};

    struct bus_config *config;
    int rc = build_config(settings, &config);
    if (rc == 0)
        rc = bus_producer_open(link->bus, config, producer);
    bus_config_free(&config);

    /* A link flushes before it stores its position, and repeats what it has not flushed. */
    if (rc == 0)
        bus_producer_exempt(*producer, BUS_EXEMPT_FROM_PROGRESS | BUS_EXEMPT_FROM_EXIT);

    if (rc == 0 && link->is_exactly_once && (rc = bus_transaction_init(*producer, timeout_ms)) < 0)
        bus_producer_close(producer, 0);
    return rc;
}

static void
on_log(void *context, enum bus_log_level level, const char *message)
{
    (void)context;
    if (level <= BUS_LOG_INFO)
        trace((enum trace_level)level, "%s", message);
}

/*
 * Returns a checksum of what is forwarded and where to, whatever the order of the selectors. It is
 * part of the client id, by which the owner distinguishes a standby from a different link.
 */
static unsigned
hash_arguments(const struct link *link)
{
    uint32_t route = crc32c_extend(link->is_inbound, link->address, strlen(link->address) + 1);
    route = crc32c_extend(route, link->prefix, strlen(link->prefix) + 1);

    uint32_t sum = 0;
    for (size_t i = 0; i < link->selector_count; i++)
        sum += crc32c_extend(route, link->selectors[i], strlen(link->selectors[i]));
    return sum;
}

uint32_t
link_identity(const struct link *link)
{
    uint32_t crc = crc32c_extend(link->is_inbound, link->local_id, strlen(link->local_id));
    return crc32c_extend(crc, link->name, strlen(link->name)) | 1;
}

int
link_connect(struct link *link, const char *socket)
{
    snprintf(link->client_id, sizeof link->client_id, "shmbus-forward-%08x", hash_arguments(link));
    struct bus_config *config;
    struct bus_status status = {0};
    int rc = build_config(
        (const char *[]){"client.id", link->client_id, "socket.path", socket, NULL}, &config);

    while (rc == 0 && !link_is_stopping()) {
        rc = link->bus ? 0 : bus_open(config, &link->bus);
        if (rc == 0)
            rc = bus_status_fetch(link->bus, &status);
        if (rc != -BUS_ERR_DAEMON_UNAVAILABLE && !bus_err_retriable(rc))
            break;

        trace(TRACE_WARNING, "waiting for busd: %s", err_text());
        link_wait(-1, RETRY_MS_MIN);
        rc = 0;
    }

    bus_config_free(&config);
    snprintf(link->local_id, sizeof link->local_id, "%s", status.cluster_id);
    if (link->bus)
        bus_on_log(link->bus, on_log, NULL);
    return rc;
}

static void
on_signal(int number)
{
    /* A call of librdkafka cannot be interrupted, and may outlast the stop. Exit at the alarm or at
     * a second signal. That loses nothing, since the next start uses the stored positions. */
    if (number == SIGALRM || is_stopping)
        _exit(0);

    is_stopping = true;
    alarm(STOP_TIMEOUT_S);
}

int
link_init_process(void)
{
    const struct sigaction action = {.sa_handler = on_signal};
    sigaction(SIGTERM, &action, NULL);
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGALRM, &action, NULL);
    signal(SIGPIPE, SIG_IGN);

    wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return wake_fd < 0 ? err_sys(errno, "cannot create an eventfd") : 0;
}

bool
link_is_stopping(void)
{
    return is_stopping;
}

int
link_wake_fd(void)
{
    return wake_fd;
}

void
link_wake(void)
{
    eventfd_write(wake_fd, 1);
}

void
link_wait(int fd, int timeout_ms)
{
    struct pollfd fds[] = {{.fd = wake_fd, .events = POLLIN}, {.fd = fd, .events = POLLIN}};
    if (poll(fds, 2, timeout_ms) > 0 && fds[0].revents)
        eventfd_read(wake_fd, &(eventfd_t){0});
}

void
link_release_memory(void)
{
#ifdef __GLIBC__
    malloc_trim(0);
#endif
}
