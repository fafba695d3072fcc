/* SPDX-License-Identifier: Apache-2.0
 * Escapes the name of a login for an access list; see access_name.h.
 */
#include "text/access_name.h"

#include "base/hash.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { HASH_BYTES = 2 + 32 + 1 }; /* "%%", 128 bits in hexadecimal, and the NUL */

void
access_name_escape(const char *name, char escaped[ACCESS_NAME_BYTES])
{
    /* A percent sign in a subject is escaped too, or a certificate for the single attribute
     * CN=a%2CO=b would pass for CN=a,O=b. Other names may have it, as they always could. */
    const char *special = strchr(name, '=') ? ",:/ \t%" : ",:/ \t";
    char text[ACCESS_NAME_BYTES + sizeof "%XX"] = "";
    size_t used = 0;

    for (const char *at = name; *at && used < ACCESS_NAME_BYTES; at++) {
        if (strchr(special, *at))
            used += (size_t)snprintf(text + used, sizeof text - used, "%%%02X", (unsigned)*at);
        else
            text[used++] = *at;
    }

    if (used >= ACCESS_NAME_BYTES) {
        static const uint64_t key[2] = {0}; /* the result is stored */
        uint64_t hash[2];
        siphash128(key, name, strlen(name), hash);

        /* Keep whole characters of UTF-8, because the list is shown as text. */
        size_t kept = ACCESS_NAME_BYTES - HASH_BYTES;
        while (kept > 0 && (text[kept] & 0xc0) == 0x80)
            kept--;
        snprintf(text + kept, HASH_BYTES, "%%%%%016" PRIx64 "%016" PRIx64, hash[0], hash[1]);
    }
    memcpy(escaped, text, ACCESS_NAME_BYTES);
}
