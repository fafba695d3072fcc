/* SPDX-License-Identifier: Apache-2.0
 * What the scenarios of reqrep.c and reqrep_replies.c share. main() opens the handles.
 */
#ifndef SYSTEM_CLIENT_REQREP_H
#define SYSTEM_CLIENT_REQREP_H

#include "producer/partition_writer.h"
#include "producer/producer.h"
#include "reqrep/requester.h"

#include <bus/bus.h>

enum { WAIT_MS = 60000, IN_FLIGHT = 300, REQUESTERS = 9 };
enum { LARGE_BYTES = 300000, BURST = 36 /* that many are three times what a topic holds */ };

enum server_kind { ASSIGNED, MEMBER, WORKER };

extern const char *service;
extern struct bus *server, *client;
extern struct bus_responder *responder;
extern struct bus_consumer *consumer;
extern struct bus_requester *requester;
extern const struct bus_message hello;
extern const struct bus_message large;

/** Returns a configuration with one setting. */
struct bus_config *config_new(const char *name, const char *value);

/** Waits until the client's broker knows all that the server's broker has created. */
void await_metadata(void);

/** Polls the consumer for one request. */
struct bus_record next_request(void);

/** Waits for the next result of a requester. */
struct bus_request_result next_result(struct bus_requester *from);

/** Replies to a request with its own value. */
void echo(const struct bus_record *request);

/** Replaces the consumer with one that starts at the beginning, and acknowledges nothing. */
void restart_server(enum server_kind kind, const char *group);

/** Replies to the next request, which must be the first without a reply. */
struct bus_record serve_in_order(const struct bus_message *reply);

/** Scenario: a worker ends while the replies to its acknowledged requests are queued. */
void held_answers(void);

/** Scenario: a private reply is queued while the default topic takes records. */
void held_receipt(void);

/** Scenario: the topic of a queued reply is deleted. */
void failed_reply(void);

/** Scenario: the shared topic is deleted while the receipt of a private reply is queued. */
void failed_receipt(void);

/** Scenario: the responder is closed while a requester that reads nothing keeps the reply topic
 * full. */
void closed_responder(void);

/** Scenario: only replies to the slow request remain. */
void overtaken(void);

/** Scenario: the slow request's server knows nothing of the others. */
void overtaken_by_other(void);

#endif
