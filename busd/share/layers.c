/* SPDX-License-Identifier: Apache-2.0
 * Encodes and decodes the layers of a share-partition.
 */
#include "share/layers.h"

#include "base/array.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/math.h"
#include "coordinator/state_log/format.h"
#include "protocol/arena.h"
#include "protocol/messages.h"

#include <stdlib.h>

enum {
    INHERITED = -1,       /* the State of a span that is as in the layers below */
    LAYER_RANGES_MIN = 4, /* a layer with no more ranges is cheaper to repeat than to keep */
};

#define TIME_MS_MAX (INT64_C(1) << 60) /* so that no sum overflows */

static int
fail_invalid(void)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, "the state of the share-partition is invalid");
}

static bool
has_valid_state(const struct share_partition_state_range *range)
{
    /* A lock is never stored. */
    if (range->state < INHERITED || range->state >= SHARE_STATES || range->state == SHARE_ACQUIRED)
        return false;

    /* The delivery count must have room for one more delivery. */
    return range->deaths >= 0 && range->delivery_count >= 0 && range->delivery_count != INT16_MAX;
}

static int
check_layer(const void *content)
{
    const struct share_partition_state *layer = content;
    int64_t offset = 0;
    if (layer->next_offset < 0 || layer->time_ms < 0 || layer->time_ms > TIME_MS_MAX)
        return fail_invalid();
    for (int32_t i = 0; i < layer->epochs_count; i++)
        if (layer->epochs[i].start_offset < 0)
            return fail_invalid();

    /* The ranges must ascend without overlap, and end by next_offset. */
    for (int32_t i = 0; i < layer->ranges_count; i++) {
        const struct share_partition_state_range *range = &layer->ranges[i];
        if (range->first_offset < offset || range->count <= 0 ||
            range->first_offset > layer->next_offset - range->count || !has_valid_state(range))
            return fail_invalid();
        offset = range->first_offset + range->count;
    }
    return 0;
}

static const struct state_log_format layer_format = {&share_partition_state_schema, check_layer};

/* ---- encoding -------------------------------------------------------------------------------- */

/** Returns the number of layers to keep, and sets `*listed` to that of the ranges outside them. */
static int32_t
choose_kept_layers(const struct share_partition *p, size_t *listed)
{
    size_t counts[SHARE_LAYERS_MAX + 1] = {0};
    int32_t kept = min_i32(p->layer_count, SHARE_LAYERS_MAX - 1);
    for (size_t i = 0; i < p->range_count; i++)
        counts[p->ranges[i].layer <= kept ? p->ranges[i].layer : 0]++;

    /* The new layer must list the changed ranges. It absorbs each upper layer that is small or not
     * over twice its size, so that the sizes fall geometrically and the stack stays low. */
    *listed = counts[0];
    while (kept > 0 && (counts[kept] <= 2 * *listed || counts[kept] <= LAYER_RANGES_MIN))
        *listed += counts[kept--];
    return kept;
}

static struct share_partition_state_range
describe_range(const struct share_range *range, int64_t now_ms)
{
    bool is_acquired = range->state == SHARE_ACQUIRED;
    int64_t delay_ms = range->state == SHARE_DELAYED ? range->deadline_ms - now_ms : 0;
    return (struct share_partition_state_range){.first_offset = range->first,
        .count = (int32_t)(range->end - range->first),
        .state = (int8_t)(is_acquired ? SHARE_AVAILABLE : range->state),
        .delivery_count = (int16_t)(range->deliveries - is_acquired),
        .deaths = (int8_t)range->deaths,
        .delay_ms = (int32_t)max_i64(delay_ms, 0)};
}

/* Covers an unchanged range with an inherited span, by extending the last span if possible. */
static void
add_inherited(struct share_partition_state *layer, const struct share_range *range)
{
    struct share_partition_state_range *last =
        layer->ranges_count > 0 ? &layer->ranges[layer->ranges_count - 1] : NULL;
    if (!last || last->state != INHERITED || range->end - last->first_offset > INT32_MAX) {
        last = &layer->ranges[layer->ranges_count++];
        *last =
            (struct share_partition_state_range){.first_offset = range->first, .state = INHERITED};
    }
    last->count = (int32_t)(range->end - last->first_offset);
}

