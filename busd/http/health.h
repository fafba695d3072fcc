/* SPDX-License-Identifier: Apache-2.0
 * The endpoints for monitors, load balancers and probes. They need no login, and then name nothing.
 */
#ifndef HTTP_HEALTH_H
#define HTTP_HEALTH_H

#include "http/request.h"

/** /healthz: lists the problems. The status is HTTP_UNAVAILABLE if one is critical. */
http_handler http_healthz;

/** /readyz: the status is HTTP_UNAVAILABLE while clients should use another broker. */
http_handler http_readyz;

/** /livez: always succeeds, which shows that the event loop runs. */
http_handler http_livez;

#endif
