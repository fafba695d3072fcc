/* SPDX-License-Identifier: Apache-2.0
 * Encoding and decoding of ACL bindings and SCRAM credentials.
 */
#include "metadata/pack_security.h"

#include "base/buf.h"
#include "metadata/pack.h"
#include "security/acl.h"
#include "security/credentials.h"
#include "security/crypto.h"

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

void
pack_acl(struct buf *out, const struct acl_binding *binding)
{
    pack_u8(out, binding->resource);
    pack_u8(out, binding->pattern);
    pack_string(out, binding->name);
    pack_string(out, binding->principal);
    pack_string(out, binding->host);
    pack_u8(out, binding->operation);
    pack_u8(out, binding->permission);
}

void
unpack_acl(struct unpack *in, struct acl_binding *binding, struct arena *arena)
{
    binding->resource = (enum acl_resource)unpack_u8(in);
    binding->pattern = (enum acl_pattern)unpack_u8(in);
    binding->name = unpack_string(in, arena);
    binding->principal = unpack_string(in, arena);
    binding->host = unpack_string(in, arena);
    binding->operation = (enum acl_operation)unpack_u8(in);
    binding->permission = (enum acl_permission)unpack_u8(in);
    if (in->bad || acl_check(binding) < 0)
        in->bad = true;
}

void
pack_credential(struct buf *out, const struct scram_credential *credential)
{
    size_t n = crypto_bytes(scram_hash(credential->mechanism));
    pack_u8(out, credential->mechanism);
    pack_i32(out, credential->iterations);
    pack_u8(out, (unsigned)credential->salt_bytes);
    buf_put(out, credential->salt, credential->salt_bytes);
    buf_put(out, credential->stored_key, n);
    buf_put(out, credential->server_key, n);
}

void
unpack_credential(struct unpack *in, struct scram_credential *credential)
{
    *credential = (struct scram_credential){0};
    credential->mechanism = (enum scram_mechanism)unpack_u8(in);
    credential->iterations = unpack_i32(in);
    credential->salt_bytes = unpack_u8(in);
    if (in->bad || scram_check(credential) < 0) {
        in->bad = true;
        return;
    }

    size_t n = crypto_bytes(scram_hash(credential->mechanism));
    unpack_copy(in, credential->salt, credential->salt_bytes);
    unpack_copy(in, credential->stored_key, n);
    unpack_copy(in, credential->server_key, n);
}
