/* SPDX-License-Identifier: Apache-2.0
 * Errors for the parts of the Kafka protocol that busd does not implement. Thread: event loop.
 */
#ifndef API_REQUEST_UNSUPPORTED_H
#define API_REQUEST_UNSUPPORTED_H

struct api_request;

/**
 * Returns UNSUPPORTED_VERSION, with a message that names the request, its version and the client
 * id. The protocol has no response for this, so the caller closes the connection and logs it.
 */
int unsupported_request(const struct api_request *r);

#endif
