/* SPDX-License-Identifier: Apache-2.0
 * Ends a hang of librdkafka in rd_kafka_send_offsets_to_transaction() (librdkafka issue 5511).
 *
 * Since 2.10, librdkafka discards a broker that a Metadata response omits, but goes on waiting for
 * it as the group's coordinator, until any of its connections opens or closes. Metadata avoids that
 * where it recognizes the producer. For the other cases, such as a removed broker, the transaction
 * coordinator closes the producer's idle connection if the announced offsets do not arrive.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_TXN_OFFSETS_WATCH_H
#define API_TXN_OFFSETS_WATCH_H

struct api_request;
struct session;

/** Starts to watch the session of a successful AddOffsetsToTxn, if its client is librdkafka. */
void offsets_watch_start(const struct api_request *r);

/** Ends the watch of a session, if it has one. */
void offsets_watch_end(struct session *session);

#endif
