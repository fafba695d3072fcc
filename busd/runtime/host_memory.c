/* SPDX-License-Identifier: Apache-2.0
 * The memory of the host, and the limits of cgroups.
 */
#include "runtime/host_memory.h"

#include "base/math.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/** Returns the number in a file, or INT64_MAX if the file is missing or says "max". */
static int64_t
read_limit(const char *path)
{
    int64_t bytes;
    FILE *file = fopen(path, "re");
    if (!file || fscanf(file, "%" SCNd64, &bytes) != 1 || bytes <= 0)
        bytes = INT64_MAX;
    if (file)
        fclose(file);
    return bytes;
}

/**
 * Returns the lowest limit in the file `name` of a cgroup and its ancestors. A container may see
 * only its own cgroup, at `mount`, so missing directories are skipped.
 */
static int64_t
lowest_limit(const char *mount, const char *cgroup, const char *name)
{
    char path[PATH_MAX];
    int64_t bytes = INT64_MAX;
    for (int n = (int)strlen(cgroup); n >= 0; n--)
        if ((cgroup[n] == '/' || cgroup[n] == '\0') &&
            snprintf(path, sizeof path, "%s%.*s/%s", mount, n, cgroup, name) < PATH_MAX)
            bytes = min_i64(bytes, read_limit(path));
    return bytes;
}

/** Returns the limit for a line of /proc/self/cgroup, or INT64_MAX. */
static int64_t
cgroup_limit(const char *line)
{
    const char *cgroup = strchr(line, '/');
    /* A line of cgroup version 2 starts with "0::". In version 1, each controller has a line. */
    if (cgroup && strncmp(line, "0::", 3) == 0)
        return min_i64(lowest_limit("/sys/fs/cgroup", cgroup, "memory.max"),
            lowest_limit("/sys/fs/cgroup", cgroup, "memory.high"));
    if (cgroup && strstr(line, ":memory:"))
        return lowest_limit("/sys/fs/cgroup/memory", cgroup, "memory.limit_in_bytes");
    return INT64_MAX;
}

int64_t
host_memory_bytes(void)
{
    char line[PATH_MAX];
    int64_t pages = sysconf(_SC_PHYS_PAGES);
    int64_t bytes = pages > 0 ? pages * sysconf(_SC_PAGESIZE) : INT64_MAX;

    FILE *file = fopen("/proc/self/cgroup", "re");
    if (!file)
        return bytes;
    while (fgets(line, sizeof line, file)) {
        line[strcspn(line, "\n")] = '\0';
        bytes = min_i64(bytes, cgroup_limit(line));
    }
    fclose(file);
    return bytes;
}
