/* SPDX-License-Identifier: Apache-2.0
 * An HTTP request as its handler sees it. The server has already checked the method (GET or HEAD),
 * the Host header and the login, and it adds the status line and the headers to the response.
 *
 * Thread: event loop. No function blocks. A handler that has much to do works in steps; see
 * http_yields().
 */
#ifndef HTTP_REQUEST_H
#define HTTP_REQUEST_H

#include "base/buf.h"
#include "runtime/task.h"
#include "security/acl.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct api;
struct http_request;
struct metadata_image;
struct session;
struct topic_image;

enum {
    HTTP_BODY_BYTES_MAX = 32 << 20, /* a larger response becomes an error */
    HTTP_PARAMETERS_MAX = 16,
};

#define HTTP_TEXT "text/plain; charset=utf-8"
#define HTTP_JSON "application/json"

enum http_status {
    HTTP_OK = 200,
    HTTP_BAD_REQUEST = 400,
    HTTP_UNAUTHORIZED = 401,
    HTTP_FORBIDDEN = 403,
    HTTP_NOT_FOUND = 404,
    HTTP_METHOD_NOT_ALLOWED = 405,
    HTTP_REQUEST_TIMEOUT = 408,
    HTTP_CONTENT_TOO_LARGE = 413,
    HTTP_URI_TOO_LONG = 414,
    HTTP_MISDIRECTED = 421,
    HTTP_TOO_MANY_REQUESTS = 429,
    HTTP_HEADERS_TOO_LARGE = 431,
    HTTP_INTERNAL_ERROR = 500,
    HTTP_UNAVAILABLE = 503,
    HTTP_VERSION_NOT_SUPPORTED = 505,
};

/** What a handler returns instead of a status if the response is not complete yet. */
enum { HTTP_PENDING = 0 };

/**
 * Handles a request: appends to r->body and returns an enum http_status. If it returns
 * HTTP_PENDING, it is called again when r->task is woken or due, which may be early. The server
 * responds with HTTP_UNAVAILABLE to a request that is still pending after 30 seconds.
 */
typedef int http_handler(struct http_request *r);

/** An entry of the route table. The first entry that matches is used. */
struct http_route {
    const char *path; /* NULL ends the table */
    http_handler *handle;
    bool is_prefix; /* also matches every path that starts with `path` */
    /* Also serves clients that could not log in; see http_request.is_admitted. */
    bool is_public;
};

struct http_parameter {
    const char *name, *value;
};

/** A request, until its response is complete or its connection closes. */
struct http_request {
    struct api *api; /* api->deps leads to every component; see api/request/request.h */
    void *context;   /* from struct http_server_options */
    /* The client's identity, for the functions of api/request/authorize.h. It has no `ops`. */
    struct session *session;
    bool is_admitted; /* false only on a public route: the client must learn no names or data */
    const char *path; /* percent-decoded, without the query */
    struct http_parameter parameters[HTTP_PARAMETERS_MAX];
    int parameter_count;

    /* The response. The server checks buf_failed(). */
    const char *content_type; /* static; initially HTTP_TEXT */
    struct buf body;

    /* For a handler that returns HTTP_PENDING. */
    struct task task;                    /* for wait lists, asynchronous jobs and deadlines */
    void *state;                         /* private to the handler; initially NULL */
    size_t state_bytes;                  /* its size if large; counts against the server's limit */
    void (*end)(struct http_request *r); /* if set, called once, however the request ends */

    /* Private. */
    bool only_describes; /* an anonymous client that may read no records */
    int64_t step_end_ns; /* see http_yields() */
};

/** Returns the decoded value of a query parameter, or NULL. It lasts as long as the request. */
const char *http_parameter(const struct http_request *r, const char *name);

/**
 * Parses a query parameter as a decimal integer from `min` to `max`. Leaves `*value` unchanged if
 * the parameter is absent. Returns 0, or INVALID_ARGUMENT with a message for the client.
 */
int http_parameter_int(
    const struct http_request *r, const char *name, int64_t min, int64_t max, int64_t *value);

/** Replaces the body with one line of plain text. Returns `status`, for the handler to return. */
int http_fail(struct http_request *r, enum http_status status, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/**
 * Returns true, and wakes r->task, if this call of the handler has run for a millisecond. The
 * handler then returns HTTP_PENDING. It must keep no pointers to topics, logs or groups meanwhile.
 */
bool http_yields(struct http_request *r);

/** Returns the current cluster metadata. Borrowed until the handler returns. */
const struct metadata_image *http_cluster(const struct http_request *r);

/**
 * Returns true if the client may know of a topic or a group and see its offsets and sizes, or, with
 * ACL_CLUSTER and ACL_CLUSTER_NAME, see the state of the brokers.
 */
bool http_may_describe(const struct http_request *r, enum acl_resource resource, const char *name);

/** Returns true if the client may see the offsets that groups have committed for a topic. */
bool http_may_see_commits(const struct http_request *r, const char *topic);

/** Returns true if the ACLs and the topic's access.* settings let the client read its records. */
bool http_may_read(const struct http_request *r, const struct topic_image *topic);

#endif
