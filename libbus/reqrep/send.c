/* SPDX-License-Identifier: Apache-2.0
 * Adds an envelope to a message; see send.h.
 */
#include "reqrep/send.h"

#include "base/err.h"

#include <stdlib.h>

enum { HEADERS_ON_STACK = 16 };

int
envelope_send(
    const struct envelope *envelope, struct bus_topic *topic, const struct bus_message *message)
{
    if (message->header_count > (message->headers ? INT32_MAX : 0))
        return err_set(BUS_ERR_INVALID_ARGUMENT, "invalid header_count %zu: %s",
            message->header_count, message->headers ? "too many" : "headers is NULL");

    struct bus_header few[HEADERS_ON_STACK];
    size_t max = message->header_count + ENVELOPE_FIELDS;
    struct bus_header *headers = max > HEADERS_ON_STACK ? calloc(max, sizeof *headers) : few;
    if (!headers)
        return err_no_memory();

    struct bus_message enveloped = *message;
    enveloped.headers = headers;
    enveloped.header_count = envelope_to_headers(envelope, message, headers);
    int rc = bus_send_async(topic, &enveloped);
    if (headers != few)
        free(headers);
    return rc;
}
