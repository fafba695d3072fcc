/* SPDX-License-Identifier: Apache-2.0
 * How the entry user:NAME of an access list spells the name of a login.
 *
 * An entry has no commas, colons, slashes or blanks, and a name of at most 64 bytes. The subject of
 * a certificate often has them all. Every release must accept the stored lists, so such a name is
 * escaped to fit, and the syntax of the lists stays as it is. Thread: any.
 */
#ifndef TEXT_ACCESS_NAME_H
#define TEXT_ACCESS_NAME_H

enum { ACCESS_NAME_BYTES = 65 }; /* including the NUL */

/**
 * Stores the spelling of `name`, which is `name` itself if an entry can have it. Otherwise, each
 * byte that it cannot have becomes %XX, and a result that is too long ends with a hash instead.
 */
void access_name_escape(const char *name, char escaped[ACCESS_NAME_BYTES]);

#endif
