/* SPDX-License-Identifier: Apache-2.0
 * Encoding of ACLs and SCRAM credentials in records and entries. Internal to metadata/.
 */
#ifndef METADATA_PACK_SECURITY_H
#define METADATA_PACK_SECURITY_H

struct scram_credential;
struct unpack;
struct arena;
struct buf;
struct acl_binding;

/** Appends a binding, which must have passed acl_check(). */
void pack_acl(struct buf *out, const struct acl_binding *binding);

/** Reads a binding, allocating its strings in `arena`. Sets `bad` if acl_check() rejects it. */
void unpack_acl(struct unpack *in, struct acl_binding *binding, struct arena *arena);

/** Appends a credential, which must have passed scram_check(). */
void pack_credential(struct buf *out, const struct scram_credential *credential);

/** Reads a credential. Sets `bad` if scram_check() rejects it. */
void unpack_credential(struct unpack *in, struct scram_credential *credential);

#endif
