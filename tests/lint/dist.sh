#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Checks that `make dist` includes every tracked file, by itself or as part of a directory.
. "$(dirname "$0")/files.sh"
: "${top_builddir:?run by make check}"

bad=0
declare -A distributed
for path in $(MAKEFLAGS='' make -s --no-print-directory -C "$top_builddir" list-distfiles); do
    distributed[$path]=1
done

# automake adds its own inputs under other paths, and a tarball needs no .gitignore.
implicit='^(Makefile\.am|configure\.ac|libbus(-uninstalled)?\.pc\.in)$|\.mk$|(^|/)\.gitignore$'
while IFS= read -r file; do
    path=$file
    while [ -z "${distributed[$path]:-}" ] && [[ $path == */* ]]; do
        path=${path%/*}
    done
    [ -n "${distributed[$path]:-}" ] ||
        { echo "$file: not in the tarball; list it in a local.mk" && bad=1; }
done < <(files '*' | grep -vE "$implicit")
exit "$bad"
