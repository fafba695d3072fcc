/* SPDX-License-Identifier: Apache-2.0
 * The leader epochs of a log in memory. leader_epochs.c loads and saves them.
 *
 * Each entry has an epoch and the offset at which it starts, and both ascend. An epoch ends where
 * the next one starts. A leader adds its epoch before it appends, so the last may have no records.
 */
#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "storage/log/log_internal.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/log/replica/leader_epochs_private.h"
#include "storage/log/replica/replica.h"

#include <stdlib.h>

struct epoch_table *
epochs_new(void)
{
    return calloc(1, sizeof(struct epoch_table));
}

void
epochs_free(struct epoch_table *epochs)
{
    if (epochs)
        free(epochs->entries);
    free(epochs);
}

int
epochs_assign(struct log *log, int32_t epoch, int64_t offset)
{
    MUST_HOLD(&log->mutex);

    /* In an unreplicated log, the indexer takes the epochs from batches, in which a direct writer
     * can put any value. Accepting all of them would use unbounded memory. A replica has no such
     * limit: the indexer adds none of its epochs, and its log may be ahead of its metadata. */
    if (epoch < 0 || (epoch > log->options.leader_epoch && !log_is_replicated(log)))
        return 0;

    size_t n = log->epochs->count;
    if (n > 0 && log->epochs->entries[n - 1].epoch >= epoch)
        return 0;

    /* Replace the previous epoch if it has no records. */
    if (n > 0 && log->epochs->entries[n - 1].start_offset >= offset)
        n--;

    if (!ARRAY_RESERVE(log->epochs->entries, log->epochs->capacity, n + 1))
        return err_no_memory();
    log->epochs->entries[n] = (struct epoch_entry){.epoch = epoch, .start_offset = offset};
    log->epochs->count = n + 1;
    log->epochs->dirty = true;
    return 0;
}

void
epochs_truncate(struct log *log, int64_t end_offset)
{
    while (log->epochs->count > 0 &&
           log->epochs->entries[log->epochs->count - 1].start_offset > end_offset) {
        log->epochs->count--;
        log->epochs->dirty = true;
    }
}

int
epochs_note_role(struct log *log)
{
    MUST_HOLD(&log->mutex);

    if (log->options.role != LOG_ROLE_FOLLOWER)
        return epochs_assign(log, log->options.leader_epoch, log->end_offset);
    epochs_truncate(log, log->end_offset - 1);
    return 0;
}

void
epochs_invalidate(struct log *log)
{
    MUST_HOLD(&log->mutex);
    log->epochs->dirty = true;
}

bool
epochs_allow_checkpoint(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    /* An unreplicated log without a file has no outdated one, and would rebuild all epochs. */
    return !(log->epochs->dirty || log->epochs->saving) ||
           (!log_is_replicated(log) && !log->epochs->has_file);
}

/* Returns the number of epochs that start at or before `offset`. */
static size_t
count_up_to(const struct epoch_table *epochs, int64_t offset)
{
    size_t n = epochs->count;
    while (n > 0 && epochs->entries[n - 1].start_offset > offset)
        n--;
    return n;
}

int32_t
epochs_find(const struct log *log, int64_t offset)
{
    MUST_HOLD(&log->mutex);

    size_t n = count_up_to(log->epochs, offset);
    return n > 0 ? log->epochs->entries[n - 1].epoch : -1;
}

int32_t
log_epoch_of(struct log *log, int64_t offset, int64_t *end_offset)
{
    pthread_mutex_lock(&log->mutex);
    int32_t epoch = epochs_find(log, offset);
    size_t next = count_up_to(log->epochs, offset);
    *end_offset = next < log->epochs->count ? log->epochs->entries[next].start_offset : INT64_MAX;
    pthread_mutex_unlock(&log->mutex);
    return epoch;
}

int64_t
epochs_current_start(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    const struct epoch_entry *last =
        log->epochs->count > 0 ? &log->epochs->entries[log->epochs->count - 1] : NULL;
    bool is_own =
        last && last->epoch == log->options.leader_epoch && log->options.role != LOG_ROLE_FOLLOWER;
    return is_own ? last->start_offset : log->end_offset;
}

void
epochs_find_end(const struct log *log, int32_t leader_epoch, struct log_epoch_end *end)
{
    MUST_HOLD(&log->mutex);

    *end = (struct log_epoch_end){.leader_epoch = -1, .end_offset = -1};
    int32_t last = log->options.leader_epoch;
    if (log->options.role == LOG_ROLE_FOLLOWER)
        last = log->epochs->count > 0 ? log->epochs->entries[log->epochs->count - 1].epoch : -1;
    if (leader_epoch < 0 || leader_epoch > last)
        return;

    if (leader_epoch == last || log->epochs->count == 0) {
        *end = (struct log_epoch_end){.leader_epoch = leader_epoch, .end_offset = log->end_offset};
        return;
    }

    /* An epoch ends where the first later one starts. */
    size_t next = 0;
    while (next < log->epochs->count && log->epochs->entries[next].epoch <= leader_epoch)
        next++;
    end->leader_epoch = next > 0 ? log->epochs->entries[next - 1].epoch : leader_epoch;
    end->end_offset =
        next < log->epochs->count ? log->epochs->entries[next].start_offset : log->end_offset;
}

void
epochs_check_invariants(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    const struct epoch_table *epochs = log->epochs;
    MUST(epochs->count <= epochs->capacity);
    MUST(epochs->count == 0 || epochs->entries[0].epoch >= 0);

    for (size_t i = 1; i < epochs->count; i++) {
        MUST(epochs->entries[i - 1].epoch < epochs->entries[i].epoch);
        MUST(epochs->entries[i - 1].start_offset < epochs->entries[i].start_offset);
    }
}
