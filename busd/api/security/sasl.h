/* SPDX-License-Identifier: Apache-2.0
 * SASL authentication of a session: the parts that request dispatch needs.
 */
#ifndef API_SECURITY_SASL_H
#define API_SECURITY_SASL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct session;
struct api_request;

/**
 * Returns true if the session's next frame is a bare token, as it is after SaslHandshake version 0.
 */
bool sasl_expects_raw_token(const struct session *session);

/** Handles a bare token. Returns like a handler. */
int sasl_handle_raw_token(struct api_request *r, const uint8_t *token, size_t n);

/** Returns true if the session's authentication has expired. */
bool sasl_is_expired(const struct api_request *r);

/** Frees the SASL state of a closing session. */
void sasl_end(struct session *session);

#endif
