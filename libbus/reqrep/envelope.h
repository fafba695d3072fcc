/* SPDX-License-Identifier: Apache-2.0
 * What requesters and responders agree on: the names of a service's topics, and the envelope, which
 * is the headers that make a record a request or a reply.
 *
 * Thread: any.
 */
#ifndef REQREP_ENVELOPE_H
#define REQREP_ENVELOPE_H

#include <bus/reqrep.h>

#define REPLIES_SUFFIX ".replies"

enum { REPLY_TOPIC_BYTES_MAX = 250 }; /* including the NUL */

enum envelope_field {
    ENVELOPE_CORRELATION_ID,
    ENVELOPE_REPLY_TOPIC,
    ENVELOPE_REPLY_PARTITION, /* 4 bytes, big-endian */
    ENVELOPE_DEADLINE,        /* 8 bytes, big-endian: milliseconds since the Unix epoch */
    ENVELOPE_ERROR,
    ENVELOPE_FIELDS,
};

/** The values are borrowed, and are not validated. An absent or null header has a NULL value. */
struct envelope {
    struct envelope_value {
        const void *bytes;
        size_t size;
    } fields[ENVELOPE_FIELDS];
};

/** Reads a record's envelope. Of a repeated header, the last one counts, as in Kafka's clients. */
void envelope_from_record(struct envelope *envelope, const struct bus_record *record);

/** Like envelope_from_record(), for an array of headers. */
void envelope_from_headers(
    struct envelope *envelope, const struct bus_header *headers, size_t count);

/**
 * Sends a message with `envelope` in place of any that it has. Fails and blocks as bus_send_async()
 * does.
 */
int envelope_send(
    const struct envelope *envelope, struct bus_topic *topic, const struct bus_message *message);

/** Checks the name of a service, and gets its default reply topic. Returns 0 or INVALID_ARGUMENT.
 */
int service_get_reply_topic(const char *service, char topic[REPLY_TOPIC_BYTES_MAX]);

/** Returns true if `topic` is a valid name that is `default_topic`, or that and ".NAME". */
bool service_has_reply_topic(const char *default_topic, const char *topic);

#endif
