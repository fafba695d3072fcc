/* SPDX-License-Identifier: Apache-2.0
 * The parser for the head of an HTTP/1.x request (RFC 9112). It accepts only GET and HEAD without
 * content, so the head is the whole request.
 *
 * Thread: any. Nothing here blocks or allocates.
 */
#ifndef HTTP_HEAD_H
#define HTTP_HEAD_H

#include "http/request.h"

enum { HTTP_HEAD_BYTES_MAX = 16 << 10 };

/** A parsed head. The strings point into the parsed bytes. */
struct http_head {
    size_t bytes;    /* including the empty line at the end */
    bool omits_body; /* the method is HEAD */
    bool keeps_alive;
    bool is_from_console; /* the header X-Requested-With names the console's script */
    const char *path;
    const char *host;          /* NULL if absent, which only HTTP/1.0 allows */
    const char *authorization; /* NULL if absent */
    struct http_parameter parameters[HTTP_PARAMETERS_MAX];
    int parameter_count;
};

/**
 * Parses the head at the start of `n` bytes, at most HTTP_HEAD_BYTES_MAX. Returns HTTP_PENDING if
 * it is incomplete. Otherwise changes its bytes, and returns HTTP_OK, or another enum http_status
 * with a message for the client in err_text().
 */
int http_head_parse(char *bytes, size_t n, struct http_head *head);

#endif
