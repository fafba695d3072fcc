/* SPDX-License-Identifier: Apache-2.0
 * Topics and groups that Kafka clients ask for and that do not exist. Many clients try again and
 * again without a word, so the trace says what is missing: once for a name and a connection, and in
 * few lines a second. Who is left out by that is told of when it tries again. Clients on the Unix
 * socket hand on the text of their answers, and are not told of.
 */
#ifndef API_REQUEST_MISSING_LOG_H
#define API_REQUEST_MISSING_LOG_H

struct api_request;
struct uuid;

/** The peer may know, and now does, that there is no such topic. */
void missing_log_topic(const struct api_request *r, const char *name);

/** The same for the id of a topic. */
void missing_log_topic_id(const struct api_request *r, const struct uuid *id);

/** The same for a group. */
void missing_log_group(const struct api_request *r, const char *name);

#endif
