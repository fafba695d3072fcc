/* SPDX-License-Identifier: Apache-2.0
 * The page /metrics, in Prometheus's text format 0.0.4.
 */
#ifndef HTTP_METRICS_PAGE_H
#define HTTP_METRICS_PAGE_H

#include "http/request.h"
#include "metrics/metrics.h"

/** Responds with the series of metrics.def that the client may see. This is an http_handler. */
int handle_metrics(struct http_request *r);

/**
 * Appends the metrics that describe the broker as a whole, as far as the client may see them.
 * Returns the first metric that it leaves to the caller, or NO_MEMORY. Blocks: for statfs().
 */
int metrics_put_broker(struct http_request *r);

/** Appends a metric of a link, if `group` is a link's. `label` is that name, escaped. */
void metrics_put_link(
    struct http_request *r, enum metric metric, const char *group, const char *label);

/** Appends the lines HELP and TYPE that precede the samples of a metric. */
void metrics_put_header(struct buf *out, enum metric metric);

#endif
