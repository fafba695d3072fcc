/* SPDX-License-Identifier: Apache-2.0
 * Opening and closing a `struct bus`, locating busd's socket, and counting attachments.
 */
#include "client/bus.h"

#include "base/backoff.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "client/metadata_watch.h"
#include "client/outputs.h"
#include "client/router.h"
#include "config.h"
#include "process/checkers.h"
#include "process/fd.h"
#include "process/fork.h"
#include "shm/broker_page.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

const char *
bus_version(void)
{
    return PACKAGE_VERSION;
}

/* A directory in /tmp that another user created could contain an impostor's socket. */
static bool
is_trusted_dir(const char *dir)
{
    struct stat status;
    return lstat(dir, &status) == 0 && S_ISDIR(status.st_mode) &&
           (status.st_uid == geteuid() || status.st_uid == 0);
}

static bool
is_own_dir(const char *dir)
{
    struct stat status;
    return stat(dir, &status) == 0 && status.st_uid == geteuid();
}

enum {
    DIR_BYTES_MAX = 200,
    DAEMON_BACKOFF_MS_MIN = 10, /* between attempts to connect during daemon.wait.ms */
};

/* The default socket paths that apply to this process, in the order in which they are tried. */
struct socket_paths {
    char paths[4][SETTINGS_STRING_BYTES_MAX];
    int count;
};

static void
add_candidate(struct socket_paths *candidates, const char *dir)
{
    snprintf(
        candidates->paths[candidates->count++], SETTINGS_STRING_BYTES_MAX, "%.200s/bus.sock", dir);
}

static void
default_socket_paths(struct socket_paths *candidates)
{
    char dir[DIR_BYTES_MAX];
    const char *runtime = secure_getenv("XDG_RUNTIME_DIR");
    candidates->count = 0;

    if (geteuid() == 0)
        add_candidate(candidates, "/run/shmbus");
    if (runtime && *runtime == '/' && strlen(runtime) < sizeof dir - sizeof "/shmbus") {
        snprintf(dir, sizeof dir, "%s/shmbus", runtime);
        add_candidate(candidates, dir);
    }
    snprintf(dir, sizeof dir, "/tmp/shmbus-%u", (unsigned)geteuid());
    if (is_trusted_dir(dir))
        add_candidate(candidates, dir);
    if (geteuid() != 0)
        add_candidate(candidates, "/run/shmbus");

    /* Under cron, sudo or su, XDG_RUNTIME_DIR is unset or is that of another user. The user's own
     * directory comes last, so that a service which uses the system's busd does not change over
     * when its user logs in and starts another one. */
    if (!runtime || !is_own_dir(runtime)) {
        snprintf(dir, sizeof dir, "/run/user/%u/shmbus", (unsigned)geteuid());
        add_candidate(candidates, dir);
    }
}

/*
 * If socket.path is unset, picks $BUS_SOCKET or the first default path that exists. If none exists,
 * picks the first one, so that the error message has a path to name.
 */
static void
find_socket(char path[SETTINGS_STRING_BYTES_MAX])
{
    struct socket_paths candidates;
    if (*path)
        return;

    /* The caller of a setuid program must not choose the daemon that it trusts. */
    const char *from_environment = secure_getenv("BUS_SOCKET");
    if (from_environment && *from_environment) {
        snprintf(path, SETTINGS_STRING_BYTES_MAX, "%s", from_environment);
        return;
    }

    default_socket_paths(&candidates);
    int index = 0;
    while (index < candidates.count && access(candidates.paths[index], F_OK) != 0)
        index++;
    memcpy(path, candidates.paths[index < candidates.count ? index : 0], SETTINGS_STRING_BYTES_MAX);
}

/* Prefixes `path` with `dir`, unless that is inaccessible or too long for a socket address. */
static bool
prepend_dir(const char *dir, char *path)
{
    char joined[sizeof((struct sockaddr_un *)0)->sun_path];
    struct stat status;
    int length = snprintf(joined, sizeof joined, "%s/%s", strcmp(dir, "/") == 0 ? "" : dir, path);
    if (length < 0 || (size_t)length >= sizeof joined || stat(dir, &status) < 0)
        return false;
    memcpy(path, joined, (size_t)length + 1);
    return true;
}

