/* SPDX-License-Identifier: Apache-2.0
 * The record that stores an MQTT message. Thread: Mosquitto's.
 */
#ifndef MOSQUITTO_MESSAGE_H
#define MOSQUITTO_MESSAGE_H

#include <bus/producer.h>

struct mosquitto_evt_message;

enum { MESSAGE_FIXED_HEADERS = 4 }; /* those that are not properties */

struct message {
    struct bus_message record;
    struct bus_header *headers; /* `fixed`, unless there are properties */
    size_t first_property;      /* the names and values of the headers from here on are owned */
    struct bus_header fixed[MESSAGE_FIXED_HEADERS];
};

/**
 * Builds the record, which borrows from the event. Fails with NO_MEMORY. The caller calls
 * message_fini() in any case.
 */
int message_init(struct message *message, const struct mosquitto_evt_message *event);

/** Frees the headers. */
void message_fini(struct message *message);

#endif
