/* SPDX-License-Identifier: Apache-2.0
 * Sends requests and replies. Thread: any.
 */
#ifndef REQREP_SEND_H
#define REQREP_SEND_H

#include "service/envelope.h"

/**
 * Sends a message with `envelope` in place of any that it has. Fails and blocks as bus_send_async()
 * does.
 */
int envelope_send(
    const struct envelope *envelope, struct bus_topic *topic, const struct bus_message *message);

#endif