/* Makes a relative socket path independent of the working directory, for later connections. */
static void
resolve_socket(struct bus *bus)
{
    char dir[DIR_BYTES_MAX], *path = bus->settings.socket_path;
    if (getcwd(dir, sizeof dir) && prepend_dir(dir, path))
        return;

    /* The working directory's name is too long or inaccessible, so refer to it by a descriptor. */
    fd_begin();
    bus->start_dir = fd_adopt(open(".", O_PATH | O_CLOEXEC));
    fd_end();
    snprintf(dir, sizeof dir, "/proc/self/fd/%d", bus->start_dir);
    (void)prepend_dir(dir, path); /* otherwise only the relative path can work */
}

/* Connects within daemon.wait.ms. Each attempt searches again: busd may appear at any path. */
static int
connect_to_daemon(struct bus *bus)
{
    struct settings *settings = &bus->settings;
    bool has_path = *settings->socket_path != '\0', has_resolved = false;
    int64_t deadline_ns = settings->daemon_wait_ms < 0
                              ? INT64_MAX
                              : clock_mono_ns() + settings->daemon_wait_ms * NS_PER_MS;

    for (struct backoff backoff = {0};;) {
        if (!has_path)
            *settings->socket_path = '\0';
        find_socket(settings->socket_path);
        /* A relative path comes from the settings or the environment, so no search will change
         * it. */
        if (!has_resolved && *settings->socket_path != '/') {
            resolve_socket(bus);
            has_path = has_resolved = true;
        }

        int rc = conn_open(NULL, settings, &bus->conn);
        if (rc == -BUS_ERR_NETWORK_EXCEPTION)
            rc = -BUS_ERR_DAEMON_UNAVAILABLE;

        /* A busd that is recovering its logs may listen before it responds. */
        if ((rc != -BUS_ERR_DAEMON_UNAVAILABLE && rc != -BUS_ERR_TIMED_OUT) ||
            clock_mono_ns() >= deadline_ns)
            return rc;
        backoff_wait(&backoff, DAEMON_BACKOFF_MS_MIN * NS_PER_MS,
            settings->reconnect_backoff_max_ms * NS_PER_MS, deadline_ns);
    }
}

int
bus_open(const struct bus_config *config, struct bus **bus)
{
    struct bus *created = calloc(1, sizeof *created);
    *bus = NULL;
    if (!created)
        return err_no_memory();

    created->fork_depth = fork_depth;
    created->start_dir = -1;
    settings_from_config(config, &created->settings);
    if (!*created->settings.client_id)
        snprintf(created->settings.client_id, sizeof created->settings.client_id, "%.249s",
            program_invocation_short_name);

    atomic_init(&created->references, 1);
    created->config = settings_copy_config(config);
    int rc = created->config ? router_new(&created->router) : -BUS_ERR_NO_MEMORY;
    if (rc == 0)
        rc = connect_to_daemon(created);
    if (rc == 0)
        rc = outputs_open(created->settings.socket_path, &created->outputs);
    if (rc < 0) {
        conn_close(&created->conn);
        router_free(&created->router);
        fd_close(created->start_dir);
        bus_config_free(&created->config);
        free(created);
        return rc;
    }

    pthread_mutex_init(&created->attachment_refs_lock, NULL);
    pthread_mutex_init(&created->broker_page_lock, NULL);
    positions_init(&created->positions, created);
    client_log_init(created);
    *bus = created;
    return 0;
}

static void
free_connection(struct bus *old)
{
    router_free(&old->router);
    metadata_watch_free(atomic_load_explicit(&old->metadata_watch, memory_order_relaxed));
    struct conn *conn = old->conn; /* its thread may use the field until it has stopped */
    conn_close(&conn);
    fd_close(old->start_dir);
    positions_fini(&old->positions);
    outputs_close(&old->outputs);

    while (old->attachment_refs) {
        struct attachment_ref *ref = old->attachment_refs;
        HASH_DEL(old->attachment_refs, ref);
        free(ref);
    }

    pthread_mutex_destroy(&old->attachment_refs_lock);
    shm_broker_page_unmap(atomic_load_explicit(&old->broker_page, memory_order_relaxed));
    pthread_mutex_destroy(&old->broker_page_lock);
    client_log_fini(old);
    bus_config_free(&old->config);
    free(old);
}

