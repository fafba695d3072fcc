/* SPDX-License-Identifier: Apache-2.0
 * Counters and histograms. Every atomic operation is relaxed, because no counter orders anything.
 */
#include "metrics/metrics.h"

#include "base/buf.h"
#include "base/check.h"
#include "protocol/apis.h"
#include "protocol/schema.h"

#include <bus/errors.h>
#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

const struct metric_def metric_defs[METRIC_COUNT] = {
#define X(id, name, type, scope, labels, description) {name, #type, description, METRIC_OF_##scope},
#include "metrics/metrics.def"
#undef X
};

/* The upper bounds of the buckets. One more bucket takes the rest. */
static const int64_t bounds_us[] = {25, 100, 250, 500, 1000, 2500, 5000, 10000, 25000, 50000,
    100000, 250000, 500000, 1000000, 2500000, 10000000};

enum {
    BOUNDS = sizeof bounds_us / sizeof bounds_us[0],
    APIS_MAX = 128,
    ERROR_SERIES_MAX = 512, /* pairs of an API and an error; further ones are not counted */
};

struct histogram {
    _Atomic int64_t counts[BOUNDS + 1]; /* not cumulative */
    _Atomic int64_t sum_us;             /* nanoseconds of parked requests could overflow */
};

static _Atomic int64_t counters[METRIC_COUNT];
static struct histogram flushes;
static struct histogram requests[APIS_MAX]; /* indexed like api_table */
static struct error_series {
    const struct api_info *api;
    int error;
    int64_t count; /* 0 marks the end */
} errors[ERROR_SERIES_MAX];

/* ---- recording ------------------------------------------------------------------------------- */

void
metrics_add(enum metric metric, int64_t count)
{
    atomic_fetch_add_explicit(&counters[metric], count, memory_order_relaxed);
}

int64_t
metrics_get(enum metric metric)
{
    return atomic_load_explicit(&counters[metric], memory_order_relaxed);
}

static void
observe(struct histogram *histogram, int64_t duration_ns)
{
    size_t bucket = 0;
    while (bucket < BOUNDS && duration_ns > bounds_us[bucket] * 1000)
        bucket++;
    atomic_fetch_add_explicit(&histogram->counts[bucket], 1, memory_order_relaxed);
    atomic_fetch_add_explicit(&histogram->sum_us, (duration_ns + 500) / 1000, memory_order_relaxed);
}

void
metrics_record_flush(int64_t duration_ns)
{
    observe(&flushes, duration_ns);
}

void
metrics_record_error(const struct api_info *api, int error)
{
    for (struct error_series *at = errors; at < errors + ERROR_SERIES_MAX; at++) {
        if (at->count == 0 || (at->api == api && at->error == error)) {
            *at = (struct error_series){api, error, at->count + 1};
            return;
        }
    }
}

static bool
is_error_code(const struct field *field)
{
    return field->type == FIELD_I16 && !field->array && strstr(field->name, "error_code");
}

static bool
has_error_codes(const struct schema *schema)
{
    for (const struct field *f = schema->fields; f < schema->fields + schema->field_count; f++)
        if (is_error_code(f) || (f->type == FIELD_STRUCT && has_error_codes(f->schema)))
            return true;
    return false;
}

/**
 * Counts the error codes in a response. They are found by the schema, so that no handler can forget
 * to count one.
 */
static void
record_errors(
    const struct api_info *api, int16_t version, const struct schema *schema, const char *message)
{
    for (uint32_t i = 0; i < schema->field_count; i++) {
        const struct field *field = &schema->fields[i];
        if (version < field->first || version > field->last)
            continue;

        if (field->type == FIELD_I16 && !field->array) {
            int16_t value;
            memcpy(&value, message + field->offset, sizeof value);
            if (value != 0 && is_error_code(field))
                metrics_record_error(api, value);
        } else if (field->type == FIELD_STRUCT) {
            const char *items;
            int32_t count = 1;
            memcpy(&items, message + field->offset, sizeof items);
            if (field->array)
                memcpy(&count, message + field->count_offset, sizeof count);

            /* An array can hold millions of settings or members. Skip it if its items cannot have
             * an error code. For a single item, that search of the schema would save nothing.
             * `items` is NULL for a struct that is absent. */
            if (count > 1 && !has_error_codes(field->schema))
                continue;
            for (int32_t k = 0; items && k < count; k++)
                record_errors(api, version, field->schema, items + (size_t)k * field->schema->size);
        }
    }
}

void
metrics_record_request(
    const struct api_info *api, int16_t version, const void *response, int64_t duration_ns)
{
    MUST(api_table_count <= APIS_MAX);
    observe(&requests[api - api_table], duration_ns);
    if (response)
        record_errors(api, version, api->response, response);
}

/* ---- output ---------------------------------------------------------------------------------- */

/** Appends a histogram, unless it is that of an unused API. `api` is NULL for no label. */
static void
put_histogram(struct buf *out, const char *name, const char *api, struct histogram *histogram)
{
    char first[80] = "", only[80] = "";
    int64_t totals[BOUNDS + 1], total = 0;
    for (size_t i = 0; i <= BOUNDS; i++)
        totals[i] = total += atomic_load_explicit(&histogram->counts[i], memory_order_relaxed);
    if (api && total == 0)
        return;

    if (api) {
        snprintf(first, sizeof first, "api=\"%s\",", api);
        snprintf(only, sizeof only, "{api=\"%s\"}", api);
    }

    for (size_t i = 0; i < BOUNDS; i++)
        buf_printf(out, "%s_bucket{%sle=\"%g\"} %" PRId64 "\n", name, first,
            (double)bounds_us[i] / 1e6, totals[i]);
    buf_printf(out, "%s_bucket{%sle=\"+Inf\"} %" PRId64 "\n", name, first, total);
    buf_printf(out, "%s_sum%s %.6f\n", name, only,
        (double)atomic_load_explicit(&histogram->sum_us, memory_order_relaxed) / 1e6);
    buf_printf(out, "%s_count%s %" PRId64 "\n", name, only, total);
}

void
metrics_put_recorded(struct buf *out, enum metric metric)
{
    const char *name = metric_defs[metric].name;
    if (metric == METRIC_FLUSH_DURATION) {
        put_histogram(out, name, NULL, &flushes);
    } else if (metric == METRIC_REQUEST_DURATION) {
        for (size_t i = 0; i < api_table_count; i++)
            put_histogram(out, name, api_table[i].name, &requests[i]);
    } else {
        MUST(metric == METRIC_REQUEST_ERRORS);
        for (struct error_series *at = errors; at < errors + ERROR_SERIES_MAX && at->count; at++)
            buf_printf(out, "%s{api=\"%s\",error=\"%s\"} %" PRId64 "\n", name,
                at->api ? at->api->name : "Unknown", bus_err_name(at->error), at->count);
    }
}