int
share_layers_encode(
    struct share_partition *p, struct share_time now, int32_t leader_epoch, struct buf *out)
{
    size_t listed;
    int32_t kept = choose_kept_layers(p, &listed);
    /* Inherited spans lie around the listed ranges, and are split where a count exceeds 32 bits. */
    size_t spans_max = listed + 1 + 2 * (size_t)((p->next - share_partition_start(p)) / INT32_MAX);

    struct share_partition_state_epoch epochs[SHARE_EPOCHS_MAX];
    for (int32_t i = 0; i < p->epoch_count; i++)
        epochs[i] =
            (struct share_partition_state_epoch){p->epochs[i].epoch, p->epochs[i].start_offset};
    struct share_partition_state layer = {.leader_epoch = leader_epoch,
        .epochs = epochs,
        .epochs_count = p->epoch_count,
        .timestamp = now.wall.latest_ms,
        .next_offset = p->next,
        .clock_id = -1,
        .ranges = calloc(min_size(listed + spans_max, p->range_count) + 1, sizeof *layer.ranges)};
    if (!layer.ranges)
        return err_no_memory();

    if (kept == 0)
        p->origin_ms = now.mono_ms;
    layer.time_ms = now.mono_ms - p->origin_ms;
    layer.workers = (int16_t)min_i32(p->workers, INT16_MAX);
    layer.worker_sum = (int32_t)p->worker_sum;
    layer.has_forwarded_worker = p->has_forwarded_worker;
    layer.boot = p->workers > 0 ? now.boot : 0;

    /* The next load needs the age clock to measure delays, and the clock's id to recognize a reboot
     * of this host. A clock that may still leap is behind, so INT64_MAX makes no time count. */
    if (p->counts[SHARE_DELAYED] > 0 || p->workers > 0) {
        layer.clock_id = now.age.clock_id;
        layer.age_ms = now.age.may_leap ? INT64_MAX : now.age.now_ms;
    }

    /* List the ranges that the kept layers do not describe, and inherit the others. */
    p->layer_count = kept + 1;
    for (size_t i = 0; i < p->range_count; i++) {
        struct share_range *range = &p->ranges[i];
        if (range->layer > 0 && range->layer <= kept) {
            add_inherited(&layer, range);
            continue;
        }
        layer.ranges[layer.ranges_count++] = describe_range(range, now.mono_ms);
        range->layer = (uint8_t)p->layer_count;
    }

    int rc = state_log_encode(&(struct state_log_message){&layer_format, 0, &layer}, out);
    free(layer.ranges);
    return rc;
}

/* ---- decoding -------------------------------------------------------------------------------- */

static int
append_range(struct share_partition *p, const struct share_range *range)
{
    if (!ARRAY_RESERVE(p->ranges, p->range_capacity, p->range_count + 1))
        return err_no_memory();
    p->ranges[p->range_count++] = *range;
    return 0;
}

/** Appends what `below` has within a span. `*index` is its first range that may be in the span. */
static int
inherit_span(struct share_partition *p, const struct share_partition *below, size_t *index,
    const struct share_range *span)
{
    int rc = span->end <= below->next ? 0 : fail_invalid();
    while (*index < below->range_count && below->ranges[*index].end <= span->first)
        ++*index;

    for (size_t i = *index; rc == 0 && i < below->range_count && below->ranges[i].first < span->end;
         i++) {
        struct share_range range = below->ranges[i];
        range.first = max_i64(range.first, span->first);
        range.end = min_i64(range.end, span->end);
        rc = append_range(p, &range);
    }
    return rc;
}

/** Applies the next layer. The deadlines count from the time of the first layer. */
static int
apply_layer(struct share_partition *p, const struct share_partition_state *layer)
{
    struct share_partition below = *p;
    size_t index = 0;
    int rc = 0;
    *p = (struct share_partition){.next = layer->next_offset, .layer_count = below.layer_count + 1};

    for (int32_t i = 0; i < layer->ranges_count && rc == 0; i++) {
        const struct share_partition_state_range *from = &layer->ranges[i];
        const struct share_range range = {.first = from->first_offset,
            .end = from->first_offset + from->count,
            .deadline_ms = from->state == SHARE_DELAYED ? layer->time_ms + from->delay_ms : 0,
            .deliveries = from->delivery_count,
            .deaths = (uint8_t)from->deaths,
            .state = (uint8_t)from->state,
            .layer = (uint8_t)p->layer_count,
            .is_restored = from->state == SHARE_DELAYED};
        rc = from->state == INHERITED ? inherit_span(p, &below, &index, &range)
                                      : append_range(p, &range);
    }

    share_partition_fini(&below);
    return rc;
}

