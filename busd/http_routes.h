/* SPDX-License-Identifier: Apache-2.0
 * The pages of the HTTP server.
 */
#ifndef BUSD_HTTP_ROUTES_H
#define BUSD_HTTP_ROUTES_H

#include "http/request.h"

/** The route table; it ends with an entry without a path. */
extern const struct http_route http_routes[];

#endif