struct bus *
client_ref(struct bus *bus)
{
    /* Relaxed: the caller has a reference already. */
    atomic_fetch_add_explicit(&bus->references, 1, memory_order_relaxed);
    return bus;
}

void
client_unref(struct bus *bus)
{
    client_log_flush(bus);

    tsan_release(&bus->references);
    /* Acq_rel: pairs with itself, so that every use precedes the free. */
    if (atomic_fetch_sub_explicit(&bus->references, 1, memory_order_acq_rel) > 1)
        return;
    tsan_acquire(&bus->references);
    free_connection(bus);
}

void
bus_close(struct bus **bus)
{
    struct bus *old = *bus;
    *bus = NULL;
    if (!old || fork_is_inherited(old->fork_depth))
        return;
    client_log_remove_callback(old); /* the application has no other way left to remove it */
    client_unref(old);
}

int
client_get_settings(
    const struct bus *bus, const struct bus_config *config, struct settings *settings)
{
    *settings = bus->settings;
    return settings_override(settings, bus->config, config);
}

bool
bus_connected(const struct bus *bus)
{
    return !fork_is_inherited(bus->fork_depth) && conn_is_connected(bus->conn);
}

int
bus_wait_connected(struct bus *bus, int timeout_ms)
{
    if (fork_is_inherited(bus->fork_depth))
        return fork_error();

    int64_t deadline_ns = timeout_ms < 0 ? INT64_MAX / 2 : clock_mono_ns() + timeout_ms * NS_PER_MS;
    return conn_await(bus->conn, deadline_ns);
}

int
bus_grace_ms(const struct bus *bus)
{
    int64_t since_ms = atomic_load_explicit(&bus->disconnected_ms, memory_order_relaxed);
    int64_t absent_ms = since_ms > 0 ? clock_mono_ms() - since_ms : 0;
    return (int)max_i64(BUS_GRACE_MS_MAX - absent_ms, BUS_GRACE_MS_MIN);
}

uint64_t
bus_identity(const struct bus *bus)
{
    return conn_identity(bus->conn);
}

int64_t
bus_request_deadline_ns(const struct bus *bus)
{
    return clock_mono_ns() + bus->settings.request_timeout_ms * NS_PER_MS;
}

uint64_t
attachment_ref_detach_count(struct bus *bus)
{
    pthread_mutex_lock(&bus->attachment_refs_lock);
    uint64_t count = bus->detach_count;
    pthread_mutex_unlock(&bus->attachment_refs_lock);
    return count;
}

int
attachment_ref_acquire(struct bus *bus, const struct uuid *topic_id, int32_t partition)
{
    const struct bus_use_key key = {*topic_id, partition};
    struct attachment_ref *ref;

    pthread_mutex_lock(&bus->attachment_refs_lock);
    HASH_FIND(hh, bus->attachment_refs, &key, sizeof key, ref);
    if (!ref && (ref = calloc(1, sizeof *ref))) {
        ref->key = key;
        HASH_ADD(hh, bus->attachment_refs, key, sizeof key, ref);
    }

    bool added = ref && hash_added(&ref->hh);
    if (added)
        ref->count++;
    else
        free(ref);
    pthread_mutex_unlock(&bus->attachment_refs_lock);
    return added ? 0 : err_no_memory();
}

void
attachment_ref_release(struct bus *bus, const struct uuid *topic_id, int32_t partition)
{
    const struct bus_use_key key = {*topic_id, partition};
    struct attachment_ref *ref;

    pthread_mutex_lock(&bus->attachment_refs_lock);
    HASH_FIND(hh, bus->attachment_refs, &key, sizeof key, ref);
    if (ref && --ref->count == 0) {
        HASH_DEL(bus->attachment_refs, ref);
        free(ref);

        /* Queue the request under the lock, so that it precedes the AttachPartition of any thread
         * that has seen the new count. */
        struct detach_partition_request request = {.topic_id = *topic_id, .partition = partition};
        (void)conn_start(bus->conn, API_DETACH_PARTITION, &request, NULL, NULL, NULL);
        bus->detach_count++;
    }
    pthread_mutex_unlock(&bus->attachment_refs_lock);
}
