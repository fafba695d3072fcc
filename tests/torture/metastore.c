/* SPDX-License-Identifier: Apache-2.0
 * Torture scenario for the metastore.
 */
#include "metastore/metastore.h"
#include "base/err.h"
#include "torture/scenarios.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int
find(void *context, const struct metastore_entry *entry)
{
    bool *found = context;
    *found = *found || (entry->value_bytes == 5 && memcmp(entry->value, "value", 5) == 0);
    return 0;
}

static int
has_entry(struct metastore *metastore)
{
    bool found = false;
    int rc = metastore_each_entry(metastore, find, &found);
    if (rc < 0)
        return rc;
    return found ? 0 : 1;
}

static int
commit(struct metastore *metastore)
{
    struct metastore_entry entry = {"key", "value", 3, 5};
    struct metastore_change change = {.entries = &entry, .entry_count = 1};
    return metastore_commit(metastore, &change);
}

static const char *
path_of(const char *dir, const char *name)
{
    static char path[128];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    return path;
}

/** Reopens the environment, then restores it from the backup if there is one. */
static int
reopen(const struct metastore_options *options, bool must_have)
{
    struct metastore *metastore;
    int rc = metastore_open(options, &metastore);
    if (rc == 0)
        rc = has_entry(metastore);
    metastore_close(&metastore);

    if (rc != 0 || access(path_of(options->dir, "backup"), F_OK) < 0)
        return rc > 0 && !must_have ? 0 : rc;

    unlink(path_of(options->dir, "data.mdb"));
    rc = metastore_open(options, &metastore);
    if (rc == 0)
        rc = has_entry(metastore);
    metastore_close(&metastore);
    return rc;
}

/**
 * Creates an environment, commits, restarts and restores. Committed data must be present, or the
 * failure to read it must be reported.
 */
int
scenario_metastore(void *unused)
{
    (void)unused;
    static const char *const names[] = {"data.mdb", "lock.mdb", "backup", "backup.new"};
    char dir[] = "/dev/shm/shmbus-torture-XXXXXX";

    torture_pause();
    bool made = mkdtemp(dir) != NULL;
    torture_resume();
    if (!made)
        return 99;

    struct metastore_options options = {dir, 1 << 20, 1};
    struct metastore *metastore;
    int rc = metastore_open(&options, &metastore);
    if (rc == 0)
        rc = commit(metastore);
    bool committed = rc == 0;
    metastore_close(&metastore);

    if (rc == 0)
        rc = reopen(&options, committed);

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        unlink(path_of(dir, names[i]));
    rmdir(dir);
    return rc;
}
