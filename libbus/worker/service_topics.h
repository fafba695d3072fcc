/* SPDX-License-Identifier: Apache-2.0
 * Creates the topics of a service: for a responder that opens, and for a running server whose busd
 * has returned without them.
 */
#ifndef WORKER_SERVICE_TOPICS_H
#define WORKER_SERVICE_TOPICS_H

#include "client/bus.h"

/**
 * Creates those of the two topics of a service that do not exist, as `service.replicated` says.
 * Warns if existing ones are on other hosts in spite of that. Returns 0, or fails as
 * bus_topic_create() does. Thread: any but the connection's. Blocks: for a few calls to busd.
 */
int service_create_topics(struct bus *bus, const char *service, const struct settings *settings);

#endif