/**
 * Returns the time that has certainly passed since a layer was encoded, up to the longest delay. It
 * comes from the age clock if this broker wrote the layer, and else from the cluster's wall time.
 */
static int64_t
elapsed_ms(const struct share_partition_state *layer, struct share_time now)
{
    bool is_same_clock = layer->clock_id == now.age.clock_id;
    int64_t then_ms = is_same_clock ? layer->age_ms : layer->timestamp;
    int64_t now_ms = is_same_clock ? now.age.now_ms : now.wall.earliest_ms;
    return now_ms - min_i64(max_i64(then_ms, now_ms - INT32_MAX), now_ms);
}

static void
restore_epochs(struct share_partition *p, const struct share_partition_state *layer)
{
    p->epoch_count = min_i32(layer->epochs_count, SHARE_EPOCHS_MAX);
    for (int32_t i = 0; i < p->epoch_count; i++)
        p->epochs[i] = (struct share_epoch){layer->epochs[i].epoch, layer->epochs[i].start_offset};
}

int
share_layers_decode(struct share_partition *p, struct share_time now,
    const struct share_layers *layers, int32_t *leader_epoch)
{
    struct share_partition_state layer = {0};
    int rc = 0;
    for (int32_t i = 0; i < layers->count && rc == 0; i++) {
        struct arena arena;
        arena_init(&arena, STATE_LOG_ARENA_BYTES_MAX);
        rc = state_log_decode(&layer_format, layers->items[i], &layer, &arena);
        if (rc == 0)
            rc = apply_layer(p, &layer);
        if (rc == 0)
            restore_epochs(p, &layer);
        arena_fini(&arena);
    }
    if (rc < 0) {
        share_partition_fini(p);
        return rc;
    }

    *leader_epoch = layer.leader_epoch;
    /* During a reboot, the local workers have ended, and the others have given up their jobs.
     * Only a forwarded worker may not have noticed it yet. The boots can be compared only if this
     * broker wrote the layer, which the clock's id shows. */
    bool has_rebooted = layer.clock_id == now.age.clock_id && layer.boot != now.boot;
    bool have_ended = has_rebooted && !layer.has_forwarded_worker;
    p->has_forwarded_worker = layer.has_forwarded_worker;
    p->had_workers = layer.workers > 0;
    p->workers = have_ended ? 0 : layer.workers;
    p->worker_sum = have_ended ? 0 : (uint32_t)layer.worker_sum;

    /* Convert the deadlines, which count from the first layer, to the monotonic clock. */
    p->origin_ms = now.mono_ms - elapsed_ms(&layer, now) - layer.time_ms;
    share_partition_shift_delays(p, p->origin_ms, now.mono_ms);

    /* The age clock may not include the downtime of the host yet. Remember its distance from the
     * monotonic clock, so that share_layers_add_downtime() can measure the leap. The leap does not
     * apply to another broker's layer, which is timed by the wall clock, nor to one without a date
     * (INT64_MAX). If the clock is still behind the layer's date, only the time after that
     * counts. */
    if (now.age.may_leap && layer.clock_id == now.age.clock_id && layer.age_ms != INT64_MAX)
        p->restored_age_offset_ms =
            max_i64(now.age.now_ms, min_i64(layer.age_ms, TIME_MS_MAX)) - now.mono_ms;
    return 0;
}

void
share_layers_add_downtime(struct share_partition *p, struct share_time now)
{
    int64_t downtime_ms = now.age.now_ms - now.mono_ms - p->restored_age_offset_ms;
    if (p->restored_age_offset_ms != 0 && downtime_ms > 0) {
        share_partition_shift_delays(p, -downtime_ms, now.mono_ms);
        /* The stored layers have the old deadlines, so the next Store must replace all of them. */
        p->layer_count = 0;
        p->has_changed = true;
    }

    p->restored_age_offset_ms = 0;
    p->has_changed |= p->counts[SHARE_DELAYED] > 0; /* the last layer has no age */
}
