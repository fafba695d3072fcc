/* SPDX-License-Identifier: Apache-2.0
 * The descriptor of a TCP stream of nng.
 */
#ifndef TRANSPORT_STREAM_FD_H
#define TRANSPORT_STREAM_FD_H

#include <nng/nng.h>

/**
 * Returns the socket of a connected TCP stream, or -1 if it is not found. It is borrowed until the
 * stream is closed, and only for polling. Thread: any. Blocks: for a system call for each lower
 * descriptor.
 */
[[nodiscard]] int stream_find_fd(nng_stream *stream);

#endif
