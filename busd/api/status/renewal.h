/* SPDX-License-Identifier: Apache-2.0
 * Keeps the offsets and the transactional ids of connected libbus clients from expiring. A client
 * reports the names that it uses to its own broker, which periodically renews them on all brokers,
 * since any replica may become their coordinator. Nothing is written to the state log.
 *
 * In STATE_CALL_RENEW, each name is 'g' for a group or 't', the text, and a NUL.
 * Thread: event loop. No function blocks.
 */
#ifndef API_STATUS_RENEWAL_H
#define API_STATUS_RENEWAL_H

#include "protocol/wire.h"

struct api;
struct api_request;

/** Replaces the names of a session, which must have an activity, by those in a ReportPositions. */
void renewal_set_names(const struct api_request *r);

/** Schedules a renewal within a second, if any session has names. */
void renewal_schedule(struct api *api);

/** Runs api.renewal_task; `context` is the struct api. */
void renewal_run(void *context);

/** Renews encoded names on this broker. Ignores unknown and malformed ones. */
void renewal_serve(struct api *api, struct bytes names);

#endif
