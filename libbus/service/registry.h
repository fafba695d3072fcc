/* SPDX-License-Identifier: Apache-2.0
 * The services for which this process has a responder. A consumer that starts to read one of them
 * is a server, whichever connection it has.
 *
 * Thread: any. Blocks: no.
 */
#ifndef SERVICE_REGISTRY_H
#define SERVICE_REGISTRY_H

#include <stdbool.h>

struct served_service;

/** Counts a responder. Returns the entry for service_unregister(), or NULL without memory. */
struct served_service *service_register(const char *service);

/** Reverts service_register(). Accepts NULL. */
void service_unregister(struct served_service *entry);

/** Returns true if this process has a responder for the service with this name. */
bool service_is_served(const char *topic);

#endif
