/* SPDX-License-Identifier: Apache-2.0
 * The hosts, and the functions that the linker substitutes (--wrap) for those whose results would
 * differ from run to run. Outside a run of the cluster they call the real ones.
 */
#include "sim/cluster/machine/host.h"

#include "api/request/request.h"
#include "base/check.h"
#include "base/clock.h"
#include "shm/control.h"
#include "storage/shm/shm_dir.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>

enum { WALL_START_S = 1700000000 };

#define WRAP(name) __typeof__(name) __real_##name, __wrap_##name
WRAP(clock_gettime);
WRAP(fstat);
WRAP(getrandom);
WRAP(nanosleep);
WRAP(request_client_boot);
WRAP(sched_yield);
WRAP(shm_boot_id);
WRAP(shm_dir_open);
WRAP(stat);
WRAP(statx);

static struct sim_host hosts[NODES], *current;

void
sim_hosts_init(void)
{
    for (int32_t node = 1; node <= cluster.size; node++) {
        hosts[node].node = node;
        snprintf(hosts[node].dir, sizeof hosts[node].dir, "%s/%d", cluster.dir, node);
        MUST(mkdir(hosts[node].dir, 0700) == 0);
    }
}

struct sim_host *
sim_host(int32_t node)
{
    MUST(node >= 1 && node <= cluster.size);
    return &hosts[node];
}

struct sim_host *
sim_host_current(void)
{
    return current;
}

void
sim_host_set_current(struct sim_host *host)
{
    current = host;
}

void
sim_host_boot_id(const struct sim_host *host, uint8_t id[16])
{
    memset(id, host->node, 16);
    memcpy(id, &host->boots, sizeof host->boots);
}

/* ---- time ------------------------------------------------------------------------------------ */

int64_t
sim_host_wall_ms(const struct sim_host *host)
{
    return WALL_START_S * INT64_C(1000) + sim_now() + (host ? host->wall_error_ms : 0);
}

void
sim_host_set_wrong_clock(struct sim_host *host)
{
    int64_t error_ms = INT64_C(120000) << random_below(22); /* up to 8 years */
    if (random_chance(50))
        host->wall_error_ms = error_ms;
    else if (random_chance(70))
        host->wall_error_ms = -error_ms;
    else
        host->wall_error_ms = WALL_START_S * INT64_C(-1000); /* back to 1970 */

    SIM_TRACE(
        "the clock of node %d is %" PRId64 " s ahead", host->node, host->wall_error_ms / 1000);
}

int
__wrap_clock_gettime(clockid_t clock, struct timespec *now)
{
    if (!cluster.sim)
        return __real_clock_gettime(clock, now);

    bool is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    int64_t ms = is_wall ? sim_host_wall_ms(current) : sim_now();
    if (clock == CLOCK_BOOTTIME && current)
        ms -= current->booted_ms;
    *now = (struct timespec){.tv_sec = ms / 1000, .tv_nsec = ms % 1000 * NS_PER_MS};
    return 0;
}

/* No other thread can run meanwhile, so a wait for one ends with its timeout. */
int
__wrap_nanosleep(const struct timespec *pause, struct timespec *remaining)
{
    if (!cluster.sim)
        return __real_nanosleep(pause, remaining);
    cluster.sim->now_ms += pause->tv_sec * 1000 + (pause->tv_nsec + NS_PER_MS - 1) / NS_PER_MS;
    return 0;
}

int
__wrap_sched_yield(void)
{
    return cluster.sim ? 0 : __real_sched_yield();
}

/* Every file appears to have been created and last changed at the start of the run. */
static int
replace_times(int rc, struct stat *status)
{
    if (rc == 0 && current)
        status->st_mtim = status->st_ctim = (struct timespec){.tv_sec = WALL_START_S};
    return rc;
}

int
__wrap_stat(const char *path, struct stat *status)
{
    return replace_times(__real_stat(path, status), status);
}

int
__wrap_fstat(int fd, struct stat *status)
{
    return replace_times(__real_fstat(fd, status), status);
}

int
__wrap_statx(int dir_fd, const char *path, int flags, unsigned mask, struct statx *status)
{
    int rc = __real_statx(dir_fd, path, flags, mask, status);
    if (rc == 0 && current) {
        status->stx_btime = status->stx_mtime = (struct statx_timestamp){.tv_sec = WALL_START_S};
        status->stx_mask |= STATX_BTIME;
    }
    return rc;
}

/* ---- identity -------------------------------------------------------------------------------- */

ssize_t
__wrap_getrandom(void *bytes, size_t n, unsigned flags)
{
    if (!cluster.sim)
        return __real_getrandom(bytes, n, flags);
    for (size_t i = 0; i < n; i++)
        ((uint8_t *)bytes)[i] = (uint8_t)random_below(256);
    return (ssize_t)n;
}

int
__wrap_shm_boot_id(uint8_t id[SHM_ID_BYTES])
{
    if (!current)
        return __real_shm_boot_id(id);
    sim_host_boot_id(current, id);
    return 0;
}

/* A simulated client needs no tunnel, so it normally does not run on the host of its session. */
struct uuid
__wrap_request_client_boot(const struct api_request *r)
{
    return cluster.has_local_clients ? __real_request_client_boot(r) : (struct uuid){0};
}

/* The real function searches /dev/shm, which belongs to the real brokers of this machine. */
int
__wrap_shm_dir_open(
    struct shm_dir *dir, const char *topics_dir, const uint8_t instance[SHM_DIR_ID_BYTES])
{
    if (!current)
        return __real_shm_dir_open(dir, topics_dir, instance);

    *dir = (struct shm_dir){.mutex = PTHREAD_MUTEX_INITIALIZER};
    snprintf(dir->name, sizeof dir->name, "%s/shm-%d", current->dir, current->shm_losses);
    MUST(mkdir(dir->name, 0700) == 0 || errno == EEXIST);
    MUST((dir->fd = open(dir->name, O_RDONLY | O_DIRECTORY | O_CLOEXEC)) >= 0);
    snprintf(dir->path, sizeof dir->path, "/proc/self/fd/%d", dir->fd);
    return 0;
}
