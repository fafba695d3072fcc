/* SPDX-License-Identifier: Apache-2.0
 * Encoding primitives for metadata records and entries: big-endian integers, and strings with a
 * 16-bit length prefix. Reading past the end sets `bad` and returns zeros, so a decoder needs only
 * one check at the end. Internal to metadata/.
 */
#ifndef METADATA_PACK_H
#define METADATA_PACK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct arena;
struct buf;
struct log_summary;
struct node_addresses;

enum { PACK_FORMAT_VERSION = 2 }; /* first byte of every record and entry */

/** Appends a byte. */
void pack_u8(struct buf *out, unsigned value);

/** Appends a 32-bit integer. */
void pack_i32(struct buf *out, int32_t value);

/** Appends a 64-bit integer. */
void pack_i64(struct buf *out, int64_t value);

/** Appends a nullable string of at most 65534 bytes. */
void pack_string(struct buf *out, const char *text);

/** The position of a decoder in borrowed input. */
struct unpack {
    const uint8_t *at, *end;
    bool bad; /* the input was truncated or malformed */
};

/** Reads a byte. */
unsigned unpack_u8(struct unpack *in);

/** Reads a 32-bit integer. */
int32_t unpack_i32(struct unpack *in);

/** Reads a 64-bit integer. */
int64_t unpack_i64(struct unpack *in);

/** Returns a pointer to the next `n` bytes of the input, or NULL if fewer remain. */
const uint8_t *unpack_bytes(struct unpack *in, size_t n);

/**
 * Reads a string and copies it into `arena`. Returns NULL for a null string. Sets `bad` and returns
 * NULL if the string is truncated or contains a NUL, or if memory runs out.
 */
const char *unpack_string(struct unpack *in, struct arena *arena);

/** Copies the next `n` bytes of the input to `to`, which is unchanged if fewer remain. */
void unpack_copy(struct unpack *in, void *to, size_t n);

/** Appends a list of at most CLUSTER_REPLICAS_MAX node ids. */
void pack_nodes(struct buf *out, const int32_t *nodes, int32_t count);

/** Reads a list into `nodes`, which has room for CLUSTER_REPLICAS_MAX, and returns its length. */
int32_t unpack_nodes(struct unpack *in, int32_t *nodes);

/** Appends the addresses of a node. */
void pack_addresses(struct buf *out, const struct node_addresses *addresses);

/** Reads the addresses of a node, using `arena` as scratch space. */
void unpack_addresses(struct unpack *in, struct node_addresses *addresses, struct arena *arena);

/**
 * The optional fields at the end of a record or an entry about a node. Each is its tag and a value,
 * they come in this order, and one with its default value is left out. These are stored on disk.
 */
enum node_tag { NODE_TAG_ROLES = 1, NODE_TAG_RACK = 2, NODE_TAG_STATE = 128, NODE_TAG_FAULT = 129 };

/** Reads the next byte and returns true if that is `tag`. Otherwise reads nothing. */
bool unpack_tag(struct unpack *in, unsigned tag);

/** Appends the members of `addresses` that pack_addresses() leaves out. */
void pack_node_tags(struct buf *out, const struct node_addresses *addresses);

/** Reads what pack_node_tags() has written. */
void unpack_node_tags(struct unpack *in, struct node_addresses *addresses);

/** Appends a summary of a log, without its node. */
void pack_log_summary(struct buf *out, const struct log_summary *log);

/** Reads what pack_log_summary() has appended, as the summary of the log on `node`. */
struct log_summary unpack_log_summary(struct unpack *in, int32_t node);

#endif
