/* SPDX-License-Identifier: Apache-2.0
 * Recognizes librdkafka, some of whose bugs the broker avoids. A binding or an application can
 * replace its software name, but not the versions of its requests.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_REQUEST_CLIENT_LIBRARY_H
#define API_REQUEST_CLIENT_LIBRARY_H

struct api_request;

enum client_library {
    CLIENT_OTHER,
    CLIENT_LIBBUS,
    CLIENT_MAYBE_LIBRDKAFKA, /* enough for a measure that does not harm other clients */
    CLIENT_LIBRDKAFKA,
};

/** Returns the library of a client, from a decoded request and its session's previous result. */
enum client_library client_library_of(const struct api_request *r);

#endif
