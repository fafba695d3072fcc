/* SPDX-License-Identifier: Apache-2.0
 * Mosquitto's headers, in the order that they need. Only Mosquitto's own thread may call the
 * functions that they declare.
 */
#ifndef MOSQUITTO_API_H
#define MOSQUITTO_API_H

#include <mosquitto.h>
#include <mosquitto_broker.h>
#include <mosquitto_plugin.h>
#include <mqtt_protocol.h>

#endif
