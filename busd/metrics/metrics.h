/* SPDX-License-Identifier: Apache-2.0
 * The metrics that count events, in one set of counters for the process. All others are read from
 * the components when Prometheus asks for them; see http/metrics_page.c.
 *
 * Nothing here blocks or allocates.
 */
#ifndef METRICS_METRICS_H
#define METRICS_METRICS_H

#include <stdint.h>

struct api_info;
struct buf;

enum metric {
#define X(id, name, type, scope, labels, description) METRIC_##id,
#include "metrics/metrics.def"
#undef X
    METRIC_COUNT
};

/** What the series of a metric describe. A client needs the right to describe the same. */
enum metric_scope {
    METRIC_OF_ANY, /* needs no right */
    METRIC_OF_BROKER,
    METRIC_OF_PARTITION,
    METRIC_OF_TOPIC,
    METRIC_OF_GROUP,
};

struct metric_def {
    const char *name, *type, *description;
    enum metric_scope scope;
};

extern const struct metric_def metric_defs[METRIC_COUNT];

/** Adds to a counter without labels. Thread: any. */
void metrics_add(enum metric metric, int64_t count);

/** Returns the sum of what metrics_add() has added. Thread: any. */
int64_t metrics_get(enum metric metric);

/** Records the duration of a flush. Thread: any. */
void metrics_record_flush(int64_t duration_ns);

/** Records the duration of a request, and the error codes in its response. Thread: event loop. */
void metrics_record_request(
    const struct api_info *api, int16_t version, const void *response, int64_t duration_ns);

/** Counts an enum bus_err of a request. `api` is NULL if it is unknown. Thread: event loop. */
void metrics_record_error(const struct api_info *api, int error);

/**
 * Appends the samples of METRIC_REQUEST_DURATION, METRIC_REQUEST_ERRORS or METRIC_FLUSH_DURATION in
 * Prometheus's text format. Thread: event loop.
 */
void metrics_put_recorded(struct buf *out, enum metric metric);

#endif
