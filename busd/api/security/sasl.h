/* SPDX-License-Identifier: Apache-2.0
 * Authentication of a peer: the requests of SASL, and what the dispatch has to know of it.
 */
#ifndef API_SECURITY_SASL_H
#define API_SECURITY_SASL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct session;
struct api_request;

/** Whether the peer's next frame is a token without a header, after a SaslHandshake 0. */
bool sasl_expects_raw_token(const struct session *session);

/** Handles such a frame; as a handler. */
int sasl_handle_raw_token(struct api_request *r, const uint8_t *token, size_t n);

/** Whether the peer's authentication has expired. */
bool sasl_is_expired(const struct api_request *r);

/** Forgets what a peer that goes away has said. */
void sasl_end(struct session *session);

#endif
