/* SPDX-License-Identifier: Apache-2.0
 * Rules and credentials in the bytes of commands and rows. Inside core/ only.
 */
#ifndef METADATA_PACK_SECURITY_H
#define METADATA_PACK_SECURITY_H

#include "metadata/pack.h"
#include "security/acl.h"
#include "security/credentials.h"

/** Appends a rule that acl_check() has passed. */
void pack_acl(struct buf *out, const struct acl_binding *binding);

/** A rule; its strings are the arena's. `bad` is set for what acl_check() does not pass. */
void unpack_acl(struct unpack *in, struct acl_binding *binding, struct arena *arena);

/** Appends a credential that scram_check() has passed. */
void pack_credential(struct buf *out, const struct scram_credential *credential);

/** A credential. `bad` is set for what scram_check() does not pass. */
void unpack_credential(struct unpack *in, struct scram_credential *credential);

#endif
