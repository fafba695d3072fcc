/* SPDX-License-Identifier: Apache-2.0
 * Applies share.isolation.level to reads of a log; see reader.h.
 */
#include "share/reader.h"

#include "base/err.h"
#include "base/math.h"
#include "controller/controller.h"
#include "metadata/group_settings.h"
#include "partition/aborted_list.h"
#include "partition/log_cache.h"
#include "partition/topic_stats.h"
#include "protocol/messages.h"
#include "record/batch_age.h"
#include "share/stats.h"

#include <stdlib.h>

enum {
    LEVEL_READ_COMMITTED = 1,   /* of share.isolation.level */
    SKIPPED_OFFSETS_MAX = 1024, /* in one read */
    DESCRIBE_READS_MAX = 4,
    DESCRIBE_READ_BYTES = 64 << 10,
};

static bool
reads_committed(const struct share_deps *deps, const struct share_key *key)
{
    struct settings settings = image_group_layer(&deps->controller->image, key->group);
    return settings_int(&settings, GROUP_SHARE_ISOLATION_LEVEL) == LEVEL_READ_COMMITTED;
}

int64_t
share_visible_end(
    const struct share_deps *deps, const struct share_key *key, const struct log_bounds *bounds)
{
    return bounds->stable_offset < bounds->visible_offset && reads_committed(deps, key)
               ? bounds->stable_offset
               : bounds->visible_offset;
}

/** The context of filter_batch(). */
struct filter {
    const struct log_read_options *options;
    struct aborted_list aborted;
    int64_t end; /* of the range that `aborted` covers */
};

static bool
filter_batch(void *context, const struct batch_header *batch)
{
    const struct filter *filter = context;
    struct batch_header seen = *batch;
    /* The batch starts after the range that the list covers, because compaction has removed the end
     * of that range. The batch may be aborted, so report only the gap before it. */
    if (batch->base_offset >= filter->end)
        seen = (struct batch_header){.base_offset = batch->base_offset - 1, .max_timestamp = -1};
    else if (!batch_has_data(batch) || aborted_list_contains(&filter->aborted, batch))
        seen.count = 0;
    return filter->options->on_batch(filter->options->context, &seen) &&
           batch_next_offset(batch) < filter->end;
}

int
share_read(const struct share_deps *deps, const struct share_key *key, struct log *log,
    const struct log_read_options *options, int64_t max_records, struct log_slice *slice)
{
    struct filter filter = {.options = options, .end = INT64_MAX};
    struct log_read_options filtered = *options;
    struct log_bounds bounds;
    int rc = 0;
    *slice = (struct log_slice){.fd = -1, .next_offset = options->offset};
    filtered.isolation = reads_committed(deps, key) ? LOG_READ_STABLE : LOG_READ_VISIBLE;
    filtered.on_batch = filter_batch;
    filtered.context = &filter;

    /* Read the list of aborted transactions before the records. Compaction removes an entry of the
     * list only after its records, so in this order no aborted record can appear as committed. */
    if (filtered.isolation == LOG_READ_STABLE && (rc = log_bounds(log, &bounds)) == 0) {
        filter.end =
            min_i64(bounds.stable_offset, options->offset + max_records + SKIPPED_OFFSETS_MAX);
        rc = aborted_list_load(&filter.aborted, log, options->offset, filter.end);
        /* The records before a transaction whose marker is corrupt can still be read. */
        while (rc == -BUS_ERR_CORRUPT_MESSAGE && filter.end > options->offset + 1) {
            filter.end -= (filter.end - options->offset) / 2;
            rc = aborted_list_load(&filter.aborted, log, options->offset, filter.end);
        }
    }

    if (rc == 0)
        rc = log_read(log, &filtered, slice);
    free(filter.aborted.items);
    return rc;
}

static bool
stop_at_records(void *last, const struct batch_header *batch)
{
    *(struct batch_header *)last = *batch;
    return batch->count == 0;
}

void
share_describe_log(const struct share_deps *deps, const struct share_key *key, int64_t offset,
    struct share_describe_result *response)
{
    struct cached_log *log = log_cache_find(deps->cache, key->topic_id.b, key->partition);
    struct log_bounds bounds;
    bool needs_read = response->timestamp < 0 && offset < response->end_offset;
    /* Open the log only to read a timestamp, so that the log of an idle queue stays closed. */
    if (needs_read ? share_open_log(deps, key, &log, &bounds) < 0
                   : !log || log_bounds(log->log, &bounds) < 0)
        return;
    response->end_offset = share_visible_end(deps, key, &bounds);

    /* Find the first batch with records for the group, in a few short reads. */
    struct batch_header last = {.base_offset = offset - 1, .max_timestamp = -1};
    struct log_read_options options = {.offset = offset,
        .max_bytes = DESCRIBE_READ_BYTES,
        .at_least_one = true,
        .on_batch = stop_at_records,
        .context = &last};
    for (int i = 0; needs_read && i < DESCRIBE_READS_MAX; i++) {
        struct log_slice slice;
        int rc = share_read(deps, key, log->log, &options, 1, &slice);
        log_slice_release(&slice);
        response->timestamp = batch_estimate_timestamp(&last, offset);
        options.offset = batch_next_offset(&last);
        if (rc < 0 || last.count > 0)
            return;

        /* Only markers and aborted records remain, which must not count as waiting jobs. */
        if (options.offset >= response->end_offset) {
            response->end_offset = offset;
            return;
        }
    }
}

int
share_read_offsets(
    const struct share_deps *deps, const struct share_key *key, struct partition_stats *log)
{
    const struct metadata_image *image = &deps->controller->image;
    if (share_find_leader(deps, key) != image->local_node)
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "this broker does not lead the partition");
    return log_cache_stats(
        deps->cache, image_find_topic_by_id(image, &key->topic_id), key->partition, log);
}
