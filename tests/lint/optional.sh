#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that the files that use optional libraries also compile without them.
. "$(dirname "$0")/files.sh"

bad=0
read -ra compiler <<<"${CC:-cc} ${RAFT_CFLAGS-}"
flags=(-std=c23 -D_GNU_SOURCE -Wall -Wextra -Werror -fsyntax-only -Ilibbus -Ibusd -Itools -Itests)
[ -z "${top_builddir:-}" ] || flags+=(-I"$top_builddir/libbus")

# Without HAVE_CONFIG_H, no optional library is enabled.
while IFS= read -r source; do
    "${compiler[@]}" "${flags[@]}" "$source" || { echo "$source: does not compile without its library" && bad=1; }
done < <(files '*.c' | xargs grep -lE '^#if.*HAVE_(ISAL|LZ4|SNAPPY|ZLIB)')
exit "$bad"
