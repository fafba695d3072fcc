/* SPDX-License-Identifier: Apache-2.0
 * The table of held segments; see hold_limit.h.
 */
#include "client/hold_limit.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/list.h"
#include "shm/segment.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

/** Hashed as bytes, up to the end of the name. */
struct held_key {
    int32_t partition;
    char topic[256];
};

/** Exists while it has files. */
struct held_partition {
    struct held_key key;
    struct held_file *files; /* owned; list */
    int64_t file_count;
    struct hold_usage usage;
    UT_hash_handle hh;
};

/** A reader maps a file again after a seek, so a file is identified by its inode. */
struct held_file {
    struct held_partition *owner;
    uint64_t inode;
    int64_t bytes;
    size_t holds;
    struct held_file *prev, *next;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* protects all of the above */
static struct held_partition *partitions;                 /* hash table */

static void
lock_table(void)
{
    pthread_mutex_lock(&mutex);
}

static void
unlock_table(void)
{
    pthread_mutex_unlock(&mutex);
}

/* A child cannot release the holds that it has inherited, so they must not use up its limit. */
static void
reset_in_child(void)
{
    partitions = NULL;
    unlock_table();
}

__attribute__((constructor)) static void
register_fork_handlers(void)
{
    pthread_atfork(lock_table, unlock_table, reset_in_child);
}

/* Returns the size of the key. */
static size_t
make_key(struct held_key *key, const char *topic, int32_t partition)
{
    size_t length = strnlen(topic, sizeof key->topic);
    key->partition = partition;
    memcpy(key->topic, topic, length);
    return offsetof(struct held_key, topic) + length;
}

/* Returns the partition's entry, which may be new and empty, or NULL if out of memory. */
static struct held_partition *
get_partition(const char *topic, int32_t partition)
{
    struct held_key key;
    size_t size = make_key(&key, topic, partition);
    struct held_partition *held;
    HASH_FIND(hh, partitions, &key, size, held);
    if (held || !(held = calloc(1, sizeof *held)))
        return held;

    memcpy(&held->key, &key, size);
    HASH_ADD(hh, partitions, key, size, held);
    if (hash_added(&held->hh))
        return held;
    free(held);
    return NULL;
}

static void
free_if_empty(struct held_partition *held)
{
    if (!held || held->files)
        return;
    HASH_DEL(partitions, held);
    free(held);
}

static int
add_hold(struct held_partition *held, const struct shm_segment *segment, int64_t max_segments,
    struct held_file **out)
{
    struct held_file *file = held->files;
    while (file && file->inode != segment->inode)
        file = file->next;
    if (!file && held->file_count >= max_segments) {
        held->usage.is_limited = true;
        return err_set(BUS_ERR_LIMIT_REACHED,
            "cannot hold the record, because the holds of this process already keep %lld segments "
            "in shared memory: copy the record, release older holds, or raise max.held.segments",
            (long long)held->file_count);
    }

    if (!file) {
        if (!(file = malloc(sizeof *file)))
            return err_no_memory();
        *file = (struct held_file){.owner = held, .inode = segment->inode};
        DL_PREPEND(held->files, file);
        held->file_count++;
    }

    /* An active segment counts as full. A later hold corrects that if it knows the real size. */
    int64_t bytes = (int64_t)(segment->end > 0 ? segment->end : segment->capacity);
    held->usage.bytes += bytes - file->bytes;
    file->bytes = bytes;
    file->holds++;
    *out = file;
    return 0;
}

int
hold_limit_acquire(const char *topic, int32_t partition, const struct shm_segment *segment,
    int64_t max_segments, struct held_file **file)
{
    lock_table();
    struct held_partition *held = get_partition(topic, partition);
    int rc = held ? add_hold(held, segment, max_segments, file) : err_no_memory();
    free_if_empty(held);
    unlock_table();
    return err_prefix(rc, "%s-%d", topic, partition);
}

void
hold_limit_release(struct held_file *file)
{
    if (!file)
        return;

    lock_table();
    struct held_partition *held = file->owner;
    if (--file->holds == 0) {
        held->usage = (struct hold_usage){.bytes = held->usage.bytes - file->bytes};
        held->file_count--;
        DL_DELETE(held->files, file);
        free(file);
        free_if_empty(held);
    }
    unlock_table();
}

struct hold_usage
hold_limit_usage(const char *topic, int32_t partition)
{
    struct held_key key;
    size_t size = make_key(&key, topic, partition);
    struct held_partition *held;

    lock_table();
    HASH_FIND(hh, partitions, &key, size, held);
    struct hold_usage usage = held ? held->usage : (struct hold_usage){0};
    unlock_table();
    return usage;
}
